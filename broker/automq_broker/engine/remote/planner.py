"""Decides which blocks are read from the bucket ahead of lagging consumers, and which partitions their responses have.

An object holds the same few seconds of many partitions, one after the other. The planner therefore takes a consumer through
the bucket object by object, and its responses have whichever partitions come next in the object.

- **Memory.** A block is pinned in the cache before its GET starts, and stays until it is delivered. A consumer may pin its
  window, up to an equal share of the cache. The window grows while the consumer keeps up, and shrinks when it pauses. If the
  shares are too small for a block, waiting fetches take turns.
- **Order.** The oldest object goes first, so that partitions which began at different offsets come to share GETs. Every
  fourth step goes to the object that has waited longest. Large ranges take turns, one GET each.
- **Groups.** The members of a group may each have every tenth small range of an object. One step then plans for all of them,
  and a member that is ahead waits briefly for the others, so that they go on sharing large GETs.
- **Failures.** The planner never waits for the bucket. While an index is missing, or if no space comes free, the fetch reads
  on demand, and that read is what waits and reports errors.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from enum import Enum, auto
from functools import partial
from itertools import pairwise
from operator import attrgetter
from typing import Final, NamedTuple

from automq_broker.cache.blocks import BlockCache, cost_of
from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.engine.remote.cursors import IDLE_S, Consumer, Cursor, Cursors, ObjectQueue
from automq_broker.engine.remote.loader import GAP_BYTES_MAX, Block, BlockLoader, StartTask
from automq_broker.kernel.errors import Corrupt
from automq_broker.kernel.ids import Offset, StreamId
from automq_broker.metadata.rows import RangeRow
from automq_broker.objects.block_table import BlockTable
from automq_broker.ports import Metadata

_FIRST_BYTES: Final = 4 << 20
"""What a waiting fetch gets without a window. A client that only looks at a few old records costs no more."""

_UNINDEXED_BYTES: Final = 64 * 1024
"""Without the index, a partition gets one range, or smaller ranges up to this size. Each may cost a GET."""

_AWAITED_BYTES: Final = 48 << 20
"""A new consumer waits for the GETs of about this much. After that, its window is ahead of it."""

_WINDOW_BYTES_MAX: Final = 96 << 20
"""Three responses of 32 MiB. A response's GETs can then run while the consumer processes the two before it."""

_RUNS_IN_WINDOW: Final = 8
"""Large ranges fill a window with at least this many partitions, because a client takes 1 MiB of each per fetch."""

_PARTITION_BYTES: Final = 1 << 20
"""The clients' default limit for a partition in one response."""

_TURN_S: Final = 0.25
"""How long a fetch waits for space or for other consumers, before it may respond with the records that are in memory."""

_GROUP_S: Final = 1.2
"""The longest that a consumer without records waits for others. librdkafka pauses for 1 s when its queue is full."""

_OWN_GET_S: Final = 0.003
"""What a GET of its own would cost a consumer, for each consumer that competes: S3's latency over the concurrent GETs.

Each planned range allows that much waiting, so slow consumers cannot hold a fast one far below its speed alone.
"""

_STARVED_S: Final = 2.5
"""A consumer that has got no block for this long reads on demand. Hanging GETs may have pinned the whole cache."""

_GROUP_OBJECTS: Final = 3
"""A consumer waits only for those that are at most this many objects behind."""

_SKIPPED_QUEUES_MAX: Final = 16
_UNINDEXED_PARTITIONS_MAX: Final = 256
_STEP_BLOCKS_MAX: Final = 256
_RESPONSE_BLOCKS_MAX: Final = 1024
"""COST: these bound the work of one loop iteration."""

_BLOCK_COST: Final = 15

_Sizes = dict[StreamId, int]


class WantedRecords(NamedTuple):
    """The offset from which a fetch reads a partition, and the client's limit in bytes."""

    offset: Offset
    max_bytes: int


class _Outcome(Enum):
    """The result of one planning step for a consumer."""

    PLANNED = auto()
    NOTHING = auto()
    CACHE_FULL = auto()


