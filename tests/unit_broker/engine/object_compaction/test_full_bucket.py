"""Tests that, when the bucket's disk is full, work that frees space does not wait for work that needs space."""

import asyncio
import dataclasses
from random import Random

import pytest
from automq_broker.object_plans.object_compaction import CompactionConfig
from automq_broker.ports import BucketUnavailable
from fakes.coordinators.group_broker import story
from fakes.engine.engine_world import World
from fakes.engine.producing import batch, partitions
from unit_broker.engine.cleaner.cleaner_support import SMALL, opened, put, read, upload

ON_DEMAND = dataclasses.replace(SMALL, compaction_interval_s=1e6, compaction=CompactionConfig(own_bytes=20_000))


def leave_room(life, monkeypatch, size_bytes):
    store = life.bucket.put

    async def unless_full(key, segments, **options):
        if key.startswith("data/") and sum(map(len, segments)) > size_bytes:
            raise BucketUnavailable("no space left on device")
        return await store(key, segments, **options)

    monkeypatch.setattr(life.bucket, "put", unless_full)


@story
async def test_a_pass_whose_output_does_not_fit_lets_the_next_one_go_first(monkeypatch):
    async with World().life(config=SMALL) as life:
        (table,), (counter,) = await opened(life, name="table"), await opened(life, name="counter")
        for partition, keys in ((table, 39), (counter, 1)):
            for number in range(40):
                await put(life, partition, {b"%d" % (number % keys): Random(number).randbytes(5000)})
            await upload(life)
        leave_room(life, monkeypatch, 50_000)
        await asyncio.wait_for(life.running.engine.cleaner.run_once(), 300)
        assert (table.removed_records(), counter.removed_records()) == (0, 39)
        for _ in range(3):
            await asyncio.sleep(61)
            assert await life.running.engine.cleaner.run_once() == 0
        monkeypatch.undo()
        await asyncio.sleep(61)
        await life.running.engine.cleaner.run_once()
        assert table.removed_records() == 1


async def starts_before_and_after_room(monkeypatch, **options):
    async with World().life(config=SMALL) as life:
        (partition,) = await opened(life, cleanup_policy="delete")
        await put(life, partition, {b"k": b"uploaded"})
        await upload(life)
        leave_room(life, monkeypatch, 0)
        await put(life, partition, {b"k": b"waiting"})
        deletion = asyncio.ensure_future(life.running.engine.trimmer.advance_start(partition, 2, **options))
        await asyncio.sleep(25)
        before = partition.log.start_offset
        assert not deletion.done()
        monkeypatch.undo()
        await deletion
        return before, partition.log.start_offset


@story
async def test_deleting_all_records_drops_the_uploaded_ones_first(monkeypatch):
    assert await starts_before_and_after_room(monkeypatch) == (1, 2)


@story
async def test_records_that_are_replaced_stay_until_their_replacement_is_stored(monkeypatch):
    assert await starts_before_and_after_room(monkeypatch, stored_end=2) == (0, 2)


@story
async def test_retries_are_deduplicated_after_a_crash_between_two_deletion_steps(monkeypatch):
    world = World()
    async with world.life() as life:
        (partition,) = await partitions(life)
        await partition.append(batch(0))
        await upload(life)
        leave_room(life, monkeypatch, 0)
        await partition.append(batch(1))
        deletion = asyncio.ensure_future(life.running.engine.trimmer.advance_start(partition, 2))
        await asyncio.sleep(25)
        assert not deletion.done()
    async with world.life() as life:
        (partition,) = await partitions(life)
        assert [(await partition.append(batch(sequence))).base_offset for sequence in (0, 1)] == [0, 1]
        assert (partition.log.start_offset, partition.log.end_offset) == (1, 2)


@story
async def test_a_late_deletion_spares_later_records_that_were_uploaded_meanwhile():
    async with World().life() as life:
        (partition,) = await partitions(life)
        await partition.append(batch(0))
        await partition.append(batch(1))
        async with life.running.engine.uploader.alone() as upload_now:
            deletion = asyncio.ensure_future(life.running.engine.trimmer.advance_start(partition, 1))
            await asyncio.sleep(1)
            await upload_now({partition.stream_id})
            await asyncio.sleep(25)
        await deletion
        assert partition.log.start_offset == 1


