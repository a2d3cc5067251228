"""The log cleaner's record filter: keeps the last value of each key, at its original offset.

This is pure CPU work, done one chunk at a time. A pass first maps each key to its last offset in the dirty range
(`learn`). Then it goes through the log from the start and drops superseded records (`clean`). Batches keep their offset
ranges. Adjacent batches that lost all their records become one empty batch, so that the stream has no gap.

As in Kafka:

- A tombstone stays for `delete.retention.ms`. The first pass that keeps it writes the delete horizon into the batch
  (KIP-534). That pass has removed all older values of the key, so none reappears when the tombstone is removed.
- Records of aborted transactions are removed at once. A marker is removed `delete.retention.ms` after the last record
  of its transaction, because a consumer that read the records earlier may still need the marker.

Unlike in Kafka, an unreadable batch is kept unchanged. So are all later tombstones, which may be for a key in that
batch.

Source: Cleaner, MemoryRecords.filterTo (Kafka).
"""

from bisect import bisect_left
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import Offset
from automq_broker.object_plans.key_map import DELTA_MAX, KeyMap, bytes_for
from automq_broker.objects.block_copy import batches_of_blocks
from automq_broker.objects.object_types import Batch, Buffer, IndexEntry, is_later_span
from automq_broker.wire import batches, records
from automq_broker.wire.batches import BatchHeader
from automq_broker.wire.markers import read_marker
from automq_broker.wire.record_filter import COPIED_END, KeyedRecord, filter_batch, scan

Aborted = tuple[int, int, int]
"""An aborted transaction: producer id, first offset and marker offset."""

_OFFSETS_IN_BATCH_MAX = 1 << 31
NO_HORIZON = 1 << 52
"""A delete horizon that means never.

Timestamps are deltas to the horizon, and below this value they stay exact in clients that use doubles.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Rules:
    """The settings for one log compaction pass, such as how long tombstones and abort markers are kept.

    Abort markers at or after `aborts_kept_from` are kept.
    """

    now_ms: int
    delete_retention_ms: int
    aborts_kept_from: int
    unfold_bytes_max: int
    block_bytes: int
    block_span_ms: int = 0
    doubt_ms: int = 0
    """By how much `now_ms` may be ahead. A horizon must have passed by that much more."""
    start_offset: int = 0
    """Records below this offset have expired or were deleted, and are not rewritten."""
    erasure_end: int = 0
    """An erasure waits for the tombstones below this offset. A lowered `delete_retention_ms` also applies to them."""
    has_copied_offsets: bool = False
    """True for a coordinator's log, whose plain copies (`wire.record_filter.COPIED`) supersede nothing."""
    keeps_last: bool = False
    """Whether the last record also stays in a pass without dirty records; see `Cleaning._is_last`."""


class Piece(NamedTuple):
    """Consecutive blocks of records from one S3 object, as input for the log cleaner.

    It has their index entries, and the bytes from `position` on.
    """

    entries: Sequence[IndexEntry]
    data: Buffer
    position: int


class FilterState(NamedTuple):
    """What the log cleaner remembers between chunks of a log: unfinished transactions, an unreadable batch, tombstones."""

    with_records: frozenset[int] = frozenset()
    """Producers whose current transaction still has records in the log."""
    is_blind: bool = False
    """Whether an earlier batch was unreadable."""
    horizon_ms: int = NO_HORIZON
    """The earliest time after which another pass can remove one of the tombstones that were kept."""
    has_tombstones: bool = False
    unerased_until_ms: int = 0
    """The latest horizon of the tombstones below `Rules.erasure_end` that were kept, or 0."""
    ends_in_unerased: bool = False
    """Whether such a tombstone stays because it is the last record."""


class Block(NamedTuple):
    """The offsets and size of one block of record batches that the log cleaner has written.

    Like Batch, but its data is the next `length` bytes of the output buffer.
    """

    first_offset: Offset
    last_offset: Offset
    records: int
    max_timestamp: int
    length: int


class CleanedChunk(NamedTuple):
    """The record batches that remain after the log cleaner has filtered one chunk of a partition's log.

    `blocks` is empty if nothing changed. `markers` has the offsets of removed markers.
    """

    blocks: list[Block]
    data: Buffer
    trail: FilterState
    markers: list[int]

    def batches(self, piece: Piece) -> list[Batch]:
        """Return the batches for the new object. `piece` is the input that this result was made from."""
        if not self.blocks:
            return batches_of_blocks(piece.entries, piece.data, piece.position)
        found, start, view = [], 0, memoryview(self.data)
        for first, last, count, newest, length in self.blocks:
            found.append(Batch(first, last, count, newest, (view[start : start + length],)))
            start += length
        return found


