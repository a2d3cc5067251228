"""Records that retention or DeleteRecords removed by mistake stay hidden for the trash's time, and can be undeleted."""

import asyncio
import dataclasses
import uuid

import pytest
from automq_broker.engine.fetch.read_replica import lag_bytes, read_as_replica
from automq_broker.kernel.errors import ClientFault, NotMine
from automq_broker.log.partition import Isolation
from automq_broker.metadata import hidden
from automq_broker.metadata.commands import CreateTopic, DeleteTopic, SetConfigs
from automq_broker.metadata.keyspaces import FEATURE_LEVELS, RETENTION_DEFAULTS
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.trash import PurgeTopic, ReleaseHold
from automq_broker.wire.codes import ErrorCode
from fakes.engine.engine_world import DEFAULT_CONFIGS, ENGINE_CONFIG, World
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.engine.cleaner.cleaner_support import HOUR_S, SMALL, opened, put, read, upload
from unit_broker.engine.retention.retention_support import started, write
from unit_broker.engine.retention.undelete_support import (
    TRASH_S,
    configure,
    delete_records,
    filled,
    play,
    starts,
    undelete,
)


@pytest.mark.parametrize(
    ("before", "mistake"),
    [
        ({}, {"retention_ms": "1"}),
        ({}, {"retention_bytes": "0"}),
        ({"cleanup_policy": "compact", "retention_ms": "1"}, {"cleanup_policy": "delete"}),
    ],
)
def test_a_wrong_retention_hides_records_that_come_back_after_a_crash(before, mistake):
    async def scenario():
        world = World()
        async with world.life() as life:
            partition = await filled(life, **before)
            whole = await partition.read(0, 1)
            await configure(life, **mistake)
            await life.running.engine.retention.run_once()
            assert (starts(life, partition), life.running.engine.size_bytes(partition)) == ((0, 3), 0)
        async with world.life() as life:
            (partition,) = await started(life, {"t": {}})
            with pytest.raises(ClientFault) as refused:
                await partition.read(0, 1)
            assert refused.value.code == ErrorCode.OFFSET_OUT_OF_RANGE
            await undelete(life, partition)
            assert b"".join(await partition.read(0, 1)) == b"".join(whole)

    run_virtual(scenario())


def test_a_lowered_default_hides_records_also_after_a_restart(monkeypatch):
    async def scenario():
        world = World()
        async with world.life() as life:
            await filled(life)
            life.supervisor.start("defaults", life.running.engine.recent_changes.store_defaults())
            await asyncio.sleep(1)
        monkeypatch.setitem(DEFAULT_CONFIGS, "retention.ms", "1")
        async with world.life() as life:
            (partition,) = await started(life, {"t": {}})
            await life.running.engine.retention.run_once()
            assert starts(life, partition) == (0, 3), "before the new default is stored"
            life.supervisor.start("defaults", life.running.engine.recent_changes.store_defaults())
            await asyncio.sleep(1)
            await undelete(life, partition)
            await life.running.engine.retention.run_once()
            assert starts(life, partition) == (0, 3)
            await life.control.submit(
                CreateTopic(name="new", topic_id=uuid.uuid4(), partitions=1, created_ms=LoopClock().now_ms())
            )
            (new,) = await opened(life, name="new")
            await write(new, age_s=1)
            await upload(life)
            await life.running.engine.retention.run_once()
            assert starts(life, new) == (1, 1), "a later topic has never had the former default"

    run_virtual(scenario())


def test_the_former_limits_still_delete_and_the_new_ones_do_after_the_trashs_time():
    @play()
    async def _(life):
        partition = await filled(life, ages_s=(3 * HOUR_S, HOUR_S, 0), retention_ms=str(2 * HOUR_S * 1000))
        await configure(life, retention_ms="1800000")
        await life.running.engine.retention.run_once()
        assert starts(life, partition) == (1, 2)
        await asyncio.sleep(TRASH_S - 5)
        assert starts(life, partition) == (1, 2)
        await asyncio.sleep(40)
        assert starts(life, partition) == (2, 2)
        await asyncio.sleep(1200)
        await life.running.engine.retention.run_once()
        assert starts(life, partition) == (3, 3)


