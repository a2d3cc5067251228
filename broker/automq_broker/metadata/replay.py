"""Applies the metadata log's records to the in-memory cluster metadata, with one function per record type.

The functions never refuse, and read only the state.
"""

from array import array
from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import replace
from operator import attrgetter
from typing import Any, Final
from uuid import UUID

from automq_broker.kernel.ids import BrokerEpoch, NodeId, ObjectId
from automq_broker.metadata.keyspaces import POINTS, Point
from automq_broker.metadata.records import (
    RANGE_COLUMNS,
    BlockLeased,
    BlockRetired,
    ClusterStopping,
    ConfigsChanged,
    CopiedStreamOpened,
    NodeForgotten,
    NodeRegistered,
    NodeStatusChanged,
    NodeTakenOver,
    ObjectAdded,
    ObjectReplacing,
    ObjectsForgotten,
    ObjectsUnpinned,
    PartitionsAdded,
    ProducerIdsLeased,
    Record,
    StartAdvanced,
    StreamClosed,
    StreamOpened,
    StreamsAssigned,
    TopicAdded,
    TopicRemoved,
    TopicRestored,
    TopicTrashed,
    VolumeGivenUp,
    WalConfirmed,
    digest,
    split_endpoints,
)
from automq_broker.metadata.rows import (
    NO_NODE,
    NO_VOLUME,
    BlockRow,
    NodeRow,
    NodeStatus,
    ResourceType,
    TrashedTopic,
    Volume,
    collision_key,
    trash_name,
)
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import CELLS, ObjectEntry, PinnedObjects, Stream, Topic, pack_object, unpack_object

_UNPINNED: Final = ObjectEntry(
    size=0, created_ms=0, index_position=0, broker_epoch=0, digest=0, crc=0, node_id=NO_NODE, live_ranges=0, kind=0
)
"""The entry of an object that was pinned. Only its size is still known."""


def _node_registered(state: StateTables, record: NodeRegistered) -> None:
    node_id, epoch = NodeId(record.node_id), BrokerEpoch(record.broker_epoch)
    volume = Volume(uuid=record.volume_uuid, handle=record.volume_handle)
    before = state.nodes.get(node_id) or state.forgotten.pop(node_id, None)
    is_same_volume = before is not None and before.volume == volume
    refused = before.refused_volumes if before else ()
    if record.loses_wal and before is not None:
        refused = (*refused, before.volume)
    state.nodes[node_id] = NodeRow(
        node_id=node_id,
        status=NodeStatus.RECOVERING,
        broker_epoch=epoch,
        confirmed_epoch=before.confirmed_epoch if before and is_same_volume else BrokerEpoch(record.wal_epoch_found),
        granted_epochs=(*before.granted_epochs, epoch) if before and is_same_volume else (epoch,),
        incarnation=record.incarnation,
        incarnation_epoch=epoch,
        volume=volume,
        refused_volumes=refused,
        rack=record.rack,
        endpoints=split_endpoints(record.endpoints),
    )
    state.last_epoch = max(state.last_epoch, record.broker_epoch)
    state.stops_until_ms = 0


def _node_forgotten(state: StateTables, record: NodeForgotten) -> None:
    state.forgotten[NodeId(record.node_id)] = state.nodes.pop(NodeId(record.node_id))


def _cluster_stopping(state: StateTables, record: ClusterStopping) -> None:
    state.stops_until_ms = record.until_ms


def _wal_confirmed(state: StateTables, record: WalConfirmed) -> None:
    node = state.nodes[NodeId(record.node_id)]
    state.nodes[node.node_id] = replace(node, confirmed_epoch=node.broker_epoch, granted_epochs=())


def _node_status_changed(state: StateTables, record: NodeStatusChanged) -> None:
    node = state.nodes[NodeId(record.node_id)]
    state.nodes[node.node_id] = replace(node, status=NodeStatus(record.status), is_clean=record.is_clean)


def _node_taken_over(state: StateTables, record: NodeTakenOver) -> None:
    node = state.nodes[NodeId(record.node_id)]
    epoch = BrokerEpoch(record.broker_epoch)
    state.nodes[node.node_id] = replace(
        node,
        status=NodeStatus.RESCUING,
        broker_epoch=epoch,
        granted_epochs=(*node.granted_epochs, epoch),
        takeover=record.takeover,
        is_clean=False,
    )
    state.last_epoch = max(state.last_epoch, record.broker_epoch)


