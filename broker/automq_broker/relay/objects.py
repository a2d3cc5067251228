"""Runs a relay's bucket requests, and deletes its objects and those that a killed relay left behind.

No request is retried: after any failure the core sends the bytes on the link, which is faster than a retry.

SAFETY: a versioned bucket would keep the clients' bytes after their deletion, also after an erasure. So the first PUT is
a test without such bytes, and while the bucket keeps versions, every PUT fails without a request.
"""

import asyncio
import contextlib
import logging
import secrets
from collections import Counter
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from typing import Any, Final, TypeVar

from automq_broker.contract.histogram import Histogram
from automq_broker.contract.relay import BUCKET_SETTING, KEY_PREFIX, OWN_KEY
from automq_broker.kernel.errors import Corrupt
from automq_broker.kernel.rate_limited_log import RateLimitedLog
from automq_broker.ports import Bucket, BucketDenied, BucketUnavailable, Buffer, NotFound, VersionedBucket

log = logging.getLogger("automq.relay")

T = TypeVar("T")

_FAILURES: Final = (BucketUnavailable, BucketDenied, NotFound, Corrupt)
_OPERATIONS: Final = ("put", "get", "delete", "list")
_DELETE_INTERVAL_S: Final = 4.0
_DELETE_PAGE: Final = 1000
_VERSIONING_TEST_INTERVAL_S: Final = 60.0
_SWEEP_INTERVAL_S: Final = 300.0
_SWEEP_DELAY_S: Final = 2.0
"""The wait before a sweep lists the bucket, so that a PUT which was in flight during a crash or failure has ended."""


def new_key_prefix(node_id: int) -> str:
    """Return the prefix of one relay process's keys, which a number completes."""
    return f"{KEY_PREFIX}{node_id}/{secrets.token_hex(8)}-"


class BucketObjects:
    """Implements `core.model.Objects` on a bucket. `spawn` starts a task whose failure ends the process."""

    def __init__(
        self, bucket: Bucket, lifetime_s: float, spawn: Callable[[Coroutine[Any, Any, None]], "asyncio.Task[None]"]
    ) -> None:
        self._bucket = bucket
        self._lifetime_s = lifetime_s
        self._spawn = spawn
        self._puts: set[asyncio.Task[None]] = set()
        self._unneeded: list[str] = []
        self._may_have_garbage = asyncio.Event()
        self._failures = RateLimitedLog(log, "a bucket request failed")
        self.is_versioned = False
        """Whether the bucket kept a version of the last object."""
        self._may_store = not isinstance(bucket, VersionedBucket)
        """Whether the bucket is known to keep no versions."""
        self._next_test_at = 0.0
        self._not_put: set[str] = set()
        """Keys for which no request was sent. Deleting one would leave a delete marker."""
        self.requests = Counter({(op, result): 0 for op in _OPERATIONS for result in ("ok", "error")})
        self.durations = {op: Histogram() for op in _OPERATIONS}

    def put(self, key: str, segments: Sequence[Buffer], done: Callable[[bool], None]) -> None:
        """See Objects.put."""

        async def run() -> None:
            if not self._may_store:
                if asyncio.get_running_loop().time() >= self._next_test_at:
                    await self._put(key, [b"?"])
                else:
                    self._not_put.add(key)
            done(self._may_store and await self._put(key, segments))

        task = self._spawn(run())
        self._puts.add(task)
        task.add_done_callback(self._puts.discard)

    def get(self, key: str, start: int, end: int, done: Callable[[Buffer | None], None]) -> None:
        """See Objects.get."""

        async def run() -> None:
            done(await self._request("get", self._bucket.get(key, start, end)))

        self._spawn(run())

    def delete(self, key: str) -> None:
        """See Objects.delete."""
        if key in self._not_put:
            self._not_put.remove(key)
        else:
            self._unneeded.append(key)

    def request_sweep(self) -> None:
        """Look for abandoned objects soon."""
        self._may_have_garbage.set()

    async def run_deletions(self) -> None:
        """Delete this relay's unneeded objects in batches, forever."""
        while True:
            await asyncio.sleep(_DELETE_INTERVAL_S)
            await self._delete_unneeded()

    async def run_sweeps(self) -> None:
        """Delete the abandoned objects of all relays at the start, on request and periodically, forever."""
        while True:
            await asyncio.sleep(_SWEEP_DELAY_S)
            self._may_have_garbage.clear()
            await self._sweep()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_SWEEP_INTERVAL_S):
                    await self._may_have_garbage.wait()

    async def finish(self) -> None:
        """Wait for the PUTs in flight, then delete the remaining objects."""
        if self._puts:
            await asyncio.wait(self._puts)
        await self._delete_unneeded()

    async def _put(self, key: str, segments: Sequence[Buffer]) -> bool:
        is_stored = await self._request("put", self._bucket.put(key, segments)) is not None
        if is_stored:
            self._follow_versioning()
        else:
            self.request_sweep()  # the store may still complete the PUT after the object's deletion
        return is_stored

    def _follow_versioning(self) -> None:
        is_versioned = isinstance(self._bucket, VersionedBucket) and self._bucket.keeps_versions
        if is_versioned and not self.is_versioned:
            log.warning(
                "the bucket is versioned, so the relay sends all bytes directly, and transfer between zones is billed; "
                "set %s to a bucket without versioning",
                BUCKET_SETTING,
            )
        self.is_versioned, self._may_store = is_versioned, not is_versioned
        self._next_test_at = asyncio.get_running_loop().time() + _VERSIONING_TEST_INTERVAL_S

    async def _sweep(self) -> None:
        """Delete every relay object that exists now, once its lifetime has passed. This needs no synchronised clocks."""
        last = ""
        while page := await self._request("list", self._bucket.list(KEY_PREFIX, last)):
            if keys := [stat.key for stat in page if OWN_KEY.fullmatch(stat.key)]:
                await asyncio.sleep(self._lifetime_s)
                await self._delete(keys)
            if len(page) < _DELETE_PAGE:
                return
            last = page[-1].key
        if page is None:
            self.request_sweep()

    async def _delete_unneeded(self) -> None:
        # The keys stay in the list during the request, so that `finish` does not depend on a request that is cancelled.
        while page := self._unneeded[:_DELETE_PAGE]:
            await self._delete(page)
            deleted = set(page)
            self._unneeded = [key for key in self._unneeded if key not in deleted]
            if len(page) < _DELETE_PAGE:
                return

    async def _delete(self, keys: Sequence[str]) -> None:
        async def delete() -> bool:
            await self._bucket.delete_many(keys)
            return True

        if await self._request("delete", delete()) is None:
            self.request_sweep()

    async def _request(self, op: str, request: Awaitable[T]) -> T | None:
        """Count a request and return its result, or None if it fails."""
        clock = asyncio.get_running_loop().time
        began = clock()
        try:
            result = await request
        except _FAILURES as error:
            self.requests[op, "error"] += 1
            self._failures.log(clock(), logging.WARNING, op=op, reason=str(error))
            return None
        finally:
            self.durations[op].observe(clock() - began)
        self.requests[op, "ok"] += 1
        return result
