"""What a restore point costs: its duration, and how long transactional commits and another producer wait meanwhile.

Three brokers with S3's latency have 1 000 partitions. Four librdkafka producers together write 10 MB/s to them, in
transactions of 100 ms that also commit an offset. A fifth producer sends single records without transactions. The first
point finds the backlog of 30 s, and three more follow at intervals of 5 s.
"""

import itertools
import os
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import NamedTuple
from unittest import mock

from automq_broker.commands.common.points import take_point
from bench.cluster import Cluster, cluster_of
from bench.delayed_s3 import ENVIRONMENT, delayed_s3
from bench.lanes import Bench, wait_zeroed
from bench.outcome import Demand, Row
from confluent_kafka import Consumer, Producer, TopicPartition

_TOPIC, OTHER_TOPIC = "transfers", "other"
_PARTITIONS = 1000
_PRODUCERS = 4
_TRANSACTION_S = 0.1
_RECORDS_PER_S, _RECORD_BYTES = 250, 10_000
"""The rate of each transactional producer. After a delay, it catches up with larger transactions."""
_OTHER_PAUSE_S = 0.005
_PAUSES_S = (30, 5, 5, 5)
_PATIENCE_S = 60
_KEEP_MS = 3_600_000

_POINT = "taking a restore point, longest"
_COMMIT = "longest transactional commit during a point"
_ACK = "longest ack of another producer during a point"
_DEMANDS = {
    _POINT: ("s", Demand(must=30, aim=5, is_least=False)),
    _COMMIT: ("s", Demand(must=3, aim=1, is_least=False)),
    _ACK: ("ms", Demand(must=250, aim=50, is_least=False)),
}


class _Span(NamedTuple):
    """The monotonic times at which a call began and ended."""

    began: float
    ended: float
    records: int = 0


def restore_point(bench: Bench) -> list[Row]:
    """Each figure is the worst of all rounds. A point or a commit that fails ends the benchmark."""
    found: dict[str, list[float]] = defaultdict(list)
    between: dict[str, list[float]] = defaultdict(list)
    rates = []
    for _ in range(bench.rounds):
        with (
            delayed_s3(bench.new_directory()) as uri,
            mock.patch.dict(os.environ, ENVIRONMENT),
            cluster_of(bench, bucket=uri("data")) as cluster,
        ):
            points, commits, acks = _round(cluster, bench.scale)
        found[_POINT] += [each.ended - each.began for each in points]
        for figure, spans, factor in ((_COMMIT, commits, 1), (_ACK, acks, 1000)):
            for span in spans:
                is_during = any(span.began < each.ended and each.began < span.ended for each in points)
                (found if is_during else between)[figure].append(factor * (span.ended - span.began))
        written_mb = sum(each.records for each in commits) * _RECORD_BYTES / 1e6
        rates.append(written_mb / (max(commits).ended - min(commits).began))
    notes = {
        figure: f"longest between points: {max(values):.3g} {_DEMANDS[figure][0]}" for figure, values in between.items()
    }
    notes[_POINT] = f"{len(found[_POINT])} points, the quickest in {min(found[_POINT]):.2f} s, at {min(rates):.1f} MB/s"
    return [
        Row(
            figure=figure,
            unit=unit,
            ours=max(found[figure]),
            value=max(found[figure]),
            demand=demand,
            notes=[notes[figure]],
        )
        for figure, (unit, demand) in _DEMANDS.items()
    ]


def _round(cluster: Cluster, scale: float) -> tuple[list[_Span], list[_Span], list[_Span]]:
    """Return the times of the points, the commits and the other producer's records."""
    cluster.make_topic(_TOPIC, [1 + index % 3 for index in range(_PARTITIONS)])
    cluster.make_topic(OTHER_TOPIC, [1, 2, 3])
    for broker in cluster.brokers:
        wait_zeroed(broker)
    started, stop, points = threading.Barrier(_PRODUCERS + 2, timeout=_PATIENCE_S), threading.Event(), []
    with ThreadPoolExecutor(_PRODUCERS + 1) as threads:
        commits = [threads.submit(_transact, cluster.bootstrap, each, started, stop) for each in range(_PRODUCERS)]
        acks = threads.submit(produce_singly, cluster.bootstrap, started, stop)
        try:
            started.wait()
            for pause_s in _PAUSES_S:
                time.sleep(pause_s * scale)
                began = time.monotonic()
                take_point(cluster.api(cluster.controller() or 1), _KEEP_MS)
                points.append(_Span(began, time.monotonic()))
        finally:
            stop.set()
    return points, [span for each in commits for span in each.result()], acks.result()


def _transact(bootstrap: str, number: int, started: threading.Barrier, stop: threading.Event) -> list[_Span]:
    """Write and commit until `stop` is set. The first transaction loads the coordinators and is not timed."""
    name, partitions = f"producer-{number}", itertools.cycle(range(number, _PARTITIONS, _PRODUCERS))
    common = {"bootstrap.servers": bootstrap, "log_level": 3}
    producer = Producer({**common, "transactional.id": name})
    producer.init_transactions(_PATIENCE_S)
    producer.list_topics(_TOPIC, _PATIENCE_S)
    with closing(Consumer({**common, "group.id": name})) as consumer:
        group = consumer.consumer_group_metadata()

    def transact(offset: int, records: int) -> _Span:
        producer.begin_transaction()
        for partition in itertools.islice(partitions, records):
            producer.produce(_TOPIC, bytes(_RECORD_BYTES), partition=partition)
        producer.send_offsets_to_transaction([TopicPartition(OTHER_TOPIC, 0, offset)], group, _PATIENCE_S)
        producer.flush(_PATIENCE_S)
        began = time.monotonic()
        producer.commit_transaction(_PATIENCE_S)
        return _Span(began, time.monotonic(), records)

    transact(0, 1)
    started.wait()
    first, sent, spans = time.monotonic(), 0, list[_Span]()
    while not stop.wait(max(0.0, first + sent / _RECORDS_PER_S + _TRANSACTION_S - time.monotonic())):
        spans.append(transact(sent, int((time.monotonic() - first) * _RECORDS_PER_S) - sent))
        sent += spans[-1].records
    return spans


def produce_singly(bootstrap: str, started: threading.Barrier, stop: threading.Event) -> list[_Span]:
    """Send one record at a time, to each broker in turn."""
    producer = Producer({"bootstrap.servers": bootstrap, "log_level": 3, "linger.ms": 0})

    def send(partition: int) -> _Span:
        errors: list[object] = []
        began = time.monotonic()
        producer.produce(OTHER_TOPIC, b"x", partition=partition, on_delivery=lambda error, _: errors.append(error))
        while not errors:
            producer.poll(_PATIENCE_S)
        assert errors == [None], errors
        return _Span(began, time.monotonic())

    for partition in range(3):
        send(partition)
    started.wait()
    spans: list[_Span] = []
    while not stop.wait(_OTHER_PAUSE_S):
        spans.append(send(len(spans) % 3))
    return spans
