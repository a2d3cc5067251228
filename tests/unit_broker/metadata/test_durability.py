"""Which brokers lead a partition in a cluster with zonal and regional WALs, and what is reported about it."""

import asyncio
from random import Random
from types import SimpleNamespace
from uuid import UUID

import pytest
from automq_broker.adapters.wal.pod_volume import record_durability
from automq_broker.cluster.balance import Goal, GoalThresholds, Node, Partition, Rules, plan
from automq_broker.contract.durability import DEFAULT_CONFIG, INTERNAL_CONFIG, TOPIC_CONFIG, Durability
from automq_broker.contract.pod_volume import durability_file_name
from automq_broker.controller.active.takeover_grants import is_majority
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.kernel.steps import finish
from automq_broker.metadata import commands
from automq_broker.metadata.durability import Policy, outdated_default, wal_of
from automq_broker.metadata.keyspaces import DURABILITY
from automq_broker.metadata.queries import durability_status
from automq_broker.metadata.queries.drain_targets import plan_drain
from automq_broker.metadata.queries.misplaced_partitions import plan_moves
from automq_broker.metadata.rows import CORDON_CONFIG, ResourceType
from automq_broker.metadata.serde.command_codec import decode_command, encode_command
from automq_broker.objects.keys import wal_node_prefix
from automq_broker.offline.rebuild import carry_out
from automq_broker.offline.survey import OlderMetadata
from automq_broker.settings import load_settings
from automq_broker.wire.codes import ErrorCode
from fakes.metadata.meta_world import MetaWorld
from fakes.storage.memory_bucket import MemoryBucket
from fakes.virtual_time import run_virtual
from unit_broker.offline.rebuild_plan_support import planned

OFFSETS, TRANSACTIONS, SHARES = "__consumer_offsets", "__transaction_state", "__share_group_state"
REGIONAL = {TOPIC_CONFIG: "regional"}


class Pools(MetaWorld):
    """Brokers below 10 have disks, and the others have their WAL in the bucket."""

    def __init__(self, *node_ids):
        super().__init__()
        for node_id in node_ids:
            self.add(node_id)

    def add(self, node_id):
        self.start(node_id, **({"volume_handle": f"data:{wal_node_prefix(node_id)}"} if node_id >= 10 else {}))

    def set(self, resource, name, value):
        kind = ResourceType.TOPIC if name == TOPIC_CONFIG else ResourceType.BROKER
        upserts = {name: value} if value else {}
        self.do(commands.SetConfigs(resource_type=kind, resource_name=resource, upserts=upserts, deletes=(name,)))

    def streams(self, topic):
        return [self.state.streams[row.stream_id] for row in self.state.topic(topic).partitions]

    def assigned(self, topic):
        return {each.assigned for each in self.streams(topic)}

    def assign(self, plan):
        for target, streams in plan.items():
            self.do(commands.AssignStreams(stream_ids=tuple(streams), node_id=target))

    def start_moves(self):
        for move in finish(plan_moves(self.state)):
            self.assign({move.target: [move.stream_id]})

    def settle(self):
        """Do what the mover and the brokers would."""
        self.start_moves()
        for stream_id in list(self.state.streams):
            if (stream := self.state.streams[stream_id]).is_open and stream.owner != stream.assigned:
                self.close(stream_id)
            if not self.state.streams[stream_id].is_open:
                self.open(stream_id)

    def drain(self, node_id):
        plan_drain(self.state, node_id)
        self.set(str(node_id), CORDON_CONFIG, "*")
        self.assign(plan_drain(self.state, node_id))
        self.settle()

    def close_all(self, node_id):
        for stream in self.state.open_streams_of(node_id):
            self.close(stream.stream_id)

    def stop(self, node_id):
        self.close_all(node_id)
        self.do(commands.NodeStopped(node_id=node_id, broker_epoch=self.epochs[node_id]))

    def fence(self, node_id):
        self.close_all(node_id)
        self.do(commands.FenceNode(node_id=node_id, broker_epoch=self.epochs[node_id]))

    def take_over(self, node_id):
        grant = commands.TakeOverNode(node_id=node_id, expected_epoch=self.epochs[node_id], takeover=UUID(int=1))
        self.epochs[node_id] = self.do(grant).broker_epoch
        self.close_all(node_id)
        self.do(commands.TakeoverDone(node_id=node_id, broker_epoch=self.epochs[node_id]))

    def lose_wal(self, node_id):
        """Give up a broker's WAL, and return the streams that lost their newest records."""
        self.do(commands.FenceNode(node_id=node_id, broker_epoch=self.epochs[node_id]))
        volume = self.state.nodes[node_id].volume
        loss = commands.AcceptWalLoss(
            node_id=node_id, expected_epoch=self.epochs[node_id], volume_uuid=volume.uuid, volume_handle=volume.handle
        )
        return set(self.do(loss).ends)

    def status(self, topic):
        found = finish(durability_status.of_topic(self.state, topic))
        return found.wanted, found.effective, found.partitions_pending


