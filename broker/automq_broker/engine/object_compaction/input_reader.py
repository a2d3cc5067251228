"""Reads the S3 objects that are being merged or split, with few concurrent ranged GETs and bounded memory.

Sequential GETs would be limited by latency: with 1000 partitions, a 64 MiB output comes from 190 objects.
"""

import asyncio
import contextlib
from bisect import bisect_right
from collections.abc import AsyncIterator, Awaitable, Callable, Container, Iterable, Iterator, Mapping, Sequence
from functools import partial
from typing import TypeVar

from automq_broker.bucket_client.checksum_retry import MismatchTracker, read_intact
from automq_broker.concurrency.gather import gather_or_cancel
from automq_broker.concurrency.time_slicer import Priority, TimeSlicer, run_sliced
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.data_store import DataStore
from automq_broker.engine.object_compaction.compacted_topics import CompactedTopics
from automq_broker.engine.object_compaction.output_groups import Index, OutputGroup, groups_of
from automq_broker.engine.object_compaction.txn_boundaries import TxnBoundaries
from automq_broker.engine.remote.reader import ColdReader
from automq_broker.engine.txn_index.index import AbortedTransactions, has_transactions, once_each
from automq_broker.kernel.errors import AutomqError, Corrupt, NotMine, Refused
from automq_broker.kernel.ids import BrokerEpoch, ObjectId, Offset, StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.log.checkpoint import decode_aborted, decode_compacted, encode, rewrite_checkpoint
from automq_broker.log.transactions import Aborted
from automq_broker.metadata.rows import ObjectRow
from automq_broker.object_plans.metadata_views import RangeView
from automq_broker.object_plans.object_compaction import (
    CopiedBlocks,
    PlannedObject,
    PlannedRead,
    PlannedSlice,
    plan_checkpoint_reads,
    plan_copies,
    plan_reads,
    sent_length,
)
from automq_broker.objects import keys
from automq_broker.objects.block_copy import batch_to_copy, batches_of_blocks, suits_worker
from automq_broker.objects.encoder import Batch, IndexEntry, decode_index
from automq_broker.objects.object_types import SliceIndex
from automq_broker.ports import BucketDenied, BucketUnavailable, Buffer, Metadata, NotFound, Workers

T = TypeVar("T")

_NOTES_OF_CACHE = 4
_NOTES_MAX = 50_000
"""Limit on the index entries that groups keep: a quarter of the index cache, and at most this, since they are not packed.
"""

_READ_ATTEMPTS = 8
"""Failed reads, with backoff and while the store is up, after which an object counts as unreadable."""

_INDEX_S = 10.0
"""Time after which a slow index read leads to a check of whether the object is unreadable."""

HEDGED_BYTES_MAX = 1 << 20
"""Larger requests are not hedged: no client waits for them, and each copy would use memory outside the budget."""

_FRESH_BYTES_MIN = 32 << 20
"""malloc maps fresh pages for a read of this size. Smaller reads reuse the pages that the previous group has freed.

COST: making room for those too would delay acks by 10 ms for each group, because trimming the heap locks it.
"""

READ_TIMEOUT_S = 60.0
"""Timeout for reads that would retry forever. One object may stay unreadable, and other partitions are waiting."""


class UnreadableObjects(AutomqError):
    """Raised when S3 objects that are to be rewritten are missing, corrupt or unreadable.

    `objects` has the reason for each.
    """

    def __init__(self, objects: Mapping[ObjectId, str]) -> None:
        super().__init__("; ".join(objects.values()))
        self.objects = objects


