"""Memory that the host has backed already, for runs that fill gigabytes of page cache or of a bucket in memory.

A virtual machine gets each page from its host at the first use, at up to ten times the usual cost, and one that reports free
pages loses them again within seconds. A run would measure the host then, and the more so the longer it lasts.
"""

import mmap
from collections.abc import Iterator
from contextlib import contextmanager

_HUGE_PAGE_BYTES = 2 << 20
_MADV_COLD = 20


@contextmanager
def warm_memory(size: int) -> Iterator[None]:
    """Touch `size` bytes, and free them but for one page in each huge page.

    Linux reports only whole huge pages as free, and hands out what is left of broken ones first.
    """
    with mmap.mmap(-1, size, flags=mmap.MAP_PRIVATE) as held:
        held.madvise(mmap.MADV_HUGEPAGE)
        for position in range(0, size, mmap.PAGESIZE):
            held[position] = 1
        held.madvise(mmap.MADV_NOHUGEPAGE)  # or they would be put together again
        for position in range(0, size - mmap.PAGESIZE, _HUGE_PAGE_BYTES):
            held.madvise(_MADV_COLD, position, mmap.PAGESIZE)  # advice on a part breaks it up
            held.madvise(mmap.MADV_DONTNEED, position + mmap.PAGESIZE, _HUGE_PAGE_BYTES - mmap.PAGESIZE)
        yield