def with_topics(*node_ids):
    world = Pools(*node_ids)
    world.topic("payments", 4, configs=REGIONAL)
    world.topic("logs", 4)
    world.settle()
    return world


def test_new_partitions_are_spread_over_the_pool_of_their_topic():
    world = with_topics(1, 2, 11, 12)
    world.do(commands.CreatePartitions(topic_id=world.state.topic("payments").topic_id, total=12))
    assert (world.assigned("payments"), world.assigned("logs")) == ({11, 12}, {1, 2})


def test_a_topic_on_a_volume_that_only_claims_to_be_regional_is_reported_as_zonal_and_stays_served(tmp_path):
    world = with_topics(1, 11)
    metadata = SimpleNamespace(state=world.state, submit=lambda command: asyncio.sleep(0, world.do(command)))
    for found in ("zonal", "regional"):
        (tmp_path / durability_file_name("volume-of-pod")).write_text(found)
        run_virtual(record_durability(metadata, world.state.nodes[11], tmp_path / "volume-of-pod"))
        world.settle()
        assert (world.status("payments"), world.assigned("payments")) == (("regional", found, 0), {11})


def test_a_client_cannot_put_a_regional_partition_on_a_disk():
    world = with_topics(1, 11)
    topic = world.state.topic("payments")
    for command in (
        commands.CreateTopic(name="more", topic_id=UUID(int=7), partitions=2, configs=REGIONAL, owners=(11, 1)),
        commands.CreatePartitions(topic_id=topic.topic_id, total=5, owners=(1,)),
        commands.AssignStreams(stream_ids=(topic.partitions[0].stream_id,), node_id=1),
    ):
        with pytest.raises(ClientFault, match="is regional, but the WAL of broker 1 is zonal") as refusal:
            world.do(command)
        assert refusal.value.code == ErrorCode.INVALID_REPLICA_ASSIGNMENT


@pytest.mark.parametrize(
    "end", [Pools.stop, Pools.fence, Pools.take_over, Pools.lose_wal], ids=lambda end: end.__name__
)
def test_regional_partitions_go_to_regional_brokers_or_wait(end):
    world = with_topics(1, 11, 12)
    end(world, 11)
    assert world.assigned("payments") == {12}
    world.settle()
    end(world, 12)
    world.start_moves()
    assert world.assigned("payments") == {12}
    assert world.status("payments")[1] == "regional", "a closed partition is completely in the bucket"


def test_zonal_partitions_use_regional_brokers_only_while_no_disk_serves():
    world = with_topics(1, 11)
    world.stop(1)
    world.settle()
    assert world.assigned("logs") == {11}
    world.add(1)
    assert world.status("logs") == ("zonal", "zonal", 4)
    world.settle()
    assert world.assigned("logs") == {1}


