"""An in-memory bucket with seeded faults, used in place of the real adapters by tests and the simulator.

A `MemoryStore` holds the objects. Each `MemoryBucket` is one client of the store and has its own faults, so a test can
disconnect a single broker. All waits use asyncio.sleep and all random draws come from the seed, so the same calls in
the same order see the same faults.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, field
from hashlib import md5
from random import Random

import crc32c
from automq_broker.adapters.bucket.composition import check_copy, check_limits
from automq_broker.kernel.errors import Corrupt
from automq_broker.ports import (
    PART_BYTES_MIN,
    BucketDenied,
    BucketRateLimited,
    BucketUnavailable,
    Buffer,
    CopiedRange,
    CopyFailed,
    CopyUnsupported,
    NotFound,
    ObjectStat,
    Part,
    PreconditionFailed,
)

LIST_PAGE = 1000


@dataclass(slots=True, kw_only=True)
class Faults:
    """Fault settings: probabilities per request, and time ranges in seconds. Tests may change them at any time."""

    unavailable: float = 0.0
    """The request fails with 503 and has no effect."""
    timeout_applied: float = 0.0
    """A write is applied, but its response is lost."""
    timeout_lost: float = 0.0
    """A write is not applied and gets no response. Both kinds of timeout take `timeout_s`."""
    conflict: float = 0.0
    """A conditional write is refused although its condition holds (409, or 412 after an inner retry)."""
    conflict_applied: float = 0.0
    """A conditional write is applied but returns 412."""
    short_read: float = 0.0
    """The body of a GET is truncated. The adapters detect this and raise an error."""
    corrupt_read: float = 0.0
    """A GET returns data with one flipped bit, which only a checksum detects."""
    copy_failed: float = 0.0
    """The copy of one part fails with an internal error, and nothing is stored."""
    copy_wrong: float = 0.0
    """The copy of one part has a flipped bit, which the store's checksum shows."""
    copy_short: float = 0.0
    """The copy of one part lacks its last bytes, which the store's checksum shows."""
    copy_lost: float = 0.0
    """`compose` succeeds, but the stored object lacks one of the parts."""
    slow: float = 0.0
    latency_s: tuple[float, float] = (0.0, 0.0)
    slow_s: tuple[float, float] = (1.0, 10.0)
    late_s: float = 0.0
    """The delay between applying a `put` and responding to it."""
    timeout_s: float = 10.0
    outage: bool = False
    """Every request fails as unavailable until it is switched off."""
    denied: bool = False
    """Every request fails as denied until it is switched off."""
    quota_bytes: int | None = None
    """Every write fails as unavailable while the store holds this many bytes. Reads and deletes still work."""
    withheld: frozenset[str] = frozenset()
    """Keys for which a GET is denied, as for objects that are archived or encrypted with a disabled key."""
    withheld_as: type[BucketDenied | BucketUnavailable] = BucketDenied
    spared_bytes: int = 0
    """The number of leading bytes of those objects that stay readable. A store may spread an object over several disks."""


@dataclass(slots=True)
class _Stored:
    data: bytes
    etag: str
    modified_ms: int


@dataclass(slots=True)
class MemoryStore:
    """The stored objects: strongly consistent, and shared by any number of clients."""

    objects: dict[str, _Stored] = field(default_factory=dict)
    rewrite_interval_s: float = 0.0
    """A write gets 429 if its key was written less than this long ago. GCS and R2 allow one write a second."""
    written_at: dict[str, float] = field(default_factory=dict)
    """The event loop's time of each key's last write. Kept only if there is a `rewrite_interval_s`."""
    slow_to_list: set[str] = field(default_factory=set)
    """Keys that stand for millions of delete markers. A listing that would cross one times out."""
    can_copy: bool = True
    has_copy_checksums: bool = True
    """Without either of these two, `compose` raises CopyUnsupported."""
    part_bytes_min: int = PART_BYTES_MIN
    """The minimum size of every part of a composed object but the last. Tests with small objects lower it."""

    def keys(self, prefix: str = "") -> list[str]:
        """All keys below `prefix`, sorted."""
        return sorted(key for key in self.objects if key.startswith(prefix))

    def size_bytes(self) -> int:
        """Return the total size of all objects."""
        return sum(len(each.data) for each in self.objects.values())

    def data(self, key: str) -> bytes:
        """Return the bytes of an object, bypassing fault injection."""
        return self.objects[key].data

    def plant(self, key: str, data: bytes) -> None:
        """Store bytes directly, bypassing fault injection, to simulate corruption or a foreign object."""
        self.objects[key] = _Stored(data, md5(data, usedforsecurity=False).hexdigest(), 0)