@story
async def test_a_pass_that_was_refused_before_goes_last(monkeypatch):
    async with World().life(config=SMALL) as life:
        (table,), (counter,) = await opened(life, name="table"), await opened(life, name="counter")
        for number in range(40):
            await put(life, table, {b"%d" % (number % 39): Random(number).randbytes(5000)})
        await upload(life)
        leave_room(life, monkeypatch, 50_000)
        assert await life.running.engine.cleaner.run_once() == 0
        for number in range(2):
            await put(life, counter, {b"k": Random(number).randbytes(5000)})
        await upload(life)
        await asyncio.sleep(61)
        look = asyncio.ensure_future(life.running.engine.cleaner.run_once())
        await asyncio.sleep(10)
        assert counter.removed_records() == 1
        assert not look.done()


@story
async def test_deletions_that_time_out_early_make_room_too(monkeypatch):
    async with World().life() as life:
        (partition,) = await partitions(life)
        await partition.append(batch(0))
        await upload(life)
        leave_room(life, monkeypatch, 0)
        await partition.append(batch(1))
        for _ in range(5):
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(life.running.engine.trimmer.advance_start(partition, 2), 3)
        assert partition.log.start_offset == 1


@story
async def test_passes_after_a_rejected_one_are_tried_briefly(monkeypatch):
    async with World().life(config=SMALL) as life:
        tables, (counter,) = await opened(life, 10, name="table"), await opened(life, name="counter")
        for partition in (*tables, counter):
            for number in range(20):
                key = b"k" if partition is counter else b"%d" % (number % 19)
                await put(life, partition, {key: Random(number).randbytes(5000)})
            await upload(life)
        leave_room(life, monkeypatch, 50_000)
        await asyncio.wait_for(life.running.engine.cleaner.run_once(), 300)
        assert counter.removed_records() == 19


@pytest.mark.thorough
@pytest.mark.skip_in_ci
@story
async def test_merge_that_does_not_fit_yields_to_a_mostly_dead_object_and_ends_later(monkeypatch):
    async with World().life(config=SMALL) as life:
        *steady, big, tiny = await opened(life, 4, cleanup_policy="delete")
        state = life.control.state
        for number in range(20):
            for partition in steady:
                await put(life, partition, {b"k": Random(number).randbytes(100_000)})
            await upload(life)
        await put(life, big, {b"k": Random(1).randbytes(900_000)})
        await put(life, tiny, {b"k": b"v"})
        await upload(life)
        shared = state.stream(big.stream_id).ranges[0].object_id
        leave_room(life, monkeypatch, 50_000)
        await asyncio.sleep(8000)
        await big.trim(1)
        await asyncio.sleep(600)
        assert shared not in state.objects
        assert len(state.stream(steady[0].stream_id).ranges) == 20
        monkeypatch.undo()
        await asyncio.sleep(600)
        assert len(state.stream(steady[0].stream_id).ranges) == 1


@story
async def test_a_refused_plan_stores_no_output_twice(monkeypatch):
    world = World()
    async with world.life(config=ON_DEMAND) as life:
        small, large = await opened(life, 2, cleanup_policy="delete")
        for partition, size in ((small, 30_000), (large, 90_000)):
            await put(life, partition, {b"k": Random(1).randbytes(size)})
        await upload(life)
        leave_room(life, monkeypatch, 50_000)
        compaction = asyncio.ensure_future(life.running.engine.compactor.compact())
        await asyncio.sleep(200)
        monkeypatch.undo()
        assert await compaction == 1
        assert len(world.store.keys("data/")) == 3


@story
async def test_smallest_remainder_is_rewritten_first_and_one_that_does_not_fit_waits(monkeypatch):
    async with World().life(config=ON_DEMAND) as life:
        big, kept = await opened(life, 2, cleanup_policy="delete")
        for size in (10_000, 10):
            await put(life, big, {b"k": Random(1).randbytes(900_000)})
            await put(life, kept, {b"k": Random(1).randbytes(size)})
            await upload(life)
        state, compactor = life.control.state, life.running.engine.compactor
        hollow = [span.object_id for span in state.stream(kept.stream_id).ranges]
        await big.trim(2)
        leave_room(life, monkeypatch, 5000)
        await asyncio.wait_for(compactor.compact(), 400)
        assert [each in state.objects for each in hollow] == [True, False]
        monkeypatch.undo()
        assert await compactor.compact() == 1
        assert list(await read(kept)) == [0, 1]


