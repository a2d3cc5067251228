"""Benchmarks of sustained produce throughput for a minute or more, beyond what an empty WAL and cache absorb."""

import mmap
import os
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from bench import checks, machine, programs
from bench.lanes import Bench, Lane
from bench.outcome import Demand, Row
from bench.warm_memory import warm_memory

SECONDS = 60.0
_MEMORY_SHARE = 0.75
"""A run ends early when it has written so much of the free memory: the bucket lies there."""
_WARM_MESSAGES = 300_000
_RECORD_BYTES = 1024
_PARTITIONS = 4
_DISK_S = 5.0
_WRITE_BYTES = 1 << 20
_PLACES = 512
_GP3_BYTES_PER_S = 125 << 20


def sustained(bench: Bench) -> list[Row]:
    """1 KB records at full speed, one producer, uploads running; the bucket is in memory, as one elsewhere would be.

    One run of each lane, since each is long: the disk's own speed is measured before and after them.
    """
    kafka = bench.kafka()
    disk = [_disk_alone(bench.directory)]
    ours = _ours(bench)
    shown = {
        "kafka": produce_at_full_speed(bench, Lane(name="kafka", server=kafka)),
        "kafka_flush": produce_at_full_speed(
            bench, Lane(name="kafka_flush", server=kafka, topic_configs={"flush.messages": "1"})
        ),
    }
    disk.append(_disk_alone(bench.directory))
    return _rows(ours, shown["kafka"], shown["kafka_flush"], sum(disk) / len(disk))


def paced(bench: Bench) -> list[Row]:
    """The same where the log's volume is the limit: kept to what a gp3 volume takes."""
    rate = _ours(bench, {"s3.wal.bandwidth": str(_GP3_BYTES_PER_S)})["megabytes_per_second"]
    return [
        Row(
            figure="sustained produce 1 KB, log kept to gp3's 131 MB/s", unit="MB/s", ours=rate,
            value=rate / _GP3_BYTES_PER_S * 1e6, value_unit="×", demand=Demand(must=0.95, aim=0.99),
            notes=["records without their headers, against every byte that the volume takes"],
        )
    ]  # fmt: skip


def _ours(bench: Bench, settings: Mapping[str, str] | None = None) -> dict[str, Any]:
    with bench.lane_with_bucket_apart(settings) as lane:
        return produce_at_full_speed(bench, lane)


def produce_at_full_speed(bench: Bench, lane: Lane) -> dict[str, Any]:
    """One run on a new topic, read back and checked. Returns the loader's figures and the CPU time per GB."""
    acked = bench.directory / "acked"
    load: dict[str, Any] = {
        "size": _RECORD_BYTES, "partitions": _PARTITIONS, "acks": "all", "linger_ms": 5, "batch_size": 262144,
        "queue_buffering_max_messages": 1000000, "queue_buffering_max_kbytes": 262144,
    }  # fmt: skip
    with bench.topic(lane, partitions=_PARTITIONS) as topic:
        programs.run("rdkafka_load", "produce", lane.server.bootstrap, topic, messages=_WARM_MESSAGES, **load)
    with bench.topic(lane, partitions=_PARTITIONS) as topic:
        messages = int(machine.memory_bytes("MemAvailable") * _MEMORY_SHARE * min(1.0, bench.scale)) // _RECORD_BYTES
        seconds = max(5.0, SECONDS * bench.scale)
        with warm_memory(messages * _RECORD_BYTES):
            cpu, busy = lane.process.cpu_seconds(), machine.Busy()
            shown = programs.run(
                "rdkafka_load", "produce", lane.server.bootstrap, topic,
                messages=messages, seconds=seconds, acked=acked, **load,
            )  # fmt: skip
            shown["cpu_per_gb"] = (lane.process.cpu_seconds() - cpu) / (shown["acked"] * _RECORD_BYTES / 1e9)
            shown["busy_percent"] = busy.percent()
        del shown["tenths_mb_per_second"][max(1, int(10 * shown["seconds"] / seconds)) :]  # it may have ended early
        wrong = checks.read_back(lane.server.bootstrap, topic, partitions=_PARTITIONS, messages=messages, acked=acked)
    if wrong:
        raise AssertionError(f"{lane.name}: {wrong}")
    return shown


