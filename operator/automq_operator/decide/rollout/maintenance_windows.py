"""Decides whether a rolling restart must wait for a maintenance window, and when the next window opens.

It also tells which revision is waiting.

While a change waits, a broker that loses its pod gets the revision of its zone's last completed rollout. It gets the
change early only if it fails on that revision, or cannot be scheduled with it.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from automq_operator.decide.model import WeeklyWindow
from automq_operator.decide.rollout.revision_health import is_healthy
from automq_operator.persisted_state import Memory
from automq_operator.world import World

_MINUTE_S: Final = 60
_DAY_S: Final = 86_400
_THURSDAY: Final = 3
"""The weekday of the first day of Unix time, with Monday as 0."""


def is_open(windows: tuple[WeeklyWindow, ...], now: float) -> bool:
    """Whether a window is open, or there are no windows."""
    return not windows or any(
        at <= now < at + each.length * _MINUTE_S for each in windows for at in _openings(each, now)
    )


def opens_in(windows: tuple[WeeklyWindow, ...], now: float) -> float:
    """Return the seconds until the next window opens."""
    return min(at - now for each in windows for at in _openings(each, now) if at > now)


def with_postponed_revision(world: World, memory: Memory, windows: tuple[WeeklyWindow, ...], now: float) -> Memory:
    """Record the revision that waits for a window, until a window opens, the revision changes, or a broker is ready on it."""
    ready = {each.node_id for each in world.instances if each.is_working}
    is_all_well = all(each.node_id in ready for each in world.slots)
    waiting = [
        revision
        for revision in sorted({world.revision_for(each.node_id) for each in world.slots})
        if (is_all_well or memory.is_postponed(revision)) and not is_healthy(world, revision)
    ]
    if not waiting or is_open(windows, now):
        return replace(memory, postponed_revision="", postponed_for=())
    # A broker that is scaled away keeps its replica until its WAL is recovered, and may have to start for that.
    served = {each.node_id for each in (*world.slots, *world.existing_slots)} & {*ready, *memory.postponed_for}
    return replace(memory, postponed_revision=" ".join(waiting), postponed_for=tuple(sorted(served)))


def _openings(window: WeeklyWindow, now: float) -> Iterator[float]:
    """Yield the window's opening times, from yesterday to the same day next week."""
    today = int(now // _DAY_S)
    for day in range(today - 1, today + 8):
        if (day + _THURSDAY) % 7 in window.days:
            yield day * _DAY_S + window.start * _MINUTE_S
