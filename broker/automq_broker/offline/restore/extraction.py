"""Copies single ranges out of objects: those of the topics in `automq restore --topics`, or the intact ones."""

from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.concurrency.byte_semaphore import ByteSemaphore
from automq_broker.kernel.errors import Corrupt
from automq_broker.metadata.rows import ObjectRow, RangeRow
from automq_broker.objects.block_copy import batches_of_blocks
from automq_broker.objects.encoder import (
    Batch,
    IndexEntry,
    ObjectIndex,
    ObjectKind,
    SliceIndex,
    StreamSlice,
    blocks_within,
    check_checkpoint,
    decode_index,
    encode_object,
)
from automq_broker.objects.keys import data_key
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.offline.objects import ReadRange, read_blocks
from automq_broker.offline.restore.storage import for_each, put_object
from automq_broker.ports import Buffer, NotFound

_OBJECTS_AT_ONCE = 32
_MEMORY_BYTES = 256 << 20


async def extract(
    source: DeadlineBucket,
    target: DeadlineBucket,
    rows: Iterable[ObjectRow],
    cluster_id: str,
    *,
    may_lose: Callable[[RangeRow], bool],
    advance: Callable[[ObjectRow], None],
) -> tuple[list[ObjectRow], list[RangeRow]]:
    """Store each object with only the intact ranges in its row. Return the new rows, and the damaged ranges.

    A range is damaged if any of its blocks or its checkpoint is. Its object is stored only if `may_lose` allows that,
    because a later run could not replace it.
    """
    memory, stored, lost = ByteSemaphore(_MEMORY_BYTES), list[ObjectRow](), list[RangeRow]()

    async def extract_one(row: ObjectRow) -> None:
        size = sum(each.length + each.checkpoint_length for each in row.ranges)
        read = partial(source.get_data, data_key(row.object_id))
        if row.kind == ObjectKind.STREAM and size > _MEMORY_BYTES:  # its copy has failed, and it has no other stream
            lost.extend(row.ranges)
            return
        await memory.enter(size)
        try:
            try:
                index = await read_intact(partial(read, row.index_position, row.size), partial(checked_index, row))
                slices = await _intact_slices(read, row, index)
            except (NotFound, Corrupt):
                lost.extend(row.ranges)
                return
            damaged = [each for each in row.ranges if each not in slices]
            lost.extend(damaged)
            if slices and all(map(may_lose, damaged)):
                header = replace(index.header, cluster_id=cluster_id)
                # Each block of the source is one Batch, and must stay one block
                encoded = encode_object(header, list(slices.values()), block_bytes=1)
                stored.append(await put_object(target, header, encoded))
        finally:
            memory.leave(size)
            advance(row)

    await for_each(rows, extract_one, _OBJECTS_AT_ONCE)
    return stored, lost


def checked_index(row: ObjectRow, tail: Buffer) -> ObjectIndex:
    """Decode an object's index. Raises Corrupt unless it is the one that the metadata records."""
    index = decode_index(tail)
    if index.crc != row.crc:
        raise Corrupt("its index and trailer do not have the CRC that the metadata records")
    return index


async def _intact_slices(read: ReadRange, row: ObjectRow, index: ObjectIndex) -> dict[RangeRow, StreamSlice]:
    """Read and check the blocks and checkpoints of the row's ranges. Adjacent ones are read together."""
    blocks = [blocks_within(index, each.position, each.length) for each in row.ranges]
    batches = await intact_blocks(read, (entry for some in blocks for entry in some))
    owners = {entry.position: piece for piece in index.slices for entry in piece.entries}
    pieces = [owners[each.position] for each in row.ranges if each.checkpoint_length]
    checkpoints = await intact_checkpoints(read, pieces)
    return {
        each: StreamSlice(
            stream_id=each.stream_id,
            topic_id=owners[each.position].topic_id,
            topic=owners[each.position].topic,
            partition=owners[each.position].partition,
            stream_epoch=each.stream_epoch,
            batches=[batches[entry.position] for entry in some],
            checkpoint=checkpoints[each.checkpoint_position] if each.checkpoint_length else b"",
        )
        for each, some in zip(row.ranges, blocks, strict=True)
        if all(entry.position in batches for entry in some)
        and (not each.checkpoint_length or each.checkpoint_position in checkpoints)
    }


async def intact_blocks(read: ReadRange, entries: Iterable[IndexEntry]) -> Mapping[int, Batch]:
    """Return the intact blocks by position."""
    batches: dict[int, Batch] = {}
    async for entry, data in read_blocks(read, entries):
        checked = partial(batches_of_blocks, [entry], position=entry.position)
        try:
            (batches[entry.position],) = checked(data)
        except Corrupt:
            with suppress(Corrupt):
                again = partial(read, entry.position, entry.position + entry.length)
                (batches[entry.position],) = await read_intact(again, checked)
    return batches


async def intact_checkpoints(read: ReadRange, pieces: list[SliceIndex]) -> Mapping[int, bytes]:
    """Return the intact checkpoints of these slices by position, usually with one read."""
    if not pieces:
        return {}
    first, end = pieces[0].checkpoint_position, pieces[-1].checkpoint_position + pieces[-1].checkpoint_length
    data, found = await read(first, end), {}
    for piece in pieces:
        start, stop = piece.checkpoint_position, piece.checkpoint_position + piece.checkpoint_length
        try:
            found[start] = _checkpoint(piece, data[start - first : stop - first])
        except Corrupt:
            with suppress(Corrupt):
                found[start] = await read_intact(partial(read, start, stop), partial(_checkpoint, piece))
    return found


def _checkpoint(piece: SliceIndex, data: Buffer) -> bytes:
    check_checkpoint(piece, data)
    return bytes(data)