def _volume_given_up(state: StateTables, record: VolumeGivenUp) -> None:
    node = state.nodes[NodeId(record.node_id)]
    epoch = BrokerEpoch(record.broker_epoch)
    state.nodes[node.node_id] = replace(
        node,
        status=NodeStatus.STOPPED,
        broker_epoch=epoch,
        confirmed_epoch=BrokerEpoch(0),
        granted_epochs=(epoch,),
        volume=NO_VOLUME,
        refused_volumes=(*node.refused_volumes, node.volume),
        is_clean=False,
    )
    state.last_epoch = max(state.last_epoch, record.broker_epoch)


def _topic_added(state: StateTables, record: TopicAdded) -> None:
    state.stored_topics[record.topic_id] = Topic(
        record.topic_id, record.name, is_internal=record.is_internal, created_ms=record.created_ms, streams=array("q")
    )
    state.add_name(record.name, record.topic_id)
    _add_streams(state, record.topic_id, record.first_stream_id, record.owners)


def _partitions_added(state: StateTables, record: PartitionsAdded) -> None:
    _add_streams(state, record.topic_id, record.first_stream_id, record.owners)


def _add_streams(state: StateTables, topic_id: UUID, first_stream_id: int, owners: "array[int]") -> None:
    topic = state.stored_topics.own(topic_id)
    for stream_id, owner in enumerate(owners, first_stream_id):
        state.streams[stream_id] = Stream(stream_id, topic.topic_id, len(topic.streams), owner)
        topic.streams.append(stream_id)
    for owner, count in Counter(owners).items():
        state.partition_counts[owner] = state.partition_counts.get(owner, 0) + count
        state.count_placement(owner, NO_NODE, count)
    state.prefix_counts.add(topic, len(owners))
    state.next_stream_id = first_stream_id + len(owners)
    state.topic_rows.pop(topic_id, None)


def _topic_removed(state: StateTables, record: TopicRemoved) -> None:
    topic = state.stored_topics[record.topic_id]
    used: Counter[int] = Counter()
    for stream_id in topic.streams:
        stream = state.streams[stream_id]
        used.update(stream.cells[::CELLS])
        state.partition_counts[stream.assigned] -= 1
        state.count_placement(stream.assigned, stream.owner, -1)
        del state.streams[stream_id]
    _release(state, used, record.since_ms)
    del state.stored_topics[record.topic_id]
    if record.topic_id in state.trash:
        _remove_from_trash(state, record.topic_id)
    else:
        _remove_name(state, topic)
    state.config_rows.pop((ResourceType.TOPIC, topic.name), None)
    state.topic_rows.pop(record.topic_id, None)


def _topic_trashed(state: StateTables, record: TopicTrashed) -> None:
    topic = state.stored_topics.own(record.topic_id)
    _remove_name(state, topic)
    trashed = TrashedTopic(name=topic.name, deleted_ms=record.deleted_ms, purge_ms=record.purge_ms)
    state.add_to_trash(record.topic_id, trashed)
    _rename(state, topic, trash_name(topic.name, record.topic_id))


def _topic_restored(state: StateTables, record: TopicRestored) -> None:
    topic = state.stored_topics.own(record.topic_id)
    _remove_from_trash(state, record.topic_id)
    _rename(state, topic, record.name)
    state.add_name(record.name, record.new_topic_id)
    state.prefix_counts.add(topic, len(topic.streams))
    if record.new_topic_id != record.topic_id:
        del state.stored_topics[record.topic_id]
        topic.topic_id = record.new_topic_id
        state.stored_topics[record.new_topic_id] = topic
        for stream_id in topic.streams:
            state.streams.own(stream_id).topic_id = record.new_topic_id


def _rename(state: StateTables, topic: Topic, name: str) -> None:
    """Change a topic's stored name, and move its configs to that name."""
    if (configs := state.config_rows.pop((ResourceType.TOPIC, topic.name), None)) is not None:
        state.config_rows[ResourceType.TOPIC, name] = configs
    topic.name = name
    state.trashed_or_restored += len(topic.streams)
    state.topic_rows.pop(topic.topic_id, None)


def _remove_name(state: StateTables, topic: Topic) -> None:
    del state.topic_ids[topic.name]
    state.prefix_counts.add(topic, -len(topic.streams))
    if (key := collision_key(topic.name)) is not None:
        del state.collisions[key]


