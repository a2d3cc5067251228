"""Decides when the partition balancer runs, and which recently moved partitions must not move again yet.

The cooldown keeps moves from chasing each other.

Only one batch of moves runs at a time. The next batch waits until the last is complete or has timed out. A moved
partition has a cooldown. A run's result stands until the next interval, unless a broker has joined that can take load.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass


@dataclass(frozen=True, slots=True, kw_only=True)
class BalancerIntervals:
    """The partition balancer's intervals and timeouts, in seconds."""

    interval_s: float = 60.0
    """The time between two runs."""

    batch_interval_s: float = 5.0
    """The time between two batches, if a run found more moves than one batch holds."""

    batch_time_s: float = 60.0
    """The time after which an incomplete batch no longer delays the next."""

    rest_s: float = 300.0
    """The cooldown of a partition after any move, automatic or manual. The start of a broker ends it."""


class BalancerSchedule:
    """Decides when the partition balancer runs next, from its last run and the partition moves in progress.

    Times are monotonic seconds.
    """

    def __init__(self, now: float) -> None:
        self._last_run_at = now
        self._taking_part: frozenset[int] = frozenset()
        self._is_full = False
        self._under_way: set[int] = set()

    def is_due(
        self, pacing: BalancerIntervals, now: float, taking_part: Iterable[int], is_settled: Callable[[int], bool]
    ) -> bool:
        """Whether the balancer should run now. `is_settled` says whether a stream's move is complete or obsolete."""
        passed_s = now - self._last_run_at
        self._under_way = {stream_id for stream_id in self._under_way if not is_settled(stream_id)}
        if passed_s < pacing.batch_interval_s or (self._under_way and passed_s < pacing.batch_time_s):
            return False
        has_joined = not frozenset(taking_part) <= self._taking_part
        return self._is_full or has_joined or passed_s >= pacing.interval_s

    def looked(self, now: float, taking_part: Iterable[int], moved: Iterable[int], *, is_full: bool) -> None:
        """Record a run and the streams that it reassigned."""
        self._last_run_at = now
        self._taking_part = frozenset(taking_part)
        self._is_full = is_full
        self._under_way = set(moved)

    @property
    def under_way(self) -> int:
        """The number of incomplete moves in the last batch, as of the last `is_due`."""
        return len(self._under_way)


class MoveCooldown:
    """Tracks recently moved partitions, so that the balancer does not undo a move at once, in particular a manual one."""

    def __init__(self) -> None:
        self._moved_at: dict[int, float] = {}

    def moved(self, stream_ids: Iterable[int], now: float, rest_s: float) -> None:
        """Record moves, and forget partitions whose cooldown has expired."""
        for stream_id in stream_ids:
            self._moved_at.pop(stream_id, None)
            self._moved_at[stream_id] = now
        while self._moved_at and now - self._moved_at[oldest := next(iter(self._moved_at))] >= rest_s:
            del self._moved_at[oldest]

    def is_over(self, stream_id: int, now: float, rest_s: float) -> bool:
        """Whether the partition's cooldown has expired."""
        moved_at = self._moved_at.get(stream_id)
        return moved_at is None or now - moved_at >= rest_s
