"""A bucket wrapper that records request counts, durations, bytes transferred and current failures.

The whole process accesses the bucket through this wrapper, so /readyz, /status and the alerts have one source.
"""

import asyncio
import logging
import math
import time
from collections import Counter
from collections.abc import Awaitable, Callable, Hashable, Iterator, Sequence
from typing import TypeVar

from automq_broker.contract import metrics
from automq_broker.contract.histogram import Histogram
from automq_broker.contract.metrics import Sample
from automq_broker.kernel.errors import AutomqError
from automq_broker.ports import (
    Bucket,
    BucketDenied,
    BucketUnavailable,
    Buffer,
    CopiedRange,
    ObjectStat,
    Part,
    PartialDeleteDenied,
    part_size,
)

T = TypeVar("T")
log = logging.getLogger("automq.bucket")

_OUTAGE_S = 5.0
"""Seconds of continuous failure after which an outage is logged. Shorter failures are common and only counted."""

_GIVEN_UP_S = 15.0
"""Seconds without a retry after which a failure is cleared.

Retries are at most 5 s apart, so the caller has stopped: for example, a former controller no longer writes the head.
"""

_DELETE_GIVEN_UP_S = 90.0
"""The same limit for deletions, which are retried in the next round, about a minute later."""

_PROBE = "probe"
"""The kind of a health probe.

A probe counts as a GET, but its failure is tracked separately: its success says nothing about other objects, and any
response from the bucket clears its failure.
"""
_COMPOSE = "compose"
_FAILURES = (BucketDenied, BucketUnavailable)
"""Their subclasses count under these names."""


