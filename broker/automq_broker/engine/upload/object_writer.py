"""Builds one object from WAL batches and stores it in the bucket, within the upload memory budget."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial

from automq_broker.cache.batch_run import BatchRun
from automq_broker.concurrency.byte_semaphore import ByteSemaphore
from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.data_store import DataStore
from automq_broker.engine.partition import Partition
from automq_broker.engine.upload.object_buffers import BatchGatherer, IncrementSource
from automq_broker.engine.upload.pacing import UploadPacer
from automq_broker.engine.wal.reader import DENSE
from automq_broker.kernel.ids import BrokerEpoch, NodeId, ObjectId
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.metadata.rows import ObjectRow, RangeRow
from automq_broker.objects import encoder as objects
from automq_broker.objects import keys
from automq_broker.ports import Clock, Metadata

_PINNED_BATCH_BYTES = 4096
"""COST: smaller batches are copied together. As views, each would be an object, a checksum call and a piece of the PUT."""

_CHECKPOINT_BATCHES = 10
_PRODUCER_BATCHES = 2
"""COST: a checkpoint, and each producer in it, takes as long as gathering this many batches."""


@dataclass(frozen=True, slots=True)
class Part:
    """Consecutive batches of one partition that are uploaded in the same S3 object."""

    partition: Partition
    batches: BatchRun
    size_bytes: int


class IncrementMemory:
    """The memory reserved for the S3 objects that are uploaded together from one part of the WAL.

    It is released when all of them are stored.
    """

    def __init__(self, stretch: IncrementSource, objects: int, leave: Callable[[], None]) -> None:
        self.stretch: IncrementSource | None = stretch
        self._left = objects
        self._leave = leave

    def stored(self, _task: object) -> None:
        """Record that one object was stored or has failed."""
        self._left -= 1
        if not self._left:
            self.stretch = None
            self._leave()


class ObjectWriter:
    """Encodes record batches from the WAL into new S3 objects and uploads them.

    `bytes_total` and `objects_total` count since the start.
    """

    def __init__(
        self,
        *,
        store: DataStore,
        metadata: Metadata,
        bodies: BatchGatherer,
        turns: UploadPacer,
        config: EngineConfig,
        clock: Clock,
        node_id: NodeId,
        broker_epoch: BrokerEpoch,
    ) -> None:
        self._store = store
        self._metadata = metadata
        self._bodies = bodies
        self._turns = turns
        self._config = config
        self._clock = clock
        self._node_id = node_id
        self._broker_epoch = broker_epoch
        self.gate = ByteSemaphore(config.upload_bytes_max)
        self.bytes_total = 0
        self.objects_total = 0

    def wave(self, objects: Sequence[Sequence[Part]]) -> IncrementMemory | None:
        """Reserve shared memory for objects that are stored together. Return None if it is unavailable or would not help.

        Sharing helps if large batches make up most of a part of the WAL, or if some batches must be read from the WAL.
        `IncrementMemory.stored` must be called for each object.
        """
        runs = [part.batches for each in objects for part in each]
        size = sum(part.size_bytes for each in objects for part in each)
        log_bytes = max(run.lsn[-1] + run.size[-1] for run in runs) - min(run.lsn[0] for run in runs)
        is_dense = size >= log_bytes * DENSE and size >= sum(map(len, runs)) * _PINNED_BATCH_BYTES
        if is_dense and self.gate.try_enter(log_bytes):
            return IncrementMemory(
                self._bodies.stretch(runs, is_pinned=True), len(objects), partial(self.gate.leave, log_bytes)
            )
        if not self._bodies.has_all(runs) and self.gate.try_enter(size):
            return IncrementMemory(
                self._bodies.stretch(runs, is_pinned=False), len(objects), partial(self.gate.leave, size)
            )
        return None

    async def store(self, object_id: ObjectId, parts: list[Part], wave: IncrementMemory | None = None) -> ObjectRow:
        """Build and store an object, and return its metadata row. It first waits for memory, unless it has shared memory.

        Raises Retry if a batch was trimmed from the WAL because its topic was deleted meanwhile.
        """
        if wave is not None:
            return await self._put_object(object_id, parts, wave.stretch)
        size = sum(part.size_bytes for part in parts)
        await self.gate.enter(size)
        try:
            return await self._put_object(object_id, parts)
        finally:
            self.gate.leave(size)

    async def _put_object(
        self, object_id: ObjectId, parts: list[Part], stretch: IncrementSource | None = None
    ) -> ObjectRow:
        async with self._turns.encoding_lock():
            blocks = await self._bodies.gather([part.batches for part in parts], stretch)
            slices = [await self._slice(part, of_part) for part, of_part in zip(parts, blocks, strict=True)]
            header = objects.ObjectHeader(
                cluster_id=self._metadata.state.cluster_id,
                node_id=self._node_id,
                broker_epoch=self._broker_epoch,
                object_id=object_id,
                created_ms=self._clock.now_ms(),
                kind=objects.ObjectKind.STREAM if len(slices) == 1 else objects.ObjectKind.STREAM_SET,
            )
            encoded = await self._encode(header, slices)
        await self._store.put_new(keys.data_key(object_id), encoded)
        self.bytes_total += encoded.size
        self.objects_total += 1
        return await run_sliced(object_row(header, encoded), Priority.URGENT)

    async def _slice(self, part: Part, blocks: Sequence[objects.Batch]) -> objects.StreamSlice:
        partition, batches = part.partition, part.batches
        producers = partition.log.producers
        await self._turns.after(_CHECKPOINT_BATCHES + _PRODUCER_BATCHES * len(producers))
        return objects.StreamSlice(
            stream_id=partition.stream_id,
            topic_id=partition.topic_id,
            topic=partition.topic,
            partition=partition.index,
            stream_epoch=partition.range_epoch,
            batches=blocks,
            checkpoint=producers.snapshot(batches.end_offset, batches.start_offset),
        )

    async def _encode(
        self, header: objects.ObjectHeader, slices: Sequence[objects.StreamSlice]
    ) -> objects.EncodedObject:
        steps = objects.encode_in_steps(header, slices, block_bytes=self._config.block_size_bytes)
        while True:
            try:
                segments, size_bytes = next(steps)
            except StopIteration as end:
                encoded: objects.EncodedObject = end.value
                return encoded
            await self._turns.after(segments, summed_bytes=size_bytes)


def object_row(header: objects.ObjectHeader, encoded: objects.EncodedObject) -> Steps[ObjectRow]:
    """Return the metadata row for a stored object."""
    ranges = yield from mapped(_range_row, encoded.ranges, 3)
    return ObjectRow(
        object_id=header.object_id,
        size=encoded.size,
        crc=encoded.crc,
        node_id=header.node_id,
        kind=header.kind,
        created_ms=header.created_ms,
        index_position=encoded.index_position,
        ranges=tuple(ranges),
    )


def _range_row(span: objects.ObjectRange) -> RangeRow:
    return RangeRow(
        stream_id=span.stream_id,
        stream_epoch=span.stream_epoch,
        start=span.start,
        end=span.end,
        position=span.position,
        length=span.length,
        records=span.records,
        max_timestamp=span.max_timestamp,
        checkpoint_position=span.checkpoint_position,
        checkpoint_length=span.checkpoint_length,
    )