class InputData:
    """The bytes that were read from existing S3 objects to build a group of new ones, by object and position."""

    def __init__(
        self, bodies: Mapping[PlannedRead, Buffer], indexes: Mapping[ObjectId, Index], copied: CopiedBlocks
    ) -> None:
        self._indexes = indexes
        self._copied = copied
        self._found: dict[ObjectId, list[tuple[PlannedRead, Buffer]]] = {}
        for read in sorted(bodies, key=lambda read: read.position):
            self._found.setdefault(read.object_id, []).append((read, bodies[read]))

    def entries(self, piece: RangeView) -> list[IndexEntry]:
        """Return the index entries of the piece's blocks that were read."""
        entries = _within(piece, self._indexes[piece.object_id][piece.stream_id])
        return entries[: len(entries) - len(self._copied.get((piece.object_id, piece.position), ()))]

    def to_copy(self, piece: RangeView) -> list[Batch]:
        """Return the piece's remaining blocks, which the store copies."""
        entries = self._copied.get((piece.object_id, piece.position), ())
        return [batch_to_copy(piece.object_id, entry) for entry in entries]

    def around(self, piece: RangeView) -> tuple[Buffer, int]:
        """Return a buffer that contains what was read of the piece, and the buffer's position in its object."""
        found = self._around(piece.object_id, piece.position, sent_length(piece, self._copied))
        assert found is not None, f"no read was planned for {piece}"
        return found

    def checkpoint(self, piece: RangeView) -> Buffer | None:
        """Return the piece's checkpoint, or None if it was not read."""
        found = self._around(piece.object_id, piece.checkpoint_position, piece.checkpoint_length)
        if found is None or not piece.checkpoint_length:
            return None
        body, position = found
        start = piece.checkpoint_position - position
        return memoryview(body)[start : start + piece.checkpoint_length]

    def _around(self, object_id: ObjectId, position: int, length: int) -> tuple[Buffer, int] | None:
        """Find the read that covers a range; reads never overlap.

        COST: an object may have thousands, one per checkpoint.
        """
        found = self._found.get(object_id, ())
        before = bisect_right(found, position, key=lambda each: each[0].position)
        if not before:
            return None
        read, body = found[before - 1]
        return (body, read.position) if position + length <= read.position + read.length else None


