"""Long work that offers its CPU to others several times a millisecond.

A low priority only decides the shares over time. A thread that wakes on a busy CPU may still wait for the scheduler's next
tick, up to 4 ms, and an ack needs several wake-ups. An offer that nobody takes costs a microsecond. One that is taken costs
the rest of the turn, so work that gives way gets little of a CPU that is wanted all the time.
"""

import contextlib
import ctypes
import signal
from collections.abc import Iterator
from typing import Final

STEP_BYTES: Final = 512 * 1024
"""What the system copies between two offers, in about a quarter of a millisecond."""

_STEP_S: Final = 0.00025

_LIBC: Final = ctypes.CDLL(None)


def give_way() -> None:
    """One offer. Not `os.sched_yield`, which keeps the interpreter lock meanwhile."""
    _LIBC.sched_yield()


@contextlib.contextmanager
def giving_way() -> Iterator[None]:
    """Offers between the steps of any code. For the main thread of a process that has no other use for SIGALRM."""
    is_on = True

    def offer(*_: object) -> None:
        give_way()
        if is_on:  # not an interval timer: the next offer would be due as soon as a long one returns
            signal.setitimer(signal.ITIMER_REAL, _STEP_S)

    signal.signal(signal.SIGALRM, offer)
    offer()
    try:
        yield
    finally:
        is_on = False


__all__ = ["STEP_BYTES", "give_way", "giving_way"]