def _remove_from_trash(state: StateTables, topic_id: UUID) -> None:
    name = state.trash.pop(topic_id).name
    ids = state.trash_ids.pop(name)
    if len(ids) > 1:
        place = ids.index(topic_id)
        state.trash_ids[name] = ids[:place] + ids[place + 1 :]


def _configs_changed(state: StateTables, record: ConfigsChanged) -> None:
    key = (record.resource_type, record.resource_name)
    configs = dict(state.config_rows.get(key, {}))
    for name in record.deletes:
        configs.pop(name, None)
    configs.update(zip(record.upserts[::2], record.upserts[1::2], strict=True))
    if configs:
        state.config_rows[key] = configs
    else:
        state.config_rows.pop(key, None)
    if record.resource_type == ResourceType.TOPIC:
        state.topic_rows.pop(state.topic_ids[record.resource_name], None)


def _streams_assigned(state: StateTables, record: StreamsAssigned) -> None:
    counts = state.partition_counts
    before = []
    for stream in map(state.streams.own, record.stream_ids):
        before.append((stream.assigned, stream.owner))
        stream.assigned = record.node_id
        state.topic_rows.pop(stream.topic_id, None)
    for (assigned, owner), count in Counter(before).items():  # COST: thousands of streams have only a few placements
        counts[assigned] -= count
        counts[record.node_id] = counts.get(record.node_id, 0) + count
        state.count_placement(assigned, owner, -count)
        state.count_placement(record.node_id, owner, count)


def _stream_opened(state: StateTables, record: StreamOpened) -> None:
    stream = state.streams.own(record.stream_id)
    stream.epoch = record.epoch
    stream.is_open = True
    stream.is_copied = isinstance(record, CopiedStreamOpened)
    state.count_placement(stream.assigned, stream.owner, -1)
    stream.owner = record.node_id
    state.count_placement(stream.assigned, stream.owner, 1)
    stream.opener_epoch = record.broker_epoch
    opens = stream.opens
    while opens and opens[-1] >= record.first_offset:  # those epochs hold no record
        del opens[-2:]
    opens.extend((record.epoch, record.first_offset))


def _stream_closed(state: StateTables, record: StreamClosed) -> None:
    stream = state.streams.own(record.stream_id)
    stream.is_open = stream.is_copied = False
    state.count_placement(stream.assigned, stream.owner, -1)
    stream.owner = NO_NODE
    state.count_placement(stream.assigned, stream.owner, 1)


def _block_leased(state: StateTables, record: BlockLeased) -> None:
    state.blocks[record.first] = BlockRow(
        first=ObjectId(record.first),
        end=ObjectId(record.end),
        node_id=NodeId(record.node_id),
        broker_epoch=BrokerEpoch(record.broker_epoch),
        issued_ms=record.issued_ms,
    )
    state.next_object_id = record.end


def _block_retired(state: StateTables, record: BlockRetired) -> None:
    del state.blocks[record.first]


def _object_added(state: StateTables, record: ObjectAdded) -> None:
    _add_object(state, record)
    ranges = record.ranges
    for at in range(0, len(ranges), RANGE_COLUMNS):
        stream = state.streams.own(ranges[at])
        stream.ends.append(ranges[at + 3])
        stream.cells.extend(_cells(record.object_id, ranges, at))
        stream.committed_end = ranges[at + 3]


def _add_object(state: StateTables, record: ObjectAdded) -> None:
    entry = ObjectEntry(
        size=record.size,
        created_ms=record.created_ms,
        index_position=record.index_position,
        broker_epoch=record.broker_epoch,
        digest=digest(record),
        crc=record.crc,
        node_id=record.node_id,
        live_ranges=len(record.ranges) // RANGE_COLUMNS,
        kind=record.kind,
    )
    state.add_object(record.object_id, pack_object(entry))


def _cells(object_id: int, ranges: "array[int]", at: int) -> "array[int]":
    """Convert a commit's range columns to a stream's: object, epoch, start, position and the remaining columns."""
    cells = array("q", (object_id, ranges[at + 1], ranges[at + 2]))
    cells.extend(ranges[at + 4 : at + RANGE_COLUMNS])
    return cells


