"""Reads uploaded records from the bucket: object indexes, data blocks and read-ahead.

Catch-up consumers must not slow down tailing consumers. At most `catch_up_concurrency` ranged GETs run at a time (50%
more while some hang). Each reserves its space in the block cache before it starts, and no step uses the event loop's
CPU for long.
"""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine, Hashable, Iterable, Iterator
from functools import partial
from typing import Any, NamedTuple

from automq_broker.cache.blocks import BlockCache
from automq_broker.cache.readahead import ReadAhead
from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.engine.bucket_client import DataStore
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.remote.get_limiter import RETRY_S_MAX, GetLimiter, GetRetriesExhausted
from automq_broker.engine.remote.range_plan import (
    BlockLocation,
    BlockRequest,
    StreamEntries,
    merged,
    runs,
    without_partial_block,
    without_remainder,
)
from automq_broker.kernel.errors import AutomqError, Corrupt, Refused
from automq_broker.kernel.ids import ObjectId, Offset, StreamId
from automq_broker.kernel.lru import LruCache
from automq_broker.metadata.rows import ObjectRow
from automq_broker.objects import encoder, keys
from automq_broker.objects.block_table import BlockTable
from automq_broker.ports import BucketDenied, BucketUnavailable, Buffer, Metadata, NotFound
from automq_broker.store.checksum_retry import read_intact

_GET_BYTES = 8 << 20
"""Target size of a GET of adjacent blocks.

One store was measured at 0.7 s of CPU per GB with GETs of 8 MiB, 0.9 s with 4 MiB and 2.4 s with 512 KiB.
"""

_REMAINDER_DIVISOR = 4
"""Read-ahead skips a final run smaller than the GET size divided by this number."""

_BYTES_PER_SLICE = 2 << 20
"""Bytes verified per loop iteration: about 0.2 ms."""

_GETS_IN_CACHE = 32
"""A GET is at most the block cache size divided by this number.

Its blocks are evicted together, and at 30 ms of latency a reader needs several GETs in flight.
"""

_OBJECT_ERRORS = (NotFound, Corrupt, Refused, BucketUnavailable, BucketDenied, TimeoutError)
"""Errors that may affect one object while others are readable."""

_FURTHER_BLOCKS_S = 1.0
"""Time that a read waits for further blocks once it has the first, since the next object may stay unreadable.

The limit covers all further blocks together: a backlog may span more objects than a fetch can wait for or the index
cache holds.
"""

CacheReader = tuple[StreamId, str]
"""The owner of a share of the block cache. Each stream of a consumer has its own read-ahead."""


class ColdBlock(NamedTuple):
    """A block of record batches that was read from S3 and passed its checksum, with its index entry and object id."""

    entry: encoder.IndexEntry
    block: Buffer
    object_id: ObjectId


