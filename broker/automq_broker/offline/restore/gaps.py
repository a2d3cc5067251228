"""Replaces the lost ranges of a restored partition with empty batches, so that consumers can read across them.

A transaction that was open before a gap may have had its marker there. Without one, `read_committed` consumers would get
its aborted records, or drop its producer's later ones. So a gap begins with a new marker for each such transaction. The
outcome comes from the checkpoints that can still be read, and is an abort if they do not show it.
"""

import sys
from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import partial
from typing import NamedTuple

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.kernel.errors import Corrupt
from automq_broker.kernel.ids import ObjectId, Offset, StreamId
from automq_broker.log import checkpoint
from automq_broker.log.producers import ProducerStates
from automq_broker.metadata.rows import ObjectRow, RangeRow
from automq_broker.metadata.state import State
from automq_broker.objects.encoder import Batch, ObjectHeader, StreamSlice, encode_object
from automq_broker.objects.keys import data_key
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.offline.damage import Loss, loss_of
from automq_broker.offline.restore.storage import for_each, put_object
from automq_broker.offline.survey import READS_AT_ONCE
from automq_broker.ports import Buffer, NotFound
from automq_broker.wire.batches import empty_batch, read_batch_header, stamp
from automq_broker.wire.markers import Marker, encode_marker

_GAPS_PER_OBJECT = 500
_BATCH_OFFSETS_MAX = 1 << 30


@dataclass(frozen=True, slots=True, kw_only=True)
class Gap:
    """Consecutive ranges of a stream, the slice that replaces them, and what that costs."""

    ranges: Sequence[RangeRow]
    filler: StreamSlice
    losses: Sequence[Loss]


class _Outcome(Enum):
    """What became of a transaction in a gap."""

    OPEN = auto()
    COMMITTED = auto()
    ABORTED = auto()
    UNKNOWN = auto()


class _Checkpoint(NamedTuple):
    """A range's checkpoint, with its open and aborted transactions as producer id and first offset."""

    data: bytes
    open: set[tuple[int, int]]
    aborted: set[tuple[int, int]]


async def plan_gaps(source: DeadlineBucket, point: State, lost: Iterable[RangeRow]) -> list[Gap]:
    """Return the gaps that cover these ranges of the point, in order. Raises NotFound and Corrupt."""
    starts: defaultdict[StreamId, set[Offset]] = defaultdict(set)
    for each in lost:
        starts[each.stream_id].add(each.start)
    gaps: list[Gap] = []

    async def plan_stream(stream_id: StreamId) -> None:
        ranges, first = point.streams[stream_id].row().ranges, None
        for index, each in enumerate(ranges):
            if first is None and each.start in starts[stream_id]:
                first = index
            following = ranges[index + 1] if index + 1 < len(ranges) else None
            if first is None or (following is not None and following.start in starts[stream_id]):
                continue
            before = ranges[first - 1] if first else None
            # A gap that is too short for its markers takes the following range too, which has the missing ones.
            if (gap := await _gap(source, point, before, ranges[first : index + 1], following)) is not None:
                gaps.append(gap)
                first = None

    await for_each(starts, plan_stream, READS_AT_ONCE)
    return sorted(gaps, key=lambda gap: (gap.filler.stream_id, gap.ranges[0].start))


async def fill(
    target: DeadlineBucket, objects: Collection[ObjectRow], gaps: Sequence[Gap], header: ObjectHeader
) -> tuple[list[ObjectRow], list[ObjectRow]]:
    """Store the fillers, with ids from that of `header` on. Return `objects` without the gaps' ranges, and the new rows."""
    replaced = {(each.stream_id, each.start) for gap in gaps for each in gap.ranges}
    kept = [
        replace(row, ranges=ranges)
        for row in objects
        if (ranges := tuple(each for each in row.ranges if (each.stream_id, each.start) not in replaced))
    ]
    fillers: list[ObjectRow] = []
    for first in range(0, len(gaps), _GAPS_PER_OBJECT):
        own = replace(header, object_id=ObjectId(header.object_id + len(fillers)))
        slices = [gap.filler for gap in gaps[first : first + _GAPS_PER_OBJECT]]
        fillers.append(await put_object(target, own, encode_object(own, slices)))
    return kept, fillers


