"""The erasure deadline forces passes that the dirty ratio would never start, and `clean_now` runs them at once."""

import asyncio
import itertools
from dataclasses import replace

import pytest
from automq_broker.engine.partition import Partition
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.rows import ResourceType
from automq_broker.object_plans.log_cleaning_plan import CleaningConfig
from automq_broker.objects.keys import data_key
from automq_broker.wire import records
from fakes.coordinators.group_broker import story
from fakes.engine.engine_world import ENGINE_CONFIG, Life, World
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.engine.cleaner.cleaner_support import begin_transaction, opened, read, upload

DEADLINE_S = 600
CONFIG = replace(
    ENGINE_CONFIG,
    erasure_deadline_ms=DEADLINE_S * 1000,
    delete_grace_ms=10_000,
    delete_interval_s=10,
    cleaning=CleaningConfig(),
)


async def write(life: Life, partition: Partition, **values: bytes | None) -> None:
    """Append and upload one uncompressed batch."""
    now_ms = LoopClock().now_ms()
    made = [records.Record(timestamp=now_ms, key=key.encode(), value=value) for key, value in values.items()]
    await partition.append(records.encode_batch(made))
    await upload(life)


async def quiet(life: Life, **configs: str) -> Partition:
    """Return a partition whose dirty ratio never makes a pass due."""
    (partition,) = await opened(life, min_cleanable_dirty_ratio="1", **configs)
    levels = {"transaction.version": "2"}
    await life.control.submit(SetConfigs(resource_type=ResourceType.BROKER, resource_name="features", upserts=levels))
    return partition


async def is_stored(life: Life, marker: bytes) -> bool:
    return any([marker in bytes(await life.bucket.get(each.key)) for each in await life.bucket.list("data/")])


@story
async def test_a_replaced_value_leaves_the_bucket_by_the_deadline_and_no_more_passes_follow() -> None:
    async with World().life(config=CONFIG) as life:
        partition, cleaner = await quiet(life), life.running.engine.cleaner
        for _ in range(5):  # at different times within a period
            await write(life, partition, k=b"secret")
            await write(life, partition, k=b"newest")
            await asyncio.sleep(DEADLINE_S)
            assert not await is_stored(life, b"secret")
            assert [*(await read(partition)).values()] == [(b"k", b"newest")]
        assert cleaner.passes_total == 5
        await asyncio.sleep(3 * DEADLINE_S)
        assert (cleaner.passes_total, cleaner.oldest_ms()) == (5, 0)


@story
async def test_restarts_do_not_postpone_the_pass() -> None:
    world = World()
    async with world.life(config=CONFIG) as life:
        await write(life, partition := await quiet(life), k=b"secret")
        await write(life, partition, k=b"newest")
    for _ in range(8):
        async with world.life(config=CONFIG) as life:
            await opened(life)
            await asyncio.sleep(DEADLINE_S / 8)
            is_left = await is_stored(life, b"secret")
    assert not is_left


@story
async def test_expired_tombstones_go_without_new_records_also_after_a_restart() -> None:
    world = World()
    async with world.life(config=CONFIG) as life:
        partition = await quiet(life, delete_retention_ms=str(2 * DEADLINE_S * 1000))
        await write(life, partition, customer=b"secret", other=b"kept")
        await write(life, partition, customer=None, last=None)
        await asyncio.sleep(2 * DEADLINE_S)
        assert not await is_stored(life, b"secret")
        assert (b"customer", None) in (await read(partition)).values()
        assert life.running.engine.cleaner.passes_total == 1
    async with world.life(config=CONFIG) as life:
        (partition,), cleaner = await opened(life), life.running.engine.cleaner
        await asyncio.sleep(2 * DEADLINE_S)
        assert not await is_stored(life, b"customer")
        assert [*(await read(partition)).values()] == [(b"other", b"kept"), (b"last", None)]
        passes = cleaner.passes_total
        await asyncio.sleep(3 * DEADLINE_S)
        assert cleaner.passes_total == passes


@story
async def test_the_minimum_lag_holds_and_causes_no_pass_for_each_upload() -> None:
    async with World().life(config=CONFIG) as life:
        partition = await quiet(life, min_compaction_lag_ms=str(2 * DEADLINE_S * 1000))
        for number in range(20):
            await write(life, partition, k=b"value %d" % number)
            await asyncio.sleep(DEADLINE_S / 11)
        (problem,) = await life.running.engine.cleaner.clean_now()
        assert "min.compaction.lag.ms" in problem
        assert len(await read(partition)) == 20
        await asyncio.sleep(3 * DEADLINE_S)
        assert [*(await read(partition)).values()] == [(b"k", b"value 19")]
        assert life.running.engine.cleaner.passes_total <= 3


