"""Reads a partition's uploaded records from the block cache or the bucket."""

import asyncio
import contextlib
from collections.abc import Callable, Iterable
from itertools import takewhile
from typing import Final, NamedTuple

from automq_broker.cache.blocks import BlockCache
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.data_store import DataStore
from automq_broker.engine.remote.get_limiter import GetRetriesExhausted
from automq_broker.engine.remote.loader import Block, BlockLoader, StartTask
from automq_broker.engine.remote.planner import ReadPlanner
from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.kernel.ids import ObjectId, Offset, StreamId
from automq_broker.metadata.rows import ObjectRow
from automq_broker.objects.encoder import IndexEntry
from automq_broker.ports import BucketDenied, BucketUnavailable, Buffer, Metadata, NotFound

_OBJECT_ERRORS: Final = (NotFound, Corrupt, Refused, BucketUnavailable, BucketDenied, TimeoutError)
"""Errors that may affect one object while others are readable."""

_FURTHER_BLOCKS_S: Final = 1.0
"""Time that a read waits for further blocks once it has the first, since the next object may stay unreadable.

The limit covers all further blocks together: a backlog may span more objects than a fetch can wait for or the index
cache holds.
"""


class ColdBlock(NamedTuple):
    """A block of record batches that was read from S3 and passed its checksum, with its index entry and object id."""

    entry: IndexEntry
    block: Buffer
    object_id: ObjectId