class ColdReader:
    """Reads uploaded records from S3 for consumers, and caches the objects' indexes and data.

    Concurrent readers share each GET.
    """

    def __init__(
        self,
        *,
        store: DataStore,
        metadata: Metadata,
        cache: BlockCache,
        readahead: ReadAhead,
        config: EngineConfig,
        start_task: Callable[[str, Coroutine[Any, Any, Any]], asyncio.Task[Any]],
    ) -> None:
        self._store = store
        self._metadata = metadata
        self._cache = cache
        self._readahead = readahead
        self._config = config
        self._start_task = start_task
        self._get_bytes = min(_GET_BYTES, cache.budget_bytes // _GETS_IN_CACHE)
        self._limiter = GetLimiter(store, config.catch_up_concurrency)
        self._indexes: LruCache[ObjectId, BlockTable] = LruCache(config.index_cache_entries, lambda index: index.weight)
        self._loading: dict[tuple[ObjectId, int], asyncio.Future[Buffer]] = {}
        self._index_loading: dict[ObjectId, asyncio.Task[BlockTable]] = {}
        self._small_requests: list[BlockRequest] = []
        self.bytes_total = 0

    async def read(
        self, stream_id: StreamId, offset: Offset, max_bytes: int, reader: str, *, reads_ahead: bool = True
    ) -> list[ColdBlock]:
        """Return committed blocks in offset order, from the one that holds `offset`, up to about `max_bytes`.

        The result has at least one block and may span objects. A last block that exceeds `max_bytes` is left out if the
        others fill half of it, because its remainder would be read twice.

        Raises NotFound if no committed range holds the offset or its object is gone (refresh the metadata and retry),
        and Corrupt on a checksum mismatch. An error in a later block only shortens the result. So records before a lost
        object are delivered, and a slow reader makes progress while compaction replaces the objects ahead of it.
        """
        while True:
            with contextlib.suppress(GetRetriesExhausted):
                return await self._read(stream_id, offset, max_bytes, reader, reads_ahead=reads_ahead)

    async def block(self, stream_id: StreamId, offset: Offset, reader: str) -> ColdBlock:
        """Return the block that holds `offset`, without read-ahead, which could touch a hundred small ranges.

        Raises as `read`.
        """
        return (await self.read(stream_id, offset, 1, reader, reads_ahead=False))[0]

    async def _read(
        self, stream_id: StreamId, offset: Offset, max_bytes: int, reader: str, *, reads_ahead: bool
    ) -> list[ColdBlock]:
        places = without_partial_block(await self._places(stream_id, offset, max_bytes), max_bytes)
        if not places:
            raise NotFound(f"no committed range of stream {stream_id} holds offset {offset}")
        if reads_ahead and any(not self._is_cached_or_loading(row, entry) for row, entry in places):
            size = sum(entry.length for _, entry in places)
            wanted = self._readahead.missed(stream_id, reader, offset, self._spare_bytes)
            end = places[-1][1].last_offset + 1
            self._readahead.loaded(stream_id, reader, end, size)
            self._prefetch(stream_id, Offset(end), wanted - size, reader)
        waits = self._request(places, (stream_id, reader))
        pieces = []
        ends_at: float | None = None
        for (row, entry), wait in zip(places, waits, strict=True):
            try:
                if wait.done():
                    pieces.append(ColdBlock(entry, wait.result(), row.object_id))
                else:
                    # Shielded: other readers may still wait for the block when this connection closes.
                    async with asyncio.timeout_at(ends_at):
                        pieces.append(ColdBlock(entry, await asyncio.shield(wait), row.object_id))
                    self._cache.taken(row.object_id, entry.position, (stream_id, reader))
            except (GetRetriesExhausted, *_OBJECT_ERRORS):
                if not pieces:
                    raise
                break
            ends_at = ends_at or _further_blocks_deadline()
        return pieces

    def start_offset(self, stream_id: StreamId) -> Offset:
        """Return the log start offset of any broker's stream according to the local metadata; 0 if the stream is deleted."""
        head = self._metadata.state.stream_head(stream_id)
        return Offset(0) if head is None else head.start_offset

    def holds(self, stream_id: StreamId, offset: Offset) -> bool:
        """Whether a committed range contains this offset."""
        return any(span.start <= offset for span in self._metadata.state.ranges_from(stream_id, offset, 1))

    def are_live(self, object_ids: Iterable[ObjectId]) -> bool:
        """Whether the metadata still lists all these objects."""
        return all(each in self._metadata.state.objects for each in object_ids)

    def served(self, stream_id: StreamId, reader: str, offset: Offset, next_offset: Offset, size_bytes: int) -> None:
        """Record that the offsets from `offset` to `next_offset` were sent, and prefetch what this reader will need next."""
        early = self._readahead.served(
            stream_id,
            reader,
            offset,
            next_offset,
            size_bytes=size_bytes,
            spare_bytes=self._spare_bytes,
        )
        if early is not None:
            self._prefetch(stream_id, early.start_offset, early.size_bytes, reader)

    def cut(self, stream_id: StreamId, reader: str, next_offset: Offset, size_bytes: int) -> None:
        """See ReadAhead.cut."""
        self._readahead.cut(stream_id, reader, next_offset, size_bytes=size_bytes)

    @property
    def _spare_bytes(self) -> int:
        """The read-ahead budget: three quarters of a fair share of the cache. The rest is for the blocks being read now."""
        return self._cache.fair_share_bytes * 3 // 4

    def _prefetch(self, stream_id: StreamId, offset: Offset, size_bytes: int, reader: str) -> None:
        if size_bytes > 0:
            self._start_task(
                f"read ahead {stream_id}@{offset}", self._load_ahead(stream_id, offset, size_bytes, reader)
            )

    async def _load_ahead(self, stream_id: StreamId, offset: Offset, size_bytes: int, reader: str) -> None:
        """Prefetch blocks and ignore errors. The reader gets the error when it reads those blocks itself."""
        with contextlib.suppress(*_OBJECT_ERRORS), self._planning(stream_id, reader):
            async with asyncio.timeout(RETRY_S_MAX):
                ahead = await self._places(stream_id, offset, size_bytes)
            places = without_remainder(ahead, self._get_bytes // _REMAINDER_DIVISOR)
            if places:
                self._request(
                    [place for place in places if not self._is_cached_or_loading(*place)], (stream_id, reader)
                )
                size = sum(entry.length for _, entry in places)
                self._readahead.loaded(stream_id, reader, places[-1][1].last_offset + 1, size)

    @contextlib.contextmanager
    def _planning(self, stream_id: StreamId, reader: str) -> Iterator[None]:
        try:
            yield
        finally:
            self._readahead.planned(stream_id, reader)

    async def _places(self, stream_id: StreamId, offset: Offset, max_bytes: int) -> list[BlockLocation]:
        """Return the locations of the blocks from `offset` on, up to `max_bytes` or the last committed range."""
        places: list[BlockLocation] = []
        size = 0
        ends_at: float | None = None
        while size < max_bytes or not places:
            spans = self._metadata.state.ranges_from(stream_id, offset, 1)
            if not spans or (places and spans[0].start != offset):
                break
            row = self._metadata.state.objects[spans[0].object_id]
            try:
                if (index := self._indexes.get(row.object_id)) is None:  # COST: avoids a timer for each small range
                    async with asyncio.timeout_at(ends_at):
                        index = await self._index(row)
                entries = index.blocks(stream_id, offset)
            except _OBJECT_ERRORS:
                if not places:
                    raise
                break
            for entry in entries:
                # Other objects may hold ranges between two slices of the stream in this object.
                if (places and size >= max_bytes) or entry.first_offset >= spans[0].end:
                    break
                places.append((row, entry))
                size += entry.length
            offset, ends_at = spans[0].end, ends_at or _further_blocks_deadline()
        return places

    def _is_cached_or_loading(self, row: ObjectRow, entry: encoder.IndexEntry) -> bool:
        return (row.object_id, entry.position) in self._loading or self._cache.has(row.object_id, entry.position)

    async def entries(self, row: ObjectRow, stream_id: StreamId) -> StreamEntries:
        """Return the index entries of one stream in one object, in offset order."""
        return list((await self._index(row)).blocks(stream_id, Offset(-1)))

    async def streams(self, row: ObjectRow) -> list[StreamId]:
        """Return all streams that had records in the object when it was written."""
        return (await self._index(row)).streams()

    def forget(self, object_id: ObjectId) -> None:
        """Drop a replaced or expired object from the caches."""
        self._indexes.pop(object_id)
        self._cache.drop_object(object_id)

    async def _index(self, row: ObjectRow) -> BlockTable:
        if (index := self._indexes.get(row.object_id)) is not None:
            return index
        while True:
            with contextlib.suppress(GetRetriesExhausted):
                return await asyncio.shield(self._index_task(row))
            # ORDER: a finished task stays listed until the next loop iteration, so retrying at once would spin.
            await asyncio.sleep(0)

    def _index_task(self, row: ObjectRow) -> asyncio.Task[BlockTable]:
        task = self._index_loading.get(row.object_id)
        if task is None:
            task = asyncio.get_running_loop().create_task(self._load_index(row), name=f"index {row.object_id}")
            self._index_loading[row.object_id] = task
            task.add_done_callback(lambda _: self._index_loading.pop(row.object_id, None))
            task.add_done_callback(lambda done: done.cancelled() or done.exception())  # its readers may have left
        return task

    async def _load_index(self, row: ObjectRow) -> BlockTable:
        get = partial(self._store.get_once, keys.data_key(row.object_id), row.index_position, row.size)
        index = await self._limiter.run(row.object_id, lambda: read_intact(get, BlockTable))
        self._indexes.put(row.object_id, index)
        return index

    def _request(self, places: list[BlockLocation], reader: CacheReader) -> list[asyncio.Future[Buffer]]:
        """Return a future for each block: cached, already loading, or requested now. Adjacent blocks share a GET."""
        loop = asyncio.get_running_loop()
        waits: list[asyncio.Future[Buffer]] = []
        missing: list[BlockLocation] = []
        for row, entry in places:
            key = (row.object_id, entry.position)
            future = self._loading.get(key)
            if future is None:
                future = loop.create_future()
                cached = self._cache.get(row.object_id, entry.position, reader)
                if cached is not None:
                    future.set_result(cached)
                else:
                    self._loading[key] = future
                    missing.append((row, entry))
            waits.append(future)
        for row, run in runs(missing, self._get_bytes):
            request = BlockRequest(row, run, reader)
            if not request.is_small:
                self._start_get([request])
                continue
            if not self._small_requests:
                self._start_task("merge small gets", self._get_small())
            self._small_requests.append(request)
        return waits

    async def _get_small(self) -> None:
        """Fetch the small requests of the last loop iteration together.

        A Fetch requests all its partitions in one iteration.
        """
        requests, self._small_requests = self._small_requests, []
        for get in merged(requests, self._get_bytes):
            self._start_get(get)

    def _start_get(self, requests: list[BlockRequest]) -> None:
        self._start_task(f"get {requests[0].row.object_id}@{requests[0].start}", self._get(requests))

    async def _load(self, row: ObjectRow, run: StreamEntries, reader: Hashable) -> list[Buffer | Corrupt]:
        """Try once to read and verify a run of blocks. Their cache space is reserved while the GET is in flight."""
        start, end = run[0].position, run[-1].position + run[-1].length
        reserved = self._cache.reserve(end - start, reader)
        try:
            data = memoryview(await self._store.get_once(keys.data_key(row.object_id), start, end))
            blocks = await _checked(data, run)
        finally:
            self._cache.release(reserved)
        self.bytes_total += len(data)
        return blocks

    async def _get(self, requests: list[BlockRequest]) -> None:
        """Run one ranged GET. An error goes to the readers of its blocks, and does not fail the process."""
        row, run = requests[0].row, [entry for request in requests for entry in request.run]
        is_shared = len(requests) > 1
        futures = [self._loading[row.object_id, entry.position] for entry in run]
        try:
            load = partial(self._load, row, run, None if is_shared else requests[0].reader)
            blocks = await self._limiter.run(row.object_id, load)
            if is_shared:  # the cache evicts each reader's blocks separately, so they must not share a buffer
                blocks = [block if isinstance(block, Corrupt) else bytes(block) for block in blocks]
            remaining = iter(blocks)
            for request in requests:
                placed = zip(request.run, remaining, strict=False)
                if sound := [(entry.position, block) for entry, block in placed if not isinstance(block, Corrupt)]:
                    self._cache.put(row.object_id, sound, request.reader)
            for block, future in zip(blocks, futures, strict=True):
                _settle(future, block)
        except (asyncio.CancelledError, AutomqError) as error:
            for future in futures:
                _settle(future, error)
            if isinstance(error, asyncio.CancelledError):
                raise
        finally:
            for entry in run:
                self._loading.pop((row.object_id, entry.position), None)


def _further_blocks_deadline() -> float:
    return asyncio.get_running_loop().time() + _FURTHER_BLOCKS_S


def _settle(future: asyncio.Future[Buffer], outcome: Buffer | BaseException) -> None:
    if future.done():
        return
    if isinstance(outcome, BaseException):
        future.set_exception(outcome)
        future.exception()  # read-ahead blocks may have no waiting reader
    else:
        future.set_result(outcome)


async def _checked(data: memoryview, run: StreamEntries) -> list[Buffer | Corrupt]:
    """Return each block, or its checksum error, which does not affect the other blocks.

    COST: verifying all blocks in one loop iteration would delay producers.
    """
    start, slicer = run[0].position, TimeSlicer(_BYTES_PER_SLICE, Priority.URGENT)
    blocks: list[Buffer | Corrupt] = []
    for entry in run:
        block = data[entry.position - start : entry.position - start + entry.length]
        try:
            encoder.check_block(entry, block)
        except Corrupt as damage:
            blocks.append(damage.with_traceback(None))  # the traceback would keep `data` in a reference cycle
        else:
            blocks.append(block)
        await slicer.spend(entry.length)
    return blocks