class InputReader:
    """Reads the records, indexes and producer state in the S3 objects that are being rewritten.

    Raises NotMine if an input has expired, or Unreadable.
    """

    def __init__(
        self,
        *,
        store: DataStore,
        metadata: Metadata,
        cold: ColdReader,
        aborted: AbortedTransactions,
        compacted: CompactedTopics,
        make_room: Callable[[int], None],
        workers: Workers,
        config: EngineConfig,
    ) -> None:
        self._store = store
        self._metadata = metadata
        self._cold = cold
        self._aborted = aborted
        self._compacted = compacted
        self._make_room = make_room
        self._workers = workers
        self._config = config
        self._limits = config.compaction
        self._permits = asyncio.Semaphore(config.compaction_concurrency)

    def groups(self, outputs: Iterable[PlannedObject]) -> AsyncIterator[OutputGroup]:
        """Group adjacent outputs to be read together, up to the size of the largest allowed output."""
        return groups_of(
            outputs,
            bytes_max=self._limits.object_bytes_max,
            entries_max=min(self._config.index_cache_entries // _NOTES_OF_CACHE, _NOTES_MAX),
            block_bytes=self._config.block_size_bytes,
        )

    def txn_boundaries(self) -> TxnBoundaries:
        """Return a helper that adjusts a plan so that `checkpoint` accepts it."""
        return TxnBoundaries(self._aborted)

    async def copied_blocks(self, group: OutputGroup, outputs: Iterable[PlannedObject]) -> CopiedBlocks:
        """Return the blocks that the store can copy for these outputs of a group."""
        copied: dict[tuple[ObjectId, int], Sequence[IndexEntry]] = {}
        part_bytes_min = self._limits.part_bytes_min
        for output in outputs:
            large = (one for one in output.slices if one.length >= part_bytes_min)
            if any(piece.length >= part_bytes_min for one in large for piece in one.pieces):
                blocks_of = InputData({}, await self._indexes(group), {}).entries
                starts = await run_sliced(self._start_offsets(output), Priority.HIGH)
                copied |= await self._workers.run(plan_copies, output, blocks_of, starts.__getitem__, part_bytes_min)
        return copied

    def _start_offsets(self, output: PlannedObject) -> Steps[dict[StreamId, Offset]]:
        starts = {}
        for one in output.slices:
            starts[one.stream_id] = self._cold.start_offset(one.stream_id)
            yield 3
        return starts

    async def pieces(self, group: OutputGroup, copied: CopiedBlocks) -> InputData:
        """Read the input data of a group into memory, except for the `copied` blocks."""
        streams = {one.stream_id for output in group.outputs for one in output.slices}
        needs_all_checkpoints = has_transactions(self._metadata.state) or bool(
            await run_sliced(self._compacted.among(streams), Priority.HIGH)
        )
        reads = await self._workers.run(self._planned, group.outputs, copied, needs_all_checkpoints)
        self._make_room(sum(read.length for read in reads if read.length >= _FRESH_BYTES_MIN))
        lost: dict[ObjectId, str] = {}
        bodies: dict[PlannedRead, Buffer] = {}
        try:
            await gather_or_cancel(
                [asyncio.create_task(self._get(read, bodies, lost), name=f"get {read.object_id}") for read in reads]
            )
            if lost:
                raise UnreadableObjects(lost)
            return InputData(bodies, await self._indexes(group), copied)
        finally:
            bodies.clear()  # COST: an error would keep this frame alive until the next garbage collection

    def _planned(
        self, outputs: Sequence[PlannedObject], copied: CopiedBlocks, needs_all_checkpoints: bool
    ) -> list[PlannedRead]:
        """Plan the GETs for these outputs. COST: runs in a worker, since 100 000 small pieces take half a second."""
        gap = self._limits.gap_bytes_max
        reads = plan_reads(outputs, gap_bytes_max=gap, bytes_max=self._limits.object_bytes_max, copied=copied)
        return reads + plan_checkpoint_reads(
            outputs, of_all_pieces=needs_all_checkpoints, gap_bytes_max=gap if needs_all_checkpoints else 0
        )

    async def _indexes(self, group: OutputGroup) -> Mapping[ObjectId, Index]:
        """Return the index entries of the group's streams, for each input.

        COST: goes input by input. Stream by stream, each piece would need a GET once the indexes exceed the cache.
        """
        wanted, found = group.notes.wanted, group.notes.found
        for object_id in group.inputs:
            if object_id not in found:
                found[object_id] = await self._from_index(object_id, partial(self._index_of, wanted[object_id]))
                await asyncio.sleep(0)
        return found

    async def _index_of(self, streams: Iterable[StreamId], row: ObjectRow) -> Index:
        index, slicer = {}, TimeSlicer(priority=Priority.HIGH)
        for each in streams:
            index[each] = await self._cold.entries(row, each)
            await slicer.spend(5)
        return index

    async def batches(self, piece: RangeView, pieces: InputData) -> list[Batch]:
        """Return the blocks of a piece that were read, with their CRCs verified."""
        entries = pieces.entries(piece)
        return await self.intact(piece.object_id, entries, *pieces.around(piece)) if entries else []

    async def intact(
        self, object_id: ObjectId, entries: Sequence[IndexEntry], data: Buffer, position: int
    ) -> list[Batch]:
        """Like `batches_of_blocks`, but read each corrupt block again by itself: on a bad link, a large read is never
        intact.
        """
        if suits_worker(sum(entry.length for entry in entries), len(entries)):
            with contextlib.suppress(Corrupt):
                return await self._workers.run(batches_of_blocks, entries, data, position)
        batches: list[Batch] = []
        with self.blaming(object_id):
            for entry in entries:
                try:
                    batches += batches_of_blocks([entry], data, position)
                except Corrupt:
                    batches += await self._block(object_id, entry)
        return batches

    async def _block(self, object_id: ObjectId, entry: IndexEntry) -> list[Batch]:
        return await read_intact(
            lambda: self._read_range(keys.data_key(object_id), entry.position, entry.position + entry.length),
            lambda data: batches_of_blocks([entry], data, entry.position),
        )

    async def entries(self, piece: RangeView) -> list[IndexEntry]:
        """Return the index entries of a piece's blocks."""
        entries = await self._from_index(piece.object_id, lambda row: self._cold.entries(row, piece.stream_id))
        return _within(piece, entries)

    async def streams(self, object_id: ObjectId) -> list[StreamId]:
        """Return the streams in an object's index."""
        return await self._from_index(object_id, self._cold.streams)

    async def _from_index(self, object_id: ObjectId, read: Callable[[ObjectRow], Awaitable[T]]) -> T:
        """Query an object's index, but detect an unreadable one.

        The index cache retries forever, which would block all plans.
        """
        with self.blaming(object_id):
            while True:
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(_INDEX_S):
                        return await read(self._row(object_id))
                row = self._row(object_id)
                # Read the index itself: a store that keeps objects in chunks may have lost only the last chunk.
                await self._read_range(keys.data_key(object_id), row.index_position, row.size)

    async def checkpoint_of(self, piece: RangeView) -> Buffer:
        """Return the producer checkpoint of one range."""
        return await self.get(
            PlannedRead(object_id=piece.object_id, position=piece.checkpoint_position, length=piece.checkpoint_length)
        )

    async def checkpoint(self, pieces: Sequence[RangeView], read: InputData) -> bytes:
        """Return the checkpoint of the merged pieces: the last piece's producer state, and the aborted transactions of all."""
        earlier = [(piece, data) for piece in pieces[:-1] if (data := read.checkpoint(piece)) is not None]
        last, forgotten = pieces[-1], await self._forgotten(pieces)
        return await self.joined_checkpoint(last, earlier, forgotten=forgotten, at_hand=read.checkpoint(last))

    async def _forgotten(self, pieces: Sequence[RangeView]) -> list[Aborted]:
        """Return the aborted transactions that no checkpoint lists, and that the merged checkpoint must therefore list.

        SAFETY: readers find them by epoch boundaries. The merge removes the boundaries between the pieces, and also the
        one after the last piece unless a new leader epoch marks it.
        """
        if not has_transactions(self._metadata.state):
            return []
        last, found = pieces[-1], []
        following = self._aborted.forgotten.following(last)
        if following is None:
            self._aborted.forgotten.rewrites_last(last)
        for piece in pieces[:-1] if following is None or following.stream_epoch != last.stream_epoch else pieces:
            with self.blaming(piece.object_id):
                found += await self._forgotten_at(piece)
                if any(each.marker_offset >= last.end for each in found):
                    # A checkpoint lists only aborts whose markers are in its range: the log cleaner removes both
                    # together.
                    raise NotFound(
                        "a transaction that is missing from its checkpoint ends in an object outside this merge"
                    )
        return found

    async def check_boundary_before(self, planned: PlannedSlice, writer: BrokerEpoch) -> None:
        """Raise Unreadable if rewriting this slice would hide a transaction in the range before it.

        SAFETY: a takeover boundary shows only as a change of writer. It disappears if both of its sides get this
        writer.
        """
        if not has_transactions(self._metadata.state):
            return
        first = planned.pieces[0]
        if (before := self._aborted.forgotten.boundary_hidden_by(first, planned.stream_epoch, writer)) is not None:
            with self.blaming(first.object_id):
                if await self._forgotten_at(before):
                    raise NotFound(
                        "the previous object is outside this merge and has a transaction that is missing from "
                        "its checkpoint"
                    )

    async def _forgotten_at(self, piece: RangeView) -> list[Aborted]:
        """Return the unlisted aborts at a piece's end. After a timeout, wait out any outage and resume the search once."""
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(READ_TIMEOUT_S / 2):
                    return await self._aborted.forgotten_at(piece, piece.end)
            await self._store.wait_until_up()
            async with asyncio.timeout(READ_TIMEOUT_S / 2):
                return await self._aborted.forgotten_at(piece, piece.end)
        except TimeoutError:
            raise BucketUnavailable("the end of a transaction in this object cannot be read now") from None
        except NotFound as gone:
            if self._cold.holds(piece.stream_id, Offset(piece.end - 1)):
                raise
            raise NotMine(f"records of stream {piece.stream_id} were deleted meanwhile") from gone

    async def joined_checkpoint(
        self,
        last: RangeView,
        earlier: Iterable[tuple[RangeView, Buffer]],
        *,
        compacted_to: int = 0,
        without: Container[int] = (),
        forgotten: Iterable[Aborted] = (),
        at_hand: Buffer | None = None,
    ) -> bytes:
        """Build the checkpoint of a merged range from that of its `last` piece and those of the `earlier` pieces.

        For `compacted_to` see `log.checkpoint`. `without` holds the offsets of removed markers. `forgotten` holds
        aborts that no checkpoint lists. `at_hand` is the checkpoint of `last`, if it was already read.
        """
        aborted = list(forgotten)
        for piece, checkpoint in earlier:
            with self.blaming(piece.object_id):
                try:
                    its_aborted, its_mark = _inherited(checkpoint)
                except (Corrupt, Refused):
                    its_aborted, its_mark = _inherited(await self._stored_checkpoint(piece.object_id, piece))
            aborted += its_aborted
            compacted_to = max(compacted_to, its_mark)
        with self.blaming(last.object_id):
            data = await self._stored_checkpoint(last.object_id, last, at_hand) if last.checkpoint_length else b""
            if not (aborted or compacted_to or without):
                return data
            data = data or encode(last.end, {})
            aborted += decode_aborted(data)[1]
            left = [each for each in once_each(aborted) if each.marker_offset not in without]
            return rewrite_checkpoint(data, left, max(compacted_to, decode_compacted(data)))

    async def _stored_checkpoint(
        self, object_id: ObjectId, piece: RangeView | SliceIndex, at_hand: Buffer | None = None
    ) -> bytes:
        """Return a checkpoint exactly as stored. Corruption in transit would be copied, and the intact original deleted."""
        key, start, damage = keys.data_key(object_id), piece.checkpoint_position, MismatchTracker()
        while True:
            data, at_hand = bytes(at_hand or await self._read_range(key, start, start + piece.checkpoint_length)), None
            try:
                decode_compacted(data)
            except (Corrupt, Refused) as error:
                if not damage.is_stored(data):
                    continue
                # SAFETY: a corrupt copy would block read_committed consumers in the whole merged range, yet pass
                # verify.
                if isinstance(error, Corrupt) and has_transactions(self._metadata.state):
                    raise
            return data

    async def check(self, object_id: ObjectId) -> None:
        """Read the whole object, one block at a time, and verify its checksums."""
        row, key = self._row(object_id), keys.data_key(object_id)
        with self.blaming(object_id):
            index = await read_intact(
                lambda: self._read_range(key, row.index_position, row.size, tries=1), decode_index
            )
            for entry in index.entries:
                await self._block(object_id, entry)
            for piece in index.slices:
                if piece.checkpoint_length and self._metadata.state.lies_in(piece.stream_id, {object_id}):
                    await self._stored_checkpoint(object_id, piece)

    async def _get(self, read: PlannedRead, bodies: dict[PlannedRead, Buffer], lost: dict[ObjectId, str]) -> None:
        """Read into `bodies`, or record the failure in `lost`.

        Planning again after each single failure would never finish.
        """
        try:
            bodies[read] = await self.get(read)
        except UnreadableObjects as missing:
            lost.update(missing.objects)

    async def get(self, read: PlannedRead) -> Buffer:
        """Return a byte range of a live object."""
        async with self._permits:
            self._row(read.object_id)
            with self.blaming(read.object_id):
                key, end = keys.data_key(read.object_id), read.position + read.length
                return await self._read_range(key, read.position, end)

    async def _read_range(self, key: str, start: int, end: int, *, tries: int = _READ_ATTEMPTS) -> Buffer:
        """Read a byte range, waiting out any outage.

        Raise if only this object is unreadable (archived, key disabled, disk lost).
        """
        is_hedged = end - start < HEDGED_BYTES_MAX
        return await self._store.get_unless_unreadable(key, start, end, attempts=tries, is_hedged=is_hedged)

    @contextlib.contextmanager
    def blaming(self, object_id: ObjectId) -> Iterator[None]:
        """Convert read errors into Unreadable for this object, and add its key, which the decoders do not know."""
        try:
            yield
        except (NotFound, Corrupt, Refused, BucketUnavailable, BucketDenied) as error:
            self._row(object_id)  # raises NotMine if the object has expired, since it may then be deleted
            key, reason = keys.data_key(object_id), str(error)
            raise UnreadableObjects({object_id: reason if key in reason else f"{key}: {reason}"}) from error

    def _row(self, object_id: ObjectId) -> ObjectRow:
        row = self._metadata.state.objects.get(object_id)
        if row is None:
            raise NotMine(f"object {object_id} expired")
        return row


def _within(piece: RangeView, entries: Iterable[IndexEntry]) -> list[IndexEntry]:
    """Return the index entries within a piece. An object may hold several ranges of one stream."""
    return [entry for entry in entries if piece.position <= entry.position < piece.position + piece.length]


def _inherited(checkpoint: Buffer) -> tuple[list[Aborted], int]:
    """Return what a merged checkpoint inherits from this one: the aborted transactions and the compacted offset."""
    return decode_aborted(checkpoint)[1], decode_compacted(checkpoint)
