"""The controller's rules for the S3 objects that hold records: reserving ids, and adding, replacing and removing them."""

from array import array
from bisect import bisect_left
from collections import Counter
from typing import Final

from automq_broker.kernel.errors import ClientFault, NotMine, Refused
from automq_broker.kernel.ids import Offset, StreamId
from automq_broker.metadata.commands import (
    AllocateObjectIds,
    AllocateProducerIds,
    CommitObject,
    CommitRefused,
    Committed,
    ForgetObjects,
    IdBlock,
    ReplaceObjects,
    RetireBlock,
)
from automq_broker.metadata.control import nodes
from automq_broker.metadata.decision import Decision
from automq_broker.metadata.records import (
    BlockLeased,
    BlockRetired,
    ObjectAdded,
    ObjectReplacing,
    ObjectsForgotten,
    ProducerIdsLeased,
    Record,
    digest,
    object_added,
)
from automq_broker.metadata.rows import OFFSET_MAX, ObjectRow, RangeRow
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import CELLS, unpack_object
from automq_broker.wire.codes import ErrorCode

BLOCK_COUNT_MAX: Final = 1_000_000
"""The maximum number of ids in one lease. A larger request is a bug of the sender."""


def lease_object_ids(state: StateTables, command: AllocateObjectIds) -> Decision[IdBlock]:
    """Lease the next `count` object ids to this broker process."""
    node = nodes.acting_node(state, command.node_id, command.broker_epoch)
    _check_count(command.count)
    first = state.next_object_id
    record = BlockLeased(
        first=first,
        end=first + command.count,
        node_id=node.node_id,
        broker_epoch=node.broker_epoch,
        issued_ms=command.now_ms,
    )
    return Decision((record,), IdBlock(first=first, end=first + command.count))


def lease_producer_ids(state: StateTables, command: AllocateProducerIds) -> Decision[IdBlock]:
    """Lease the next `count` producer ids."""
    nodes.acting_node(state, command.node_id, command.broker_epoch)
    _check_count(command.count)
    first = state.next_producer_id
    end = first + command.count
    return Decision((ProducerIdsLeased(end=end),), IdBlock(first=first, end=end))


def commit(state: StateTables, command: CommitObject, *, owner: int | None = None) -> Decision[Committed]:
    """Append the object's ranges to all its streams, or refuse the whole object.

    The streams must be open at the sender, or at `owner` in a follower's takeover.
    """
    node = nodes.acting_node(state, command.node_id, command.broker_epoch)
    row = command.object
    check_shape(row)
    record = object_added(row, node.broker_epoch)
    if (known := known_content(state, record)) is not None:
        if not known:
            raise _refusal(state, command, f"object {row.object_id} was committed with other content")
        return Decision((), Committed(ends={each.stream_id: _end(state, each.stream_id) for each in row.ranges}))
    if not _is_leased(state, row.object_id, command):
        raise _refusal(state, command, f"object id {row.object_id} is retired or was never leased to this incarnation")
    ends: dict[StreamId, Offset] = {}
    for each in row.ranges:
        stream = state.streams.get(each.stream_id)
        if (
            stream is None
            or not stream.is_open
            or stream.owner != (node.node_id if owner is None else owner)
            or stream.epoch != each.stream_epoch
            or ends.get(each.stream_id, stream.committed_end) != each.start
        ):
            raise _refusal(state, command, f"object {row.object_id} does not continue stream {each.stream_id}")
        ends[each.stream_id] = each.end
    return Decision((record,), Committed(ends=ends))


def _refusal(state: StateTables, command: CommitObject, message: str) -> CommitRefused:
    ends: dict[StreamId, Offset] = {}
    gone: list[StreamId] = []
    for stream_id in dict.fromkeys(each.stream_id for each in command.object.ranges):
        stream = state.streams.get(stream_id)
        if stream is not None and stream.is_open and stream.owner == command.node_id:
            ends[stream_id] = Offset(stream.committed_end)
        else:
            ends[stream_id] = OFFSET_MAX
            gone.append(stream_id)
    return CommitRefused(message, ends, tuple(gone))


def replace(state: StateTables, command: ReplaceObjects) -> Decision[None]:
    """Replace live objects with new ones, which must cover exactly the live ranges of the old objects."""
    node = nodes.acting_node(state, command.node_id, command.broker_epoch)
    records: list[Record] = []
    known = 0
    for row in command.added:
        check_shape(row)
        plain = object_added(row, node.broker_epoch)
        already = known_content(state, plain)
        if already is False:
            raise NotMine(f"object {row.object_id} was committed with other content")
        known += already is True
        records.append(_replacing(plain, command.now_ms))
    if known and known == len(command.added):
        return Decision((), None)
    for row in command.added:
        if not _is_leased(state, row.object_id, command):
            raise NotMine(f"object id {row.object_id} is retired or was never leased to this incarnation")
    _check_cover(state, command)
    return Decision(tuple(records), None)


