"""Asks Linux to prefer the threads that acknowledge Produce requests, with short time slices and with priorities.

Since Linux 6.12, a thread with a shorter slice preempts a running thread. Otherwise each wake-up on the ack path may
wait up to 4 ms for the next tick. The thread's CPU share stays the same, and no privilege is needed. Older kernels
ignore the request, and sandboxes may reject it. Source: sched_setattr(2).
"""

import contextlib
import ctypes
import os
import platform
import struct
import sys
from typing import Final

SLICE_NS: Final = 100_000
"""The shortest slice that the kernel grants."""

_SCHED_SETATTR: Final = {"x86_64": 314, "aarch64": 274}
"""System call numbers, because glibc has a wrapper only since 2.41."""

_ATTRIBUTES: Final = struct.Struct("IIQiIQQQ")
"""size, policy, flags, nice, priority, runtime, deadline, period"""

_RESET_ON_FORK: Final = 1

_BACKGROUND_NICENESS: Final = 15
"""Such a thread still gets a thirtieth of a CPU that the event loop wants all the time."""


def lower_thread_priority() -> None:
    """Lower the priority of the calling thread for good. Only Linux has a priority for each thread."""
    if sys.platform == "linux":
        with contextlib.suppress(OSError):  # a sandbox may refuse it
            os.nice(_BACKGROUND_NICENESS)


def request_short_slices() -> None:
    """Request short slices for the calling thread only.

    Threads and processes that it starts do long work and keep the default.
    """
    call = _SCHED_SETATTR.get(platform.machine())
    if sys.platform != "linux" or call is None or sys.maxsize < 2**32:
        return
    try:
        nice, policy = os.getpriority(os.PRIO_PROCESS, 0), os.sched_getscheduler(0)
    except OSError:
        return  # musl does not report the policy, and a sandbox may not either
    if nice < 0 or policy != os.SCHED_OTHER:
        return  # keep an administrator's setting, which child threads would no longer inherit
    attributes = _ATTRIBUTES.pack(_ATTRIBUTES.size, os.SCHED_OTHER, _RESET_ON_FORK, nice, 0, SLICE_NS, 0, 0)
    ctypes.CDLL(None).syscall(ctypes.c_long(call), ctypes.c_long(0), attributes, ctypes.c_long(0))
