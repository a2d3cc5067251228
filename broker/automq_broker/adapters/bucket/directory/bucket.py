"""Stores objects as files in a local directory, with the semantics of an S3 bucket.

This is the default bucket, and needs nothing installed.

A key is a path below the root. Files are never changed in place. A write goes to a temporary file, is synced, and
appears under its key by one rename or link. So a reader sees the old object or the new one, and a crash leaves at most
a temporary file. A file is replaced or deleted under an exclusive flock of its area (`locks`). That makes
`put_if_match` (read, compare, rename) atomic, also across processes.

A directory entry is durable once its directory has been synced (see `filesystem.fsync`). If that sync fails, the object
is visible although it may not be durable. So a retry, or a read that checks the outcome of a write, first rewrites the
object (`_settle`).

ETags: for objects up to 256 KiB (the head, deltas) the ETag is a hash of the content, as on S3. Hashing data objects
for every listing would read the whole store, so the ETag of a larger object consists of its size, inode and
modification time, whose nanoseconds are random for every write.
"""

import fcntl
import os
import secrets
import time
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager, suppress
from functools import partial
from hashlib import blake2b
from itertools import groupby
from pathlib import Path
from stat import S_ISREG
from typing import TypeVar

import crc32c

from automq_broker.adapters.bucket.composition import check_copy, check_limits
from automq_broker.adapters.bucket.directory.errors import translated
from automq_broker.adapters.bucket.directory.locks import area_lock
from automq_broker.adapters.bucket.part_stream import write_stream
from automq_broker.adapters.filesystem.files import (
    LIST_PAGE,
    check_key,
    check_reserve,
    remove_abandoned,
    sync_file,
    temporary_name,
    walk,
    write_all,
)
from automq_broker.adapters.filesystem.fsync import DurableNames
from automq_broker.adapters.process.io_threads import BucketThreads
from automq_broker.contract.private_files import private_file_mode
from automq_broker.kernel.errors import Corrupt
from automq_broker.objects.keys import DATA_PREFIX
from automq_broker.ports import (
    BucketUnavailable,
    Buffer,
    CopiedRange,
    CopyFailed,
    NotFound,
    ObjectStat,
    Part,
    PreconditionFailed,
)

T = TypeVar("T")

_Page = list[ObjectStat]

_HASHED_BYTES_MAX = 256 * 1024
_COPY_CHUNK_BYTES = 1024 * 1024
_THREADS = 8
_TEMPORARY = ".tmp"
_ABANDONED_S = 600.0
_LANDMARKS = ("meta", "wal")
"""Subdirectories that identify the bucket of a cluster, or of its WALs alone. Deleting keys never removes a directory."""