@story
async def test_clean_now_includes_the_newest_records_and_skips_a_clean_partition() -> None:
    async with World().life(config=CONFIG) as life:
        partition, cleaner = await quiet(life), life.running.engine.cleaner
        await write(life, partition, k=b"secret")
        await write(life, partition, k=b"newest")
        assert await cleaner.clean_now() == await cleaner.clean_now() == []
        assert [*(await read(partition)).values()] == [(b"k", b"newest")]
        assert cleaner.passes_total == 1


@story
async def test_clean_now_names_partitions_that_it_cannot_compact() -> None:
    async with World().life(config=CONFIG) as life:
        blocked, cleaner = await quiet(life), life.running.engine.cleaner
        await begin_transaction(life, blocked)
        await write(life, blocked, k=b"newest")
        (damaged,) = await opened(life, name="damaged")
        await write(life, damaged, k=b"lost")
        await life.bucket.delete_many([data_key(life.control.state.stream(damaged.stream_id).ranges[0].object_id)])
        first, second = sorted(await cleaner.clean_now())
        assert first.startswith("damaged-0 was not compacted")
        assert second.startswith("t-0 was not compacted: a transaction is open")
        assert cleaner.oldest_ms() > 0
        cleaner.configure(CleaningConfig(is_enabled=False))
        assert "log.cleaner.enable" in (await cleaner.clean_now())[0]


async def with_tombstone(life: Life, retention_s: int) -> Partition:
    partition = await quiet(life, delete_retention_ms=str(retention_s * 1000))
    await write(life, partition, person=b"address")
    await write(life, partition, person=None)
    return partition


@pytest.mark.parametrize("retention_s", [0, 5])
def test_clean_now_removes_a_tombstone_that_expires_at_once_although_new_ones_arrive(retention_s: int) -> None:
    async def traffic(life: Life, partition: Partition) -> None:
        for number in itertools.count():
            await asyncio.sleep(0.1)
            await write(life, partition, **{f"later {number}": None})

    async def scenario() -> None:
        async with World().life(config=CONFIG) as life:
            partition, began = await with_tombstone(life, retention_s), LoopClock().monotonic()
            await write(life, partition, other=b"later")
            running = asyncio.ensure_future(traffic(life, partition))
            assert await life.running.engine.cleaner.clean_now() == []
            running.cancel()
            assert LoopClock().monotonic() - began >= retention_s
            assert b"person" not in dict((await read(partition)).values())

    run_virtual(scenario())


@pytest.mark.parametrize("end", ["waiting", "lowering the config"])
def test_clean_now_reports_a_tombstone_for_as_long_as_it_must_be_readable(end: str) -> None:
    async def scenario() -> None:
        async with World().life(config=CONFIG) as life:
            partition, cleaner = await with_tombstone(life, 100), life.running.engine.cleaner
            await write(life, partition, other=b"later")
            (problem,) = await cleaner.clean_now()
            assert problem.startswith("t keeps tombstones with their keys until 20")
            await asyncio.sleep(80)
            assert await cleaner.clean_now() == [problem]
            assert [*(await read(partition)).values()] == [(b"person", None), (b"other", b"later")]
            if end == "waiting":
                await asyncio.sleep(21)
            else:
                upserts = {"delete.retention.ms": "0"}
                await life.control.submit(
                    SetConfigs(resource_type=ResourceType.TOPIC, resource_name="t", upserts=upserts)
                )
            assert await cleaner.clean_now() == []
            assert [*(await read(partition)).values()] == [(b"other", b"later")]

    run_virtual(scenario())


@story
async def test_clean_now_says_that_a_tombstone_waits_for_the_clock_after_a_stop() -> None:
    async with World().life(config=CONFIG) as life:
        partition, cleaner = await with_tombstone(life, 1), life.running.engine.cleaner
        await write(life, partition, other=b"later")
        cleaner._clock.deletion_ms = lambda: cleaner._clock.now_ms() - 180_000
        kept, reason = await cleaner.clean_now()
        assert kept.startswith("t keeps tombstones")
        assert reason.startswith("deletions are up to 180 s later")
        await asyncio.sleep(182)
        assert await cleaner.clean_now() == []


@story
async def test_clean_now_reports_a_tombstone_that_ends_the_log() -> None:
    async with World().life(config=CONFIG) as life:
        partition, cleaner = await with_tombstone(life, 0), life.running.engine.cleaner
        for _ in range(2):
            (problem,) = await cleaner.clean_now()
            assert problem.startswith("t-0 keeps its last record")
        await write(life, partition, other=b"later")
        assert await cleaner.clean_now() == []
        assert [*(await read(partition)).values()] == [(b"other", b"later")]
