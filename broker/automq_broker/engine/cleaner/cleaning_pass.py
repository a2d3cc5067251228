"""Runs log compaction once over a partition: maps each key to its last offset, then rewrites the log in S3.

The key map is built from the dirty range, and the rewrite begins at the log's start.

Objects are replaced oldest first, one commit each. A crash, move or error between two commits leaves a correct log, and
the next pass starts where the last complete pass ended. That offset is stored in the producer checkpoint
(`log.checkpoint`) of the last object that a pass replaces, where the next leader finds it.

The broker holds one output object and two pieces of an input object in memory. The key map and the filtering are in a
child process.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing, suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple, TypeVar

from automq_broker.cache.tail import TailCache
from automq_broker.engine.cleaner.throttle import CleanerThrottle
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.object_compaction.compacted_topics import CompactedTopics
from automq_broker.engine.object_compaction.executor import PlanExecutor
from automq_broker.engine.object_compaction.input_reader import READ_TIMEOUT_S, InputReader
from automq_broker.engine.partition import Partition
from automq_broker.engine.txn_index.index import AbortedTransactions
from automq_broker.kernel.errors import Corrupt, NotMine
from automq_broker.kernel.ids import ObjectId, Offset
from automq_broker.log.checkpoint import EMPTY_BYTES
from automq_broker.log.transactions import Aborted
from automq_broker.metadata.rows import RangeRow
from automq_broker.object_plans.compaction_undated import NO_RECORDS, Age, age_of
from automq_broker.object_plans.log_cleaning import Cleaning, FilterState, Piece, Rules
from automq_broker.object_plans.log_cleaning_plan import CleanableRange, CleaningPolicy
from automq_broker.object_plans.object_compaction import PlannedRead
from automq_broker.objects.encoder import Batch, IndexEntry
from automq_broker.ports import Clock, Helper, Metadata, NotFound, Workers

T = TypeVar("T")

_PRESSED_S, _PRESSED_S_MAX = 1.0, 120.0
_BURSTS_APART_S = 240.0
"""After this long without a read, backpressure counts as a new burst. A refused PUT takes less time."""
_THROTTLE_STEP_S = 1.0
_SMALL_PIECES = 4
"""COST: while producers are active, pieces are smaller by this factor, because reading and freeing one cannot yield."""


@dataclass(slots=True)
class _CleanedRanges:
    """The batches that log compaction kept from consecutive offset ranges, collected for one new S3 object."""

    spans: list[RangeRow] = field(default_factory=list)
    batches: list[Batch] = field(default_factory=list)
    markers: list[int] = field(default_factory=list)
    size_bytes: int = 0
    is_changed: bool = False
    age: Age = NO_RECORDS
    trail: FilterState = field(default_factory=FilterState)
    """The filter's state after the last range."""

    def add(self, other: "_CleanedRanges") -> None:
        """Append the ranges and batches that follow."""
        self.spans += other.spans
        self.batches += other.batches
        self.markers += other.markers
        self.size_bytes += other.size_bytes
        self.is_changed = self.is_changed or other.is_changed
        self.age = self.age.joined(other.age)
        self.trail = other.trail

    def drop_below(self, start_offset: Offset) -> None:
        """Drop the expired ranges. Retention may expire ranges faster than a pass can read a series of them."""
        self.spans = [span for span in self.spans if span.end > start_offset]
        first = self.spans[0].start if self.spans else start_offset
        self.batches = [batch for batch in self.batches if batch.last_offset >= first]


class PassResult(NamedTuple):
    """The outcome of a complete pass."""

    compacted_to: Offset
    """The new first dirty offset: the end of the dirty range, or less if the key map filled up."""
    trail: FilterState
    """What the log still holds."""


