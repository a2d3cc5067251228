"""Decides when the survivor that runs a takeover is replaced, and which brokers have already failed at it.

A survivor is replaced only when it fails or stops progressing, as its heartbeats report. What it has uploaded is kept,
but the next one reads the whole WAL again, so a fixed deadline would keep all of them from finishing on a slow bucket.
"""

import math

from automq_broker.cluster.sessions import TakeoverProgress
from automq_broker.concurrency.backoff import Backoff

_IDLE_S = 30.0
"""Seconds without progress after which a survivor has stalled.

Each stall doubles the time, so that the takeover also finishes if one of its steps really takes longer.
"""
_FIRST_PAUSE_S, _PAUSE_S_MAX = 5.0, 300.0


class TakeoverAttempts:
    """The attempts to take over one broker process. Times are seconds of the controller's monotonic clock."""

    def __init__(self) -> None:
        self.failed_at: dict[int, float] = {}
        """When each survivor failed or stalled at its latest grant, by node id."""
        self.retry_at = -math.inf
        """From when a survivor that has failed may get the takeover again."""
        self._backoff = Backoff(_FIRST_PAUSE_S, _PAUSE_S_MAX)
        self._stalls = 0

    def failed(self, survivor_id: int, now: float, *, is_stall: bool) -> None:
        """Record that a survivor has failed or stalled."""
        self.failed_at[survivor_id] = now
        self.retry_at = now + self._backoff.next_s()
        self._stalls += is_stall

    def follow(self, survivor_id: int, grant_epoch: int, now: float) -> "Attempt":
        """Begin to follow the work of a survivor."""
        return Attempt(self, survivor_id, grant_epoch, 2**self._stalls, now)


class Attempt:
    """The work of one survivor under one grant. `idle_factor` multiplies the time that it may be idle."""

    def __init__(
        self, attempts: TakeoverAttempts, survivor_id: int, grant_epoch: int, idle_factor: int, now: float
    ) -> None:
        self._attempts = attempts
        self._survivor_id = survivor_id
        self._idle_factor = idle_factor
        self._last = TakeoverProgress(grant_epoch)
        self._idle_s = 0.0
        self._seen_at = now
        self._is_recorded = False

    def is_stuck(self, progress: TakeoverProgress | None, now: float, *, is_bucket_up: bool) -> bool:
        """Whether the survivor has failed or stalled, by its latest report. Call this several times a second.

        Time in which the controller cannot use the bucket either does not count. A survivor that is not replaced tries
        again by itself, and is no longer stuck while that attempt progresses.
        """
        if progress is not None and progress.broker_epoch == self._last.broker_epoch and progress != self._last:
            self._last, self._idle_s = progress, 0.0
        elif is_bucket_up:
            self._idle_s += now - self._seen_at
        self._seen_at = now
        has_stalled = self._idle_s >= self._idle_factor * _IDLE_S
        is_stuck = has_stalled or self._last.has_failed
        if is_stuck and not self._is_recorded:
            self._is_recorded = True
            self._attempts.failed(self._survivor_id, now, is_stall=not self._last.has_failed)
        return is_stuck
