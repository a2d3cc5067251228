"""A broker that cannot reach the bucket discovers the controller through its peers."""

import asyncio
from uuid import UUID

import pytest
from automq_broker.controller.config import ClusterConfig, ControllerConfig
from automq_broker.metadata.commands import TakeOverNode
from automq_broker.metadata.rows import NodeStatus
from fakes.metadata import cluster_world
from fakes.metadata.cluster_world import ClusterWorld, Member
from fakes.metadata.control_world import topic
from fakes.metadata.state_data import state_as_data
from fakes.virtual_time import run_virtual


async def works_with_the_others(world: ClusterWorld, member: Member, within_s: float) -> None:
    async with asyncio.timeout(within_s):
        await member.node.submit(topic(9))
    await asyncio.sleep(15)
    (controller,) = world.controllers()
    assert controller is not member
    assert member.node.controller == (controller.node_id, controller.endpoint, controller.node.epoch)
    assert world.status_of(member.node_id, controller) is NodeStatus.ACTIVE
    assert state_as_data(member.node.state) == state_as_data(await world.truth())
    assert member.node.trouble is None


@pytest.mark.parametrize("fault", ["outage", "denied"])
def test_a_controller_without_the_bucket_follows_its_successor(fault):
    async def scenario():
        world = ClusterWorld()
        first, *_ = await world.cluster(3)
        setattr(first.bucket.faults, fault, True)
        await works_with_the_others(world, first, within_s=25)
        setattr(first.bucket.faults, fault, False)
        await world.settle()

    run_virtual(scenario())


def test_a_commit_that_counted_before_the_bucket_went_away_is_not_done_twice():
    async def scenario():
        world = ClusterWorld()
        first, *_ = await world.cluster(3)
        put = first.bucket.put_if_match

        async def last_put(*arguments):
            await put(*arguments)
            first.bucket.faults.outage = True
            await asyncio.Event().wait()

        first.bucket.put_if_match = last_put
        created = await first.node.submit(topic(1))
        assert not first.node.is_active_controller
        assert created.topic == (await world.truth()).topic("topic-1")
        await world.settle()

    run_virtual(scenario())


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("is_orderly", [True, False], ids=["stops", "dies"])
def test_a_follower_without_the_bucket_finds_the_next_controller(is_orderly, seed):
    async def scenario():
        world = ClusterWorld(seed)
        first, *_, last = await world.cluster(4)
        last.bucket.faults.outage = True
        if is_orderly:
            await first.node.stop()
        world.kill(first)
        await works_with_the_others(world, last, within_s=10 if is_orderly else 15)

    run_virtual(scenario())


def test_an_unknown_successor_is_discovered_through_a_known_broker():
    async def scenario():
        world = ClusterWorld()
        first = await world.joined(0)
        known = await world.joined(1, is_candidate=False)
        first.bucket.faults.outage = True
        world.network.isolate(first.endpoint, [known.endpoint])
        await world.joined(2)
        world.network.heal()
        await works_with_the_others(world, first, within_s=5)

    run_virtual(scenario())


def test_if_no_peer_names_it_the_controller_is_found_in_the_bucket(monkeypatch):
    serve = cluster_world._serve

    async def without_endpoint(node, request):
        response = await serve(node, request)
        if hasattr(response, "controller_endpoint"):
            response.controller_endpoint = ""
        return response

    async def scenario():
        world = ClusterWorld()
        first, *_ = await world.cluster(3)
        first.bucket.faults.outage = True
        await asyncio.sleep(60)
        assert first.node.controller.endpoint == first.endpoint
        first.bucket.faults.outage = False
        await works_with_the_others(world, first, within_s=10)

    monkeypatch.setattr(cluster_world, "_serve", without_endpoint)
    run_virtual(scenario())


def test_a_winner_named_by_peers_before_the_bucket_responds_stays_the_winner():
    async def scenario():
        world = ClusterWorld()
        first, second = await world.cluster(2)
        await world.joined(2, is_candidate=False)
        put = second.bucket.put_if_match

        async def answered_late(*arguments):
            second.bucket.put_if_match = put
            etag = await put(*arguments)
            await asyncio.sleep(6)
            return etag

        second.bucket.put_if_match = answered_late
        epoch = first.node.epoch
        world.kill(first)
        await asyncio.sleep(60)
        assert world.controllers() == [second]
        assert second.node.epoch == epoch + 1

    run_virtual(scenario())


def test_no_peer_is_queried_while_the_metadata_advance():
    async def scenario():
        world = ClusterWorld()
        _, second, _ = await world.cluster(3)
        asked = []
        world.network.handlers[second.endpoint] = asked.append
        await asyncio.sleep(120)
        assert asked == []

    run_virtual(scenario())


