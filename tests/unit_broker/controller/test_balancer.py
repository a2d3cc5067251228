"""The balancer in a cluster: real metadata, sessions and heartbeats in virtual time, made-up load."""

import asyncio
from dataclasses import replace

import pytest
from automq_broker.cluster.balance import Goal, GoalThresholds
from automq_broker.controller.balancing.balancer import BalancerConfig, NotTheController
from automq_broker.metadata.commands import AssignStreams, SetConfigs
from automq_broker.metadata.control.topics import CORDON_CONFIG
from automq_broker.metadata.rows import ResourceType
from fakes.metadata.balance_world import RULES, WAL_BYTES, BalanceWorld
from fakes.virtual_time import run_virtual

OFF = BalancerConfig(is_enabled=False, rules=RULES)


async def loaded(count: int, config: BalancerConfig | None = None) -> BalanceWorld:
    """`count` brokers from 0, each with ten partitions of half a MiB/s; the first one leads."""
    world = BalanceWorld(config=config)
    for node_id in range(count):
        await world.add(node_id)
    for node_id in range(count):
        await world.topic(f"topic-{node_id}", [0.5] * 10, node_id)
    return world


def test_a_fourth_broker_gets_its_share_of_the_load_within_30_seconds():
    async def scenario():
        world = await loaded(3)
        await asyncio.sleep(90)
        assert sum(world.opens.values()) == 0, "an even load is left alone"
        await world.add(3)
        assert await world.until_even(60) <= 30
        assert world.load_mib()[3] >= 3.375
        await world.cluster.settle()

    run_virtual(scenario())


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_a_constant_load_is_moved_only_once():
    async def scenario():
        world = await loaded(2)
        await world.topic("hot", [3.0, 2.0, 1.0, 0.7, 0.3], 1, out_mib=2.0)
        await world.until_even(120)
        await asyncio.sleep(600)
        moved = world.opens.copy()
        assert max(moved.values()) == 1
        await asyncio.sleep(3600)
        assert world.opens == moved
        assert world.is_even()
        await world.cluster.settle()

    run_virtual(scenario())


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_every_move_and_every_refusal_is_noted_with_its_reason_and_not_repeated():
    async def scenario():
        world = await loaded(2)
        await world.topic("hot", [3.0, 2.0, 1.0], 1)
        await world.add(2)
        await world.until_even(120)
        told = world.reasons(0)
        assert any(about.startswith("hot-") and "broker 1 receives" in why for about, why in told)
        await asyncio.sleep(200)
        settled = world.reasons(0)
        await asyncio.sleep(600)
        assert world.reasons(0) == settled
        assert ("network-out", "no broker sends more than 1.00 MiB/s, which is too little to balance") in settled
        assert world.reasons(1) == [], "only the controller decides"

    run_virtual(scenario())


def test_a_disabled_balancer_moves_nothing_until_it_is_enabled_or_asked():
    async def scenario():
        world = await loaded(1, OFF)
        await world.add(1)
        await asyncio.sleep(300)
        assert world.load_mib()[1] == 0
        preview = await world.controller.balancer.preview()
        assert preview.moves
        await asyncio.sleep(5)
        assert world.load_mib()[1] == 0, "a dry run changes nothing"
        made = await world.controller.balancer.balance()
        assert len(made.moves) == len(preview.moves) == 5
        await world.until_even(10)
        with pytest.raises(NotTheController, match="ask broker 0"):
            await world.owners[1].balancer.preview()

    run_virtual(scenario())


@pytest.mark.thorough
def test_excluded_drained_and_slow_brokers_are_left_alone_with_a_reason():
    async def scenario():
        world = await loaded(1)
        for node_id in (1, 2, 3):
            await world.add(node_id)
        world.config = replace(world.config, excluded_nodes=frozenset({"1"}))
        world.owners[3].wal_used_bytes = WAL_BYTES * 4 // 5
        cordon = SetConfigs(resource_type=ResourceType.BROKER, resource_name="2", upserts={CORDON_CONFIG: "*"})
        await world.cluster.members[0].node.submit(cordon)
        await asyncio.sleep(300)
        assert world.load_mib() == {0: 5.0, 1: 0.0, 2: 0.0, 3: 0.0}
        told = dict(world.reasons(0))
        assert told["broker 1"] == "it is listed in autobalancer.controller.exclude.broker.ids"
        assert told["broker 2"] == "it is being drained"
        assert told["broker 3"] == "it is slow: its write-ahead log is more than 75% full"
        assert told["all goals"] == "balancing needs two eligible brokers, and the cluster has 1"
        world.owners[3].wal_used_bytes = 0
        await asyncio.sleep(60)
        assert 2.0 <= world.load_mib()[3] <= 3.0

    run_virtual(scenario())


def test_a_broker_without_its_bucket_gets_its_share_only_when_that_is_back():
    async def scenario():
        world = await loaded(1)
        await world.add(1)
        world.owners[1].lacks_bucket = True
        await asyncio.sleep(120)
        assert world.load_mib()[1] == 0
        assert dict(world.reasons(0))["broker 1"] == "it cannot use the bucket"
        world.owners[1].lacks_bucket = False
        assert await world.until_even(60) <= 30

    run_virtual(scenario())


def test_a_listed_topic_stays_where_it_is_and_its_load_counts():
    async def scenario():
        world = await loaded(1)
        world.config = replace(world.config, excluded_topics=frozenset({"topic-0"}))
        free = await world.topic("free", [0.5] * 10, 0)
        await world.add(1)
        await world.until_even(60)
        assert {world.owner_of(stream_id) for stream_id in free} == {1}

    run_virtual(scenario())


