"""Runs a broker and its children on one CPU, as in a pod with one core, and everything else on the other CPUs.

A delay that is measured in this way is the broker's own, and not that of a client or the simulated S3 on the same CPU.
"""

import os
from collections.abc import Iterator, Set
from contextlib import contextmanager, suppress
from pathlib import Path

from bench.outcome import NotMeasured

_ALL = frozenset(os.sched_getaffinity(0))
_BROKER = frozenset({max(_ALL)})


@contextmanager
def pinned() -> Iterator[None]:
    """Keep this process and its children off the brokers' CPU. Brokers go there with `starting_broker` or `pin_broker`."""
    if len(_ALL) < 2:
        raise NotMeasured("pinning needs two CPUs")
    _move(os.getpid(), _ALL - _BROKER)
    try:
        yield
    finally:
        _move(os.getpid(), _ALL)


@contextmanager
def starting_broker() -> Iterator[None]:
    """Within `pinned`, a process that this thread starts meanwhile sees only the brokers' CPU."""
    own = os.sched_getaffinity(0)
    os.sched_setaffinity(0, own if own == _ALL else _BROKER)
    try:
        yield
    finally:
        os.sched_setaffinity(0, own)


def is_pinned() -> bool:
    """Whether the caller is within `pinned`."""
    return os.sched_getaffinity(0) != _ALL


def pin_broker(pid: int) -> None:
    """Within `pinned`, move a running broker to the brokers' CPU."""
    if is_pinned():
        _move(pid, _BROKER)


def lower_priority(pid: int) -> None:
    """Let the clients go before this server, which for users runs on another machine than they do."""
    with suppress(FileNotFoundError):  # Linux divides a CPU among sessions first, if it was built to
        if os.getsid(pid) != os.getsid(0):
            Path(f"/proc/{pid}/autogroup").write_text("19")
    for thread in Path(f"/proc/{pid}").glob("task/*"):
        with suppress(ProcessLookupError):
            os.sched_setscheduler(int(thread.name), os.SCHED_IDLE, os.sched_param(0))


def _move(pid: int, cpus: Set[int]) -> None:
    """Set the CPUs of all threads of a process and of its descendants."""
    for thread in Path(f"/proc/{pid}").glob("task/*"):
        with suppress(ProcessLookupError):  # the thread has exited
            os.sched_setaffinity(int(thread.name), cpus)
    for status in Path("/proc").glob("[0-9]*/status"):
        with suppress(FileNotFoundError, ProcessLookupError):
            if f"\nPPid:\t{pid}\n" in status.read_text():
                _move(int(status.parent.name), cpus)
