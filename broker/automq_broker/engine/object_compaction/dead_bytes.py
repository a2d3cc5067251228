"""Finds the live S3 objects that still hold deleted records.

Such an object has a range that the metadata no longer lists, or a partition's first range with whole batches below the log
start offset. The metadata shows the first case. The second needs the object's index, because a range keeps its offsets
when a rewrite cuts it (`object_plans.compaction_cut`).
"""

import asyncio
import contextlib
from collections.abc import Callable, Container, Iterator, Mapping
from dataclasses import dataclass, field

from automq_broker.concurrency.gather import gather_or_cancel
from automq_broker.concurrency.time_slicer import TimeSlicer, run_sliced
from automq_broker.engine.object_compaction.input_reader import InputReader, UnreadableObjects
from automq_broker.kernel.errors import NotMine
from automq_broker.kernel.ids import NodeId, ObjectId, Offset, StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata.rows import ObjectRow, RangeRow
from automq_broker.object_plans.compaction_cut import has_deleted_batch, partly_deleted_end
from automq_broker.object_plans.object_compaction import PlannedRead
from automq_broker.objects.object_types import Batch, IndexEntry
from automq_broker.ports import Metadata

_READS_AT_ONCE = 4


@dataclass(slots=True)
class Scan:
    """What the metadata says about the live objects of some brokers."""

    rows: dict[ObjectId, ObjectRow] = field(default_factory=dict)
    live_bytes: dict[ObjectId, int] = field(default_factory=dict)
    """The bytes of each object's live ranges and their checkpoints."""
    with_dead_ranges: set[ObjectId] = field(default_factory=set)
    starts: dict[StreamId, Offset] = field(default_factory=dict)
    """The log start offsets that lie inside a range of these objects."""


class DeadBytesFinder:
    """Finds the live objects that hold deleted records."""

    def __init__(self, metadata: Metadata, reads: InputReader) -> None:
        self._metadata = metadata
        self._reads = reads
        self._cut_at: dict[StreamId, tuple[ObjectId, Offset]] = {}
        """The first ranges that have no deleted batch below a start offset. COST: each is read only once."""

    async def scan(self, is_wanted: Callable[[NodeId], bool]) -> Scan:
        """Scan the metadata of the objects that the wanted brokers wrote."""
        return await run_sliced(self._scan(is_wanted))

    def _scan(self, is_wanted: Callable[[NodeId], bool]) -> Steps[Scan]:
        # ORDER: the objects are listed first. A listed object can only lose ranges, so it never appears dead by mistake.
        scan, cut_at = Scan(), {}
        for object_id in list(self._metadata.state.object_entries):
            row = self._metadata.state.objects.get(ObjectId(object_id))
            if row is not None and is_wanted(row.node_id):
                scan.rows[row.object_id], scan.live_bytes[row.object_id] = row, 0
            yield 5
        for stream_id in map(StreamId, list(self._metadata.state.streams) if scan.rows else ()):
            if (stream := self._metadata.state.streams.get(stream_id)) is not None and stream.ends:
                (first,) = stream.rows_from(0, 1)
                if first.start < stream.start_offset and first.object_id in scan.rows:
                    scan.starts[stream_id] = Offset(stream.start_offset)
                if stream_id in self._cut_at:
                    cut_at[stream_id] = self._cut_at[stream_id]
                for object_id, size in stream.sizes():
                    if object_id in scan.live_bytes:
                        scan.live_bytes[ObjectId(object_id)] += size
                    yield 1
            yield 5
        self._cut_at = cut_at
        for object_id, row in scan.rows.items():
            if scan.live_bytes[object_id] < row.index_position:
                scan.with_dead_ranges.add(object_id)
            yield 1
        return scan

    async def uncut(self, starts: Mapping[StreamId, Offset], known: Container[ObjectId]) -> set[ObjectId]:
        """Return the objects that now hold batches below these start offsets, or that cannot be read.

        The `known` objects are neither read nor returned.
        """
        found: set[ObjectId] = set()

        async def check(waiting: Iterator[tuple[StreamId, Offset]]) -> None:
            slicer = TimeSlicer()
            for stream_id, start in waiting:
                await slicer.spend(10)
                for first in self._metadata.state.ranges_from(stream_id, 0, 1):
                    if first.object_id in known or first.object_id in found or first.start >= start:
                        continue
                    if await self._is_uncut(first, start):
                        found.add(first.object_id)

        waiting = iter(starts.items())
        await gather_or_cancel(
            [asyncio.create_task(check(waiting), name="search for deleted records") for _ in range(_READS_AT_ONCE)]
        )
        return found

    async def partly_deleted(self, starts: Mapping[StreamId, Offset]) -> dict[StreamId, Offset]:
        """Return the end offset of each batch that holds one of these start offsets and earlier records."""
        found: dict[StreamId, Offset] = {}

        async def check(waiting: Iterator[tuple[StreamId, Offset]]) -> None:
            slicer = TimeSlicer()
            for stream_id, start in waiting:
                await slicer.spend(10)
                with contextlib.suppress(UnreadableObjects):  # `uncut` reports it
                    if (end := await self._partly_deleted_end(stream_id, start)) is not None:
                        found[stream_id] = end

        waiting = iter(starts.items())
        await gather_or_cancel(
            [
                asyncio.create_task(check(waiting), name="search for partly deleted batches")
                for _ in range(_READS_AT_ONCE)
            ]
        )
        return found

    async def _partly_deleted_end(self, stream_id: StreamId, start: Offset) -> Offset | None:
        while (spans := self._metadata.state.ranges_from(stream_id, start, 1)) and (span := spans[0]).start < start:
            with contextlib.suppress(NotMine):  # the object was replaced or has expired meanwhile
                entries = await self._reads.entries(span)
                if (
                    entry := next((each for each in entries if each.first_offset < start <= each.last_offset), None)
                ) is None:
                    return None
                block = await self._block(span.object_id, entry)
                with self._reads.blaming(span.object_id):
                    return partly_deleted_end(block, start)
        return None

    async def _is_uncut(self, first: RangeRow, start: Offset) -> bool:
        if self._cut_at.get(first.stream_id) == (first.object_id, start):
            return False
        try:
            if await self._has_deleted_batch(first, start):
                return True
        except (UnreadableObjects, NotMine):
            return True
        self._cut_at[first.stream_id] = first.object_id, start
        return False

    async def _has_deleted_batch(self, first: RangeRow, start: Offset) -> bool:
        entry = next((each for each in await self._reads.entries(first) if each.records), None)
        if entry is None or entry.first_offset >= start:
            return False
        if entry.last_offset < start:
            return True
        block = await self._block(first.object_id, entry)
        with self._reads.blaming(first.object_id):
            return has_deleted_batch(block, start)

    async def _block(self, object_id: ObjectId, entry: IndexEntry) -> Batch:
        data = await self._reads.get(PlannedRead(object_id=object_id, position=entry.position, length=entry.length))
        (block,) = await self._reads.intact(object_id, [entry], data, entry.position)
        return block
