"""Single tests of an object store, which use only the bucket port. `selftest` runs them.

They work on a store that allows one write per key and second, and they list only by a whole path segment.
"""

import asyncio
import secrets
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial
from typing import Protocol, runtime_checkable

from automq_broker.bucket_client.retries import REWRITE_PAUSE_S, retry_briefly
from automq_broker.concurrency.gather import gather_or_cancel
from automq_broker.kernel.errors import AutomqError
from automq_broker.objects.keys import SELFTEST_PREFIX
from automq_broker.ports import Bucket, BucketUnavailable, NotFound, PreconditionFailed

_FIRST = b"first"
_WRITE_PAUSES_S = (REWRITE_PAUSE_S,) * 3
_DELETE_KEYS_MAX = 1000
_WRITERS = 8
_ROUNDS = 3
_REMEDY = "Use a store with conditional writes (docs/deploy/stores.md)"


class ProbeFailed(AutomqError):
    """Raised when a store's response violates the bucket port's contract."""


class Severity(Enum):
    """What it means if a store fails a probe."""

    REQUIRED = auto()
    """A broker refuses to start."""
    UNSAFE = auto()
    """A cluster can lose records. A new one is refused, and an existing one starts."""
    MINOR = auto()
    """A broker starts, and is safe unless someone deletes its objects."""


@runtime_checkable
class HasLifecycle(Protocol):
    """The interface of a bucket client that can read its store's lifecycle rules."""

    async def harmful_rules(self) -> Sequence[str]:
        """Describe each rule that removes a cluster's live objects; none if the store does not reveal its rules."""


class Sample:
    """The temporary objects of one check: three that `create` stores, and further keys from `new_key`."""

    def __init__(self, bucket: Bucket, nonce: str) -> None:
        self.bucket = bucket
        self.is_stored = False
        """Whether an object is known to have been stored, and has not been deleted."""
        self._owner = f"{SELFTEST_PREFIX}{nonce}-"
        # SAFETY: each attempt has new keys, because a write of an earlier attempt may still arrive.
        self._stem = f"{self._owner}{secrets.token_hex(4)}-"
        self._to_delete: set[str] = set()
        self.keys = [self.new_key(name) for name in "abc"]

    def new_key(self, name: str) -> str:
        """Return an unused key, which `delete` will delete."""
        self._to_delete.add(key := self._stem + name)
        return key

    async def create(self) -> None:
        """Store the objects. The first write is not retried, so that an outage is reported at once."""
        await self._create(self.keys[0], pauses_s=())
        await gather_or_cancel([asyncio.create_task(self._create(key, _WRITE_PAUSES_S)) for key in self.keys[1:]])

    async def _create(self, key: str, pauses_s: Sequence[float]) -> None:
        write = retry_briefly(lambda: self.bucket.put(key, [_FIRST], if_absent=True), pauses_s)
        if await self.stored(key, _FIRST, write) is None:
            raise ProbeFailed("the bucket says that a key exists which was never written (If-None-Match: *)")
        self.is_stored = True

    async def stored(self, key: str, data: bytes, write: Awaitable[str]) -> str | None:
        """Await a conditional write of `data`. Return the new ETag, or None if the store did not apply the write.

        A refusal is checked by reading, because it may be the answer to the retry of a write whose response was lost.
        """
        try:
            return await write
        except PreconditionFailed:
            pass
        try:
            found, etag = await self.read(key)
        except NotFound:
            return None
        return etag if found == data else None

    async def read(self, key: str) -> tuple[bytes, str]:
        """Return an object and its ETag."""
        return await retry_briefly(lambda: self.bucket.get_with_etag(key))

    async def listed(self, start_after: str = "") -> list[str]:
        """Page through selftest/, and return those of `keys` that the store lists, in its order."""
        found: list[str] = []
        while page := [
            each.key for each in await retry_briefly(partial(self.bucket.list, SELFTEST_PREFIX, start_after))
        ]:
            self._to_delete.update(key for key in page if key.startswith(self._owner))  # those of earlier attempts
            if min(page) <= start_after:
                raise ProbeFailed("the bucket ignores StartAfter and lists from the beginning: no listing would end")
            found += [key for key in page if key in self.keys]
            start_after = max(page)
        return found

    async def delete(self) -> None:
        """Delete all keys of this check, and those of the caller's earlier checks that a listing has shown."""
        keys = sorted(self._to_delete)
        for start in range(0, len(keys), _DELETE_KEYS_MAX):
            await retry_briefly(
                partial(self.bucket.delete_many, keys[start : start + _DELETE_KEYS_MAX]), _WRITE_PAUSES_S
            )
        self.is_stored = False


@dataclass(frozen=True, slots=True)
class Probe:
    """One test of a store. `run` raises ProbeFailed, with the consequence in its message."""

    title: str
    severity: Severity
    run: Callable[[Sample], Awaitable[None]]


async def _is_accepted(write: Callable[[], Awaitable[str]]) -> bool:
    try:
        await retry_briefly(write, _WRITE_PAUSES_S)
    except PreconditionFailed:
        return False
    return True


async def _create_existing(sample: Sample) -> None:
    key = sample.keys[0]
    if await _is_accepted(lambda: sample.bucket.put(key, [b"second"], if_absent=True)):
        raise ProbeFailed(
            f"this store ignores If-None-Match on PUT: two writers could both create one object. {_REMEDY}"
        )
    if bytes(await retry_briefly(lambda: sample.bucket.get(key))) != _FIRST:
        raise ProbeFailed("the bucket answered 412 to a conditional write and stored it all the same")


