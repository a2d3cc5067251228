"""Replaces the lost ranges of a restored partition with empty batches, so that consumers can read across them.

A transaction that was open before a gap may have had its marker there. Without one, `read_committed` consumers would get
its aborted records, or drop its producer's later ones. So a gap begins with a new marker for each such transaction. The
outcome comes from the checkpoints that can still be read, and is an abort if they do not show it.
"""

import sys
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto
from functools import partial
from itertools import zip_longest
from typing import NamedTuple

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.kernel.errors import Corrupt
from automq_broker.kernel.ids import ObjectId, Offset, StreamEpoch, StreamId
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

_Transaction = tuple[int, int]
"""A producer id and the first offset of its transaction."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Gap:
    """Consecutive ranges of a stream, the slice that replaces them, and what that costs."""

    ranges: Sequence[RangeRow]
    filler: StreamSlice
    losses: Sequence[Loss]


class _Hole(NamedTuple):
    """The offsets of consecutive lost ranges, with the epoch and the timestamp that their replacement gets."""

    stream_id: StreamId
    start: Offset
    end: Offset
    epoch: StreamEpoch
    time_ms: int

    @classmethod
    def of(cls, lost: Sequence[RangeRow]) -> "_Hole":
        return cls(
            stream_id=lost[0].stream_id,
            start=lost[0].start,
            end=lost[-1].end,
            epoch=lost[-1].stream_epoch,
            time_ms=max(each.max_timestamp for each in lost),
        )


class _Outcome(Enum):
    """What became of a transaction in a gap."""

    OPEN = auto()
    COMMITTED = auto()
    ABORTED = auto()
    UNKNOWN = auto()


class _Checkpoint(NamedTuple):
    """A range's checkpoint, with its open and aborted transactions."""

    data: bytes
    open: set[_Transaction]
    aborted: set[_Transaction]


async def plan_gaps(source: DeadlineBucket, point: State, lost: Iterable[RangeRow]) -> list[Gap]:
    """Return the gaps that cover these ranges of the point, in order. Raises NotFound and Corrupt."""
    starts: defaultdict[StreamId, set[Offset]] = defaultdict(set)
    for each in lost:
        starts[each.stream_id].add(each.start)
    gaps: list[Gap] = []

    async def plan_stream(stream_id: StreamId) -> None:
        gaps.extend(await _stream_gaps(source, point, point.streams[stream_id].row().ranges, starts[stream_id]))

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


async def _stream_gaps(
    source: DeadlineBucket, point: State, ranges: Sequence[RangeRow], lost_starts: Collection[Offset]
) -> list[Gap]:
    """Return a gap for each run of a stream's lost ranges."""
    gaps = []
    before: RangeRow | None = None
    run: list[RangeRow] = []
    for span, following in zip_longest(ranges, ranges[1:]):
        if run or span.start in lost_starts:
            run.append(span)
            if following is not None and following.start in lost_starts:
                continue
            gap = await _gap(source, point, before, run, following)
            if gap is None:
                continue  # the run takes the following range too, which has the markers that did not fit
            gaps.append(gap)
            run = []
        before = span
    return gaps


async def _gap(
    source: DeadlineBucket, point: State, before: RangeRow | None, lost: Sequence[RangeRow], following: RangeRow | None
) -> Gap | None:
    """Return the gap of consecutive lost ranges, or None if it has fewer offsets than markers."""
    hole = _Hole.of(lost)
    producers = ProducerStates(expiration_ms=sys.maxsize, producers_max=sys.maxsize, aborted_from=hole.start)
    outcomes: dict[_Transaction, _Outcome] = {}
    if before is not None and (earlier := await _read(source, before)).data:
        producers.restore(earlier.data, hole.start)
        outcomes = await _outcomes(source, earlier.open, [before, *lost], following)
    markers = _end_transactions(hole, producers, outcomes, is_at_log_end=following is None)
    if len(markers) > hole.end - hole.start:
        return None
    stream = point.streams[hole.stream_id]
    filler = StreamSlice(
        stream_id=hole.stream_id,
        topic_id=stream.topic_id,
        topic=point.stored_topics[stream.topic_id].name,
        partition=stream.partition,
        stream_epoch=hole.epoch,
        batches=[*markers, *_empty_batches(hole, hole.start + len(markers))],
        checkpoint=producers.snapshot(hole.end, hole.start),
    )
    return Gap(ranges=lost, filler=filler, losses=_losses(point, hole, outcomes))


def _end_transactions(
    hole: _Hole, producers: ProducerStates, outcomes: Mapping[_Transaction, _Outcome], *, is_at_log_end: bool
) -> list[Batch]:
    """Return the markers with which a hole begins, and apply them to `producers`."""
    markers: list[Batch] = []
    for (producer_id, _), outcome in outcomes.items():
        if outcome is _Outcome.OPEN or (outcome is _Outcome.UNKNOWN and is_at_log_end):
            continue  # `log_ends` aborts what is open at the log's end
        producer = producers.find(producer_id)
        assert producer is not None
        offset = Offset(hole.start + len(markers))
        marker = Marker(max(producer.coordinator_epoch, 0), is_commit=outcome is _Outcome.COMMITTED)
        data = bytearray(
            encode_marker(marker, producer_id=producer_id, producer_epoch=producer.epoch, now_ms=hole.time_ms)
        )
        stamp(data, offset, hole.epoch)
        producers.end(read_batch_header(data), marker, offset, producer.active_ms)
        markers.append(Batch(offset, offset, 1, hole.time_ms, [data]))
    return markers


def _empty_batches(hole: _Hole, start: int) -> Iterator[Batch]:
    """Yield the batches that cover a hole from `start` on."""
    for first in range(start, hole.end, _BATCH_OFFSETS_MAX):
        count = min(_BATCH_OFFSETS_MAX, hole.end - first)
        data = empty_batch(first, count, hole.epoch, hole.time_ms)
        yield Batch(Offset(first), Offset(first + count - 1), 0, hole.time_ms, [data])


def _losses(point: State, hole: _Hole, outcomes: Mapping[_Transaction, _Outcome]) -> list[Loss]:
    """Return the loss of a hole's own records, and of the earlier ones whose transaction has no known outcome."""
    losses = [loss_of(point, hole.stream_id, hole.start, hole.end)]
    for (_, first_offset), outcome in outcomes.items():
        if outcome is _Outcome.UNKNOWN:
            losses.append(loss_of(point, hole.stream_id, first_offset, hole.start, is_transaction=True))
    return losses


async def _outcomes(
    source: DeadlineBucket, opened: set[_Transaction], ranges: Sequence[RangeRow], following: RangeRow | None
) -> dict[_Transaction, _Outcome]:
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


def _outcome(transaction: _Transaction, inside: Iterable[tuple[bool, _Checkpoint | None]]) -> _Outcome:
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
