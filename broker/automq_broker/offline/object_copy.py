"""Copies data objects from one bucket to another, for `automq backup` and `automq restore`.

An object's CRC in the metadata covers only its index and trailer. The index holds the CRCs of the blocks and
checkpoints, so the copier checks those on the way, and again when it reads the copy back. Damaged bytes are never stored.
"""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Container, Iterable, Iterator, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import islice

from crc32c import crc32c

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.concurrency.byte_semaphore import ByteSemaphore
from automq_broker.concurrency.gather import gather_or_cancel
from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.kernel.ids import ObjectId
from automq_broker.metadata.rows import ObjectRow
from automq_broker.objects.content_check import ContentCheck
from automq_broker.objects.encoder import with_cluster_id
from automq_broker.objects.keys import DATA_PREFIX, data_key
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.offline.objects import read_index
from automq_broker.offline.survey import list_all
from automq_broker.ports import BucketDenied, BucketUnavailable, Buffer, NotFound, PreconditionFailed

_OBJECTS_AT_ONCE = 64
_ATTEMPTS = 10
"""The attempts for one object. A checksum error may come from the network, so it is retried too."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CopyLimits:
    """The sizes that bound the memory of a copy."""

    memory_bytes: int = 256 << 20
    """The object data that is in memory at once."""
    whole_bytes: int = 128 << 20
    """The largest object that is written with one request. A larger one is streamed."""
    part_bytes: int = 8 << 20
    """The size of a read, and of a part of a streamed object."""
    parts_ahead: int = 3
    """The parts of an object that are read at once while it is streamed or checked."""


@dataclass(slots=True, kw_only=True)
class CopyResult:
    """The outcome of a copy. The target has every object only if `damaged` and `missing` are empty."""

    crcs: dict[ObjectId, int] = field(default_factory=dict)
    """The CRC of each object that is now in the target."""
    copied_objects: int = 0
    copied_bytes: int = 0
    damaged: dict[str, str] = field(default_factory=dict)
    """The reason for each key that is damaged in the source, or is damaged in the target and cannot be replaced."""
    missing: list[str] = field(default_factory=list)
    """The keys that the source lacks."""
    checked: set[str] = field(default_factory=set)
    """The keys that were read in full from the target, and are intact."""

    @property
    def failed(self) -> dict[str, str]:
        """The reason for each key that is damaged or missing."""
        return self.damaged | dict.fromkeys(self.missing, "the source lacks it")


class ObjectCopier:
    """Copies the data objects that the target lacks, in parallel and with bounded memory.

    With `new_cluster_id`, each copy gets that id in its trailer. `advance` gets the size of each finished object.
    """

    def __init__(
        self,
        source: DeadlineBucket,
        target: DeadlineBucket,
        *,
        new_cluster_id: str | None = None,
        advance: Callable[[float], None] = lambda _: None,
        limits: CopyLimits | None = None,
    ) -> None:
        self._source = source
        self._target = target
        self._new_cluster_id = new_cluster_id
        self._advance = advance
        self._limits = limits or CopyLimits()
        self._memory = ByteSemaphore(self._limits.memory_bytes)
        self._result = CopyResult()

    async def copy(self, rows: Iterable[ObjectRow], *, verified: Container[ObjectId] = ()) -> CopyResult:
        """Copy the objects of `rows`. Raises Refused if a bucket keeps failing or denies access.

        An object that the target already has is read back in full, because an earlier run may have been killed before
        it did so. For the objects in `verified`, only the size and the CRC are compared.
        """
        sizes = {stat.key: stat.size async for stat in list_all(self._target, DATA_PREFIX)}

        async def work(queue: Iterator[ObjectRow]) -> None:
            for row in queue:
                key = data_key(row.object_id)
                try:
                    await self._copy(row, sizes.get(key), is_verified=row.object_id in verified)
                except NotFound:
                    self._result.missing.append(key)
                except Corrupt as error:
                    self._result.damaged[key] = str(error)
                self._advance(row.size)

        shared = iter(rows)
        await gather_or_cancel([asyncio.create_task(work(shared)) for _ in range(_OBJECTS_AT_ONCE)])
        return self._result

    async def _copy(self, row: ObjectRow, size: int | None, *, is_verified: bool) -> None:
        """Make the target hold the object. `size` is its present size there. Raises NotFound and Corrupt."""
        key, backoff = data_key(row.object_id), self._target.backoff()
        crc = row.crc if self._new_cluster_id is None else crc32c(await self._new_tail(row))
        is_written, attempts = False, 0
        while size != row.size or not await self._is_intact(row, crc, is_deep=is_written or not is_verified):
            attempts += 1
            if attempts > _ATTEMPTS:
                raise Refused(f"{key} is not intact in the target after {_ATTEMPTS} attempts to write it")
            if size is not None:
                await self._check_replaceable(key, size, crc)
            try:
                await self._write(row, if_absent=size is None)
                is_written, size = True, row.size
            except (BucketUnavailable, PreconditionFailed, Corrupt) as error:
                if attempts == _ATTEMPTS:
                    raise error if isinstance(error, Corrupt) else Refused(f"cannot write {key}: {error}") from None
                if not isinstance(error, Corrupt):
                    await backoff.wait()
                    # The write may have been applied, and a target that forbids overwriting would deny a second one.
                    is_written, size = True, await self._size_in_target(key)
            except Refused as error:
                if size is None or not isinstance(error.__cause__, BucketDenied):
                    raise
                raise Corrupt(f"the target's copy is damaged and cannot be replaced: {error}") from error
        self._result.crcs[row.object_id] = crc
        if is_written or not is_verified:
            self._result.checked.add(key)
        if is_written:
            self._result.copied_objects += 1
            self._result.copied_bytes += row.size

    async def _check_replaceable(self, key: str, size: int, crc: int) -> None:
        """Raise Refused if the key holds another valid object, which an older backup may need."""
        with suppress(Corrupt, NotFound):
            if (await read_index(partial(self._target.get_data, key), size)).crc != crc:
                raise Refused(f"the target has another object under {key}, from a different history: use a new target")

    async def _size_in_target(self, key: str) -> int | None:
        try:
            return (await self._target.head(key)).size
        except NotFound:
            return None

    async def _is_intact(self, row: ObjectRow, crc: int, *, is_deep: bool) -> bool:
        """Whether the target's object has this CRC and, with `is_deep`, intact blocks and checkpoints."""
        try:
            tail = await _read_tail(self._target, row, crc)
        except (Corrupt, NotFound):
            return False
        if not is_deep:
            return True
        async with self._reserved(min(row.size, self._window_bytes)):
            for _ in range(_ATTEMPTS):
                try:
                    async with aclosing(self._parts(self._target, row, tail, self._limits.parts_ahead)) as parts:
                        async for _part in parts:
                            pass
                except Corrupt:
                    continue
                except NotFound:
                    return False
                return True
        return False

    async def _write(self, row: ObjectRow, *, if_absent: bool) -> None:
        key, tail = data_key(row.object_id), await self._new_tail(row)
        is_whole = row.size <= self._limits.whole_bytes
        ahead = row.size // self._limits.part_bytes + 1 if is_whole else self._limits.parts_ahead
        async with (
            self._reserved(row.size if is_whole else self._window_bytes),
            aclosing(self._parts(self._source, row, tail, ahead)) as parts,
        ):
            if is_whole:
                await self._target.put(key, [each async for part in parts for each in part], if_absent=if_absent)
            else:
                await self._target.put_stream(key, parts, if_absent=if_absent)

    async def _new_tail(self, row: ObjectRow) -> Buffer:
        """Return the index and the trailer that the copy gets."""
        tail = await _read_tail(self._source, row, row.crc)
        return tail if self._new_cluster_id is None else with_cluster_id(tail, self._new_cluster_id)

    async def _parts(
        self, bucket: DeadlineBucket, row: ObjectRow, tail: Buffer, ahead: int
    ) -> AsyncGenerator[Sequence[Buffer]]:
        """Yield the object's data from `bucket`, followed by `tail`, in parts of equal size.

        Raises Corrupt before it yields the end of a damaged block.
        """
        key, step, data_end = data_key(row.object_id), self._limits.part_bytes, row.index_position
        check = ContentCheck(tail)
        unread = iter(range(0, data_end, step))
        reads: deque[asyncio.Task[Buffer]] = deque()
        try:
            for start in range(0, row.size, step):
                for at in islice(unread, ahead - len(reads)):
                    reads.append(asyncio.create_task(bucket.get_data(key, at, min(at + step, data_end))))
                data = await reads.popleft() if reads else b""
                check.update(data)
                of_tail = memoryview(tail)[max(0, start - data_end) : max(0, start + step - data_end)]
                yield [each for each in (data, of_tail) if len(each)]
        finally:
            for read in reads:
                read.cancel()
            await asyncio.gather(*reads, return_exceptions=True)

    @property
    def _window_bytes(self) -> int:
        return (self._limits.parts_ahead + 1) * self._limits.part_bytes

    @asynccontextmanager
    async def _reserved(self, size: int) -> AsyncIterator[None]:
        await self._memory.enter(size)
        try:
            yield
        finally:
            self._memory.leave(size)


async def _read_tail(bucket: DeadlineBucket, row: ObjectRow, crc: int) -> Buffer:
    """Return an object's index and trailer. Raises Corrupt unless they have this CRC."""

    def checked(tail: Buffer) -> Buffer:
        if crc32c(tail) != crc:
            raise Corrupt("its index and trailer do not have the CRC that the metadata records")
        return tail

    return await read_intact(partial(bucket.get_data, data_key(row.object_id), row.index_position, row.size), checked)
