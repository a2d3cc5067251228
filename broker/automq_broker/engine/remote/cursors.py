"""Tracks where each lagging consumer is in the bucket: the blocks that are pinned for it, and the objects that it needs next.

`planner` decides what to pin.
"""

import math
from asyncio import Event
from collections import OrderedDict, deque
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Final

from automq_broker.cache.blocks import BlockCache
from automq_broker.engine.remote.loader import Block
from automq_broker.kernel.ids import ObjectId, Offset, StreamId
from automq_broker.metadata.rows import ObjectRow, RangeRow
from automq_broker.objects.block_table import BlockTable
from automq_broker.ports import Metadata

IDLE_S: Final = 2.0
"""A consumer that has not fetched for this long is idle. It has no share of the cache, and nobody waits for it."""

_CURSOR_KEPT_S: Final = 30.0
"""A cursor is forgotten, and its blocks are unpinned, when no fetch has named its partition for this long."""

_CURSORS_MAX: Final = 100_000
"""About 100 MB at worst. Further partitions are read without a plan."""

_FOLLOWING_MAX: Final = 8


@dataclass(slots=True, eq=False)
class ObjectQueue:
    """The cursors whose next unplanned records are in one object.

    Small ranges share a queue, because one GET may serve many of them. A range of a whole GET or more has its own.
    """

    row: ObjectRow
    is_shared: bool
    following: list[ObjectId]
    """The objects of the ranges that follow within one GET's size, in the partition of the first cursor."""
    age_rank: int
    """The creation time, lowered below that of the following objects: compaction puts old records into new objects."""
    cursors: "dict[Consumer, dict[Cursor, RangeRow]]" = field(default_factory=dict)
    index: BlockTable | None = None
    is_index_requested: bool = False
    has_index_failed: bool = False


@dataclass(slots=True, eq=False)
class Consumer:
    """One connection that fetches from the bucket, or one reader inside the broker."""

    name: str
    seen_at: float
    is_fetching: bool = False
    """Whether it announces its positions before it reads, as a Fetch request does."""
    is_postponed: bool = False
    """Whether planning waits until its response is built."""
    cursors: "dict[StreamId, Cursor]" = field(default_factory=dict)
    with_blocks: "dict[StreamId, Cursor]" = field(default_factory=dict)
    """The cursors that have pinned blocks, the one that has waited longest first."""
    queues: dict[ObjectQueue, None] = field(default_factory=dict)
    """The queues that it is in, the one that it has waited in longest first."""

    window_bytes: int = 0
    """How much to read ahead, if the cache has the space."""
    delivered_bytes: int = 0
    """What it has read in order since its window was last adjusted."""
    planned_bytes: int = 0
    """The size of all blocks that were ever pinned for it."""

    demand: Collection[StreamId] = ()
    """The partitions of a fetch that waits because none of them has pinned blocks."""
    demand_base_bytes: int = 0
    """The size of its pinned blocks when that fetch arrived."""
    starved_since: float = math.inf
    answered: Event = field(default_factory=Event)
    unindexed: list[ObjectQueue] = field(default_factory=list)
    """The queues that its last step had to skip, because their indexes are still loading."""

    steps: int = 0
    group_wait_s: float = 0.0
    """How much longer its fetches may wait for other consumers."""
    measured: ObjectQueue | None = None
    """The queue from whose ranges the next two fields were computed."""
    has_small_runs: bool = True
    """Whether its adjacent ranges in an object are too small for efficient GETs of their own."""
    is_interleaved: bool = True
    """Whether it has several such runs, with other partitions between them."""


@dataclass(slots=True, eq=False)
class Cursor:
    """A consumer's position in one partition. `blocks` are pinned for it, and hold the offsets up to `planned_end`."""

    consumer: Consumer
    stream_id: StreamId
    read_from: int = -1
    """The first offset of its last read."""
    offset: int = -1
    planned_end: int = -1
    blocks: deque[Block] = field(default_factory=deque)
    queue: ObjectQueue | None = None
    is_stuck: bool = False
    """Whether its next block cannot be pinned, because it is too large for the cache or missing from the index."""
    seen_at: float = 0.0


