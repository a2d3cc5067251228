"""Connects a table process or a probe to the process that started it."""

import ctypes
import os
import signal
import sys
from typing import IO, Final

_PR_SET_PDEATHSIG: Final = 1


def attach_to_parent() -> tuple[IO[bytes], IO[bytes]]:
    """Return the pipes from and to the parent, and on Linux have the kernel kill this process when the parent ends.

    Elsewhere, and if the parent has ended already, the end of the first pipe is the only sign. The signals of a terminal
    are ignored, because the parent decides when this process stops.
    """
    if sys.platform == "linux":
        ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
    for which in (signal.SIGINT, signal.SIGHUP):
        signal.signal(which, signal.SIG_IGN)
    # A library that prints or reads must not disturb the pipes.
    requests, answers = os.fdopen(os.dup(0), "rb"), os.fdopen(os.dup(1), "wb")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(2, 1)
    return requests, answers
