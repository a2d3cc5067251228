"""Tests the controller's rules for second copies against late, repeated and stale commands."""

from dataclasses import replace
from types import SimpleNamespace
from uuid import UUID

import pytest
from automq_broker.kernel.errors import ClientFault, Fenced, NotMine, Retry
from automq_broker.metadata import commands, copies, features
from automq_broker.metadata.copies import ClearTakenStreams, CloseFromCopy, SetFollower
from automq_broker.metadata.keyspaces import FEATURE_LEVELS, STATIC_TOPIC_DEFAULTS
from automq_broker.metadata.rows import NodeStatus, ResourceType
from automq_broker.metadata.serde.snapshots import decode_snapshot, encode_snapshot
from automq_broker.offline.diverged_histories import choose_tails
from automq_broker.offline.rebuild_plan import WalTail
from fakes.metadata.meta_world import CLUSTER_ID, MetaWorld

LEADER, FOLLOWER, OTHER = 0, 1, 2
COPIED, ZONAL = 1, 2


def cluster(zones="abc"):
    world = MetaWorld()
    world.do(FEATURE_LEVELS.command({"durability.version": 2}))
    for node_id, zone in enumerate(zones):
        world.start(node_id, rack=zone)
    return world


@pytest.fixture
def world():
    """A leader with a copied and a zonal stream, and a follower."""
    world = cluster()
    world.topic("copied", replication_factor=3, owners=(LEADER,))
    world.topic("zonal", owners=(LEADER,))
    for stream_id in (COPIED, ZONAL):
        world.open(stream_id)
        world.append(stream_id, 10)
    world.do(choice(world, 1, FOLLOWER))
    return world


def choice(world, number, follower, **changes):
    named = {} if follower is None else {"follower_id": follower, "follower_epoch": world.epochs[follower]}
    return SetFollower(node_id=LEADER, broker_epoch=world.epochs[LEADER], number=number, **named, **changes)


def fence(world, node_id):
    world.do(commands.FenceNode(node_id=node_id, broker_epoch=world.epochs[node_id]))


def grant(world):
    fence(world, LEADER)
    world.do(copies.grant_for(world.state, world.state.nodes[LEADER]))


def takeover(world, **changes):
    fields = {
        "node_id": FOLLOWER,
        "broker_epoch": world.epochs[FOLLOWER],
        "leader_id": LEADER,
        "leader_epoch": world.epochs[LEADER],
        "number": 1,
        "epochs": {COPIED: 0},
        "ends": {COPIED: 15},
        "objects": (world.new_object(FOLLOWER, (COPIED, 10, 15)),),
    }
    return CloseFromCopy(**fields | changes)


def test_a_takeover_moves_the_copied_stream_and_ends_the_process_but_leaves_the_node_alone(world):
    grant(world)
    before = world.state.nodes[LEADER]
    world.do(takeover(world))
    stream = world.state.streams[COPIED]
    assert (stream.is_open, stream.committed_end) == (False, 15)
    assert stream.assigned != LEADER
    assert world.state.streams[ZONAL].owner == LEADER
    assert world.state.nodes[LEADER] == before
    for command in (commands.UnfenceNode, commands.NodeRecovered, commands.NodeStopped, ClearTakenStreams):
        with pytest.raises(Fenced):
            world.do(command(node_id=LEADER, broker_epoch=before.broker_epoch))
    world.check()


@pytest.mark.parametrize(
    "changes",
    [
        {"number": 2},
        {"epochs": {COPIED: 1}},
        {"ends": {COPIED: 16}},
        {"ends": {COPIED: 5}, "objects": ()},
        {"epochs": {COPIED: 0, ZONAL: 0}, "ends": {COPIED: 15, ZONAL: 10}},
    ],
    ids=["another pairing", "another leader epoch", "too short", "stale end", "a zonal stream"],
)
def test_a_takeover_that_does_not_fit_is_refused_as_a_whole(world, changes):
    grant(world)
    with pytest.raises(NotMine):
        world.do(takeover(world, **changes))
    assert world.state.streams[COPIED].committed_end == 10


