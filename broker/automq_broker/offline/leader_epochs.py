"""Recovers the start offsets of leader epochs from the record batches in S3, when lost metadata is rebuilt.

It reads batch headers, and only for epochs that no surviving metadata knows.

SAFETY: consumers and share groups truncate to the end offset of their epoch. If that offset is too low, they repeat
records. If it is too high, they skip the records that reused the offsets of a lost WAL. A range's epoch is only an
upper bound: it is the uploader's epoch, or the newest epoch of the merged ranges.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Final

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.kernel.ids import ObjectId, Offset, StreamEpoch
from automq_broker.metadata.trash import EPOCHS_LEFT_TO_PURGED
from automq_broker.objects.encoder import IndexEntry, ObjectIndex, blocks_within, check_block
from automq_broker.objects.keys import data_key
from automq_broker.offline.rebuild_plan import PlannedStream, RescuePlan
from automq_broker.offline.survey import READS_AT_ONCE
from automq_broker.ports import Bucket, Buffer, NotFound
from automq_broker.wire.batches import iter_headers
from automq_broker.wire.primitives import WireError

EPOCHS_MAX: Final = 8
"""The number of latest epochs recovered per partition. COST: each takes one GET, or a few if it began inside a range."""

_Starts = list[tuple[StreamEpoch, Offset]]


async def with_leader_epochs(bucket: Bucket, plan: RescuePlan) -> RescuePlan:
    """Return the plan with each stream's leader epochs between the last known one and the rescue's own.

    Raises Refused if the bucket is unavailable or denies access.
    """
    searches = {index.header.object_id: _Search(bucket, index) for index in plan.objects}
    gate = asyncio.Semaphore(READS_AT_ONCE)

    async def completed(stream: PlannedStream) -> PlannedStream:
        async with gate:
            return replace(stream, opens=tuple(await _history(stream, searches)))

    streams = await asyncio.gather(*map(completed, plan.streams.values()))
    return replace(plan, streams={each.stream_id: each for each in streams})


async def _history(stream: PlannedStream, searches: Mapping[ObjectId, "_Search"]) -> _Starts:
    *history, own = stream.opens
    known = _below_latest((piece.stream_epoch for piece in stream.ranges), history[-1][0] if history else -1)
    for piece in stream.ranges:
        if piece.stream_epoch <= known:
            continue
        search = searches[piece.object_id]
        blocks = blocks_within(search.index, piece.position, piece.length)
        # Most epochs begin at the start of a range
        for epoch, start in await search.bisect(blocks, known, piece.stream_epoch, at=0):
            if known < epoch <= piece.stream_epoch:
                history = [*(each for each in history if each[1] < start), (epoch, start)]
                known = epoch
    return [*history, own]


def _below_latest(of_ranges: Iterable[int], known: int) -> int:
    """Return the epoch above which to search, at least `known`. The jump of a rescue or restore counts as one epoch."""
    left = EPOCHS_MAX
    for later, earlier in pairwise(sorted({known, *(each for each in of_ranges if each > known)}, reverse=True)):
        passed = 1 if later - earlier > EPOCHS_LEFT_TO_PURGED else later - earlier
        if passed > left:
            return later - left
        left -= passed
    return known


@dataclass(slots=True)
class _Search:
    """A binary search for leader epoch boundaries in stored record batches."""

    bucket: Bucket
    index: ObjectIndex
    is_partly_unreadable: bool = False
    """COST: checked only once, because each successful response restarts the command's retry timeout for the bucket."""

    async def bisect(self, blocks: Sequence[IndexEntry], above: int, up_to: int, at: int | None = None) -> _Starts:
        """Return (epoch, offset) of some batches, in order, including the first batch of each epoch in (above, up_to]."""
        if not blocks or above >= up_to:
            return []
        at = len(blocks) // 2 if at is None else at
        seen = await self._read(blocks[at])
        first, last = (seen[0][0], seen[-1][0]) if seen else (up_to, above)
        before = await self.bisect(blocks[:at], above, first)
        return [*before, *seen, *await self.bisect(blocks[at + 1 :], max(above, last), up_to)]

    async def _read(self, block: IndexEntry) -> _Starts:
        try:
            return await read_intact(
                lambda: self._get(block.position, block.position + block.length),
                lambda data: _starts_in(block, data),
            )
        except (Corrupt, NotFound, WireError):
            return []  # `automq verify --deep` reports it; it must not block the rescue
        except Refused:
            if not self.is_partly_unreadable:
                # SAFETY: an outage is not corruption. The survey has read this byte, so a failure here aborts the
                # rescue.
                await self._get(self.index.size - 1, self.index.size)
                self.is_partly_unreadable = True
            return []

    async def _get(self, start: int, end: int) -> Buffer:
        return await self.bucket.get(data_key(self.index.header.object_id), start, end)


def _starts_in(block: IndexEntry, data: Buffer) -> _Starts:
    check_block(block, data)
    starts: dict[StreamEpoch, Offset] = {}
    for _, header in iter_headers(data):
        starts.setdefault(StreamEpoch(header.partition_leader_epoch), Offset(header.base_offset))
    return list(starts.items())
