"""Where a share group starts and goes on when its partition's broker is cut off, or has lost its log."""

import asyncio
import uuid
from types import SimpleNamespace

import pytest
from automq_broker.contract.durability import FEATURE
from automq_broker.contract.offset_gaps import GAP_OFFSETS
from automq_broker.engine.shares import share_partition_leader as share_leader
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.kernel.errors import Retry
from automq_broker.metadata.commands import AcceptWalLoss, AssignStreams, CreatePartitions, CreateTopic, SetConfigs
from automq_broker.metadata.internal_topics import SHARE_STATE_TOPIC
from automq_broker.metadata.keyspaces import FEATURE_LEVELS
from automq_broker.metadata.rows import ResourceType
from automq_broker.shares.messages import Action, ShareState, StateCall, TopicIdPartition
from fakes.coordinators.group_broker import story
from fakes.coordinators.share_broker import over_the_wire
from fakes.coordinators.share_requests import ACCEPT, ShareRequests
from fakes.engine.member_engine import start_engine
from fakes.engine.moves_world import Cluster, in_cluster, one_batch
from fakes.engine.transactions import marker, transactional
from fakes.metadata.cluster_world import ClusterWorld
from fakes.virtual_time import run_virtual
from unit_broker.offline.rescue.holes_support import rescued
from unit_broker.shares.groups_support import TOPIC_ID, Queue, member, queue

EARLIEST = {"share.auto.offset.reset": "earliest"}


async def first_fetch_after(configs, batches, *, is_cut_off=False):
    """What a new group gets of these batches from a broker that has not heard of its configs yet."""
    world = ClusterWorld()
    world.network.faults.delay_s = (0.05, 0.05)
    controller, leader = await world.joined(0), await world.started(1)
    running = await start_engine(world, leader)
    running.engine.open_partitions.announce_all()
    q = Queue(running)
    for name in ("t", GROUPS_TOPIC, SHARE_STATE_TOPIC):
        topic_id = TOPIC_ID if name == "t" else uuid.uuid5(TOPIC_ID, name)
        (row,) = (await leader.node.submit(CreateTopic(name=name, topic_id=topic_id, partitions=1))).topic.partitions
        await leader.node.submit(AssignStreams(stream_ids=(row.stream_id,), node_id=1))
    await asyncio.sleep(2)
    await q.coordinate_groups()
    await q.ask(member("one").create_group())
    for batch in batches:
        await q.engine.partition("t", 0).append(batch)
    if is_cut_off:
        world.network.isolate(leader.endpoint, [controller.endpoint])
    await controller.node.submit(SetConfigs(resource_type=ResourceType.GROUP, resource_name="g", upserts=configs))
    worker = member("one")
    return await q.got(worker.fetch(max_wait_ms=10_000)) or await q.got(worker.fetch())


@pytest.mark.parametrize("is_cut_off", [False, True])
def test_a_new_group_starts_by_configs_that_were_confirmed_just_before(is_cut_off):
    batches = [one_batch(b"v") for _ in range(3)]
    assert run_virtual(first_fetch_after(EARLIEST, batches, is_cut_off=is_cut_off)) == [(0, 2, 1)]


def test_a_new_group_just_set_to_read_committed_gets_no_aborted_record():
    batches = [transactional(1, 0, 0, b"aborted"), marker(1, 0, is_commit=False), one_batch(b"v")]
    configs = {**EARLIEST, "share.isolation.level": "read_committed"}
    assert run_virtual(first_fetch_after(configs, batches)) == [(2, 2, 1)]


@story
async def test_a_new_group_starts_without_a_controller_and_skips_no_later_record():
    async with queue(auto_offset_reset="latest") as q:
        await q.got(q.other.fetch(partitions=(1,)))
        await q.put(2)
        vars(q.engine.metadata._metadata)["submit"] = lambda _: asyncio.Event().wait()
        fetching = asyncio.create_task(q.got(q.one.fetch(max_wait_ms=10_000)))
        await asyncio.sleep(1)
        await q.put(3)
        assert await fetching == [(2, 4, 1)]


@story
async def test_a_new_group_starts_while_the_controller_takes_no_more_commands():
    async def refuse(_):
        raise Retry("20000 metadata commands wait already", 0.5)

    async with queue() as q:
        await q.got(q.other.fetch(partitions=(1,)))
        await q.put(2)
        vars(q.engine.metadata._metadata)["submit"] = refuse
        assert await q.got(q.one.fetch()) == [(0, 1, 1)]


