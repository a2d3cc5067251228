"""An asyncio loop with virtual time, which jumps to the next timer when the loop is idle.

It suits only code that waits on the loop's timers. If nothing can ever happen again, the loop raises instead of
hanging.
"""

import asyncio
import selectors
import time
from collections.abc import Callable, Coroutine
from contextvars import Context
from typing import Any, TypeVar

T = TypeVar("T")

_LIMIT_S = 330.0
"""Real seconds. pytest's own limit is an exception at any place, which a task may take for its end while the loop goes on."""

_TURNS_PER_POLL = 16
"""While callbacks are ready: the system call would be a twentieth of all tests' time. Time never jumps without one."""


class _JumpingSelector(selectors.SelectSelector):
    def __init__(self) -> None:
        super().__init__()
        self._turns = 0
        self.now = 1_000.0
        self.ends_at = float("inf")

    def select(self, timeout: float | None = None) -> list[tuple[selectors.SelectorKey, int]]:
        if time.monotonic() > self.ends_at:
            raise TimeoutError(f"after {_LIMIT_S:g} real seconds it is {self.now:.0f} here, and this goes on and on")
        self._turns += 1
        if timeout == 0 and self._turns % _TURNS_PER_POLL:
            return []
        ready = super().select(0)
        if ready or timeout == 0:
            return ready
        if timeout is None:
            raise RuntimeError("everything waits and no timer is set: this would hang for ever")
        self.now += timeout
        return ready


_MOMENT_S = 2e-9
"""Every timer takes longer than the loop's resolution, so that one for a tiny rest of time lets time go on."""


class VirtualLoop(asyncio.SelectorEventLoop):
    """`time()` begins at 1000 s and moves only by waiting."""

    def __init__(self) -> None:
        self._jumping = _JumpingSelector()
        super().__init__(self._jumping)
        self._clock_resolution = 1e-9

    def end_within(self, real_s: float) -> None:
        """Raise out of the loop when it still runs then."""
        self._jumping.ends_at = time.monotonic() + real_s

    def time(self) -> float:
        """Virtual seconds."""
        return self._jumping.now

    def call_at(
        self, when: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> asyncio.TimerHandle:
        """See asyncio."""
        return super().call_at(max(when, self.time() + _MOMENT_S), callback, *args, context=context)


class LoopClock:
    """Port Clock over the running loop; wall time can be set apart with `offset_ms`."""

    def __init__(self, offset_ms: int = 1_700_000_000_000) -> None:
        self.offset_ms = offset_ms

    def now_ms(self) -> int:
        """See Clock.now_ms."""
        return self.offset_ms + int(self.monotonic() * 1000)

    def deletion_ms(self) -> int:
        """See Clock.deletion_ms. This clock is never in doubt, so a change of `offset_ms` counts at once."""
        return self.now_ms()

    @property
    def local(self) -> "LoopClock":
        """See Clock.local."""
        return self

    def saved(self) -> None:
        """See Clock.saved."""

    def monotonic(self) -> float:
        """See Clock.monotonic."""
        return asyncio.get_running_loop().time()


class SteppedClock:
    """Port LocalClock: a clock whose wall time is `step_ms` ahead of another's."""

    def __init__(self, right: LoopClock, step_ms: int = 0) -> None:
        self.step_ms = step_ms
        self.monotonic = right.monotonic
        self._right = right

    def now_ms(self) -> int:
        """See LocalClock.now_ms."""
        return self._right.now_ms() + self.step_ms


def run_virtual(work: Coroutine[Any, Any, T], *, is_limited: bool = True) -> T:
    """Run `work` to its end on a loop of its own; tasks that are left are cancelled, as asyncio.run does."""
    with asyncio.Runner(loop_factory=VirtualLoop) as runner:
        loop = runner.get_loop()
        assert isinstance(loop, VirtualLoop)
        if is_limited:
            loop.end_within(_LIMIT_S)
        return runner.run(work)
