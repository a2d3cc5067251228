"""S3 access for commands that run without a broker: retries for a limited time, then reports a one-line error.

A broker waits for its bucket forever, but a user at a terminal needs a result.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import suppress
from dataclasses import replace
from random import Random

from automq_broker.bucket_client.client import COMMAND_LINE, ObjectStore
from automq_broker.kernel.errors import Bug, Corrupt, Refused
from automq_broker.objects.keys import HEAD_KEY
from automq_broker.ports import Bucket, BucketUnavailable, Buffer, NotFound, StreamingBucket

UNREADABLE_MAX = 10
"""The maximum number of unreadable objects. Each takes the full retry timeout, and more indicate a partial outage."""


class DeadlineBucket(ObjectStore):
    """An S3 client for command-line tools that retries reads up to a deadline instead of forever.

    Writes are tried once, since only the caller can safely retry them.

    Any request raises Refused once the bucket has failed for `deadline_s` without a success, or if it denies access.
    """

    def __init__(self, bucket: Bucket, rng: Random, deadline_s: float) -> None:
        super().__init__(bucket, rng, replace(COMMAND_LINE, deadline_s=deadline_s))
        self._unreadable: dict[str, str] = {}

    async def get_data(self, key: str, start: int, end: int) -> Buffer:
        """Like `get`, but raises Corrupt if the store answers other requests and keeps failing for this object.

        A store does that when it finds its own checksum wrong.
        """
        has_failed = False
        while key not in self._unreadable:
            try:
                return await self.get(key, start, end)
            except Refused as error:
                if not isinstance(error.__cause__, BucketUnavailable) or len(self._unreadable) >= UNREADABLE_MAX:
                    raise
                with suppress(NotFound):
                    await self.get(HEAD_KEY, 0, 1)
                if has_failed:  # the first failure may have been an outage that has just ended
                    self._unreadable[key] = f"the store answers, but fails to return it: {error.__cause__}"
                has_failed = True
        raise Corrupt(self._unreadable[key])

    async def put(self, key: str, segments: Sequence[Buffer], *, if_absent: bool = False) -> str:
        """See `Bucket.put`."""
        self._unreadable.pop(key, None)
        return await self._observed(lambda: self.bucket.put(key, segments, if_absent=if_absent))

    async def put_stream(self, key: str, parts: AsyncIterator[Sequence[Buffer]], *, if_absent: bool = False) -> None:
        """See `StreamingBucket.put_stream`."""
        if not isinstance(bucket := self.bucket, StreamingBucket):
            raise Bug(f"{bucket!r} cannot stream an object")
        self._unreadable.pop(key, None)
        await self._observed(lambda: bucket.put_stream(key, parts, if_absent=if_absent))

    async def put_if_match(self, key: str, data: bytes, etag: str) -> str:
        """See `Bucket.put_if_match`."""
        return await self._observed(lambda: self.bucket.put_if_match(key, data, etag))

    async def delete_many(self, keys: Sequence[str]) -> None:
        """See `Bucket.delete_many`."""
        await self._observed(lambda: self.bucket.delete_many(keys))

    async def close(self) -> None:
        """See `Bucket.close`."""
        await self.bucket.close()
