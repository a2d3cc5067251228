"""Tests of controller elections: who may run when, refused starts, and two controllers on one bucket."""

import asyncio
from collections import Counter
from dataclasses import replace
from random import Random
from uuid import UUID

import pytest
from automq_broker.controller.config import ELECTION_S, ControllerConfig, Role
from automq_broker.controller.log.head_store import HeadStore
from automq_broker.kernel.errors import Corrupt, NotMine, Refused, Retry
from automq_broker.metadata.commands import AllocateProducerIds
from automq_broker.offline.rebuild import watch_head
from automq_broker.offline.survey import SeenHead
from automq_broker.offline.wal_copy import state_without
from automq_broker.ports import OutcomeUnknown
from fakes.metadata.control_world import ControlWorld, ask_once, register, topic
from fakes.metadata.state_data import state_as_data
from fakes.storage.memory_bucket import Faults, MemoryBucket
from fakes.virtual_time import run_virtual

MISTYPED = ControllerConfig(session_s=9000.0, renew_interval_s=3000.0)


def kill(control):
    """The process is gone: its loop ends in the middle of whatever it does."""
    control._task.cancel()


def test_the_same_node_on_the_same_wal_takes_leadership_without_waiting():
    async def scenario():
        world = ControlWorld()
        first = await world.started()
        kill(first)
        begun = world.clock.monotonic()
        await world.started(wal=first.state.cluster_id)
        assert world.clock.monotonic() == begun

    run_virtual(scenario())


@pytest.mark.parametrize("change", [{"node_id": 1}, {"volume_uuid": UUID(int=1)}, {"wal": ""}])
def test_any_other_node_waits_for_the_session_timeout(change):
    async def scenario():
        world = ControlWorld(ControllerConfig(session_s=9.0, renew_interval_s=1.0))
        first = await world.started()
        kill(first)
        begun = world.clock.monotonic()
        await world.started(**({"wal": first.state.cluster_id} | change))
        assert 9.0 <= world.clock.monotonic() - begun <= 11.0

    run_virtual(scenario())


def test_a_controller_that_promised_to_renew_seldom_is_given_three_of_its_intervals():
    async def scenario():
        world = ControlWorld(ControllerConfig(session_s=9.0, renew_interval_s=30.0))
        kill(await world.started(0))
        begun = world.clock.monotonic()
        await world.started(1)
        assert 90.0 <= world.clock.monotonic() - begun <= 92.0

    run_virtual(scenario())


def test_a_huge_session_that_a_dead_controller_left_in_the_head_is_not_waited_for():
    async def scenario():
        world = ControlWorld(MISTYPED)
        kill(await world.started(0))
        world.config = ControllerConfig()
        await asyncio.wait_for(world.started(1), 92)

    run_virtual(scenario())


@pytest.mark.parametrize("config", [ControllerConfig(session_s=60.0, renew_interval_s=20.0), MISTYPED])
def test_a_repair_finds_a_dead_controller_dead_whatever_its_session(config):
    async def scenario():
        world = ControlWorld(config)
        first = await world.started(0)
        await register(first, 0)
        kill(first)
        await asyncio.wait_for(state_without(MemoryBucket(world.store), 0, Random(1)), 92 + ELECTION_S)

    run_virtual(scenario())


def test_a_rescue_sees_a_controller_at_work_that_renews_seldom():
    async def scenario():
        world = ControlWorld(ControllerConfig(session_s=60.0, renew_interval_s=20.0))
        await world.started(0)
        bucket = MemoryBucket(world.store)
        found = await HeadStore(bucket, Random(1), world.config).read_head()
        with pytest.raises(Refused, match="a controller is at work"):
            await watch_head(bucket, SeenHead(etag=found.etag, head=found.head, error=""), lambda _: None)

    run_virtual(scenario())


def test_a_controller_that_lives_keeps_leadership():
    async def scenario():
        world = ControlWorld()
        first = await world.started(0)
        other = asyncio.ensure_future(world.process(1).start())
        await asyncio.sleep(300)
        assert not other.done()
        assert first.role is Role.ACTIVE
        kill(first)
        await asyncio.wait_for(other, 12)

    run_virtual(scenario())