def _object_replacing(state: StateTables, record: ObjectReplacing) -> None:
    _add_object(state, record)
    released: Counter[int] = Counter()
    ranges = record.ranges
    for at in range(0, len(ranges), RANGE_COLUMNS):
        stream = state.streams.own(ranges[at])
        first = bisect_right(stream.ends, ranges[at + 2])
        last = bisect_left(stream.ends, ranges[at + 3]) + 1
        released.update(stream.cells[first * CELLS : last * CELLS : CELLS])
        stream.cells[first * CELLS : last * CELLS] = _cells(record.object_id, ranges, at)
        stream.ends[first:last] = array("q", (ranges[at + 3],))
    _release(state, released, record.since_ms)


def _release(state: StateTables, released: "Counter[int]", since_ms: int) -> None:
    """Subtract released ranges from their objects, and pin objects without live ranges or mark them for deletion."""
    points: list[Point] | None = None
    for object_id, count in released.items():
        entry = unpack_object(state.object_entries[object_id])
        state.range_counts[entry.node_id] -= count
        left = entry.live_ranges - count
        packed = pack_object(entry._replace(live_ranges=left))
        if left:
            state.object_entries[object_id] = packed
            continue
        del state.object_entries[object_id]
        if points is None:
            points = sorted(POINTS.read(state).values(), key=attrgetter("number"))
        if not (points and _pin(state, points, object_id, entry.size)):
            state.deleting_entries[object_id] = (since_ms, packed)


def _pin(state: StateTables, points: list[Point], object_id: int, size: int) -> bool:
    """Pin an object that was live until now, and return True, unless no point contains it.

    A point that contains it is followed only by points that contain it, so the search never misses one.
    """
    first = bisect_left(points, True, key=lambda point: point.may_contain(object_id))
    if first == len(points):
        return False
    key = points[first].number, points[-1].number
    if key not in state.pinned:
        state.pinned[key] = PinnedObjects()
    state.pinned.own(key).add((object_id,), (size,))
    return True


def _objects_unpinned(state: StateTables, record: ObjectsUnpinned) -> None:
    key = record.first_point, record.last_point
    group = state.pinned.own(key)
    for object_id, size in group.take(record.count):
        state.deleting_entries[object_id] = (record.since_ms, pack_object(_UNPINNED._replace(size=size)))
    if not group.ids:
        del state.pinned[key]


def _start_advanced(state: StateTables, record: StartAdvanced) -> None:
    stream = state.streams.own(record.stream_id)
    stream.start_offset = record.start_offset
    gone = bisect_right(stream.ends, record.start_offset)
    _release(state, Counter(stream.drop_front(gone)), record.since_ms)
    opens = stream.opens
    while len(opens) > 2 and opens[3] <= record.start_offset:  # the epoch at the start is the first that matters
        del opens[:2]


def _producer_ids_leased(state: StateTables, record: ProducerIdsLeased) -> None:
    state.next_producer_id = record.end


def _objects_forgotten(state: StateTables, record: ObjectsForgotten) -> None:
    _drop(state, record.object_ids)


def _drop(state: StateTables, object_ids: Iterable[int]) -> None:
    for object_id in object_ids:
        state.deleting_entries.pop(object_id, None)


_APPLY: Final[dict[type, Callable[[StateTables, Any], None]]] = {
    NodeRegistered: _node_registered,
    WalConfirmed: _wal_confirmed,
    NodeStatusChanged: _node_status_changed,
    NodeTakenOver: _node_taken_over,
    TopicAdded: _topic_added,
    PartitionsAdded: _partitions_added,
    TopicRemoved: _topic_removed,
    TopicTrashed: _topic_trashed,
    TopicRestored: _topic_restored,
    ConfigsChanged: _configs_changed,
    StreamsAssigned: _streams_assigned,
    StreamOpened: _stream_opened,
    CopiedStreamOpened: _stream_opened,
    StreamClosed: _stream_closed,
    BlockLeased: _block_leased,
    BlockRetired: _block_retired,
    ObjectAdded: _object_added,
    ObjectReplacing: _object_replacing,
    StartAdvanced: _start_advanced,
    ProducerIdsLeased: _producer_ids_leased,
    ObjectsForgotten: _objects_forgotten,
    ObjectsUnpinned: _objects_unpinned,
    VolumeGivenUp: _volume_given_up,
    NodeForgotten: _node_forgotten,
    ClusterStopping: _cluster_stopping,
}


def apply(state: StateTables, record: Record) -> None:
    """Apply one record to the state."""
    _APPLY[type(record)](state, record)
