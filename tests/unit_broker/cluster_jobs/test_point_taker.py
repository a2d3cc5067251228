"""A point is stored with exactly the state of its commit, and keeps its objects through faults until it is removed."""

import asyncio
import random
import uuid
from dataclasses import replace

import pytest
from automq_broker.admin.point_calls import PointCalls
from automq_broker.cluster_jobs.point_cut import CutFailed
from automq_broker.cluster_jobs.point_taker import PointTaker
from automq_broker.contract.admin.points import TakePointRequest
from automq_broker.kernel.errors import Refused
from automq_broker.metadata import points
from automq_broker.metadata.commands import CreateTopic
from automq_broker.metadata.points import RemovePoint
from automq_broker.object_plans.garbage_collection import DeletionLimit
from automq_broker.objects.keys import DATA_PREFIX, POINTS_PREFIX, data_key, point_key
from automq_broker.offline.metadata import read_cluster
from automq_broker.offline.points import read_point
from automq_broker.offline.verify import ProgressCallbacks, verify
from automq_broker.ports import BucketDenied
from fakes.coordinators.group_broker import story
from fakes.engine.engine_world import ENGINE_CONFIG, Fate, World
from fakes.engine.moves_world import one_batch
from fakes.storage.memory_bucket import Faults, MemoryBucket
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.cluster_jobs.erasure_support import erase, keys_with, with_deleted_record
from unit_broker.engine.cleaner.cleaner_support import opened, upload

HOUR_MS = 3_600_000
ANY_NUMBER = DeletionLimit(orphans_free=10**9)


class Cut:
    """A cut without transactions or groups to hold. With `failure`, it fails after the pin."""

    def __init__(self, failure=""):
        self.failure = failure

    async def take(self, pin):
        result = await pin()
        if self.failure:
            raise CutFailed(self.failure)
        return result


def taker(control, bucket, cut=None):
    return PointTaker(control=control, cut=cut or Cut(), bucket=bucket, clock=LoopClock(), rng=random.Random(1))


async def take(life, keep_ms=HOUR_MS, cut=None):
    return await taker(life.control, life.bucket, cut).take(uuid.uuid4(), keep_ms)


async def write(life, value=b"v"):
    (partition,) = await opened(life, cleanup_policy="delete")
    await partition.append(one_batch(value))
    await upload(life)


async def trim(life):
    (partition,) = await opened(life, cleanup_policy="delete")
    await life.running.engine.trimmer.advance_start(partition, partition.log.high_watermark)


async def verified(store):
    watching = ProgressCallbacks(total=lambda _: None, advance=lambda _: None)
    return await verify(MemoryBucket(store), random.Random(1), now_ms=1, is_deep=True, watching=watching)


async def assert_complete(store):
    """Assert that each confirmed point has its object and all its data objects."""
    bucket, present = MemoryBucket(store), set(store.keys(DATA_PREFIX))
    for point in points.confirmed((await read_cluster(bucket, random.Random(1)))[1]):
        stored = await read_point(bucket, point_key(point.number, point.created_ms))
        assert set(map(data_key, stored.state().objects)) <= present


@story
async def test_the_snapshot_has_the_commands_before_the_pin_and_none_after_it():
    async with World().life() as life:
        await life.start()

        class BusyCut:
            async def take(self, pin):
                def create(name):
                    return life.control.term.enqueue(CreateTopic(name=name, topic_id=uuid.uuid4(), partitions=1))

                async def later():
                    await create("after")

                return (await asyncio.gather(create("before"), pin(), later()))[1]

        point = await take(life, cut=BusyCut())
        stored = await read_point(life.bucket, point_key(point.number, point.created_ms))
        assert (set(stored.state().topic_ids), set(life.control.state.topic_ids)) == ({"before"}, {"before", "after"})


@story
async def test_objects_stay_through_all_sweeps_and_a_restart_until_the_point_expires():
    world, config = World(), replace(ENGINE_CONFIG, sweep_interval_s=600, id_block_age_ms=1000)
    async with world.life(config=config) as life:
        await write(life, b"in the point")
        await take(life, keep_ms=2 * HOUR_MS)
        await write(life, b"after the point")
        await trim(life)
    async with world.life(config=config) as life:
        await life.start()
        await asyncio.sleep(1500)
        assert (len(await keys_with(life, b"in the point")), await keys_with(life, b"after the point")) == (1, [])
        report = await verified(world.store)
        assert (report.points, [each for each in report.findings if "meta/" not in each.subject]) == (1, [])
        await asyncio.sleep(2 * 3600 - 600)
        assert world.store.keys(POINTS_PREFIX) == world.store.keys(DATA_PREFIX) == []
        assert not life.control.state.pinned


@story
async def test_an_object_that_is_pinned_during_the_listing_is_no_orphan():
    async with World().life(config=replace(ENGINE_CONFIG, id_block_age_ms=0)) as life:
        await write(life, b"needed")
        await take(life)
        sweeper, plain = life.running.engine.sweeper, life.bucket.list
        await sweeper.sweep_orphans()

        async def list_after_trim(prefix, last=""):
            if prefix == DATA_PREFIX and not last:
                await trim(life)
            return await plain(prefix, last)

        life.bucket.list = list_after_trim
        assert (await sweeper.sweep_consented(ANY_NUMBER)).orphans == ()
        assert life.control.state.pinned


