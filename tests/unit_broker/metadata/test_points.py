"""Restore points in the metadata: which objects they pin, their limits, and their stored forms."""

import random
from uuid import UUID

import pytest
from automq_broker.contract.restore import POINTS_MAX
from automq_broker.kernel.errors import ClientFault, Corrupt, Refused
from automq_broker.kernel.steps import finish
from automq_broker.metadata import commands, points
from automq_broker.metadata.points import AddPoint, ConfirmPoint, KeepPoint, RemovePoint, UnpinObjects
from automq_broker.metadata.serde.point import StoredPoint, decode_point, encode_point
from automq_broker.metadata.serde.snapshots import decode_snapshot, encode_snapshot
from automq_broker.metadata.tables import PinnedObjects
from automq_broker.objects.keys import parse_point_key, point_key
from fakes.metadata.meta_world import CLUSTER_ID, MetaWorld, object_of
from fakes.metadata.state_data import state_as_data


@pytest.fixture
def world():
    world = MetaWorld(nodes=1)
    for partition in world.topic("t", 3).partitions:
        world.open(partition.stream_id)
    return world


def add(world, keep_ms=1000):
    world.do(AddPoint(request_id=UUID(int=world.unique()), now_ms=0, keep_ms=keep_ms))
    return points.last_number(world.state)


def trim(world, stream_id, offset=None):
    stream = world.state.streams[stream_id]
    offset = stream.committed_end if offset is None else offset
    world.do(commands.AdvanceStart(stream_id=stream_id, start_offset=offset, now_ms=7))


def lease(world, count):
    block = world.do(commands.AllocateObjectIds(node_id=0, broker_epoch=world.epochs[0], count=count, now_ms=1))
    return list(range(block.first, block.end))


def append(world, stream_id, object_id):
    end = world.state.streams[stream_id].committed_end
    row = object_of(world.state, 0, object_id, (stream_id, end, end + 10))
    world.do(commands.CommitObject(node_id=0, broker_epoch=world.epochs[0], object=row))


def pinned(world):
    return finish(points.pinned_ids(world.state))


def reloaded(state):
    return decode_snapshot(b"".join(encode_snapshot(state)), CLUSTER_ID)


@pytest.mark.parametrize("seed", range(20))
def test_an_object_of_a_point_never_awaits_deletion_and_all_others_do(world, seed):
    rng, unused, contents, added = random.Random(seed), [], {}, set()
    is_in_order = seed % 2 == 0
    for _ in range(250):
        stream_id, action = rng.randint(1, 3), rng.random()
        if action < 0.5:
            unused = unused or lease(world, 20)
            object_id = unused.pop(0 if is_in_order else rng.randrange(len(unused)))
            append(world, stream_id, object_id)
            added.add(object_id)
        elif action < 0.75:
            stream = world.state.streams[stream_id]
            trim(world, stream_id, rng.randint(stream.start_offset, stream.committed_end))
        elif action < 0.85:
            contents[add(world)] = set(world.state.objects)
        elif action < 0.93 and contents:
            del contents[number := rng.choice(sorted(contents))]
            world.do(RemovePoint(number=number))
        else:
            world.do(UnpinObjects(now_ms=9))
            if is_in_order:  # a point pins only lower ids than its last live object
                assert all(any(each <= max(ids, default=0) for ids in contents.values()) for each in pinned(world))
        live, deleting = set(world.state.objects), set(world.state.deleting)
        assert set().union(*contents.values()) <= live | pinned(world)
        assert sorted([*live, *deleting, *pinned(world)]) == sorted(added)
    assert state_as_data(reloaded(world.state)) == state_as_data(world.state)
    for number in contents:
        world.do(RemovePoint(number=number))
    world.do(UnpinObjects(now_ms=9))
    assert not world.state.pinned
    world.check()


def test_later_uploads_from_the_same_lease_are_not_pinned(world):
    first, second = lease(world, 1000)[:2]
    append(world, 1, first)
    add(world)
    append(world, 1, second)
    trim(world, 1)
    assert (pinned(world), set(world.state.deleting)) == ({first}, {second})


def test_a_point_is_charged_only_for_what_its_deletion_frees(world):
    shared, own = world.append(1, 10), world.append(2, 20)
    older = add(world)
    trim(world, 2)
    newer = add(world)
    trim(world, 1)
    add(world)
    assert finish(points.pinned_bytes(world.state)) == (shared.size + own.size, {older: own.size})
    assert [point.number for point in points.with_pinned_objects(world.state)] == [older, newer]
    world.do(RemovePoint(number=older))
    assert finish(points.pinned_bytes(world.state)) == (shared.size, {newer: shared.size})
    world.do(UnpinObjects(now_ms=9))
    assert world.state.deleting == {own.object_id: 9}


def test_expiry_loses_against_an_extension_or_a_confirmation(world):
    number = add(world, keep_ms=10 * points.UNCONFIRMED_MS)
    with pytest.raises(ClientFault, match="no restore point"):
        world.do(KeepPoint(number=number, until_ms=1))
    world.do(ConfirmPoint(number=number))
    world.do(RemovePoint(number=number, expired_at_ms=points.UNCONFIRMED_MS))
    world.do(KeepPoint(number=number, until_ms=10**9))
    world.do(KeepPoint(number=number, until_ms=1))
    world.do(RemovePoint(number=number, expired_at_ms=10**9 - 1))
    assert len(points.confirmed(world.state)) == 1
    world.do(RemovePoint(number=number, expired_at_ms=10**9))
    with pytest.raises(ClientFault, match="was removed"):
        world.do(ConfirmPoint(number=number))
    assert add(world) == number + 1


def test_the_number_of_points_is_limited(world):
    for _ in range(POINTS_MAX):
        add(world)
    with pytest.raises(ClientFault, match="automq point delete"):
        add(world)


def test_many_pinned_objects_take_few_bytes_and_are_unpinned_in_pages(world):
    lease(world, 100_000)
    world.state.pinned.setdefault((1, 1), PinnedObjects()).add(range(1, 25_001), [5] * 25_000)
    assert sum(map(len, encode_snapshot(world.state))) < 25_000 * 4
    assert state_as_data(reloaded(world.state)) == state_as_data(world.state)
    world.do(UnpinObjects(now_ms=1))
    assert (len(world.state.deleting), world.state.pinned[1, 1].size_bytes) == (1000, 24_000 * 5)


def test_the_stored_point_keeps_its_format_and_detects_any_damage():
    point = StoredPoint(cluster_id="c", number=2, created_ms=3, snapshot=[b"snap", b"shot"])
    data = b"".join(finish(encode_point(point)))
    assert (
        data.hex() == "414d51504f494e54010015000000fda3afe6020000000000000003000000000000000100000063736e617073686f74"
    )
    assert bytes(decode_point(data).snapshot[0]) == b"snapshot"
    for place in range(len(data)):
        for damaged in (data[:place], data[:place] + bytes([data[place] ^ 2]) + data[place + 1 :]):
            with pytest.raises((Corrupt, Refused)):
                decode_point(damaged)
    assert parse_point_key(point_key(2, 3)) == (2, 3)
    assert point_key(2, 3) == "points/00000000000000000002-00000000000000000003"


def test_a_repeated_request_adds_no_second_point(world):
    command = AddPoint(request_id=UUID(int=1), now_ms=0, keep_ms=1000)
    world.do(command)
    before = state_as_data(reloaded(world.state))
    world.do(command)
    assert state_as_data(world.state) == before
