"""Tests that a takeover uses only what is intact and complete in a copy, whether that is in memory or in the bucket."""

import asyncio
import uuid
from copy import copy as shallow_copy

import pytest
from automq_broker.engine import saved_copies
from automq_broker.engine.copies.copy import Copy
from automq_broker.engine.lifecycle import copy_upload
from automq_broker.engine.produce.copy_queue import STREAM_ID
from automq_broker.kernel.errors import NotMine
from automq_broker.kernel.steps import finish
from automq_broker.objects import keys
from automq_broker.ports import SpillFailed
from automq_broker.wire.apis.k20015_copy_batches import CopyBatchesRequest
from fakes.engine.copy_world import batch, scenario

LEADER = 1
BASE_OFFSET_END, LENGTH_END = 8, 12
"""Where two fields of a batch end. Its CRC covers neither."""


def held_copy(world):
    (found,) = [
        each for each in world.follower(LEADER).engine.copy_store.copies.values() if each.id.leader_id == LEADER
    ]
    return found


async def write_without_upload(world, values):
    leader = world.brokers[LEADER]
    leader.member.bucket.faults.outage = True
    for value in values:
        assert (await leader.produce("t", batch(value))).error_code == 0


def damage_batch(world, value, position, byte):
    content = held_copy(world).frames.in_memory[-1].content
    size = len(batch(value))
    start = content.rindex(value) + len(value) + 1 - size  # a count of headers follows the value
    content[start + position % size] = byte


@scenario()
async def test_a_request_that_is_damaged_on_its_way_is_not_confirmed(world):
    await world.topic("t", LEADER)
    endpoint = world.follower(LEADER).member.endpoint
    serve = world.network.handlers[endpoint]
    damaged = []

    async def damage_once(request):
        if isinstance(request, CopyBatchesRequest) and b"value" in bytes(request.data) and not damaged:
            request = shallow_copy(request)
            request.data = bytes(request.data).replace(b"value", b"wrong")
            damaged.append(request)
        return await serve(request)

    world.network.handlers[endpoint] = damage_once
    await write_without_upload(world, [b"value"])
    await world.crash(LEADER, loses_disk=True)
    assert damaged
    assert await world.values("t") == [b"value"]


@pytest.mark.parametrize("position", [-2, LENGTH_END - 1], ids=["value", "length"])
def test_a_partition_whose_copy_is_damaged_in_memory_waits_for_its_leaders_wal(position):
    @scenario()
    async def run(world):
        await world.topic("t", LEADER)
        await write_without_upload(world, [b"first", b"second"])
        damage_batch(world, b"second", position, 0)
        await world.crash(LEADER)
        await asyncio.sleep(15)
        assert (world.stream("t").owner, world.stream("t").committed_end) == (LEADER, 0)
        await world.start(LEADER)
        assert await world.values("t") == [b"first", b"second"]

    run()


@scenario()
async def test_a_gap_in_the_copy_of_one_partition_keeps_only_that_one_for_the_leaders_wal(world):
    await world.topic("t", LEADER)
    await world.topic("whole", LEADER)
    await write_without_upload(world, [b"first", b"second"])
    await world.brokers[LEADER].produce("whole", batch(b"a"))
    damage_batch(world, b"second", BASE_OFFSET_END - 1, 5)
    await world.crash(LEADER)
    assert await world.values("whole") == [b"a"]
    assert (world.stream("t").owner, world.stream("t").committed_end) == (LEADER, 0)


@pytest.mark.parametrize("sent_bytes", [20, -1], ids=["in its header", "in its records"])
def test_a_takeover_skips_a_proof_and_a_last_batch_that_is_cut_short(sent_bytes):
    @scenario()
    async def run(world):
        await world.topic("t", LEADER)
        await write_without_upload(world, [b"whole"])
        frames = held_copy(world).frames
        partial = STREAM_ID.pack(world.stream("t").stream_id) + batch(b"partial")[:sent_bytes]
        await world.crash(LEADER, loses_disk=True)
        frames.receive(frames.end, STREAM_ID.pack(0) + partial)
        assert await world.values("t") == [b"whole"]

    run()


def test_a_copy_that_is_larger_than_the_wal_in_memory_is_uploaded_in_rounds(monkeypatch):
    monkeypatch.setattr(copy_upload, "_ROUND_BYTES", 1)

    @scenario()
    async def run(world):
        await world.topic("t", LEADER)
        values = [bytes([number]) * 200_000 for number in range(25)]
        await write_without_upload(world, values)
        await world.crash(LEADER, loses_disk=True)
        assert await world.values("t") == values

    run()


@scenario()
async def test_a_follower_whose_disk_fails_keeps_in_memory_what_it_has_confirmed(world):
    await world.topic("t", LEADER)
    failed = []

    async def fail(pieces):
        failed.append(pieces)
        await asyncio.sleep(1)
        raise SpillFailed("no space (fake)")

    world.follower(LEADER).spill.write = fail
    values = []
    while not failed:
        values.append(bytes([len(values)]) * 50_000)
        await write_without_upload(world, values[-1:])
    await world.crash(LEADER, loses_disk=True)
    assert await world.values("t") == values


