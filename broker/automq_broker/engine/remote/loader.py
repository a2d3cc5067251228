"""Loads object indexes and blocks of records from the bucket, verifies them, and caches them.

Concurrent readers share each GET. At most `catch_up_concurrency` GETs run at a time (50% more while some hang).
"""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Iterator
from functools import partial
from operator import attrgetter
from typing import Any, Final, NamedTuple

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.cache.blocks import BlockCache, BlockKey
from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.data_store import DataStore
from automq_broker.engine.remote.get_limiter import GetLimiter, GetRetriesExhausted
from automq_broker.kernel.errors import AutomqError, Corrupt
from automq_broker.kernel.ids import ObjectId
from automq_broker.kernel.lru import LruCache
from automq_broker.metadata.rows import ObjectRow
from automq_broker.objects import encoder, keys
from automq_broker.objects.block_table import BlockTable

StartTask = Callable[[str, Coroutine[Any, Any, Any]], asyncio.Task[Any]]

GAP_BYTES_MAX: Final = 32 * 1024
"""A gap up to this size between two wanted blocks is fetched with them, which is cheaper than another GET."""

_GET_BYTES_MAX: Final = 8 << 20
"""One store was measured at 0.7 s of CPU per GB with GETs of 8 MiB, 0.9 s with 4 MiB and 2.4 s with 512 KiB."""

_AWAITED_GET_BYTES_MAX: Final = 2 << 20
"""The limit for blocks that a consumer will wait for. At S3's 90 MB/s per connection, 8 MiB take twice as long to arrive."""

_GETS_IN_CACHE: Final = 16
"""A GET is at most this fraction of the block cache, because a consumer needs several in flight."""

_BYTES_PER_SLICE: Final = 512 << 10
_BLOCK_COST_BYTES: Final = 8192
"""Verifying and copying blocks runs in slices of that many bytes, in which each block counts as this many more."""


class Block(NamedTuple):
    """Identifies a block of record batches in the bucket, by its object and its index entry."""

    object_id: ObjectId
    entry: encoder.IndexEntry

    @property
    def key(self) -> BlockKey:
        """The block's key in the cache."""
        return self.object_id, self.entry.position

    @property
    def end(self) -> int:
        """The position after the block."""
        return self.entry.position + self.entry.length