def test_of_many_candidates_one_wins_and_the_others_wait_for_it():
    async def scenario():
        world = ControlWorld()
        kill(await world.started(0))
        candidates = [world.process(node_id) for node_id in range(1, 7)]
        starts = [asyncio.ensure_future(each.start()) for each in candidates]
        await asyncio.sleep(60)
        assert Counter(each.role for each in candidates) == {Role.ACTIVE: 1, Role.LOADING: 5}
        world.check_chain()
        for each in starts:
            each.cancel()

    run_virtual(scenario())


def test_two_first_starts_make_one_cluster():
    async def scenario():
        world = ControlWorld()
        both = [world.process(0), world.process(1)]
        starts = [asyncio.ensure_future(each.start()) for each in both]
        await asyncio.wait(starts, return_when=asyncio.FIRST_COMPLETED)
        await asyncio.sleep(1)
        assert len({head.cluster_id for head in world.heads()}) == 1
        world.check_chain()
        for each in starts:
            each.cancel()

    run_virtual(scenario())


def test_a_first_start_beside_a_faster_one_that_works_already_is_not_refused():
    async def scenario():
        world = ControlWorld(ControllerConfig(inline_bytes_max=0))
        slow = world.process(1, faults=Faults(latency_s=(1.0, 1.0)))
        start = asyncio.ensure_future(slow.start())
        await asyncio.sleep(1.5)  # it has found no head, and asks whether the prefix is empty
        fast = await world.started(0)
        await register(fast)
        assert world.keys("meta/delta/")
        kill(fast)
        await start
        assert slow.state.cluster_id == fast.state.cluster_id

    run_virtual(scenario())


def test_the_prefix_of_another_cluster_is_refused():
    async def scenario():
        world = ControlWorld()
        first = await world.started()
        with pytest.raises(Refused, match=f"belongs to cluster {first.state.cluster_id}, the WAL to cluster other"):
            await world.process(wal="other").start()

    run_virtual(scenario())


def test_a_broker_with_a_configured_cluster_id_creates_none_and_joins_no_other():
    async def scenario():
        world = ControlWorld()
        with pytest.raises(Refused, match="is ours, but the bucket prefix holds no cluster"):
            await world.process(named_cluster_id="ours").start()
        assert not world.history
        first = await world.started()
        kill(first)
        with pytest.raises(Refused, match="this broker to cluster ours"):
            await world.process(named_cluster_id="ours").start()
        await world.started(named_cluster_id=first.state.cluster_id)

    run_virtual(scenario())


def test_a_broker_with_a_new_log_follows_no_other_cluster_than_its_first():
    async def scenario():
        world = ControlWorld()
        first = await world.started()
        foreign = replace(world.heads()[-1], cluster_id="foreign")
        with pytest.raises(Refused, match=f"this broker to cluster {first.state.cluster_id}"):
            first._leadership.see(foreign)

    run_virtual(scenario())


def test_a_wal_without_its_cluster_in_the_bucket_is_refused():
    async def scenario():
        with pytest.raises(Refused, match="wrong bucket or prefix"):
            await ControlWorld().process(wal="some-cluster").start()

    run_virtual(scenario())


@pytest.mark.parametrize(
    "key", ["data/10/00000000000000000001", "meta/snapshot/x", "meta/delta/x", "wal/0/x", "producers/0/x"]
)
def test_a_lost_head_is_never_replaced_by_an_empty_one(key):
    async def scenario():
        world = ControlWorld()
        world.store.plant(key, b"x")
        with pytest.raises(Refused, match="no head"):
            await world.process().start()
        assert world.keys("") == [key]

    run_virtual(scenario())


def test_a_head_of_a_newer_release_is_refused_by_name():
    async def scenario():
        world = ControlWorld()
        world.store.plant("meta/head", b"AMQHEAD 7 x\n{}")
        with pytest.raises(Refused, match="head format 7"):
            await world.process().start()

    run_virtual(scenario())


def test_a_deposed_controller_names_its_successor_and_returns_when_that_dies():
    async def scenario():
        world = ControlWorld()
        old = await world.started(0)
        reloaded = []
        old.subscribe(lambda records: None, reloaded.append)
        await register(old)
        new = await world.started(0, wal=old.state.cluster_id, endpoint="new:1", volume_uuid=UUID(int=0xD000))
        with pytest.raises(OutcomeUnknown):
            await ask_once(old, topic(1))
        await asyncio.sleep(0)
        assert (old.role, old.controller.endpoint) == (Role.FOLLOWER, "new:1")
        waiting = asyncio.ensure_future(old.submit(topic(1)))
        await new.submit(topic(2))
        kill(new)
        await asyncio.sleep(15)
        assert old.role is Role.ACTIVE
        assert reloaded == [old.state]
        assert old.state.topic("topic-2") is not None
        assert (await waiting).topic.name == "topic-1"
        await old.submit(topic(3))
        world.check_chain()

    run_virtual(scenario())


