"""What signals mean to a process that stops in order: a broker, and `automq up`."""

import signal
from collections.abc import Sequence


def heard() -> tuple[signal.Signals, ...]:
    """Those that ask for a stop. Under nohup a hangup stays ignored."""
    is_under_nohup = signal.getsignal(signal.SIGHUP) is signal.SIG_IGN
    return signal.SIGTERM, signal.SIGINT, *(() if is_under_nohup else (signal.SIGHUP,))


def is_forced(received: Sequence[signal.Signals]) -> bool:
    """Whether it was asked twice. Hangups do not count: a closed terminal sends several, and a logout a SIGTERM as well."""
    return sum(each != signal.SIGHUP for each in received) > 1


__all__ = ["heard", "is_forced"]
