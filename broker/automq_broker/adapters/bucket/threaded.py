"""The base class of the bucket adapters whose client libraries block."""

from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Sequence
from functools import partial

from automq_broker.adapters.bucket.delete_batching import KEYS_MAX, DeletePages
from automq_broker.adapters.bucket.part_stream import Parts, write_stream
from automq_broker.adapters.process.io_threads import BucketConcurrency, BucketThreads, ReaderThreads
from automq_broker.ports import Buffer, CopyUnsupported, ObjectStat, Part

CONTROL_THREADS = 8

Page = list[ObjectStat]


class ThreadedBucket(ABC):
    """Implements `ports.Bucket` by running a subclass's blocking requests on threads, whose names start with `name`.

    Reads, writes and control requests have separate pools, so that one kind cannot starve another.
    """

    def __init__(self, name: str, lanes: BucketConcurrency, *, keys_per_delete: int = KEYS_MAX) -> None:
        self._readers = ReaderThreads(f"{name}-get", lanes.readers, is_low_priority=lanes.has_low_priority_readers)
        self._writers = BucketThreads(f"{name}-put", lanes.writers)
        self._controllers = BucketThreads(f"{name}-control", CONTROL_THREADS)
        self._deletions = DeletePages(
            lambda keys: self._controllers.write(partial(self._delete, keys)), keys_per_delete
        )

    async def get(self, key: str, start: int = 0, end: int | None = None) -> Buffer:
        """See Bucket.get. Returns a view of the library's buffer, not a copy. A range beyond the object raises Corrupt."""
        if start == end:
            return b""
        return await self._readers.read(key, partial(self._get, key, start, end))

    async def get_with_etag(self, key: str) -> tuple[bytes, str]:
        """See Bucket.get_with_etag."""
        return await self._controllers.read(partial(self._get_with_etag, key))

    async def put(self, key: str, segments: Sequence[Buffer], *, if_absent: bool = False) -> str:
        """See Bucket.put. If cancelled, it waits until no thread reads the buffers."""
        return await self._writers.write(partial(self._put, key, segments, if_absent))

    async def put_stream(self, key: str, parts: AsyncIterator[Sequence[Buffer]], *, if_absent: bool = False) -> None:
        """See StreamingBucket.put_stream."""
        await write_stream(parts, lambda pulled: self._writers.write(partial(self._put_stream, key, pulled, if_absent)))

    async def put_if_match(self, key: str, data: bytes, etag: str) -> str:
        """See Bucket.put_if_match; a missing object is a failed precondition too."""
        return await self._controllers.write(partial(self._put_if_match, key, data, etag))

    async def compose(self, key: str, parts: Sequence[Part]) -> None:
        """See Bucket.compose. Raises CopyUnsupported unless a subclass implements it."""
        raise CopyUnsupported("only S3 copies a range of an object and reports its CRC32C")

    async def head(self, key: str) -> ObjectStat:
        """See Bucket.head."""
        return await self._controllers.read(partial(self._head, key))

    async def list(self, prefix: str, start_after: str = "") -> Page:
        """See Bucket.list."""
        return await self._controllers.read(partial(self._list, prefix, start_after))

    async def delete_many(self, keys: Sequence[str]) -> None:
        """See Bucket.delete_many."""
        await self._deletions.delete(list(keys))

    async def close(self) -> None:
        """Release the threads. Running calls are allowed to finish."""
        for threads in (self._readers, self._writers, self._controllers):
            threads.close()

    # Everything below runs on threads.

    @abstractmethod
    def _get(self, key: str, start: int, end: int | None) -> memoryview: ...

    @abstractmethod
    def _get_with_etag(self, key: str) -> tuple[bytes, str]: ...

    @abstractmethod
    def _put(self, key: str, segments: Sequence[Buffer], if_absent: bool) -> str: ...

    @abstractmethod
    def _put_stream(self, key: str, parts: Parts, if_absent: bool) -> None: ...

    @abstractmethod
    def _put_if_match(self, key: str, data: bytes, etag: str) -> str: ...

    @abstractmethod
    def _head(self, key: str) -> ObjectStat: ...

    @abstractmethod
    def _list(self, prefix: str, start_after: str) -> Page: ...

    @abstractmethod
    def _delete(self, keys: Sequence[str]) -> None: ...
