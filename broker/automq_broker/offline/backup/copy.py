"""Makes one backup: copies the data objects of a restore point, and then the point itself."""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial

from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.kernel.ids import ObjectId
from automq_broker.metadata.serde.point import StoredPoint
from automq_broker.objects.keys import data_key, point_key
from automq_broker.offline.backup.prune import Pruning, prune
from automq_broker.offline.backup.read_back import read_back
from automq_broker.offline.backup.target import claim, delete, list_backups, mark, read_floor, read_marks, store_point
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.offline.damage import Loss, losses_in
from automq_broker.offline.object_copy import ObjectCopier
from automq_broker.offline.points import COPY_PREFIX, ListedPoint, read_point
from automq_broker.ports import NotFound


@dataclass(frozen=True, slots=True, kw_only=True)
class Backup:
    """A stored backup, what this run has copied and checked, and the damage that it could not repair."""

    cluster_id: str
    point: int
    point_ms: int
    objects: int
    bytes: int
    copied_objects: int
    copied_bytes: int
    checked_bytes: int
    """The size of the older objects that were read back."""
    repaired_objects: int
    damaged: dict[str, str]
    """The reason for each key that is damaged or missing, in any backup."""
    losses: tuple[Loss, ...]
    """The records that this backup lacks."""
    damaged_backups: tuple[int, ...]
    """The other backups in which the read-back has found new damage."""
    pruning: Pruning = field(default_factory=Pruning)
    """What was pruned to make room."""


async def back_up(
    source: DeadlineBucket,
    target: DeadlineBucket,
    key: str,
    *,
    now_ms: int,
    keep: int | None = None,
    is_deep: bool = False,
    total: Callable[[float], None] = lambda _: None,
    advance: Callable[[float], None] = lambda _: None,
) -> Backup:
    """Copy the point that has this key, and read back a share of the older objects, or with `is_deep` all.

    If that fails and the target has more than `keep` backups, prune them and try again. `total` and `advance` get the
    progress in bytes. Raises Corrupt if the point itself is damaged, and Refused for any other failure. The next run then
    uses the objects that were copied.
    """
    try:
        point = await read_point(source, key)
    except NotFound:
        raise Refused(
            f"the source has no {key}: it is not the cluster's bucket and prefix, or the point has expired"
        ) from None
    await claim(target, point.cluster_id)
    _check_order(point, await list_backups(target))
    await _check_floor(target, point)
    attempt = partial(_attempt, source, target, point, now_ms=now_ms, is_deep=is_deep, total=total, advance=advance)
    try:
        return await attempt()
    except Refused:
        pruning = Pruning()
        if keep is not None:
            with suppress(Refused):  # the first failure is the one to report
                pruning = await prune(target, keep, point.number)
        if not pruning.deleted_objects:
            raise
    return replace(await attempt(), pruning=pruning)


async def _attempt(
    source: DeadlineBucket,
    target: DeadlineBucket,
    point: StoredPoint,
    *,
    now_ms: int,
    is_deep: bool,
    total: Callable[[float], None],
    advance: Callable[[float], None],
) -> Backup:
    state, marks = point.state(), await read_marks(target)
    verified = {number for number in await _newest_objects(target) if data_key(number) not in marks}
    size = sum(row.size for row in state.objects.values())
    total(size)
    result = await ObjectCopier(source, target, advance=advance).copy(state.objects.values(), verified=verified)
    if result.missing and point.number not in (each.number for each in await list_backups(source)):
        raise Refused(f"point {point.number} expired or was deleted during the copy, so no backup was made")
    await _check_floor(target, point)
    failed = result.failed
    await mark(target, failed.keys() - marks)  # ORDER: before the point, or the backup would pass for intact
    await _store(target, point)
    older = await read_back(
        source,
        target,
        now_ms=now_ms,
        is_deep=is_deep,
        checked=result.checked,
        failed=failed,
        add_work=lambda more: total(size + more),
        advance=advance,
    )
    damaged = failed | older.damaged
    return Backup(
        cluster_id=point.cluster_id,
        point=point.number,
        point_ms=point.created_ms,
        objects=len(state.objects),
        bytes=size,
        copied_objects=result.copied_objects,
        copied_bytes=result.copied_bytes,
        checked_bytes=older.checked_bytes,
        repaired_objects=older.repaired_objects,
        damaged=damaged,
        losses=losses_in(state, damaged),
        damaged_backups=tuple(each for each in older.damaged_backups if each != point.number),
    )


async def _newest_objects(target: DeadlineBucket) -> set[ObjectId]:
    """Return the ids of the newest backup's objects, or none if its point is damaged or was just pruned."""
    with suppress(Corrupt, NotFound):
        for backup in (await list_backups(target))[-1:]:
            return set((await read_point(target, backup.key)).state().objects)
    return set()


def _check_order(point: StoredPoint, backups: list[ListedPoint]) -> None:
    """Refuse a point of a cluster that numbers its points again, because pruning would take it for an old one."""
    for backup in backups:
        is_reused = backup.number == point.number and backup.created_ms != point.created_ms
        if is_reused or (backup.number > point.number and backup.created_ms < point.created_ms):
            raise Refused(
                f"point {point.number} conflicts with the target's backup {backup.number}: the cluster's metadata was "
                "rebuilt or replaced. Use a new target"
            )


async def _check_floor(target: DeadlineBucket, point: StoredPoint) -> None:
    if point.number < (floor := await read_floor(target)):
        raise Refused(f"point {point.number} is too old for the target, which has pruned the backups before {floor}")


async def _store(target: DeadlineBucket, point: StoredPoint) -> None:
    key = point_key(point.number, point.created_ms)
    try:
        await store_point(target, point)
    except NotFound:
        raise Refused(f"{key} was deleted from the target: another run has pruned it") from None
    try:
        # ORDER: a run that raises the floor later sees the point, and deletes it first.
        await _check_floor(target, point)
    except Refused:
        if await read_floor(target) > point.number:
            await delete(target, [COPY_PREFIX + key, key])
        raise