async def detached_copy(world):
    """Write two batches. Return a copy of them that the leader does not free, and where a takeover would begin."""
    await world.topic("t", LEADER)
    await write_without_upload(world, [b"first", b"other"])
    held = held_copy(world)
    detached = Copy(held.id, uuid.UUID(int=1), 0, ())
    detached.frames.receive(0, b"".join(piece.content for piece in held.frames.in_memory))
    return detached, finish(copy_upload.streams_to_take(world.state, detached))


@scenario()
async def test_a_copy_is_not_uploaded_from_an_offset_that_the_leader_has_passed_meanwhile(world):
    detached, starts = await detached_copy(world)
    world.brokers[LEADER].member.bucket.faults.outage = False
    await world.brokers[LEADER].engine.uploader.upload_all()
    await world.settle()
    with pytest.raises(NotMine, match="has changed"):
        await copy_upload.upload_copy(world.follower(LEADER).engine, detached, starts)


@scenario()
async def test_a_copy_whose_start_is_freed_after_its_check_is_not_uploaded_with_a_gap(world):
    detached, starts = await detached_copy(world)
    engine = world.follower(LEADER).engine
    read = engine.copy_store.read
    passes = []

    def free_before_second_pass(copy):
        if passes:
            copy.frames.free_below(STREAM_ID.size + len(batch(b"first")))
        passes.append(copy)
        return read(copy)

    engine.copy_store.read = free_before_second_pass
    with pytest.raises(NotMine, match="has freed a part"):
        await copy_upload.upload_copy(engine, detached, starts)


async def save_copy(world, values):
    """Crash the leader and stop its follower. Return the last broker and the keys of the saved copy."""
    await world.topic("t", LEADER)
    await write_without_upload(world, values)
    follower_id = world.follower(LEADER).node_id
    await world.crash(LEADER)
    await world.stop(follower_id)
    (last,) = world.brokers.values()
    return last, world.store.keys(keys.COPIES_PREFIX)


def test_a_saved_copy_of_many_parts_is_taken_over_in_order(monkeypatch):
    monkeypatch.setattr(saved_copies, "_PART_BYTES", 1)

    @scenario()
    async def run(world):
        values = [bytes([number]) * 35_000 for number in range(12)]
        _, saved = await save_copy(world, values)
        assert len(saved) > saved_copies._PARTS_AT_ONCE + 1
        assert await world.values("t") == values

    run()


async def delete_part(bucket, saved):
    await bucket.delete_many(saved[:1])


async def damage_index(bucket, saved):
    index = bytes(await bucket.get(saved[-1]))
    await bucket.put(saved[-1], [index.replace(b"0", b"1", 1)])


@pytest.mark.parametrize("damage", [delete_part, damage_index])
def test_a_partition_whose_saved_copy_is_incomplete_waits_for_its_leaders_wal(damage):
    @scenario()
    async def run(world):
        last, saved = await save_copy(world, [b"a"])
        await damage(last.member.bucket, saved)
        await asyncio.sleep(20)
        assert (world.stream("t").owner, world.stream("t").committed_end) == (LEADER, 0)
        await world.start(LEADER)
        assert await world.values("t") == [b"a"]

    run()


@scenario()
async def test_a_sweep_deletes_the_saved_copy_of_a_former_volume_but_no_unknown_object(world):
    await world.topic("t", LEADER)
    copy_id = held_copy(world).id
    former = keys.copy_folder(keys.CopyKey(LEADER, uuid.UUID(int=1), copy_id.leader_epoch, copy_id.number)) + "0"
    kept = [held_copy(world).folder + "0", keys.COPIES_PREFIX + "notes.txt"]
    for key in (former, *kept):
        world.store.plant(key, b"bytes")
    await world.brokers[0].engine.sweeper.sweep_orphans()
    assert world.store.keys(keys.COPIES_PREFIX) == kept


@scenario()
async def test_a_takeover_without_the_producer_checkpoint_keeps_the_records_and_begins_a_leader_epoch(world):
    await world.topic("t", LEADER)
    leader = world.brokers[LEADER]
    await leader.produce("t", batch(b"uploaded", 0))
    await leader.engine.uploader.upload_all()
    await leader.produce("t", batch(b"copied", 1))
    (key,) = world.store.keys(keys.DATA_PREFIX)
    epoch = world.stream("t").epoch
    world.store.plant(key, bytes(len(await leader.member.bucket.get(key))))
    await world.crash(LEADER, loses_disk=True)
    heir = await world.leader("t")
    ranges = world.state.stream(world.stream("t").stream_id).ranges
    assert [(each.end, each.stream_epoch) for each in ranges] == [(1, epoch), (2, epoch + 1)]
    assert b"copied" in b"".join(await heir.engine.partition("t", 0).read(1, 1 << 20))
