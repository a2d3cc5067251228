"""Stores the objects of an import in the cluster's bucket. Every block and checkpoint of the source is verified."""

import sys
from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from dataclasses import astuple, dataclass
from functools import partial
from typing import Final

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.contract.admin.imports import ImportedObject
from automq_broker.kernel.errors import Corrupt
from automq_broker.kernel.ids import BrokerEpoch, ObjectId, Offset, StreamEpoch, StreamId
from automq_broker.log.checkpoint import EMPTY_BYTES
from automq_broker.log.producer import EPOCH_MAX
from automq_broker.log.producers import ProducerStates
from automq_broker.metadata.rows import UNPLACED, RangeRow
from automq_broker.metadata.tables import Stream, Topic
from automq_broker.objects.block_copy import batch_to_copy
from automq_broker.objects.encoder import (
    Batch,
    IndexEntry,
    ObjectHeader,
    ObjectKind,
    StreamSlice,
    blocks_within,
    encode_object,
)
from automq_broker.objects.keys import data_key
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.offline.restore.extraction import checked_index, intact_blocks, intact_checkpoints
from automq_broker.offline.restore.storage import for_each, put_if_absent
from automq_broker.offline.topic_import.source import OBJECT_BYTES, Source
from automq_broker.ports import Buffer
from automq_broker.wire.batches import read_batch_header, stamp
from automq_broker.wire.markers import Marker, encode_marker

_READS_AT_ONCE: Final = 32
_READ_BYTES: Final = 6 << 20
_PART_BYTES: Final = 6 << 20

