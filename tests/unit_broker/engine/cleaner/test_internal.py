"""Tests that the internal topics stay short whatever else is configured or stuck, and that idle ones cost little."""

import asyncio
from dataclasses import replace

import pytest
from automq_broker.coordinators.log_reader import SkippedRecords, read_latest
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.internal_topics import SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from automq_broker.metadata.rows import ResourceType
from automq_broker.object_plans.log_cleaning_plan import InternalCleaningConfig
from automq_broker.objects.keys import data_key
from automq_broker.wire.record_filter import COPIED
from automq_broker.wire.records import Record, encode_batch
from fakes.coordinators.group_broker import story
from fakes.engine.engine_world import World
from fakes.engine.transactions import marker
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.engine.cleaner.cleaner_support import SMALL, begin_transaction, opened, put, read, upload
from unit_broker.engine.cleaner.internal_support import compact_now

BUSY = replace(SMALL, internal_cleaning=InternalCleaningConfig(dirty_bytes_max=20_000))
LARGE = encode_batch([Record(key=b"k", value=bytes(150_000))])


@pytest.mark.thorough
@story
async def test_busy_partition_stays_short_whatever_its_configs_or_the_other_cleaner() -> None:
    for cleaning in (
        replace(SMALL.cleaning, is_enabled=False),
        replace(SMALL.cleaning, interval_s=1, bytes_per_s=1e-3),
    ):
        async with World().life(config=replace(BUSY, cleaning=cleaning)) as life:
            (other,) = await opened(life, segment_ms="1")
            (busy,) = await opened(life, name=GROUPS_TOPIC, cleanup_policy="delete", min_compaction_lag_ms="9999999")
            await put(life, other, {b"k": b"v"})
            await upload(life)
            for second in range(200):
                await busy.append(encode_batch([Record(key=b"%d" % (second % 3), value=b"%01000d" % second)]))
                await asyncio.sleep(1)
                if second % 11 == 1:
                    latest, size_bytes = await read_latest(busy, SkippedRecords())
                    assert size_bytes < 40_000
                    assert sorted(map(int, latest.values.values())) == list(range(second + 1))[-3:]
            assert (busy.log.start_offset, life.running.engine.cleaner.passes_total) == (0, 0)


@pytest.mark.thorough
@story
async def test_quiet_partitions_share_their_objects_and_the_others_wait_for_one_round() -> None:
    async with World().life() as life:
        partitions = await opened(life, 50, GROUPS_TOPIC)
        engine = life.running.engine
        await asyncio.gather(*(put(life, each, {b"k": b"v"}) for each in partitions * 2))
        for partition in partitions[:3]:
            await asyncio.gather(partition.append(LARGE), partition.append(LARGE))
            await upload(life)
            await asyncio.sleep(100)
        assert engine.internal_cleaner.cleaner.passes_total == 0
        await asyncio.sleep(1000)
        assert (engine.internal_cleaner.cleaner.passes_total, engine.compactor.plans_total) == (3, 1)
        assert len(life.control.state.objects) == 4


def test_no_partition_depends_on_an_object_much_older_than_a_day(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        async with World().life(config=replace(SMALL, internal_cleaning=InternalCleaningConfig(interval_s=4))) as life:
            (partition,) = await opened(life, name=GROUPS_TOPIC)
            await put(life, partition, {b"k": b"v", b"gone": None})
            await upload(life)
            for day in (1, 2, 3):
                before = set(life.control.state.objects)
                monkeypatch.setattr(LoopClock, "now_ms", lambda clock, was=LoopClock.now_ms: was(clock) + 86_400_000)
                await asyncio.sleep(20)
                assert not before & set(life.control.state.objects)
                assert life.running.engine.internal_cleaner.cleaner.passes_total == day
            assert await read(partition) == {0: (b"k", b"v")}

    run_virtual(scenario())


@story
async def test_failing_partition_is_reported_between_rounds_and_blocks_no_other() -> None:
    world = World()
    async with world.life() as life:
        broken, sound = await opened(life, 2, GROUPS_TOPIC)
        for partition in (broken, sound):
            await asyncio.gather(partition.append(LARGE), partition.append(LARGE))
            await upload(life)
        key = data_key(min(life.control.state.objects))
        lost = world.store.objects.pop(key)
        await asyncio.sleep(900)
        progress = life.running.engine.internal_cleaner.cleaner.progress[broken.stream_id]
        assert (progress.is_failing, sound.removed_records()) == (True, 1)
        world.store.objects[key] = lost
        await asyncio.sleep(600)
        assert (progress.is_failing, broken.removed_records()) == (False, 1)


@story
async def test_topic_with_an_internal_name_is_not_compacted_until_its_feature_is_on() -> None:
    async with World().life() as life:
        (partition,) = await opened(life, name=SHARE_STATE_TOPIC)
        await life.control.submit(
            SetConfigs(resource_type=ResourceType.BROKER, resource_name="features", deletes=("share.version",))
        )
        await put(life, partition, {b"k": b"v"})
        assert await compact_now(life.running.engine) == 0


@story
async def test_a_copy_does_not_supersede_the_transaction_that_was_open_when_it_was_made() -> None:
    async with World().life() as life:
        (partition,) = await opened(life, name=GROUPS_TOPIC)
        await begin_transaction(life, partition)
        await partition.append(encode_batch([Record(key=b"k", value=b"older", headers=COPIED)]))
        await partition.append(marker(8, 0, is_commit=True))
        assert await compact_now(life.running.engine) == 1
        assert (await read_latest(partition, SkippedRecords()))[0].values == {b"k": b"open"}


@story
async def test_share_state_is_compacted_at_8_mib_and_transaction_state_next_round() -> None:
    async with World().life() as life:
        partitions = [*await opened(life, name=SHARE_STATE_TOPIC), *await opened(life, name=TRANSACTIONS_TOPIC)]
        for partition in partitions * 6:
            await asyncio.gather(*(partition.append(LARGE) for _ in range(10)))
            await upload(life)
        await asyncio.sleep(60)
        assert [each.removed_records() for each in partitions] == [59, 0]
        await asyncio.sleep(600)
        assert [each.removed_records() for each in partitions] == [59, 59]


@story
async def test_uploaded_records_are_compacted_while_uploads_are_stalled() -> None:
    """On a full disk, uploads wait for the space that compaction frees."""
    async with World().life(config=BUSY) as life:
        (partition,) = await opened(life, name=GROUPS_TOPIC)
        await asyncio.sleep(20)
        await asyncio.gather(partition.append(LARGE), partition.append(LARGE))
        await upload(life)
        async with life.running.engine.uploader.alone():
            await partition.append(LARGE)
            await asyncio.sleep(60)
            assert partition.removed_records() == 1