class Cleaning:
    """Compacts a partition's log by key, keeping the last record of each key.

    Each pass covers one stream: call `begin`, then `learn` and `clean` for each chunk.
    """

    def __init__(self) -> None:
        self._rules: Rules
        self._keys = KeyMap(0, 0)
        self._dirty = range(0)
        self._end = 0
        """The key map covers the dirty range up to this offset."""

    def begin(self, dirty: range, keys: int, map_bytes_max: int, rules: Rules) -> None:
        """Start a pass over the `dirty` offsets, which hold at most `keys` keys."""
        self._rules, self._dirty, self._end = rules, dirty, dirty.start
        self._new_map(dirty.start, min(map_bytes_max, bytes_for(keys)))

    def _new_map(self, base: int, size_bytes: int) -> None:
        del self._keys  # COST: never keep two maps in memory
        self._keys = KeyMap(base, size_bytes)

    def learn(self, piece: Piece, aborted: Iterable[Aborted]) -> int:
        """Add the next chunk of the dirty range to the key map, and return the offset up to which the map is complete.

        That is the chunk's end, unless the map is full or the dirty range ends earlier. Raises Corrupt.
        """
        undone = _AbortedTransactions(aborted)
        for header, batch in _batches(piece):
            if header.last_offset < self._end:  # an interrupted pass may leave one empty batch across the dirty start
                continue
            if header.base_offset >= self._dirty.stop:
                break  # SAFETY: since the pass was planned, a merge may have appended records of open transactions
            if header.records_count and not header.is_control and not undone.has(header):
                latest = self._latest(header, batch)
                if not self._ensure_capacity(header, len(latest)):
                    return self._end
                for key, delta in latest.items():
                    self._keys.put(key, header.base_offset + delta)
            self._end = header.last_offset + 1
        return self._end

    def _latest(self, header: BatchHeader, batch: memoryview) -> dict[bytes, int]:
        """Return the last offset delta of each key in a batch; nothing if the batch is unreadable."""
        try:
            body, found = self._scan(header, batch)
        except ClientFault:
            return {}
        if self._rules.has_copied_offsets and not header.is_transactional and COPIED_END in body:
            found = [each for each in found if not body.endswith(COPIED_END, each.start, each.end)]
        return {key: offset_delta for key, offset_delta, _, _, _, _ in found if key is not None}

    def _scan(self, header: BatchHeader, batch: memoryview) -> tuple[bytes, list[KeyedRecord]]:
        _, body = records.decompress_batch(batch, limit_bytes=self._rules.unfold_bytes_max)
        whole = bytes(body)
        return whole, scan(header, whole)

    def _ensure_capacity(self, header: BatchHeader, keys: int) -> bool:
        count, capacity = self._keys.count, self._keys.capacity
        if count + keys <= capacity and header.last_offset - self._keys.base <= DELTA_MAX:
            return True
        if count:
            return False
        # A pass must make progress, even if one batch exceeds the memory limit.
        self._new_map(header.base_offset, bytes_for(max(keys, capacity)))
        return True

    def clean(
        self, piece: Piece, aborted: Iterable[Aborted], trail: FilterState, is_before_epoch_boundary: bool = False
    ) -> CleanedChunk:
        """Filter the next chunk, going from the log's start, once the key map is built. Records beyond the map are kept.

        SAFETY: before a writer-epoch boundary, aborted records are removed from the whole dirty range. A rewritten
        range may lose that boundary, which is the readers' only way to find an abort that is missing from the
        checkpoint (`engine.txn_index.marker_scan`). Raises Corrupt.
        """
        undone, output = _AbortedTransactions(aborted), _OutputBuilder(self._rules, trail)
        with_records, is_blind = set(trail.with_records), trail.is_blind
        ahead = self._dirty if is_before_epoch_boundary else range(0)
        markers = []
        for header, batch in _batches(piece):
            if header.base_offset >= self._end and not (header.base_offset in ahead and undone.has(header)):
                output.keep(header, batch)
            elif header.is_control:
                if self._marker(header, batch, header.producer_id in with_records, output):
                    markers.append(header.base_offset)
                with_records.discard(header.producer_id)
            elif not header.records_count or header.last_offset < self._rules.start_offset or undone.has(header):
                output.empty(header, batch)
            else:
                try:
                    is_left = self._data(header, batch, is_blind, output)
                except ClientFault:
                    output.keep(header, batch)
                    is_left = is_blind = True
                if is_left and header.is_transactional:
                    with_records.add(header.producer_id)
        return output.result(output.trail._replace(with_records=frozenset(with_records), is_blind=is_blind), markers)

    def _data(self, header: BatchHeader, batch: memoryview, is_blind: bool, output: "_OutputBuilder") -> bool:
        """Filter a data batch, and return whether any record is left. Raises ClientFault if the batch is unreadable."""
        body, found = self._scan(header, batch)
        last = self._keys.last
        keeps_tombstones = is_blind or not self._has_expired(header)
        final = found[-1] if found and self._is_last(header) else None
        has_removable = has_final = False
        kept = []
        for record in found:
            key, offset_delta, _, has_value, _, _ = record
            if key is None or last(key) > header.base_offset + offset_delta:
                continue
            if not has_value:
                if not keeps_tombstones and record is not final:
                    continue
                has_removable, has_final = has_removable or record is not final, record is final
            kept.append(record)
        if not kept and final is not None:
            kept = [final]  # no record has a key
        is_dated = (has_removable or has_final) and not is_blind and self._needs_horizon(header)
        if has_removable or has_final:
            horizon_ms = self._horizon_ms if is_dated else header.delete_horizon_ms
            output.note_tombstones(
                header, horizon_ms or NO_HORIZON, is_blind=is_blind, is_final=has_final, has_others=has_removable
            )
        if not kept:
            output.empty(header, batch)
        elif is_dated or len(kept) < len(found):
            output.put(filter_batch(header, body, kept, self._horizon_ms if is_dated else None))
        else:
            output.keep(header, batch)
        return bool(kept)

    def _needs_horizon(self, header: BatchHeader) -> bool:
        """Whether a batch with tombstones gets this pass's delete horizon."""
        if (horizon_ms := header.delete_horizon_ms) is None:
            # For a tombstone below the dirty range, this pass cannot know that all older values are gone.
            return header.base_offset in self._dirty
        return header.base_offset < self._rules.erasure_end and horizon_ms > self._horizon_ms

    def _marker(self, header: BatchHeader, batch: memoryview, has_records: bool, output: "_OutputBuilder") -> bool:
        """Filter a transaction marker, and return whether it was removed."""
        marker = read_marker(batch)
        if (
            marker is None
            or has_records
            or (not marker.is_commit and header.base_offset >= self._rules.aborts_kept_from)
        ):
            output.keep(header, batch)
            return False
        if header.delete_horizon_ms is None:
            output.put(filter_batch(header, *self._scan(header, batch), self._horizon_ms))
            return False
        if not self._has_expired(header) or self._is_last(header):
            output.keep(header, batch)
            return False
        output.empty(header, batch)
        return True

    def _has_expired(self, header: BatchHeader) -> bool:
        """Whether the batch's tombstones, or its marker, may be removed."""
        horizon_ms = header.delete_horizon_ms
        return horizon_ms is not None and self._rules.now_ms - self._rules.doubt_ms > horizon_ms

    def _is_last(self, header: BatchHeader) -> bool:
        """Whether the batch ends the cleaned part of the log. Its last record stays, also if that is a tombstone.

        The log must not end in an empty batch: kafka-go starts over after a response with nothing else.
        """
        is_kept = self._rules.keeps_last or header.base_offset in self._dirty
        return is_kept and header.last_offset + 1 == self._dirty.stop

    @property
    def _horizon_ms(self) -> int:
        return min(self._rules.now_ms + self._rules.delete_retention_ms, NO_HORIZON)


