"""Returns unused memory to the operating system: periodically, and before a large allocation."""

import asyncio
import gc
import mmap
import time
from typing import Final

from automq_broker.adapters.process.allocator import release_free_pages
from automq_broker.adapters.process.buffer_pool import SlabPool

_INTERVAL_S: Final = 10.0
_INTERVAL_PER_PAUSE: Final = 2000
"""A full collection blocks the loop, for longer with more partitions and groups. It may use at most 1/2000 of the time.

In between, only the young generations are collected.
"""


async def trim_memory_periodically(slabs: SlabPool, interval_s: float = _INTERVAL_S) -> None:
    """Periodically release unreachable cycles, idle slabs and free pages of the C heap, until cancelled.

    Python triggers collections by object count, not by size. An error kept by a task or future is a cycle of a few
    objects, but its frames may hold a whole upload. A broker would reach its memory limit long before a collection is
    due.
    """
    collect_at = 0.0
    while True:
        await asyncio.sleep(interval_s)
        if time.monotonic() >= collect_at:
            began_s = time.thread_time()
            gc.collect()
            collect_at = time.monotonic() + _INTERVAL_PER_PAUSE * (time.thread_time() - began_s)
        else:
            gc.collect(1)
        await asyncio.to_thread(_release, slabs.remove_idle(), is_enough=False)


def release_idle_memory(slabs: SlabPool, size_bytes: int) -> None:
    """Release up to `size_bytes` of idle memory in the background, because that much is about to be allocated outside the
    pool.

    Otherwise a budget would count twice: once for the slabs that its last job left for reuse, and once for this job.
    """
    if size_bytes >= slabs.size_bytes:
        idle = slabs.remove_free(size_bytes)
        is_enough = len(idle) == size_bytes // slabs.size_bytes
        asyncio.get_running_loop().run_in_executor(None, _release, idle, is_enough)


def _release(idle: list[mmap.mmap], is_enough: bool) -> None:
    """Unmap slabs and, if needed, trim the heap. COST: this takes milliseconds after a burst, so keep it off the loop."""
    for slab in idle:
        slab.close()
    if not is_enough:
        release_free_pages()