@pytest.mark.parametrize(
    "change", [{}, {"retention_ms": "2000"}, {"retention_ms": "1", "automq_trash_retention_ms": "0"}]
)
def test_steady_or_raised_retention_and_a_topic_without_a_trash_keep_nothing(change):
    @play()
    async def _(life):
        partition = await filled(life, ages_s=(100, 100), retention_ms="1000")
        await configure(life, **change)
        await life.running.engine.retention.run_once()
        assert starts(life, partition) == (2, 2)


@pytest.mark.parametrize(("name", "level"), [("app-x-repartition", 2), ("t", 1)])
def test_delete_records_keeps_nothing_in_a_repartition_topic_or_before_the_upgrade_is_finished(name, level):
    @play()
    async def _(life):
        partition = await filled(life, name)
        await life.control.submit(FEATURE_LEVELS.command({"durability.version": level}))
        await delete_records(life, partition, 2)
        assert starts(life, partition) == (2, 2)


def test_a_replica_serves_no_hidden_record():
    @play()
    async def _(life):
        partition = await filled(life)
        await delete_records(life, partition, 2)
        reader, state, stream_id = life.running.engine.reader, life.control.state, partition.stream_id
        results = [
            await read_as_replica(reader, state, stream_id, n, 1, "c", Isolation.READ_UNCOMMITTED) for n in (1, 2)
        ]
        assert (results[0], results[1].log_start_offset, lag_bytes(state, stream_id, 1)) == (None, 2, 0)


def test_an_undeletion_since_a_time_leaves_earlier_deletions_and_purged_records():
    @play()
    async def _(life):
        partition = await filled(life)
        await delete_records(life, partition, 1)
        await asyncio.sleep(2)
        since_ms = LoopClock().now_ms()
        await delete_records(life, partition, 3)
        await undelete(life, partition, since_ms)
        assert starts(life, partition) == (0, 1)
        await life.control.submit(hidden.PurgeHidden(topic_id=partition.topic_id, now_ms=LoopClock().now_ms()))
        await undelete(life, partition)
        assert partition.log.start_offset == 1
        await asyncio.sleep(3)
        assert starts(life, partition) == (1, 1)


def test_a_purge_lets_a_lowered_retention_free_the_bucket():
    @play()
    async def _(life):
        partition = await filled(life)
        await configure(life, retention_ms="1")
        await life.control.submit(hidden.PurgeHidden(topic_id=partition.topic_id, now_ms=LoopClock().now_ms()))
        await life.running.engine.retention.run_once()
        assert starts(life, partition) == (3, 3)


def test_commands_that_were_decided_before_an_undeletion_do_not_undo_it():
    @play()
    async def _(life):
        partition = await filled(life)
        await delete_records(life, partition, 2)
        late = life.running.engine.hidden_records.hiding(partition, 3, LoopClock().now_ms() + 1000)
        await undelete(life, partition)
        for command in (
            late,
            hidden.ExpireHidden(stream_id=partition.stream_id, start_offset=2, undeletions=0, now_ms=0),
        ):
            with pytest.raises(NotMine):
                await life.control.submit(command)
        assert starts(life, partition) == (0, 0)


def test_frequent_deletions_take_bounded_space_and_each_keeps_its_time():
    @play()
    async def _(life):
        partition, state = await filled(life, ages_s=[0] * 60), life.control.state
        for offset in range(1, 61):
            await delete_records(life, partition, offset)
            await asyncio.sleep(5)
        assert len(hidden.steps_of(state, state.streams[partition.stream_id])) == 24
        await asyncio.sleep(TRASH_S - 150)
        assert 20 <= starts(life, partition)[0] <= 31
        await life.control.submit(DeleteTopic(topic_id=partition.topic_id, now_ms=0))
        await life.control.submit(PurgeTopic(topic_id=partition.topic_id, now_ms=0))
        assert not [name for _, name in state.config_rows if name.startswith("hidden-records")]


def test_the_erasure_deadline_counts_from_the_hiding_and_wins_over_the_trash():
    deadline_s = 1800

    @play(dataclasses.replace(ENGINE_CONFIG, erasure_deadline_ms=deadline_s * 1000, delete_grace_ms=1000))
    async def _(life):
        partition = await filled(life, ages_s=(), trash_s=24 * HOUR_S)
        erased, kept = await write(partition), await write(partition)
        await upload(life)
        await asyncio.sleep(120)
        await delete_records(life, partition, 1)

        def is_stored(value):
            return any(value in life.bucket.store.data(key) for key in life.bucket.store.keys("data/"))

        await asyncio.sleep(deadline_s / 2)
        assert (starts(life, partition), is_stored(erased)) == ((0, 1), True)
        await asyncio.sleep(deadline_s / 2)
        assert (is_stored(erased), is_stored(kept)) == (False, True)


