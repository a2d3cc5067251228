"""Configures glibc's malloc to use one arena, which keeps memory use close to the configured budgets."""

import ctypes
import sys
from functools import cache
from typing import Final

_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3
_MMAP_THRESHOLD_MAX: Final = 32 << 20
_INT_MAX: Final = (1 << 31) - 1
_M_ARENA_MAX: Final = -8
_ARENAS: Final = 1
"""By default each thread that reads or writes objects gets its own arena, which retains freed memory.

Under a load with budgets of 384 MiB, the process peaked at 477 MiB by default, at 451 with two arenas and at 425 to 431
with one, for the same CPU time. Returning large blocks to the system at once (M_MMAP_THRESHOLD) gave 407 MiB, but
raised the CPU cost of a GB read from S3 from 0.8 s to 1.5 s, because every GET then waits for fresh pages.
"""


def use_one_arena() -> bool:
    """Limit malloc to one arena, and return whether that worked (glibc only). Call it before any thread starts."""
    if not sys.platform.startswith("linux"):
        return False
    mallopt = getattr(_libc(), "mallopt", None)
    return mallopt is not None and bool(mallopt(_M_ARENA_MAX, _ARENAS))


def keep_free_memory(size_bytes: int = _INT_MAX) -> None:
    """Let malloc keep this much freed memory for reuse, until `release_free_pages` is called (glibc only).

    COST: a process that allocates and frees megabytes several times a second otherwise pays a page fault for every page.
    The thread that frees 100 MB also waits 10 ms for the kernel.
    """
    if sys.platform.startswith("linux") and (mallopt := getattr(_libc(), "mallopt", None)) is not None:
        mallopt(_M_MMAP_THRESHOLD, _MMAP_THRESHOLD_MAX)
        mallopt(_M_TRIM_THRESHOLD, min(size_bytes, _INT_MAX))


def release_free_pages() -> None:
    """Return free pages to the system. By itself glibc only trims the end of the heap, which one small block can pin."""
    if sys.platform.startswith("linux") and (trim := getattr(_libc(), "malloc_trim", None)) is not None:
        trim(0)


@cache
def _libc() -> ctypes.CDLL:
    return ctypes.CDLL(None)
