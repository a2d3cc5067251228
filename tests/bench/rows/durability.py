"""What a regional pool costs: offset commits, transactions, Kafka Streams, share acknowledgements, zonal topics and a
change of durability.

Each round measures three brokers with a disk WAL, adds two with a WAL in the bucket, and measures again. The bucket is
`delayed_s3`. The records of all clients go to a zonal topic, so only the internal topics change their WAL. Without the pool,
they are copied to a follower.
"""

import os
import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import closing
from itertools import pairwise
from unittest import mock

from automq_broker.contract import admin
from automq_broker.contract.durability import INTERNAL_CONFIG, TOPIC_CONFIG, Durability
from bench.cluster import Cluster, cluster_of
from bench.delayed_s3 import ENVIRONMENT, delayed_s3
from bench.lanes import Bench, wait_zeroed
from bench.outcome import Demand, Row, middle, spread
from bench.ticker import Ticker
from chaos import figures
from confluent_kafka import AcknowledgeType, Consumer, Producer, ShareConsumer, TopicPartition
from fakes.processes.child_process import wait_until

_ZONAL, _CHANGED = "zonal", "changed"
_DISK_BROKERS = (1, 2, 3)
_REGIONAL_BROKERS = 2
_PATIENCE_S = 60
_SETTINGS = {
    "offsets.topic.num.partitions": "6",
    "transaction.state.log.num.partitions": "6",
    "share.coordinator.state.topic.num.partitions": "6",
}
_STREAMS = {
    "exactly_once_v2": "Kafka Streams with exactly_once_v2, from producer to read_committed consumer",
    "at_least_once": "Kafka Streams with at_least_once, from producer to consumer",
}
_STREAMS_RECORDS_PER_S = 2000
_STREAMS_WINDOW_S = 10
_WINDOW_S = 4
"""How long each other latency is measured, within these numbers of calls."""
_CALLS_MIN, _CALLS_MAX = 7, 100

Samples = dict[str, list[float]]


def durability(bench: Bench) -> list[Row]:
    """Each figure is the median of the rounds' medians, except the stall, which is the longest of all."""
    without: Samples = defaultdict(list)
    with_pool: Samples = defaultdict(list)
    stalls: list[float] = []
    for _ in range(bench.rounds):
        with (
            delayed_s3(bench.new_directory()) as uri,
            mock.patch.dict(os.environ, ENVIRONMENT),
            cluster_of(bench, 3 + _REGIONAL_BROKERS, running=3, bucket=uri("data"), settings=_SETTINGS) as cluster,
        ):
            cluster.make_topic(_ZONAL, _DISK_BROKERS)
            for broker in cluster.brokers[:3]:
                wait_zeroed(broker)
            _measure(bench, cluster, "without", without)
            _measure_streams(bench, cluster, "without", without)
            _add_regional_pool(cluster)
            _measure(bench, cluster, "with", with_pool)
            _measure_streams(bench, cluster, "with", with_pool)
            stalls += _stalls_of_changes(bench, cluster)
    stall = Row(
        figure="a topic changes its durability under load: longest produce stall", unit="s", ours=max(stalls),
        value=max(stalls), value_unit=" s", demand=Demand(must=3, aim=1, is_least=False), samples={"stalls": stalls},
        notes=[f"{len(stalls)} changes, in both directions; median {middle(stalls):.2f} s"],
    )  # fmt: skip
    latencies = [_row(title, without[title], with_pool[title], demand) for title, (_, demand) in _LATENCIES.items()]
    return [*latencies, *(_streams_row(guarantee, without, with_pool) for guarantee in _STREAMS), stall]


def _row(title: str, without: list[float], with_pool: list[float], demand: Demand | None = None) -> Row:
    return Row(
        figure=f"{title}, p50 with a regional pool / without", unit="ms", ours=middle(with_pool),
        value=middle(with_pool) / middle(without), value_unit="×", demand=demand,
        notes=[f"ms without the pool {spread(without)}, with it {spread(with_pool)}"],
        samples={"without": without, "with": with_pool},
    )  # fmt: skip


