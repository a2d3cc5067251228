"""What a second copy costs: acks of a topic with a factor of 3, transactions, zonal topics, and bytes between zones.

The cluster is that of `bench.three_zones`, with cloud disks, a default pod's caches and default timers. Every broker leads a
third of each topic, so the followers carry their own load. The clients are Java's, at their defaults.
"""

import itertools
import os
import signal
import subprocess
import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from bench import cloud_disk, machine, programs
from bench.comparison import Figures, Rounds, by_round, figure_row, progress, scaled_ms, warm_up
from bench.lanes import Bench, delete_topic
from bench.outcome import Demand, Row, middle
from bench.rows.applications import Load, run_clients
from bench.rows.three_brokers import LOAD, WAL, busy_note, write_wal_laps
from bench.socket_bytes import socket_bytes, socket_packets
from bench.stored_topic import POD_CACHES
from bench.three_zones import NODE_IDS, ThreeZones, three_zones
from fakes.processes.child_process import die_with_parent
from fakes.processes.zoned_cluster import metric

_WINDOW_S, _SHORT_WINDOW_S = 8.0, 4.0
_BESIDE_RECORDS_PER_S = 1000
_FROZEN_S, _THAWED_S = 0.8, 0.1
"""After a whole second of silence, the leader would choose another follower."""
_HEADER_BYTES = 52
"""Of IPv4 and of TCP with timestamps."""
_topic_numbers = itertools.count()


def copies(bench: Bench) -> list[Row]:
    """5 MB/s in 1 KB records to 100 partitions, so that most batches have one record."""
    with cloud_disk.latency(bench.directory), three_zones(bench, POD_CACHES | WAL) as zones:
        write_wal_laps(bench, zones.cluster)
        warm = partial(_measure, bench, zones, is_copied=True, window_s=_SHORT_WINDOW_S)
        note = warm_up(bench, [bench.java_clients().pid], warm, limit_s=40)
        lanes = {"copied": partial(_measure, bench, zones, is_copied=True), "zonal": partial(_measure, bench, zones)}
        acks = _in_turns(bench, lanes)
        transactions = _transactions(bench, zones)
        lanes = {"frozen": partial(_beside_frozen_follower, bench, zones), "alone": partial(_alone, bench, zones)}
        frozen = _in_turns(bench, lanes)
    copied = {"ours": acks["copied"]}
    batches = f"mean batch in bytes: {by_round(copied, 'batch_bytes')}"
    headers = f"without TCP/IP headers; with them: {by_round(copied, 'with_headers')}"
    return [
        figure_row("copied: read by the group", "%", copied, "read_percent", Demand(must=99), note, busy_note(acks)),
        figure_row("copied: ack p50", "ms", copied, "ack_p50", Demand(must=10, is_least=False)),
        _relative_row("copied: ack p50 / zonal", "ms", acks, "ack_p50", Demand(must=1.5, is_least=False)),
        _relative_row("copied: ack p99 / zonal", "ms", acks, "ack_p99", Demand(must=2, is_least=False)),
        figure_row("copied: transaction of three records and an offset, p50", "ms", transactions, "p50",
                   Demand(must=50, aim=15, is_least=False)),
        figure_row("copied: bytes between brokers per copied byte", "", copied, "between_brokers",
                   Demand(must=1.15, aim=1.05, is_least=False), headers, batches),
        _relative_row("zonal ack p50 beside a frozen follower / without copies", "ms", frozen, "ack_p50",
                      Demand(must=1.1, aim=1.0, is_least=False), busy_note(frozen)),
        _relative_row("zonal ack p99 beside a frozen follower / without copies", "ms", frozen, "ack_p99"),
        _relative_row("zonal records acknowledged beside a frozen follower / without copies", "%", frozen,
                      "acked_percent", Demand(must=0.9)),
    ]  # fmt: skip


def _in_turns(bench: Bench, lanes: Mapping[str, Callable[[], Figures]]) -> Rounds:
    rounds: Rounds = {name: [] for name in lanes}
    for turn in range(bench.rounds):
        for name in reversed(list(lanes)) if turn % 2 else lanes:
            rounds[name].append(figures := lanes[name]())
            progress(f"{name}: " + ", ".join(f"{key} {value:.4g}" for key, value in figures.items()))
    return rounds


def _relative_row(figure: str, unit: str, rounds: Rounds, key: str, demand: Demand | None = None, *notes: str) -> Row:
    """A row whose demand applies to the first lane's median divided by the second's. Both lanes are ours."""
    row = figure_row(figure, unit, rounds, key, demand, *notes)
    first, second = map(middle, row.samples.values())
    return replace(row, kafka=None, value=first / second, value_unit="×")


@contextmanager
def _topic(zones: ThreeZones, leaders: Sequence[int], partitions: int, *, is_copied: bool) -> Iterator[str]:
    name, owners = f"copies-{next(_topic_numbers)}", [leaders[each % len(leaders)] for each in range(partitions)]
    (zones.make_copied_topic if is_copied else zones.cluster.make_topic)(name, owners)
    yield name
    delete_topic(zones.cluster.bootstrap, name)


def _counters(zones: ThreeZones) -> tuple[float, ...]:
    """Return the bytes and the packets of all connections between brokers, and the bytes and batches of all WALs."""
    called = {proxy for proxy, _ in zones.inter_broker_ports.values()}
    counts = (sum(n for end, n in each().items() if end.peer_port in called) for each in (socket_bytes, socket_packets))
    metrics = "".join(broker.metrics() for broker in zones.cluster.brokers)
    return *counts, metric(metrics, "automq_wal_bytes_total"), metric(metrics, "automq_wal_batches_total")


