"""Scans a partition's log for the commit or abort markers of transactions that its saved producer state omits.

A process that cannot read a partition's last checkpoint continues without it (`engine.producer_state`). Its own
checkpoints then omit the transactions that were open, exactly as if they had committed. That matters once the lost
object is restored. It can only happen at a writer-epoch boundary, where one process continued from another's range, so
records are scanned only there.

Release 0.1.0 uploaded a takeover's records without a boundary. If producer state was lost in such a takeover, its
object may never be compacted until the records up to the marker are deleted. If an interrupted adopter uploaded that
object, or a rescue followed, restoring it can expose aborted records to read_committed consumers.
"""

import asyncio
from collections.abc import Iterator, Mapping, Sequence
from weakref import WeakValueDictionary

from automq_broker.contract.offset_gaps import Gaps, distance
from automq_broker.engine.partition import Partition
from automq_broker.engine.remote.reader import ColdBlock, ColdReader
from automq_broker.kernel.ids import BrokerEpoch, ObjectId, Offset, StreamEpoch, StreamId
from automq_broker.kernel.lru import LruCache
from automq_broker.log.transactions import Aborted
from automq_broker.metadata import offset_gaps
from automq_broker.metadata.rows import RangeRow
from automq_broker.metadata.tables import unpack_object
from automq_broker.object_plans.metadata_views import RangeView
from automq_broker.ports import Metadata, NotFound
from automq_broker.wire import records
from automq_broker.wire.markers import read_marker

_KEPT_MAX = 20_000
"""The limit for cached scan positions: about 5 MB."""
_STEP_BYTES = 1
"""Read one block at a time, because markers usually come first after a leader change."""
_READER = "markers"
_NOT_ABORTED = Offset(-1)