class CleanerPass:
    """Compacts one partition at a time by key, replacing its S3 objects with cleaned ones.

    A pass raises NotMine if the partition or its objects change meanwhile. It can also raise Unreadable, HelperLost or
    TimeoutError.
    """

    def __init__(
        self,
        *,
        metadata: Metadata,
        cache: TailCache,
        reads: InputReader,
        compacted: CompactedTopics,
        work: PlanExecutor,
        aborted: AbortedTransactions,
        policy_of: Callable[[Partition], CleaningPolicy],
        is_pressed: Callable[[], bool],
        throttle: CleanerThrottle,
        workers: Workers,
        config: EngineConfig,
        clock: Clock,
    ) -> None:
        self._metadata = metadata
        self._cache = cache
        self._reads = reads
        self._compacted = compacted
        self._work = work
        self._aborted = aborted
        self._policy_of = policy_of
        self._is_pressed = is_pressed
        self._yielded_s, self._read_at = 0.0, clock.monotonic()
        self.throttle = throttle
        self._workers = workers
        self._limits = config
        self.config = config.cleaning
        self._clock = clock
        self.bytes_total = 0
        """The total bytes read from dirty ranges."""

    async def carry_out(
        self, cleaning: Helper[Cleaning], partition: Partition, dirt: CleanableRange, erasure_end: int
    ) -> PassResult:
        """Run a pass over the log up to the end of `dirt`. See `Rules.erasure_end`."""
        rules = Rules(
            now_ms=(now_ms := self._clock.now_ms()),
            doubt_ms=now_ms - self._clock.deletion_ms(),
            delete_retention_ms=self._unchanged_policy(partition, dirt).delete_retention_ms,
            aborts_kept_from=partition.log.producers.transactions.aborted_from,
            unfold_bytes_max=self._limits.decompress_limit_bytes,
            block_bytes=self._limits.block_size_bytes,
            block_span_ms=self._compacted.block_span_ms(partition.stream_id),
            start_offset=self._stored_start(partition),
            erasure_end=erasure_end,
            has_copied_offsets=partition.is_internal,
            keeps_last=not partition.is_internal,
        )
        await cleaning.call(Cleaning.begin, range(dirt.start, dirt.end), dirt.records, self.config.map_bytes_max, rules)
        known = await self._learn(cleaning, partition, dirt.start, dirt.end)
        trail = FilterState()
        async with aclosing(self._cleaned(cleaning, partition, known)) as runs:
            async for written in runs:
                self._unchanged_policy(partition, dirt)
                await self._replace(partition, written, known, has_advanced=known > dirt.start)
                trail = written.trail
                written.batches.clear()  # COST: otherwise two objects would be in memory at once
        return PassResult(known, trail)

    def _stored_start(self, partition: Partition) -> Offset:
        """SAFETY: a pass must keep the hidden records below the log start offset, because they may be undeleted."""
        head = self._metadata.state.stream_head(partition.stream_id)
        return partition.log.start_offset if head is None else head.start_offset

    def _unchanged_policy(self, partition: Partition, dirt: CleanableRange) -> CleaningPolicy:
        """Return the policy, or raise NotMine if it changed. A pass may take hours, and a new config must apply at once."""
        policy = self._policy_of(partition)
        if policy != dirt.policy:
            raise NotMine(f"the configs of {partition.topic} changed")
        return policy

    async def _learn(self, cleaning: Helper[Cleaning], partition: Partition, start: Offset, end: Offset) -> Offset:
        known = start
        while known < end:
            span = self._range_at(partition, known)
            async with aclosing(self._pieces(span, known)) as pieces:
                async for piece in pieces:
                    aborted = await self._aborted_among(partition, piece)
                    cleaning.gives_way = self.throttle.is_yielding
                    learned, _ = await self._work_on(cleaning, span.object_id, Cleaning.learn, piece, aborted)
                    known = Offset(learned)
                    self.bytes_total += len(piece.data)
                    if known <= piece.entries[-1].last_offset:
                        return known
        return known

    async def _cleaned(
        self, cleaning: Helper[Cleaning], partition: Partition, end: Offset
    ) -> AsyncGenerator[_CleanedRanges, None]:
        """Yield the cleaned log up to `end`, one output object at a time. A large unchanged range is yielded alone."""
        object_bytes = self._limits.compaction.own_bytes
        waiting, trail = _CleanedRanges(), FilterState()
        position = self._range_at(partition, 0).start
        while position < end:
            span = self._range_at(partition, position)
            if span.start != position:
                raise NotMine(f"stream {partition.stream_id} has a range from {span.start} on, not from {position}")
            written = _CleanedRanges([span])
            async with aclosing(self._pieces(span, span.start)) as pieces:
                async for piece in pieces:
                    if waiting.spans and waiting.size_bytes + written.size_bytes + len(piece.data) > object_bytes:
                        yield waiting  # COST: adding this range could exceed the object size
                        waiting = _CleanedRanges()
                    trail = await self._add_rest(cleaning, partition, piece, trail, written)
            position = span.end
            written.age, written.trail = self._age_of(span, written.batches), trail
            is_alone = 2 * written.size_bytes >= object_bytes and not written.is_changed
            if waiting.spans and (is_alone or not waiting.age.goes_with(written.age)):
                yield waiting
                waiting = _CleanedRanges()
            waiting.add(written)
            del written
            if 2 * waiting.size_bytes >= object_bytes or position >= end:
                yield waiting
                waiting = _CleanedRanges()

    def _age_of(self, span: RangeRow, left: Sequence[Batch]) -> Age:
        row = self._metadata.state.objects.get(span.object_id)
        if row is None:  # expired or replaced meanwhile, so its records will not be committed
            return NO_RECORDS
        return age_of(left, row.created_ms, self._compacted.block_span_ms(span.stream_id))

    async def _add_rest(
        self,
        cleaning: Helper[Cleaning],
        partition: Partition,
        piece: Piece,
        trail: FilterState,
        written: _CleanedRanges,
    ) -> FilterState:
        """Clean one piece and add its remaining batches to `written`."""
        aborted = await self._aborted_among(partition, piece)
        cleaning.gives_way = self.throttle.is_yielding
        span = written.spans[0]
        is_epoch_boundary = self._aborted.forgotten.is_epoch_boundary(span)
        left, piece = await self._work_on(
            cleaning, span.object_id, Cleaning.clean, piece, aborted, trail, is_epoch_boundary
        )
        batches = await self._workers.run(left.batches, piece)
        written.add(
            _CleanedRanges([], batches, left.markers, len(left.data or piece.data), is_changed=bool(left.blocks))
        )
        return left.trail

    async def _work_on(
        self, cleaning: Helper[Cleaning], object_id: ObjectId, work: Callable[..., T], piece: Piece, *more: Any
    ) -> tuple[T, Piece]:
        """Run `work` in the child process. Return its result and the piece used, which is read again if it was corrupt.

        COST: the child process verifies checksums before it does anything else. The broker verifies them only after a
        mismatch.
        """
        with self._reads.blaming(object_id):
            with suppress(Corrupt):
                return await cleaning.call(work, piece, *more), piece
            blocks = await self._reads.intact(object_id, *piece)
            piece = piece._replace(data=memoryview(b"".join(part for block in blocks for part in block.segments)))
            return await cleaning.call(work, piece, *more), piece

    async def _replace(
        self, partition: Partition, written: _CleanedRanges, pass_end: Offset, *, has_advanced: bool
    ) -> None:
        *others, last = written.spans
        is_marked = last.end >= pass_end
        row = self._metadata.state.objects.get(last.object_id)
        is_old = row is not None and self.config.is_too_old(row, self._clock.now_ms())
        if not (written.is_changed or others or (is_marked and has_advanced) or is_old):
            return
        checkpoints = {
            span.object_id: await self._reads.checkpoint_of(span)
            for span in others
            if span.checkpoint_length > EMPTY_BYTES and span.end > self._stored_start(partition)
        }
        written.drop_below(self._stored_start(partition))
        if not written.spans:
            return
        earlier = [(span, checkpoints[span.object_id]) for span in written.spans if span.object_id in checkpoints]
        checkpoint = await self._reads.joined_checkpoint(
            last, earlier, compacted_to=pass_end if is_marked else 0, without=frozenset(written.markers)
        )
        await self._work.replace_run(written.spans, written.batches, checkpoint, written.age.date_ms)
        self._cache.drop_below(last.stream_id, last.end)  # the new checkpoint may not cover the cached records

    def _range_at(self, partition: Partition, offset: int) -> RangeRow:
        found = self._metadata.state.ranges_from(partition.stream_id, offset, 1)
        if not found or not partition.is_open:
            raise NotMine(f"offset {offset} of stream {partition.stream_id} is not served here any more")
        return found[0]

    async def _aborted_among(self, partition: Partition, piece: Piece) -> list[Aborted]:
        first, last = piece.entries[0].first_offset, piece.entries[-1].last_offset
        try:
            async with asyncio.timeout(READ_TIMEOUT_S):
                return await self._aborted.among(partition, first, Offset(last + 1))
        except NotFound as gone:
            if self._range_at(partition, first).start > first:  # retention or DeleteRecords overtook the pass
                raise NotMine(str(gone)) from gone
            raise

    async def _pieces(self, span: RangeRow, start: Offset) -> AsyncGenerator[Piece, None]:
        """Yield the range's blocks from `start`, a few megabytes at a time.

        The next piece is read while the current piece is processed or, if producers are active, during the following
        pause.
        """
        left = deque(each for each in await self._reads.entries(span) if each.last_offset >= start)
        following = self._next_piece(span, left)
        try:
            while True:
                piece, is_last, is_ahead = await following, not left, not self.throttle.is_yielding
                if is_ahead and not is_last:
                    following = self._next_piece(span, left)
                began = self._clock.monotonic()
                yield piece
                if not is_ahead and not is_last:
                    following = self._next_piece(span, left)
                await asyncio.sleep(self.throttle.after(len(piece.data), self._clock.monotonic() - began))
                if is_last:
                    return
        finally:
            following.cancel()
            await asyncio.gather(following, return_exceptions=True)

    def _next_piece(self, span: RangeRow, left: deque[IndexEntry]) -> asyncio.Task[Piece]:
        """Remove at least one block from `left`, and start reading the removed blocks."""
        size_bytes = self.config.piece_bytes // (_SMALL_PIECES if self.throttle.is_yielding else 1)
        run = [left.popleft()]
        while left and left[0].position + left[0].length - run[0].position <= size_bytes:
            run.append(left.popleft())
        return asyncio.ensure_future(self._piece(span, run))

    async def _piece(self, span: RangeRow, entries: Sequence[IndexEntry]) -> Piece:
        position = entries[0].position
        length = entries[-1].position + entries[-1].length - position
        await self._yield_to_uploads()
        await self._throttle(length)
        data = await self._reads.get(PlannedRead(object_id=span.object_id, position=position, length=length))
        return Piece(entries, memoryview(data), position)

    async def _yield_to_uploads(self) -> None:
        """Pause while producers wait for uploads, but only for one burst: uploads may need the bucket space that a pass
        frees.
        """
        if not self._is_pressed() or self._clock.monotonic() - self._read_at > _BURSTS_APART_S:
            self._yielded_s = 0.0
        while self._is_pressed() and self._yielded_s < _PRESSED_S_MAX:
            await asyncio.sleep(_PRESSED_S)
            self._yielded_s += _PRESSED_S
        self._read_at = self._clock.monotonic()

    async def _throttle(self, size: float) -> None:
        """Sleep as long as the rate limit requires for `size` bytes, in steps, so that a new limit applies at once."""
        while size > (share := self.config.bytes_per_s * _THROTTLE_STEP_S):
            await asyncio.sleep(_THROTTLE_STEP_S)
            size -= share
        await asyncio.sleep(size / self.config.bytes_per_s)