async def _gap(
    source: DeadlineBucket, point: State, before: RangeRow | None, lost: Sequence[RangeRow], following: RangeRow | None
) -> Gap | None:
    """Return the gap of consecutive lost ranges, or None if it has fewer offsets than markers."""
    stream_id, epoch, start, end = lost[0].stream_id, lost[-1].stream_epoch, lost[0].start, lost[-1].end
    time_ms = max(each.max_timestamp for each in lost)
    producers = ProducerStates(expiration_ms=sys.maxsize, producers_max=sys.maxsize, aborted_from=start)
    outcomes: dict[tuple[int, int], _Outcome] = {}
    if before is not None and (earlier := await _read(source, before)).data:
        producers.restore(earlier.data, start)
        outcomes = await _outcomes(source, earlier.open, [before, *lost], following)
    losses, batches = [loss_of(point, stream_id, start, end)], list[Batch]()
    for (producer_id, first_offset), outcome in outcomes.items():
        if outcome is _Outcome.UNKNOWN:
            losses.append(loss_of(point, stream_id, first_offset, start, is_transaction=True))
        if outcome is _Outcome.OPEN or (outcome is _Outcome.UNKNOWN and following is None):
            continue  # `log_ends` aborts what is open at the log's end
        producer, offset = producers.find(producer_id), Offset(start + len(batches))
        assert producer is not None
        marker = Marker(max(producer.coordinator_epoch, 0), is_commit=outcome is _Outcome.COMMITTED)
        data = bytearray(encode_marker(marker, producer_id=producer_id, producer_epoch=producer.epoch, now_ms=time_ms))
        stamp(data, offset, epoch)
        producers.end(read_batch_header(data), marker, offset, producer.active_ms)
        batches.append(Batch(offset, offset, 1, time_ms, [data]))
    if len(batches) > end - start:
        return None
    for first in range(start + len(batches), end, _BATCH_OFFSETS_MAX):
        count = min(_BATCH_OFFSETS_MAX, end - first)
        empty = empty_batch(first, count, epoch, time_ms)
        batches.append(Batch(Offset(first), Offset(first + count - 1), 0, time_ms, [empty]))
    stream = point.streams[stream_id]
    filler = StreamSlice(
        stream_id=stream_id,
        topic_id=stream.topic_id,
        topic=point.stored_topics[stream.topic_id].name,
        partition=stream.partition,
        stream_epoch=epoch,
        batches=batches,
        checkpoint=producers.snapshot(end, start),
    )
    return Gap(ranges=lost, filler=filler, losses=losses)


async def _outcomes(
    source: DeadlineBucket, opened: set[tuple[int, int]], ranges: Sequence[RangeRow], following: RangeRow | None
) -> dict[tuple[int, int], _Outcome]:
    """Return the outcomes of the transactions that are open after `ranges[0]`, in the order of their new markers.

    SAFETY: consumers apply a marker to every transaction of its producer that began before it. So a producer whose next
    transaction begins early in the gap gets an early marker.
    """
    if not opened:
        return {}
    inside = [(each.stream_epoch == ranges[0].stream_epoch, await _read_if_intact(source, each)) for each in ranges[1:]]
    later = _Checkpoint(b"", set(), set()) if following is None else await _read(source, following)
    continued = later.open | later.aborted
    next_first = dict(sorted(continued - opened, reverse=True))
    in_order = sorted(opened, key=lambda each: (next_first.get(each[0], sys.maxsize), each))
    return {each: _Outcome.OPEN if each in continued else _outcome(each, inside) for each in in_order}


def _outcome(transaction: tuple[int, int], inside: Iterable[tuple[bool, _Checkpoint | None]]) -> _Outcome:
    """Follow a transaction through the lost ranges' checkpoints. Each comes with whether the leader was still the same.

    SAFETY: a checkpoint omits a committed transaction, but so does one of a leader that started without producer state.
    """
    is_open = True
    for is_same_leader, found in inside:
        if found is not None and transaction in found.aborted:
            return _Outcome.ABORTED
        if found is not None and transaction not in found.open:
            return _Outcome.COMMITTED if is_open and is_same_leader else _Outcome.UNKNOWN
        is_open = found is not None
    return _Outcome.OPEN if is_open else _Outcome.UNKNOWN


async def _read(source: DeadlineBucket, span: RangeRow) -> _Checkpoint:
    """Read a range's checkpoint. It has its own CRC, so the object's index is not needed."""

    def decoded(data: Buffer) -> _Checkpoint:
        if checkpoint.decode(data)[0] != span.end:
            raise Corrupt(f"stream {span.stream_id}: the checkpoint at offset {span.end} is that of another offset")
        _, aborted, firsts = checkpoint.decode_transactions(data)
        return _Checkpoint(
            bytes(data), set(firsts.items()), {(each.producer_id, each.first_offset) for each in aborted}
        )

    if not span.checkpoint_length:
        return _Checkpoint(b"", set(), set())
    start = span.checkpoint_position
    return await read_intact(
        partial(source.get_data, data_key(span.object_id), start, start + span.checkpoint_length), decoded
    )


async def _read_if_intact(source: DeadlineBucket, span: RangeRow) -> _Checkpoint | None:
    try:
        return await _read(source, span)
    except (NotFound, Corrupt):
        return None