class MarkerScanner:
    """Finds the outcome of transactions that were open at a leader change, by scanning the log for their markers."""

    def __init__(self, *, cold: ColdReader, metadata: Metadata) -> None:
        self._cold = cold
        self._metadata = metadata
        self._lost_at: dict[StreamId, tuple[StreamEpoch, Offset]] = {}
        self._searched_to: LruCache[tuple[StreamId, int], Offset] = LruCache(_KEPT_MAX)
        """Scan positions by first offset.

        SAFETY: an abort marker is read again each time, because the log cleaner may remove it.
        """
        self._scan_locks: WeakValueDictionary[tuple[StreamId, Offset], asyncio.Lock] = WeakValueDictionary()
        """COST: one scan per boundary at a time. Read-ahead would treat each step of a second scan as a seek."""
        self._rewritten: set[ObjectId] = set()
        self._rewritten_max = 0

    def lost(self, partition: Partition) -> None:
        """Record that the partition continues at this leader epoch without its earlier producer state."""
        self._lost_at[partition.stream_id] = partition.stream_epoch, partition.replay_from

    def was_lost_at(self, span: RangeView) -> bool:
        """Whether this process continued without this range's checkpoint."""
        lost = self._lost_at.get(span.stream_id)
        return lost is not None and lost[1] == span.end

    def following(self, span: RangeView) -> RangeRow | None:
        """Return the committed range after this range, if any."""
        return next(iter(self._metadata.state.ranges_from(span.stream_id, span.end, 1)), None)

    def is_epoch_boundary(self, span: RangeView) -> bool:
        """Whether the range ends at a writer-epoch boundary, where open transactions may be missing from later checkpoints."""
        state, following = self._metadata.state, self.following(span)
        if following is None:
            head = state.stream_head(span.stream_id)
            return head is not None and self._lost_at.get(span.stream_id) == (head.epoch, span.end)
        if following.stream_epoch != span.stream_epoch:
            return True
        # With an adopter or controller of an earlier release, a takeover keeps the leader epoch (`takeover_epochs`).
        own, other = (state.object_entries.get(each.object_id) for each in (span, following))
        return own is None or other is None or unpack_object(own).broker_epoch != unpack_object(other).broker_epoch

    def rewrites_last(self, span: RangeView) -> None:
        """Record that this process rewrites a stream's last range. A takeover may add a boundary after it before that
        commits.

        SAFETY: the object counts as this writer's for as long as it is live, because an abandoned commit may still
        arrive.
        """
        self._rewritten.add(span.object_id)
        if len(self._rewritten) > self._rewritten_max:
            live = self._metadata.state.object_entries
            self._rewritten = {each for each in self._rewritten if each in live}
            self._rewritten_max = 2 * len(self._rewritten)

    def boundary_hidden_by(self, first: RangeView, epoch: StreamEpoch, writer: BrokerEpoch) -> RangeRow | None:
        """Return the range before `first` if rewriting `first` as `writer` at `epoch` would hide the boundary between them."""
        state = self._metadata.state
        before = next(iter(state.ranges_from(first.stream_id, first.start - 1, 1)), None)
        if before is None or before.end != first.start or before.stream_epoch != epoch:
            return None
        is_same_writer = unpack_object(state.object_entries[before.object_id]).broker_epoch == writer
        return (
            before
            if (is_same_writer or before.object_id in self._rewritten) and self.is_epoch_boundary(before)
            else None
        )

    async def aborted(self, span: RangeView, firsts: Mapping[int, int]) -> list[Aborted]:
        """Return which of the transactions open at the range's end were aborted. `firsts` has their first offsets by
        producer.

        Raises the errors of a bucket read, and NotFound while the bucket has no marker for one of them.
        """
        if not firsts:
            return []
        async with self._scan_locks.setdefault((span.stream_id, span.end), asyncio.Lock()):
            return await self._search(span, firsts)

    async def _search(self, span: RangeView, firsts: Mapping[int, int]) -> list[Aborted]:
        stream_id, found = span.stream_id, []
        searched_to = {each: self._searched_to.peek((stream_id, first)) for each, first in firsts.items()}
        places = {each: span.end if place is None else place for each, place in searched_to.items()}
        while places := {each: place for each, place in places.items() if place != _NOT_ABORTED}:
            position = min(places.values())
            if not self._cold.holds(stream_id, position):
                oldest = min(places, key=firsts.__getitem__)  # the error is the only place that names the producer
                raise NotFound(f"the transaction of producer {oldest} at offset {firsts[oldest]} has not ended yet")
            pieces, after = await self._step(stream_id, position)
            ends = _ends(pieces, position, list(places), offset_gaps.of_stream(self._metadata.state, stream_id))
            for each, place in list(places.items()):
                places[each] = ends.get(each, max(place, after))
                self._remember(stream_id, firsts[each], places[each])
                if ends.get(each, _NOT_ABORTED) != _NOT_ABORTED:
                    found.append(Aborted(each, firsts[each], places.pop(each)))
            await asyncio.sleep(0)  # COST: otherwise all cached blocks would be scanned without yielding
        return found

    async def _step(self, stream_id: StreamId, position: Offset) -> tuple[list[ColdBlock], Offset]:
        """Return the next block and its end.

        COST: this reads ahead, since a marker may be a whole upload after the boundary.
        """
        pieces = await self._cold.read(stream_id, position, _STEP_BYTES)
        after = Offset(pieces[-1].entry.last_offset + 1)
        self._cold.planner.delivered(_READER, stream_id, position, after, sum(len(piece.block) for piece in pieces))
        return pieces, after

    def _remember(self, stream_id: StreamId, first_offset: int, place: Offset) -> None:
        """Save a scan position, so that a scan makes progress even if it takes longer than a fetch waits."""
        self._searched_to[stream_id, first_offset] = place


def _ends(pieces: Sequence[ColdBlock], start: Offset, producers: Sequence[int], gaps: Gaps) -> dict[int, Offset]:
    """Find each producer's first marker from `start`: its offset for an abort, otherwise _NOT_ABORTED."""
    ends: dict[int, Offset] = {}
    for header, batch in _batches(pieces):
        if header.last_offset < start:
            continue
        if not header.records_count and distance(gaps, header.base_offset, header.last_offset + 1):
            # SAFETY: the marker may have been in this emptied batch, and the next marker be another transaction's. The
            # log cleaner works from the log's start, so aborted records before this batch are gone.
            return dict.fromkeys(producers, _NOT_ABORTED) | ends
        if (marker := read_marker(batch)) is not None:
            ends.setdefault(header.producer_id, _NOT_ABORTED if marker.is_commit else Offset(header.base_offset))
    return ends


def _batches(pieces: Sequence[ColdBlock]) -> Iterator[tuple[records.BatchHeader, memoryview]]:
    for piece in pieces:
        block = memoryview(piece.block)
        for position, header in records.iter_headers(block):
            yield header, block[position : position + header.size_bytes]
