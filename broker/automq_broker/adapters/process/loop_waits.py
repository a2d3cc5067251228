"""Samples how long a request that has become ready waits for the event loop, and for what.

A sample is a short timer that stands for the request. Linux's statistics of the loop's thread explain why it was late:

- `scheduler`: the thread was runnable, but another thread had the CPU or a CPU limit throttled the process.
- `work`: the loop ran other requests or a slice of a long job. This includes its page faults, which are also counted.
- `gil`: the rest, in which the thread slept. It waited for the GIL, or more rarely for a page or a write on disk.
"""

import asyncio
import resource
import sys
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from automq_broker.contract import metrics
from automq_broker.contract.metrics import Sample

_STATISTICS: Final = Path("/proc/thread-self/schedstat")
_PAUSE_S: Final = 0.2382
"""COST: a sample wakes the loop twice. The pause is no divisor or multiple of a CPU limit's period."""
_TIMER_S: Final = 0.005
_PUNCTUAL_S: Final = _TIMER_S + 0.001
"""The loop's timers count whole milliseconds."""


class _Reading(NamedTuple):
    wall_s: float
    cpu_s: float
    runnable_s: float
    page_faults: int


class LoopWaits:
    """Adds up the sampled waits by their cause. It has no samples on a system without these statistics."""

    def __init__(self) -> None:
        self._count = 0
        self._page_faults = 0
        self._micros: Counter[str] = Counter()

    async def run(self) -> None:
        """Take samples until cancelled."""
        while _STATISTICS.exists():
            await self.sample()
            await asyncio.sleep(_PAUSE_S)

    async def sample(self) -> None:
        """Take one sample."""
        before = _read()
        await asyncio.sleep(_TIMER_S)
        after = _read()
        late_s = max(0.0, after.wall_s - before.wall_s - _PUNCTUAL_S)
        scheduler_s = min(late_s, after.runnable_s - before.runnable_s)
        work_s = min(late_s - scheduler_s, after.cpu_s - before.cpu_s)
        for cause, seconds in ("scheduler", scheduler_s), ("work", work_s), ("gil", late_s - scheduler_s - work_s):
            self._micros[cause] += round(seconds * 1e6)
        self._count += 1
        self._page_faults += after.page_faults - before.page_faults if late_s else 0

    def samples(self) -> Iterator[Sample]:
        """Yield the totals."""
        yield Sample(metrics.LOOP_WAIT_SAMPLES, self._count)
        yield Sample(metrics.LOOP_WAIT_PAGE_FAULTS, self._page_faults)
        for cause, micros in self._micros.items():
            yield Sample(metrics.LOOP_WAIT, micros / 1e6, (cause,))


def runnable_s() -> float:
    """Return how long the calling thread has waited for a CPU, or 0 on a system without these statistics."""
    return _read().runnable_s if _STATISTICS.exists() else 0.0


def _read() -> _Reading:
    assert sys.platform == "linux"
    usage = resource.getrusage(resource.RUSAGE_THREAD)
    runnable_ns = int(_STATISTICS.read_bytes().split()[1])
    return _Reading(time.monotonic(), time.thread_time(), runnable_ns / 1e9, usage.ru_minflt + usage.ru_majflt)
