"""No object stays in the bucket after a relay was killed or the bucket failed."""

import asyncio

from automq_broker.ports import BucketUnavailable
from automq_broker.relay.objects import BucketObjects, new_key_prefix
from fakes.storage.memory_bucket import MemoryBucket
from fakes.virtual_time import run_virtual

DEAD, LIVE = new_key_prefix(7), f"{new_key_prefix(1)}0"


class Unreliable(MemoryBucket):
    is_down = False

    async def delete_many(self, keys):
        if self.is_down:
            raise BucketUnavailable("down")
        await super().delete_many(keys)


async def keys(bucket):
    return [stat.key for stat in await bucket.list("")]


def test_a_sweep_deletes_abandoned_objects_but_none_that_may_still_be_read():
    async def run():
        bucket = MemoryBucket()
        for key in ("data/00/1", "relay/meta/head", *(f"{DEAD}{number}" for number in range(1001))):
            await bucket.put(key, [b"x"])
        sweeps = asyncio.create_task(BucketObjects(bucket, 1.5, asyncio.create_task).run_sweeps())
        await asyncio.sleep(1.9)
        await bucket.put(LIVE, [b"x"])
        await asyncio.sleep(1.4)
        assert LIVE in await keys(bucket)
        await asyncio.sleep(5)
        assert await keys(bucket) == ["data/00/1", "relay/meta/head"]
        sweeps.cancel()

    run_virtual(run())


class Versioned(MemoryBucket):
    keeps_versions = True

    def __init__(self):
        super().__init__()
        self.kept, self.delete_markers = [], 0

    async def put(self, key, segments):
        if self.keeps_versions:
            self.kept.append(b"".join(segments))
        return await super().put(key, segments)

    async def delete_many(self, keys):
        self.delete_markers += len(keys)
        await super().delete_many(keys)


async def relay_for(objects, seconds):
    """Offer one object a second, and return whether each was stored."""
    outcomes = []
    for number in range(seconds):
        objects.put(key := f"{LIVE}{number}", [b"records"], outcomes.append)
        await asyncio.sleep(1)
        objects.delete(key)
    await objects.finish()
    return outcomes


def test_a_versioned_bucket_gets_no_client_bytes_until_its_versioning_is_suspended(caplog):
    async def run():
        bucket = Versioned()
        objects = BucketObjects(bucket, 1.5, asyncio.create_task)
        assert not any(await relay_for(objects, 100))
        assert (bucket.kept, bucket.delete_markers, objects.is_versioned) == ([b"?", b"?"], 2, True)
        bucket.keeps_versions = False
        assert (await relay_for(objects, 61))[-1]
        assert not objects.is_versioned

    run_virtual(run())
    assert sum("versioned" in each.getMessage() for each in caplog.records) == 1


def test_versioning_that_is_enabled_later_keeps_only_the_object_that_shows_it():
    async def run():
        bucket = Versioned()
        bucket.keeps_versions = False
        objects = BucketObjects(bucket, 1.5, asyncio.create_task)
        assert all(await relay_for(objects, 3))
        bucket.keeps_versions = True
        await relay_for(objects, 10)
        assert bucket.kept == [b"records"]

    run_virtual(run())


def test_objects_whose_deletion_failed_are_deleted_after_the_outage():
    async def run():
        bucket = Unreliable()
        objects = BucketObjects(bucket, 1.5, asyncio.create_task)
        tasks = [asyncio.create_task(each) for each in (objects.run_sweeps(), objects.run_deletions())]
        await asyncio.sleep(10)
        bucket.is_down = True
        objects.put(LIVE, [b"x"], lambda _: objects.delete(LIVE))
        await asyncio.sleep(20)
        assert await keys(bucket) == [LIVE]
        bucket.is_down = False
        await asyncio.sleep(10)
        assert await keys(bucket) == []
        for task in tasks:
            task.cancel()

    run_virtual(run())