@pytest.mark.thorough
def test_a_manually_assigned_partition_stays_for_a_while():
    async def scenario():
        world = await loaded(2)
        streams = list(world.rates)
        node = world.cluster.members[0].node
        await node.submit(AssignStreams(stream_ids=tuple(streams[:10]), node_id=1))
        await asyncio.sleep(100)
        assert {world.owner_of(each) for each in streams[:10]} == {1}
        await asyncio.sleep(400)
        assert world.is_even()

    run_virtual(scenario())


def test_the_next_controller_goes_on_when_the_balancing_one_dies():
    async def scenario():
        world = await loaded(3)
        world.config = replace(world.config, is_enabled=False)
        await world.topic("hot", [1.0] * 12, 1)
        world.kill(0)
        await asyncio.sleep(30)
        world.config = replace(world.config, is_enabled=True)
        await world.until_even(120)
        assert world.controller.balancer.moves_total.total() > 0

    run_virtual(scenario())


def test_a_deposed_controllers_plan_is_not_executed_by_its_successor():
    """The deposed controller saw the load from before its pause; its successor measures for itself."""

    async def scenario():
        world = await loaded(3)
        world.config = replace(world.config, is_enabled=False)
        await world.topic("hot", [1.0] * 12, 1)
        await asyncio.sleep(20)
        old = world.controller
        others = [each.endpoint for each in world.cluster.members if each is not old.member]
        old.member.bucket.faults.outage = True
        world.cluster.network.isolate(old.member.endpoint, others)
        look = asyncio.ensure_future(old.balancer.balance())
        await asyncio.sleep(22)
        assert not look.done(), "it cannot know what became of its commit"
        assert [each.node_id for each in world.cluster.controllers() if each is not old.member], "another one leads"
        old.member.bucket.faults.outage = False
        world.cluster.network.heal()
        assert (await look).moves == ()
        await asyncio.sleep(30)
        assert sum(world.opens.values()) == 0
        assert any("holds the head at epoch 2" in why for _, why in world.reasons(old.member.node_id))

    run_virtual(scenario())


def test_more_moves_than_one_batch_holds_go_batch_by_batch():
    async def scenario():
        world = BalanceWorld(config=BalancerConfig(is_enabled=True, rules=replace(RULES, moves_max=10)))
        await world.add(0)
        await world.topic("many", [0.1] * 120, 0)
        await world.add(1)
        await world.until_even(120)
        assert 54 <= sum(world.opens.values()) <= 60
        assert world.controller.balancer.looks_total >= 6

    run_virtual(scenario())


def test_a_broker_that_is_cordoned_while_the_balancer_plans_gets_no_partitions():
    async def scenario():
        world = await loaded(2, OFF)
        await world.add(2)
        await asyncio.sleep(30)
        controller = world.controller
        controller.member.bucket.faults.latency_s = (0.5, 0.5)
        cordon = SetConfigs(resource_type=ResourceType.BROKER, resource_name="2", upserts={CORDON_CONFIG: "*"})
        _, made = await asyncio.gather(controller.member.node.submit(cordon), controller.balancer.balance())
        await asyncio.sleep(30)
        assert world.load_mib() == {0: 5.0, 1: 5.0, 2: 0.0}
        assert not made.moves
        assert not world.opens

    run_virtual(scenario())


def test_a_reassignment_that_is_committed_while_the_balancer_plans_stays():
    async def scenario():
        world = await loaded(2, OFF)
        await world.add(2)
        await asyncio.sleep(30)
        controller = world.controller
        chosen = (await controller.balancer.preview()).moves[0].partition
        controller.member.bucket.faults.latency_s = (0.5, 0.5)
        by_hand = AssignStreams(stream_ids=(chosen.stream_id,), node_id=1 - chosen.node_id)
        await asyncio.gather(controller.member.node.submit(by_hand), controller.balancer.balance())
        await asyncio.sleep(30)
        assert world.owner_of(chosen.stream_id) == by_hand.node_id

    run_virtual(scenario())


async def with_small_batches_at_one_broker() -> tuple[BalanceWorld, list[int]]:
    """Two brokers with equal bytes and partitions; the streams of the first one, which receive 5,000 batches/s each."""
    rules = replace(RULES, aims=(GoalThresholds(goal=Goal.BATCHES, floor=2000, deviation=0.2), *RULES.aims))
    world = BalanceWorld(config=BalancerConfig(is_enabled=True, rules=rules))
    await world.add(0)
    await world.add(1)
    small, large = await world.topic("small", [0.5] * 10, 0), await world.topic("large", [0.5] * 10, 1)
    world.batch_rates = dict.fromkeys(small, 5000.0) | dict.fromkeys(large, 10.0)
    return world, small


@pytest.mark.thorough
def test_small_batches_are_spread_although_bytes_are_even_and_bytes_end_even_too():
    async def scenario():
        world, small = await with_small_batches_at_one_broker()
        await asyncio.sleep(300)
        assert [world.owner_of(each) for each in small].count(1) == 5
        assert world.is_even()
        assert any(
            why.startswith("broker 0 receives") and "batches/s while broker 1" in why for _, why in world.reasons(0)
        )
        moved = world.opens.copy()
        await asyncio.sleep(900)
        assert world.opens == moved

    run_virtual(scenario())


def test_a_broker_that_starts_after_all_partitions_have_moved_gets_its_share_within_30_seconds():
    """That is the state after a rolling restart."""

    async def scenario():
        world = await loaded(3)
        streams, node = list(world.rates), world.cluster.members[0].node
        for first, target in ((0, 1), (10, 2), (20, 0)):
            await node.submit(AssignStreams(stream_ids=tuple(streams[first : first + 10]), node_id=target))
        await asyncio.sleep(20)
        await world.add(3)
        assert await world.until_even(400) <= 30

    run_virtual(scenario())
