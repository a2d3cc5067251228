"""Downloads the objects of a WAL that is stored in S3 during crash recovery, with read-ahead and a bounded cache.

Each object (segment) is read whole, and several are read concurrently.

The recovery scan reads the log once. The upload that follows reads it once for each large stream, all at about the same
pace, so they share the cached segments.
"""

import asyncio
from collections.abc import Sequence

from automq_broker.adapters.wal.s3.segment_store import SegmentStore
from automq_broker.concurrency.byte_semaphore import ByteSemaphore
from automq_broker.kernel.lru import LruCache
from automq_broker.ports import Buffer
from automq_broker.wal.segments import WalSegment

BYTES_MAX = 32 << 20
"""Limit on the bytes being read. The cache may hold the same amount again."""


class SegmentReader:
    """Downloads and caches the objects of a WAL that is stored in S3, and verifies the CRC of each.

    Each object (segment) is read whole.
    """

    def __init__(self, store: SegmentStore, bytes_max: int = BYTES_MAX) -> None:
        self._store = store
        self._bytes_max = bytes_max
        self._gate = ByteSemaphore(bytes_max)
        self._loading: dict[WalSegment, asyncio.Task[Buffer]] = {}
        self._cache: LruCache[WalSegment, Buffer] = LruCache(bytes_max, len)

    async def read(self, segment: WalSegment, behind: Sequence[WalSegment] = ()) -> Buffer:
        """Return a segment's blocks, and prefetch as many of the segments `behind` it as fit.

        Raises as `read_whole` does.
        """
        free_bytes = self._bytes_max - segment.length
        found = self._cache.get(segment)
        source = self._load_once(segment) if found is None else found
        for each in behind:
            free_bytes -= each.length
            if free_bytes < 0:
                break
            if each not in self._cache:
                self._load_once(each)
        return await asyncio.shield(source) if isinstance(source, asyncio.Task) else source

    def is_cached_or_loading(self, segment: WalSegment) -> bool:
        """Whether the segment is cached or being read."""
        return segment in self._cache or segment in self._loading

    def clear(self) -> None:
        """Drop all cached segments."""
        self._cache.clear()

    def _load_once(self, segment: WalSegment) -> "asyncio.Task[Buffer]":
        task = self._loading.get(segment)
        if task is None:
            task = self._loading[segment] = asyncio.ensure_future(self._load(segment))
            task.add_done_callback(_retrieve_error)
        return task

    async def _load(self, segment: WalSegment) -> Buffer:
        await self._gate.enter(segment.length)
        try:
            data = await self._store.read_whole(segment)
        finally:
            self._gate.leave(segment.length)
            del self._loading[segment]
        self._cache[segment] = data
        return data


def _retrieve_error(task: "asyncio.Task[Buffer]") -> None:
    """Retrieve the error of a prefetch that no reader awaits. A reader that needs the segment reads it again."""
    if not task.cancelled():
        task.exception()