class DirectoryBucket:
    """An S3-like object store that keeps each object as a file in a local directory.

    It implements `ports.Bucket`, and creates the directory if it is missing. Several processes may share the directory.

    Raises BucketUnavailable if the disk is full or fails, and BucketDenied if permissions are missing. If a directory
    that held a cluster disappears while the process runs, calls raise BucketUnavailable until it is back.
    """

    def __init__(self, root: Path) -> None:
        self.root = root.absolute()
        # SAFETY: a streamed write holds its thread while it waits for its parts, which may be read from this bucket.
        self._readers = BucketThreads("bucket-read", _THREADS)
        self._writers = BucketThreads("bucket-write", _THREADS)
        self._names = DurableNames(self.root)
        self._read_durably: dict[Path, tuple[int, int]] = {}
        with translated(str(self.root)):
            self._names.make_directory(self.root / _TEMPORARY)
            remove_abandoned(self.root / _TEMPORARY, _ABANDONED_S, time.time())
            self._check_in_place()

    def __repr__(self) -> str:
        return f"DirectoryBucket({str(self.root)!r})"

    async def get(self, key: str, start: int = 0, end: int | None = None) -> Buffer:
        """See Bucket.get. A range beyond the end of the object raises Corrupt, because a retry cannot fix it."""
        return await self._readers.read(self._guarded(key, partial(self._read, key, start, end)))

    async def get_with_etag(self, key: str) -> tuple[bytes, str]:
        """See Bucket.get_with_etag. The ETag and the content come from one open file, so they match.

        The returned content is durable, even if its writer died before syncing it.
        """
        return await self._readers.read(self._guarded(key, partial(self._read_with_etag, key)))

    async def put(self, key: str, segments: Sequence[Buffer], *, if_absent: bool = False) -> str:
        """See Bucket.put. With `if_absent`, exactly one of several concurrent writers wins, also across processes."""
        return await self._write(key, partial(self._store, key, [segments], if_absent))

    async def put_stream(self, key: str, parts: AsyncIterator[Sequence[Buffer]], *, if_absent: bool = False) -> None:
        """See StreamingBucket.put_stream."""
        await write_stream(parts, lambda pulled: self._write(key, partial(self._store, key, pulled, if_absent)))

    async def put_if_match(self, key: str, data: bytes, etag: str) -> str:
        """See Bucket.put_if_match; a missing object is a failed precondition too."""
        return await self._write(key, partial(self._replace, key, data, etag))

    async def compose(self, key: str, parts: Sequence[Part]) -> None:
        """See Bucket.compose."""
        check_limits(parts)
        for source in dict.fromkeys(part.key for part in parts if isinstance(part, CopiedRange)):
            await self.head(source)  # `_write` reports a missing file as an outage
        await self._write(key, partial(self._store, key, self._chunks(parts), if_absent=True))

    async def head(self, key: str) -> ObjectStat:
        """See Bucket.head."""
        return await self._readers.read(self._guarded(key, partial(self._stat, key)))

    async def list(self, prefix: str, start_after: str = "") -> list[ObjectStat]:
        """See Bucket.list; objects deleted while the listing runs are left out."""
        return await self._readers.read(self._guarded(prefix, partial(self._list, prefix, start_after)))

    async def delete_many(self, keys: Sequence[str]) -> None:
        """See Bucket.delete_many; empty directories stay."""
        await self._write("", partial(self._delete, list(keys)))

    async def close(self) -> None:
        """Release the threads. No lock is held between calls."""
        self._readers.close()
        self._writers.close()

    async def _write(self, key: str, work: Callable[[], T]) -> T:
        try:
            return await self._writers.write(self._guarded(key, work))
        except NotFound as gone:  # not a valid result of a write: a directory or the temporary file was removed
            raise BucketUnavailable(str(gone)) from None

    def _guarded(self, key: str, work: Callable[[], T]) -> Callable[[], T]:
        def run() -> T:
            with translated(key or str(self.root)):
                self._check_in_place()
                try:
                    return work()
                finally:
                    self._check_in_place()

        return run

    # Everything below runs on the bucket's threads.

    def _path(self, key: str) -> Path:
        check_key(key)
        return self.root / key

    def _read(self, key: str, start: int, end: int | None) -> bytes:
        with open(self._path(key), "rb", buffering=0) as file:
            size = os.fstat(file.fileno()).st_size
            stop = size if end is None else end
            if not 0 <= start <= stop <= size:
                raise Corrupt(f"{key} has {size} bytes, but bytes {start}..{stop} were requested")
            chunks = []
            while start < stop:
                chunk = os.pread(file.fileno(), stop - start, start)
                if not chunk:
                    raise Corrupt(f"{key} ended at byte {start} while it was read")
                chunks.append(chunk)
                start += len(chunk)
        return chunks[0] if len(chunks) == 1 else b"".join(chunks)

    def _chunks(self, parts: Sequence[Part]) -> Iterator[Sequence[Buffer]]:
        """Yield the content of `parts`, and raise CopyFailed after a range with the wrong checksum."""
        for part in parts:
            if not isinstance(part, CopiedRange):
                yield part
                continue
            crc = 0
            for start in range(part.start, part.end, _COPY_CHUNK_BYTES):
                try:
                    chunk = self._read(part.key, start, min(start + _COPY_CHUNK_BYTES, part.end))
                except Corrupt as error:
                    raise CopyFailed(str(error)) from None
                crc = crc32c.crc32c(chunk, crc)
                yield [chunk]
            check_copy(part, crc)

    def _read_with_etag(self, key: str) -> tuple[bytes, str]:
        path = self._path(key)
        self._settle(path)
        with self._names.durable(path) as sync, open(path, "rb", buffering=0) as file:
            status = os.fstat(file.fileno())
            data = file.readall()
            this_write = status.st_ino, status.st_mtime_ns
            if self._read_durably.get(path) != this_write:
                sync()
                self._read_durably[path] = this_write
            return data, _etag(status, lambda: data)

    def _stat(self, key: str) -> ObjectStat:
        with open(self._path(key), "rb", buffering=0) as file:
            status = os.fstat(file.fileno())
            return ObjectStat(
                key=key,
                size=status.st_size,
                etag=_etag(status, file.readall),
                modified_ms=status.st_mtime_ns // 1_000_000,
            )

    def _store(self, key: str, parts: Iterable[Sequence[Buffer]], if_absent: bool) -> str:
        target = self._path(key)
        self._names.make_directory(target.parent)
        with self._temporary(parts) as (path, etag), self._names.durable(target) as sync:
            if key.startswith(DATA_PREFIX):
                check_reserve(path.parent)  # after the write, so that concurrent writes are counted too
            try:
                (self._link if if_absent else self._rename)(path, target)
            except FileExistsError:
                self._settle(target)  # it may be our own earlier attempt, which the caller treats as a success
                sync()  # that attempt may still be in progress, between its link and its fsync
                raise PreconditionFailed(f"{key} exists") from None
            sync()
        return etag

    def _link(self, path: Path, target: Path) -> None:
        """Link the file to `target`, or raise FileExistsError. The obstacle may be the temporary directory of `_unlink`."""
        try:
            os.link(path, target)
        except FileExistsError:
            if target.is_file():
                raise
            with area_lock(self.root, target):
                os.link(path, target)

    def _rename(self, path: Path, target: Path) -> None:
        with area_lock(self.root, target):
            os.replace(path, target)

    def _check_in_place(self) -> None:
        """Raise BucketUnavailable if the bucket's directory has disappeared.

        SAFETY: after an unmount or a move, all objects would appear lost, and new objects really would be lost.
        """
        names = self._names
        if names.landmark is None and (found := [name for name in _LANDMARKS if (self.root / name).is_dir()]):
            names.landmark = self.root / found[0]
        if names.landmark is not None and not names.landmark.is_dir():
            raise BucketUnavailable(f"{names.landmark} is gone: was the directory moved, or its volume unmounted?")

    def _replace(self, key: str, data: bytes, etag: str) -> str:
        target = self._path(key)
        with self._temporary([[data]]) as (path, new_etag), self._names.durable(target) as sync:
            with area_lock(self.root, target):
                try:
                    found = self._stat(key).etag
                except FileNotFoundError:
                    raise PreconditionFailed(f"{key} does not exist") from None
                if found != etag:
                    raise PreconditionFailed(f"{key} has changed")
                os.replace(path, target)
            sync()
        return new_etag

    def _list(self, prefix: str, start_after: str) -> _Page:
        page: _Page = []
        for key in walk(self.root, prefix, start_after):
            try:
                page.append(self._stat(key))
            except FileNotFoundError:
                continue
            if len(page) == LIST_PAGE:
                break
        return page

    def _delete(self, keys: Sequence[str]) -> None:
        with suppress(FileNotFoundError):  # a crash may have left a copy of these objects' records
            remove_abandoned(self.root / _TEMPORARY, _ABANDONED_S, time.time())
        paths = sorted(map(self._path, keys))
        for parent, group in groupby(paths, key=lambda path: path.parent):
            if parent.is_dir():
                self._delete_in(parent, list(group))

    def _delete_in(self, parent: Path, paths: Sequence[Path]) -> None:
        with self._names.durable(*paths) as sync:
            with area_lock(self.root, paths[0]):
                deleted = [path for path in paths if self._unlink(path)]
            if deleted:
                sync()

    def _unlink(self, path: Path) -> bool:
        """Delete a file. Return whether it existed, or may still exist on the disk."""
        try:
            path.unlink()
        except FileNotFoundError:
            if path not in self._names.in_doubt:
                return False
            with suppress(FileExistsError):  # a concurrent link takes no area lock, and has already rewritten the entry
                path.mkdir()  # rewrite the entry as a directory, which no reader mistakes for an object
                path.rmdir()
        return True

    def _settle(self, path: Path) -> None:
        """Rewrite an object that is visible but whose directory entry may not be durable."""
        if path not in self._names.in_doubt:
            return
        with self._names.durable(path) as sync, area_lock(self.root, path):
            if path.is_file():
                with self._temporary([[path.read_bytes()]]) as (copy, _):
                    os.replace(copy, path)
                sync()

    @contextmanager
    def _temporary(self, parts: Iterable[Sequence[Buffer]]) -> Iterator[tuple[Path, str]]:
        """Yield a synced temporary file with the given content, and the ETag that it will have in the bucket."""
        path = self.root / _TEMPORARY / temporary_name()
        self._names.make_directory(path.parent)
        try:
            with open(path, "xb", buffering=0, opener=partial(os.open, mode=private_file_mode(self.root))) as file:
                fcntl.flock(file.fileno(), fcntl.LOCK_EX)  # shows other processes that the writer is alive
                for segments in parts:
                    write_all(file.fileno(), segments)
                now_s = int(time.time())
                os.utime(file.fileno(), ns=(now_s * 10**9, now_s * 10**9 + secrets.randbelow(10**9)))
                sync_file(file.fileno())
                yield path, _etag(os.fstat(file.fileno()), path.read_bytes)
        finally:
            path.unlink(missing_ok=True)


def _etag(status: os.stat_result, content: Callable[[], bytes]) -> str:
    if not S_ISREG(status.st_mode):
        raise NotFound("not an object")
    if status.st_size <= _HASHED_BYTES_MAX:
        return blake2b(content(), digest_size=16).hexdigest()
    return f"{status.st_size:x}-{status.st_ino:x}-{status.st_mtime_ns:x}"