def test_a_disk_may_reopen_a_regional_partition_only_to_upload_its_wal():
    world = Pools(1, 11)
    left_open, closed = (row.stream_id for row in world.topic("orders", 2).partitions)
    world.open(left_open)
    world.set("orders", TOPIC_CONFIG, "regional")
    world.add(1)
    world.open(left_open, 1)
    with pytest.raises(ClientFault, match="is regional"):
        world.open(closed, 1)


def test_a_move_is_not_called_off_when_its_regional_target_stops():
    world = with_topics(1, 11, 12)
    world.set("logs", TOPIC_CONFIG, "regional")
    world.start_moves()
    world.stop(11)
    assert world.assigned("logs") == {12}


def test_a_change_that_is_undone_in_time_moves_nothing():
    world = with_topics(1, 11, 12)
    before = [(each.owner, each.epoch) for each in world.streams("payments")]
    world.set("payments", TOPIC_CONFIG, "zonal")
    world.start_moves()
    world.set("payments", TOPIC_CONFIG, "regional")
    world.settle()
    assert [(each.owner, each.epoch) for each in world.streams("payments")] == before


@pytest.mark.parametrize("closed", range(5))
def test_a_topic_is_reported_regional_exactly_when_a_lost_zone_cannot_hurt_it(closed):
    world = with_topics(1, 11)
    world.set("logs", TOPIC_CONFIG, "regional")
    assert world.status("logs") == ("regional", "zonal", 4)
    world.start_moves()
    streams = [each.stream_id for each in world.streams("logs")]
    for stream_id in streams[:closed]:
        world.close(stream_id)
    assert world.status("logs") == ("regional", "regional" if closed == 4 else "zonal", 4 - closed)
    assert world.lose_wal(1) == set(streams[closed:])
    world.settle()
    assert world.status("logs") == ("regional", "regional", 0)


def test_the_guarantee_ends_with_the_change_to_zonal():
    world = with_topics(1, 11)
    world.set("payments", TOPIC_CONFIG, None)
    assert world.status("payments") == ("zonal", "zonal", 4)


def test_the_last_regional_broker_cannot_be_drained_or_forgotten_but_hands_over_the_rest_when_it_stops():
    world = with_topics(1, 11)
    zonal = world.streams("logs")[0].stream_id
    world.assign({11: [zonal]})
    with pytest.raises(Refused, match="4 partitions of regional topics, such as payments"):
        plan_drain(world.state, 11)
    assert plan_drain(world.state, 11, is_stopping=True) == {1: [zonal]}
    world.stop(11)
    with pytest.raises(Refused, match="4 assigned partitions"):
        world.do(commands.ForgetNode(node_id=11))


def with_internal_topics(*node_ids):
    world = Pools(*node_ids)
    for name in (OFFSETS, TRANSACTIONS, SHARES):
        world.topic(name, 2)
    world.settle()
    return world


def test_offsets_and_transactions_follow_a_regional_pool_that_is_added_and_drained():
    world = with_internal_topics(1)
    assert sorted(durability_status.of_cluster(world.state).only_zonal) == [OFFSETS, SHARES, TRANSACTIONS]
    world.add(11)
    world.add(12)
    assert world.status(OFFSETS) == ("regional", "zonal", 2)
    world.settle()
    assert durability_status.of_cluster(world.state).only_zonal == (SHARES,)
    world.drain(11)
    assert world.assigned(OFFSETS) == world.assigned(TRANSACTIONS) == {12}
    world.drain(12)
    assert world.assigned(OFFSETS) == world.assigned(TRANSACTIONS) == {1}
    assert world.status(OFFSETS) == ("zonal", "zonal", 0)