async def _swap(sample: Sample) -> None:
    bucket, key = sample.bucket, sample.keys[1]
    data, first = await sample.read(key)
    swap = retry_briefly(lambda: bucket.put_if_match(key, b"third", first), _WRITE_PAUSES_S)
    second = await sample.stored(key, b"third", swap)
    if second is None:
        raise ProbeFailed(
            f"this store refuses If-Match on PUT although the ETag matches: the metadata could never change. {_REMEDY}"
        )
    if second == first or data != _FIRST:
        raise ProbeFailed("the bucket's ETag did not change with the bytes of the object")
    if await _is_accepted(lambda: bucket.put_if_match(key, b"fourth", first)):
        raise ProbeFailed(f"this store ignores If-Match on PUT: two controllers could both win the metadata. {_REMEDY}")
    if await sample.read(key) != (b"third", second):
        raise ProbeFailed("the bucket does not return what was written last: it is not strongly consistent")


async def _swap_missing(sample: Sample) -> None:
    key = sample.new_key("missing")
    _, etag = await sample.read(sample.keys[2])
    if await _is_accepted(lambda: sample.bucket.put_if_match(key, _FIRST, etag)):
        raise ProbeFailed(
            "this store accepts If-Match on a missing key, as MinIO is known to do: a running broker would recreate a "
            "deleted metadata head or WAL claim. Stop all brokers before you empty or restore the bucket"
        )


async def _read_range(sample: Sample) -> None:
    if bytes(await retry_briefly(lambda: sample.bucket.get(sample.keys[2], 1, 3))) != _FIRST[1:3]:
        raise ProbeFailed("the bucket does not honour ranged reads")


async def _list_new(sample: Sample) -> None:
    if set(await sample.listed()) != set(sample.keys):
        raise ProbeFailed("the bucket does not list a key that was just written: its listings are not consistent")


async def _list_from_key(sample: Sample) -> None:
    if await sample.listed(sample.keys[0]) != sample.keys[1:]:
        raise ProbeFailed(
            "the bucket skips or reorders keys when a listing continues after a key: a broker would overlook objects"
        )


async def _race_creates(sample: Sample) -> None:
    for number in range(_ROUNDS):
        key = sample.new_key(f"create-{number}")
        await _race(sample, key, lambda key, data: sample.bucket.put(key, [data], if_absent=True))


async def _race_swaps(sample: Sample) -> None:
    for number in range(_ROUNDS):
        key = sample.new_key(f"swap-{number}")
        etag = await retry_briefly(partial(sample.bucket.put, key, [_FIRST]), _WRITE_PAUSES_S)
        await _race(sample, key, partial(sample.bucket.put_if_match, etag=etag))


async def _race(sample: Sample, key: str, write: Callable[[str, bytes], Awaitable[str]]) -> None:
    """Send several conditional writes of one key at once. A winner whose response is lost counts as refused.

    So does a throttled writer, because a store that allows one write per key and second throttles all but one.
    """
    winners = []

    async def send_all() -> None:
        failures = []

        async def compete(data: bytes) -> None:
            try:
                await write(key, data)
            except PreconditionFailed:
                return
            except BucketUnavailable as error:
                failures.append(error)
            else:
                winners.append(data)

        await gather_or_cancel([asyncio.create_task(compete(b"writer %d" % number)) for number in range(_WRITERS)])
        if len(failures) == _WRITERS:
            raise failures[0]

    await retry_briefly(send_all, _WRITE_PAUSES_S)
    if len(winners) > 1:
        raise ProbeFailed(f"{len(winners)} of {_WRITERS} concurrent writers of one key won: conditions are not atomic")
    if winners and (await sample.read(key))[0] != winners[0]:
        raise ProbeFailed("a writer that was refused replaced the winner's object: conditions are not atomic")


async def _lifecycle(sample: Sample) -> None:
    if isinstance(sample.bucket, HasLifecycle) and (found := await sample.bucket.harmful_rules()):
        raise ProbeFailed(f"{found[0]}. Remove the rule, or limit it to another prefix")


async def _delete(sample: Sample) -> None:
    await sample.delete()
    try:
        await retry_briefly(lambda: sample.bucket.head(sample.keys[0]))
    except NotFound:
        return
    raise ProbeFailed("the bucket still shows a key that was deleted")


_BASIC_PROBES = (
    Probe("creating an existing key is refused", Severity.REQUIRED, _create_existing),
    Probe("compare-and-swap accepts only the current ETag", Severity.REQUIRED, _swap),
    Probe("compare-and-swap on a missing key is refused", Severity.MINOR, _swap_missing),
    Probe("a ranged read returns that range", Severity.REQUIRED, _read_range),
    Probe("a listing shows new keys at once, and ends", Severity.REQUIRED, _list_new),
    Probe("a listing continues after a key, in order", Severity.UNSAFE, _list_from_key),
)
_RACES = (
    Probe(f"only one of {_WRITERS} concurrent creates wins", Severity.UNSAFE, _race_creates),
    Probe(f"only one of {_WRITERS} concurrent swaps wins", Severity.UNSAFE, _race_swaps),
)
_LIFECYCLE = Probe("no readable lifecycle rule removes live objects", Severity.UNSAFE, _lifecycle)
_DELETION = Probe("a deleted key is gone at once", Severity.REQUIRED, _delete)

STARTUP_PROBES = (*_BASIC_PROBES, _DELETION)
"""A probe that is added here must not be REQUIRED, so that an upgrade never stops a cluster whose store has worked."""
FULL_PROBES = (*_BASIC_PROBES, *_RACES, _LIFECYCLE, _DELETION)
UNSAFE_PROBES = tuple(each for each in FULL_PROBES if each.severity is Severity.UNSAFE)
