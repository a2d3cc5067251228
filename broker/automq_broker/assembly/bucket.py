"""Opens the configured S3 bucket, checks that it supports conditional writes, and closes it at shutdown."""

import asyncio
import contextlib
import logging
import random
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from typing import TypeVar

from automq_broker.adapters.bucket.metered import MeteredBucket
from automq_broker.adapters.bucket.selftest import check_bucket, check_for_new_cluster, detect_features
from automq_broker.adapters.bucket.uri import DirectoryLocation, open_bucket, parse_bucket_uri
from automq_broker.adapters.process.io_threads import OBJECT_CONCURRENCY, BucketConcurrency
from automq_broker.concurrency.backoff import Backoff
from automq_broker.kernel.errors import Refused
from automq_broker.ports import Bucket, BucketDenied, BucketUnavailable

T = TypeVar("T")
log = logging.getLogger("automq.broker")

_FIRST_DELAY_S = 0.5
_DELAY_S_MAX = 5.0


@contextlib.asynccontextmanager
async def checked_bucket(
    uri: str,
    report_status: Callable[[str], None],
    lanes: BucketConcurrency = OBJECT_CONCURRENCY,
    *,
    check_s: float | None = None,
) -> AsyncIterator[MeteredBucket]:
    """Yield the bucket once it has passed the startup check. Raises Refused for errors that the user must fix.

    If the store throttles or does not respond, the check is retried indefinitely, because a crash-looping broker would
    only add to its load. `report_status` is called with the reason for waiting. A failing local directory is not retried.

    `check_s` is for a bucket that has passed the check before. The check is then abandoned after that time, or skipped at 0.
    """
    is_local = isinstance(parse_bucket_uri(uri), DirectoryLocation)
    try:
        opened = open_bucket(uri, lanes)
    except (BucketDenied, BucketUnavailable) as error:
        raise Refused(f"the bucket cannot be opened: {error}") from error
    bucket = MeteredBucket(opened)
    try:
        if check_s != 0:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(check_s):
                    _warn(await _check(partial(check_bucket, bucket), is_local=is_local, report_status=report_status))
        learning = asyncio.create_task(_learn(opened))  # in the background: startup does not need the result
        try:
            yield bucket
        finally:
            learning.cancel()
    finally:
        await bucket.close()


def has_clock(uri: str) -> bool:
    """Whether the bucket dates its objects with a clock other than this machine's."""
    return not isinstance(parse_bucket_uri(uri), DirectoryLocation)


async def check_store_of_new_cluster(bucket: MeteredBucket, uri: str, report_status: Callable[[str], None]) -> None:
    """Raise Refused if a new cluster could lose records in this bucket. Outages are waited out as in `checked_bucket`.

    A directory needs no check: its listings and locks are the broker's own.
    """
    if not isinstance(parse_bucket_uri(uri), DirectoryLocation):
        await _check(partial(check_for_new_cluster, bucket.inner), is_local=False, report_status=report_status)


async def _learn(bucket: Bucket) -> None:
    _warn(await detect_features(bucket, uuid.uuid4().hex))


def _warn(reasons: Sequence[str]) -> None:
    for reason in reasons:
        log.warning("the bucket works, but has a limitation or a risky setting: %s", reason)


async def _check(check: Callable[[str], Awaitable[T]], *, is_local: bool, report_status: Callable[[str], None]) -> T:
    backoff = Backoff(_FIRST_DELAY_S, _DELAY_S_MAX, random.Random())
    nonce = uuid.uuid4().hex
    while True:
        try:
            return await check(nonce)
        except BucketUnavailable as error:
            if is_local:
                raise Refused(f"the bucket cannot be used: {error}") from error
            report_status(f"the bucket does not answer: {error}")
            log.warning("the bucket does not answer", extra={"reason": error, "next_try_s": backoff.delay_s})
        await backoff.wait()