def _measure(bench: Bench, cluster: Cluster, name: str, found: Samples) -> None:
    for title, (latencies, _) in _LATENCIES.items():
        found[title].append(1000 * middle(latencies(cluster, name, max(1, _WINDOW_S * bench.scale))))


def _measure_streams(bench: Bench, cluster: Cluster, name: str, found: Samples) -> None:
    """Add each application's median latency, and by how much that grew from the window's first half to its second."""
    for guarantee in _STREAMS:
        for end in ("in", "out"):
            cluster.make_topic(f"{name}-{guarantee}-{end}", _DISK_BROKERS)
    window_ms = int(1000 * max(2, _STREAMS_WINDOW_S * bench.scale))
    found["half window"].append(window_ms / 2)
    options = {
        "bootstrap": cluster.bootstrap, "name": name, "guarantees": ",".join(_STREAMS), "partitions": len(_DISK_BROKERS),
        "records.per.s": _STREAMS_RECORDS_PER_S, "window.ms": window_ms, "state.dir": cluster.directory / "streams",
    }  # fmt: skip
    for guarantee, run in bench.java_clients("StreamsLatency").run(options).items():
        milliseconds, half = run["ms"], len(run["ms"]) // 2
        found[guarantee].append(middle(milliseconds))
        found[f"{guarantee} growth"].append(middle(milliseconds[half:]) - middle(milliseconds[:half]))
        found[f"{guarantee} missing"].append(run["missing"])


def _streams_row(guarantee: str, without: Samples, with_pool: Samples) -> Row:
    """An application keeps up if all records arrive and their latency grows by less than a tenth of the time that passes."""
    row = _row(_STREAMS[guarantee], without[guarantee], with_pool[guarantee])
    for name, found in (("without", without), ("with", with_pool)):
        growth, missing = found[f"{guarantee} growth"], sum(found[f"{guarantee} missing"])
        keeps_up = not missing and middle(growth) < 0.1 * middle(found["half window"])
        row.notes.append(
            f"{name} the pool, it {'keeps up' if keeps_up else 'falls behind'} at {_STREAMS_RECORDS_PER_S} records/s: from "
            f"the first half of the window to the second, p50 changes by {spread(growth)} (ms), and {missing:.0f} records "
            "are missing 15 s after the last"
        )
    if guarantee == "at_least_once":
        row.notes.append("it commits offsets every 30 s, which is longer than the window")
    return row


def _add_regional_pool(cluster: Cluster) -> None:
    """Start the regional brokers, and wait until all three internal topics are regional."""
    api = cluster.api(1)
    for broker in cluster.brokers[3:]:
        broker.settings["s3.wal.path"] = "s3"
        broker.start(_PATIENCE_S)
    api.send_request(admin.CONFIGS, admin.Configs, admin.ConfigsRequest(set={INTERNAL_CONFIG: Durability.REGIONAL}))

    def is_regional() -> bool:
        found = api.send_request(admin.CLUSTER, admin.Cluster).durability
        return found is not None and len(found.internal) == 3 and not found.only_zonal and cluster.is_settled()

    wait_until(is_regional, _PATIENCE_S, "the internal topics are regional")


def _timed(window_s: float, work: Callable[[], object], prepare: Callable[[], object] = lambda: None) -> list[float]:
    """Return the seconds of the calls of `work` in a window, after one call that connects to the coordinator."""
    prepare()
    work()
    seconds: list[float] = []
    end = time.monotonic() + window_s
    while len(seconds) < _CALLS_MIN or (len(seconds) < _CALLS_MAX and time.monotonic() < end):
        prepare()
        began = time.monotonic()
        work()
        seconds.append(time.monotonic() - began)
    return seconds


def _client(cluster: Cluster, **configs: object) -> dict[str, object]:
    named = {name.replace("_", "."): value for name, value in configs.items()}
    return {"bootstrap.servers": cluster.bootstrap, "log_level": 2, **named}


def _acks(cluster: Cluster, _: str, window_s: float) -> list[float]:
    ticker = Ticker(cluster.bootstrap, _ZONAL, range(3))
    time.sleep(1 + window_s)
    answers = ticker.stop()
    assert ticker.errors == []
    return [each.acked - each.sent for each in answers if each.sent > answers[0].sent + 1]


