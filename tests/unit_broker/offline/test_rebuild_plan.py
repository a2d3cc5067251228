"""What `automq rescue` decides before it writes anything."""

import asyncio
from dataclasses import replace
from random import Random
from types import SimpleNamespace
from typing import Any

import pytest
from automq_broker.assembly.rescued_levels import confirm_rescued_levels
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata import features
from automq_broker.metadata.commands import AssignStreams, ForgetNode, NodeStopped
from automq_broker.metadata.configs.topic import value_of
from automq_broker.metadata.control import producer_ids
from automq_broker.metadata.internal_topics import SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from automq_broker.objects.encoder import ObjectHeader, ObjectKind, decode_index, encode_object
from automq_broker.objects.keys import data_key
from automq_broker.offline.rebuild import carry_out
from automq_broker.offline.rebuild_plan import WalTail
from automq_broker.offline.survey import OlderMetadata, SeenHead
from fakes.metadata.meta_world import CLUSTER_ID, MetaWorld
from fakes.storage.memory_bucket import MemoryBucket
from fakes.storage.stored_objects import joined, slice_of
from unit_broker.offline.rebuild_plan_support import planned, tail


@pytest.mark.parametrize("partitions", [1, 50, 60])
def test_groups_keep_their_partitions_whatever_the_settings_say(partitions: int) -> None:
    """With another partition count, every group would be looked up in the wrong partition."""
    world = MetaWorld(nodes=1)
    world.topic(GROUPS_TOPIC, partitions)
    plan = planned(older=OlderMetadata(state=world.state, seq=1, source="a snapshot"))
    (topic,) = plan.topics
    assert topic.is_internal
    assert len(topic.streams) == partitions


def one_object(topic: str) -> tuple[tuple[str, Any, int], ...]:
    """Records of one partition, as the bucket has them."""
    header = ObjectHeader(
        cluster_id=CLUSTER_ID, node_id=1, broker_epoch=4, object_id=7, created_ms=0, kind=ObjectKind.STREAM_SET
    )
    encoded = encode_object(header, [replace(slice_of(3, 0, [(5, 50, 1)]), topic=topic)])
    return ((data_key(7), decode_index(joined(encoded)[encoded.index_position :]), encoded.size),)


KILLED_AT_ITS_BIRTH = SeenHead(etag="", head=None, error="0 bytes")


@pytest.mark.parametrize(
    "found",
    [{"objects": one_object(TRANSACTIONS_TOPIC)}, {"objects": one_object("orders")}, {"head": KILLED_AT_ITS_BIRTH}],
)
def test_a_cluster_without_surviving_metadata_gets_the_highest_levels(found: dict[str, Any]) -> None:
    """Otherwise consumers would stall at the open transactions, and no mistake could be undone."""
    plan = planned(**found)
    assert {len(each.streams) for each in plan.topics if each.is_internal} <= {50}
    _, state = asyncio.run(carry_out(MemoryBucket(), plan, None, rng=Random(1), now_ms=1))
    assert features.available(state) == {}


@pytest.mark.parametrize("is_plaintext", [False, True])
def test_the_first_broker_takes_back_copies_that_it_would_send_in_plaintext(is_plaintext: bool) -> None:
    async def scenario() -> None:
        _, state = await carry_out(MemoryBucket(), planned(objects=one_object("a")), None, rng=Random(1), now_ms=1)

        async def submit(command: Any) -> None:
            for record in state.decide(command).records:
                state.replay(record)

        metadata: Any = SimpleNamespace(state=state, submit=submit)
        await confirm_rescued_levels(metadata, would_expose_copies=is_plaintext)
        assert list(features.available(state)) == ["durability.version"] * is_plaintext
        await confirm_rescued_levels(metadata, would_expose_copies=True)  # the level is in use by now
        assert features.has_copies(state) != is_plaintext

    asyncio.run(scenario())


def test_a_cluster_that_had_share_groups_still_serves_them() -> None:
    plan = planned(objects=one_object(SHARE_STATE_TOPIC))
    _, state = asyncio.run(carry_out(MemoryBucket(), plan, None, rng=Random(1), now_ms=1))
    assert features.is_on(state, features.SHARE_VERSION)


def test_a_topic_whose_configs_are_lost_keeps_its_records() -> None:
    """It may have been compacted: the default retention would delete every key that was last written over a week ago."""
    plan = planned(objects=one_object("prices"))
    _, state = asyncio.run(carry_out(MemoryBucket(), plan, None, rng=Random(1), now_ms=1))
    assert value_of(state.topic("prices").configs, "cleanup.policy") == ()
    assert any("prices" in note and "cleanup.policy" in note for note in plan.notes)


