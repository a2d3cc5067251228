"""Tests of rebuilding a metadata state from rows, as a rescue does."""

from dataclasses import replace
from uuid import UUID

import pytest
from automq_broker.metadata import hidden
from automq_broker.metadata.commands import TakeOverNode
from automq_broker.metadata.control import reassignment
from automq_broker.metadata.invariants import findings
from automq_broker.metadata.keyspaces import HidingStep
from automq_broker.metadata.rebuild import build_state
from automq_broker.metadata.rows import StreamStatus
from fakes.metadata.meta_world import CLUSTER_ID, MetaWorld


def rows_of(world):
    topics = list(world.state.topics())
    streams = [world.state.stream(row.stream_id) for topic in topics for row in topic.partitions]
    return topics, streams, list(world.state.objects.values())


def rebuilt(topics, streams, objects, keeps=None):
    return build_state(
        CLUSTER_ID,
        topics=topics,
        streams=streams,
        objects=objects,
        last_epoch=100,
        next_stream_id=50,
        next_object_id=60,
        next_producer_id=70,
        keeps=keeps,
    )


def closed_world():
    world = MetaWorld(nodes=1)
    world.topic("a.b", 2, configs={"retention.ms": "5"})
    for stream_id in (1, 2):
        world.open(stream_id)
        for _ in range(3):
            world.append(stream_id)
        world.close(stream_id)
    return world


def test_rows_come_back_as_they_were():
    world = closed_world()
    state = rebuilt(*rows_of(world))
    assert findings(state) == []
    assert list(state.topics()) == list(world.state.topics())
    assert state.stream(2) == world.state.stream(2)
    assert dict(state.objects) == dict(world.state.objects)
    assert (state.last_epoch, state.next_producer_id) == (100, 70)


def test_counters_continue_above_every_number_ever_given():
    world = closed_world()
    world.state = rebuilt(*rows_of(world))
    assert world.start(0, wal_epoch_found=140) == 141
    opened = world.open(1, log_end=45)
    assert (opened.stream_epoch, opened.committed_end) == (2, 30)  # the registration took epoch 1
    assert world.state.stream(1).opens[-1] == (2, 45)
    assert world.topic("new").partitions[0].stream_id == 50
    assert world.append(1).object_id == 60
    world.check()


def test_an_open_stream_cannot_be_rebuilt():
    topics, streams, objects = rows_of(closed_world())
    streams[0] = replace(streams[0], status=StreamStatus.OPEN)
    with pytest.raises(ValueError, match="no broker can have it open"):
        rebuilt(topics, streams, objects)


def rescued_on_its_old_log():
    """Node 0 has registered with the log that it had, and not opened anything yet; node 1 serves."""
    world = closed_world()
    world.state = rebuilt(*rows_of(world))
    world.start(1)
    return world, world.register(0, wal_epoch_found=7)


def test_no_broker_inherits_from_one_that_still_reads_the_log_of_before_a_rescue():
    """The newest records are there, and an heir would give their offsets to others."""
    world, _ = rescued_on_its_old_log()
    assert reassignment.reassign(world.state, 0, reassignment.SERVING, calls_off=False) == ()
    world.start(0, wal_epoch_found=7)
    assert world.open(1, log_end=45).committed_end == 30
    world.check()


def test_an_adopter_gets_what_a_broker_was_to_recover_after_a_rescue():
    world, epoch = rescued_on_its_old_log()
    world.do(TakeOverNode(node_id=0, expected_epoch=epoch, takeover=UUID(int=1)))
    assert [stream.stream_id for stream in world.state.open_streams_of(0)] == [1, 2]


def test_a_broker_that_comes_with_an_empty_log_after_a_rescue_holds_nothing_back():
    world = closed_world()
    world.state = rebuilt(*rows_of(world))
    world.register(0)
    assert world.state.open_streams_of(0) == []


@pytest.mark.parametrize(
    ("offsets", "fitted"),
    [((10, 20), [10, 20]), ((10, 40, 50), [10, 30]), ((0,), [])],
    ids=["within the stream", "beyond its end", "at its start"],
)
def test_a_rescue_keeps_records_hidden_but_hides_none_that_are_written_later(offsets, fitted):
    world = closed_world()
    keyspace = hidden.keyspace_of(world.state.stored_topics[world.state.topic("a.b").topic_id])
    steps = tuple(HidingStep(offset=offset, since_ms=offset, until_ms=1000) for offset in offsets)
    lost_stream_id = 3
    world.state.replay(keyspace.record({1: steps, lost_stream_id: steps}))
    state = rebuilt(*rows_of(world), keeps=world.state)
    assert [step.offset for step in hidden.steps_of(state, state.streams[1])] == fitted
    assert keyspace.get(state, lost_stream_id) is None
