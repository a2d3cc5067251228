"""Builds new cluster metadata from lists of topics, partition logs and S3 objects, to replace lost metadata.

`automq rescue` uses it, because it has objects but no history of records.
"""

from array import array
from collections import Counter
from collections.abc import Iterable, Mapping
from typing import Final
from uuid import UUID

from automq_broker.kernel.ids import StreamId
from automq_broker.metadata import hidden
from automq_broker.metadata.keyspaces import PAIRINGS
from automq_broker.metadata.records import digest, object_added
from automq_broker.metadata.rows import (
    NO_NODE,
    ObjectRow,
    ResourceType,
    StreamRow,
    StreamStatus,
    TopicRow,
    TrashedTopic,
)
from automq_broker.metadata.state import State
from automq_broker.metadata.state_tables import TABLES
from automq_broker.metadata.tables import ObjectEntry, Stream, Topic, pack_object

EPOCH_MARGIN: Final = 1000
"""The gap between a rescued stream's known epoch and its next one. Clients ignore metadata whose epochs decrease."""


def is_across_rescue(earlier_epoch: int, later_epoch: int) -> bool:
    """Whether two epochs of a stream are so far apart that a rescue is assumed to lie between them."""
    return later_epoch - earlier_epoch > EPOCH_MARGIN // 2


def build_state(
    cluster_id: str,
    *,
    topics: Iterable[TopicRow],
    streams: Iterable[StreamRow],
    objects: Iterable[ObjectRow],
    last_epoch: int,
    next_stream_id: int,
    next_object_id: int,
    next_producer_id: int,
    trash: Mapping[UUID, TrashedTopic] | None = None,
    keeps: State | None = None,
) -> State:
    """Build a state with exactly these rows: no nodes, no leases, and every stream CLOSED at its committed end.

    `next_*` must be above every id that any object or client may know, and `last_epoch` above every epoch ever granted.
    `trash` has the entries of those topics that are in the trash, whose rows have their stored names.
    `keeps` is an older state that provides what the rows lack: broker and group configs, and any table other than
    topics, streams, objects, nodes and leases. Check the result with `invariants.findings`.
    """
    state = State(cluster_id)
    state.last_epoch, state.next_stream_id = last_epoch, next_stream_id
    state.next_object_id, state.next_producer_id = next_object_id, next_producer_id
    by_id = {row.stream_id: row for row in streams}
    for topic_id, trashed in (trash or {}).items():
        state.add_to_trash(topic_id, trashed)
    for topic in topics:
        _add_topic(state, topic, by_id)
    if keeps is not None:
        _keep(state, keeps)
        hidden.fit_to_streams(state)
    live = Counter(each.object_id for row in by_id.values() for each in row.ranges)
    for row in objects:
        state.add_object(row.object_id, _entry(row, live[row.object_id]))
    return state


def _keep(state: State, older: State) -> None:
    for name in set(TABLES) - _REBUILT:
        getattr(state, name).update(getattr(older, name))
    for (kind, name), values in older.config_rows.items():
        if kind != ResourceType.TOPIC and (kind, name) != PAIRINGS.resource:  # no process of a pairing is left
            state.config_rows[kind, name] = dict(values)


def _add_topic(state: State, row: TopicRow, streams: Mapping[StreamId, StreamRow]) -> None:
    ids = array("q", [partition.stream_id for partition in row.partitions])
    state.stored_topics[row.topic_id] = Topic(
        row.topic_id, row.name, is_internal=row.is_internal, created_ms=row.created_ms, streams=ids
    )
    if row.topic_id not in state.trash:
        state.add_name(row.name, row.topic_id)
    if row.configs:
        state.config_rows[ResourceType.TOPIC, row.name] = dict(row.configs)
    for partition in row.partitions:
        state.streams[partition.stream_id] = _stream(
            row, partition.index, partition.owner, streams[partition.stream_id]
        )
        state.partition_counts[partition.owner] = state.partition_counts.get(partition.owner, 0) + 1
        state.count_placement(partition.owner, NO_NODE, 1)


def _stream(topic: TopicRow, index: int, owner: int, row: StreamRow) -> Stream:
    if row.status is not StreamStatus.CLOSED:
        raise ValueError(f"stream {row.stream_id} is rebuilt as {row.status.name}: no broker can have it open")
    stream = Stream(row.stream_id, topic.topic_id, index, owner)
    stream.epoch, stream.start_offset, stream.committed_end = row.epoch, row.start_offset, row.committed_end
    for epoch, first in row.opens:
        stream.opens.extend((epoch, first))
    for each in row.ranges:
        stream.ends.append(each.end)
        stream.cells.extend((
            each.object_id, each.stream_epoch, each.start, each.position, each.length, each.records,
            each.max_timestamp, each.checkpoint_position, each.checkpoint_length,
        ))  # fmt: skip
    return stream


def _entry(row: ObjectRow, live_ranges: int) -> bytes:
    """Pack an object with broker epoch 0, which no node has, so that a late retry of its commit is refused."""
    return pack_object(
        ObjectEntry(
            size=row.size,
            created_ms=row.created_ms,
            index_position=row.index_position,
            broker_epoch=0,
            digest=digest(object_added(row, 0)),
            crc=row.crc,
            node_id=row.node_id,
            live_ranges=live_ranges,
            kind=int(row.kind),
        )
    )


_REBUILT: Final = frozenset({
    "nodes", "forgotten", "stored_topics", "topic_ids", "collisions", "streams", "object_entries", "deleting_entries",
    "blocks", "config_rows", "partition_counts", "range_counts", "trash", "trash_ids", "pinned",
})  # fmt: skip
