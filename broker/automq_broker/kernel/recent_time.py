"""Measures what share of the last seconds something has spent in one state, such as being throttled."""

import math
from typing import Final

_WINDOW_S: Final = 10.0


class RecentTime:
    """The sum of time intervals, which decays exponentially. Overlapping intervals count once."""

    __slots__ = ("_seconds", "_until")

    def __init__(self) -> None:
        self._seconds = 0.0
        self._until = -math.inf

    def add(self, start: float, end: float) -> None:
        """Count an interval, which may end in the future."""
        if end > self._until:
            self._seconds = min(_WINDOW_S, self.share(end) * _WINDOW_S + end - max(start, self._until))
            self._until = end

    def share(self, now: float) -> float:
        """Return a value between 0 for never and 1 for all the time."""
        return self._seconds / _WINDOW_S * math.exp(min(0.0, self._until - now) / _WINDOW_S)