def test_a_returning_leader_withdraws_the_grant(world):
    grant(world)
    command = takeover(world)
    world.do(commands.UnfenceNode(node_id=LEADER, broker_epoch=world.epochs[LEADER]))
    fence(world, LEADER)
    with pytest.raises(Retry):
        world.do(command)


def test_the_follower_wins_only_before_the_wal_is_confirmed(world):
    command = takeover(world)
    epoch = world.register(LEADER, rack="a")
    assert world.state.decide(command).records
    world.do(commands.ConfirmWal(node_id=LEADER, broker_epoch=epoch))
    with pytest.raises(NotMine):
        world.do(command)


def test_a_follower_that_can_take_nothing_ends_the_pairing_but_not_the_leader(world):
    first = choice(world, 1, FOLLOWER)
    world.do(choice(world, 2, FOLLOWER))
    grant(world)
    world.do(takeover(world, number=2, epochs={}, ends={}, objects=()))
    world.do(commands.UnfenceNode(node_id=LEADER, broker_epoch=world.epochs[LEADER]))
    with pytest.raises(NotMine):
        world.do(first)
    assert copies.follower_of(world.state, world.state.nodes[LEADER]) is None


def test_a_follower_without_the_producer_checkpoint_begins_a_leader_epoch(world):
    grant(world)
    row = world.new_object(FOLLOWER, (COPIED, 10, 15))
    world.do(takeover(world, objects=(replace(row, ranges=(replace(row.ranges[0], stream_epoch=1),)),)))
    assert world.state.leader_epochs(COPIED) == ((0, 0), (1, 15))


def test_a_taken_stream_returns_only_after_the_old_wal_is_trimmed(world):
    grant(world)
    world.do(takeover(world))
    world.start(LEADER, rack="a")
    world.do(commands.AssignStreams(stream_ids=(COPIED,), node_id=LEADER))
    with pytest.raises(NotMine):
        world.open(COPIED)
    world.do(ClearTakenStreams(node_id=LEADER, broker_epoch=world.epochs[LEADER]))
    world.open(COPIED)


def test_a_weaker_follower_is_accepted_only_without_a_better_one_and_with_half_of_the_brokers():
    world = cluster("aabbc")
    for weaker in (1, None):
        with pytest.raises(Retry):
            world.do(choice(world, 1, weaker))
    for node_id in (2, 3, 4):
        fence(world, node_id)
    with pytest.raises(Retry):
        world.do(choice(world, 1, 1))
    world.do(choice(world, 1, 1, has_waited=True))


def test_a_snapshot_keeps_which_streams_are_copied(world):
    restored = decode_snapshot(b"".join(encode_snapshot(world.state)), CLUSTER_ID)
    assert [restored.streams[each].is_copied for each in (COPIED, ZONAL)] == [True, False]


def test_nothing_is_copied_on_one_broker_or_below_the_feature_level():
    for world in (cluster("a"), MetaWorld(nodes=3)):
        world.topic("t", replication_factor=3)
        world.open(1)
        assert not world.state.streams[1].is_copied


def test_the_min_insync_replicas_of_the_brokers_files_asks_for_a_copy():
    world = cluster()
    world.do(STATIC_TOPIC_DEFAULTS.command({"min.insync.replicas": "2"}))
    world.topic("t")
    world.open(1)
    assert world.state.streams[1].is_copied


def test_a_rescue_replays_no_batch_that_a_takeover_has_left_behind(world):
    grant(world)
    world.do(takeover(world))
    left = WalTail(
        node_id=LEADER, stream_id=COPIED, stream_epoch=0, first_offset=10, end_offset=20, batch_starts=[10, 15]
    )
    nothing = SimpleNamespace(streams=(), displaced=(), objects=())
    assert choose_tails([left], nothing, world.state) == ({}, [])
    later = replace(left, stream_epoch=2)
    assert choose_tails([later], nothing, world.state) == ({COPIED: later}, [])


