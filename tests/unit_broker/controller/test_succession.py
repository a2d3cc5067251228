"""Tests of what must hold across controller changes, and for a follower that has missed commits."""

import asyncio

import pytest
from automq_broker.controller.config import ClusterConfig, ControllerConfig
from automq_broker.metadata.rows import NodeStatus
from fakes.coordinators.group_broker import story
from fakes.metadata.cluster_world import ClusterWorld
from fakes.metadata.control_world import topic


@story
async def test_a_reconnected_controller_steps_down_at_the_next_partition() -> None:
    world = ClusterWorld()
    first, second = await world.cluster(2)
    world.kill(second)
    await asyncio.sleep(40)
    assert (world.controllers(), first.node.epoch) == ([first], 2), "it gave way, and nobody took over"
    others = [await world.joined(node_id) for node_id in (1, 2)]
    await asyncio.sleep(5)
    world.network.isolate(first.endpoint, [each.endpoint for each in others])
    await asyncio.sleep(40)
    assert [world.status_of(each.node_id, each) for each in others] == [NodeStatus.ACTIVE] * 2


async def seconds_until_fenced(world, silent, others) -> float:
    began = world.clock.monotonic()
    while not any(world.status_of(silent.node_id, each) is NodeStatus.FENCED for each in others):
        await asyncio.sleep(0.05)
    return world.clock.monotonic() - began


@pytest.mark.parametrize("phase_s", [0.1, 1.3, 2.5])
@pytest.mark.parametrize("node_id", [0, 1], ids=["controller", "follower"])
@story
async def test_a_broker_whose_connections_hang_is_fenced_after_one_session(node_id, phase_s) -> None:
    world = ClusterWorld()
    others = await world.cluster(3)
    await asyncio.sleep(phase_s)
    dead = others.pop(node_id)
    world.network.isolate(dead.endpoint, [each.endpoint for each in others])
    world.kill(dead)
    assert 7 <= await seconds_until_fenced(world, dead, others) <= 9.6


@story
async def test_a_controller_that_steps_down_in_isolation_gets_no_further_session() -> None:
    world = ClusterWorld()
    first, *others = await world.cluster(3)
    world.network.isolate(first.endpoint, [each.endpoint for each in others])
    assert await seconds_until_fenced(world, first, others) <= 22


@story
async def test_a_follower_misses_nothing_where_the_tail_takes_several_answers() -> None:
    world = ClusterWorld(config=ClusterConfig(tail_bytes_max=100))
    controller, follower = await world.cluster(2)
    world.network.faults.delay_s = (0.1, 0.1)
    for number in range(10):
        await controller.node.submit(topic(number))
    await asyncio.sleep(5)
    assert len(list(follower.node.state.topics())) == 10


@story
async def test_commits_of_short_terms_add_up_to_a_snapshot() -> None:
    world = ClusterWorld(config=ClusterConfig(control=ControllerConfig(snapshot_commits=10)))
    for _ in range(5):
        member = await world.joined(0)
        await asyncio.sleep(5)
        await member.node.stop()
        world.kill(member)
    assert world.heads()[-1].snapshot


@story
async def test_a_delta_that_is_committed_while_a_snapshot_is_stored_stays() -> None:
    world = ClusterWorld(config=ClusterConfig(control=ControllerConfig(snapshot_commits=10, inline_bytes_max=0)))
    (controller,) = await world.cluster(1)
    controller.bucket.faults.latency_s = (0.1, 0.1)
    for number in range(12):
        await controller.node.submit(topic(number))
    assert world.heads()[-1].snapshot
    assert len(list((await world.truth()).topics())) == 12
