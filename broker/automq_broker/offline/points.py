"""Lists and reads the restore points in a cluster's bucket or in a backup target, without a running broker."""

from contextlib import suppress
from typing import Final, NamedTuple

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.kernel.errors import Corrupt
from automq_broker.metadata.serde.point import StoredPoint, decode_point
from automq_broker.objects import keys
from automq_broker.ports import Bucket, NotFound

COPY_PREFIX: Final = "backup/"
"""A backup target has a second copy of each point, under this prefix and the point's key."""


class ListedPoint(NamedTuple):
    """A restore point's object in a listing."""

    number: int
    created_ms: int
    key: str
    size: int


async def list_points(bucket: Bucket, prefix: str = "") -> list[ListedPoint]:
    """Return the points in a bucket, by number. With `COPY_PREFIX`, return those that have a second copy.

    Each is consistent, because it was written after its cut had succeeded. In a cluster's own bucket, only those that
    the metadata has confirmed are sure to keep their objects.
    """
    found, last = [], ""
    while page := await bucket.list(prefix + keys.POINTS_PREFIX, last):
        last = page[-1].key
        found += [
            ListedPoint(parsed.number, parsed.created_ms, stat.key.removeprefix(prefix), stat.size)
            for stat in page
            if (parsed := keys.parse_point_key(stat.key.removeprefix(prefix))) is not None
        ]
    return found


async def read_point(bucket: Bucket, key: str) -> StoredPoint:
    """Read a point, or else its second copy. Raises NotFound, Corrupt, or Refused for the format of a newer release."""
    try:
        return await read_one_copy(bucket, key)
    except (NotFound, Corrupt):
        with suppress(NotFound):
            return await read_one_copy(bucket, COPY_PREFIX + key)
        raise


async def read_one_copy(bucket: Bucket, key: str) -> StoredPoint:
    """Read the point under exactly this key. Raises as `read_point` does."""
    point = await read_intact(lambda: bucket.get(key), lambda data: decode_point(memoryview(data)))
    if keys.point_key(point.number, point.created_ms) != key.removeprefix(COPY_PREFIX):
        raise Corrupt(f"{key} holds another restore point, number {point.number}")
    return point