class Cursors:
    """Holds the cursors of all consumers, and keeps their queues and pins consistent.

    `tail_start` returns the offset from which a stream is served from memory or the WAL.
    """

    def __init__(
        self, metadata: Metadata, cache: BlockCache, tail_start: Callable[[StreamId], Offset | None], get_bytes: int
    ) -> None:
        self.active: OrderedDict[str, Consumer] = OrderedDict()
        self.shared_queues: dict[ObjectId, ObjectQueue] = {}
        self._idle: OrderedDict[str, Consumer] = OrderedDict()
        self._cursors: OrderedDict[Cursor, None] = OrderedDict()
        self._metadata = metadata
        self._cache = cache
        self._tail_start = tail_start
        self._get_bytes = get_bytes

    def is_in_tail(self, stream_id: StreamId, offset: int) -> bool:
        """Whether a read at this offset needs no bucket."""
        return (start := self._tail_start(stream_id)) is not None and offset >= start

    def consumer(self, name: str, now: float) -> Consumer:
        """Return the consumer of this name, and mark it as active. If it was idle, its window is halved."""
        consumer = self.active.pop(name, None) or self._idle.pop(name, None) or Consumer(name, now)
        if now - consumer.seen_at > IDLE_S and not consumer.demand:
            consumer.window_bytes //= 2
            consumer.delivered_bytes, consumer.starved_since = 0, math.inf
        consumer.seen_at = now
        self.active[name] = consumer
        return consumer

    def cursor(self, consumer: Consumer, stream_id: StreamId, now: float) -> Cursor | None:
        """Return the consumer's cursor in this stream, and mark it as used. None if there are too many cursors."""
        cursor = consumer.cursors.get(stream_id)
        if cursor is None:
            if len(self._cursors) >= _CURSORS_MAX:
                return None
            cursor = consumer.cursors[stream_id] = Cursor(consumer, stream_id)
            self._cursors[cursor] = None
        self._cursors.move_to_end(cursor)
        cursor.seen_at = now
        return cursor

    def move(self, cursor: Cursor, offset: int) -> None:
        """Set a cursor's position, and unpin the blocks that it has passed. Outside its planned offsets, it starts again."""
        if cursor.offset <= offset <= cursor.planned_end:
            self._unpin(cursor, offset)
            if cursor.queue is None and not cursor.is_stuck:  # more may have been uploaded
                self.enqueue(cursor)
        else:
            self._unpin(cursor, math.inf)
            cursor.planned_end = offset
            self.enqueue(cursor)
        cursor.offset = offset

    def _unpin(self, cursor: Cursor, below: float) -> None:
        consumer, blocks = cursor.consumer, cursor.blocks
        while blocks and blocks[0].entry.last_offset < below:
            self._cache.unpin(blocks.popleft().key, consumer)
        if consumer.with_blocks.pop(cursor.stream_id, None) and blocks:
            consumer.with_blocks[cursor.stream_id] = cursor

    def pin(self, cursor: Cursor, block: Block) -> bool:
        """Pin the cursor's next block. Idle consumers lose their pins if needed. False if there is still no space."""
        consumer = cursor.consumer
        while not self._cache.pin(block.key, block.entry.length, consumer):
            idle = next((each for each in self._idle.values() if each.with_blocks and each is not consumer), None)
            if idle is None:
                return False
            idle.window_bytes = 0
            for each in list(idle.with_blocks.values()):
                self.forget(each)
        cursor.blocks.append(block)
        cursor.planned_end = block.entry.last_offset + 1
        consumer.with_blocks[cursor.stream_id] = cursor
        return True

    def enqueue(self, cursor: Cursor) -> None:
        """Put a cursor at the end of the queue for its next unplanned records, or in none if the bucket does not serve them."""
        self.dequeue(cursor)
        cursor.is_stuck = False
        spans = self._metadata.state.ranges_from(cursor.stream_id, cursor.planned_end, 1)
        if not spans or spans[0].start > cursor.planned_end or self.is_in_tail(cursor.stream_id, cursor.planned_end):
            return
        span, consumer = spans[0], cursor.consumer
        is_shared = span.length < self._get_bytes
        queue = self.shared_queues.get(span.object_id) if is_shared else None
        cursor.queue = queue = queue or self._new_queue(span, is_shared)
        queue.cursors.setdefault(consumer, {})[cursor] = span
        consumer.queues[queue] = None

    def _new_queue(self, span: RangeRow, is_shared: bool) -> ObjectQueue:
        state = self._metadata.state
        row = state.objects[span.object_id]
        queue, size = ObjectQueue(row, is_shared, [], row.created_ms), span.length
        if is_shared:
            self.shared_queues[span.object_id] = queue
            for later in state.ranges_from(span.stream_id, span.end, _FOLLOWING_MAX):
                if size < self._get_bytes:
                    queue.following.append(later.object_id)
                size += later.length
                queue.age_rank = min(queue.age_rank, state.objects[later.object_id].created_ms - 1)
        return queue

    def dequeue(self, cursor: Cursor) -> None:
        """Take a cursor out of its queue, so that nothing more is planned for it."""
        if (queue := cursor.queue) is None:
            return
        consumer, cursor.queue = cursor.consumer, None
        del queue.cursors[consumer][cursor]
        if not queue.cursors[consumer]:
            del queue.cursors[consumer], consumer.queues[queue]
        if queue.is_shared and not queue.cursors:
            del self.shared_queues[queue.row.object_id]

    def expire(self, now: float) -> bool:
        """Mark silent consumers as idle, and forget the oldest cursor if it has expired. Return whether it had."""
        while self.active and (consumer := next(iter(self.active.values()))).seen_at < now - IDLE_S:
            del self.active[consumer.name]
            if consumer.cursors:
                self._idle[consumer.name] = consumer
        oldest = next(iter(self._cursors), None)
        if oldest is None or oldest.seen_at >= now - _CURSOR_KEPT_S:
            return False
        self.forget(oldest)
        return True

    def forget(self, cursor: Cursor) -> None:
        """Remove a cursor. Its blocks stay in the cache until their space is needed."""
        self._unpin(cursor, math.inf)
        self.dequeue(cursor)
        consumer = cursor.consumer
        del self._cursors[cursor], consumer.cursors[cursor.stream_id]
        if not consumer.cursors:
            self._idle.pop(consumer.name, None)