class ColdReader:
    """Reads uploaded records from S3. A reader that goes on in order tells `planner`, which then reads ahead for it."""

    def __init__(
        self,
        *,
        store: DataStore,
        metadata: Metadata,
        cache: BlockCache,
        tail_start: Callable[[StreamId], Offset | None],
        config: EngineConfig,
        start_task: StartTask,
    ) -> None:
        self._metadata = metadata
        self._cache = cache
        self._loader = BlockLoader(store=store, cache=cache, config=config, start_task=start_task)
        self.planner = ReadPlanner(
            metadata=metadata, cache=cache, loader=self._loader, tail_start=tail_start, start_task=start_task
        )

    @property
    def bytes_total(self) -> int:
        """The bytes that were fetched from the bucket for blocks of records."""
        return self._loader.bytes_total

    async def read(self, stream_id: StreamId, offset: Offset, max_bytes: int) -> list[ColdBlock]:
        """Return committed blocks in offset order, from the one that holds `offset`, up to about `max_bytes`.

        The result has at least one block and may span objects. A last block that exceeds `max_bytes` is left out if the
        others fill half of it, because its remainder would be read twice.

        Raises NotFound if no committed range holds the offset or its object is gone (refresh the metadata and retry),
        and Corrupt on a checksum mismatch. An error in a later block only shortens the result. So records before a lost
        object are delivered, and a slow reader makes progress while compaction replaces the objects ahead of it.
        """
        while True:
            with contextlib.suppress(GetRetriesExhausted):
                return await self._read(stream_id, offset, max_bytes)

    def read_pinned(self, reader: str, stream_id: StreamId, offset: Offset, max_bytes: int) -> list[ColdBlock]:
        """Like `read`, from the blocks that were read ahead for `reader`. Empty unless all that are needed have arrived."""
        blocks, size = [], 0
        for block in self.planner.pinned_blocks(reader, stream_id, offset):
            blocks.append(block)
            if (size := size + block.entry.length) >= max_bytes:
                break
        if size < max_bytes:
            return []
        pieces: list[ColdBlock] = []
        for block in without_partial_block(blocks, max_bytes):
            # SAFETY: the object may have been replaced since the block was pinned, for example by the log cleaner.
            if block.object_id not in self._metadata.state.objects or (data := self._cache.get(block.key)) is None:
                return []
            pieces.append(ColdBlock(block.entry, data, block.object_id))
        return pieces

    async def block(self, stream_id: StreamId, offset: Offset) -> ColdBlock:
        """Return the block that holds `offset`. Raises as `read`."""
        return (await self.read(stream_id, offset, 1))[0]

    async def _read(self, stream_id: StreamId, offset: Offset, max_bytes: int) -> list[ColdBlock]:
        blocks = without_partial_block(await self._locate(stream_id, offset, max_bytes), max_bytes)
        if not blocks:
            raise NotFound(f"no committed range of stream {stream_id} holds offset {offset}")
        sources = [self._cache.get(block.key) or self._loader.load(block) for block in blocks]
        pieces: list[ColdBlock] = []
        ends_at: float | None = None
        for (object_id, entry), source in zip(blocks, sources, strict=True):
            try:
                if isinstance(source, bytes):
                    data = source
                elif source.done():
                    data = source.result()
                else:
                    # Shielded: other readers may still wait for the block when this connection closes.
                    async with asyncio.timeout_at(ends_at):
                        data = await asyncio.shield(source)
            except (GetRetriesExhausted, *_OBJECT_ERRORS):
                if not pieces:
                    raise
                break
            pieces.append(ColdBlock(entry, data, object_id))
            ends_at = ends_at or _further_blocks_deadline()
        return pieces

    async def _locate(self, stream_id: StreamId, offset: Offset, max_bytes: int) -> list[Block]:
        """Return the blocks from `offset` on, up to `max_bytes` or the last committed range."""
        blocks: list[Block] = []
        size = 0
        ends_at: float | None = None
        while size < max_bytes or not blocks:
            spans = self._metadata.state.ranges_from(stream_id, offset, 1)
            if not spans or (blocks and spans[0].start != offset):
                break
            object_id = spans[0].object_id
            try:
                if (index := self._loader.indexes.get(object_id)) is None:  # COST: avoids a timer for each small range
                    async with asyncio.timeout_at(ends_at):
                        index = await self._loader.index(self._metadata.state.objects[object_id])
                entries = index.blocks(stream_id, offset)
            except _OBJECT_ERRORS:
                if not blocks:
                    raise
                break
            for entry in entries:
                # Other objects may hold ranges between two slices of the stream in this object.
                if (blocks and size >= max_bytes) or entry.first_offset >= spans[0].end:
                    break
                blocks.append(Block(object_id, entry))
                size += entry.length
            offset, ends_at = spans[0].end, ends_at or _further_blocks_deadline()
        return blocks

    def start_offset(self, stream_id: StreamId) -> Offset:
        """Return the log start offset of any broker's stream according to the local metadata; 0 if the stream is deleted."""
        head = self._metadata.state.stream_head(stream_id)
        return Offset(0) if head is None else head.start_offset

    def holds(self, stream_id: StreamId, offset: Offset) -> bool:
        """Whether a committed range contains this offset."""
        return any(span.start <= offset for span in self._metadata.state.ranges_from(stream_id, offset, 1))

    def are_live(self, object_ids: Iterable[ObjectId]) -> bool:
        """Whether the metadata still lists all these objects."""
        return all(each in self._metadata.state.objects for each in object_ids)

    async def entries(self, row: ObjectRow, stream_id: StreamId) -> list[IndexEntry]:
        """Return the index entries of one stream in one object, in offset order."""
        return list((await self._loader.index(row)).blocks(stream_id, Offset(-1)))

    async def streams(self, row: ObjectRow) -> list[StreamId]:
        """Return all streams that had records in the object when it was written."""
        return (await self._loader.index(row)).streams()

    def discard(self, object_ids: Iterable[ObjectId], stream_id: StreamId, start: Offset, end: int) -> None:
        """Remove the blocks from the cache that a read of these objects from `start` to `end` has consumed completely."""
        for object_id in object_ids:
            if (index := self._loader.indexes.get(object_id)) is not None:
                for entry in takewhile(lambda each: each.last_offset < end, index.blocks(stream_id, start)):
                    self._cache.discard(Block(object_id, entry).key)

    def forget(self, object_id: ObjectId) -> None:
        """Drop the index of a replaced or expired object. Its cached blocks are evicted like any that nobody reads."""
        self._loader.indexes.pop(object_id, None)


def without_partial_block(blocks: list[Block], max_bytes: int) -> list[Block]:
    """Drop the last block if it exceeds `max_bytes` and the other blocks fill at least half of that."""
    before = sum(block.entry.length for block in blocks[:-1])
    is_cut = bool(blocks) and before + blocks[-1].entry.length > max_bytes
    return blocks[:-1] if is_cut and before and before * 2 >= max_bytes else blocks


def _further_blocks_deadline() -> float:
    return asyncio.get_running_loop().time() + _FURTHER_BLOCKS_S