@pytest.mark.sampled(3)
@pytest.mark.parametrize("seed", range(8))
def test_two_controllers_never_both_commit(seed):
    """Both act as controller on a faulty store: one chain of heads, no id given twice, no result revoked."""

    async def scenario():
        rng = Random(seed)
        world = ControlWorld(ControllerConfig(session_s=2.0, renew_interval_s=0.5, watch_interval_s=0.3))
        world.clock.offset_ms = -(10**9)  # no term skips ids, so that they can be counted
        faults = Faults(
            conflict=0.1, conflict_applied=0.1, timeout_applied=0.1, timeout_lost=0.1, timeout_s=1.0, latency_s=(0, 0.2)
        )
        first = await world.started()
        epoch = await register(first)
        # The same WAL twice: each may lead at once, which is the worst that a broken lock could do.
        second = world.process(wal=first.state.cluster_id)
        for control in (first, second):
            world.bucket_of(control).faults = faults
        starting = asyncio.ensure_future(second.start())
        given, unknown = [], 0
        for _ in range(60):
            control = rng.choice([first, second])
            try:
                block = await ask_once(control, AllocateProducerIds(node_id=0, broker_epoch=epoch, count=10))
            except OutcomeUnknown:
                unknown += 1
            except (NotMine, Retry):  # Retry: the other one leads, and hears nothing of the node
                await asyncio.sleep(rng.uniform(0, 1))
            else:
                given.extend(range(block.first, block.end))
            world.bucket_of(control).script = rng.choices(["ok", "late", "applied", "412"], k=2)
        assert len(given) == len(set(given)), "an id was given twice"
        assert given
        starting.cancel()
        for control in (first, second):
            world.bucket_of(control).faults = Faults()
            world.bucket_of(control).script = []
        await asyncio.sleep(5)
        world.check_chain()
        kill(first)
        if second._task is not None:
            kill(second)
        final = await world.started(wal=first.state.cluster_id)
        assert final.state.next_producer_id > max(given)
        assert final.state.next_producer_id <= len(given) + unknown * 10

    run_virtual(scenario())


def test_two_nodes_take_over_from_each_other_and_agree_in_the_end():
    async def scenario():
        world = ControlWorld()
        controls = [await world.started(0)]
        await register(controls[0])
        cluster_id = controls[0].state.cluster_id
        for round_number in range(1, 5):
            await controls[-1].submit(topic(round_number))
            kill(controls[-1])
            controls.append(await world.started(round_number, wal=cluster_id))
        assert [each.name for each in controls[-1].state.topics()] == [f"topic-{number}" for number in range(1, 5)]
        assert world.heads()[-1].epoch == 5
        world.check_chain()
        again = await world.started(4, wal=cluster_id)
        assert state_as_data(again.state) == state_as_data(controls[-1].state)

    run_virtual(scenario())


def test_a_broker_whose_data_directory_names_a_cluster_creates_none_and_joins_no_other():
    async def scenario():
        world = ControlWorld()
        with pytest.raises(Refused, match="belongs to cluster ours, but the bucket prefix holds no cluster"):
            await world.process(remembered_cluster_id="ours").start()
        assert not world.history
        first = await world.started()
        with pytest.raises(Refused, match=f"belongs to cluster ours, but .* holds cluster {first.state.cluster_id}"):
            await world.process(1, remembered_cluster_id="ours").start()
        assert {head.controller.node_id for head in world.heads()} == {0}

    run_virtual(scenario())


def test_a_process_that_is_no_candidate_creates_no_cluster():
    async def scenario():
        world = ControlWorld()
        with pytest.raises(Refused, match="holds no cluster"):
            await world.process(is_candidate=False).start()
        assert not world.history

    run_virtual(scenario())


def test_a_candidate_does_not_create_a_new_cluster_when_the_head_is_deleted():
    async def scenario():
        world = ControlWorld()
        kill(await world.started())
        starting = asyncio.create_task(world.started(1))
        await asyncio.sleep(1)
        del world.store.objects["meta/head"]
        with pytest.raises(Corrupt, match="deleted by someone else"):
            await starting
        assert world.keys() == []

    run_virtual(scenario())