@story
async def test_the_sweep_of_points_spares_foreign_keys_and_numbers_that_it_does_not_know():
    world = World()
    async with world.life() as life:
        await life.start()
        point = await take(life)
        kept = [point_key(point.number, point.created_ms), point_key(2, 5), "points/1", f"{point_key(1, 5)}.bak"]
        for key in (*kept[1:], point_key(1, 5)):
            world.store.plant(key, b"x")
        await life.running.engine.point_collector.collect()
        assert set(world.store.keys(POINTS_PREFIX)) == set(kept)


@story
async def test_a_failed_point_gives_its_reason_and_leaves_nothing():
    world = World()
    async with world.life() as life:
        await life.start()
        calls = PointCalls(life.control, LoopClock(), taker(life.control, life.bucket, Cut("broker 2 moved")).take)
        life.supervisor.start("points", calls.run())
        request = TakePointRequest(request_id=uuid.uuid4())
        for _ in range(2):
            assert (await calls.change(request)).failure.message == "broker 2 moved"
        plain = life.bucket.put

        async def deny_points(key, *arguments, **options):
            if key.startswith(POINTS_PREFIX):
                raise BucketDenied("AccessDenied")
            return await plain(key, *arguments, **options)

        life.bucket.put = deny_points
        with pytest.raises(Refused, match="AccessDenied"):
            await take(life)
        assert (points.last_number(life.control.state), points.all_points(life.control.state)) == (2, [])
        assert world.store.keys(POINTS_PREFIX) == []


@pytest.mark.parametrize("seed", range(12))
def test_crashes_and_bucket_faults_never_damage_a_point_and_leak_nothing(seed):
    async def work(life, rng, taken):
        await life.start()
        life.bucket.faults = Faults(unavailable=0.05, timeout_applied=0.03, timeout_lost=0.03, latency_s=(0, 0.05))
        while True:
            await write(life)
            if rng.random() < 0.6:
                point = await take(life, keep_ms=rng.choice([20_000, HOUR_MS]))
                taken[point.number] = point.expires_ms
            if rng.random() < 0.6:
                await trim(life)
            if taken and rng.random() < 0.3:
                await life.control.submit(RemovePoint(number=taken.popitem()[0]))
            await asyncio.sleep(rng.random() * 10)

    async def scenario():
        rng, world, taken = random.Random(seed), World(seed=seed), {}
        config = replace(ENGINE_CONFIG, delete_grace_ms=0, delete_interval_s=5, sweep_interval_s=20, id_block_age_ms=0)
        for _ in range(3):
            fate = Fate(dies_at=rng.randint(25, 70), applied=rng.random() < 0.5)
            async with world.life(fate, config=config) as life:
                working = asyncio.ensure_future(work(life, rng, taken))
                await asyncio.wait([working, asyncio.ensure_future(fate.died.wait())], return_when="FIRST_COMPLETED")
                assert not working.done(), working.exception()
            await assert_complete(world.store)
        async with world.life(config=config) as life:
            await life.start()
            await asyncio.sleep(60)
            await assert_complete(world.store)
            assert (await verified(world.store)).is_clean
            due = {number for number, expires_ms in taken.items() if expires_ms > LoopClock().now_ms()}
            assert due <= {point.number for point in points.confirmed(life.control.state)}
            for point in points.confirmed(life.control.state):
                await life.control.submit(RemovePoint(number=point.number))
            await asyncio.sleep(points.UNCONFIRMED_MS / 1000)
            assert world.store.keys(POINTS_PREFIX) == []
            assert set(world.store.keys(DATA_PREFIX)) == set(map(data_key, life.control.state.objects))

    run_virtual(scenario())


@story
async def test_an_erasure_names_the_point_that_delays_it_and_succeeds_after_its_deletion():
    world = World()
    async with world.life() as life:
        await with_deleted_record(life)
        point = await take(life)
        delayed = await erase(life)
        assert (delayed.points, "automq point delete 1" in delayed.problems[0]) == ((1,), True)
        await assert_complete(world.store)
        await life.running.engine.object_eraser.run_once()
        assert life.running.engine.object_eraser.oldest_age_ms() == 0
        await take(life)
        await life.control.submit(RemovePoint(number=point.number))
        assert (await erase(life)).problems == ()
        assert await keys_with(life, b"secret") == []


@story
async def test_the_erasure_age_counts_an_unpinned_object_until_it_is_deleted():
    async with World().life() as life:
        await write(life)
        await take(life, keep_ms=1000)
        await trim(life)
        await asyncio.sleep(200)
        await life.running.engine.object_eraser.run_once()
        assert 0 < life.running.engine.object_eraser.oldest_age_ms() < 200_000


@pytest.mark.parametrize("damage", ["missing", "flipped"])
@pytest.mark.parametrize("prefix", [DATA_PREFIX, POINTS_PREFIX])
def test_verify_names_the_point_that_is_damaged(prefix, damage):
    async def scenario():
        world = World()
        async with world.life() as life:
            await write(life)
            await take(life)
            await trim(life)
        (key,) = world.store.keys(prefix)
        if damage == "missing":
            del world.store.objects[key]
        else:
            data = bytearray(world.store.data(key))
            data[40] ^= 1
            world.store.plant(key, bytes(data))
        report = await verified(world.store)
        assert not report.is_clean
        assert (report.findings[0].subject, report.findings[0].detail[:16]) == (key, "restore point 1:")

    run_virtual(scenario())
