"""Records history for the web console: one hour of this broker's throughput, and the status changes of all brokers.

COST: three counters are sampled every five seconds into 23 KB. Neither figure grows with partitions or load.
"""

import asyncio
import time
from array import array
from collections import deque
from collections.abc import Callable, Sequence, Set
from typing import Final, NamedTuple

from automq_broker.metadata.records import (
    NodeRegistered,
    NodeStatusChanged,
    NodeTakenOver,
    Record,
    VolumeGivenUp,
    of_kind,
)
from automq_broker.metadata.state import State
from automq_broker.ports import Clock, Metadata

_STEP_S: Final = 5
_POINTS_MAX: Final = 3600 // _STEP_S
_FIELDS: Final = 4
_CHANGES_MAX: Final = 200


class RateHistory:
    """One hour of samples of this broker's load: (epoch seconds, bytes in per second, bytes out per second, cores used)."""

    def __init__(
        self, clock: Clock, bytes_in_and_out: Callable[[], tuple[int, int]], leaders: Callable[[], Set[int]] = frozenset
    ) -> None:
        """`leaders` returns the brokers that have open partitions."""
        self._clock = clock
        self._leaders = leaders
        self._leader_changes: deque[tuple[float, list[int]]] = deque(maxlen=_POINTS_MAX)
        self._counters: Callable[[], tuple[float, ...]] = lambda: (*bytes_in_and_out(), time.process_time())
        self._points = array("d")

    async def run(self) -> None:
        """Sample until cancelled. Samples are aligned to the wall clock, so that those of all brokers can be summed."""
        before, began, led_before = self._counters(), self._clock.monotonic(), self._leaders()
        while True:
            now_s = self._clock.now_ms() / 1000
            due_s = (round(now_s / _STEP_S) + 1) * _STEP_S
            await asyncio.sleep(due_s - now_s)
            counted, ended = self._counters(), self._clock.monotonic()
            rates = [round((new - old) / (ended - began), 3) for new, old in zip(counted, before, strict=True)]
            self._points.extend([due_s, *rates])
            del self._points[: -_POINTS_MAX * _FIELDS]
            leading = self._leaders()
            led = sorted({*led_before, *leading})
            if not self._leader_changes or self._leader_changes[-1][1] != led:
                self._leader_changes.append((due_s, led))
            before, began, led_before = counted, ended, leading

    def leaders_since(self, epoch_s: float) -> list[tuple[float, list[int]]]:
        """Return which brokers had open partitions from which sample on, oldest first.

        The cluster's rate at a time needs a sample of each of them, and a broker loses its samples when it restarts.
        """
        changes = list(self._leader_changes)
        return changes[max(0, sum(at <= epoch_s for at, _ in changes) - 1) :]

    def since(self, epoch_s: float) -> list[list[float]]:
        """Return the samples taken at or after `epoch_s`, oldest first."""
        points = self._points
        return [points[at : at + _FIELDS].tolist() for at in range(0, len(points), _FIELDS) if points[at] >= epoch_s]


class StatusChange(NamedTuple):
    """The time at which a broker's status changed, and its new status, for the web console's history."""

    at_ms: int
    node_id: int
    status: str


class StatusHistory:
    """The latest broker status changes that this process has seen since `since_ms`, oldest first."""

    def __init__(self, metadata: Metadata, clock: Clock) -> None:
        self._metadata = metadata
        self._clock = clock
        self._statuses = {node.node_id: node.status for node in metadata.state.nodes.values()}
        self.since_ms = clock.now_ms()
        self.changes: deque[StatusChange] = deque(maxlen=_CHANGES_MAX)
        metadata.subscribe(self._applied, self._record_changes)

    def _applied(self, records: Sequence[Record]) -> None:
        if of_kind(records, NodeRegistered, NodeStatusChanged, NodeTakenOver, VolumeGivenUp):
            self._record_changes(self._metadata.state)

    def _record_changes(self, state: State) -> None:
        before, self._statuses = self._statuses, {node.node_id: node.status for node in state.nodes.values()}
        for node_id, status in self._statuses.items():
            if before.get(node_id) is not status:
                self.changes.append(StatusChange(self._clock.now_ms(), node_id, status.name))