def test_regional_needs_two_zones_and_the_level_cannot_be_lowered():
    regional = commands.SetConfigs(
        resource_type=ResourceType.BROKER, resource_name="", upserts={"automq.default.durability": "regional"}
    )
    with pytest.raises(ClientFault, match="two zones"):
        cluster("aaa").do(regional)
    world = cluster("ab")
    world.do(regional)
    lower = features.Update("durability.version", 1, features.Direction.SAFE_DOWNGRADE)
    with pytest.raises(ClientFault, match="cannot be lowered"):
        features.change(world.state, [lower], 0, {})


def test_a_broker_that_was_taken_over_whole_leaves_no_pairing(world):
    world.close(ZONAL)
    grant(world)
    world.do(takeover(world))
    epoch = world.do(
        commands.TakeOverNode(node_id=LEADER, expected_epoch=world.epochs[LEADER], takeover=UUID(int=1))
    ).broker_epoch
    world.do(commands.TakeoverDone(node_id=LEADER, broker_epoch=epoch))
    assert world.state.nodes[LEADER].status is NodeStatus.STOPPED
    assert copies.pairing_of(world.state, world.state.nodes[LEADER]) is None
    assert copies.is_taken(world.state, LEADER, COPIED), "no process has read its disk"


def test_a_repeat_of_a_committed_choice_succeeds_although_the_follower_has_failed_since(world):
    fence(world, FOLLOWER)
    assert world.state.decide(choice(world, 1, FOLLOWER)).records == ()


def test_a_leader_cannot_replace_the_follower_of_its_former_process_before_it_has_confirmed_its_wal(world):
    command = takeover(world)
    world.register(LEADER, rack="a")
    with pytest.raises(NotMine, match="has not confirmed"):
        world.do(choice(world, 2, OTHER))
    world.do(command)
    assert world.state.streams[COPIED].committed_end == 15


@pytest.mark.parametrize("fault", [fence, MetaWorld.start], ids=["fenced", "restarted"])
def test_a_follower_that_has_failed_since_it_was_chosen_is_not_recorded(world, fault):
    late = choice(world, 2, OTHER, has_waited=True)
    fault(world, OTHER)
    with pytest.raises(NotMine, match="does not serve"):
        world.do(late)
    assert copies.follower_of(world.state, world.state.nodes[LEADER]).node_id == FOLLOWER


def test_a_grant_that_arrives_after_the_leader_has_returned_allows_no_takeover(world):
    fence(world, LEADER)
    late = copies.grant_for(world.state, world.state.nodes[LEADER])
    world.do(commands.UnfenceNode(node_id=LEADER, broker_epoch=world.epochs[LEADER]))
    world.do(late)
    with pytest.raises(Retry):
        world.do(takeover(world))


@pytest.mark.parametrize(
    ("fenced", "number"),
    [((FOLLOWER,), 1), ((LEADER,), 1), ((LEADER, FOLLOWER), 0)],
    ids=["the leader serves", "the follower serves", "an earlier pairing"],
)
def test_a_saved_copy_is_inherited_only_for_the_valid_pairing_of_two_brokers_that_do_not_serve(world, fenced, number):
    world.do(FEATURE_LEVELS.command({"durability.version": 3}))
    heir = {"node_id": OTHER, "broker_epoch": world.epochs[OTHER]}
    inherit = copies.InheritCopy(**heir, leader_id=LEADER, leader_epoch=world.epochs[LEADER], number=number)
    for node_id in fenced:
        fence(world, node_id)
    with pytest.raises(NotMine, match="needs no other follower"):
        world.do(inherit)
    for node_id in {LEADER, FOLLOWER} - set(fenced):
        fence(world, node_id)
    world.do(replace(inherit, number=1))
    assert copies.follower_of(world.state, world.state.nodes[LEADER]).node_id == OTHER
