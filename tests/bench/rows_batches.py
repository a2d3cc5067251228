"""The broker's cost for small batches on many partitions, measured with the raw loader."""

from typing import Any

from bench.comparison import (
    Figures,
    both_lanes,
    broker_cpu_seconds,
    by_round,
    interleave,
    ratio_row,
    raw_load,
    scaled_ms,
    wait_uploaded,
    warm_up,
)
from bench.lanes import Bench, Lane
from bench.outcome import Demand, Row

PARTITIONS = 100
_PROMPT_UPLOADS = {"s3.wal.upload.interval.ms": "1000"}
"""A CPU figure ends when everything is uploaded. By default the last upload would wait for a minute."""
_TAIL_LOAD = {"rate": 5000, "period_ms": 100}
"""Each fetch finds five batches per partition."""
_TAIL_READERS = 12


def _load_with_cpu(lane: Lane, topic: str, **options: int) -> tuple[dict[str, Any], float]:
    """The loader's totals, and the broker's CPU time in µs until it has uploaded all of the load."""
    before = broker_cpu_seconds(lane)
    totals = raw_load(lane, topic, **options)["total"]
    wait_uploaded(lane)
    return totals, 1e6 * (broker_cpu_seconds(lane) - before)


def _warm_kafka(bench: Bench, lanes: list[Lane], *loads: dict[str, int], partitions: int = PARTITIONS) -> str:
    """Run the given loads on Kafka until its JIT compiler is idle. Returns a note for the row."""
    if not bench.has_kafka:
        return ""
    kafka = lanes[-1]

    def one_pass() -> None:
        with bench.topic(kafka, partitions=partitions) as topic:
            for load in loads:
                raw_load(kafka, topic, window_ms=scaled_ms(bench, 6 / len(loads)), **load)

    return warm_up(bench, [kafka.process.pid], one_pass)


def batch_cpu(bench: Bench) -> list[Row]:
    """CPU per one-record batch of 1 KB: produced at full speed, and read at the tail."""

    def measure(lane: Lane) -> Figures:
        with bench.topic(lane, partitions=PARTITIONS) as topic:
            raw_load(lane, topic, requests=4)  # the first write to a partition opens it
            window_ms = scaled_ms(bench, 2.5)
            alone, alone_us = _load_with_cpu(lane, topic, window_ms=window_ms, **_TAIL_LOAD)
            read, read_us = _load_with_cpu(lane, topic, window_ms=window_ms, readers=_TAIL_READERS, **_TAIL_LOAD)
            full, full_us = _load_with_cpu(lane, topic, window_ms=scaled_ms(bench, 3))
        return {
            "produce_us": full_us / full["acked"],
            "batches_per_s": full["acked"] / full["seconds"],
            "read_us": (read_us - alone_us * read["acked"] / alone["acked"]) / max(1, read["read"]),
            "batches_per_fetch": read["read"] / max(1, read["fetches"]),
        }

    with both_lanes(bench, _PROMPT_UPLOADS) as lanes:
        warm = _warm_kafka(bench, lanes, {}, {"readers": _TAIL_READERS, **_TAIL_LOAD, "period_ms": 20})
        wait_uploaded(lanes[0])
        rounds = interleave(bench, lanes, measure)
    title = "broker CPU per one-record batch"
    return [
        ratio_row(
            f"{title}, produced / Kafka", "µs", rounds, "produce_us", Demand(must=0.7, aim=0.5, is_least=False),
            f"batches per second: {by_round(rounds, 'batches_per_s')}", warm,
        ),
        ratio_row(
            f"{title}, read / Kafka", "µs", rounds, "read_us", Demand(must=0.7, aim=0.4, is_least=False),
            f"batches per fetch: {by_round(rounds, 'batches_per_fetch')}",
        ),
    ]  # fmt: skip
