"""The controller's rules for adding, confirming, extending and removing restore points, and for unpinning objects."""

from dataclasses import replace
from typing import Final

from automq_broker.contract.restore import POINTS_MAX
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata import points
from automq_broker.metadata.configs.values import LONG_MAX
from automq_broker.metadata.decision import Decision
from automq_broker.metadata.keyspaces import POINTS, Point
from automq_broker.metadata.points import AddPoint, ConfirmPoint, KeepPoint, RemovePoint, UnpinObjects
from automq_broker.metadata.records import ObjectsUnpinned, Record
from automq_broker.metadata.state_tables import StateTables

_UNPINNED_AT_ONCE: Final = 1_000


def check_may_add(state: StateTables) -> None:
    """Raise ClientFault TOO_MANY if no point can be added."""
    if len(POINTS.read(state)) >= POINTS_MAX:
        raise ClientFault(
            points.TOO_MANY,
            f"the cluster has {POINTS_MAX} restore points, which is the limit. Delete one with automq point delete",
        )


def add(state: StateTables, command: AddPoint) -> Decision[None]:
    """Add an unconfirmed point with the next number."""
    if points.of_request(state, command.request_id) is not None:
        return Decision((), None)
    check_may_add(state)
    point = Point(
        number=points.last_number(state) + 1,
        request_id=command.request_id,
        created_ms=command.now_ms,
        expires_ms=min(command.now_ms + command.keep_ms, LONG_MAX),
        next_object_id=state.next_object_id,
        unused_ids=_unused_ids(state),
    )
    return Decision((points.number_used(point.number), POINTS.record({point.number: point})), None)


def _unused_ids(state: StateTables) -> tuple[int, ...]:
    """Return the bounds of each lease's ids above its last live object. Otherwise a point would pin hours of later uploads."""
    bounds: list[int] = []
    for first in sorted(state.blocks):
        end = state.blocks[first].end
        used = state.object_entries.first_of(range(end - 1, first - 1, -1))
        if used != end - 1:
            bounds += (first if used is None else used + 1, end)
    return tuple(bounds)


def confirm(state: StateTables, command: ConfirmPoint) -> Decision[None]:
    """Mark a point as confirmed."""
    point = POINTS.get(state, command.number)
    if point is None:
        raise ClientFault(points.UNKNOWN_POINT, f"restore point {command.number} was removed before it was complete")
    return _changed(point, replace(point, is_confirmed=True))


def keep(state: StateTables, command: KeepPoint) -> Decision[None]:
    """Postpone a point's expiry. It is never brought forward."""
    point = POINTS.get(state, command.number)
    if point is None or not point.is_confirmed:
        raise ClientFault(points.UNKNOWN_POINT, f"the cluster has no restore point {command.number}")
    return _changed(point, replace(point, expires_ms=max(point.expires_ms, command.until_ms)))


def _changed(before: Point, after: Point) -> Decision[None]:
    return Decision(() if after == before else (POINTS.record({after.number: after}),), None)


def remove(state: StateTables, command: RemovePoint) -> Decision[None]:
    """Remove a point's row. Its objects stay pinned until `unpin`."""
    point = POINTS.get(state, command.number)
    is_conditional = command.expired_at_ms != points.UNCONDITIONALLY
    if point is None or (is_conditional and not points.is_expired(point, command.expired_at_ms)):
        return Decision((), None)
    return Decision((POINTS.record(deletes=(point.number,)),), None)


def unpin(state: StateTables, command: UnpinObjects) -> Decision[None]:
    """Let a limited number of objects await deletion whose points are all removed."""
    records: list[Record] = []
    left = _UNPINNED_AT_ONCE
    for first, last in points.free_groups(state):
        count = min(left, len(state.pinned[first, last].ids))
        records.append(ObjectsUnpinned(first_point=first, last_point=last, count=count, since_ms=command.now_ms))
        left -= count
        if not left:
            break
    return Decision(tuple(records), None)
