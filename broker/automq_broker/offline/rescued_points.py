"""Keeps a cluster's restore points through `automq rescue`. The rows and pins are rebuilt from the points' own objects."""

from array import array
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Final
from uuid import UUID

from automq_broker.kernel.errors import Corrupt
from automq_broker.kernel.steps import finish
from automq_broker.metadata import points
from automq_broker.metadata.keyspaces import POINTS, Point
from automq_broker.metadata.state import State
from automq_broker.metadata.tables import PinnedObjects
from automq_broker.object_plans.rebuild import LeftOut
from automq_broker.offline.points import list_points, read_point
from automq_broker.ports import Bucket, NotFound

POINT_DAYS: Final = 7
"""The least time that a rescue keeps a point, because its expiry may have been postponed in the lost metadata."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FoundPoint:
    """A readable restore point, with the ids and sizes of its data objects."""

    number: int
    created_ms: int
    next_object_id: int
    object_ids: "array[int]"
    sizes: "array[int]"


@dataclass(frozen=True, slots=True)
class FoundPoints:
    """A cluster's readable restore points, oldest first."""

    readable: Sequence[FoundPoint] = ()
    newest_state: State | None = None
    unreadable: Sequence[LeftOut] = ()

    def not_removed(self, older: State | None) -> list[FoundPoint]:
        """Return the points except those that `older` shows as deleted or expired."""
        last, rows = (0, {}) if older is None else (points.last_number(older), POINTS.read(older))
        return [point for point in self.readable if point.number > last or point.number in rows]

    def released_ids(self, older: State | None) -> set[int]:
        """Return objects that are known to be stored only for points.

        SAFETY: they may be weeks old. In a rebuilt log they would bring back deleted records without their tombstones.
        """
        released: set[int] = set()
        for point in self.readable[:-1]:
            released.update(point.object_ids)
        released.difference_update(self.readable[-1].object_ids if self.readable else ())
        return released if older is None else (released | finish(points.pinned_ids(older))) - set(older.object_entries)


async def find_points(bucket: Bucket, cluster_id: str) -> FoundPoints:
    """Read all points of a cluster. Raises Refused for the format of a newer release."""
    found: dict[int, FoundPoint] = {}
    unreadable, newest = [], None
    for listed in await list_points(bucket):
        try:
            stored = await read_point(bucket, listed.key)
            if stored.cluster_id != cluster_id:
                raise Corrupt(f"belongs to cluster {stored.cluster_id}")
            newest = stored.state()
        except (Corrupt, NotFound) as error:
            unreadable.append(LeftOut(subject=listed.key, reason=str(error)))
            continue
        found[stored.number] = FoundPoint(
            number=stored.number,
            created_ms=stored.created_ms,
            next_object_id=newest.next_object_id,
            object_ids=array("q", newest.objects),
            sizes=array("q", (row.size for row in newest.objects.values())),
        )
    return FoundPoints(tuple(found.values()), newest, unreadable)


def keep_points(state: State, found: Sequence[FoundPoint], now_ms: int) -> None:
    """Replace the points of rebuilt metadata with those that were found, and pin their objects that are not live."""
    known = POINTS.read(state)
    rows, next_object_id = {}, 0
    for each in found:
        next_object_id = max(next_object_id, each.next_object_id)  # `replay` relies on ascending values
        before = known.get(each.number)
        rows[each.number] = Point(
            number=each.number,
            request_id=before.request_id if before else UUID(int=0),
            created_ms=each.created_ms,
            expires_ms=max(before.expires_ms if before else 0, now_ms + POINT_DAYS * 86_400_000),
            is_confirmed=True,
            next_object_id=next_object_id,
        )
    state.replay(POINTS.record(rows, deletes=known))
    if rows:
        state.replay(points.number_used(max(points.last_number(state), *rows)))
        state.next_object_id = max(state.next_object_id, next_object_id)
    for object_id, (first, last, size) in _users(found).items():
        if object_id not in state.object_entries:
            state.pinned.setdefault((first, last), PinnedObjects()).add((object_id,), (size,))


def _users(found: Iterable[FoundPoint]) -> dict[int, tuple[int, int, int]]:
    """Return for each object the first and the last point that contain it, and its size."""
    users: dict[int, tuple[int, int, int]] = {}
    for point in found:
        for object_id, size in zip(point.object_ids, point.sizes, strict=True):
            users[object_id] = users.get(object_id, (point.number,))[0], point.number, size
    return users