def _measure(bench: Bench, zones: ThreeZones, *, is_copied: bool = False, window_s: float = _WINDOW_S) -> Figures:
    with _topic(zones, NODE_IDS, LOAD.partitions, is_copied=is_copied) as topic:
        # The counters are read outside the load, which would notice that, and so cover all of it.
        before = _counters(zones)
        figures = _run(bench, zones, LOAD, topic, window_s, lambda: None)
        after = _counters(zones)
    between_brokers, packets, written, batches = (end - start for start, end in zip(before, after, strict=True))
    return {
        **figures,
        "between_brokers": between_brokers / written,
        "with_headers": (between_brokers + _HEADER_BYTES * packets) / written,
        "batch_bytes": written / batches,
    }


def _run(
    bench: Bench, zones: ThreeZones, load: Load, topic: str, window_s: float, at_window_edge: Callable[[], None]
) -> Figures:
    busy, busy_percent = machine.Busy(), 0.0

    def at_edge() -> None:
        nonlocal busy, busy_percent
        busy, busy_percent = machine.Busy(), busy.percent()
        at_window_edge()

    properties = {"bootstrap.servers": zones.cluster.bootstrap}
    figures = run_clients(bench, load, topic, properties, window_s=window_s, at_window_edge=at_edge)
    return {**figures, "busy_percent": busy_percent}


@contextmanager
def _load_beside(zones: ThreeZones, leaders: Sequence[int], *, is_copied: bool) -> Iterator[None]:
    """Send 1 MB/s to another topic meanwhile. All of it must be acknowledged.

    The producer is not idempotent, which is librdkafka's default. An idempotent one spins while it has five requests
    without a response, so it would take all CPUs from the measured clients whenever the follower is frozen.
    """
    with _topic(zones, leaders, len(leaders), is_copied=is_copied) as topic:
        command = programs.command(
            "rdkafka_load", "produce", zones.cluster.bootstrap, topic, messages=600 * _BESIDE_RECORDS_PER_S, size=1000,
            partitions=len(leaders), rate=_BESIDE_RECORDS_PER_S, acks="all",
        )  # fmt: skip
        with subprocess.Popen([*die_with_parent(), *command], stdout=subprocess.PIPE, text=True) as producer:
            try:
                yield
            finally:
                producer.send_signal(signal.SIGINT)
            output, _ = producer.communicate()
        assert producer.returncode == 0, output


def _transactions(bench: Bench, zones: ThreeZones) -> Rounds:
    """Transactions follow each other without a pause, so each also waits for the markers of the one before."""
    clients = bench.java_clients("TransactionLatency")

    def measure(topic: str, warm_s: float) -> Figures:
        window = {"warm.ms": scaled_ms(bench, warm_s), "window.ms": scaled_ms(bench, 2)}
        return {"p50": middle(clients.run({"bootstrap": zones.cluster.bootstrap, "topic": topic, **window})["ms"])}

    with _load_beside(zones, NODE_IDS, is_copied=True), _topic(zones, NODE_IDS, 3, is_copied=True) as topic:
        rounds: Rounds = {"ours": [measure(topic, 0.5 if turn else 5) for turn in range(bench.rounds)]}
    clients.stop()
    return rounds


def _leaders_and_follower(zones: ThreeZones) -> tuple[list[int], int]:
    """Return two brokers, and the third, which is the follower of most and is not the controller."""
    followers = list(zones.followers().values())
    follower = max(set(NODE_IDS) - {zones.cluster.controller()}, key=followers.count)
    assert follower in followers, followers
    return [each for each in NODE_IDS if each != follower], follower


def _zonal_on(bench: Bench, zones: ThreeZones, leaders: Sequence[int], at_window_edge: Callable[[], None]) -> Figures:
    load = replace(LOAD, megabytes_per_s=3)
    with _topic(zones, leaders, load.partitions, is_copied=False) as topic:
        return _run(bench, zones, load, topic, _SHORT_WINDOW_S, at_window_edge)


def _alone(bench: Bench, zones: ThreeZones) -> Figures:
    """A zonal topic on two brokers, whose other load is zonal too."""
    leaders, _ = _leaders_and_follower(zones)
    with _load_beside(zones, leaders, is_copied=False):
        return _zonal_on(bench, zones, leaders, lambda: None)


def _beside_frozen_follower(bench: Bench, zones: ThreeZones) -> Figures:
    """The same, but the other load is copied, and waits for a follower that is frozen for most of the window."""
    leaders, follower = _leaders_and_follower(zones)
    pid, is_over = zones.process(follower).pid, threading.Event()

    def freeze_repeatedly() -> None:
        while not is_over.is_set():
            os.kill(pid, signal.SIGSTOP)
            is_over.wait(_FROZEN_S)
            os.kill(pid, signal.SIGCONT)
            is_over.wait(_THAWED_S)

    freezer = threading.Thread(target=freeze_repeatedly)

    def at_window_edge() -> None:
        if freezer.is_alive():
            is_over.set()
        else:
            freezer.start()

    with _load_beside(zones, leaders, is_copied=True):
        try:
            return _zonal_on(bench, zones, leaders, at_window_edge)
        finally:
            is_over.set()
