"""The record types of the metadata log, each of which describes one committed change of the cluster metadata.

They are the only input of `State.replay`.

`serde.record_codec` encodes them, and subscribers receive them in order. A record carries outcomes (epochs, ids,
owners), so replay makes no decisions. Lists of numbers are flat int64 arrays: a commit of a thousand ranges is one
field, not a thousand objects.
"""

import hashlib
from array import array
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import compress, repeat
from typing import Final, TypeVar, cast
from uuid import UUID

from automq_broker.metadata.rows import Endpoint, ObjectRow, RangeRow

R = TypeVar("R")

RANGE_COLUMNS: Final = 10
"""Numbers per range in the array of a commit: stream, stream epoch, start, end, position, length, records, max
timestamp, checkpoint position, checkpoint length."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeRegistered:
    """The metadata record of a broker's registration with a new broker epoch.

    With `loses_wal` it abandons its previous volume, and its streams close next.
    """

    node_id: int
    broker_epoch: int
    wal_epoch_found: int
    loses_wal: bool
    incarnation: UUID
    volume_uuid: UUID
    volume_handle: str
    rack: str
    endpoints: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class WalConfirmed:
    """The metadata record that says that a broker has durably written its current broker epoch into its WAL."""

    node_id: int


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeStatusChanged:
    """The metadata record of a change of a broker's status, such as fenced or stopped, at the same broker epoch."""

    node_id: int
    status: int
    is_clean: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeTakenOver:
    """The metadata record that gives a new broker epoch to the process that recovers a dead broker's WAL.

    That process is the adopter. `takeover` is the request's idempotency key.
    """

    node_id: int
    broker_epoch: int
    takeover: UUID


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeGivenUp:
    """The metadata record that declares a broker's WAL volume lost.

    The node is STOPPED at `broker_epoch` without a volume, and its streams close next.
    """

    node_id: int
    broker_epoch: int


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeForgotten:
    """The metadata record that unregisters a broker.

    Its volumes stay on record.
    """

    node_id: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterStopping:
    """The metadata record that announces a shutdown of the whole cluster, during which brokers keep their partitions.

    It applies to brokers that stop before `until_ms`. 0 cancels this.
    """

    until_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicAdded:
    """The metadata record of a topic's creation.

    Partition i has stream `first_stream_id` + i and is assigned to owners[i].
    """

    first_stream_id: int
    created_ms: int
    is_internal: bool
    topic_id: UUID
    name: str
    owners: "array[int]"


@dataclass(frozen=True, slots=True, kw_only=True)
class PartitionsAdded:
    """The metadata record that adds partitions to a topic.

    They have consecutive stream ids.
    """

    first_stream_id: int
    topic_id: UUID
    owners: "array[int]"


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicRemoved:
    """The metadata record that deletes a topic with its partition logs and configs.

    Objects without live ranges await deletion.
    """

    since_ms: int
    topic_id: UUID


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicTrashed:
    """The metadata record that deletes a topic for clients and frees its name, but keeps its logs and configs.

    A `TopicRemoved` purges it, normally at `purge_ms`.
    """

    deleted_ms: int
    purge_ms: int
    topic_id: UUID


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicRestored:
    """The metadata record that takes a topic out of the trash. The two ids are equal if it gets its old name back."""

    topic_id: UUID
    new_topic_id: UUID
    name: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfigsChanged:
    """The metadata record that sets or deletes configs of a topic, broker or other resource.

    `upserts` alternates names and values.
    """

    resource_type: int
    resource_name: str
    upserts: tuple[str, ...]
    deletes: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class StreamsAssigned:
    """The metadata record that assigns partitions to a broker."""

    node_id: int
    stream_ids: "array[int]"


@dataclass(frozen=True, slots=True, kw_only=True)
class StreamOpened:
    """The metadata record that says that a broker has opened a partition's log for writing at a new leader epoch.

    The records of `epoch` begin at `first_offset`.
    """

    stream_id: int
    epoch: int
    node_id: int
    broker_epoch: int
    first_offset: int


