"""No kind of deletion comes early because of a step of the local clock, and each still comes at its time."""

import asyncio
import dataclasses
import uuid
from random import Random

import pytest
from automq_broker.controller.clock import ClusterClock
from automq_broker.metadata import points
from automq_broker.metadata.commands import DeleteTopic
from automq_broker.metadata.points import AddPoint, ConfirmPoint, confirmed
from automq_broker.wire import records
from fakes.engine.engine_world import Life, World
from fakes.virtual_time import LoopClock, SteppedClock, run_virtual
from unit_broker.engine.cleaner.cleaner_support import SMALL, opened, put, read, store, upload

HOUR_MS = 3_600_000
DAY_MS = 24 * HOUR_MS
CONFIG = dataclasses.replace(SMALL, retention_interval_s=30, producer_check_interval_s=30)


def play(scenario) -> None:
    async def run() -> None:
        async with World().life(config=CONFIG) as life:
            clock = ClusterClock(SteppedClock(LoopClock()))
            await clock.load(life.bucket, Random(1), has_clock=False)
            life.new_clock = lambda: clock
            await life.start()
            await clock.synchronize()
            life.supervisor.start("clock", clock.run())
            await scenario(life, clock)

    run_virtual(run())


async def take_point(life: Life, clock: ClusterClock) -> None:
    await life.control.submit(AddPoint(request_id=uuid.UUID(int=1), now_ms=clock.now_ms(), keep_ms=DAY_MS))
    await asyncio.sleep(1)
    await life.control.submit(ConfirmPoint(number=1))


@pytest.mark.parametrize(("before_ms", "after_ms"), [(0, 8 * DAY_MS), (-8 * DAY_MS, 0)], ids=["ahead", "was behind"])
@pytest.mark.sampled(1, ci=1)
def test_records_trash_points_objects_and_producers_stay_until_a_jump_has_lasted_an_hour(before_ms, after_ms):
    async def scenario(life, clock):
        async def kept() -> list[bool]:
            state = life.control.state
            left = await read(orders), state.trash, points.confirmed(state), state.deleting, orders.log.producers
            return [len(each) > 0 for each in left]

        clock.local.step_ms = before_ms
        (purged,) = await opened(life, name="purged", automq_trash_retention_ms="0")
        await store(life, purged, b"v")
        await life.control.submit(DeleteTopic(topic_id=purged.topic_id, now_ms=clock.now_ms()))
        (orders,) = await opened(life, name="orders", cleanup_policy="delete")
        made = [records.Record(timestamp=clock.now_ms(), key=None, value=b"v")]
        await orders.append(records.encode_batch(made, producer_id=7, producer_epoch=0, base_sequence=0))
        await upload(life)
        (deleted,) = await opened(life, name="deleted")
        await life.control.submit(DeleteTopic(topic_id=deleted.topic_id, now_ms=clock.now_ms()))
        await take_point(life, clock)
        await asyncio.sleep(90)

        clock.local.step_ms = after_ms
        await asyncio.sleep(300)
        assert await kept() == [True] * 5

        clock.local.step_ms = 8 * DAY_MS
        await asyncio.sleep(3600 + 1800)
        assert await kept() == [False] * 5

    play(scenario)


def test_point_can_be_taken_while_a_jump_waits():
    async def scenario(life, clock):
        clock.local.step_ms = DAY_MS
        await life.control.submit(AddPoint(request_id=uuid.UUID(int=1), now_ms=clock.now_ms(), keep_ms=DAY_MS))
        await life.running.engine.point_collector.collect()
        await life.control.submit(ConfirmPoint(number=1))
        assert [each.number for each in confirmed(life.control.state)] == [1]

    play(scenario)


@pytest.mark.parametrize(("before_ms", "after_ms"), [(0, 8 * DAY_MS), (-8 * DAY_MS, 0)], ids=["ahead", "was behind"])
def test_tombstone_stays(before_ms, after_ms):
    async def scenario(life, clock):
        (partition,) = await opened(life, min_cleanable_dirty_ratio="0.1")
        await store(life, partition, b"v", None)
        for step_ms in (before_ms, after_ms):
            clock.local.step_ms = step_ms
            await put(life, partition, {b"other": Random(1).randbytes(2000)})
            await upload(life)
            assert await life.running.engine.cleaner.run_once() == 1
        assert (await read(partition))[1] == (b"k", None)

    play(scenario)


def test_replaced_value_stays_for_the_minimum_compaction_lag():
    async def scenario(life, clock):
        (partition,) = await opened(life, min_compaction_lag_ms=str(DAY_MS))
        await store(life, partition, b"old", Random(1).randbytes(2000))
        clock.local.step_ms = 8 * DAY_MS
        await life.running.engine.cleaner.run_once()
        assert 0 in await read(partition)

    play(scenario)


def test_log_append_time_is_right_while_the_clock_is_behind():
    async def scenario(life, clock):
        (partition,) = await opened(life, message_timestamp_type="LogAppendTime")
        clock.local.step_ms = -8 * DAY_MS
        began_ms = LoopClock().now_ms()
        await put(life, partition, {b"k": b"v"})
        header = records.read_batch_header(b"".join(await partition.read(0, 1)))
        assert began_ms <= header.max_timestamp <= LoopClock().now_ms()

    play(scenario)