def test_offsets_wait_for_a_regional_pool_that_is_down_until_they_are_made_zonal():
    world = with_internal_topics(1, 11, 12)
    world.take_over(11)
    world.stop(12)
    world.start_moves()
    assert world.assigned(OFFSETS) == {12}
    world.set("", INTERNAL_CONFIG, "zonal")
    world.set(TRANSACTIONS, TOPIC_CONFIG, "regional")
    world.start_moves()
    assert (world.assigned(OFFSETS), world.assigned(TRANSACTIONS)) == ({1}, {12})


def test_commits_stay_regional_for_a_regional_topic_while_one_broker_is_drained_and_the_other_is_lost():
    world = with_internal_topics(1, 11, 12)
    world.topic("payments", configs=REGIONAL)
    world.settle()
    world.drain(11)
    world.take_over(12)
    world.start_moves()
    assert world.assigned("payments") == world.assigned(TRANSACTIONS) == world.assigned(OFFSETS) == {11}


def test_a_regional_broker_that_never_served_keeps_no_partition_waiting():
    world = with_internal_topics(1)
    world.register(11, volume_handle=f"data:{wal_node_prefix(11)}")
    assert world.status(OFFSETS) == ("zonal", "zonal", 0)


@pytest.mark.parametrize(
    ("old", "new", "before", "after"), [(1, 11, "zonal", "regional"), (11, 1, "regional", "zonal")]
)
def test_a_cluster_changes_its_kind_of_wal_only_when_the_default_changes(old, new, before, after):
    world = with_internal_topics(old)
    world.topic("orders", 2)
    world.add(new)
    world.settle()
    assert (world.assigned("orders"), world.status("orders")) == ({old}, (before, before, 0))
    world.set("", DEFAULT_CONFIG, after)
    world.settle()
    assert world.assigned("orders") == {new}
    world.drain(old)
    world.stop(old)
    world.do(commands.ForgetNode(node_id=old))
    assert {each.owner for each in world.state.streams.values()} == {new}


@pytest.mark.parametrize("after_rescue", [(1, 11), (11, 1)], ids=str)
@pytest.mark.parametrize(("first", "second", "default"), [(1, 11, "zonal"), (11, 1, "regional")])
def test_a_rescue_keeps_an_unset_default_whichever_pool_starts_first(first, second, default, after_rescue):
    world = Pools(first)
    world.topic("orders", 2)
    world.add(second)
    rescue = planned(older=OlderMetadata(state=world.state, seq=1, source="a snapshot"))
    _, world.state = asyncio.run(carry_out(MemoryBucket(), rescue, None, rng=Random(1), now_ms=1))
    for node_id in after_rescue:
        world.add(node_id)
    assert world.status("orders")[0] == default
    assert any(f"{DEFAULT_CONFIG} is set to {default}" in note for note in rescue.notes)


def test_a_broker_counts_against_the_majority_after_a_takeover_but_not_once_it_is_forgotten_or_has_stopped():
    world = Pools(11, 12, 13, 14, 15)
    heard = [world.state.nodes[11], world.state.nodes[12]]
    world.stop(15)
    world.take_over(14)
    assert not is_majority(world.state, heard)
    world.do(commands.ForgetNode(node_id=14))
    assert is_majority(world.state, heard)


def test_a_single_broker_that_changes_from_the_bucket_to_a_disk_serves_its_topics():
    world = with_internal_topics(11)
    world.topic("orders", 2)
    world.stop(11)
    world.start(11, volume_uuid=UUID(int=5), volume_handle="disk", wal_epoch_found=0)
    world.settle()
    assert all(each.is_open for each in world.state.streams.values())


@pytest.mark.parametrize(("is_stopped", "default"), [(False, "regional"), (True, "zonal")])
def test_an_upgrade_keeps_the_default_zonal_in_a_cluster_that_has_left_its_regional_brokers(is_stopped, default):
    world = Pools(11)
    world.topic("logs", 2)
    world.add(1)
    if is_stopped:  # as an earlier release did below the level
        world.do(DURABILITY.command({}, ["first.pool"]))
        world.do(commands.NodeStopped(node_id=11, broker_epoch=world.epochs[11], clean=True))
        world.do(DURABILITY.command({"first.pool": Durability.REGIONAL}))
    if command := outdated_default(world.state):
        world.do(command)
    assert Policy(world.state).default == default


