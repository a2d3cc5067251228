"""Consumers catch up on keyed records from a bucket with the latency of S3. `--cases` selects among `CASES`.

Each backlog is written once and serves all of its cases. Our broker restarts before each measurement, so its caches are empty.

Most backlogs are written in batches of four records at 41 MB/s. Consumers' partitions are assigned, so no rebalance is
timed. GETs and bytes come from the broker's metrics, so they include indexes and unused read-ahead, but nothing that
`live` reads from the tail cache. Each JVM first gets one pass that is not measured. `compacted_objects` shortens the
timers of object compaction to a minute, and needs `--scale` 0.3 or more.
"""

import itertools
import math
import time
from collections.abc import Callable, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, nullcontext
from dataclasses import dataclass, field, replace
from functools import cache, partial
from pathlib import Path

from bench import machine, programs, stored_topic
from bench.comparison import (
    Figures,
    Rounds,
    broker_cpu_seconds,
    by_round,
    figure_row,
    interleave,
    progress,
    raw_load,
    repeat,
    scaled_ms,
    worst_row,
)
from bench.lanes import Bench
from bench.outcome import Demand, Row, middle, not_measured
from bench.rows import applications
from bench.stored_topic import VALUE_BYTES, Fill, StoredTopic

_MIB = 1 << 20
_WINDOW_S = 25.0
_WARM_UP_S = 10.0
_MB_PER_S_MIN = 120
_SHARE_OF_KAFKA_MIN = 0.8
_WIDE_SPEED = Demand(must=177, aim=300)
"""In MB/s on two CPUs. The Java consumer's own work on 1000 partitions allows little more than the aim."""
_FETCHED = Demand(must=1.25, aim=1.05, is_least=False)
_GETS_OF_ONE = Demand(must=500, aim=200, is_least=False)
_GETS_OF_TEN = Demand(must=2000, aim=500, is_least=False)
_SMALL_CACHE_MIB = 16
_UNSENT_MIB = 64
"""The default of automq.max.unsent.bytes. Unread responses can pin as much again in buffers."""
_OTHER_CLIENTS = applications.Load(megabytes_per_s=5, groups=1)

Reader = Callable[[Bench, StoredTopic, int], Figures]
"""Reads a backlog for at most so many milliseconds. Its figures include `bytes` of values and `seconds`."""


def _java(
    bench: Bench, topic: StoredTopic, window_ms: int, *, groups: int = 1, members: int = 1,
    skip_percent: int = 0, megabytes_per_s: int = 0, isolation: str = "read_uncommitted",
) -> Figures:  # fmt: skip
    options = {
        "topic": topic.name, "partitions": topic.partitions, "groups": groups, "members": members,
        "skip.percent": skip_percent, "megabytes.per.s": megabytes_per_s, "window.ms": window_ms,
        "client.bootstrap.servers": topic.lane.server.bootstrap, "client.isolation.level": isolation,
    }  # fmt: skip
    return bench.java_clients("CatchUp").run(options)


def _raw(_: Bench, topic: StoredTopic, window_ms: int, *, megabytes_per_s: int) -> Figures:
    """Fetch as a Java consumer does, but without its CPU time, which would delay the other clients on their CPU."""
    window = raw_load(
        topic.lane, topic.name, partitions=topic.partitions, producers=0, readers=1, backlog=1 << 40,
        read_rate=megabytes_per_s * 1_000_000 // VALUE_BYTES, window_ms=window_ms, drain_ms=0,
    )["window"]  # fmt: skip
    return {"bytes": window["read"] * VALUE_BYTES, "seconds": window["seconds"]}


def _librdkafka(_: Bench, topic: StoredTopic, window_ms: int) -> Figures:
    # Not checked, because the program takes the raw loader's values for corrupt ones.
    result = programs.run(
        "rdkafka_load", "consume", topic.lane.server.bootstrap, topic.name, is_checked=False,
        messages=topic.records(), partitions=topic.partitions, seconds=window_ms / 1000,
    )  # fmt: skip
    if result["errors"]:
        raise programs.LoadFailed(f"librdkafka reported {result['errors']} errors")
    return {"bytes": result["records"] * VALUE_BYTES, "seconds": result["seconds"]}