class MeteredBucket:
    """Wraps a bucket and records metrics for its calls. Errors pass through. Belongs to one event loop."""

    def __init__(self, inner: Bucket) -> None:
        self.inner = inner
        self._calls: Counter[tuple[str, str]] = Counter()
        self._durations: dict[str, Histogram] = {}
        # Callers retry, so a kind of call stays here until it succeeds or is abandoned.
        self._troubles: dict[str, BucketDenied | BucketUnavailable] = {}
        self._under_way: Counter[str] = Counter()
        self._expiries: dict[str, asyncio.TimerHandle] = {}
        self._troubled_since_s = 0.0
        self._answered_at_s = -math.inf
        self._is_outage_told = False
        self.bytes_in = 0
        self.bytes_out = 0
        self.wal_bucket: MeteredBucket | None = None
        """The bucket of a diskless WAL. It counts its own calls; its failures and bytes are reported here."""
        self.on_response: Callable[[Hashable], None] | None = None
        """Called for each request that the store has answered, with a value that is the same for a repeated request."""

    async def get(self, key: str, start: int = 0, end: int | None = None) -> Buffer:
        """See Bucket.get."""
        data = await self._count("get", (key, start), self.inner.get(key, start, end))
        self.bytes_in += len(data)
        return data

    async def get_with_etag(self, key: str) -> tuple[bytes, str]:
        """See Bucket.get_with_etag."""
        data, etag = await self._count("get", key, self.inner.get_with_etag(key))
        self.bytes_in += len(data)
        return data, etag

    async def put(self, key: str, segments: Sequence[Buffer], *, if_absent: bool = False) -> str:
        """See Bucket.put."""
        etag = await self._count("put", key, self.inner.put(key, segments, if_absent=if_absent))
        self.bytes_out += sum(map(len, segments))
        return etag

    async def put_if_match(self, key: str, data: bytes, etag: str) -> str:
        """See Bucket.put_if_match."""
        new_etag = await self._count("put_if_match", (key, etag), self.inner.put_if_match(key, data, etag))
        self.bytes_out += len(data)
        return new_etag

    async def compose(self, key: str, parts: Sequence[Part]) -> None:
        """See Bucket.compose. Copied bytes count as neither sent nor read.

        A success counts as the requests that S3 bills: one per part, and two for the upload. A failure counts as one,
        and is never reported as `trouble`, because callers can upload the bytes instead.
        """
        await self._count(_COMPOSE, key, self.inner.compose(key, parts))
        self._calls[_COMPOSE, "ok"] += len(parts) + 1
        self.bytes_out += sum(part_size(part) for part in parts if not isinstance(part, CopiedRange))

    async def head(self, key: str) -> ObjectStat:
        """See Bucket.head."""
        return await self._count("head", key, self.inner.head(key))

    async def list(self, prefix: str, start_after: str = "") -> list[ObjectStat]:
        """See Bucket.list."""
        return await self._count("list", (prefix, start_after), self.inner.list(prefix, start_after))

    async def delete_many(self, keys: Sequence[str]) -> None:
        """See Bucket.delete_many."""
        await self._count("delete", tuple(keys[:1]), self.inner.delete_many(keys), keys=len(keys))

    async def close(self) -> None:
        """See Bucket.close."""
        await self.inner.close()

    async def probe(self, key: str, timeout_s: float) -> None:
        """Read one byte to check that the bucket responds.

        Raises as `get` does, but never sets `denial`: no request depends on a probe.
        """
        await self._count(_PROBE, key, _within(timeout_s, self.inner.get(key, 0, 1)))

    @property
    def trouble(self) -> str | None:
        """The latest error of a kind of call that is currently failing; None if all calls work."""
        if not self._troubles and self.wal_bucket is not None and (trouble := self.wal_bucket.trouble):
            return f"write-ahead log: {trouble}"
        return next((f"{kind}: {error}" for kind, error in self._troubles.items()), None)

    @property
    def denial(self) -> str | None:
        """A full message for a current failure that retries cannot fix: bad credentials, no permission or no bucket."""
        denied = ((kind, error) for kind, error in self._troubles.items() if isinstance(error, BucketDenied))
        return next((f"{error.summary}: {kind}: {error}" for kind, error in denied if kind != _PROBE), None)

    @property
    def denies_writes(self) -> bool:
        """Whether a `denial` prevents storing objects. GETs count, because a failed compare-and-swap must be read back."""
        return any(isinstance(self._troubles.get(kind), BucketDenied) for kind in ("put", "put_if_match", "get"))

    @property
    def silent_s(self) -> float:
        """Seconds since a call last ended without an availability or permission error."""
        return asyncio.get_running_loop().time() - self._answered_at_s

    def calls(self) -> dict[str, int]:
        """Return call counts by "kind result", where the result is "ok" or the error's name."""
        return {f"{kind} {result}": count for (kind, result), count in sorted(self._calls.items())}

    def count(self, kinds: Sequence[str]) -> int:
        """Return the number of calls of these kinds, whatever their result."""
        return sum(count for (kind, _), count in self._calls.items() if kind in kinds)

    def samples(self) -> Iterator[Sample]:
        """Yield the bucket's metric samples."""
        for (kind, result), count in self._calls.items():
            yield Sample(metrics.BUCKET_REQUESTS, count, (kind, result))
        for kind, histogram in self._durations.items():
            yield Sample(metrics.BUCKET_DURATION, histogram.distribution(), (kind,))
        # The autoscaler needs all network traffic.
        both = [self] if self.wal_bucket is None else [self, self.wal_bucket]
        yield Sample(metrics.BUCKET_BYTES, sum(each.bytes_in for each in both), ("in",))
        yield Sample(metrics.BUCKET_BYTES, sum(each.bytes_out for each in both), ("out",))
        yield Sample(metrics.BUCKET_TROUBLE, int(self.trouble is not None))
        yield Sample(metrics.WAL_DENIED, int(self.wal_bucket is not None and self.wal_bucket.denies_writes))

    async def _count(self, kind: str, subject: Hashable, call: Awaitable[T], *, keys: int = 1) -> T:
        started = time.monotonic()
        counted = "get" if kind == _PROBE else kind
        try:
            result = await self._watched(kind, call)
        except AutomqError as error:
            result_name = next(each for each in (*_FAILURES, type(error)) if isinstance(error, each)).__name__
            self._calls[counted, result_name] += 1
            if not isinstance(error, BucketDenied | BucketUnavailable) or _is_partly_done(error, keys):
                self._answered(kind, subject)
            elif kind != _COMPOSE:
                self._troubled(kind, error)
            raise
        self._calls[counted, "ok"] += 1
        self._answered(kind, subject)
        histogram = self._durations.get(counted)
        if histogram is None:
            histogram = self._durations[counted] = Histogram()
        histogram.observe(time.monotonic() - started)
        return result

    async def _watched(self, kind: str, call: Awaitable[T]) -> T:
        """Await a call. A failure does not expire while a call of its kind is in flight, because that call may hang."""
        if (expiry := self._expiries.pop(kind, None)) is not None:
            expiry.cancel()
        self._under_way[kind] += 1
        try:
            return await call
        finally:
            self._under_way[kind] -= 1
            if not self._under_way[kind]:
                after_s = _DELETE_GIVEN_UP_S if kind == "delete" else _GIVEN_UP_S
                self._expiries[kind] = asyncio.get_running_loop().call_later(after_s, self._works, kind)

    def _troubled(self, kind: str, error: BucketDenied | BucketUnavailable) -> None:
        now = asyncio.get_running_loop().time()
        if not self._troubles:
            self._troubled_since_s = now
        self._troubles[kind] = error
        if not self._is_outage_told and now - self._troubled_since_s >= _OUTAGE_S:
            self._is_outage_told = True
            log.warning(
                error.summary if isinstance(error, BucketDenied) else "the bucket fails",
                extra={"call": kind, "reason": str(error), "seconds": round(now - self._troubled_since_s)},
            )

    def _answered(self, kind: str, subject: Hashable) -> None:
        if self.on_response is not None:
            self.on_response((kind, subject))
        self._answered_at_s = asyncio.get_running_loop().time()
        self._works(_PROBE)
        self._works(kind)

    def _works(self, kind: str) -> None:
        if self._troubles.pop(kind, None) is None or self._troubles or not self._is_outage_told:
            return
        self._is_outage_told = False
        seconds = asyncio.get_running_loop().time() - self._troubled_since_s
        log.info("the bucket works again", extra={"seconds": round(seconds)})


async def _within(timeout_s: float, call: Awaitable[T]) -> T:
    try:
        async with asyncio.timeout(timeout_s):
            return await call
    except TimeoutError:
        raise BucketUnavailable(f"no answer in {timeout_s:.0f} s") from None


def _is_partly_done(error: AutomqError, keys: int) -> bool:
    """Whether a delete removed some of its keys. Then the bucket is accessible, and the error concerns single keys."""
    return isinstance(error, PartialDeleteDenied) and len(error.keys) < keys