class MemoryBucket:
    """Implements the Bucket port on a MemoryStore.

    `requests` counts the requests that S3 would bill: put, part, copy_part, create_multipart, complete_multipart,
    put_if_match, get, head, list and delete. `errors` counts the injected faults. `bytes_in` and `bytes_out` count
    transferred payload bytes, and `bytes_copied` those that stayed in the store.
    """

    def __init__(
        self,
        store: MemoryStore | None = None,
        *,
        faults: Faults | None = None,
        seed: int = 0,
        now_ms: Callable[[], int] = lambda: 0,
        part_bytes: int = 64 * 1024 * 1024,
        single_put_bytes: int = 128 * 1024 * 1024,
    ) -> None:
        self.store = store if store is not None else MemoryStore()
        self.faults = faults if faults is not None else Faults()
        self.requests: Counter[str] = Counter()
        self.errors: Counter[str] = Counter()
        self.bytes_in = 0
        self.bytes_out = 0
        self.bytes_copied = 0
        self.is_closed = False
        self._random = Random(seed)
        self._now_ms = now_ms
        self._part_bytes = part_bytes
        self._single_put_bytes = single_put_bytes

    @property
    def puts(self) -> int:
        """All requests that S3 bills in the PUT and POST class."""
        kinds = ("put", "part", "copy_part", "create_multipart", "complete_multipart", "put_if_match")
        return sum(self.requests[kind] for kind in kinds)

    async def get(self, key: str, start: int = 0, end: int | None = None) -> Buffer:
        """See Bucket.get."""
        await self._enter("get")
        if key in self.faults.withheld and not (end and end <= self.faults.spared_bytes):
            raise self.faults.withheld_as(f"{key} is archived")
        found = self._find(key)
        stop = len(found.data) if end is None else end
        if not 0 <= start <= stop <= len(found.data):
            raise Corrupt(f"{key} has {len(found.data)} bytes; {start}..{stop} were asked for")
        return self._hand_out(found.data[start:stop], can_corrupt=True)

    async def get_with_etag(self, key: str) -> tuple[bytes, str]:
        """See Bucket.get_with_etag. Never corrupted: S3 checks what carries an ETag end to end."""
        await self._enter("get")
        found = self._find(key)
        return self._hand_out(found.data, can_corrupt=False), found.etag

    async def put(self, key: str, segments: Sequence[Buffer], *, if_absent: bool = False) -> str:
        """See Bucket.put. Fails the test if a buffer changed before this returned."""
        before = b"".join(segments)
        self._count_put(len(before))
        etag = await self._write(key, before, if_absent, lambda: not (if_absent and key in self.store.objects))
        if self.faults.late_s:
            await asyncio.sleep(self.faults.late_s)
        assert b"".join(segments) == before, f"a buffer of {key} was changed while it was being stored"
        return etag

    async def put_stream(self, key: str, parts: AsyncIterator[Sequence[Buffer]], *, if_absent: bool = False) -> None:
        """See StreamingBucket.put_stream."""
        joined = [b"".join(part) async for part in parts]
        assert len(set(map(len, joined[:-1]))) <= 1, f"the parts of {key} differ in size"
        await self.put(key, joined, if_absent=if_absent)

    async def put_if_match(self, key: str, data: bytes, etag: str) -> str:
        """See Bucket.put_if_match."""
        self.requests["put_if_match"] += 1

        def is_met() -> bool:
            found = self.store.objects.get(key)
            return found is not None and found.etag == etag

        return await self._write(key, bytes(data), True, is_met)

    async def compose(self, key: str, parts: Sequence[Part]) -> None:
        """See Bucket.compose. The faults of a write apply to the completion."""
        check_limits(parts, self.store.part_bytes_min)
        await self._enter("create_multipart")
        stored = []
        for part in parts:
            if isinstance(part, CopiedRange):
                stored.append(await self._copy(part))
            else:
                await self._enter("part")
                stored.append(b"".join(part))
                self.bytes_in += len(stored[-1])
        if self._draw(self.faults.copy_lost):
            self.errors["copy_lost"] += 1
            del stored[self._random.randrange(len(stored))]
        self.requests["complete_multipart"] += 1
        await self._write(key, b"".join(stored), True, lambda: key not in self.store.objects, is_sent=False)

    async def head(self, key: str) -> ObjectStat:
        """See Bucket.head."""
        await self._enter("head")
        return self._stat(key, self._find(key))

    async def list(self, prefix: str, start_after: str = "") -> list[ObjectStat]:
        """See Bucket.list."""
        await self._enter("list")
        if any(key.startswith(prefix) and key > start_after for key in self.store.slow_to_list):
            raise BucketUnavailable(f"list {prefix}: timed out")
        keys = [key for key in self.store.keys(prefix) if key > start_after][:LIST_PAGE]
        return [self._stat(key, self.store.objects[key]) for key in keys]

    async def delete_many(self, keys: Sequence[str]) -> None:
        """See Bucket.delete_many. After a lost response, some of the keys may be deleted."""
        assert len(keys) <= LIST_PAGE
        self.requests["delete"] += 1
        outcome = await self._outcome(is_conditional=False)
        if outcome != "timeout_lost":
            for key in keys:
                self.store.objects.pop(key, None)
        self._answer(outcome)

    async def close(self) -> None:
        """See Bucket.close."""
        self.is_closed = True

    async def _copy(self, source: CopiedRange) -> bytes:
        await self._enter("copy_part")
        if not self.store.can_copy:
            raise CopyUnsupported("501 NotImplemented (injected)")
        if source.key in self.faults.withheld:
            raise self.faults.withheld_as(f"{source.key} is archived")
        data = self._find(source.key).data[source.start : source.end]
        if len(data) != source.size:
            raise CopyFailed(f"{source.key} ends before byte {source.end}")
        if self._draw(self.faults.copy_failed):
            self.errors["copy_failed"] += 1
            raise BucketUnavailable("200 InternalError (injected)")
        if self._draw(self.faults.copy_wrong):
            self.errors["copy_wrong"] += 1
            data = self._with_flipped_bit(data)
        elif self._draw(self.faults.copy_short):
            self.errors["copy_short"] += 1
            data = data[: self._random.randrange(len(data))]
        if not self.store.has_copy_checksums:
            raise CopyUnsupported("the store reports no CRC32C of a copy (injected)")
        check_copy(source, crc32c.crc32c(data))
        self.bytes_copied += len(data)
        return data

    async def _enter(self, kind: str) -> None:
        self.requests[kind] += 1
        await self._delay()
        self._refuse()

    async def _delay(self) -> None:
        low, high = self.faults.slow_s if self._draw(self.faults.slow) else self.faults.latency_s
        wait_s = self._random.uniform(low, high)
        if wait_s > 0:
            await asyncio.sleep(wait_s)
        else:
            await asyncio.sleep(0)

    def _refuse(self) -> None:
        if self.faults.denied:
            self.errors["denied"] += 1
            raise BucketDenied("403 AccessDenied (injected)")
        if self.faults.outage or self._draw(self.faults.unavailable):
            self.errors["unavailable"] += 1
            raise BucketUnavailable("503 SlowDown (injected)")

    async def _outcome(self, *, is_conditional: bool) -> str:
        await self._delay()
        self._refuse()
        for name in ("timeout_applied", "timeout_lost"):
            if self._draw(getattr(self.faults, name)):
                await asyncio.sleep(self.faults.timeout_s)
                return name
        if is_conditional:
            for name in ("conflict", "conflict_applied"):
                if self._draw(getattr(self.faults, name)):
                    return name
        return "done"

    async def _write(
        self, key: str, data: bytes, is_conditional: bool, is_met: Callable[[], bool], *, is_sent: bool = True
    ) -> str:
        outcome = await self._outcome(is_conditional=is_conditional)
        if self.faults.quota_bytes is not None and self.store.size_bytes() >= self.faults.quota_bytes:
            raise BucketUnavailable("403 QuotaExceeded (injected)")
        now = asyncio.get_running_loop().time()
        if key in self.store.written_at and now < self.store.written_at[key] + self.store.rewrite_interval_s:
            self.errors["too_soon"] += 1
            raise BucketRateLimited(f"{key}: 429, written again too soon")
        etag = md5(data, usedforsecurity=False).hexdigest()
        # The condition check and the write happen in one loop iteration, which makes them atomic.
        if outcome in ("done", "timeout_applied", "conflict_applied"):
            if is_met():
                self.bytes_in += len(data) if is_sent else 0
                self.store.objects[key] = _Stored(data, etag, self._now_ms())
                if self.store.rewrite_interval_s:
                    self.store.written_at[key] = now
            elif outcome == "done":
                raise PreconditionFailed(f"{key}: 412")
        self._answer(outcome)
        return etag

    def _answer(self, outcome: str) -> None:
        if outcome == "done":
            return
        self.errors[outcome] += 1
        if outcome.startswith("timeout"):
            raise BucketUnavailable("timed out (injected)")
        raise PreconditionFailed("409 or 412 (injected)")

    def _find(self, key: str) -> _Stored:
        found = self.store.objects.get(key)
        if found is None:
            raise NotFound(key)
        return found

    def _hand_out(self, data: bytes, *, can_corrupt: bool) -> bytes:
        if self._draw(self.faults.short_read):
            self.errors["short_read"] += 1
            raise BucketUnavailable("the body broke off (injected)")
        self.bytes_out += len(data)
        if can_corrupt and data and self._draw(self.faults.corrupt_read):
            self.errors["corrupt_read"] += 1
            return self._with_flipped_bit(data)
        return data

    def _with_flipped_bit(self, data: bytes) -> bytes:
        flipped = bytearray(data)
        flipped[self._random.randrange(len(data))] ^= 1 << self._random.randrange(8)
        return bytes(flipped)

    def _stat(self, key: str, found: _Stored) -> ObjectStat:
        return ObjectStat(key=key, size=len(found.data), etag=found.etag, modified_ms=found.modified_ms)

    def _count_put(self, size: int) -> None:
        if size <= self._single_put_bytes:
            self.requests["put"] += 1
            return
        self.requests["create_multipart"] += 1
        self.requests["part"] += -(-size // self._part_bytes)
        self.requests["complete_multipart"] += 1

    def _draw(self, probability: float) -> bool:
        return probability > 0 and self._random.random() < probability
