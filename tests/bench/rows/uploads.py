"""The bytes that a broker sends to the bucket and reads from it per produced byte, beside the estimate of `automq cost`.

The broker has the caches of a default pod and uploads to `delayed_s3`. Only time is scaled, because the store's minimum
part size is fixed: the load and the upload interval run six times as fast as described. The broker then restarts with
object compaction's timers at one minute, and merges until a round finds nothing to do. Meanwhile a producer sends 1 000
small records a second to another topic, which is not uploaded. Its ack p99 is the median over windows of 2 s.

Each row runs once and ignores `--scale`, because its counts depend on the sizes and hardly vary.
"""

import math
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import NamedTuple

from automq_broker.cost.uploads import BucketTraffic, bucket_traffic
from bench import programs
from bench.comparison import on_simulated_s3, progress, raw_load, wait_uploaded
from bench.lanes import Bench, Lane, create_topic
from bench.outcome import Demand, NotMeasured, Row, middle, not_measured, spread
from bench.rows import catch_up
from bench.stored_topic import COMPACT_OBJECTS_SOON, POD_CACHES, VALUE_BYTES, StoredTopic

_MIB = 1 << 20
_SPEED_UP = 6
_WHILE_WRITING = {"s3.wal.upload.interval.ms": str(60_000 // _SPEED_UP)}
_WHILE_MERGING = {**COMPACT_OBJECTS_SOON, "s3.wal.upload.interval.ms": "3600000"}
_ROUND_S_MAX = 75
"""The longest pause between two rounds of object compaction, whose interval varies by a fifth."""
_PLAN_GAP_S_MAX = 20
"""The longest pause between two plans of one round."""
_SMALL_SPLIT = {"s3.stream.set.object.compaction.stream.split.size": str(5 * _MIB)}
_MERGING_S_MAX = 900
_PROBE_RATE, _PROBE_WINDOW_S = 1000, 2
_NEAR_ESTIMATE = Demand(must=15, is_least=False)
_OF_MERGED_OBJECTS = Demand(must=round(1e12 / (64 * _MIB)), aim=round(1e12 / (120 * _MIB)), is_least=False)
"""Objects or ranges per TB. Rewriting makes objects of at least 64 MiB, and in `uploads_busy` one for each partition."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Topic:
    name: str
    partitions: int
    bytes_per_s: float
    records_per_batch: int
    retention_s: int = 7 * 86_400
    segment_s: int = 7 * 86_400


class _Counters(NamedTuple):
    sent: float
    read: float
    puts: float
    gets: float


@dataclass(frozen=True, slots=True, kw_only=True)
class _Result:
    produced_bytes: float
    counters: _Counters
    objects: float
    ranges: float
    p99_ms: dict[bool, list[float]]
    """The last phase's p99 of each window, by whether object compaction ran. Its first and last are left out."""
    catch_up_rows: list[Row]


def uploads_busy(bench: Bench) -> list[Row]:
    """24 partitions take 120 MiB each at 6.6 MB/s in total. A Java consumer then reads the merged objects."""
    title, topic = "24 busy partitions", _Topic(name="busy", partitions=24, bytes_per_s=6.6e6, records_per_batch=16)
    result = _measure(bench, [topic], 24 * 120 * _MIB / topic.bytes_per_s, catch_up_title=f"{title}: catch-up")
    terabytes = result.produced_bytes / 1e12
    sent, read = Demand(must=1.1, aim=1.02, is_least=False), Demand(must=0.1, aim=0.02, is_least=False)
    return [
        *_traffic_rows(title, [topic], result, sent, read),
        _row(f"{title}: objects", "per TB", result.objects / terabytes, _OF_MERGED_OBJECTS),
        _row(f"{title}: ranges", "per TB", result.ranges / terabytes, _OF_MERGED_OBJECTS),
        _latency_row(title, result),
        *result.catch_up_rows,
    ]


def uploads_mixed(bench: Bench) -> list[Row]:
    """Eight minutes of three topics with busy, small and nearly idle partitions.

    The busy partitions are merged first. The small ones would need 90 minutes to reach the split size of 64 MiB, so a
    second restart lowers it to 5 MiB.
    """
    topics = [
        _Topic(name="clicks", partitions=24, bytes_per_s=4.9e6, records_per_batch=16),
        _Topic(name="orders", partitions=200, bytes_per_s=2.5e6, records_per_batch=4),
        _Topic(name="audit", partitions=1000, bytes_per_s=0.2e6, records_per_batch=1),
    ]
    title, result = "mixed load", _measure(bench, topics, 480, phases=[_WHILE_MERGING, _WHILE_MERGING | _SMALL_SPLIT])
    partitions = sum(topic.partitions for topic in topics)
    return [
        *_traffic_rows(title, topics, result, Demand(must=1.5, aim=1.2, is_least=False)),
        _row(f"{title}: ranges", "per partition", result.ranges / partitions),
        _latency_row(title, result),
    ]


def uploads_expiring(bench: Bench) -> list[Row]:
    """Four minutes of 200 small partitions that keep their records for 15 minutes."""
    topics = [
        _Topic(name="brief", partitions=200, bytes_per_s=7e6, records_per_batch=4, retention_s=900, segment_s=120)
    ]
    result = _measure(bench, topics, 240)
    return _traffic_rows("retention of 15 minutes", topics, result, Demand(must=1.1, aim=1.02, is_least=False))


def _measure(
    bench: Bench,
    topics: Sequence[_Topic],
    seconds: float,
    *,
    phases: Sequence[Mapping[str, str]] = (_WHILE_MERGING,),
    catch_up_title: str = "",
) -> _Result:
    """Write the topics, and then let the broker merge with the settings of each phase."""
    with on_simulated_s3(bench, POD_CACHES | _WHILE_WRITING) as lane:
        for topic in topics:
            configs = {"retention.ms": str(1000 * topic.retention_s), "segment.ms": str(1000 * topic.segment_s)}
            create_topic(lane.server.bootstrap, topic.name, partitions=topic.partitions, configs=configs)
        create_topic(lane.server.bootstrap, "probe", partitions=1)
        first = StoredTopic(lane=lane, name=topics[0].name, partitions=topics[0].partitions)
        with ThreadPoolExecutor(len(topics)) as pool:
            list(pool.map(lambda topic: _write(lane, topic, seconds), topics))
        wait_uploaded(lane)
        produced_bytes, totals = first.metric("automq_wal_bytes_total"), _counters(first)
        progress(f"{produced_bytes / 1e9:.1f} GB in {first.metric('automq_metadata_ranges'):.0f} ranges")

        p99_ms: dict[bool, list[float]] = {}
        for settings in phases:
            first.empty_caches(settings)
            started = _counters(first)
            p99_ms = _probe_until_merged(first, _ROUND_S_MAX if settings is phases[-1] else _PLAN_GAP_S_MAX)
            counts = zip(totals, started, _counters(first), strict=True)
            totals = _Counters(*(total + end - start for total, start, end in counts))
            progress(f"sampled waits of ready requests: {first.loop_waits()}")
            progress(f"{totals.sent / 1e9:.2f} GB sent, {first.metric('automq_metadata_ranges'):.0f} ranges")
        return _Result(
            produced_bytes=produced_bytes,
            counters=totals,
            objects=first.metric("automq_metadata_objects"),
            ranges=first.metric("automq_metadata_ranges"),
            p99_ms=p99_ms,
            catch_up_rows=catch_up.one_consumer(bench, first, catch_up_title) if catch_up_title else [],
        )


def _write(lane: Lane, topic: _Topic, seconds: float) -> None:
    batches_per_s, producers, batches = topic.bytes_per_s / VALUE_BYTES / topic.records_per_batch, 2, 6
    raw_load(
        lane, topic.name, partitions=topic.partitions, producers=producers, batches=batches,
        records=topic.records_per_batch, size=VALUE_BYTES, rate=round(_SPEED_UP * batches_per_s),
        requests=math.ceil(seconds * batches_per_s / producers / batches), window_ms=round(1000 * seconds),
    )  # fmt: skip


def _counters(topic: StoredTopic) -> _Counters:
    """The broker's counters. The PUTs omit the controller's compare-and-swap writes, of which most renew its lease."""

    def requests(*kinds: str) -> float:
        return sum(topic.metric("automq_bucket_requests_total", f'kind="{kind}"') for kind in kinds)

    sent, read = (topic.metric("automq_bucket_bytes_total", f'direction="{each}"') for each in ("out", "in"))
    return _Counters(sent, read, puts=requests("put", "compose"), gets=requests("get", "head"))


def _probe_until_merged(topic: StoredTopic, rest_s: float) -> dict[bool, list[float]]:
    """Measure windows until object compaction has run and then rested for `rest_s`. Nothing else reads or writes objects."""
    windows: list[tuple[bool, float]] = []
    started = time.monotonic()
    ends_at = started + _ROUND_S_MAX
    before = _counters(topic)
    while time.monotonic() < ends_at:
        if time.monotonic() - started > _MERGING_S_MAX:
            raise NotMeasured(f"object compaction has not settled after {_MERGING_S_MAX} s")
        result = programs.run(
            "rdkafka_load", "produce", topic.lane.server.bootstrap, "probe", messages=_PROBE_RATE * _PROBE_WINDOW_S,
            size=200, partitions=1, rate=_PROBE_RATE, acks="all", linger_ms=1,
        )  # fmt: skip
        now = _counters(topic)
        is_merging, before = now.puts > before.puts or now.read > before.read + _MIB, now
        ends_at = max(ends_at, time.monotonic() + rest_s) if is_merging else ends_at
        windows.append((is_merging, result["latency_us"]["p99"] / 1000))
    p99_ms: dict[bool, list[float]] = {False: [], True: []}
    for (previous, _), (is_merging, p99), (following, _) in zip(windows, windows[1:], windows[2:], strict=False):
        if previous == is_merging == following:
            p99_ms[is_merging].append(p99)
    return p99_ms


def _estimates(topics: Sequence[_Topic]) -> dict[_Topic, BucketTraffic]:
    """The estimates at the rates that the broker saw, which decide the size of its uploads."""
    return {
        topic: bucket_traffic(
            partition_bytes_per_s=_SPEED_UP * topic.bytes_per_s / topic.partitions,
            broker_bytes_per_s=_SPEED_UP * sum(each.bytes_per_s for each in topics),
            retention_s=topic.retention_s,
            segment_s=topic.segment_s,
        )
        for topic in topics
    }


def _traffic_rows(
    title: str, topics: Sequence[_Topic], result: _Result, sent_demand: Demand, read_demand: Demand | None = None
) -> list[Row]:
    def estimated(field: str) -> float:
        weighted = (topic.bytes_per_s * getattr(traffic, field) for topic, traffic in _estimates(topics).items())
        return float(sum(weighted) / sum(topic.bytes_per_s for topic in topics))

    sent, read, puts, gets = (count / result.produced_bytes for count in result.counters)
    deviation = 100 * abs(sent / estimated("uploads") - 1)
    return [
        _row(f"{title}: bytes sent", "per byte", sent, sent_demand, f"estimated: {estimated('uploads'):.2f}"),
        _row(f"{title}: bytes sent, deviation from the estimate", "%", deviation, _NEAR_ESTIMATE),
        _row(f"{title}: bytes read", "per byte", read, read_demand),
        _row(f"{title}: PUTs and copies", "per GB", 1e9 * puts, None, f"estimated: {estimated('puts_per_gb'):.0f}"),
        _row(f"{title}: GETs", "per GB", 1e9 * gets, None, f"estimated: {estimated('gets_per_gb'):.0f}"),
    ]


def _latency_row(title: str, result: _Result) -> Row:
    figure, alone, beside = f"{title}: ack p99 during object compaction / without", *result.p99_ms.values()
    if not beside:
        return not_measured(figure, "object compaction was shorter than three windows")
    return Row(
        figure=figure, unit="ms", ours=middle(beside), value=middle(beside) / middle(alone), value_unit="×",
        demand=Demand(must=1.5, aim=1.1, is_least=False), samples={"alone": alone, "beside": beside},
        notes=[f"during: {spread(beside)}; without: {spread(alone)}"],
    )  # fmt: skip


def _row(figure: str, unit: str, value: float, demand: Demand | None = None, *notes: str) -> Row:
    return Row(figure=figure, unit=unit, ours=value, value=value, demand=demand, notes=list(notes))