def test_the_cleaner_keeps_hidden_records():
    @play(SMALL)
    async def _(life):
        (partition,) = await opened(
            life, cleanup_policy="compact,delete", min_cleanable_dirty_ratio="0", segment_ms="1"
        )
        for values in ({b"a": b"1"}, {b"b": b"1"}, {b"c": b"1"}, {b"c": b"2"}):
            await put(life, partition, values)
            await upload(life)
        await delete_records(life, partition, 2)
        await asyncio.sleep(1)
        assert await life.running.engine.cleaner.run_once() == 1
        await undelete(life, partition)
        assert await read(partition) == {0: (b"a", b"1"), 1: (b"b", b"1"), 3: (b"c", b"2")}


@pytest.mark.parametrize("ending", ["time", "lag", "purge", "was empty"])
def test_a_topic_with_records_that_becomes_compacted_waits(ending):
    @play(SMALL)
    async def _(life):
        partition = await filled(life, ages_s=(), min_cleanable_dirty_ratio="0")
        cleaner = life.running.engine.cleaner
        if ending == "was empty":
            await configure(life, cleanup_policy="compact")
            await asyncio.sleep(1)
        for value in (b"1", b"2"):
            await put(life, partition, {b"k": value})
        await upload(life)
        await configure(life, cleanup_policy="compact")
        await asyncio.sleep(100)
        assert await cleaner.run_once() == (ending == "was empty")
        match ending:
            case "time":
                await asyncio.sleep(TRASH_S)
            case "lag":
                await configure(life, max_compaction_lag_ms="1000")
            case "purge":
                await life.control.submit(hidden.PurgeHidden(topic_id=partition.topic_id, now_ms=LoopClock().now_ms()))
        await cleaner.run_once()
        assert await read(partition) == {1: (b"k", b"2")}


def test_the_advice_has_the_loosest_former_values_and_counts_other_brokers_defaults():
    @play()
    async def _(life):
        await filled(life, retention_ms="600000")
        changes, state = life.running.engine.recent_changes, life.control.state
        for value in ("604800000", "60000", "1000"):
            await configure(life, retention_ms=value)
        assert changes.tightening(state.topic("t")).values == {"retention.ms": "604800000"}
        await life.control.submit(
            SetConfigs(resource_type=ResourceType.TOPIC, resource_name="t", deletes=("retention.ms",))
        )
        assert changes.tightening_anywhere(state.topic("t")) is None
        await life.control.submit(RETENTION_DEFAULTS.command({"1": '{"retention.ms":"5"}'}))
        assert changes.tightening_anywhere(state.topic("t")).values == {"retention.ms": "604800000"}


def test_retention_does_not_remove_undeleted_records_again_until_their_hold_is_released():
    @play()
    async def scenario(life):
        partition = await filled(life, ages_s=(HOUR_S, 0))
        enforcer = life.running.engine.retention
        await configure(life, retention_ms="600000")
        await enforcer.run_once()
        assert starts(life, partition) == (0, 1)
        now_ms = LoopClock().now_ms()
        await life.control.submit(
            hidden.UndeleteRecords(topic_id=partition.topic_id, since_ms=0, sets_hold=True, now_ms=now_ms)
        )
        await enforcer.run_once()
        assert starts(life, partition) == (0, 0)
        await life.control.submit(ReleaseHold(topic_id=partition.topic_id))
        await enforcer.run_once()
        assert starts(life, partition) == (0, 1)


def test_an_undeletion_wins_over_an_expiry_that_is_on_its_way():
    @play()
    async def scenario(life):
        partition = await filled(life)
        await delete_records(life, partition, 2)
        undeleting = asyncio.create_task(undelete(life, partition))
        await asyncio.sleep(0)
        await life.running.engine.hidden_records.expire_below(partition, 2)
        await undeleting
        assert starts(life, partition) == (0, 0)
