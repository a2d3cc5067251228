"""Carries out a planned merge or split of S3 objects: reads them, writes new ones and commits the replacement.

The store copies large ranges (`copier`). Other blocks are read and sent as bytes, with their CRCs verified, and so is an
output whose copy failed. Only the block at a log's start is parsed, to remove deleted batches.

No failure loses data. A crash between PUT and commit leaves orphans. A commit that finds an input gone or changed is
rejected, and its outputs become orphans.

A long plan can outlast the retention of some topics, and one of its thousands of inputs may be damaged. Then only the
affected outputs are rewritten, and the commit follows as soon as all outputs match the metadata.
"""

import asyncio
from collections import Counter
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice

from automq_broker.concurrency.gather import gather_or_cancel
from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.data_store import DataStore, PutRetriesExhausted
from automq_broker.engine.object_compaction.compacted_topics import CompactedTopics
from automq_broker.engine.object_compaction.copier import Copier
from automq_broker.engine.object_compaction.input_reader import (
    HEDGED_BYTES_MAX,
    InputData,
    InputReader,
    UnreadableObjects,
)
from automq_broker.engine.object_compaction.output_groups import OutputGroup
from automq_broker.engine.object_compaction.quarantine import Quarantine
from automq_broker.engine.remote.reader import ColdReader
from automq_broker.engine.txn_index.index import has_transactions
from automq_broker.engine.upload.id_allocator import ObjectIds
from automq_broker.engine.upload.object_writer import object_row
from automq_broker.kernel.errors import NotMine
from automq_broker.kernel.ids import BrokerEpoch, NodeId, ObjectId, Offset, StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata.commands import ReplaceObjects
from automq_broker.metadata.rows import OFFSET_MAX, ObjectRow, RangeRow
from automq_broker.object_plans.compaction_cut import cut_before
from automq_broker.object_plans.compaction_undated import is_undated
from automq_broker.object_plans.object_compaction import CompactionPlan, PlannedObject, PlannedSlice, renewed, slice_of
from automq_broker.objects import encoder, keys
from automq_broker.objects.block_copy import suits_worker
from automq_broker.ports import Clock, Metadata, Workers

_PASSES_MAX = 20
"""Most passes over one plan's outputs.

Each writes less than the last, unless ranges expire faster than they are written.
"""

_TRIES_MAX = 40
"""PUT attempts per output, about two minutes. A full store rejects an object forever, while another plan may free space."""
_TRIES_WHILE_FULL = 6
"""PUT attempts (a few seconds) for a cleaning pass after one was rejected: hundreds may be waiting, and only one may fit.
"""
_RECHECK_S = 30.0

_PUTS = 2
"""Concurrent PUTs. One connection is slower than a busy broker's uploads; more would take bandwidth from them."""


@dataclass(slots=True)
class _Output:
    """One new S3 object that a merge or split of existing objects is to write.

    `row` is None until the object is stored.
    """

    planned: PlannedObject
    row: ObjectRow | None = None
    may_copy: bool = True
    """False after a failed copy. The next pass then uploads the object."""


class CompactionJob:
    """A planned merge or split of S3 objects, and the progress of carrying it out.

    `should_yield` is called whenever the bucket has kept rejecting an output.
    """

    def __init__(self, plan: CompactionPlan, should_yield: "Callable[[CompactionJob], Awaitable[bool]]") -> None:
        self.plan = plan
        self.should_yield = should_yield
        self.outputs = [_Output(planned) for planned in plan.outputs]
        self.lost: set[ObjectId] = set()
        """Inputs that were dropped from the plan and stay unchanged."""

    @property
    def stored_bytes(self) -> int:
        """Bytes of the stored outputs, which become orphans if the job is dropped."""
        return sum(output.row.size for output in self.outputs if output.row is not None)