class BlockLoader:
    """Loads indexes and blocks. The blocks that are requested in one loop iteration are merged into few GETs."""

    def __init__(self, *, store: DataStore, cache: BlockCache, config: EngineConfig, start_task: StartTask) -> None:
        self.get_bytes = min(_GET_BYTES_MAX, cache.budget_bytes // _GETS_IN_CACHE)
        """The largest GET, unless a single block is larger."""
        self.indexes: LruCache[ObjectId, BlockTable] = LruCache(config.index_cache_entries, attrgetter("weight"))
        self.bytes_total = 0
        self._store = store
        self._cache = cache
        self._start_task = start_task
        self._limiter = GetLimiter(store, config.catch_up_concurrency)
        self._slicer = TimeSlicer(_BYTES_PER_SLICE, Priority.URGENT)
        self._index_tasks: dict[ObjectId, asyncio.Task[BlockTable]] = {}
        self._loading: dict[BlockKey, asyncio.Future[bytes]] = {}
        self._requested: dict[int, list[Block]] = {}
        """The blocks of this loop iteration, by the largest GET that they may be part of."""

    async def index(self, row: ObjectRow) -> BlockTable:
        """Return an object's index. This retries for as long as the caller waits."""
        if (index := self.indexes.get(row.object_id)) is not None:
            return index
        while True:
            with contextlib.suppress(GetRetriesExhausted):
                return await asyncio.shield(self.index_task(row))
            # ORDER: a finished task stays listed until the next loop iteration, so retrying at once would spin.
            await asyncio.sleep(0)

    def index_task(self, row: ObjectRow) -> asyncio.Task[BlockTable]:
        """Start or join the load of an object's index. Nobody has to wait for the result."""
        task = self._index_tasks.get(row.object_id)
        if task is None:
            task = asyncio.create_task(self._load_index(row), name=f"index {row.object_id}")
            self._index_tasks[row.object_id] = task
            task.add_done_callback(lambda _: self._index_tasks.pop(row.object_id, None))
            task.add_done_callback(lambda done: done.cancelled() or done.exception())
        return task

    async def _load_index(self, row: ObjectRow) -> BlockTable:
        get = partial(self._store.get_once, keys.data_key(row.object_id), row.index_position, row.size)
        index = await self._limiter.run(row.object_id, lambda: read_intact(get, BlockTable))
        self.indexes[row.object_id] = index
        return index

    def is_loading(self, block: Block) -> bool:
        """Whether the block was requested, and has neither arrived nor failed."""
        return block.key in self._loading

    def load(self, block: Block, *, is_awaited: bool = False) -> asyncio.Future[bytes]:
        """Start or join the load of a block that is not cached. The future is shared, so it must not be cancelled.

        `is_awaited` asks for smaller GETs, which cost more but arrive sooner.
        """
        future = self._loading.get(block.key)
        if future is None:
            future = self._loading[block.key] = asyncio.get_running_loop().create_future()
            if not self._requested:
                self._start_task("merge gets", self._send_requested())
            get_bytes = min(self.get_bytes, _AWAITED_GET_BYTES_MAX) if is_awaited else self.get_bytes
            self._requested.setdefault(get_bytes, []).append(block)
        return future

    async def _send_requested(self) -> None:
        requested, self._requested = self._requested, {}
        for get_bytes, alike in requested.items():
            for blocks in merged(alike, get_bytes):
                self._start_task(f"get {blocks[0].object_id}@{blocks[0].entry.position}", self._get(blocks))

    async def _get(self, blocks: list[Block]) -> None:
        """Run one ranged GET. An error goes to the readers of its blocks, and does not fail the process."""
        try:
            outcomes = await self._limiter.run(blocks[0].object_id, partial(self._attempt, blocks))
        except (asyncio.CancelledError, AutomqError) as error:
            for block in blocks:
                self._finish(block, error)
            if isinstance(error, asyncio.CancelledError):
                raise
        else:
            for block, outcome in zip(blocks, outcomes, strict=True):
                self._finish(block, outcome)

    async def _attempt(self, blocks: list[Block]) -> list[bytes | Corrupt]:
        """Try once to read the blocks. A checksum error in one does not affect the others.

        COST: each block is copied, because a view would keep the whole GET in memory until its slowest consumer has read.
        """
        key, start = keys.data_key(blocks[0].object_id), blocks[0].entry.position
        data = memoryview(await self._store.get_once(key, start, blocks[-1].end))
        self.bytes_total += len(data)
        outcomes: list[bytes | Corrupt] = []
        for block in blocks:
            copy = bytes(data[block.entry.position - start : block.end - start])
            try:
                encoder.check_block(block.entry, copy)
            except Corrupt as damage:
                outcomes.append(damage.with_traceback(None))  # the traceback would keep `data` in a reference cycle
            else:
                outcomes.append(copy)
            await self._slicer.spend(len(copy) + _BLOCK_COST_BYTES)
        return outcomes

    def _finish(self, block: Block, outcome: bytes | BaseException) -> None:
        future = self._loading.pop(block.key)
        if isinstance(outcome, BaseException):
            future.set_exception(outcome)
            future.exception()  # nobody may wait for a block that was read ahead
        else:
            self._cache.put(block.key, outcome)
            future.set_result(outcome)


def merged(blocks: list[Block], get_bytes: int) -> Iterator[list[Block]]:
    """Group blocks into GETs of at most `get_bytes`, objects in the order of their first block.

    A GET includes small gaps, and larger ones up to an eighth of its blocks. Gaps take at most a quarter of `get_bytes`.
    """
    by_object: dict[ObjectId, list[Block]] = {}
    for block in blocks:
        by_object.setdefault(block.object_id, []).append(block)
    for of_object in by_object.values():
        first, *others = sorted(of_object, key=attrgetter("key"))
        get, unwanted = [first], 0
        for block in others:
            gap, size = block.entry.position - get[-1].end, block.end - get[0].entry.position
            unwanted += gap
            is_close = gap <= GAP_BYTES_MAX or 9 * unwanted <= size
            if not is_close or size > get_bytes or 4 * unwanted > get_bytes:
                yield get
                get, unwanted = [], 0
            get.append(block)
        yield get
