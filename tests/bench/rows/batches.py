"""The broker's cost for small batches on many partitions, measured with the raw loader.

By default four producers send keyed 1 KB records to 100 partitions, with 25 one-record batches in a request. CPU per
batch counts all broker threads until the whole load is uploaded, with `s3.wal.upload.interval.ms=1000`. The read figure
is what 12 readers add to 5000 batches a second when each fetches every 100 ms.
"""

import math
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

from bench.comparison import (
    Figures,
    both_lanes,
    broker_cpu_seconds,
    by_round,
    figure_row,
    interleave,
    jit_seconds,
    on_simulated_s3,
    our_lane,
    ratio_row,
    raw_load,
    scaled_ms,
    wait_uploaded,
    warm_up,
    worst_row,
    write_wal_lap,
)
from bench.lanes import Bench, Lane, wait_zeroed
from bench.outcome import Demand, Row
from bench.rows.memory import BUDGETS
from bench.warm_memory import warm_memory

PARTITIONS = 100
PROMPT_UPLOADS = {"s3.wal.upload.interval.ms": "1000"}
"""A CPU figure ends when everything is uploaded. By default the last upload would wait for a minute."""
_TAIL_LOAD = {"rate": 5000, "period_ms": 100}
"""Each fetch finds five batches per partition."""
_TAIL_READERS = 12
_MANY_CLIENTS = {"producers": 300, "batches": 1, "rate": 6000, "readers": 30}
_CARRIED_PERCENT = 98
"""A pause of 0.1 s at the edge of a window costs the other 2 %."""


def load_with_cpu(lane: Lane, topic: str, **options: int) -> tuple[dict[str, Any], float]:
    """The loader's totals, and the broker's CPU time in µs until it has uploaded all of the load."""
    before = broker_cpu_seconds(lane)
    totals = raw_load(lane, topic, **options)["total"]
    wait_uploaded(lane)
    return totals, 1e6 * (broker_cpu_seconds(lane) - before)


def _warm_kafka(bench: Bench, lanes: list[Lane], *loads: dict[str, int]) -> str:
    """Run the given loads on Kafka until its JIT compiler is idle. Returns a note for the row."""
    if not bench.has_kafka:
        return ""
    kafka = lanes[-1]

    def one_pass() -> None:
        with bench.topic(kafka, partitions=PARTITIONS) as topic:
            for load in loads:
                raw_load(kafka, topic, window_ms=scaled_ms(bench, 6 / len(loads)), **load)

    return warm_up(bench, [kafka.process.pid], one_pass)


def batch_cpu(bench: Bench) -> list[Row]:
    """CPU per one-record batch of 1 KB: produced at full speed and uploaded, and read at the tail."""

    def measure(lane: Lane) -> Figures:
        with bench.topic(lane, partitions=PARTITIONS) as topic:
            raw_load(lane, topic, requests=4)  # the first write to a partition opens it
            window_ms = scaled_ms(bench, 2.5)
            alone, alone_us = load_with_cpu(lane, topic, window_ms=window_ms, **_TAIL_LOAD)
            read, read_us = load_with_cpu(lane, topic, window_ms=window_ms, readers=_TAIL_READERS, **_TAIL_LOAD)
            full, full_us = load_with_cpu(lane, topic, window_ms=scaled_ms(bench, 3))
        return {
            "produce_us": full_us / full["acked"],
            "batches_per_s": full["acked"] / full["seconds"],
            "read_us": (read_us - alone_us * read["acked"] / alone["acked"]) / max(1, read["read"]),
            "batches_per_fetch": read["read"] / max(1, read["fetches"]),
        }

    with on_simulated_s3(bench, PROMPT_UPLOADS) as ours:
        write_wal_lap(bench, ours)
        lanes = [ours, *([Lane(name="kafka", server=bench.kafka())] if bench.has_kafka else [])]
        warm = _warm_kafka(bench, lanes, {}, {"readers": _TAIL_READERS, **_TAIL_LOAD, "period_ms": 20})
        wait_uploaded(lanes[0])
        rounds = interleave(bench, lanes, measure)
    title = "broker CPU per one-record batch"
    return [
        ratio_row(
            f"{title}, produced and uploaded / Kafka", "µs", rounds, "produce_us", Demand(must=0.5, aim=0.3, is_least=False),
            f"batches per second: {by_round(rounds, 'batches_per_s')}", warm,
        ),
        ratio_row(
            f"{title}, read / Kafka", "µs", rounds, "read_us", Demand(must=0.7, aim=0.4, is_least=False),
            f"batches per fetch: {by_round(rounds, 'batches_per_fetch')}",
        ),
    ]  # fmt: skip


def many_clients(bench: Bench) -> list[Row]:
    """300 producers send 6000 requests of one record a second, and 30 readers each read all of them."""

    def measure(lane: Lane) -> Figures:
        with bench.topic(lane, partitions=PARTITIONS) as topic:
            timing = {"warm_ms": scaled_ms(bench, 2), "window_ms": scaled_ms(bench, 8), "drain_ms": 0}
            result = raw_load(lane, topic, pid=lane.process.pid, **timing, **_MANY_CLIENTS)
        window = result["window"]
        offered = _MANY_CLIENTS["rate"] * window["seconds"]
        return {
            "acked_percent": 100 * window["acked"] / offered,
            "read_percent": 100 * window["read_by_slowest"] / offered,
            "ack_p50": result["ack_us"]["p50"] / 1000,
            "cores": window["broker_cpu_seconds"] / window["seconds"],
        }

    with our_lane(bench) as lane:
        rounds = interleave(bench, [lane], measure)
    title, carried = "300 producers, 6000 records a second, 30 readers", Demand(must=_CARRIED_PERCENT)
    costs = f"ack p50 in ms: {by_round(rounds, 'ack_p50')}", f"broker cores: {by_round(rounds, 'cores')}"
    return [
        figure_row(f"{title}: acknowledged", "%", rounds, "acked_percent", carried, *costs),
        figure_row(f"{title}: read by the slowest", "%", rounds, "read_percent", carried),
    ]


