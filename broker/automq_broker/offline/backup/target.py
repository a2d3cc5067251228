"""Reads and writes the small objects of a backup target: its marker, points, floor, marks and progress."""

import asyncio
import re
from collections.abc import Collection, Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

from automq_broker.concurrency.gather import gather_or_cancel
from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.kernel.steps import finish
from automq_broker.metadata.serde.head import build_backup_marker, parse_backup_marker
from automq_broker.metadata.serde.point import StoredPoint, encode_point
from automq_broker.objects import keys
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.offline.points import COPY_PREFIX, ListedPoint, list_points, read_one_copy
from automq_broker.offline.survey import list_all
from automq_broker.ports import (
    Bucket,
    BucketDenied,
    BucketUnavailable,
    Buffer,
    NotFound,
    PartialDeleteDenied,
    PreconditionFailed,
)

_FLOOR_PREFIX = "backup/floor/"
_FLOOR_KEY = re.compile(_FLOOR_PREFIX + "([0-9]{20})")
_MARK_PREFIX = "backup/damaged/"
_PROGRESS_PREFIX = "backup/checked/"
_PROGRESS_KEY = re.compile(_PROGRESS_PREFIX + "([0-9]{20})-([0-9]{20})-([0-9]{20})")
_PREFIXES_OF_A_CLUSTER = ("meta/", keys.DATA_PREFIX, keys.POINTS_PREFIX, keys.WAL_PREFIX, keys.PRODUCERS_PREFIX)
_ATTEMPTS = 10
_DELETE_PAGE = 1000
_MARKS_AT_ONCE = 64


class Progress(NamedTuple):
    """How far the read-back had come at a time. `run` counts the runs, since clocks may disagree."""

    run: int
    at_ms: int
    position: int


async def read_owner(target: DeadlineBucket) -> str | None:
    """Return the id of the cluster that a target belongs to, or None if it is new. Raises Refused for a cluster's prefix."""
    try:
        head, _ = await target.get_with_etag(keys.HEAD_KEY)
    except NotFound:
        return None
    if (owner := parse_backup_marker(head)) is None:
        raise Refused("the target is the prefix of a cluster (it has meta/head): backups need a prefix of their own")
    return owner


async def claim(target: DeadlineBucket, cluster_id: str) -> None:
    """Make an empty prefix the target of a cluster. Raises Refused if it is neither empty nor this cluster's target.

    SAFETY: the marker has the head's key, so either a broker creates a cluster here or this call succeeds, never both.
    """
    found = [page[0].key for prefix in _PREFIXES_OF_A_CLUSTER if (page := await target.list(prefix))]
    owner = await read_owner(target)  # ORDER: after the listing, which may show what a concurrent run has written
    if owner is None and found:
        raise Refused(f"the target has objects ({found[0]}, ...) but is not a backup target: use an empty prefix")
    if owner is None:
        await create(target, keys.HEAD_KEY, build_backup_marker(cluster_id))
        owner = await read_owner(target)
    if owner != cluster_id:
        raise Refused(f"the target belongs to cluster {owner}, not to {cluster_id}: use another prefix")


async def create(target: DeadlineBucket, key: str, data: Buffer) -> None:
    """Store an object unless its key exists. Raises Refused if the writes keep failing."""
    backoff, failure = target.backoff(), ""
    for _ in range(_ATTEMPTS):
        with suppress(NotFound):
            await target.head(key)  # a target that forbids overwriting may deny even a conditional write
            return
        try:
            await target.put(key, [data], if_absent=True)
        except (BucketUnavailable, PreconditionFailed) as error:
            failure = str(error)
            await backoff.wait()
        else:
            return
    raise Refused(f"cannot write {key}: {failure}")


async def list_backups(target: Bucket) -> list[ListedPoint]:
    """Return the backups by number, also those of which only the point's second copy is left, unless they are pruned."""
    copies = await list_points(target, COPY_PREFIX)
    floor = await read_floor(target) if copies else 0
    found = [*(each for each in copies if each.number >= floor), *await list_points(target)]
    return sorted({each.key: each for each in found}.values())


