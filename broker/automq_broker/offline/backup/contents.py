"""Reads the backups of a target, and says which are intact as far as its listing and its marks show."""

from collections.abc import AsyncIterator, Iterable, Mapping
from dataclasses import dataclass

from automq_broker.kernel.errors import Corrupt
from automq_broker.metadata.state import State
from automq_broker.objects.keys import DATA_PREFIX, data_key
from automq_broker.offline.backup.target import read_marks
from automq_broker.offline.points import ListedPoint, read_point
from automq_broker.offline.survey import list_all
from automq_broker.ports import Bucket, NotFound


@dataclass(frozen=True, slots=True)
class Contents:
    """The sizes of a target's data objects, and the keys that are marked as damaged."""

    sizes: Mapping[str, int]
    marks: set[str]

    def damaged_in(self, state: State) -> set[str]:
        """Return the keys of a backup's objects that are marked, missing, or of a wrong size."""
        sizes = ((data_key(row.object_id), row.size) for row in state.objects.values())
        return {key for key, size in sizes if key in self.marks or self.sizes.get(key) != size}


async def read_contents(target: Bucket) -> Contents:
    """List the target. ORDER: list the backups first, because each is written after its objects."""
    return Contents({stat.key: stat.size async for stat in list_all(target, DATA_PREFIX)}, await read_marks(target))


async def states_of(target: Bucket, backups: Iterable[ListedPoint]) -> AsyncIterator[tuple[ListedPoint, State | None]]:
    """Yield each backup with its metadata, or with None if that is damaged. One that was just pruned is skipped."""
    for backup in backups:
        try:
            state = (await read_point(target, backup.key)).state()
        except NotFound:
            continue
        except Corrupt:
            state = None
        yield backup, state


async def last_intact(target: Bucket, backups: list[ListedPoint], contents: Contents) -> ListedPoint | None:
    """Return the newest backup without known damage."""
    async for backup, state in states_of(target, reversed(backups)):
        if state is not None and not contents.damaged_in(state):
            return backup
    return None
