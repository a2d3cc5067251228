"""Tests that a starting broker refuses an outdated head, and that a new cluster refuses an unsafe store."""

import asyncio
from dataclasses import replace

import pytest
from automq_broker.controller.startup.first_term import FirstTermChecks
from automq_broker.kernel.errors import Refused
from automq_broker.metadata.commands import AllocateObjectIds
from automq_broker.metadata.serde import head as heads
from automq_broker.objects import keys
from fakes.coordinators.group_broker import story
from fakes.metadata.cluster_world import ClusterWorld


async def safe_store():
    return


async def unsafe_store():
    raise Refused("the store is unsafe")


async def lease(member, count):
    command = AllocateObjectIds(node_id=member.node_id, broker_epoch=member.broker_epoch, count=count, now_ms=0)
    return await member.node.submit(command)


async def stopped_cluster(objects, is_released=True):
    """Return a world whose bucket has every key that its head can have issued."""
    world = ClusterWorld()
    first = await world.joined(0)
    block = await lease(first, objects)
    if is_released:
        await first.node.stop()
    world.kill(first)
    for object_id in range(block.first, block.end):
        world.store.plant(keys.data_key(object_id), b"records")
    world.store.plant(keys.delta_key(world.heads()[-1].seq + 1, "unconfirmed"), b"batch")
    world.store.plant(keys.wal_segment_key(0, first.broker_epoch, 3), b"records")
    world.store.plant("data/zz/of-another-program", b"text")
    return world


@pytest.mark.parametrize("is_released", [True, False], ids=["stopped", "crashed"])
@pytest.mark.parametrize(
    ("objects", "later_key"),
    [
        (5, lambda head, state: keys.data_key(state.next_object_id)),
        (1500, lambda head, state: keys.data_key(state.next_object_id)),
        (1500, lambda head, state: keys.data_key(0xFFFF)),
        (5, lambda head, state: keys.snapshot_key(head.seq + 2, "later")),
        (5, lambda head, state: keys.wal_segment_key(1, state.last_epoch + 1, 0)),
        (5, lambda head, state: keys.wal_segment_key(0, state.last_epoch + 1, 0)),
        (5, lambda head, state: keys.delta_key(head.seq + 2, "0")),
    ],
    ids=["object", "object in a large bucket", "in its last prefix", "snapshot", "new WAL", "known WAL", "delta"],
)
@story
async def test_a_head_that_is_older_than_an_object_is_refused(is_released, objects, later_key):
    world = await stopped_cluster(objects, is_released)
    world.store.plant(key := later_key(world.heads()[-1], await world.truth()), b"written later")
    member = world.member(1, checks=FirstTermChecks(safe_store))

    async def lead():
        await member.node.start()
        raise await member.node.wait_ended()

    with pytest.raises(Refused, match=f"outdated: the bucket has {key}.*automq rescue"):
        await lead()
    assert member.bucket.puts == 0


@pytest.mark.parametrize("objects", [5, 1500])
@story
async def test_the_last_head_is_accepted_whatever_the_store_is_like_by_now(objects):
    world = await stopped_cluster(objects)
    assert (await world.started(0, checks=FirstTermChecks(unsafe_store))).node.is_active_controller


@story
async def test_a_start_does_not_list_across_deleted_objects():
    world = ClusterWorld()
    members = [await world.joined(node_id) for node_id in (0, 1, 1000)]
    while (await lease(members[0], 10_000)).end < 100_000:
        pass
    for each in members:
        world.kill(each)
    world.store.slow_to_list = {keys.wal_segment_key(each.node_id, each.broker_epoch, 0) for each in members}
    world.store.slow_to_list |= {keys.data_key(1), keys.delta_key(1, "old"), keys.snapshot_key(1, "old")}
    member = world.member(0, checks=FirstTermChecks(safe_store))
    async with asyncio.timeout(120):
        await member.node.start()
        while not member.node.is_active_controller:
            await asyncio.sleep(1)


@story
async def test_objects_of_a_controller_that_is_elected_during_the_check_are_no_evidence():
    world = await stopped_cluster(5)
    slow = world.member(1, checks=FirstTermChecks(safe_store))
    has_written, list_now = asyncio.Event(), slow.bucket.list

    async def list_later(*arguments):
        await has_written.wait()
        return await list_now(*arguments)

    slow.bucket.list = list_later
    starting = asyncio.create_task(slow.node.start())
    await asyncio.sleep(0.1)
    fast = await world.joined(2)
    world.store.plant(keys.data_key((await lease(fast, 1)).first), b"records")
    has_written.set()
    await starting
    assert world.controllers() == [fast]


@story
async def test_running_brokers_end_when_an_older_head_is_put_back():
    world = ClusterWorld()
    members = await world.cluster(2)
    older = world.history[-1]
    await lease(members[0], 1)
    await world.settle()
    world.store.plant(keys.HEAD_KEY, older)
    for member in members:
        assert "meta/head is outdated" in str(await asyncio.wait_for(member.node.wait_ended(), 60))
    assert world.history[-1] == older


@story
async def test_no_cluster_is_created_in_an_unsafe_store():
    world = ClusterWorld()
    with pytest.raises(Refused, match="unsafe"):
        await world.started(0, checks=FirstTermChecks(unsafe_store))
    assert world.store.keys() == []


@story
async def test_a_restored_cluster_does_not_start_in_an_unsafe_store():
    world = await stopped_cluster(5)
    world.store.plant(keys.HEAD_KEY, heads.build(replace(world.heads()[-1], epoch=0)))
    with pytest.raises(Refused, match="unsafe"):
        await world.started(0, checks=FirstTermChecks(unsafe_store))