def _batches(piece: Piece) -> Iterable[tuple[BatchHeader, memoryview]]:
    for block in batches_of_blocks(piece.entries, piece.data, piece.position):
        (view,) = block.segments
        for position, header in records.iter_headers(view):
            yield header, memoryview(view)[position : position + header.size_bytes]


class _AbortedTransactions:
    """Tells the log cleaner whether a batch belongs to an aborted transaction.

    It covers the transactions that overlap one chunk.
    """

    def __init__(self, aborted: Iterable[Aborted]) -> None:
        self._by_producer: dict[int, list[tuple[int, int]]] = {}
        for producer_id, first_offset, marker_offset in sorted(aborted):
            self._by_producer.setdefault(producer_id, []).append((first_offset, marker_offset))

    def has(self, header: BatchHeader) -> bool:
        """Whether the batch belongs to an aborted transaction."""
        if not header.is_transactional:
            return False
        spans = self._by_producer.get(header.producer_id, ())
        index = bisect_left(spans, (header.base_offset + 1,))  # a producer's transactions do not overlap
        return index > 0 and header.base_offset < spans[index - 1][1]


class _OutputBuilder:
    """Collects the batches that the log cleaner keeps, and groups them into blocks for a new S3 object."""

    def __init__(self, rules: Rules, trail: FilterState) -> None:
        self._rules = rules
        self._parts: list[Buffer] = []
        self._blocks: list[Block] = []
        self._gap: list[tuple[BatchHeader, memoryview]] = []
        """The first and last of a run of empty batches with one leader epoch. The run becomes a single empty batch."""
        self._is_changed = False
        self.trail = trail

    def note_tombstones(
        self, header: BatchHeader, horizon_ms: int, *, is_blind: bool, is_final: bool, has_others: bool
    ) -> None:
        """Record a batch whose tombstones stay. `is_final` means that one of them ends the log, beside any others."""
        trail, is_awaited = self.trail, header.base_offset < self._rules.erasure_end
        self.trail = trail._replace(
            has_tombstones=True,
            horizon_ms=min(trail.horizon_ms, horizon_ms if has_others and not is_blind else NO_HORIZON),
            unerased_until_ms=max(trail.unerased_until_ms, horizon_ms if has_others and is_awaited else 0),
            ends_in_unerased=is_final and is_awaited,
        )

    def keep(self, header: BatchHeader, batch: Buffer) -> None:
        """Add an unchanged batch."""
        self._close_gap()
        self._add(header, batch)

    def put(self, batch: bytearray) -> None:
        """Add a batch that replaces one with more records."""
        self._is_changed = True
        self.keep(records.read_batch_header(batch), batch)

    def empty(self, header: BatchHeader, batch: memoryview) -> None:
        """Add a batch that has no records left. It may already have been empty."""
        if self._gap:
            first = self._gap[0][0]
            is_other = first.partition_leader_epoch != header.partition_leader_epoch
            if is_other or header.last_offset - first.base_offset >= _OFFSETS_IN_BATCH_MAX:
                self._close_gap()
        self._is_changed = self._is_changed or bool(self._gap) or header.records_count > 0
        self._gap[1:] = [(header, batch)]

    def _close_gap(self) -> None:
        if not self._gap:
            return
        (first, batch), (last, _) = self._gap[0], self._gap[-1]
        self._gap = []
        if first is last and not first.records_count:
            self._add(first, batch)
            return
        count = last.last_offset + 1 - first.base_offset
        header = batches.empty_batch(first.base_offset, count, first.partition_leader_epoch, records.NO_TIMESTAMP)
        self._add(records.read_batch_header(header), header)

    def _add(self, header: BatchHeader, batch: Buffer) -> None:
        self._parts.append(batch)
        made = Block(
            Offset(header.base_offset),
            Offset(header.last_offset),
            header.records_count,
            header.max_timestamp,
            len(batch),
        )
        if self._blocks and self._fits(self._blocks[-1], made):
            last = self._blocks.pop()
            made = Block(
                last.first_offset,
                made.last_offset,
                last.records + made.records,
                max(last.max_timestamp, made.max_timestamp),
                last.length + made.length,
            )
        self._blocks.append(made)

    def _fits(self, block: Block, more: Block) -> bool:
        is_later = is_later_span(block.max_timestamp, more.max_timestamp, self._rules.block_span_ms)
        return not is_later and block.length + more.length <= self._rules.block_bytes

    def result(self, trail: FilterState, markers: list[int]) -> CleanedChunk:
        """Return the result for all added batches."""
        self._close_gap()
        if not self._is_changed:
            return CleanedChunk([], b"", trail, markers)
        return CleanedChunk(self._blocks, memoryview(b"".join(self._parts)), trail, markers)