_Blocks = Sequence[tuple[ObjectId, IndexEntry]]
"""Blocks of the source, each with its object."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Writer:
    """Writes objects for `topic`, the unfinished import. Its methods raise NotFound or Corrupt if the source is damaged.

    SAFETY: slices get the topic's id and its name in the trash. Otherwise a rescue would take them for the source's.
    """

    source: Source
    bucket: DeadlineBucket
    cluster_id: str
    topic: Topic
    now_ms: int

    async def copy(self, ranges: Sequence[RangeRow], object_id: int) -> ImportedObject:
        """Store these ranges as one object, without their blocks below the start offset."""
        by_object: defaultdict[ObjectId, list[RangeRow]] = defaultdict(list)
        for each in sorted(ranges, key=lambda each: each.position):
            by_object[each.object_id].append(each)
        found: list[tuple[StreamSlice, _Blocks]] = []

        async def describe(source_id: ObjectId) -> None:
            found.extend(await self._slices(source_id, by_object[source_id]))

        await for_each(by_object, describe, _READS_AT_ONCE)
        found.sort(key=lambda pair: (pair[0].stream_id, pair[0].batches[0].base_offset))
        blocks = [each for _, some in found for each in some]
        return await self._store(object_id, [piece for piece, _ in found], blocks)

    async def abort_open(self, streams: Sequence[Stream], object_id: int) -> ImportedObject | None:
        """Store an abort marker for each transaction that is open at the end of these streams, if there is any.

        No coordinator of the cluster knows these transactions, so they would block read_committed consumers for ever.
        """
        slices: list[StreamSlice] = []

        async def add(stream: Stream) -> None:
            last = stream.rows_from(stream.committed_end - 1, 1)[0]
            if last.checkpoint_length > EMPTY_BYTES and (piece := await self._markers(stream, last)) is not None:
                slices.append(piece)

        await for_each(streams, add, _READS_AT_ONCE)
        return await self._store(object_id, sorted(slices, key=lambda each: each.stream_id), ()) if slices else None

    async def _slices(self, object_id: ObjectId, ranges: Sequence[RangeRow]) -> list[tuple[StreamSlice, _Blocks]]:
        """Return the new slices for the ranges of one object, with their checkpoints but without their blocks' bytes."""
        row, read = self.source.state.objects[object_id], partial(self.source.bucket.get_data, data_key(object_id))
        index = await read_intact(partial(read, row.index_position, row.size), partial(checked_index, row))
        wanted = {each.checkpoint_position for each in ranges if each.checkpoint_length}
        pieces = [each for each in index.slices if each.checkpoint_length and each.checkpoint_position in wanted]
        if len(checkpoints := await intact_checkpoints(read, pieces)) < len(wanted):
            raise Corrupt(f"{data_key(object_id)} has a damaged checkpoint")
        found: list[tuple[StreamSlice, _Blocks]] = []
        for each in ranges:
            partition = self.source.state.streams[each.stream_id].partition
            start = self.source.starts[partition]
            entries = [one for one in blocks_within(index, each.position, each.length) if one.last_offset >= start]
            batches = [batch_to_copy(object_id, entry) for entry in entries]
            checkpoint = checkpoints[each.checkpoint_position] if each.checkpoint_length else b""
            piece = self._slice(partition, each.stream_epoch, batches, checkpoint)
            found.append((piece, [(object_id, entry) for entry in entries]))
        return found

    async def _markers(self, stream: Stream, last: RangeRow) -> StreamSlice | None:
        producers = ProducerStates(expiration_ms=sys.maxsize, producers_max=sys.maxsize, aborted_from=last.end)
        start, key = last.checkpoint_position, data_key(last.object_id)
        read = partial(self.source.bucket.get_data, key, start, start + last.checkpoint_length)
        await read_intact(read, lambda data: producers.restore(data, last.end))
        batches: list[Batch] = []
        for producer_id, producer in producers.entries():
            if producer.is_open:
                marker, offset = Marker(max(producer.coordinator_epoch, 0), is_commit=False), last.end + len(batches)
                epoch = min(producer.epoch + 1, EPOCH_MAX)
                data = bytearray(
                    encode_marker(marker, producer_id=producer_id, producer_epoch=epoch, now_ms=self.now_ms)
                )
                stamp(data, offset, stream.epoch)
                producers.end(read_batch_header(data), marker, offset, self.now_ms)
                batches.append(Batch(Offset(offset), Offset(offset), 1, self.now_ms, [data]))
        if not batches:
            return None
        checkpoint = producers.snapshot(Offset(last.end + len(batches)), last.end)
        return self._slice(stream.partition, stream.epoch, batches, checkpoint)

    def _slice(self, partition: int, epoch: int, batches: Sequence[Batch], checkpoint: Buffer) -> StreamSlice:
        return StreamSlice(
            stream_id=StreamId(self.topic.streams[partition]),
            topic_id=self.topic.topic_id,
            topic=self.topic.name,
            partition=partition,
            stream_epoch=StreamEpoch(epoch),
            batches=batches,
            checkpoint=checkpoint,
        )

    async def _store(self, object_id: int, slices: Sequence[StreamSlice], blocks: _Blocks) -> ImportedObject:
        """Store an object that begins with `blocks`. One with a large range is streamed."""
        header = ObjectHeader(
            cluster_id=self.cluster_id,
            node_id=UNPLACED,
            broker_epoch=BrokerEpoch(0),
            object_id=ObjectId(object_id),
            created_ms=self.now_ms,
            kind=ObjectKind.STREAM if len(slices) == 1 else ObjectKind.STREAM_SET,
        )
        encoded, key = encode_object(header, slices), data_key(header.object_id)
        if sum(entry.length for _, entry in blocks) <= OBJECT_BYTES:
            await put_if_absent(self.bucket, key, [*await self._read(blocks), *encoded.segments])
        else:  # only this run has the key, so a repeat may overwrite it
            await self.bucket.with_retries(lambda: self.bucket.put_stream(key, self._parts(blocks, encoded.segments)))
        return ImportedObject(
            object_id=object_id,
            size=encoded.size,
            crc=encoded.crc,
            created_ms=self.now_ms,
            index_position=encoded.index_position,
            ranges=tuple(astuple(each) for each in encoded.ranges),
        )

    async def _parts(self, blocks: _Blocks, tail: Sequence[Buffer]) -> AsyncIterator[Sequence[Buffer]]:
        """Yield the blocks and then `tail`, in parts of equal size."""
        part, first, size = bytearray(), 0, 0
        for place, (_, entry) in enumerate(blocks, 1):
            size += entry.length
            if size >= _PART_BYTES or place == len(blocks):
                for data in await self._read(blocks[first:place]):
                    part += data
                first, size = place, 0
                while len(part) >= _PART_BYTES:
                    full, part = part, part[_PART_BYTES:]
                    yield [memoryview(full)[:_PART_BYTES]]
        yield [part, *tail]

    async def _read(self, blocks: _Blocks) -> list[Buffer]:
        """Return the bytes of these blocks. COST: one connection is slow, so even one object is read through several."""
        by_place: defaultdict[tuple[ObjectId, int], list[IndexEntry]] = defaultdict(list)
        for object_id, entry in sorted(blocks, key=lambda each: each[1].position):
            by_place[object_id, entry.position // _READ_BYTES].append(entry)
        found: dict[tuple[ObjectId, int], Buffer] = {}

        async def read(place: tuple[ObjectId, int]) -> None:
            key, entries = data_key(place[0]), by_place[place]
            batches = await intact_blocks(partial(self.source.bucket.get_data, key), entries)
            if len(batches) < len(entries):
                raise Corrupt(f"{key} has a damaged block")
            found.update(((place[0], position), batch.segments[0]) for position, batch in batches.items())

        await for_each(by_place, read, _READS_AT_ONCE)
        return [found[object_id, entry.position] for object_id, entry in blocks]
