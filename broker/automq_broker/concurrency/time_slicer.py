"""Runs long work in slices, so that it does not delay records and heartbeats on the event loop.

Every job runs its first slice at once, so small jobs never wait. For each further slice it queues at its loop's
scheduler. All long jobs together get one slice in every few loop iterations: nearly all the time of an idle loop, whose
other iterations are empty, and a small share of a busy one. Only a few jobs take turns while the others wait, which bounds
the memory of unfinished results.

Work is counted and not timed, so that simulations are repeatable.
"""

import asyncio
from collections import deque
from contextvars import Context
from enum import Enum, auto
from typing import Any, Final, NamedTuple, TypeVar
from weakref import WeakKeyDictionary

from automq_broker.kernel.steps import Steps

T = TypeVar("T")

SLICE_COST: Final = 1000
"""The work of one slice, in the estimated microseconds of `kernel.steps`."""

_ITERATIONS_PER_SLICE: Final = 6
"""A produced batch needs about four loop iterations until its ack, so it waits for one slice at most."""

_RUNNING_MAX: Final = 4


class Priority(Enum):
    """How long a job waits for its next slice."""

    URGENT = auto()
    """One loop iteration. This is for work that records or heartbeats wait for."""

    HIGH = auto()
    """Until the running jobs have had their turn. This is for applications, and for a job that holds much memory."""

    NORMAL = auto()
    """Like HIGH, but the job first waits until it is one of the few running jobs."""


class TimeSlicer:
    """Keeps a long loop from blocking the event loop, by yielding after a set amount of work.

    Tasks that share a slicer share its budget: once a slice is used up, they continue one at a time.
    """

    __slots__ = ("_priority", "_spent", "_units_per_slice", "_yielding")

    def __init__(self, units_per_slice: int = SLICE_COST, priority: Priority = Priority.NORMAL) -> None:
        self._units_per_slice = units_per_slice
        self._priority = priority
        self._spent = 0
        self._yielding = asyncio.Lock()

    async def spend(self, units: int = 1) -> None:
        """Count finished work, at least one unit, and yield if the slice is used up."""
        self._spent += max(units, 1)
        if self._spent >= self._units_per_slice:
            async with self._yielding:
                await _next_slice(self._priority)
            self._spent = 0


class Slice(NamedTuple):
    """The outcome of one slice of a computation. `result` is set once it is done."""

    cost: int
    is_done: bool
    result: Any


def run_slice(steps: Steps[Any]) -> Slice:
    """Run steps until they end or a slice is used up."""
    cost = 0
    try:
        while cost < SLICE_COST:
            cost += next(steps) or 1
    except StopIteration as end:
        return Slice(cost, True, end.value)
    return Slice(cost, False, None)


async def run_sliced(steps: Steps[T], priority: Priority = Priority.NORMAL, *, has_begun: bool = False) -> T:
    """Run steps in slices and return their result. `has_begun` says that the caller has run the first slice."""
    try:
        if has_begun:
            await _next_slice(priority)
        while not (last := run_slice(steps)).is_done:
            await _next_slice(priority)
    finally:
        steps.close()
    result: T = last.result
    return result


async def _next_slice(priority: Priority) -> None:
    if priority is Priority.URGENT:
        await asyncio.sleep(0)
        return
    loop = asyncio.get_running_loop()
    if loop not in _SCHEDULERS:
        _SCHEDULERS[loop] = _Scheduler()
    await _SCHEDULERS[loop].wait(priority)


class _Scheduler:
    """Gives out the slices of one event loop. It exists only while jobs are waiting.

    A job counts as running while it asks for its next slice straight after its last. One that waits for anything else
    gives up its place, so a job never waits for another job's I/O.
    """

    def __init__(self) -> None:
        self._running: deque[tuple[asyncio.Future[None], Priority]] = deque()
        self._queued: deque[tuple[asyncio.Future[None], Priority]] = deque()
        self._current: asyncio.Task[Any] | None = None
        asyncio.get_running_loop().call_soon(self._count_down, _ITERATIONS_PER_SLICE, context=Context())

    async def wait(self, priority: Priority) -> None:
        """Wait until the current task may run a slice."""
        task, turn = asyncio.current_task(), asyncio.get_running_loop().create_future()
        is_running = task is self._current or priority is Priority.HIGH
        (self._running if is_running else self._queued).append((turn, priority))
        await turn
        self._current = task

    def _has_room(self) -> bool:
        """Whether a queued job may start. HIGH jobs skip the queue, so they alone must never block it."""
        return len(self._running) < _RUNNING_MAX or all(each is Priority.HIGH for _, each in self._running)

    def _count_down(self, iterations: int) -> None:
        loop = asyncio.get_running_loop()
        if iterations > 1:
            loop.call_soon(self._count_down, iterations - 1)
            return
        self._current = None
        while self._queued and self._has_room():
            self._running.append(self._queued.popleft())
        if not self._running:
            del _SCHEDULERS[loop]
            return
        turn, _ = self._running.popleft()
        if not turn.cancelled():
            turn.set_result(None)
        loop.call_soon(self._count_down, _ITERATIONS_PER_SLICE)


_SCHEDULERS: Final[WeakKeyDictionary[asyncio.AbstractEventLoop, _Scheduler]] = WeakKeyDictionary()