@dataclass(frozen=True, slots=True, kw_only=True)
class _Case:
    """A backlog, its readers, and the demands on them."""

    title: str
    partitions: int = 100
    fill: Fill = stored_topic.fill_plain
    prepare: Callable[[StoredTopic], None] | None = None
    settings: Mapping[str, str] = field(default_factory=dict)
    read: Reader = _java
    arriving_mb_per_s: int = 0
    speed: Demand | None = field(default=Demand(must=_MB_PER_S_MIN))
    fetched: Demand | None = _FETCHED
    gets: Demand | None = _GETS_OF_ONE
    is_beside_kafka: bool = False
    """If False, Kafka runs only when our broker is slower than `_MB_PER_S_MIN`, because it can then change the verdict."""


CASES = {
    "one": _Case(title="one consumer", is_beside_kafka=True),
    "four_groups": _Case(
        title="four groups of five", read=partial(_java, groups=4, members=5), gets=None, is_beside_kafka=True
    ),
    # It starts inside an object, which costs up to one GET per partition, and reaches the end before the bytes are counted.
    "slow": _Case(
        title="one consumer at 20 MB/s", read=partial(_java, skip_percent=60, megabytes_per_s=20), speed=None, gets=None
    ),
    "librdkafka": _Case(title="librdkafka", read=_librdkafka),
    "other_clients": _Case(title="one consumer at 100 MB/s", read=partial(_raw, megabytes_per_s=100)),
    # This changes the backlog, so it follows the other cases that use it.
    "live": _Case(title="one consumer while 20 MB/s arrive", arriving_mb_per_s=20, is_beside_kafka=True),
    "compacted_objects": _Case(
        title="after object compaction", fill=stored_topic.fill_in_small_uploads, prepare=stored_topic.compact_objects
    ),
    "wide_one": _Case(title="one consumer", partitions=1000, speed=_WIDE_SPEED, is_beside_kafka=True),
    "wide_ten": _Case(
        title="a group of ten", partitions=1000, read=partial(_java, members=10), gets=_GETS_OF_TEN, is_beside_kafka=True
    ),
    "small_cache": _Case(
        title=f"50 consumers, block cache of {_SMALL_CACHE_MIB} MiB", partitions=1000, read=partial(_java, members=50),
        settings={"s3.block.cache.size": str(_SMALL_CACHE_MIB * _MIB)}, speed=Demand(must=30), fetched=None, gets=None,
    ),
    "read_committed": _Case(
        title="read_committed", fill=stored_topic.fill_transactions, read=partial(_java, isolation="read_committed")
    ),
}  # fmt: skip


def catch_up(bench: Bench) -> list[Row]:
    """The selected cases, backlog by backlog."""
    names = [name for name in CASES if name in (bench.cases or CASES)]
    backlogs = itertools.groupby(names, lambda name: (CASES[name].partitions, CASES[name].fill))
    return [row for (partitions, fill), some in backlogs for row in _backlog_rows(bench, partitions, fill, list(some))]


def one_consumer(bench: Bench, topic: StoredTopic, title: str) -> list[Row]:
    """The case `one` for a backlog of another row, without Kafka."""
    case = _Case(title=title)
    warm_consumers(bench, topic)
    return _rows(case, repeat(bench, lambda: measure_case(bench, case, topic)))


