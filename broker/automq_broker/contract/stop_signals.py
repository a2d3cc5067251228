"""Defines which signals make a broker or `automq up` shut down gracefully, and when a repeated signal counts once."""

import os
import signal
from collections.abc import Sequence
from typing import Final

ECHO_S: Final = 0.25
"""A repeat of a signal within this time counts once.

Under make or timeout, it arrives both through the process group and forwarded.
"""


def end_on_sigterm_as_init() -> None:
    """Exit on SIGTERM if this is PID 1, for which the kernel drops signals that have no handler.

    ORDER: call this before the slow imports.
    """
    if os.getpid() == 1:
        signal.signal(signal.SIGTERM, lambda which, _: os._exit(128 + which))


def heard() -> tuple[signal.Signals, ...]:
    """Return the signals that request a stop. Under nohup, SIGHUP stays ignored."""
    is_under_nohup = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    return signal.SIGTERM, signal.SIGINT, *(() if is_under_nohup else (signal.SIGHUP,))


def is_forced(received: Sequence[tuple[signal.Signals, float]]) -> bool:
    """Whether a stop was requested twice, given the signals received and their monotonic times.

    SIGHUP does not count: a closed terminal sends several, and a logout also sends SIGTERM.
    """
    requested = [(which, at) for which, at in received if which != signal.SIGHUP]
    if not requested:
        return False
    first, first_at = requested[0]
    return any(which != first or at - first_at > ECHO_S for which, at in requested)