def test_a_cluster_with_wals_in_the_bucket_is_reported_regional():
    world = Pools(11)
    world.topic("logs", 2)
    world.settle()
    assert world.status("logs") == ("regional", "regional", 0)


def test_regional_is_refused_without_regional_brokers_and_creation_fails_while_they_are_down():
    world = Pools(1)
    with pytest.raises(ClientFault, match="no broker has a regional WAL"):
        world.topic("payments", configs=REGIONAL)
    with pytest.raises(ClientFault, match="no broker has a regional WAL"):
        world.set("", DEFAULT_CONFIG, "regional")
    world.add(11)
    with pytest.raises(ClientFault, match="only for all brokers"):
        world.set("11", DEFAULT_CONFIG, "regional")
    world.fence(11)
    with pytest.raises(ClientFault, match="All regional brokers are currently fenced"):
        world.topic("payments", configs=REGIONAL)


def test_the_default_is_refused_in_a_brokers_own_settings(tmp_path):
    (tmp_path / "broker.properties").write_text(f"{DEFAULT_CONFIG}=regional\n")
    with pytest.raises(Refused, match="stored in the cluster's metadata"):
        load_settings(config_file=tmp_path / "broker.properties")


def test_durability_is_registered_apart_from_the_kind_of_wal_and_lasts_for_one_registration():
    world = Pools(1)
    world.start(2, wal_kind="disk", durability="regional")
    assert wal_of(world.state, world.state.nodes[2]) == ("disk", "regional")
    world.state.replay(DURABILITY.as_text().record({"1": "v2;a later format"}))
    assert wal_of(world.state, world.state.nodes[1]) == ("disk", "zonal")
    world.topic("payments", 2, configs=REGIONAL)
    assert world.assigned("payments") == {2}
    world.start(2)
    assert wal_of(world.state, world.state.nodes[2]) == ("disk", "zonal")
    with pytest.raises(Refused, match="does not know the WAL of node 2"):
        world.start(2, wal_kind="tape", durability="regional")


def test_a_registration_describes_its_wal():
    wal = {"wal_kind": "bucket", "durability": "regional"}
    command = commands.RegisterNode(
        node_id=1, incarnation=UUID(int=1), volume_uuid=UUID(int=2), volume_handle="h", wal_epoch_found=0, **wal
    )
    data = encode_command(command)
    assert (data[1], decode_command(data)) == (33, command)


def test_the_balancer_evens_out_each_pool_by_itself():
    nodes = [Node(node_id, pool="regional" if node_id > 10 else "zonal") for node_id in (1, 2, 11, 12)]
    partitions = [Partition(each, f"t-{each}", 11 if each < 20 else 1) for each in range(24)]
    made = plan(nodes, partitions, Rules(aims=(GoalThresholds(goal=Goal.LEADERS),)))
    assert sorted((move.partition.node_id, move.target) for move in made.moves) == [(1, 2)] * 2 + [(11, 12)] * 10


@pytest.mark.parametrize(("resource", "name"), [("orders", TOPIC_CONFIG), ("", DEFAULT_CONFIG), ("", INTERNAL_CONFIG)])
def test_the_regional_pool_is_reported_as_needed_if_its_last_drain_would_be_refused(resource, name):
    world = with_internal_topics(1, 11)
    world.topic("orders", 2)
    assert not durability_status.of_cluster(world.state).is_regional_needed
    plan_drain(world.state, 11)
    world.set(resource, name, "regional")
    world.settle()
    assert durability_status.of_cluster(world.state).is_regional_needed
    with pytest.raises(Refused, match="regional"):
        plan_drain(world.state, 11)
