"""What signals mean to a process that stops in order: a broker, and `automq up`."""

import os
import signal
from collections.abc import Sequence
from typing import Final

ECHO_S: Final = 0.25
"""The same signal within this time is one request: under make or timeout it comes by the process group, and relayed."""


def end_on_sigterm_as_init() -> None:
    """The kernel drops a SIGTERM for which a container's first process has no handler. ORDER: before the slow imports."""
    if os.getpid() == 1:
        signal.signal(signal.SIGTERM, lambda which, _: os._exit(128 + which))


def heard() -> tuple[signal.Signals, ...]:
    """Those that ask for a stop. Under nohup a hangup stays ignored."""
    is_under_nohup = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    return signal.SIGTERM, signal.SIGINT, *(() if is_under_nohup else (signal.SIGHUP,))


def is_forced(received: Sequence[tuple[signal.Signals, float]]) -> bool:
    """Whether it was asked twice, by these signals at these monotonic times.

    Hangups do not count: a closed terminal sends several, and a logout a SIGTERM as well.
    """
    asked = [(which, at) for which, at in received if which != signal.SIGHUP]
    if not asked:
        return False
    first, first_at = asked[0]
    return any(which != first or at - first_at > ECHO_S for which, at in asked)


__all__ = ["ECHO_S", "end_on_sigterm_as_init", "heard", "is_forced"]
