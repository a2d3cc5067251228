"""Reads back a share of a target's older objects in each run, and repairs them from the source.

Each object has a fixed position on a ring. A run checks from the position where the last one ended, and advances by the
share of `PERIOD_MS` that has passed since then. So every object is checked within that period or by the first run after
it, whatever the schedule. A run that finds no record of an earlier one, or one from the future, checks everything.
"""

from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

from automq_broker.kernel.errors import Corrupt
from automq_broker.metadata.rows import ObjectRow
from automq_broker.metadata.serde.point import StoredPoint
from automq_broker.objects.keys import data_key
from automq_broker.offline.backup.contents import read_contents, states_of
from automq_broker.offline.backup.target import (
    Progress,
    list_backups,
    mark,
    read_floor,
    read_progress,
    store_point,
    store_progress,
    unmark,
)
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.offline.object_copy import ObjectCopier
from automq_broker.offline.points import ListedPoint, read_point
from automq_broker.ports import NotFound

PERIOD_MS: Final = 7 * 86_400_000
_BYTES_MIN: Final = 64 << 20
"""The least that a run checks on average, so that each run checks all of a small target."""
_RING: Final = 1 << 32
_SPREAD: Final = 0x9E3779B1
"""The ring divided by the golden ratio. It spreads consecutive object ids evenly."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ReadBack:
    """What a read-back has found."""

    checked_bytes: int
    repaired_objects: int
    damaged: dict[str, str]
    """The reason for each key that could not be repaired."""
    damaged_backups: tuple[int, ...]
    """The kept backups with damage that no earlier run had found."""


async def read_back(
    source: DeadlineBucket,
    target: DeadlineBucket,
    *,
    now_ms: int,
    is_deep: bool,
    checked: Collection[str],
    failed: Collection[str],
    add_work: Callable[[float], None],
    advance: Callable[[float], None],
) -> ReadBack:
    """Check all points, the share of the data objects that is due, and those that are marked or missing.

    This run has already read the keys in `checked` in full, and has marked those in `failed`. Raises Refused.
    """
    backups, floor = await list_backups(target), await read_floor(target)
    contents, rows, damaged, repaired = await read_contents(target), dict[str, ObjectRow](), {}, 0
    for backup in backups:
        with suppress(NotFound):  # it was just pruned
            try:
                point = await _intact_point(source, target, backup)
                repaired += backup.number >= floor and await store_point(target, point)
                rows |= {data_key(row.object_id): row for row in point.state().objects.values()}
            except Corrupt as error:
                damaged[backup.key] = str(error)
    last = await read_progress(target)
    share = _RING if is_deep else _share(last, now_ms, sum(row.size for row in rows.values()))
    start = 0 if last is None else last.position
    due = [
        row
        for key, row in rows.items()
        if key not in checked and key not in failed
        if (row.object_id * _SPREAD - start) % _RING < share
        or key in contents.marks
        or contents.sizes.get(key) != row.size
    ]
    size = sum(row.size for row in due)
    add_work(size)
    result = await ObjectCopier(source, target, advance=advance).copy(due)
    damaged |= result.failed
    new = damaged.keys() - contents.marks
    await mark(target, new)
    await unmark(target, contents.marks - damaged.keys() - set(failed))
    await store_progress(target, Progress(1 if last is None else last.run + 1, now_ms, (start + share) % _RING))
    return ReadBack(
        checked_bytes=size,
        repaired_objects=repaired + result.copied_objects,
        damaged=damaged,
        damaged_backups=await _backups_with(target, new),
    )


def _share(last: Progress | None, now_ms: int, size: int) -> int:
    """Return the number of positions that are due in a target of `size` bytes."""
    if last is None or now_ms < last.at_ms:
        return _RING
    return min(_RING, max(_RING * (now_ms - last.at_ms) // PERIOD_MS + 1, _RING * _BYTES_MIN // max(size, 1)))


async def _intact_point(source: DeadlineBucket, target: DeadlineBucket, backup: ListedPoint) -> StoredPoint:
    """Read a backup's point, from the source if both copies are damaged. Raises NotFound and Corrupt."""
    try:
        return await read_point(target, backup.key)
    except Corrupt:
        with suppress(NotFound):
            return await read_point(source, backup.key)
        raise


async def _backups_with(target: DeadlineBucket, keys: set[str]) -> tuple[int, ...]:
    """Return the kept backups that need any of these keys. ORDER: list again, as a concurrent run may have pruned."""
    if not keys:
        return ()
    floor = await read_floor(target)
    kept = [each for each in await list_backups(target) if each.number >= floor]
    return tuple(
        [
            backup.number
            async for backup, state in states_of(target, kept)
            if backup.key in keys or (state is not None and not keys.isdisjoint(map(data_key, state.objects)))
        ]
    )