class ReadPlanner:
    """Plans the reads of all lagging consumers of a broker.

    A fetch calls `limits` before it reads. Every read, also one inside the broker, ends with `delivered`.
    """

    def __init__(
        self,
        *,
        metadata: Metadata,
        cache: BlockCache,
        loader: BlockLoader,
        tail_start: Callable[[StreamId], Offset | None],
        start_task: StartTask,
    ) -> None:
        self._metadata = metadata
        self._cache = cache
        self._loader = loader
        self._start_task = start_task
        self._cursors = Cursors(metadata, cache, tail_start, loader.get_bytes)
        self._due: dict[Consumer, None] = {}
        """The consumers for which there may be something to plan, in the order of their turns."""
        self._is_planning = False
        self._planned_blocks = 0
        self._step_cost = 0

    # --- fetches and reads

    async def limits(
        self, name: str, wanted: Mapping[StreamId, WantedRecords], ready: Sequence[StreamId] = ()
    ) -> dict[StreamId, int]:
        """Return how many bytes a fetch of the consumer `name` should read from each partition; 0 to leave it out.

        `ready` lists its other partitions, whose records were read for an earlier response but did not fit into it.
        Partitions that are not in the result are not planned: the fetch decides about them. If all limits are 0 and no
        partition is ready, this has waited for a while, and the fetch may ask again at once.
        """
        cursors, slicer = self._cursors, TimeSlicer(priority=Priority.URGENT)
        wanted = {key: each for key, each in wanted.items() if not cursors.is_in_tail(key, each.offset)}
        if not wanted:
            return {}
        consumer = cursors.consumer(name, _now())
        if not consumer.is_fetching:
            consumer.is_fetching, consumer.group_wait_s = True, _GROUP_S
        _grow_window(consumer)
        named: list[Cursor] = []
        for stream_id, (offset, _) in wanted.items():
            if (cursor := cursors.cursor(consumer, stream_id, consumer.seen_at)) is not None:
                named.append(cursor)
                if offset != cursor.offset or cursor.queue is None:
                    cursors.move(cursor, offset)
                    await slicer.spend(_BLOCK_COST)
                cursor.read_from = offset
        is_fed = not wanted.keys().isdisjoint(consumer.with_blocks)
        for stream_id in filter(consumer.with_blocks.__contains__, ready):  # or it would count as paused
            is_fed = cursors.cursor(consumer, stream_id, consumer.seen_at) is not None
        self._wake(consumer)
        if not is_fed and any(map(self._is_planned, named)):
            await self._wait_for_blocks(consumer, wanted)
            sizes = self._without_index(consumer, wanted) | self._pinned_sizes(consumer, wanted)[0]
        else:
            sizes = self._response_sizes(consumer, wanted)
        if sizes:
            consumer.starved_since = math.inf
        elif _now() >= consumer.starved_since + _STARVED_S:
            return {}
        return {each.stream_id: sizes.get(each.stream_id, 0) for each in named if self._is_planned(each)}

    def delivered(self, name: str, stream_id: StreamId, offset: Offset, next_offset: Offset, size_bytes: int) -> None:
        """Record that a read has taken the offsets from `offset` to `next_offset`, and plan further.

        Going back into the last read is no seek: the members of a share group read more than they acquire.
        """
        consumer = self._cursors.consumer(name, _now())
        if (cursor := self._cursors.cursor(consumer, stream_id, consumer.seen_at)) is not None:
            if cursor.read_from <= offset <= cursor.offset:
                consumer.delivered_bytes += size_bytes
                next_offset = Offset(max(next_offset, cursor.offset))
            cursor.read_from = offset
            self._cursors.move(cursor, next_offset)
        if not consumer.is_fetching:
            _grow_window(consumer)
        self._wake(consumer)

    @contextlib.contextmanager
    def postponed(self, name: str) -> Iterator[None]:
        """Plan nothing for a consumer while its fetch takes blocks that have arrived. Do not wait for I/O meanwhile.

        COST: planning would run between the parts of the response and delay it. The Java consumer does not fetch again
        before it has processed the response, so the broker has time afterwards.
        """
        if (consumer := self._cursors.active.get(name)) is None:
            yield
            return
        consumer.is_postponed = True
        try:
            yield
        finally:
            consumer.is_postponed = False
            self._wake(consumer)

    def pinned_blocks(self, name: str, stream_id: StreamId, offset: Offset) -> Sequence[Block]:
        """Return the consecutive blocks that are pinned for the consumer, if its position is `offset`."""
        consumer = self._cursors.active.get(name)
        cursor = None if consumer is None else consumer.cursors.get(stream_id)
        return cursor.blocks if cursor is not None and cursor.offset == offset else ()

    def _is_planned(self, cursor: Cursor) -> bool:
        """Whether the cursor has blocks, or can expect some."""
        if cursor.blocks:
            return True
        queue = cursor.queue
        return queue is not None and (not queue.has_index_failed or self._index_of(queue) is not None)

    async def _wait_for_blocks(self, consumer: Consumer, wanted: Mapping[StreamId, WantedRecords]) -> None:
        began = _now()
        for cursor in list(consumer.with_blocks.values()):  # partitions that it has paused, or reads no more
            if cursor.seen_at < began - IDLE_S or self._cache.pinned_by(consumer) > self._share_bytes():
                self._cursors.forget(cursor)
        consumer.demand, consumer.demand_base_bytes = wanted, self._cache.pinned_by(consumer)
        consumer.starved_since = min(consumer.starved_since, began)
        consumer.answered.clear()
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(min(_TURN_S, consumer.group_wait_s or _TURN_S)):
                    await consumer.answered.wait()
        finally:
            consumer.demand = ()
            left_s = consumer.group_wait_s - (_now() - began)
            consumer.group_wait_s = left_s if left_s > _OWN_GET_S else 0.0

    def _without_index(self, consumer: Consumer, wanted: Mapping[StreamId, WantedRecords]) -> _Sizes:
        """Return limits for the first partitions whose index is still loading, from the sizes of their ranges."""
        sizes: _Sizes = {}
        left_bytes, even_bytes = _FIRST_BYTES, min(_UNINDEXED_BYTES, _FIRST_BYTES // len(wanted))
        for queue in consumer.unindexed:
            for cursor, span in sorted(queue.cursors.get(consumer, {}).items(), key=_position):
                if left_bytes <= 0 or len(sizes) >= _UNINDEXED_PARTITIONS_MAX:
                    return sizes
                if (records := wanted.get(cursor.stream_id)) is not None:
                    count = min(even_bytes // span.length, _RESPONSE_BLOCKS_MAX // len(wanted))
                    spans = self._metadata.state.ranges_from(cursor.stream_id, records.offset, count)
                    size = max(span.length, min(even_bytes, sum(each.length for each in spans)))
                    sizes[cursor.stream_id] = max(1, min(records.max_bytes, size))
                    left_bytes -= sizes[cursor.stream_id]
        return sizes

    def _response_sizes(self, consumer: Consumer, wanted: Mapping[StreamId, WantedRecords]) -> _Sizes:
        """Return the limits of a response that has pinned blocks to choose from.

        COST: a response takes at most half the window, so that the other half arrives while the client processes it. If too
        little has arrived to be worth a request, it waits only for the GETs that began first.
        """
        pinned, arrived = self._pinned_sizes(consumer, wanted)
        get_bytes = self._loader.get_bytes
        least_bytes = max(sum(pinned.values()) // 4, get_bytes // 2, 1)
        if sum(arrived.values()) >= least_bytes:
            return _first_bytes(arrived, max(self._limit_bytes(consumer) // 2, 2 * get_bytes))
        return arrived | _first_bytes(pinned, max(least_bytes, 2 * get_bytes))  # the first GETs may hang

    def _pinned_sizes(self, consumer: Consumer, wanted: Mapping[StreamId, WantedRecords]) -> tuple[_Sizes, _Sizes]:
        """Return the sizes of the pinned blocks that are next to be sent, and of those among them that have arrived."""
        pinned: _Sizes = {}
        arrived: _Sizes = {}
        count = 0
        for stream_id, cursor in consumer.with_blocks.items():
            if stream_id not in wanted:
                continue
            size, max_bytes = 0, max(1, wanted[stream_id].max_bytes)
            for block in cursor.blocks:
                if size >= max_bytes or count >= _RESPONSE_BLOCKS_MAX:
                    break
                if self._loader.is_loading(block):
                    arrived.setdefault(stream_id, size)
                size, count = size + block.entry.length, count + 1
            pinned[stream_id] = min(size, max_bytes)
            arrived.setdefault(stream_id, pinned[stream_id])
            if count >= _RESPONSE_BLOCKS_MAX:
                break
        return pinned, arrived

    # --- turns

    def _wake(self, consumer: Consumer) -> None:
        self._due[consumer] = None
        if not self._is_planning:
            self._is_planning = True
            self._start_task("plan reads", self._plan())

    async def _plan(self) -> None:
        """Plan for the consumers in turn, until none is due or a waiting fetch finds the cache full."""
        slicer = TimeSlicer(priority=Priority.URGENT)
        while self._cursors.expire(_now()):
            await slicer.spend(_BLOCK_COST)
        while self._due:
            consumer, self._step_cost = next(iter(self._due)), _BLOCK_COST
            outcome = self._step(consumer)
            if consumer.demand and outcome is not _Outcome.PLANNED:
                named = filter(None, map(consumer.cursors.get, consumer.demand))
                if self._is_fed(consumer) or consumer.unindexed or not any(map(self._is_planned, named)):
                    consumer.answered.set()
                elif outcome is _Outcome.CACHE_FULL:
                    break  # it keeps its place, and the next delivery frees space
            if outcome is not _Outcome.PLANNED:
                del self._due[consumer]
            await slicer.spend(self._step_cost)
        self._is_planning = False

    def _is_fed(self, consumer: Consumer) -> bool:
        """Whether a partition of the consumer's waiting fetch has blocks."""
        return any(stream_id in consumer.demand for stream_id in consumer.with_blocks)

    def _share_bytes(self, quarters_max: int = 2) -> int:
        budget = self._cache.budget_bytes
        return min(budget * quarters_max // 4, budget * 7 // 8 // max(1, len(self._cursors.active)))

    def _limit_bytes(self, consumer: Consumer) -> int:
        """Return how much the consumer may pin now, apart from what a waiting fetch does not ask for."""
        if not consumer.demand:  # COST: the GETs for one response are in flight while the previous one is sent
            return min(self._share_bytes(quarters_max=3), consumer.window_bytes)
        return min(self._share_bytes() - consumer.demand_base_bytes // 2, max(consumer.window_bytes, _FIRST_BYTES))

    def _free_bytes(self, consumer: Consumer) -> int:
        base = consumer.demand_base_bytes if consumer.demand else 0
        return base + self._limit_bytes(consumer) - self._cache.pinned_by(consumer)

    def _is_full(self, consumer: Consumer) -> bool:
        """Whether the consumer has too little free space for an efficient GET."""
        if consumer.demand and not self._is_fed(consumer):
            return False
        return self._free_bytes(consumer) < max(1, min(self._loader.get_bytes, self._limit_bytes(consumer) // 2))

    # --- steps

    def _step(self, consumer: Consumer) -> _Outcome:
        """Pin and request the consumer's next blocks in one object."""
        consumer.unindexed, skipped = [], 0
        if consumer.is_postponed or self._is_full(consumer):
            return _Outcome.NOTHING
        for queue in _in_order(consumer):
            if not any(_is_wanted(cursor) for cursor in queue.cursors[consumer]):
                continue
            if queue.row.object_id not in self._metadata.state.objects:
                for cursor in list(queue.cursors[consumer]):
                    self._cursors.enqueue(cursor)
                return _Outcome.PLANNED
            self._request_indexes(queue)
            if queue.index is None:
                if not queue.has_index_failed and queue not in consumer.unindexed:
                    consumer.unindexed.append(queue)
            elif not queue.is_shared or not self._waits_for_group(consumer, queue):
                consumer.steps += 1
                index, queue.index, queue.is_index_requested = queue.index, None, False  # the index cache has the limit
                return self._sweep(consumer, queue, index)
            skipped += not queue.has_index_failed
            if skipped > _SKIPPED_QUEUES_MAX:
                break
        return _Outcome.NOTHING

    def _index_of(self, queue: ObjectQueue) -> BlockTable | None:
        queue.index = queue.index or self._loader.indexes.get(queue.row.object_id)
        return queue.index

    def _request_indexes(self, queue: ObjectQueue) -> None:
        """Start to load the indexes of a queue's object and of the following objects, once."""
        is_known = self._index_of(queue) is not None
        if queue.is_index_requested:
            return
        queue.is_index_requested = True
        if not is_known:
            self._loader.index_task(queue.row).add_done_callback(partial(self._index_loaded, queue))
        for row in filter(None, map(self._metadata.state.objects.get, queue.following)):
            if row.object_id not in self._loader.indexes:
                self._loader.index_task(row)

    def _index_loaded(self, queue: ObjectQueue, task: asyncio.Task[BlockTable]) -> None:
        if task.cancelled():
            return
        if task.exception() is None:
            queue.index = task.result()
        else:
            queue.has_index_failed = True
        for consumer in queue.cursors:
            self._wake(consumer)

    def _waits_for_group(self, consumer: Consumer, queue: ObjectQueue) -> bool:
        """Whether the consumer should wait until others can share its GETs: they are a little behind, or have no space."""
        own = queue.cursors[consumer]
        if consumer.measured is None or (consumer.measured is not queue and 2 * len(own) > len(consumer.cursors)):
            consumer.measured = queue
            spans = sorted(own.values(), key=attrgetter("position"))
            runs = 1 + sum(b.position - a.position - a.length > GAP_BYTES_MAX for a, b in pairwise(spans))
            consumer.has_small_runs = 4 * sum(span.length for span in spans) < runs * self._loader.get_bytes
            consumer.is_interleaved = consumer.has_small_runs and runs > 2
        if not self._stays_with_group(consumer):
            return False
        if any(self._is_companion(other, consumer) and self._is_full(other) for other in queue.cursors):
            return True
        return any(
            self._is_companion(other, consumer)
            for earlier in self._cursors.shared_queues.values()
            if queue.row.object_id in earlier.following[:_GROUP_OBJECTS] and earlier is not queue
            for other in earlier.cursors
        )

    def _stays_with_group(self, consumer: Consumer) -> bool:
        is_overdue = bool(consumer.demand) and not consumer.group_wait_s
        return consumer.is_fetching and consumer.is_interleaved and not is_overdue

    def _is_companion(self, other: Consumer, consumer: Consumer) -> bool:
        return (
            other is not consumer and other.is_fetching and other.is_interleaved and other.name in self._cursors.active
        )

    def _sweep(self, consumer: Consumer, queue: ObjectQueue, index: BlockTable) -> _Outcome:
        """Pin a queue's blocks in the order of their positions, until the consumer or one of its group is out of space."""
        members = [consumer]
        if consumer.has_small_runs:
            others = (each for each in queue.cursors if each.has_small_runs and each.name in self._cursors.active)
            members += [each for each in others if each is not consumer and not self._is_full(each)]
        waiting = [each for member in members for each in queue.cursors[member].items()]
        waiting.sort(key=_position)
        before, stays = self._planned_blocks, self._stays_with_group(consumer)
        self._step_cost += len(waiting)
        full: set[Consumer] = set()
        for cursor, span in waiting:
            if cursor.queue is not queue or cursor.consumer in full or not _is_wanted(cursor):
                continue
            owner, outcome = cursor.consumer, self._pin_range(cursor, span, index)
            if outcome is _Outcome.CACHE_FULL:
                return outcome
            if outcome is _Outcome.NOTHING:
                if owner is consumer or (stays and owner.with_blocks and self._is_companion(owner, consumer)):
                    break
                full.add(owner)
                continue
            owner.group_wait_s = min(_GROUP_S, owner.group_wait_s + _OWN_GET_S * len(members))
            if self._planned_blocks - before >= _STEP_BLOCKS_MAX:
                break
        return _Outcome.PLANNED if self._planned_blocks > before else _Outcome.NOTHING

    def _pin_range(self, cursor: Cursor, span: RangeRow, index: BlockTable) -> _Outcome:
        """Pin and request the rest of a small range, or one GET of a large one. NOTHING means that the window is full."""
        consumer, size = cursor.consumer, 0
        is_large = cursor.queue is not None and not cursor.queue.is_shared
        run_bytes = self._run_bytes(consumer) if is_large else span.length
        outcome, free_bytes = _Outcome.PLANNED, self._free_bytes(consumer)
        for block in _blocks_from(cursor, span, index):
            length = block.entry.length
            if size and size + length > run_bytes:
                break
            if 2 * cost_of(length) > self._cache.budget_bytes:
                break
            if cost_of(length) > free_bytes and (not consumer.demand or self._is_fed(consumer)):
                outcome = _Outcome.NOTHING
                break
            if not self._cursors.pin(cursor, block):
                outcome = _Outcome.CACHE_FULL
                break
            if not self._cache.has(block.key):
                self._loader.load(block, is_awaited=consumer.planned_bytes < _AWAITED_BYTES)
            consumer.planned_bytes += length
            size, free_bytes = size + length, free_bytes - cost_of(length)
            self._planned_blocks += 1
            self._step_cost += _BLOCK_COST
            self._due[consumer] = None
        if size:
            self._cursors.enqueue(cursor)
        elif outcome is _Outcome.PLANNED:
            self._cursors.dequeue(cursor)
            cursor.is_stuck = True
            self._planned_blocks += 1
        return outcome

    def _run_bytes(self, consumer: Consumer) -> int:
        """Return the size of a large range's turn. A remainder could be evicted if the consumer pauses or skips partitions."""
        limit = self._limit_bytes(consumer)
        size = min(self._loader.get_bytes, limit // min(_RUNS_IN_WINDOW, len(consumer.cursors)))
        return min(size, _PARTITION_BYTES) if consumer.demand and consumer.demand_base_bytes else size


def _grow_window(consumer: Consumer) -> None:
    consumer.window_bytes = min(_WINDOW_BYTES_MAX, consumer.window_bytes + 4 * consumer.delivered_bytes)
    consumer.delivered_bytes = 0


def _first_bytes(sizes: _Sizes, limit_bytes: int) -> _Sizes:
    """Return the first entries that together reach `limit_bytes`, or all."""
    first: _Sizes = {}
    for stream_id, size in sizes.items():
        if limit_bytes <= 0:
            break
        first[stream_id], limit_bytes = size, limit_bytes - size
    return first


def _position(waiting: tuple[Cursor, RangeRow]) -> int:
    return waiting[1].position


def _in_order(consumer: Consumer) -> Iterator[ObjectQueue]:
    """Yield the consumer's queues, the one whose turn it is first. The caller stops when it changes one."""
    first = next(iter(consumer.queues), None)
    if first is not None and first.is_shared and consumer.steps % 4 != 3:
        yield min((each for each in consumer.queues if each.is_shared), key=attrgetter("age_rank"))
    yield from consumer.queues


def _is_wanted(cursor: Cursor) -> bool:
    """Whether to plan for a cursor: its consumer has recently named it, and names it in the fetch that waits, if one does."""
    consumer = cursor.consumer
    return cursor.stream_id in consumer.demand if consumer.demand else cursor.seen_at >= consumer.seen_at - IDLE_S


def _blocks_from(cursor: Cursor, span: RangeRow, index: BlockTable) -> Iterator[Block]:
    """Yield the blocks of a range that are not planned for the cursor yet."""
    with contextlib.suppress(Corrupt):
        for entry in index.blocks(cursor.stream_id, Offset(cursor.planned_end)):
            if entry.first_offset >= span.end:
                return
            if entry.last_offset >= cursor.planned_end:
                yield Block(span.object_id, entry)


def _now() -> float:
    return asyncio.get_running_loop().time()