def _backlog_rows(bench: Bench, partitions: int, fill: Fill, names: Sequence[str]) -> list[Row]:
    rows: list[Row] = []
    with ExitStack() as stack:
        ours = stack.enter_context(stored_topic.on_our_broker(bench, partitions, fill))

        @cache
        def kafka() -> StoredTopic:
            topic = stack.enter_context(stored_topic.on_kafka(bench, partitions, fill))
            _java(bench, topic, scaled_ms(bench, _WARM_UP_S))  # warms Kafka's JVM
            return topic

        for name in names:
            progress(f"case {name}")
            case = replace(CASES[name], title=f"catch-up, {partitions} partitions, {CASES[name].title}")
            try:
                if name == "other_clients":
                    rows += _other_clients_rows(bench, case, ours)
                    continue
                rounds = _rounds(bench, case, ours, kafka)
                rows += _rows(case, rounds) + (_small_cache_rows(case, rounds) if name == "small_cache" else [])
            except programs.LoadFailed as failure:
                rows.append(not_measured(case.title, " ".join(str(failure).split())))
    return rows


def _rounds(bench: Bench, case: _Case, ours: StoredTopic, kafka: Callable[[], StoredTopic]) -> Rounds:
    if case.prepare is not None:
        case.prepare(ours)
    if case.read is not _librdkafka:
        warm_consumers(bench, ours)
    topics = {"ours": ours, "kafka": kafka()} if bench.has_kafka and case.is_beside_kafka else {"ours": ours}
    lanes = [topic.lane for topic in topics.values()]
    rounds = interleave(bench, lanes, lambda lane: measure_case(bench, case, topics[lane.name]))
    is_slow = middle([each["mb_per_s"] for each in rounds["ours"]]) < _MB_PER_S_MIN
    if bench.has_kafka and "kafka" not in rounds and is_slow and case.speed and case.speed.must == _MB_PER_S_MIN:
        rounds |= interleave(bench, [kafka().lane], lambda _: measure_case(bench, case, kafka()))
    return rounds


def warm_consumers(bench: Bench, topic: StoredTopic) -> None:
    """Give a new JVM one pass that is not measured."""
    if not (warm_ups := bench.java_clients("CatchUp").warm_ups):
        _java(bench, topic, scaled_ms(bench, _WARM_UP_S))
        warm_ups["consumers"] = "one pass"


def _counters(topic: StoredTopic) -> tuple[float, float, float]:
    """GETs, bytes from the bucket, and the broker's CPU seconds so far."""
    gets = topic.metric("automq_bucket_requests_total", 'kind="get"')
    return gets, topic.metric("automq_bucket_bytes_total", 'direction="in"'), broker_cpu_seconds(topic.lane)


def measure_case(bench: Bench, case: _Case, topic: StoredTopic) -> Figures:
    """Read the backlog once, through empty caches."""
    topic.empty_caches(case.settings)
    process, records_before = topic.lane.process, topic.records()
    Path(f"/proc/{process.pid}/clear_refs").write_text("5")  # resets the peak RSS
    rss_before, before, started = process.rss_bytes(), _counters(topic), time.monotonic()
    with topic.written_to(case.arriving_mb_per_s) if case.arriving_mb_per_s else nullcontext():
        result = case.read(bench, topic, scaled_ms(bench, _WINDOW_S))
        gets, fetched, cpu_s = (now - then for now, then in zip(_counters(topic), before, strict=True))
        seconds = time.monotonic() - started
    per_byte = 1 / result["bytes"] if result["bytes"] else math.inf
    figures = {
        "mb_per_s": result["bytes"] / result["seconds"] / 1e6,
        "mb": result["bytes"] / 1e6,
        "fetched_per_byte": fetched * per_byte,
        "gets_per_gb": 1e9 * gets * per_byte,
        "cpu_s_per_gb": 1e9 * cpu_s * per_byte,
        "rss_growth_mib": (process.rss_peak_bytes() - rss_before) / _MIB,
    }
    if "longest_wait_s" in result:
        figures |= {"longest_wait_s": result["longest_wait_s"], "slowest_mb": result["bytes_of_slowest"] / 1e6}
    if case.arriving_mb_per_s:
        figures["arrived_mb_per_s"] = (topic.records() - records_before) * VALUE_BYTES / seconds / 1e6
    return figures