class PlanExecutor:
    """Carries out planned merges and splits of S3 objects, a few output objects at a time to limit memory use.

    Memory use stays within the largest output size.
    """

    def __init__(
        self,
        *,
        store: DataStore,
        metadata: Metadata,
        cold: ColdReader,
        reads: InputReader,
        copier: Copier,
        compacted: CompactedTopics,
        ids: ObjectIds,
        aside: Quarantine,
        workers: Workers,
        config: EngineConfig,
        clock: Clock,
        node_id: NodeId,
        broker_epoch: BrokerEpoch,
    ) -> None:
        self._store = store
        self._metadata = metadata
        self._cold = cold
        self._ids = ids
        self._quarantine = aside
        self._workers = workers
        self._config = config
        self._clock = clock
        self._reads = reads
        self._copier = copier
        self._compacted = compacted
        self._node_id = node_id
        self._broker_epoch = broker_epoch
        self._one_group_at_a_time = asyncio.Lock()
        self._run_tries = _TRIES_MAX
        self.memory_bytes = 0
        """Size of the outputs that are being read or written now, without their copied blocks."""

    async def carry_out(self, job: CompactionJob) -> int:
        """Execute a job and return the committed bytes, or 0 if nothing was left to do.

        Raises NotMine if the plan is obsolete. Raises PutRetriesExhausted if the job yields to others; another call
        resumes it.
        """
        plan, outputs, lost = job.plan, job.outputs, job.lost
        refusal: str | None = None  # COST: keeping the error itself would keep the buffers in its frames
        for _ in range(_PASSES_MAX):
            count_before = len(outputs)
            # ORDER: an input that expires while the outputs are renewed must not count as replaced.
            gone = {each for each in plan.inputs if each not in self._metadata.state.objects}
            outputs = job.outputs = await run_sliced(self._renewed(outputs, lost))
            self._check_not_replaced(gone, outputs)
            if has_transactions(self._metadata.state):
                outputs = job.outputs = await self._split_at_txn_boundaries(job)
            missing = [output for output in outputs if output.row is None]
            if refusal is not None and not missing and len(outputs) == count_before:
                break  # nothing has changed that could explain the rejection
            refusal = None
            try:
                if not missing:
                    rows = [output.row for output in outputs if output.row is not None]
                    await self._replace([each for each in plan.inputs if each not in lost], rows)
                    return sum(output.planned.length for output in outputs)
                await self._write_all(job, missing)
            except UnreadableObjects as found:
                self._quarantine.add(found.objects)
                lost.update(found.objects)
            except NotMine as late:
                refusal = str(late)
        raise NotMine(refusal or "the plan's inputs expire faster than they are rewritten")

    def _renewed(self, outputs: Sequence[_Output], lost: Collection[ObjectId]) -> Steps[list[_Output]]:
        """Return the outputs without the ranges that have expired and the inputs that are unreadable."""
        now: list[_Output] = []
        for output in outputs:
            planned = yield from renewed(output.planned, self._live_from, lost)
            if planned is not None:
                now.append(output if planned is output.planned else _Output(planned))
        return now

    async def _split_at_txn_boundaries(self, job: CompactionJob) -> list[_Output]:
        """Return the outputs, split wherever a merge would hide a transaction that is missing from the checkpoints."""
        txn_boundaries = self._reads.txn_boundaries()
        outputs: list[_Output] = []
        lone: list[ObjectId] = []
        for output in job.outputs:
            parts = await txn_boundaries.cut(output.planned) if output.row is None else []
            outputs += [_Output(part) for part in parts] or [output]
            lone += [sources[0] for sources in map(_sources, parts) if len(sources) == 1]
        if not lone:
            return outputs
        # COST: every round plans the same merge, and would copy these objects again.
        uses = Counter(each for output in outputs for each in _sources(output.planned))
        rows = (self._metadata.state.objects.get(each) for each in lone if uses[each] == 1)
        job.lost.update(row.object_id for row in rows if row is not None and row.kind == encoder.ObjectKind.STREAM)
        return [output for output in outputs if job.lost.isdisjoint(_sources(output.planned))]

    def _check_not_replaced(self, gone: Collection[ObjectId], outputs: Iterable[_Output]) -> None:
        """Raise NotMine if an input with live ranges was replaced. Each further pass would queue up only to fail again."""
        if gone:
            for piece in (piece for output in outputs for one in output.planned.slices for piece in one.pieces):
                if piece.object_id in gone:
                    raise NotMine(f"object {piece.object_id} was replaced")

    def _live_from(self, stream_id: StreamId, offset: Offset) -> Offset:
        found = self._metadata.state.ranges_from(stream_id, offset, 1)
        return found[0].start if found else OFFSET_MAX

    async def _write_all(self, job: CompactionJob, outputs: Sequence[_Output]) -> None:
        """Write the outputs group by group. Outputs that were stored before an error are kept for the next pass."""
        waiting = iter(outputs)
        async for group in self._reads.groups([output.planned for output in outputs]):
            async with self._one_group_at_a_time:
                try:
                    await self._write_group(job, group, list(islice(waiting, len(group.outputs))))
                finally:
                    self.memory_bytes = 0

    async def _write_group(self, job: CompactionJob, group: OutputGroup, outputs: Sequence[_Output]) -> None:
        to_copy = [output.planned for output in outputs if output.may_copy and self._copier.is_usable]
        copied = await self._reads.copied_blocks(group, to_copy)
        copied_bytes = sum(block.length for blocks in copied.values() for block in blocks)
        self.memory_bytes = sum(planned.length for planned in group.outputs) - copied_bytes
        pieces = await self._reads.pieces(group, copied)
        waiting = zip(outputs, await self._ids.take(len(outputs)), strict=True)
        await gather_or_cancel(
            [
                asyncio.create_task(self._write_each(job, waiting, pieces), name="compaction's PUTs")
                for _ in range(_PUTS)
            ]
        )

    async def _write_each(
        self, job: CompactionJob, waiting: Iterator[tuple[_Output, ObjectId]], pieces: InputData
    ) -> None:
        for output, object_id in waiting:
            output.row = await self._write_while_live(job, output.planned, object_id, pieces)
            output.may_copy = output.row is not None

    async def _write_while_live(
        self, job: CompactionJob, planned: PlannedObject, object_id: ObjectId, pieces: InputData
    ) -> ObjectRow | None:
        """Write one output. Return None if a copy failed.

        Raises NotMine once half of its data is deleted: a full store may accept the smaller remainder.
        """

        async def watch(limit: asyncio.Timeout) -> None:
            await asyncio.sleep(_RECHECK_S)
            while (
                left := await run_sliced(renewed(planned, self._live_from, ()))
            ) and 2 * left.length > planned.length:
                await asyncio.sleep(_RECHECK_S)
            limit.reschedule(0)

        limit = asyncio.timeout(None)
        watcher = asyncio.create_task(watch(limit), name=f"records of object {object_id}")
        try:
            async with limit:
                return await self._write(job, planned, object_id, pieces)
        except PutRetriesExhausted:
            raise
        except TimeoutError:
            raise NotMine("records were deleted while the upload of their object was being retried") from None
        finally:
            watcher.cancel()
            del limit, watcher  # COST: these refer to the task, its error to this frame, and the frame to the buffers

    async def _replace(self, inputs: Iterable[ObjectId], rows: Sequence[ObjectRow]) -> None:
        live = self._metadata.state.objects
        removed = tuple(object_id for object_id in inputs if object_id in live)
        if not rows:
            return
        await self._metadata.submit(
            ReplaceObjects(
                node_id=self._node_id,
                broker_epoch=self._broker_epoch,
                removed=removed,
                added=tuple(rows),
                now_ms=self._clock.now_ms(),
            ),
        )
        for object_id in removed:
            self._cold.forget(object_id)

    async def replace_run(
        self,
        spans: Sequence[RangeRow],
        batches: Sequence[encoder.Batch],
        checkpoint: bytes,
        date_ms: int | None,
    ) -> None:
        """Replace the objects that hold exactly the consecutive `spans` with one object that holds `batches`.

        `date_ms` overrides the creation time in the metadata. The object's header keeps the real time, which `automq
        rescue` uses to find the later of two objects. Raises NotMine if the objects no longer hold the spans, and
        PutRetriesExhausted if the bucket keeps rejecting the new object.
        """
        run = self._run(slice_of(spans), batches, checkpoint)
        (object_id,) = await self._ids.take(1)
        header = self._header(encoder.ObjectKind.STREAM, object_id)
        try:
            row = await self._put(header, await self._workers.run(self._encode, header, [run]), self._run_tries)
        except PutRetriesExhausted:
            self._run_tries = _TRIES_WHILE_FULL
            raise
        self._run_tries = _TRIES_MAX
        if date_ms is not None:
            row = replace(row, created_ms=date_ms)
        try:
            await self._replace([span.object_id for span in spans], [row])
        except NotMine:
            self._ids.give_up()
            raise

    async def _write(
        self, job: CompactionJob, planned: PlannedObject, object_id: ObjectId, pieces: InputData
    ) -> ObjectRow | None:
        slices = [await self._slice(one, pieces) for one in planned.slices]
        header = self._header(planned.kind, object_id)
        if suits_worker(planned.length, sum(len(each.batches) for each in slices)):
            encoded = await self._workers.run(self._encode, header, slices)
        else:
            encoded = await run_sliced(self._encode_in_steps(header, slices), Priority.HIGH)
        if not encoded.stored_blocks:
            row = await self._put_unless_yielding(job, header, encoded)
        elif await self._copier.try_store(keys.data_key(object_id), encoded):
            row = await run_sliced(object_row(header, encoded), Priority.HIGH)
        else:
            return None
        return self._with_date_of_inputs(row, planned) if job.plan.is_erasure else row

    async def _put_unless_yielding(
        self, job: CompactionJob, header: encoder.ObjectHeader, encoded: encoder.EncodedObject
    ) -> ObjectRow:
        while True:
            try:
                return await self._put(header, encoded, _TRIES_MAX)
            except PutRetriesExhausted:
                if await job.should_yield(job):  # COST: after yielding, the group must be read again
                    raise

    def _with_date_of_inputs(self, row: ObjectRow, planned: PlannedObject) -> ObjectRow:
        """Keep the creation time of records without a timestamp. They expire by it, and erasure can recur forever."""
        if not any(map(is_undated, row.ranges)):
            return row
        inputs = map(self._metadata.state.objects.get, set(_sources(planned)))
        return replace(row, created_ms=max((each.created_ms for each in inputs if each), default=row.created_ms))

    def _header(self, kind: encoder.ObjectKind, object_id: ObjectId) -> encoder.ObjectHeader:
        return encoder.ObjectHeader(
            cluster_id=self._metadata.state.cluster_id,
            node_id=self._node_id,
            broker_epoch=self._broker_epoch,
            object_id=object_id,
            created_ms=self._clock.now_ms(),
            kind=kind,
        )

    def _encode(self, header: encoder.ObjectHeader, slices: Sequence[encoder.StreamSlice]) -> encoder.EncodedObject:
        return encoder.encode_object(header, slices, block_bytes=self._config.block_size_bytes)

    def _encode_in_steps(
        self, header: encoder.ObjectHeader, slices: Sequence[encoder.StreamSlice]
    ) -> Steps[encoder.EncodedObject]:
        steps = encoder.encode_in_steps(header, slices, block_bytes=self._config.block_size_bytes)
        try:
            while True:
                segments, size_bytes = next(steps)
                yield 2 * segments + size_bytes // 10_000
        except StopIteration as end:
            encoded: encoder.EncodedObject = end.value
            return encoded

    async def _put(self, header: encoder.ObjectHeader, encoded: encoder.EncodedObject, tries_max: int) -> ObjectRow:
        key, is_hedged = keys.data_key(header.object_id), encoded.size < HEDGED_BYTES_MAX
        await self._store.put_new(key, encoded, is_hedged=is_hedged, tries_max=tries_max)
        return await run_sliced(object_row(header, encoded), Priority.HIGH)

    async def _slice(self, planned: PlannedSlice, pieces: InputData) -> encoder.StreamSlice:
        await self._reads.check_boundary_before(planned, self._broker_epoch)
        batches: list[encoder.Batch] = []
        for piece in planned.pieces:
            blocks = await self._reads.batches(piece, pieces)
            if blocks and piece.start < (start := self._cold.start_offset(piece.stream_id)):
                with self._reads.blaming(piece.object_id):
                    blocks = await run_sliced(cut_before(blocks, start), Priority.HIGH)
            batches += blocks + pieces.to_copy(piece)
        await asyncio.sleep(0)  # COST: the data is in memory, so a whole output would be verified in one loop iteration
        return self._run(planned, batches, await self._reads.checkpoint(planned.pieces, pieces))

    def _run(self, planned: PlannedSlice, batches: Sequence[encoder.Batch], checkpoint: bytes) -> encoder.StreamSlice:
        stream = self._metadata.state.stream(planned.stream_id)
        topic = None if stream is None else self._metadata.state.stored_topic(stream.topic_id)
        if stream is None or topic is None:
            raise NotMine(f"stream {planned.stream_id} was deleted")
        return encoder.StreamSlice(
            stream_id=planned.stream_id,
            topic_id=stream.topic_id,
            topic=topic.name,
            partition=stream.partition,
            stream_epoch=planned.stream_epoch,
            batches=batches,
            checkpoint=checkpoint,
            block_span_ms=self._compacted.block_span_ms(planned.stream_id),
        )


def _sources(output: PlannedObject) -> list[ObjectId]:
    """Return the input object of each piece of an output."""
    return [piece.object_id for one in output.slices for piece in one.pieces]
