"""Tests that object compaction stays within its memory budget: between outputs, on a slow store, and on topic deletion."""

import asyncio
import dataclasses
import gc
import uuid
import weakref
from array import array
from collections.abc import Iterator

import pytest
from automq_broker.assembly.config import engine_config
from automq_broker.engine.object_compaction import executor, input_reader
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import Offset
from automq_broker.object_plans.object_compaction import CompactionConfig, plan_apart
from automq_broker.settings import from_assignments, load_settings
from automq_broker.wire import records
from automq_broker.wire.records import Record
from fakes.engine.engine_world import ENGINE_CONFIG, Life, World
from fakes.metadata.deletions import delete_without_trash
from fakes.storage.memory_bucket import Faults
from fakes.virtual_time import run_virtual
from unit_broker.engine.object_compaction.compaction_support import read_back, started

MIB = 1 << 20
BUDGET = 40_000
ROUNDS = 12
PARTITIONS = 6
SMALL_READ = 1500
"""Indexes and checkpoints are smaller, and have budgets of their own."""

CONFIG = dataclasses.replace(
    ENGINE_CONFIG, compaction=CompactionConfig().within(BUDGET), compaction_interval_s=1e9, compaction_concurrency=4
)
VALUE = bytes(3000)


class Held:
    """Counts the bytes of GETs that are in flight or still referenced."""

    def __init__(self, life: Life) -> None:
        self.now = self.peak = 0
        self._get, life.bucket.get = life.bucket.get, self.get

    async def get(self, key: str, start: int = 0, end: int | None = None):
        size = (end or 0) - start
        if size < SMALL_READ:
            return await self._get(key, start, end)
        self._add(size)
        try:
            body = array("B", await self._get(key, start, end))
        finally:
            self._add(-size)
        self._add(size)
        weakref.finalize(body, self._add, -size)
        return memoryview(body)

    def _add(self, size: int) -> None:
        self.now += size
        self.peak = max(self.peak, self.now)


@pytest.fixture(autouse=True)
def scaled_down(monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    """A broker collects garbage only every few seconds, so memory that needs a collection counts as held."""
    for module in (input_reader, executor):
        monkeypatch.setattr(module, "HEDGED_BYTES_MAX", SMALL_READ)
    gc.disable()
    yield
    gc.enable()


async def upload(life: Life) -> None:
    partitions = await started(life, PARTITIONS)
    for _ in range(ROUNDS):
        for partition in partitions:
            await partition.append(records.encode_batch([Record(timestamp=1, key=b"k", value=VALUE)]))
        await life.running.engine.uploader.upload_round()


@pytest.mark.parametrize("are_reads_large", [False, True])
def test_idle_memory_is_released_only_for_reads_that_cannot_reuse_it(monkeypatch, are_reads_large) -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG) as life:
            await upload(life)
            assert await life.running.engine.compactor.compact() == 1
            assert sum(life.room_made) == (life.running.engine.compactor.bytes_total if are_reads_large else 0)

    monkeypatch.setattr(input_reader, "_FRESH_BYTES_MIN", SMALL_READ if are_reads_large else BUDGET + 1)
    run_virtual(scenario())


@pytest.mark.parametrize(
    "faults",
    [Faults(), Faults(slow=0.3, slow_s=(5.0, 30.0)), Faults(unavailable=0.2), Faults(timeout_lost=0.5)],
    ids=["a sound store", "slow calls", "refused calls", "lost writes"],
)
def test_a_plan_many_times_the_budget_is_carried_out_within_it(faults: Faults) -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG) as life:
            await upload(life)
            held, life.bucket.faults = Held(life), faults
            assert await life.running.engine.compactor.compact() == 1
            assert life.running.engine.compactor.bytes_total > 5 * BUDGET
            assert BUDGET // 2 < held.peak <= BUDGET
            assert held.now == 0
            life.bucket.faults = Faults()
            assert await read_back(life) == dict.fromkeys(range(3), [VALUE] * ROUNDS)

    run_virtual(scenario())


def test_plans_side_by_side_share_the_budget() -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG) as life:
            await upload(life)
            state, compactor = life.control.state, life.running.engine.compactor
            rows, streams = list(state.objects.values()), [state.stream(each) for each in state.stream_ids()]
            plans = [plan_apart(half, streams, (), CONFIG.compaction) for half in (rows[:6], rows[6:])]
            held, life.bucket.faults = Held(life), Faults(latency_s=(0.5, 1.0))
            assert await asyncio.gather(*map(compactor.carry_out, plans)) == [True, True]
            assert BUDGET // 2 < held.peak <= BUDGET

    run_virtual(scenario())


def test_deleted_records_between_live_ones_are_not_read_past_the_budget() -> None:
    async def scenario() -> None:
        roomy = dataclasses.replace(CONFIG, compaction=CompactionConfig(force_age_ms=0).within(2 * BUDGET))
        async with World().life(config=roomy) as life:
            await upload(life)
            await asyncio.sleep(1)
            for index in range(1, PARTITIONS - 1):
                await life.running.engine.partition("t", index).trim(Offset(ROUNDS))
            held = Held(life)
            assert await life.running.engine.compactor.compact() == 1
            assert BUDGET < held.peak <= 2 * BUDGET

    run_virtual(scenario())


@pytest.mark.sampled(7)
@pytest.mark.parametrize("moment_s", [tenths / 10 for tenths in range(1, 175, 7)])
def test_a_plan_whose_topic_is_deleted_leaves_nothing_behind(moment_s: float) -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG) as life:
            await upload(life)
            held, life.bucket.faults = Held(life), Faults(latency_s=(0.5, 1.0))
            compaction = asyncio.ensure_future(life.running.engine.compactor.compact())
            await asyncio.sleep(moment_s)
            assert held.now <= life.running.engine.compactor.work.memory_bytes <= BUDGET, "what /status tells"
            await delete_without_trash(life.control, topic_id=uuid.UUID(int=1), now_ms=0)
            assert await compaction == 0
            await asyncio.sleep(2)
            assert 0 < held.peak <= BUDGET
            assert held.now == 0

    run_virtual(scenario())


@pytest.mark.parametrize(
    ("given", "own", "largest", "major"),
    [
        ({}, 64, 128, 128),
        ({"automq.upload.memory.size": 64, "s3.block.cache.size": 32}, 32, 64, 64),
        ({"s3.block.cache.size": 1024}, 64, 128, 512),
        ({"s3.stream.set.object.compaction.stream.split.size": 100}, 100, 128, 200),
        ({"automq.compaction.memory.size": 32, "s3.block.cache.size": 1024}, 16, 32, 32),
        ({"automq.upload.memory.size": 8, "s3.block.cache.size": 8}, 16, 32, 32),
    ],
)
def test_no_output_is_planned_larger_than_the_memory_for_it(
    given: dict[str, int], own: int, largest: int, major: int
) -> None:
    flags = from_assignments([f"{name}={size * MIB}" for name, size in given.items()])
    limits = engine_config(load_settings(config_file=None, environment=None, flags=flags)).compaction
    assert (limits.own_bytes, limits.object_bytes_max, limits.major_bytes_max) == (
        own * MIB,
        largest * MIB,
        major * MIB,
    )


@pytest.mark.parametrize("size", [0, 1000, 32 * MIB - 1])
def test_too_little_memory_is_refused(size: int) -> None:
    with pytest.raises(Refused, match="allowed are -1, and 33554432 or more"):
        load_settings(
            config_file=None, environment=None, flags=from_assignments([f"automq.compaction.memory.size={size}"])
        )
