"""Polling with a timeout on the real clock."""

import time
from collections.abc import Callable


class TooLate(AssertionError):
    """A condition did not become true in time."""


def until(is_true: Callable[[], object], what: str, *, seconds: float, every_seconds: float = 0.1) -> float:
    """Poll until the condition holds and return the seconds that took. Raises TooLate.

    A slow check is repeated less often, down to once a second, so that its kubectl leaves the CPUs to the cluster.
    """
    began = checked = time.monotonic()
    while not is_true():
        now = time.monotonic()
        if now - began > seconds:
            raise TooLate(f"not after {seconds:.0f} s: {what}")
        time.sleep(max(every_seconds, min(1.0, 5 * (now - checked))))
        checked = time.monotonic()
    return time.monotonic() - began
