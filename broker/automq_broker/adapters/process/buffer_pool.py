"""A pool of page-aligned buffers for WAL writes and uploads, reused once no cache or socket refers to them.

COST: writing to fresh memory costs up to eight times as much as writing to reused memory, because the system must find
and clear each page. So the pool should be as large as the caches, and release only idle buffers.
"""

import math
import mmap
import sys
import time
from collections import deque
from contextlib import suppress

from automq_broker.kernel.mappings import CAN_REUSE, is_unused

_PAGE = mmap.PAGESIZE

_BUSY_S = 0.03
"""A new slab gets huge pages if the previous one was taken at most this long ago.

COST: small batches are copied all over the slabs, which takes a quarter more CPU time with pages of 4 KiB. But the first
write to a huge page can take milliseconds in a virtual machine, and at a low throughput that would show in the acks' p99.
"""


class SlabPool:
    """A pool of reusable, page-aligned memory buffers (slabs) of `size_bytes` each, for WAL writes and S3 uploads.

    It keeps up to `max_bytes` for reuse.

    A slab is free when all its views are gone. If no slab is free, `take` maps a new one even if the pool is full: slabs
    in use are bounded by the budgets of the caches that hold the views. A later call releases the surplus once it is
    free. Not thread-safe: use it on the event loop only.
    """

    def __init__(self, size_bytes: int = 4 << 20, max_bytes: int = 64 << 20) -> None:
        self.size_bytes = -(-size_bytes // _PAGE) * _PAGE
        self._slabs_max = max(1, max_bytes // self.size_bytes)
        self._slabs: deque[mmap.mmap] = deque()
        self._taken_since = 0
        self._taken_at = -math.inf
        self.reused_total = 0

    def take(self, min_bytes: int = 0) -> memoryview:
        """Return a writable slab of at least `min_bytes`. It may contain data of an earlier user."""
        previous_at, self._taken_at = self._taken_at, time.monotonic()
        is_busy = self._taken_at - previous_at <= _BUSY_S
        if min_bytes > self.size_bytes or not CAN_REUSE:
            return memoryview(_new_slab(max(self.size_bytes, -(-min_bytes // _PAGE) * _PAGE), is_huge=is_busy))
        self._taken_since += 1
        if len(self._slabs) > self._slabs_max:
            self._remove(len(self._slabs) - self._slabs_max, keep=1)
        for _ in range(len(self._slabs)):
            slab = self._slabs[0]
            self._slabs.rotate(-1)
            if is_unused(slab):
                self.reused_total += 1
                return memoryview(slab)
        slab = _new_slab(self.size_bytes, is_huge=is_busy)
        self._slabs.append(slab)
        return memoryview(slab)

    def remove_idle(self) -> list[mmap.mmap]:
        """Remove and return the free slabs that were not needed since the last call. Call it periodically."""
        taken, self._taken_since = self._taken_since, 0
        return self._remove(len(self._slabs) - min(taken, self._slabs_max))

    def remove_free(self, size_bytes: int) -> list[mmap.mmap]:
        """Remove and return free slabs of up to `size_bytes` in total."""
        return self._remove(size_bytes // self.size_bytes)

    def _remove(self, count: int, *, keep: int = 0) -> list[mmap.mmap]:
        """Remove and return up to `count` free slabs, skipping the first `keep`."""
        removed: list[mmap.mmap] = []
        for _ in range(len(self._slabs)):
            slab = self._slabs[0]
            if len(removed) < count and is_unused(slab) and (keep := keep - 1) < 0:
                removed.append(self._slabs.popleft())
            else:
                self._slabs.rotate(-1)
        return removed

    @property
    def pooled_bytes(self) -> int:
        """Memory that the pool keeps, in use or not."""
        return len(self._slabs) * self.size_bytes


def _new_slab(size_bytes: int, *, is_huge: bool) -> mmap.mmap:
    slab = mmap.mmap(-1, size_bytes, flags=mmap.MAP_PRIVATE)
    if is_huge and sys.platform == "linux":
        with suppress(OSError):  # the kernel was built without transparent huge pages
            slab.madvise(mmap.MADV_HUGEPAGE)
    return slab