@story
async def test_a_group_that_has_a_start_waits_for_no_controller():
    async with queue() as q:
        await q.ask(q.one.alter_offset(0))
        await q.put(2)
        vars(q.engine.metadata._metadata)["submit"] = lambda _: asyncio.Event().wait()
        assert await q.got(q.one.fetch(max_wait_ms=1000)) == [(0, 1, 1)]


class Brokers:
    """Broker 2 keeps the state of group `g`; partition 0 of `t` begins at broker 1."""

    def __init__(self, cluster: Cluster):
        self.cluster, self.nodes, self.queues = cluster, {}, {}

    async def start_nodes(self, node_ids=(1, 2, 3)):
        async def ask(node_id, request):
            return over_the_wire(await self.queues[node_id].shares.calls.answer(over_the_wire(request)))

        for each in node_ids:
            self.nodes[each] = await self.cluster.start(each)
            self.queues[each] = Queue(
                self.nodes[each].running, SimpleNamespace(request=ask, register_handler=lambda *_: None)
            )

    async def start(self):
        await self.start_nodes()
        await self.cluster.make_topic(SHARE_STATE_TOPIC, 1, 2)
        self.streams = await self.cluster.make_topic("t", 1, 1)
        self.topic_id = self.cluster.control.state.topic("t").topic_id
        await self.nodes[1].serves(self.streams)
        await self.reset(0)

    async def reset(self, offset):
        states = {TopicIdPartition(self.topic_id, 0): ShareState(offset)}
        await self.queues[2].shares.calls.call_with_retries(StateCall(Action.RESET, "g", states))

    async def move(self, node_id):
        await self.cluster.assign(self.streams, node_id)
        await self.nodes[node_id].serves(self.streams)

    async def lose_first_log(self, *, has_gap=False):
        """Without `has_gap`, the upgrade is not finished, so new records reuse the lost offsets."""
        await self.nodes[1].die()
        if not has_gap:
            await self.cluster.control.submit(FEATURE_LEVELS.command({FEATURE: 1}))
        epoch, volume = await self.cluster.take_over(1), self.cluster.control.state.nodes[1].volume
        await self.cluster.control.submit(
            AcceptWalLoss(node_id=1, expected_epoch=epoch, volume_uuid=volume.uuid, volume_handle=volume.handle)
        )

    async def stop(self, *, uploads=True):
        for each in self.nodes.values():
            if uploads:
                await each.running.engine.uploader.upload_all()
            await each.die()

    async def rescue(self, *, has_logs=False):
        cluster = self.cluster
        await cluster.control.stop()
        for key in cluster.store.keys("meta/"):
            del cluster.store.objects[key]
        if not has_logs:
            cluster.disks.clear()
        await rescued(cluster.store, [cluster.node(each).device for each in list(cluster.disks)])

    async def work(self, node_id, *accepted):
        """The offsets that a new worker gets; it accepts those from first to last, and leaves."""
        q, worker = self.queues[node_id], ShareRequests("g", "t", self.topic_id)
        got = []
        while more := await q.got(worker.fetch(max_wait_ms=2000)):
            got += more
        if accepted:
            assert await q.code(worker.acknowledge(*[(first, last, ACCEPT) for first, last in accepted])) == 0
        await q.ask(worker.close())
        await asyncio.sleep(1)
        return [offset for first, last, _ in got for offset in range(first, last + 1)]


@pytest.mark.parametrize("owners", [[3], [3, 2], [2, 3]])
@pytest.mark.parametrize(("accepted", "left"), [([(0, 5)], []), ([(0, 0), (2, 5)], [1])])
def test_records_that_take_the_offsets_of_a_lost_log_are_delivered(owners, accepted, left):
    async def scenario(cluster):
        brokers = Brokers(cluster)
        await brokers.start()
        await brokers.queues[1].put(3)
        await brokers.queues[1].engine.uploader.upload_all()
        await brokers.queues[1].put(3)
        await brokers.work(1, *accepted)
        await brokers.lose_first_log()
        for owner in owners:
            await brokers.move(owner)
            await brokers.queues[owner].put(4)
        assert await brokers.work(owners[-1]) == [*left, *range(3, 3 + 4 * len(owners))]

    run_virtual(in_cluster(scenario))