def test_a_response_of_the_old_controller_does_not_hide_its_successor():
    async def scenario():
        world = ClusterWorld()
        first, second, third = await world.cluster(3)
        first.bucket.faults.outage = second.bucket.faults.outage = True
        world.network.isolate(second.endpoint, [third.endpoint])
        while len(world.controllers()) < 2:
            await asyncio.sleep(0.01)
        waiting = asyncio.ensure_future(second.node.submit(topic(1)))
        await asyncio.sleep(8)
        world.network.heal()
        await works_with_the_others(world, second, within_s=10)
        await waiting

    run_virtual(scenario())


@pytest.mark.parametrize("call", ["put_if_match", "get"], ids=["standing", "catching up"])
def test_a_follower_that_loses_the_bucket_after_reading_the_head_follows_again(call):
    async def scenario():
        world = ClusterWorld(config=ClusterConfig(control=ControllerConfig(inline_bytes_max=0)))
        first, second = await world.cluster(2)
        original = getattr(second.bucket, call)

        async def too_late(*arguments):
            second.bucket.faults.outage = True
            return await original(*arguments)

        setattr(second.bucket, call, too_late)
        if call == "get":
            world.network.isolate(second.endpoint, [first.endpoint])
            await first.node.submit(topic(1))
        else:
            first.bucket.faults.outage = True
        while not second.bucket.faults.outage:
            await asyncio.sleep(0.1)
        world.network.heal()
        first.bucket.faults.outage = False
        await works_with_the_others(world, second, within_s=10)

    run_virtual(scenario())


def test_proof_of_death_applies_to_a_controller_discovered_through_peers():
    async def scenario():
        world = ClusterWorld()
        first, second, third = await world.cluster(3)
        third.bucket.faults.outage = True
        world.kill(first)
        await works_with_the_others(world, third, within_s=20)
        third.bucket.faults.outage = False
        world.network.isolate(second.endpoint, [third.endpoint])
        world.kill(second)
        async with asyncio.timeout(1):
            await third.node.submit(TakeOverNode(node_id=1, expected_epoch=second.broker_epoch, takeover=UUID(int=5)))
        assert third.node.controller.endpoint == third.endpoint

    run_virtual(scenario())


def test_a_cancellation_in_the_same_iteration_as_an_interruption_ends_the_work():
    async def scenario():
        world = ClusterWorld()
        first, _ = await world.cluster(2)
        call_other = first.node._link.call_other

        async def cancelling(*arguments):
            told = await call_other(*arguments)
            if told.controller_epoch > first.node.epoch:
                first.node._task.cancel()
            return told

        first.node._link.call_other = cancelling
        first.bucket.faults.outage = True
        async with asyncio.timeout(30):
            assert await first.node.wait_ended() is None

    run_virtual(scenario())


def test_a_stop_leaves_no_discovery_task():
    async def scenario():
        member = await ClusterWorld().joined(0)
        await member.node.stop()
        await asyncio.sleep(1)
        assert "who leads" not in {task.get_name() for task in asyncio.all_tasks()}

    run_virtual(scenario())


def test_a_broker_that_names_an_earlier_controller_ends_no_term():
    async def scenario():
        world = ClusterWorld()
        first, second, third = await world.cluster(3)
        third.bucket.faults.outage = True
        third.node._task.cancel()  # it learns nothing more, and still answers
        await first.node.stop()
        await second.node.submit(topic(1))
        term = second.node.term
        second.bucket.faults.outage = True
        await asyncio.sleep(12)
        assert second.node.term is term is not None

    run_virtual(scenario())


def test_discovery_queries_fenced_brokers_and_continues_after_a_wrong_secret():
    async def scenario():
        world = ClusterWorld()
        first, second = await world.cluster(2)
        world.network.denied.add(second.endpoint)
        await asyncio.sleep(12)
        assert world.status_of(1, first) is NodeStatus.FENCED
        first.bucket.faults.outage = True
        await asyncio.sleep(15)
        world.network.denied.clear()
        await works_with_the_others(world, first, within_s=5)

    run_virtual(scenario())


def test_a_winner_that_cannot_reread_its_head_yet_is_not_interrupted_by_discovery():
    async def scenario():
        world = ClusterWorld()
        first, second = await world.cluster(2)
        await world.joined(2, is_candidate=False)
        second.bucket.script = ["applied!"]
        epoch = first.node.epoch
        world.kill(first)
        while not second.bucket.faults.outage:
            await asyncio.sleep(0.1)
        await asyncio.sleep(4)
        second.bucket.faults.outage = False
        await asyncio.sleep(20)
        assert world.controllers() == [second]
        assert second.node.epoch == epoch + 1

    run_virtual(scenario())