@dataclass(frozen=True, slots=True, kw_only=True)
class CopiedStreamOpened(StreamOpened):
    """The metadata record that opens a partition's log for a leader epoch in which its batches also go to a follower."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StreamClosed:
    """The metadata record that says that a partition's log is completely in S3 and no broker writes to it.

    The stream is closed at its committed end.
    """

    stream_id: int


@dataclass(frozen=True, slots=True, kw_only=True)
class BlockLeased:
    """The metadata record that reserves a range of S3 object ids for one broker process.

    The range is [first, end).
    """

    first: int
    end: int
    node_id: int
    broker_epoch: int
    issued_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class BlockRetired:
    """The metadata record that ends a reservation of S3 object ids, so that uploads with those ids are rejected."""

    first: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectAdded:
    """The metadata record that adds the records of an uploaded S3 object to their partitions' logs.

    Its ranges (flat, RANGE_COLUMNS numbers each) continue their streams.
    """

    object_id: int
    size: int
    crc: int
    node_id: int
    broker_epoch: int
    kind: int
    created_ms: int
    index_position: int
    ranges: "array[int]"


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectReplacing(ObjectAdded):
    """The metadata record that adds a compacted S3 object in place of older objects' data for the same offsets.

    Its ranges replace existing ranges with the same outer bounds.
    """

    since_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class StartAdvanced:
    """The metadata record that advances a partition's log start offset.

    It removes the ranges that are entirely below that offset.
    """

    stream_id: int
    start_offset: int
    since_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ProducerIdsLeased:
    """The metadata record that marks all producer ids below `end` as reserved for brokers."""

    end: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectsForgotten:
    """The metadata record that removes the entries of S3 objects that were deleted from the bucket."""

    object_ids: "array[int]"


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectsUnpinned:
    """The metadata record that lets the last `count` objects of a pinned group await deletion, once its points are gone."""

    first_point: int
    last_point: int
    count: int
    since_ms: int


Record = (
    NodeRegistered
    | WalConfirmed
    | NodeStatusChanged
    | NodeTakenOver
    | TopicAdded
    | PartitionsAdded
    | TopicRemoved
    | ConfigsChanged
    | StreamsAssigned
    | StreamOpened
    | CopiedStreamOpened
    | StreamClosed
    | BlockLeased
    | BlockRetired
    | ObjectAdded
    | ObjectReplacing
    | StartAdvanced
    | ProducerIdsLeased
    | ObjectsForgotten
    | VolumeGivenUp
    | NodeForgotten
    | ClusterStopping
    | TopicTrashed
    | TopicRestored
    | ObjectsUnpinned
)


def join_endpoints(endpoints: tuple[Endpoint, ...]) -> tuple[str, ...]:
    """Flatten endpoints to four strings each, as records and snapshots store them."""
    return tuple(
        part for each in endpoints for part in (each.listener, each.host, str(each.port), each.security_protocol)
    )


def split_endpoints(flat: tuple[str, ...]) -> tuple[Endpoint, ...]:
    """The reverse of `join_endpoints`."""
    return tuple(
        Endpoint(listener=listener, host=host, port=int(port), security_protocol=protocol)
        for listener, host, port, protocol in zip(flat[0::4], flat[1::4], flat[2::4], flat[3::4], strict=True)
    )


def flatten(ranges: tuple[RangeRow, ...]) -> "array[int]":
    """Flatten an object's ranges into an array."""
    flat = array("q")
    for row in ranges:
        flat.extend((
            row.stream_id, row.stream_epoch, row.start, row.end, row.position, row.length, row.records,
            row.max_timestamp, row.checkpoint_position, row.checkpoint_length,
        ))  # fmt: skip
    return flat


def of_kind(records: Sequence[Record], *kinds: type[R]) -> list[R]:
    """Return the records of these classes, in order.

    COST: every subscriber sees each commit in the same loop step, so this runs no Python code for a record.
    """
    return cast("list[R]", list(compress(records, map(isinstance, records, repeat(kinds)))))


def object_added(row: ObjectRow, broker_epoch: int) -> ObjectAdded:
    """Return the record that commits an object."""
    return ObjectAdded(
        object_id=row.object_id,
        size=row.size,
        crc=row.crc,
        node_id=row.node_id,
        broker_epoch=broker_epoch,
        kind=int(row.kind),
        created_ms=row.created_ms,
        index_position=row.index_position,
        ranges=flatten(row.ranges),
    )


def digest(record: ObjectAdded) -> int:
    """Return a 63-bit digest of everything that a repeated commit must match."""
    state = hashlib.blake2b(digest_size=8)
    state.update(repr((record.size, record.crc, record.kind, record.index_position)).encode())
    state.update(record.ranges.tobytes())
    return int.from_bytes(state.digest(), "little") >> 1
