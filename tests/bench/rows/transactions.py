"""What transactions cost: producing in them, and ending one."""

import subprocess
import time
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path

from bench.cluster import cluster_of
from bench.lanes import Bench, Lane
from bench.outcome import Demand, Row, middle, spread
from bench.warm_memory import warm_memory
from confluent_kafka import Producer
from fakes.processes.kafka_peer import java_command

_RECORD_BYTES = 1000
_PATIENCE_S = 600
_COST = Path(__file__).parents[1] / "loader" / "TransactionCost.java"
_TURNS, _WARM_TURNS = 12, 2
_TURN_BYTES = 400_000_000
"""More than both producers write in one round."""


def transactions(bench: Bench) -> list[Row]:
    """Java's producer with a commit every 100 ms, against an idempotent one without transactions."""

    def ratio(lane: Lane) -> float:
        turns = max(2, round(_TURNS * bench.scale))
        with warm_memory((turns + _WARM_TURNS) * _TURN_BYTES), bench.topic(lane, partitions=4) as topic:
            shown = _java(str(_COST), lane.server.bootstrap, topic, str(turns))
        idempotent, transactional = rates[lane.name] = tuple(map(float, shown.split()))
        return transactional / idempotent

    rates: dict[str, tuple[float, ...]] = {}
    found, title = _rounds(bench, ratio), "throughput in transactions of 100 ms / idempotent"
    row = _row(title, "×", found, Demand(must=0.8, aim=0.95))
    row.notes.append(
        f"records a second in the last round's transactions: ours {rates['ours'][1]:.0f}, Kafka {rates['kafka'][1]:.0f}"
    )
    # Only an aim: each of our commits waits for the disk, and Kafka's does not.
    return [row, _row(f"{title} / Kafka's ratio", "×", found, Demand(aim=1.0), is_relative=True)]


def end_txn(bench: Bench) -> list[Row]:
    """Commits over 10 partitions on three brokers, alternating with single records, each of which is one WAL write.

    The topic is zonal. The transaction log is copied, as by default, so a commit also waits for a follower.
    """
    commits, writes = [], []
    with cluster_of(bench) as cluster:
        cluster.make_topic("ends", [1 + index % 3 for index in range(10)])
        producer = _transactional(cluster.bootstrap, "ends")
        for _ in range(max(20, int(1000 * bench.scale))):
            _fill(producer, "ends", list(range(10)))
            began = time.monotonic()
            producer.produce("ends", b"x", partition=0)
            producer.flush()
            written = time.monotonic()
            producer.commit_transaction()
            commits.append(1000 * (time.monotonic() - written))
            writes.append(1000 * (written - began))
    row = Row(
        figure="EndTxn p50, 10 partitions on 3 brokers, above the ack of one record", unit="ms", ours=middle(commits),
        value=middle(commits) - middle(writes), value_unit=" ms", demand=Demand(must=3.0, aim=1.5, is_least=False),
    )  # fmt: skip
    return [row]


def _transactional(bootstrap: str, name: str) -> Producer:
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": name, "log_level": 3})
    producer.init_transactions(60)
    return producer


def _fill(producer: Producer, topic: str, partitions: list[int]) -> None:
    producer.begin_transaction()
    for partition in partitions:
        producer.produce(topic, bytes(_RECORD_BYTES), partition=partition)
    producer.flush()


def _java(program: str, *arguments: str) -> str:
    command = java_command(program, *arguments)
    return subprocess.run(command, capture_output=True, text=True, timeout=_PATIENCE_S, check=True).stdout


def _rounds(bench: Bench, measure: Callable[[Lane], float]) -> dict[str, list[float]]:
    """A first round is thrown away (JIT, caches), unless a single one was asked for."""
    found: dict[str, list[float]] = defaultdict(list)
    for turn in range(bench.rounds + (bench.rounds > 1)):
        for lane in bench.rotated(turn):
            found[lane.name].append(measure(lane))
    return {name: samples[-bench.rounds :] for name, samples in found.items()}


def _row(figure: str, unit: str, found: dict[str, list[float]], demand: Demand, *, is_relative: bool = False) -> Row:
    ours, kafka = middle(found["ours"]), middle(found["kafka"])
    return Row(
        figure=figure, unit=unit, ours=ours, kafka=kafka, value=ours / kafka if is_relative else ours, value_unit="×",
        demand=demand, notes=[f"ours {spread(found['ours'])}, Kafka {spread(found['kafka'])}"], samples=found,
    )  # fmt: skip
