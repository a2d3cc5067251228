"""Memory that the host has backed already, for runs that fill gigabytes of page cache or of a bucket in memory.

A virtual machine gets each page from its host at the first use, at up to ten times the usual cost, and one that reports free
pages loses them again within seconds. A run would measure the host then, and the more so the longer it lasts.
"""

import mmap
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from bench import machine

_STEP_BYTES = 32 << 20
_AHEAD_BYTES = 256 << 20
_LOOK_S = 0.05


@contextmanager
def warm_memory(size: int) -> Iterator[None]:
    """Hold `size` bytes, and free them just ahead of the processes that take memory meanwhile."""
    ended = threading.Event()
    with mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE) as held:
        held.madvise(mmap.MADV_HUGEPAGE)
        for position in range(0, size, mmap.PAGESIZE):
            held[position] = 1
        freeing = threading.Thread(target=_free_as_taken, args=(held, ended))
        freeing.start()
        try:
            yield
        finally:
            ended.set()
            freeing.join()


def _free_as_taken(held: mmap.mmap, ended: threading.Event) -> None:
    wanted = machine.memory_bytes("MemFree") + _AHEAD_BYTES
    for position in range(0, len(held), _STEP_BYTES):
        while machine.memory_bytes("MemFree") >= wanted:
            if ended.wait(_LOOK_S):
                return
        held.madvise(mmap.MADV_DONTNEED, position, _STEP_BYTES)