def _check_cover(state: StateTables, command: ReplaceObjects) -> None:
    if len({row.object_id for row in command.added}) != len(command.added):
        raise ClientFault(ErrorCode.INVALID_REQUEST, "an object is added twice")
    covered: Counter[int] = Counter()
    seen: set[tuple[int, int]] = set()
    removed = set(command.removed)
    for row in command.added:
        for each in row.ranges:
            for index, object_id in _replaced(state, each):
                if object_id not in removed or (each.stream_id, index) in seen:
                    raise NotMine(f"offsets of stream {each.stream_id} are no longer in the objects to be replaced")
                seen.add((each.stream_id, index))
                covered[object_id] += 1
    for object_id in command.removed:
        packed = state.object_entries.get(object_id)
        if packed is None or unpack_object(packed).live_ranges != covered[object_id]:
            raise NotMine(f"object {object_id} is not live with the ranges that are to be replaced")


def _replaced(state: StateTables, each: RangeRow) -> "list[tuple[int, int]]":
    """Return (index, object id) of the ranges that `each` replaces. Its bounds must match their bounds."""
    stream = state.streams.get(each.stream_id)
    if stream is None:
        raise NotMine(f"stream {each.stream_id} is deleted")
    last = bisect_left(stream.ends, each.end)
    first = bisect_left(stream.ends, each.start + 1)
    if last >= len(stream.ends) or stream.ends[last] != each.end or stream.cells[first * CELLS + 2] != each.start:
        raise NotMine(f"stream {each.stream_id} has no ranges that span exactly [{each.start}, {each.end})")
    epochs = stream.cells[first * CELLS + 1 : (last + 1) * CELLS : CELLS]
    if not epochs[0] <= each.stream_epoch <= epochs[-1]:
        raise NotMine(f"stream {each.stream_id} has epochs {epochs[0]} to {epochs[-1]} there, not {each.stream_epoch}")
    objects = stream.cells[first * CELLS : (last + 1) * CELLS : CELLS]
    return list(enumerate(objects, first))


def retire(state: StateTables, command: RetireBlock) -> Decision[None]:
    """Remove a lease. Ids without a lease are refused, so no row needs to remain."""
    return Decision((BlockRetired(first=command.first),) if command.first in state.blocks else (), None)


def forget(state: StateTables, command: ForgetObjects) -> Decision[None]:
    """Remove objects whose data was deleted. Unknown ids are ignored."""
    live = [object_id for object_id in command.object_ids if object_id in state.object_entries]
    if live:
        raise Refused(f"objects {live[:10]} are live: their data must not be deleted")
    known = [object_id for object_id in command.object_ids if object_id in state.deleting_entries]
    return Decision((ObjectsForgotten(object_ids=array("q", known)),) if known else (), None)


def known_content(state: StateTables, record: ObjectAdded) -> bool | None:
    """Return None for a new id, else whether this broker process committed it with the same content."""
    packed = state.object_entries.get(record.object_id)
    if packed is None:
        deleting = state.deleting_entries.get(record.object_id)
        if deleting is None:
            return None
        packed = deleting[1]
    entry = unpack_object(packed)
    return entry.digest == digest(record) and entry.broker_epoch == record.broker_epoch


def _is_leased(state: StateTables, object_id: int, command: CommitObject | ReplaceObjects) -> bool:
    block = state.find_block(object_id)
    return block is not None and block.node_id == command.node_id and block.broker_epoch == command.broker_epoch


def check_shape(row: ObjectRow) -> None:
    """Raise ClientFault unless the object has ranges, and they lie inside it."""
    for each in row.ranges:
        inside = each.position >= 0 and each.length >= 0 and each.position + each.length <= row.size
        if not (0 <= each.start < each.end and inside):
            raise ClientFault(ErrorCode.INVALID_REQUEST, f"object {row.object_id} has an impossible range: {each}")
    if not row.ranges:
        raise ClientFault(ErrorCode.INVALID_REQUEST, f"object {row.object_id} has no ranges")


def _check_count(count: int) -> None:
    if not 0 < count <= BLOCK_COUNT_MAX:
        raise ClientFault(ErrorCode.INVALID_REQUEST, f"a block has 1 to {BLOCK_COUNT_MAX} ids, not {count}")


def _end(state: StateTables, stream_id: StreamId) -> Offset:
    stream = state.streams.get(stream_id)
    return OFFSET_MAX if stream is None else Offset(stream.committed_end)


def _replacing(plain: ObjectAdded, since_ms: int) -> ObjectReplacing:
    return ObjectReplacing(
        object_id=plain.object_id,
        size=plain.size,
        crc=plain.crc,
        node_id=plain.node_id,
        broker_epoch=plain.broker_epoch,
        kind=plain.kind,
        created_ms=plain.created_ms,
        index_position=plain.index_position,
        ranges=plain.ranges,
        since_ms=since_ms,
    )
