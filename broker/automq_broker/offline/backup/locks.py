"""Extends the locks of a backup's objects in a target with S3's Object Lock.

The store locks an object for the bucket's default period when it is written. Backups share objects, so without an
extension the oldest records of even the newest backup would lose their protection.

SAFETY: a lock in compliance mode cannot be shortened. So the date is the one that the store gave to the backup's
point, and never one from this machine's clock.
"""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from automq_broker.concurrency.gather import gather_or_cancel
from automq_broker.objects.keys import HEAD_KEY, data_key
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.offline.points import read_point
from automq_broker.ports import BucketDenied, LockingBucket, NotFound, ObjectLock

_AT_ONCE = 32
_SAME_MS = 1000
"""Locks that end within this time count as equal, because stores round their dates."""


async def extend_locks(target: DeadlineBucket, key: str, warn: Callable[[str], None]) -> int | None:
    """Lock all objects of a backup for as long as its point, which has this key. Raises Refused and Corrupt.

    Return the end of the lock, or None if the point has none, or another run has pruned it.
    """
    if not isinstance(bucket := target.bucket, LockingBucket):
        return None

    async def lock_of_point() -> ObjectLock | None:
        try:
            return await bucket.lock_of(key)
        except BucketDenied as error:
            warn(f"if the target has Object Lock, the locks of shared objects were not extended: {error}")
            return None

    try:
        if (wanted := await target.with_retries(lock_of_point)) is None:
            return None
        pending = [HEAD_KEY, *map(data_key, (await read_point(target, key)).state().objects)]
    except NotFound:
        return None

    async def work() -> None:
        while pending:
            with suppress(NotFound):  # the backup has marked it as missing
                await target.with_retries(partial(_extend, bucket, pending.pop(), wanted))

    await gather_or_cancel([asyncio.create_task(work()) for _ in range(_AT_ONCE)])
    return wanted.until_ms


async def _extend(bucket: LockingBucket, key: str, wanted: ObjectLock) -> None:
    own = await bucket.lock_of(key)
    if own is None:
        await bucket.set_lock(key, wanted)
    elif own.until_ms < wanted.until_ms - _SAME_MS:
        await bucket.set_lock(key, own._replace(until_ms=wanted.until_ms))  # a change of mode needs another right
