"""Reads the producer checkpoints of a shared object a page at a time.

The checkpoints of all partitions lie together, after the records. A read_committed consumer needs one for each of its ranges,
so a GET for each would cost far more requests than the records do.
"""

import asyncio
from functools import partial
from typing import Final

from automq_broker.engine.data_store import DataStore
from automq_broker.kernel.ids import ObjectId
from automq_broker.kernel.lru import LruCache
from automq_broker.object_plans.metadata_views import RangeView
from automq_broker.objects import keys
from automq_broker.objects.object_types import ObjectKind
from automq_broker.ports import Buffer, Metadata

_PAGE_BYTES: Final = 128 * 1024
_OVERLAP_BYTES: Final = 16 * 1024
"""A page reaches this far into the next, so that a checkpoint which begins in it usually ends in it."""

_PAGES_MAX: Final = 32
_FIRST_READS_MAX: Final = 1024


class CheckpointPages:
    """Caches the most recently read pages of checkpoints. Concurrent readers share a page's GET."""

    def __init__(self, store: DataStore, metadata: Metadata) -> None:
        self._store = store
        self._metadata = metadata
        self._pages: LruCache[tuple[ObjectId, int], asyncio.Task[Buffer]] = LruCache(_PAGES_MAX)
        self._first_read: LruCache[tuple[ObjectId, int], int] = LruCache(_FIRST_READS_MAX)
        """The first checkpoint that was read in each page. A consumer of a single partition needs no other."""

    async def read(self, span: RangeView, *, is_repeat: bool) -> Buffer:
        """Try once to read a range's checkpoint. A repeat after a checksum mismatch goes to the bucket."""
        get = partial(self._store.get_once, keys.data_key(span.object_id))
        start, end = span.checkpoint_position, span.checkpoint_position + span.checkpoint_length
        row, page_start = self._metadata.state.objects.get(span.object_id), start - start % _PAGE_BYTES
        page_end = page_start + _PAGE_BYTES + _OVERLAP_BYTES
        if is_repeat or row is None or row.kind != ObjectKind.STREAM_SET or end > page_end:
            return await get(start, end)
        key = (span.object_id, page_start)
        if key not in self._first_read:
            self._first_read[key] = start
        page = self._pages.get(key)
        if page is None and self._first_read.get(key) == start:
            return await get(start, end)
        if page is None or (page.done() and (page.cancelled() or page.exception())):
            page = asyncio.create_task(get(page_start, min(page_end, row.index_position)), name=f"checkpoints {key}")
            page.add_done_callback(lambda done: done.cancelled() or done.exception())  # its readers may have left
            self._pages[key] = page
        return memoryview(await asyncio.shield(page))[start - page_start : end - page_start]
