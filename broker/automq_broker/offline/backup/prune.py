"""Deletes old backups from a target, and the objects that only they need.

Pruning first raises the target's floor to the oldest kept backup, and no run completes a backup below the floor. It
then deletes the older points, and only afterwards data objects, so a kill leaves only unused objects behind.

SAFETY: a data object is deleted only if it was already released, or could never be committed, at the floor's point. No
later point can contain it. So a concurrent run needs no lock: what it copies or counts on is not deleted.

A full target takes no write, so there the floor is raised last. A concurrent run below it may then still report success,
but its backup was due to be pruned anyway.
"""

from dataclasses import dataclass, replace

from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.kernel.ids import ObjectId
from automq_broker.objects.keys import DATA_PREFIX, parse_data_key
from automq_broker.offline.backup.contents import last_intact, read_contents, states_of
from automq_broker.offline.backup.target import delete, list_backups, raise_floor, read_floor
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.offline.points import COPY_PREFIX, ListedPoint, list_points, read_point
from automq_broker.offline.survey import list_all
from automq_broker.ports import BucketDenied, NotFound


@dataclass(frozen=True, slots=True, kw_only=True)
class Pruning:
    """The numbers of the deleted backups, and how many objects were deleted or could not be."""

    pruned: tuple[int, ...] = ()
    deleted_objects: int = 0
    locked_objects: int = 0
    last_intact: int | None = None
    """The old backup that was kept because all newer ones are damaged."""

    def after(self, earlier: "Pruning") -> "Pruning":
        """Return this result together with what an earlier pruning has deleted."""
        deleted = earlier.deleted_objects + self.deleted_objects
        return replace(self, pruned=earlier.pruned + self.pruned, deleted_objects=deleted)


async def prune(target: DeadlineBucket, keep: int, made: int) -> Pruning:
    """Delete the backups that are older than both the newest `keep` and the one with the number `made`.

    The last intact backup stays whole, as does one whose point is locked. Raises Refused if the target fails.
    """
    backups = await list_backups(target)
    keep = max(keep, sum(each.number >= made for each in backups))
    floor = await _first_readable(target, backups[-keep:]) if len(backups) > keep else 0
    is_full = False
    try:
        if floor > await read_floor(target):
            await raise_floor(target, floor)
    except Refused as error:
        if isinstance(error.__cause__, BucketDenied):
            raise
        is_full = True
    pruning = await _delete_below(target, max(floor, await read_floor(target)))
    if is_full:
        await raise_floor(target, floor)
    return pruning


async def _first_readable(target: DeadlineBucket, backups: list[ListedPoint]) -> int:
    async for backup, state in states_of(target, backups):
        if state is not None:
            return backup.number
    return 0


async def _delete_below(target: DeadlineBucket, floor: int) -> Pruning:
    backups = await list_backups(target)
    old = [each for each in backups if each.number < floor]
    spared = await last_intact(target, backups, await read_contents(target)) if old else None
    if spared is not None and spared in old:
        old.remove(spared)
    else:
        spared = None
    of_old: set[ObjectId] = set()
    async for _, state in states_of(target, old):
        of_old.update(() if state is None else state.objects)
    copies = [each for each in await list_points(target, COPY_PREFIX) if each.number < floor]
    await delete(target, [COPY_PREFIX + each.key for each in copies if spared is None or each.key != spared.key])
    locked = await delete(target, [each.key for each in old])
    try:
        unused = await _unused_keys(target, floor, of_old)
    except (NotFound, Corrupt):  # a concurrent or later run prunes more, and deletes these objects too
        unused = []
    locked |= await delete(target, unused)
    return Pruning(
        pruned=tuple(each.number for each in old if each.key not in locked),
        deleted_objects=len(old) + len(unused) - len(locked),
        locked_objects=len(locked),
        last_intact=None if spared is None else spared.number,
    )


async def _unused_keys(target: DeadlineBucket, floor: int, of_old: set[ObjectId]) -> list[str]:
    """Return the data keys that no backup needs, and that no point from `floor` on can need."""
    backups = await list_backups(target)
    oldest = next((each for each in backups if each.number == floor), None)
    if oldest is None:
        return []
    state = (await read_point(target, oldest.key)).state()
    unused = {
        number: stat.key
        async for stat in list_all(target, DATA_PREFIX)
        if (number := parse_data_key(stat.key)) is not None
        and number not in state.objects
        and (number in of_old or state.is_retired(number))
    }
    del state
    # A backup that stays below the floor keeps its objects, and `automq rescue` may have brought released ones back.
    async for _, other in states_of(target, [each for each in backups if unused and each != oldest]):
        if other is not None:
            unused = {number: key for number, key in unused.items() if number not in other.objects}
    return list(unused.values())