@pytest.mark.parametrize("is_finished", [True, False])
def test_records_beyond_a_gap_are_delivered_once_those_before_it_are_finished(is_finished):
    async def scenario(cluster):
        brokers = Brokers(cluster)
        await brokers.start()
        await brokers.queues[1].put(3)
        await brokers.queues[1].engine.uploader.upload_all()
        await brokers.queues[1].put(3)
        await brokers.work(1, (0, int(is_finished)), (2, 5))
        await brokers.lose_first_log(has_gap=True)
        await brokers.move(3)
        await brokers.queues[3].put(2)
        if not is_finished:
            assert await brokers.work(3, (1, 1)) == [1]
        assert await brokers.work(3) == [3 + GAP_OFFSETS, 4 + GAP_OFFSETS]

    run_virtual(in_cluster(scenario))


def test_only_the_latest_epochs_of_a_long_history_are_sent(monkeypatch):
    async def scenario(cluster):
        brokers = Brokers(cluster)
        await brokers.start()
        for owner in (3, 2, 1):
            await brokers.move(owner)
            await brokers.queues[owner].put(1)
        await brokers.work(1, (0, 2))
        await brokers.lose_first_log()
        await brokers.move(3)
        await brokers.queues[3].put(3)
        assert await brokers.work(3) == [2, 3, 4]

    monkeypatch.setattr(share_leader, "_EPOCHS_SENT_MAX", 2)
    run_virtual(in_cluster(scenario))


@pytest.mark.parametrize(("reset_to", "delivered"), [(None, [3, 4, 5]), (5, [5])])
def test_a_move_repeats_nothing_and_undoes_no_reset(reset_to, delivered):
    async def scenario(cluster):
        brokers = Brokers(cluster)
        await brokers.start()
        await brokers.queues[1].put(3)
        await brokers.work(1, (0, 2))
        await brokers.move(3)
        await brokers.queues[3].put(3)
        if reset_to is not None:
            await brokers.reset(reset_to)
        assert await brokers.work(3) == delivered

    run_virtual(in_cluster(scenario))


@pytest.mark.parametrize(
    ("records", "delivered"),
    [("in the log", [6, 7]), ("uploaded after a restart", [6, 7]), ("lost", [GAP_OFFSETS + 3, GAP_OFFSETS + 4])],
)
def test_a_rescue_repeats_and_skips_nothing(records, delivered):
    async def scenario():
        brokers = Brokers(cluster := Cluster())
        async with cluster.running():
            await brokers.start()
            await brokers.queues[1].put(3)
            await brokers.queues[1].engine.uploader.upload_all()
            await brokers.queues[1].put(3)
            await brokers.work(1, (0, 5))
            await brokers.queues[2].engine.uploader.upload_all()
            if records == "uploaded after a restart":
                await brokers.nodes[1].die()
                brokers.nodes[1] = await cluster.start(1)
                await brokers.nodes[1].running.engine.uploader.upload_all()
            await asyncio.gather(*(each.die() for each in brokers.nodes.values()))
        await cluster.control.stop()
        for key in cluster.store.keys("meta/"):
            del cluster.store.objects[key]
        if records == "lost":
            del cluster.disks[1]
        await rescued(cluster.store, [cluster.node(each).device for each in list(cluster.disks)])
        async with cluster.running():
            await brokers.start_nodes()
            await brokers.queues[1].put(2)
            assert await brokers.work(1) == delivered

    run_virtual(scenario())


@pytest.mark.parametrize("is_state_uploaded", [True, False])
def test_a_second_rescue_does_not_fence_a_partition_that_was_idle_since_the_first(is_state_uploaded):
    async def scenario():
        brokers = Brokers(cluster := Cluster())
        async with cluster.running():
            await brokers.start()
            await brokers.queues[1].put(3)
            await brokers.stop()
        await brokers.rescue()
        async with cluster.running():
            await brokers.start_nodes()
            for owner in (3, 1, 3):
                await brokers.move(owner)
            assert await brokers.work(3, (0, 1)) == [0, 1, 2]
            await brokers.stop(uploads=is_state_uploaded)
        await brokers.rescue(has_logs=not is_state_uploaded)
        async with cluster.running():
            await brokers.start_nodes()
            assert await brokers.work(1) == [2]

    run_virtual(scenario())


