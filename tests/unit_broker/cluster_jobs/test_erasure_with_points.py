"""A restore point delays an erasure exactly if it holds deleted records, and an erased key leaves the whole bucket."""

import asyncio
import random
import uuid

import pytest
from automq_broker.cluster_jobs.point_taker import PointTaker
from automq_broker.engine.partition import Partition
from automq_broker.metadata import points, trash
from automq_broker.metadata.commands import DeleteTopic
from automq_broker.objects.keys import POINTS_PREFIX
from automq_broker.wire import records
from fakes.coordinators.group_broker import story
from fakes.engine.engine_world import Life, World
from fakes.metadata.meta_world import TRASH_OFF
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.cluster_jobs.erasure_support import erase, keys_with, with_deleted_record
from unit_broker.engine.cleaner.cleaner_support import opened, upload


class Cut:
    """A cut without transactions or groups to hold."""

    async def take(self, pin):
        return await pin()


async def take_point(life: Life) -> None:
    taker = PointTaker(control=life.control, cut=Cut(), bucket=life.bucket, clock=LoopClock(), rng=random.Random(1))
    await taker.take(uuid.uuid4(), 3_600_000)


async def write(partition: Partition, key: bytes, value: bytes | None) -> None:
    await partition.append(records.encode_batch([records.Record(timestamp=LoopClock().now_ms(), key=key, value=value)]))


@story
async def test_only_the_point_that_has_an_erased_key_delays_the_erasure() -> None:
    async with World().life() as life:
        (customers,) = await opened(life, name="customers", delete_retention_ms="0")
        await write(customers, b"other", b"replaced")
        await write(customers, b"other", b"kept")
        await upload(life)
        assert (await erase(life)).problems == ()
        await take_point(life)
        await write(customers, b"secret key", b"secret value")
        await upload(life)
        await take_point(life)
        await write(customers, b"secret key", None)
        await write(customers, b"later", b"kept")

        delayed = await erase(life)
        assert (delayed.points, "keeps deleted records of customers until" in delayed.problems[0]) == ((2,), True)
        assert (await erase(life, excluded=("customers",))).problems == ()
        await life.control.submit(points.RemovePoint(number=2))
        assert (await erase(life)).problems == ()
        assert [each.number for each in points.with_pinned_objects(life.control.state)] == [1]
        assert await keys_with(life, b"secret") == []


@pytest.mark.parametrize("is_purged", [False, True])
@pytest.mark.parametrize("is_deleted_first", [False, True])
def test_a_point_delays_it_whenever_the_records_in_its_objects_were_deleted(is_purged, is_deleted_first) -> None:
    async def delete(life: Life, partition: Partition) -> None:
        if is_purged:
            await life.control.submit(TRASH_OFF)
            await life.control.submit(DeleteTopic(topic_id=partition.topic_id, now_ms=LoopClock().now_ms()))
        else:
            await life.running.engine.trimmer.advance_start(partition, 1)

    async def scenario() -> None:
        async with World().life() as life:
            (erased,) = await opened(life, name="erased", cleanup_policy="delete")
            (other,) = await opened(life, name="other", cleanup_policy="delete")
            for partition, value in ((erased, b"secret"), (erased, b"later"), (other, b"kept")):
                await write(partition, b"key", value)
            await life.running.engine.trimmer.upload_with_others(erased.stream_id, other.stream_id)
            if is_deleted_first:
                await delete(life, erased)
            await take_point(life)
            if not is_deleted_first:
                await delete(life, erased)
            await asyncio.sleep(1)
            (problem,) = (await erase(life)).problems
            is_unnamed = is_purged and is_deleted_first
            assert ("deleted before it was taken" if is_unnamed else "deleted records of erased until") in problem
            await take_point(life)
            assert (await erase(life)).points == (1,)

    run_virtual(scenario())


@story
async def test_a_point_delays_the_erasure_of_a_topic_that_was_restored_under_another_name() -> None:
    async with World().life() as life:
        (partition,) = await opened(life, name="before", cleanup_policy="delete")
        for value in (b"secret", b"later"):
            await write(partition, b"key", value)
        await upload(life)
        await take_point(life)
        await life.running.engine.trimmer.advance_start(partition, 1)
        await life.control.submit(DeleteTopic(topic_id=partition.topic_id, now_ms=LoopClock().now_ms()))
        await asyncio.sleep(10)
        new_id = uuid.uuid4()
        await life.control.submit(
            trash.RestoreTopic(topic_id=partition.topic_id, name="after", new_topic_id=new_id, now_ms=1)
        )
        await life.control.submit(trash.ReleaseHold(topic_id=new_id))
        await asyncio.sleep(2)
        (problem,) = (await erase(life, topics=("after",))).problems
        assert "keeps deleted records of after until" in problem


@story
async def test_a_point_that_cannot_be_read_delays_it() -> None:
    world = World()
    async with world.life() as life:
        await with_deleted_record(life)
        await take_point(life)
        await life.bucket.delete_many(world.store.keys(POINTS_PREFIX))
        (problem,) = (await erase(life)).problems
        assert problem.startswith("restore point 1 could not be checked")