def _commits(cluster: Cluster, name: str, window_s: float) -> list[float]:
    with closing(Consumer(_client(cluster, group_id=f"commits-{name}"))) as consumer:
        offsets = iter(range(_CALLS_MAX + 1))
        return _timed(
            window_s, lambda: consumer.commit(offsets=[TopicPartition(_ZONAL, 0, next(offsets))], asynchronous=False)
        )


def _transactions(cluster: Cluster, name: str, window_s: float) -> list[float]:
    """One record on each broker and the group's offset, like a commit of Kafka Streams with exactly_once_v2.

    The time is that of the whole transaction with librdkafka.
    """
    producer = Producer(_client(cluster, transactional_id=name, linger_ms=0))
    producer.init_transactions(_PATIENCE_S)
    with closing(Consumer(_client(cluster, group_id=f"transactions-{name}"))) as consumer:
        group = consumer.consumer_group_metadata()

        def transact() -> None:
            producer.begin_transaction()
            for partition in range(3):
                producer.produce(_ZONAL, b"." * 100, partition=partition)
            producer.send_offsets_to_transaction([TopicPartition(_ZONAL, 0, 1)], group, _PATIENCE_S)
            producer.commit_transaction(_PATIENCE_S)

        return _timed(window_s, transact)


def _acknowledgements(cluster: Cluster, name: str, window_s: float) -> list[float]:
    producer = Producer(_client(cluster, linger_ms=0))
    with ShareConsumer(_client(cluster, group_id=f"share-{name}", share_acknowledgement_mode="explicit")) as consumer:
        consumer.subscribe([_ZONAL])

        def receive() -> bool:
            producer.produce(_ZONAL, b"." * 100, partition=0)
            producer.flush(_PATIENCE_S)
            records = list(consumer.poll(1))
            for record in records:
                consumer.acknowledge(record, AcknowledgeType.ACCEPT)
            return bool(records)

        def commit() -> None:
            errors = consumer.commit_sync(float(_PATIENCE_S))
            assert errors, "nothing was acknowledged"
            assert not any(errors.values()), errors

        return _timed(window_s, commit, lambda: wait_until(receive, _PATIENCE_S, "the share group delivers a record"))


_LATENCIES: dict[str, tuple[Callable[[Cluster, str, float], list[float]], Demand | None]] = {
    "ack of a zonal topic": (_acks, Demand(must=1.1, is_least=False)),
    "synchronous offset commit": (_commits, None),
    "transaction with an offset commit": (_transactions, None),
    "acknowledgement of a share group": (_acknowledgements, None),
}


def _stalls_of_changes(bench: Bench, cluster: Cluster) -> list[float]:
    """Return, for each change, the longest time in which a partition acknowledged nothing."""
    cluster.make_topic(_CHANGED, _DISK_BROKERS * 2)
    ticker = Ticker(cluster.bootstrap, _CHANGED, range(6))
    marks = []
    try:
        time.sleep(1)
        for wanted in (Durability.REGIONAL, Durability.ZONAL) * max(1, int(2 * bench.scale)):
            marks.append(time.monotonic())
            _change(cluster, wanted)
            time.sleep(3)  # the producer finds the new leaders
        marks.append(time.monotonic())
    finally:
        answers = ticker.stop()
    assert ticker.errors == []
    return [figures.stall_s(answers, begin, end) for begin, end in pairwise(marks)]


def _change(cluster: Cluster, wanted: Durability) -> None:
    api = cluster.api(1)

    def topic() -> admin.Topic:
        return next(each for each in api.send_request(admin.TOPICS, admin.Topics).topics if each.name == _CHANGED)

    change = admin.TopicChange(topic_id=topic().topic_id, set={TOPIC_CONFIG: wanted})
    assert not api.send_request(admin.APPLY_TOPICS, admin.TopicsChanged, admin.TopicsRequest(change=(change,))).refused

    def is_done() -> bool:
        now = topic().durability
        return now is not None and now.wanted == now.effective == wanted and not now.partitions_pending

    wait_until(lambda: is_done() and cluster.is_settled(), _PATIENCE_S, f"the topic is {wanted}")
