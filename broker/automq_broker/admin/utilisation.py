"""Measures the utilisation of this broker's processing capacity and WAL throughput, for /metrics and the console."""

import asyncio
from collections import deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Final

from automq_broker.cluster.utilisation import LoopFigures, cpu_share, processing_utilisation
from automq_broker.contract import metrics
from automq_broker.contract.metrics import Sample, Total
from automq_broker.ports import Clock

INTERVAL_S: Final = 5.0
_SATURATED: Final = 0.9
_SATURATED_INTERVALS: Final = 6
_TIMER_RESOLUTION_S: Final = 0.001
"""An idle loop runs a timer up to this late."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Counters:
    """The broker's cumulative CPU time, waiting times and WAL bytes, from which its utilisation is computed.

    All are totals since the start of the process.
    """

    loop_cpu_s: float
    process_cpu_s: float
    loop_runnable_s: float
    """How long the loop's thread waited for a CPU, because of other threads or of the CPU limit."""
    throttled_s: float
    loop_waits: Total
    intake_waits: Total
    backlog_s: float
    wal_bytes: int


class _Integral:
    """Adds up a gauge's value multiplied by elapsed time, so that Prometheus can compute the gauge's average.

    Its rate is exact for any scrape interval.
    """

    def __init__(self, now: float) -> None:
        self._value = 0.0
        self._since = now
        self._before = 0.0

    def set(self, value: float, now: float) -> None:
        self._before, self._value, self._since = self.at(now), value, now

    def at(self, now: float) -> float:
        return self._before + self._value * (now - self._since)


class UtilisationMeter:
    """Periodically computes how much of its processing capacity and WAL bandwidth the broker uses.

    Each interval is computed separately, so that one long pause counts for its own duration and no more.

    `wal_bytes_per_s` is the WAL's bandwidth, or None if it is not known. `cpu_limit` returns cores, or None.
    """

    def __init__(
        self,
        clock: Clock,
        counters: Callable[[], Counters],
        *,
        cpu_limit: Callable[[], float | None],
        wal_bytes_per_s: float | None,
    ) -> None:
        self._clock = clock
        self._counters = counters
        self._cpu_limit = cpu_limit
        self._wal_bytes_per_s = wal_bytes_per_s
        self._before, self._before_at = counters(), clock.monotonic()
        resources = (metrics.PROCESSING, metrics.WAL) if wal_bytes_per_s else (metrics.PROCESSING,)
        self._totals = {resource: _Integral(self._before_at) for resource in resources}
        self._cpu_share = _Integral(self._before_at)
        self._node_wait = _Integral(self._before_at)
        idle = dict.fromkeys(resources, 0.0)
        self._recent = deque([idle] * _SATURATED_INTERVALS, maxlen=_SATURATED_INTERVALS)

    @property
    def latest(self) -> dict[str, float]:
        """Utilisation in the last interval, by resource."""
        return self._recent[-1]

    @property
    def saturated(self) -> str | None:
        """The most utilised resource, if its mean over the last 30 s is above 90 %."""
        means = {name: sum(each[name] for each in self._recent) / len(self._recent) for name in self._totals}
        resource = max(means, key=means.__getitem__)
        return resource if means[resource] > _SATURATED else None

    async def run(self) -> None:
        """Measure one interval after the other, until cancelled. Must run on the event loop that serves requests."""
        while True:
            await asyncio.sleep(INTERVAL_S)
            self._measure()

    def samples(self) -> Iterator[Sample]:
        """The counters whose rates are the utilisation, the CPU share and the wait for the node's CPUs."""
        now = self._clock.monotonic()
        for resource, total in self._totals.items():
            yield Sample(metrics.UTILISATION, total.at(now), (resource,))
        yield Sample(metrics.CPU_SHARE, self._cpu_share.at(now))
        yield Sample(metrics.NODE_CPU_WAIT, self._node_wait.at(now))

    def _measure(self) -> None:
        before, after, now = self._before, self._counters(), self._clock.monotonic()
        seconds = now - self._before_at
        self._before, self._before_at = after, now
        loop_wait_s = max(0.0, _mean(before.loop_waits, after.loop_waits) - _TIMER_RESOLUTION_S)
        loop_cores = (after.loop_cpu_s - before.loop_cpu_s) / seconds
        runnable_s = after.loop_runnable_s - before.loop_runnable_s
        throttled_s = after.throttled_s - before.throttled_s
        loop = LoopFigures(
            running_share=loop_cores,
            node_wait_share=max(0.0, runnable_s - throttled_s) / seconds,
            wait_s=loop_wait_s + _mean(before.intake_waits, after.intake_waits),
            backlog_share=(after.backlog_s - before.backlog_s) / seconds,
            cpu_share=cpu_share(
                loop_cores=loop_cores,
                process_cores=(after.process_cpu_s - before.process_cpu_s) / seconds,
                limit_cores=self._cpu_limit(),  # read each time: a pod can be resized while it runs
            ),
        )
        measured = {metrics.PROCESSING: processing_utilisation(loop)}
        if self._wal_bytes_per_s:
            measured[metrics.WAL] = (after.wal_bytes - before.wal_bytes) / seconds / self._wal_bytes_per_s
        self._recent.append(measured)
        for resource, value in measured.items():
            self._totals[resource].set(value, now)
        self._cpu_share.set(loop.cpu_share, now)
        self._node_wait.set(loop.node_wait_share, now)


def _mean(before: Total, after: Total) -> float:
    times = after.times - before.times
    return (after.sum - before.sum) / times if times else 0.0
