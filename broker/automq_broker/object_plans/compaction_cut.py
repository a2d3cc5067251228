"""Removes the batches below the log start offset from a range that is being rewritten.

Empty batches take their place, like those that the log cleaner leaves. So the range keeps its offsets, which the
controllers of all releases require of a replacement, and its checkpoint stays valid. A batch that is only partly deleted
stays whole.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from typing import Final

from automq_broker.kernel.errors import Corrupt
from automq_broker.kernel.ids import Offset
from automq_broker.kernel.steps import Steps
from automq_broker.objects.object_types import Batch
from automq_broker.wire import batches, records
from automq_broker.wire.batches import BatchHeader
from automq_broker.wire.primitives import WireError

_OFFSETS_IN_BATCH_MAX: Final = 1 << 31
_HEADER_COST: Final = 2


def cut_before(blocks: Sequence[Batch], start: Offset) -> Steps[list[Batch]]:
    """Return consecutive blocks with empty batches in place of the batches that end below `start`. Raises Corrupt."""
    place = bisect_left(blocks, start, key=lambda block: block.last_offset)
    kept = list(blocks[place:])
    if kept and kept[0].base_offset < start:
        kept[0] = yield from _from_batch_at(kept[0], start)
    end = kept[0].base_offset if kept else blocks[-1].last_offset + 1
    _, first = next(_headers(blocks[0]))
    return [*_empty_batches(blocks[0].base_offset, end, first.partition_leader_epoch), *kept]


def has_deleted_batch(block: Batch, start: Offset) -> bool:
    """Whether the block has a batch with records that ends below `start`. Raises Corrupt."""
    first = next((header for _, header in _headers(block) if header.records_count), None)
    return first is not None and first.last_offset < start


def partly_deleted_end(block: Batch, start: Offset) -> Offset | None:
    """Return the end offset of the block's batch that has records on both sides of `start`, if any. Raises Corrupt."""
    split = (each for _, each in _headers(block) if each.records_count and each.base_offset < start <= each.last_offset)
    return next((Offset(header.last_offset + 1) for header in split), None)


def _from_batch_at(block: Batch, start: Offset) -> Steps[Batch]:
    """Return the end of a block, from the batch that holds `start`."""
    found: tuple[int, Offset] | None = None
    count, newest_ms = 0, records.NO_TIMESTAMP
    for position, header in _headers(block):
        if header.last_offset >= start:
            found = found or (position, Offset(header.base_offset))
            count, newest_ms = count + header.records_count, max(newest_ms, header.max_timestamp)
        yield _HEADER_COST
    if found is None:
        raise Corrupt(f"the block of offsets {block.base_offset} to {block.last_offset} ends below offset {start}")
    position, base_offset = found
    return Batch(base_offset, block.last_offset, count, newest_ms, (memoryview(block.segments[0])[position:],))


def _empty_batches(start: int, end: int, leader_epoch: int) -> Iterator[Batch]:
    for first in range(start, end, _OFFSETS_IN_BATCH_MAX):
        count = min(end - first, _OFFSETS_IN_BATCH_MAX)
        data = batches.empty_batch(first, count, leader_epoch, records.NO_TIMESTAMP)
        yield Batch(Offset(first), Offset(first + count - 1), 0, records.NO_TIMESTAMP, (data,))


def _headers(block: Batch) -> Iterator[tuple[int, BatchHeader]]:
    (data,) = block.segments
    try:
        yield from batches.iter_headers(data)
    except WireError as error:
        raise Corrupt(f"the block at offset {block.base_offset} has a malformed batch: {error}") from error
