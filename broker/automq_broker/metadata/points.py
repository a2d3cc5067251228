"""Restore points, which are metadata snapshots whose objects are kept: their commands and queries.

A point has a row in the keyspace `POINTS`, and an object in the bucket (`serde.point`). From the commit that adds the
row, an object that was live at that commit never awaits deletion. When it loses its last live range, `replay` moves it
to `StateTables.pinned`, in a group with the numbers of the first and the last point that contain it. Once no point
between these numbers is left, `UnpinObjects` lets the group await deletion. No clock takes part in this.

`control.points` has the rules of the commands.
"""

from bisect import bisect_left, bisect_right
from collections import Counter
from dataclasses import dataclass
from operator import attrgetter
from typing import Final, NamedTuple
from uuid import UUID

from automq_broker.kernel.steps import Steps
from automq_broker.metadata.commands import Command
from automq_broker.metadata.keyspaces import POINT_NUMBERS, POINTS, Point
from automq_broker.metadata.records import ConfigsChanged
from automq_broker.metadata.state_tables import StateTables
from automq_broker.wire.codes import ErrorCode

UNCONFIRMED_MS: Final = 600_000
"""The age at which an unconfirmed point is abandoned."""
UNCONDITIONALLY: Final = -1

TOO_MANY: Final = ErrorCode.POLICY_VIOLATION
UNKNOWN_POINT: Final = ErrorCode.RESOURCE_NOT_FOUND
"""The codes of the ClientFaults that refuse the commands."""

_LAST: Final = "last"
_IDS_PER_STEP: Final = 2_000


@dataclass(frozen=True, slots=True, kw_only=True)
class AddPoint(Command[None]):
    """Asks the controller to add an unconfirmed point, and to pin all live objects. Raises TOO_MANY.

    Send it through `MetadataNode.add_point`, which also returns the snapshot. A repeat changes nothing.
    """

    request_id: UUID
    now_ms: int
    keep_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class ConfirmPoint(Command[None]):
    """Asks the controller to offer a point whose object is stored. Raises UNKNOWN_POINT if it was removed."""

    number: int


@dataclass(frozen=True, slots=True, kw_only=True)
class KeepPoint(Command[None]):
    """Asks the controller not to let a confirmed point expire before `until_ms`. Raises UNKNOWN_POINT."""

    number: int
    until_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class RemovePoint(Command[None]):
    """Asks the controller to remove a point, if it exists.

    With `expired_at_ms`, a point stays if it was confirmed or extended since the sender saw it.
    """

    number: int
    expired_at_ms: int = UNCONDITIONALLY


@dataclass(frozen=True, slots=True, kw_only=True)
class UnpinObjects(Command[None]):
    """Asks the controller to let some objects await deletion that only removed points contained."""

    now_ms: int


class PinnedBytes(NamedTuple):
    """The size of the objects that only points keep: of all, and by number of those that a single point keeps."""

    total: int
    exclusive: Counter[int]


def all_points(state: StateTables) -> list[Point]:
    """Return the confirmed and the unconfirmed points, oldest first."""
    return sorted(POINTS.read(state).values(), key=attrgetter("number"))


def confirmed(state: StateTables) -> list[Point]:
    """Return the points that can be restored, oldest first."""
    return [point for point in all_points(state) if point.is_confirmed]


def of_request(state: StateTables, request_id: UUID) -> Point | None:
    """Return the point that a request has added."""
    return next((point for point in POINTS.read(state).values() if point.request_id == request_id), None)


def last_number(state: StateTables) -> int:
    """Return the highest number that a point has had, or 0."""
    return POINT_NUMBERS.get(state, _LAST) or 0


def number_used(number: int) -> ConfigsChanged:
    """Return the record that makes later points get higher numbers than this."""
    return POINT_NUMBERS.record({_LAST: number})


def is_expired(point: Point, now_ms: int) -> bool:
    """Whether a point has reached its expiry time, or was abandoned before its confirmation."""
    return now_ms >= point.expires_ms if point.is_confirmed else abs(now_ms - point.created_ms) >= UNCONFIRMED_MS


def _keepers(numbers: list[int], group: tuple[int, int]) -> list[int]:
    """Return those of the sorted point numbers that keep a group of pinned objects."""
    return numbers[bisect_left(numbers, group[0]) : bisect_right(numbers, group[1])]


def free_groups(state: StateTables) -> list[tuple[int, int]]:
    """Return the groups of pinned objects whose points are all removed."""
    numbers = sorted(POINTS.read(state))
    return [(first, last) for first, last in state.pinned if bisect_left(numbers, first) == bisect_right(numbers, last)]


def with_pinned_objects(state: StateTables) -> list[Point]:
    """Return the points that keep objects which would otherwise be deleted."""
    last_of = dict(sorted(state.pinned))  # for each first point, the highest last point
    return [
        point for point in all_points(state) if any(first <= point.number <= last for first, last in last_of.items())
    ]


def pinned_bytes(state: StateTables) -> Steps[PinnedBytes]:
    """Return how many bytes the points keep. The cost depends on the number of points, not of objects."""
    numbers, total, exclusive = sorted(POINTS.read(state)), 0, Counter[int]()
    for key in list(state.pinned):
        if (group := state.pinned.get(key)) is not None and (kept_by := _keepers(numbers, key)):
            total += group.size_bytes
            if len(kept_by) == 1:
                exclusive[kept_by[0]] += group.size_bytes
        yield 2
    return PinnedBytes(total, exclusive)


def pinned_ids(state: StateTables) -> Steps[set[int]]:
    """Return the ids of the objects that are pinned when the first step runs."""
    found: set[int] = set()
    for ids in [group.ids[:] for group in state.pinned.values()]:
        for first in range(0, len(ids), _IDS_PER_STEP):
            some = ids[first : first + _IDS_PER_STEP]
            found.update(some)
            yield 1 + len(some) // 10
    return found
