"""Tests how often a broker sends and reads each produced byte under a steady load, with its own uploads and merges.

The broker has the default pod's settings and timers. All sizes and rates are divided by `SCALE`.
"""

import asyncio
import dataclasses
from typing import NamedTuple

import pytest
from automq_broker.engine.config import MIB, EngineConfig
from automq_broker.engine.dependencies import Budgets
from automq_broker.object_plans.object_compaction import CompactionConfig
from automq_broker.wire.records import Record, encode_batch
from fakes.engine.engine_world import World
from fakes.storage.memory_bucket import MemoryStore
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.engine.cleaner.cleaner_support import opened

SCALE = 64
UNIT = MIB // SCALE
POD = EngineConfig(
    upload_threshold_bytes=500 * UNIT,
    upload_wave_bytes=64 * UNIT,
    object_size_bytes_max=64 * UNIT,
    upload_bytes_max=128 * UNIT,
    split_size_bytes=8 * UNIT,
    block_size_bytes=UNIT,
    compaction_interval_s=1e6,
    compaction=CompactionConfig(
        own_bytes=64 * UNIT, object_bytes_max=128 * UNIT, major_bytes_max=512 * UNIT, part_bytes_min=5 * UNIT
    ),
)


class Outcome(NamedTuple):
    sent: float
    read: float
    plans: int
    ranges: int


async def outcome(
    partitions: int, mib_per_s: float, *, can_copy: bool = True, config: EngineConfig = POD, **topic: str
) -> Outcome:
    """Produce 150 MiB to each partition, and merge."""
    world = World(store=MemoryStore(part_bytes_min=5 * UNIT, can_copy=can_copy), wanted_bytes=2048 * UNIT)
    async with world.life(config=config) as life:
        life.budgets = Budgets(tail_cache_bytes=512 * UNIT, block_cache_bytes=256 * UNIT)
        some = await opened(life, partitions, cleanup_policy="delete", **topic)
        engine, value = life.running.engine, bytes(UNIT)
        engine.copier.is_supported = can_copy
        life.bucket.faults.latency_s = 0.02, 0.1
        for _ in range(150):
            batch = encode_batch([Record(timestamp=LoopClock().now_ms(), value=value)])
            await asyncio.gather(
                asyncio.sleep(partitions / mib_per_s), *(each.append(bytearray(batch)) for each in some)
            )
        await engine.uploader.upload_round()
        while await engine.compactor.compact():
            pass
        state, produced = life.control.state, 150 * partitions * len(batch)
        ranges = sum(len(state.stream(each.stream_id).ranges) for each in some)
        return Outcome(
            life.bucket.bytes_in / produced, life.bucket.bytes_out / produced, engine.compactor.plans_total, ranges
        )


@pytest.mark.sampled(2, ci=4)
@pytest.mark.parametrize(("partitions", "mib_per_s"), [(24, 5), (24, 7), (24, 50), (24, 120), (40, 50), (55, 30)])
def test_busy_partitions_are_sent_once(partitions: int, mib_per_s: int) -> None:
    found = run_virtual(outcome(partitions, mib_per_s))
    assert found.sent < 1.1
    assert found.read < 0.1
    assert 150 * partitions / found.ranges >= 64, "MiB per range"


def test_store_that_cannot_copy_gets_each_byte_twice() -> None:
    found = run_virtual(outcome(12, 50, can_copy=False))
    assert (found.sent, found.read) == pytest.approx((2, 1), abs=0.1)


HOUR_MS = 3_600_000


@pytest.mark.parametrize(
    ("topic", "limits", "is_merged"),
    [
        ({"retention_ms": HOUR_MS}, {}, False),
        ({"retention_ms": -1, "retention_bytes": 1000 * UNIT}, {}, False),
        ({"retention_ms": 4 * HOUR_MS}, {}, True),
        ({"retention_ms": HOUR_MS, "segment_bytes": 100_000 * UNIT}, {}, True),  # a segment takes days to fill
        ({"retention_ms": HOUR_MS, "segment_bytes": 100_000 * UNIT, "segment_ms": HOUR_MS}, {}, False),
        ({"retention_ms": HOUR_MS}, {"ranges_crowded": 8}, True),
        ({"retention_ms": HOUR_MS}, {"objects_pressing": 8}, True),
    ],
)
def test_records_that_expire_soon_are_merged_only_if_ranges_or_objects_pile_up(topic, limits, is_merged) -> None:
    config = dataclasses.replace(POD, compaction=dataclasses.replace(POD.compaction, **limits))
    configs = {name: str(value) for name, value in ({"segment_bytes": 1024 * UNIT} | topic).items()}
    assert bool(run_virtual(outcome(2, 0.5, config=config, **configs)).plans) == is_merged
