"""The relay core's timer on the event loop. An idle relay sets none."""

import asyncio
from collections.abc import Callable
from typing import Final

_DELAY_S_MIN: Final = 0.001
"""uvloop's clock counts milliseconds. A shorter timer would fire again and again before its time has come."""


class LoopTimer:
    """Implements `core.model.Timer`, and calls `tick` when it is due."""

    def __init__(self, tick: Callable[[], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._tick = tick
        self._handle: asyncio.TimerHandle | None = None
        self._due_at = float("inf")

    def now(self) -> float:
        """See Timer.now."""
        return self._loop.time()

    def wake_by(self, when: float) -> None:
        """See Timer.wake_by."""
        if when < self._due_at:
            if self._handle is not None:
                self._handle.cancel()
            self._due_at = when
            self._handle = self._loop.call_later(max(_DELAY_S_MIN, when - self.now()), self._fire)

    def _fire(self) -> None:
        self._handle, self._due_at = None, float("inf")
        self._tick()