def idle_partitions(bench: Bench) -> list[Row]:
    """CPU per partition and empty fetch, with 20 readers in long polls on 1000 partitions that have a record each."""
    partitions = 1000

    def measure(lane: Lane) -> Figures:
        # Only the window counts: with 1000 partitions, the loader's own ListOffsets requests cost as much as many fetches.
        pid = lane.process.pid
        jit_before = jit_seconds(pid)
        result = raw_load(
            lane, topics[lane.name], partitions=partitions, producers=0, readers=20, wait_ms=200, pid=pid,
            warm_ms=scaled_ms(bench, 0.5), window_ms=scaled_ms(bench, 4),
        )  # fmt: skip
        window, jit_cores = result["window"], (jit_seconds(pid) - jit_before) / result["total"]["seconds"]
        cores = window["broker_cpu_seconds"] / window["seconds"] - jit_cores
        return {"idle_us": 1e6 * cores * window["seconds"] / max(1, window["fetches"]) / partitions, "cores": cores}

    with both_lanes(bench, PROMPT_UPLOADS) as lanes, ExitStack() as stack:
        topics = {lane.name: stack.enter_context(bench.topic(lane, partitions=partitions)) for lane in lanes}
        for lane in lanes:
            raw_load(lane, topics[lane.name], partitions=partitions, producers=1, batches=partitions, requests=1)
            wait_uploaded(lane)
        warm = warm_up(bench, [lanes[-1].process.pid], partial(measure, lanes[-1])) if bench.has_kafka else ""
        wait_zeroed(lanes[0].server)
        rounds = interleave(bench, lanes, measure)
    figure, demand = "broker CPU per idle partition in a long poll / Kafka", Demand(must=0.5, aim=0.2, is_least=False)
    return [ratio_row(figure, "µs", rounds, "idle_us", demand, f"cores: {by_round(rounds, 'cores')}", warm)]


def raw_throughput(bench: Bench) -> list[Row]:
    """100 MB/s of 1 KB records to three readers, with 8 and with 4 records per batch."""
    records_per_s, readers = 100_000, 3

    def measure(lane: Lane, records: int) -> Figures:
        warm_ms, window_ms = scaled_ms(bench, 1), scaled_ms(bench, 5)
        with (
            bench.topic(lane, partitions=PARTITIONS) as topic,
            warm_memory(int(1.2 * records_per_s * (warm_ms + window_ms))),
        ):
            result = raw_load(
                lane, topic, size=1000, records=records, rate=records_per_s // records, readers=readers,
                warm_ms=warm_ms, window_ms=window_ms, drain_ms=500,
            )  # fmt: skip
        window = result["window"]
        return {
            "percent": 100 * min(window["acked"], window["read_by_slowest"]) / window["seconds"] / records_per_s,
            "in_mb_per_s": window["acked"] / window["seconds"] / 1000,
            "out_mb_per_s": window["read"] / window["seconds"] / 1000,
            "ack_p50": result["ack_us"]["p50"] / 1000,
        }

    rows = []
    with our_lane(bench) as lane:
        for records, demand in ((8, Demand(must=_CARRIED_PERCENT)), (4, Demand(aim=_CARRIED_PERCENT))):
            rounds = interleave(bench, [lane], partial(measure, records=records))
            figure = f"100 MB/s in and 300 MB/s out, {records} records per batch: share carried"
            rates = f"MB/s in: {by_round(rounds, 'in_mb_per_s')}; out: {by_round(rounds, 'out_mb_per_s')}"
            rows.append(figure_row(figure, "%", rounds, "percent", demand, rates))
    return rows


def overload(bench: Bench) -> list[Row]:
    """64 producers offer three times the one-record batches that the broker has just taken beside three readers."""

    def measure(lane: Lane) -> Figures:
        Path(f"/proc/{lane.process.pid}/clear_refs").write_text("5")  # resets the peak RSS
        with bench.topic(lane, partitions=PARTITIONS) as topic:
            limit = raw_load(lane, topic, readers=3, warm_ms=500, window_ms=scaled_ms(bench, 1.5), drain_ms=0)["window"]
            capacity = limit["acked"] / limit["seconds"]
            window = raw_load(
                lane, topic, readers=3, producers=64, batches=PARTITIONS, rate=math.ceil(3 * capacity),
                warm_ms=scaled_ms(bench, 2), window_ms=scaled_ms(bench, 8), drain_ms=0,
            )["window"]  # fmt: skip
        return {
            "read_percent": 100 * window["read_by_slowest"] / window["acked"] if window["acked"] else 0,
            "offered_per_s": 3 * capacity,
            "acked_per_s": window["acked"] / window["seconds"],
            "excess_mib": (lane.process.rss_peak_bytes() - sum(BUDGETS.values())) / (1 << 20),
        }

    with our_lane(bench, {key: str(value) for key, value in BUDGETS.items()}) as lane:
        rounds = interleave(bench, [lane], measure)
    rates = f"batches per second offered: {by_round(rounds, 'offered_per_s')}; acknowledged: {by_round(rounds, 'acked_per_s')}"
    title, memory = "three times the load it can take", Demand(must=100, is_least=False)
    return [
        figure_row(f"{title}: acknowledged records read", "%", rounds, "read_percent", Demand(must=90), rates),
        worst_row(f"{title}: peak RSS above the budgets", "MiB", rounds, "excess_mib", memory),
    ]