def _rows(case: _Case, rounds: Rounds) -> list[Row]:
    ours = {"ours": rounds["ours"]}
    speed = figure_row(case.title, "MB/s", rounds, "mb_per_s", case.speed, f"MB read: {by_round(rounds, 'mb')}")
    if case.speed is not None and speed.kafka:
        speed.demand = replace(case.speed, must=min(case.speed.must, round(_SHARE_OF_KAFKA_MIN * speed.kafka, 1)))
    rows = [
        speed,
        figure_row(f"{case.title}: bytes fetched", "per byte", ours, "fetched_per_byte", case.fetched),
        figure_row(f"{case.title}: GETs", "per GB", ours, "gets_per_gb", case.gets),
        figure_row(f"{case.title}: broker CPU", "s per GB", rounds, "cpu_s_per_gb"),
    ]
    if case.arriving_mb_per_s:
        carried = Demand(must=0.9 * case.arriving_mb_per_s)
        rows.append(figure_row(f"{case.title}: written", "MB/s", rounds, "arrived_mb_per_s", carried))
    return rows


def _small_cache_rows(case: _Case, rounds: Rounds) -> list[Row]:
    waits = f"longest wait of a consumer in s: {by_round(rounds, 'longest_wait_s')}"
    slowest = figure_row(f"{case.title}: read by the slowest", "MB", rounds, "slowest_mb", Demand(must=1), waits)
    slowest.ours = slowest.value = min(slowest.samples["ours"])
    budgets = Demand(must=_SMALL_CACHE_MIB + 2 * _UNSENT_MIB, aim=_SMALL_CACHE_MIB + _UNSENT_MIB, is_least=False)
    return [slowest, worst_row(f"{case.title}: peak RSS above idle", "MiB", rounds, "rss_growth_mib", budgets)]


def _other_clients_rows(bench: Bench, case: _Case, topic: StoredTopic) -> list[Row]:
    """The p99 of producers and of a group at the tail of another topic, during the catch-up and without it."""

    def measure() -> Figures:
        topic.empty_caches()
        alone = applications.measure(bench, topic.lane, _OTHER_CLIENTS)
        topic.empty_caches()
        reads: list[Future[Figures]] = []

        def read() -> Figures:
            before = topic.loop_waits()
            result = case.read(bench, topic, scaled_ms(bench, applications.WINDOW_S))
            waits = {f"waits_{key}": value - before[key] for key, value in topic.loop_waits().items()}
            return {"mb_per_s": result["bytes"] / result["seconds"] / 1e6, **waits}

        with ThreadPoolExecutor(1) as pool:
            beside = applications.measure(
                bench, topic.lane, _OTHER_CLIENTS, at_window_start=lambda: reads.append(pool.submit(read))
            )
        figures = {**reads[0].result(), "broker_cores": beside["broker_cores"], "client_cores": beside["client_cores"]}
        for key in ("ack_p99", "delivery_p99"):
            figures |= {key: beside[key], f"{key}_alone": alone[key]}
        return figures

    warm = applications.warm(bench, [topic.lane], _OTHER_CLIENTS)
    with machine.awake():
        rounds = repeat(bench, measure)
    rows = [figure_row(f"{case.title}: its speed", "MB/s", rounds, "mb_per_s", Demand(must=90), warm)]
    for key, figure in (("ack_p99", "ack p99"), ("delivery_p99", "tail latency p99")):
        row = figure_row(
            f"{case.title}: {figure} of other clients / without", "ms", rounds, key,
            Demand(must=2.5, aim=1.2, is_least=False), f"without: {by_round(rounds, f'{key}_alone')}",
        )  # fmt: skip
        row.value = middle(row.samples["ours"]) / middle([each[f"{key}_alone"] for each in rounds["ours"]])
        row.value_unit = "×"
        rows.append(row)
    return rows