def test_a_partition_missed_by_a_rescue_may_be_added_before_its_coordinator_starts():
    async def scenario():
        brokers = Brokers(cluster := Cluster())

        async def add_partition(*owners):
            grown = await cluster.control.submit(CreatePartitions(topic_id=brokers.topic_id, total=2))
            for owner in owners:
                await cluster.assign(streams := [grown.topic.partitions[1].stream_id], owner)
                await brokers.nodes[owner].serves(streams)

        async def fetch():
            worker = ShareRequests("g", "t", brokers.topic_id, "other")
            return await brokers.queues[1].got(worker.fetch(partitions=[1], max_wait_ms=5000))

        async with cluster.running():
            await brokers.start()
            await brokers.queues[1].put(3)
            await brokers.work(1, (0, 1))
            await add_partition(3, 1)
            assert await fetch() == []
            await brokers.stop()
        await brokers.rescue()
        async with cluster.running():
            await brokers.start_nodes([1])
            await add_partition(1)
            await brokers.queues[1].put(2, partition=1)
            await brokers.start_nodes([2])
            assert await fetch() == [(0, 1, 1)]
            assert await brokers.work(1) == [2]

    run_virtual(scenario())


@story
async def test_a_reloading_coordinator_keeps_the_state_of_a_leader_it_does_not_know_yet():
    async with queue() as q:
        await q.put(3)
        await q.ask(q.one.alter_offset(2))
        ahead = {TopicIdPartition(TOPIC_ID, 0): ShareState(leader_epoch=1)}
        assert not (await q.shares.calls.call(StateCall(Action.OPEN, "g", ahead))).error
        q.shares.coordinators.runtime.opened(q.engine.partition(SHARE_STATE_TOPIC, 0), "an unforeseen error")
        await asyncio.sleep(5)
        assert await q.start_and_lag() == (2, 1)


@pytest.mark.parametrize("lost_prefix", ["nothing/", "meta/"])
def test_a_rescue_keeps_where_the_epoch_of_a_lost_log_ended(lost_prefix):
    async def scenario():
        brokers = Brokers(cluster := Cluster())
        async with cluster.running():
            await brokers.start()
            await brokers.queues[1].put(3)
            await brokers.work(1, (0, 2))
            await brokers.lose_first_log()
            del brokers.nodes[1]
            await brokers.move(3)
            await brokers.queues[3].put(4)
            await brokers.stop()
        await cluster.control.stop()
        cluster.disks.clear()
        for key in cluster.store.keys(lost_prefix):
            del cluster.store.objects[key]
        await rescued(cluster.store)
        async with cluster.running():
            await brokers.start_nodes()
            assert await brokers.work(3) == [0, 1, 2, 3]

    run_virtual(scenario())


def test_a_share_coordinator_that_moves_keeps_the_state_of_a_partition_that_stays():
    async def scenario():
        brokers = Brokers(cluster := Cluster())
        async with cluster.running():
            await brokers.start()
            await brokers.queues[1].put(3)
            await brokers.work(1, (0, 1))
            states = [cluster.control.state.topic(SHARE_STATE_TOPIC).partitions[0].stream_id]
            await cluster.assign(states, 3)
            await brokers.nodes[3].serves(states)
            await asyncio.sleep(5)
            await brokers.move(2)
            assert await brokers.work(2) == [2]

    run_virtual(scenario())


@story
async def test_a_read_committed_group_that_starts_at_latest_gets_the_transaction_that_was_open():
    async with queue(auto_offset_reset="latest", isolation_level="read_committed") as q:
        await q.put(2)
        await q.engine.partition("t", 0).append(transactional(1, 0, 0, b"open"))
        assert await q.got(q.one.fetch()) == []
        await q.engine.partition("t", 0).append(marker(1, 0, is_commit=True))
        assert await q.got(q.one.fetch()) == [(2, 2, 1)]


@pytest.mark.parametrize(("is_reset", "start"), [(False, 0), (True, 3)])
def test_a_leader_that_only_opened_the_state_before_wal_loss_causes_no_reset(is_reset, start):
    async def scenario():
        async with queue() as q:
            await q.put(3)
            if is_reset:
                await q.ask(q.one.alter_offset(3))
            else:
                await q.got(q.one.fetch())
                assert await q.code(q.one.acknowledge((0, 2, ACCEPT))) == 0
            key, after_restart, after_loss = TopicIdPartition(TOPIC_ID, 0), [(0, 0), (1, 3)], [(2, 0)]
            for history in after_restart, after_loss:
                asked = {key: ShareState(leader_epoch=history[-1][0])}
                answer = await q.shares.calls.call(StateCall(Action.OPEN, "g", asked, epoch_starts=history))
            assert answer.states[key].start_offset == start

    run_virtual(scenario())