def _rows(ours: dict[str, Any], kafka: dict[str, Any], flush: dict[str, Any], disk: float) -> list[Row]:
    rate = {"ours": ours["megabytes_per_second"], "kafka": kafka["megabytes_per_second"]}
    tenths = ours["tenths_mb_per_second"]
    lanes = {"ours": tenths, "kafka": kafka["tenths_mb_per_second"], "kafka_flush": flush["tenths_mb_per_second"]}
    notes = [
        f"ours {ours['seconds']:.0f} s and {ours['acked'] * _RECORD_BYTES / 1e9:.0f} GB, every acked record read back; MB/s in each tenth: "
        + "; ".join(f"{name} {' '.join(f'{each:.0f}' for each in found)}" for name, found in lanes.items())
    ]
    shared: dict[str, Any] = {**rate, "kafka_flush": flush["megabytes_per_second"], "unit": "MB/s", "value_unit": "×"}
    title = "sustained produce 1 KB"
    return [
        Row(
            figure=f"{title} / Kafka flush=1",
            value=rate["ours"] / flush["megabytes_per_second"],
            # No broker that acknowledges durably can exceed the disk, so 0.95 of the disk also meets the demand.
            demand=Demand(must=min(1.2, round(0.95 * disk / flush["megabytes_per_second"], 3)), aim=1.5),
            notes=notes,
            samples=lanes,
            **shared,
        ),
        Row(figure=f"{title} / Kafka", value=rate["ours"] / rate["kafka"], **shared),
        Row(
            figure=f"{title} / the disk alone",
            value=rate["ours"] / disk,
            # No demand: one event loop cannot fill a local NVMe disk. `paced` has one for a disk that is the limit.
            notes=[
                f"{disk:.0f} MB/s by O_DIRECT|O_DSYNC writes of 1 MiB, two at a time; CPUs {ours['busy_percent']:.0f} % busy"
            ],
            **shared,
        ),
        Row(
            figure=f"{title}, slowest tenth / mean", value=min(tenths) * len(tenths) / sum(tenths), value_unit="×",
            demand=Demand(must=0.8, aim=0.95),
        ),
        Row(
            # Kafka's default leaves the disk to the kernel's writeback, whose CPU time is not counted.
            figure="broker CPU for a sustained GB / Kafka flush=1", unit="s", ours=ours["cpu_per_gb"], kafka=kafka["cpu_per_gb"],
            kafka_flush=flush["cpu_per_gb"], value=ours["cpu_per_gb"] / flush["cpu_per_gb"], value_unit="×",
            demand=Demand(must=1.0, aim=0.7, is_least=False),
        ),
    ]  # fmt: skip


def _disk_alone(directory: Path) -> float:
    """MB/s that the disk takes durably, written as a log is: in order, one write behind the other on its way."""
    probe = directory / "disk-alone"
    room = mmap.mmap(-1, _WRITE_BYTES)
    room.write(os.urandom(_WRITE_BYTES))
    descriptor = os.open(probe, os.O_WRONLY | os.O_CREAT | os.O_DIRECT | os.O_DSYNC)
    try:
        for place in range(_PLACES):  # as a log's file is: a first write to a place costs the file system more
            os.pwrite(descriptor, room, place * _WRITE_BYTES)
        ends_at = time.monotonic() + _DISK_S

        def write(lane: int) -> int:
            written = 0
            while time.monotonic() < ends_at:
                place = (2 * written + lane) % _PLACES
                os.pwrite(descriptor, room, place * _WRITE_BYTES)
                written += 1
            return written

        with ThreadPoolExecutor(2) as pool:
            return sum(pool.map(write, range(2))) * _WRITE_BYTES / _DISK_S / 1e6
    finally:
        os.close(descriptor)
        probe.unlink()