@pytest.mark.parametrize(("held", "owner"), [(tail(5, 9), 0), (tail(0, 5), 1)])
def test_a_partition_goes_to_the_broker_whose_log_has_its_newest_records(held: WalTail, owner: int) -> None:
    """The partition has moved since its last upload. At startup, a broker skips the records of other brokers' streams."""
    assert planned(held, objects=one_object("orders")).streams[3].owner == owner


def test_the_brokers_that_partitions_wait_for_are_named() -> None:
    """Partitions are not reassigned from a broker that never registers."""
    assert any(note.startswith("partitions wait for broker 1:") for note in planned(objects=one_object("a")).notes)


def test_wal_of_the_later_owner_wins() -> None:
    later = replace(tail(5, 9), node_id=2, stream_epoch=3)
    assert planned(later, tail(0, 5), objects=one_object("orders")).streams[3].owner == 2


def test_former_owners_records_have_not_diverged_because_their_object_expired() -> None:
    later = replace(tail(5, 9), node_id=2, stream_epoch=3)
    assert planned(later, tail(0, 5)).losses == ()


def test_wal_with_records_beyond_the_bucket_wins_over_a_later_one_without() -> None:
    later = replace(tail(0, 3), node_id=2, stream_epoch=3)
    plan = planned(later, tail(5, 9), objects=one_object("orders"))
    assert (plan.streams[3].owner, plan.losses) == (0, ())


def test_without_metadata_a_batch_across_the_end_of_the_bucket_is_dropped() -> None:
    """A start could not replay it."""
    plan = planned(replace(tail(4, 9), batch_starts=[4, 7]), objects=one_object("orders"))
    assert plan.streams[3].committed_end == 7
    assert plan.losses[0].startswith("orders-3 offsets 4..6 in the WAL of node 0")


@pytest.mark.parametrize("is_leaving", [False, True])
def test_metadata_newer_than_the_objects_decides_the_owner(is_leaving: bool) -> None:
    """The broker that wrote its last object may have left the cluster long ago."""
    world = MetaWorld(nodes=3)
    world.topic("others", 2)
    world.topic("orders")
    for _ in range(3):
        world.do(AssignStreams(stream_ids=(3,), node_id=NodeId(2)))
        world.open(3)
    if is_leaving:
        world.do(AssignStreams(stream_ids=(3,), node_id=NodeId(0)))
    plan = planned(objects=one_object("orders"), older=OlderMetadata(state=world.state, seq=1, source="a snapshot"))
    assert plan.streams[3].owner == 2


def test_removed_broker_may_have_returned_since() -> None:
    """Older metadata has neither the broker's new partitions nor the current epoch of its WAL."""
    world = MetaWorld(nodes=2)
    world.do(NodeStopped(node_id=NodeId(1), broker_epoch=world.epochs[1], clean=True))
    volume = world.state.nodes[1].volume
    world.do(ForgetNode(node_id=NodeId(1)))
    plan = planned(objects=one_object("orders"), older=OlderMetadata(state=world.state, seq=1, source="a snapshot"))
    _, world.state = asyncio.run(carry_out(MemoryBucket(), plan, None, rng=Random(1), now_ms=1))
    world.start(1, volume_uuid=volume.uuid, volume_handle=volume.handle, wal_epoch_found=4)
    assert world.open(3).committed_end == 5


def test_a_rescue_passes_producer_ids_that_no_checkpoint_knows() -> None:
    """Otherwise they would stay above the floors, and their coordinators would use a log that may have lost epochs."""
    now_ms = 1_700_000_000_000
    _, state = asyncio.run(
        carry_out(MemoryBucket(), planned(objects=one_object("t")), None, rng=Random(1), now_ms=now_ms)
    )
    assert state.next_producer_id > producer_ids.first_at(now_ms + 60_000)


def test_a_second_rescue_names_the_records_of_a_log_that_the_first_did_not_see() -> None:
    """To the second rescue, these records look like those of a deleted topic."""
    found, forgotten = one_object("orders"), replace(tail(0, 9), stream_id=8)
    _, state = asyncio.run(carry_out(MemoryBucket(), planned(objects=found), None, rng=Random(1), now_ms=1))
    again = planned(tail(5, 9), forgotten, objects=found, older=OlderMetadata(state=state, seq=1, source="a snapshot"))
    (left_out,) = again.left_out
    assert left_out.subject == "records 0..8 of stream 8 in the WAL"
    assert "--objects-only" in left_out.reason
    assert 8 in planned(forgotten, objects=found).streams