async def store_point(target: DeadlineBucket, point: StoredPoint) -> bool:
    """Store both copies of a point unless they are intact. Return whether a damaged one was replaced.

    Raises Corrupt if neither is intact afterwards, and NotFound if another run prunes the point.
    """
    key, data = keys.point_key(point.number, point.created_ms), b"".join(finish(encode_point(point)))
    is_repaired, failures = False, []
    for name in (key, COPY_PREFIX + key):
        await create(target, name, data)
        try:
            await read_one_copy(target, name)
        except Corrupt as error:
            try:
                await target.with_retries(partial(_replace, target, name, data))
                await read_one_copy(target, name)
                is_repaired = True
            except Corrupt:
                failures.append(error)
    if len(failures) == 2:
        raise failures[0]
    return is_repaired


async def _replace(target: DeadlineBucket, key: str, data: bytes) -> None:
    with suppress(BucketDenied):  # the object is locked, so it stays damaged
        await target.bucket.put(key, [data])


async def read_marks(target: Bucket) -> set[str]:
    """Return the keys that are marked as damaged."""
    return {stat.key.removeprefix(_MARK_PREFIX) async for stat in list_all(target, _MARK_PREFIX)}


async def mark(target: DeadlineBucket, names: Collection[str]) -> None:
    """Mark these keys as damaged. Every run then checks them again."""
    ordered = sorted(names)
    for first in range(0, len(ordered), _MARKS_AT_ONCE):
        some = ordered[first : first + _MARKS_AT_ONCE]
        await gather_or_cancel([asyncio.create_task(create(target, _MARK_PREFIX + key, key.encode())) for key in some])


async def unmark(target: DeadlineBucket, names: Collection[str]) -> None:
    """Remove the marks of keys that are repaired, or that no backup needs."""
    await delete(target, [_MARK_PREFIX + key for key in sorted(names)])


async def read_progress(target: Bucket) -> Progress | None:
    """Return where the last read-back ended, or None if there was none."""
    return max(await _progresses(target), default=None)


async def store_progress(target: DeadlineBucket, progress: Progress) -> None:
    """Record where a read-back ended, and delete the earlier records."""
    await create(target, _progress_key(progress), str(progress.run).encode())
    await delete(target, [_progress_key(each) for each in await _progresses(target) if each < progress])


def _progress_key(progress: Progress) -> str:
    return _PROGRESS_PREFIX + "-".join(f"{each:020d}" for each in progress)


async def _progresses(target: Bucket) -> list[Progress]:
    found = [_PROGRESS_KEY.fullmatch(stat.key) async for stat in list_all(target, _PROGRESS_PREFIX)]
    return [Progress(*map(int, each.groups())) for each in found if each]


async def read_floor(target: Bucket) -> int:
    """Return the number below which backups are pruned, or 0."""
    return max(await _floors(target), default=0)


async def raise_floor(target: DeadlineBucket, number: int) -> None:
    """Declare the backups below `number` as pruned."""
    await create(target, _floor_key(number), str(number).encode())
    await delete(target, [_floor_key(each) for each in await _floors(target) if each < number])


async def delete(target: DeadlineBucket, names: Sequence[str]) -> set[str]:
    """Delete objects. Return the keys whose deletion the store denies, as it does for locked objects."""

    async def delete_page(page: Sequence[str]) -> frozenset[str]:
        try:
            await target.bucket.delete_many(page)
        except PartialDeleteDenied as error:
            return error.keys
        except BucketDenied:
            return frozenset(page)
        return frozenset()

    denied: set[str] = set()
    for first in range(0, len(names), _DELETE_PAGE):
        denied |= await target.with_retries(partial(delete_page, names[first : first + _DELETE_PAGE]))
    return denied


def _floor_key(number: int) -> str:
    return f"{_FLOOR_PREFIX}{number:020d}"


async def _floors(target: Bucket) -> list[int]:
    return [
        int(found[1]) async for stat in list_all(target, _FLOOR_PREFIX) if (found := _FLOOR_KEY.fullmatch(stat.key))
    ]
