"""A virtual-time event loop that permutes its ready queue by a seed and tracks which process owns each callback.

It produces only interleavings that are possible for unsynchronized tasks. The tasks and timers of a dead process never
run again, and those of a frozen process wait until it is thawed.
"""

import asyncio
import itertools
from collections import deque
from collections.abc import Callable, Coroutine, Generator
from contextvars import Context, ContextVar
from random import Random
from typing import Any, Protocol, TypeVar

from fakes.virtual_time import VirtualLoop

T = TypeVar("T")

_CALLBACKS_AT_ONCE_MAX = 500_000
"""The number of callbacks at one virtual instant above which the run counts as a busy loop.

Legitimate work needs up to 200 000: loading a log of hundreds of objects through a one-block cache, from a zero-latency
bucket that corrupts every third response.
"""

_MOMENT_S = 0.001
"""Shorter intervals count as the same instant, because a busy loop may set timers of a few nanoseconds."""

_CANDIDATES = 8
"""The number of oldest ready callbacks from which the next one is drawn."""


class Owner(Protocol):
    """A simulated process, which owns tasks and can die."""

    tasks: dict["asyncio.Task[Any]", None]

    parked: list[asyncio.Handle]
    """The callbacks that became ready while the process was frozen."""

    @property
    def is_dead(self) -> bool:
        """Whether the process has died, so that none of its callbacks may run."""


OWNER: ContextVar[Owner | None] = ContextVar("owner", default=None)
"""The process that the running code belongs to; None for clients, faults and checks."""


class _PermutedQueue(deque[asyncio.Handle]):
    def __init__(self, rng: Random, loop: asyncio.AbstractEventLoop) -> None:
        super().__init__()
        self._rng = rng
        self.taken = 0
        self.frozen: set[Owner | None] = set()
        self._nothing = asyncio.Handle(lambda: None, (), loop)
        self._nothing.cancel()

    def popleft(self) -> asyncio.Handle:
        self.taken += 1
        chosen = self._choose()
        if self.frozen and (owner := chosen._context.get(OWNER)) in self.frozen:
            assert owner is not None
            owner.parked.append(chosen)
            return self._nothing
        return chosen

    def _choose(self) -> asyncio.Handle:
        if len(self) == 1:
            return super().popleft()
        place = int(self._rng.random() * min(len(self), _CANDIDATES))
        chosen = self[place]
        del self[place]
        return chosen


class _NumberedTask(asyncio.Task[Any]):
    """A task that hashes by creation number. Hashing by address would make a task group's cancellation order vary."""

    def __init__(self, work: Any, *, number: int, **options: Any) -> None:
        self._number = number  # the constructor already adds the task to a set
        super().__init__(work, **options)

    def __hash__(self) -> int:
        return self._number


class SeededLoop(VirtualLoop):
    """A `VirtualLoop` that draws the order of ready callbacks from `seed`."""

    def __init__(self, seed: int) -> None:
        super().__init__()
        self._ready = _PermutedQueue(Random(seed), self)
        self._last_moment = 0.0
        self.task_numbers = itertools.count()
        self.set_task_factory(_owned_task)

    def freeze(self, owner: Owner) -> None:
        """Simulate SIGSTOP: no callback of the process runs until `thaw`, even if it is already ready."""
        self._ready.frozen.add(owner)

    def thaw(self, owner: Owner) -> None:
        """Simulate SIGCONT: run the callbacks that became ready in the meantime."""
        if owner in self._ready.frozen:
            self._ready.frozen.remove(owner)
            self._ready.extend(owner.parked)
            owner.parked.clear()

    def thaw_all(self) -> None:
        """Thaw all processes at the end of a run, because their tasks must run to be cancelled."""
        for owner in list(self._ready.frozen):
            if owner is not None:
                self.thaw(owner)

    def is_frozen(self, owner: Owner) -> bool:
        """Whether the process is frozen."""
        return owner in self._ready.frozen

    def _run_once(self) -> None:
        super()._run_once()  # type: ignore[misc]
        if self.time() - self._last_moment >= _MOMENT_S:
            self._last_moment = self.time()
            self._ready.taken = 0
        elif self._ready.taken > _CALLBACKS_AT_ONCE_MAX:
            self._ready.taken = 0  # otherwise cancelling the tasks would raise again, naming only the remaining ones
            spinning = sorted({task.get_name() for task in asyncio.all_tasks(self)})
            raise RuntimeError(f"something spins without waiting, among {spinning}: {list(self._ready)[:5]}")

    def call_at(
        self, when: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        """See asyncio; a timer of a process that died meanwhile does nothing."""
        owner = OWNER.get() if context is None else context.get(OWNER)
        if owner is None:
            return super().call_at(when, callback, *args, context=context)

        def unless_dead() -> None:
            if not owner.is_dead:
                callback(*args)

        return super().call_at(when, unless_dead, context=context)


def _owned_task(
    loop: asyncio.AbstractEventLoop,
    work: Coroutine[Any, Any, Any] | Generator[Any, None, Any],
    context: Context | None = None,
    **options: Any,
) -> "asyncio.Task[Any]":
    assert isinstance(loop, SeededLoop)
    owner = OWNER.get() if context is None else context.get(OWNER)
    task = _NumberedTask(work, number=next(loop.task_numbers), loop=loop, context=context, **options)
    if owner is not None:
        owner.tasks[task] = None
        task.add_done_callback(lambda done: owner.tasks.pop(done, None))
    return task


def run_seeded(work: Callable[[], Coroutine[Any, Any, T]], seed: int) -> T:
    """Run `work()` on a new seeded loop."""
    with asyncio.Runner(loop_factory=lambda: SeededLoop(seed)) as runner:
        return runner.run(work())