@story
async def test_a_plan_that_has_stored_more_than_its_inputs_would_free_just_waits(monkeypatch):
    async with World().life(config=ON_DEMAND) as life:
        small, large, gone = await opened(life, 3, cleanup_policy="delete")
        for sizes in ({small: 10, gone: 300_000}, {small: 400_000, large: 900_000}):
            for partition, size in sizes.items():
                await put(life, partition, {b"k": Random(1).randbytes(size)})
            await upload(life)
        await gone.trim(1)
        leave_room(life, monkeypatch, 500_000)
        compaction = asyncio.ensure_future(life.running.engine.compactor.compact())
        await asyncio.sleep(10)
        read, get = [], life.bucket.get
        monkeypatch.setattr(
            life.bucket, "get", lambda key, *more, **named: read.append(key) or get(key, *more, **named)
        )
        await asyncio.sleep(400)
        assert [key for key in read if key.startswith("data/")] == []
        monkeypatch.undo()
        assert await compaction == 1


@story
async def test_a_deletion_long_after_another_moves_the_start_in_one_step():
    async with World().life() as life:
        (partition,) = await partitions(life)
        await partition.append(batch(0))
        await partition.append(batch(1))
        await partition.trim(1)
        await asyncio.sleep(30)
        await partition.append(batch(2))
        async with life.running.engine.uploader.alone():
            deletion = asyncio.ensure_future(life.running.engine.trimmer.advance_start(partition, 3))
            await asyncio.sleep(5)
            assert partition.log.start_offset == 1
        await deletion
        assert partition.log.start_offset == 3


@story
async def test_plan_that_yielded_resumes_with_its_stored_outputs(monkeypatch):
    world = World()
    async with world.life(config=ON_DEMAND) as life:
        small, large, gone, tiny = await opened(life, 4, cleanup_policy="delete")
        for sizes in ({small: 30_000, large: 90_000}, {gone: 300_000, tiny: 10}):
            for partition, size in sizes.items():
                await put(life, partition, {b"k": Random(1).randbytes(size)})
            await upload(life)
        hollow = life.control.state.stream(tiny.stream_id).ranges[0].object_id
        await gone.trim(1)
        leave_room(life, monkeypatch, 50_000)
        compaction = asyncio.ensure_future(life.running.engine.compactor.compact())
        await asyncio.sleep(200)
        assert hollow not in life.control.state.objects
        monkeypatch.undo()
        assert await compaction == 1
        assert len(world.store.keys("data/")) == 2 + 3, "two uploads, and one object for each partition with records"


@pytest.mark.thorough
@pytest.mark.parametrize("has_join", [False, True])
@story
async def test_a_plan_that_makes_room_stores_no_output_twice(has_join, monkeypatch):
    world = World()
    async with world.life(config=dataclasses.replace(ON_DEMAND, sweep_interval_s=1e6)) as life:
        small, large, gone, steady = await opened(life, 4, cleanup_policy="delete")
        for sizes in [{steady: 90_000, gone: 10}] * has_join + [{small: 30_000, large: 90_000, gone: 700_000}]:
            for partition, size in sizes.items():
                await put(life, partition, {b"k": Random(1).randbytes(size)})
            await upload(life)
        await asyncio.sleep(7300)
        await gone.trim(gone.log.end_offset)
        leave_room(life, monkeypatch, 50_000)
        compaction = asyncio.ensure_future(life.running.engine.compactor.compact())
        await asyncio.sleep(400 if has_join else 10)
        stored = set(world.store.keys("data/"))
        await asyncio.sleep(300)
        assert set(world.store.keys("data/")) == stored
        monkeypatch.undo()
        await compaction
        assert [list(await read(each)) for each in (small, large)] == [[0], [0]]


@pytest.mark.thorough
@story
async def test_remainder_that_fits_overtakes_one_that_was_rejected(monkeypatch):
    async with World().life(config=ON_DEMAND) as life:
        steady, kept, gone, tiny, later = await opened(life, 5, cleanup_policy="delete")
        for sizes in ({steady: 90_000, gone: 10}, {kept: 10_000, gone: 900_000}):
            for partition, size in sizes.items():
                await put(life, partition, {b"k": Random(1).randbytes(size)})
            await upload(life)
        await gone.trim(2)
        leave_room(life, monkeypatch, 5000)
        compaction = asyncio.ensure_future(life.running.engine.compactor.compact())
        await asyncio.sleep(400)
        await put(life, tiny, {b"k": b"v"})
        await put(life, later, {b"k": Random(1).randbytes(4000)})
        await upload(life)
        hollow = life.control.state.stream(tiny.stream_id).ranges[0].object_id
        await later.trim(1)
        await asyncio.sleep(7800)
        assert hollow not in life.control.state.objects
        assert not compaction.done()
