"""Uploads the records in the WAL to S3, commits the new objects to the metadata, and only then frees the WAL space.

Durable, uncommitted batches are divided into objects of bounded size. Several objects are stored concurrently and
committed in order. At high throughput, the next objects are selected while earlier ones are in flight, so their bytes
are still in memory and WAL space is freed steadily. A crash between any two steps leaves an orphan object or a longer
replay, never a gap, because the WAL is trimmed only after a commit is confirmed.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from operator import attrgetter
from typing import NamedTuple

from automq_broker.cache.batch_run import BatchRun
from automq_broker.cache.tail import TailCache
from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.partition import Partition
from automq_broker.engine.upload.batch_selection import BatchSelector, PendingRange, Selection
from automq_broker.engine.upload.id_allocator import ObjectIds
from automq_broker.engine.upload.object_writer import ObjectWriter, Part
from automq_broker.engine.upload.rate_estimate import AppendRateEstimator
from automq_broker.engine.upload.trigger import UploadTrigger
from automq_broker.kernel.errors import Retry
from automq_broker.kernel.ids import BrokerEpoch, NodeId, Offset, StreamId
from automq_broker.kernel.steps import Steps, collected, mapped
from automq_broker.metadata.commands import CommitObject, CommitRefused
from automq_broker.metadata.rows import ObjectRow
from automq_broker.object_plans.upload_plan import PlannedPart, WaitingStream, plan_upload
from automq_broker.ports import Clock, Metadata
from automq_broker.wal.superblock import LastUpload

_BEHIND = 1.25
"""At a backlog of this many thresholds, uploads stop pausing. They then get more event loop time, and producers less."""

_GONE_DELAY_S = 0.1
_LIMITED_PAUSE_S = 0.05


class _InFlightObject(NamedTuple):
    """An object being uploaded to S3, with the time and WAL position at which its batches were selected."""

    stored: "asyncio.Task[ObjectRow]"
    parts: list[Part]
    cut_at: float
    cut_lsn: int


class Uploader:
    """Uploads durable batches from the WAL to the bucket and commits them to the metadata.

    `partition_of` returns None for a stream that this broker no longer owns, whose batches can be dropped.
    """

    def __init__(
        self,
        *,
        writer: ObjectWriter,
        metadata: Metadata,
        cache: TailCache,
        ids: ObjectIds,
        pace: AppendRateEstimator,
        config: EngineConfig,
        clock: Clock,
        node_id: NodeId,
        broker_epoch: BrokerEpoch,
        partition_of: Callable[[StreamId], Partition | None],
        prepare_producers: Callable[[Sequence[Partition]], Awaitable[None]],
        on_committed: Callable[[], None],
        is_room_needed: Callable[[], bool],
        start_lsn: int,
    ) -> None:
        self.writer = writer
        self._metadata = metadata
        self._cache = cache
        self._ids = ids
        self._pace = pace
        self._config = config
        self._clock = clock
        self._node_id = node_id
        self._broker_epoch = broker_epoch
        self._partition_of = partition_of
        self._prepare_producers = prepare_producers
        self._on_committed = on_committed
        self._is_room_needed = is_room_needed
        self.trigger = UploadTrigger(
            cache=cache, pace=pace, config=config, is_room_needed=is_room_needed, start_lsn=start_lsn
        )
        self._committed_lsn = start_lsn
        """The end LSN of the selection that was committed last."""
        self._cutter = BatchSelector(cache, config)
        self._round = asyncio.Lock()
        self._waiting_for_round = 0
        self._is_alone = False
        self._taken: dict[StreamId, Offset] = {}
        """The offset up to which each stream is already being uploaded. The next increment starts there."""
        self._taken_bytes = self._taken_batches = 0
        self._is_refused = False
        """Whether a commit was refused.

        Once nothing is in flight, the upload is planned again from the real committed ends.
        """
        self._is_cut_short = False
        """Whether the last increment left batches. They may be as old as the interval; see `deadline_of_rest`."""
        self._is_catching_up = False
        """See Selection.is_catching_up."""
        self.is_draining = False
        """Whether a caller waits for the whole backlog to be uploaded."""
        self.limits: dict[StreamId, Offset] = {}
        """The offsets at which uploads of some streams stop while a restore point is taken.

        The uploader clears them all if they would delay a move, a shutdown or an append. The point then fails.
        """
        self.last_upload: LastUpload | None = None
        """ORDER: it is set before its batches can be trimmed, so that one superblock records both."""
        self.rounds_total = 0
        self.last_round_s = 0.0

    def press(self) -> None:
        """Request an upload now. It is safe to call this often."""
        self.trigger.pressed.set()

    @property
    def waiting_bytes(self) -> int:
        """The bytes appended and not yet committed to the bucket."""
        return self._cache.uncommitted_bytes

    @property
    def memory_bytes(self) -> int:
        """The memory held by objects being uploaded. Its limit is EngineConfig.upload_bytes_max."""
        return self.writer.gate.used_bytes

    @property
    def is_hurried(self) -> bool:
        """Whether a stop, a move or an append waits for uploads, or appends soon would."""
        is_awaited = self.is_draining or self._is_alone or self._waiting_for_round > 0 or self._is_room_needed()
        is_behind = self._is_catching_up or self.trigger.backlog(self._committed_lsn) >= _BEHIND
        return is_awaited or is_behind or self._pace.is_very_fast

    def waiting_streams(self) -> list[StreamId]:
        """Return the streams that have batches which are not committed to the bucket."""
        return self._cache.uncommitted_stream_ids()

    def waiting_bytes_of(self, stream_id: StreamId) -> int:
        """Return a stream's bytes above its committed end in the metadata, which may show a commit long before its
        response.
        """
        head = self._metadata.state.stream_head(stream_id)
        return self._cache.uncommitted_bytes_of(stream_id, 0 if head is None else head.committed_end)

    def newest_waiting_ms(self, stream_id: StreamId) -> int:
        """The largest timestamp among a stream's waiting batches; -1 if they have none."""
        return self._cache.newest_uncommitted_ms(stream_id)

    def waiting_bytes_of_all(self, streams: Collection[StreamId]) -> int:
        """As `waiting_bytes`, of some streams."""
        return sum(self._cache.uncommitted_bytes_of(stream_id, 0) for stream_id in streams)

    async def run(self) -> None:
        """Run an upload round whenever one is due, forever."""
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._config.upload_interval_s
        while True:
            is_early = await self.trigger.wait(deadline)
            self.trigger.pressed.clear()
            if self.waiting_bytes:
                await self.upload_round(is_early=is_early)
                if self.limits:  # the batches beyond them may make the next round due at once
                    await asyncio.sleep(_LIMITED_PAUSE_S)
            else:
                self._on_committed()  # the WAL may be full of a deleted topic's records
            deadline = self.trigger.deadline_of_rest(deadline)
            if not (self._is_cut_short and self.waiting_bytes):
                deadline = loop.time() + self._config.upload_interval_s

    async def upload_all(self) -> None:
        """Run rounds until everything durable is committed."""
        self.is_draining = True
        while self.waiting_bytes:
            await self.upload_round()

    async def upload_round(self, *, is_early: bool = False) -> None:
        """Upload the backlog and, at high throughput, what arrives meanwhile. Rounds never overlap.

        With `is_early`, the newest records stay if they would not fill an object.
        """
        async with self._round:
            await self._upload(None, is_early=is_early)

    async def upload_streams(self, due: Callable[[], Collection[StreamId]]) -> None:
        """Wait for the running round, and then upload the backlog of the streams that are still `due`, at the usual pace."""
        async with self._round:
            if streams := due():
                await self._upload(streams)

    @contextlib.asynccontextmanager
    async def alone(self) -> AsyncIterator[Callable[[Collection[StreamId]], Awaitable[None]]]:
        """Block other rounds, and yield a function that uploads the current backlog of some streams."""
        self._waiting_for_round += 1
        try:
            await self._round.acquire()
        finally:
            self._waiting_for_round -= 1
        self._is_alone = True
        try:
            yield self._upload
        finally:
            self._is_alone = False
            self._round.release()

    async def _upload(self, only: Collection[StreamId] | None, *, is_early: bool = False) -> None:
        objects = await self._cut(only, is_early=is_early)
        if not objects and only is not None and await self._waiting_partitions(only):
            # These streams cannot be uploaded yet. A caller that repeats this round must not block the others.
            objects = await self._cut(None)
        cancellations = _cancellations()
        try:
            async with asyncio.TaskGroup() as tasks:
                await self._store_and_commit(tasks, objects, is_going_on=only is None)
        except BaseExceptionGroup as failed:  # objects upload concurrently; report the first failure
            if not all(isinstance(each, Retry) for each in failed.exceptions):
                raise failed.exceptions[0] from failed
            if _cancellations() > cancellations:  # a task group raises its errors instead of a cancellation
                raise asyncio.CancelledError from failed
            # A topic was deleted meanwhile and its batches were trimmed from the WAL. The next round plans without
            # them.
            self.press()
            return
        finally:
            self._taken.clear()
            self._taken_bytes = self._taken_batches = 0
            self._is_refused = False
        if self._is_catching_up:  # this round stopped early for another
            self._is_catching_up = False
            self.press()
        self._on_committed()

    async def _waiting_partitions(self, only: Collection[StreamId] | None) -> list[Partition]:
        return await run_sliced(self._waiting(only), Priority.URGENT)

    def _waiting(self, only: Collection[StreamId] | None) -> Steps[list[Partition]]:
        """Return the partitions with a backlog."""
        found = []
        for stream_id in self._cache.uncommitted_stream_ids():
            if only is None or stream_id in only:
                partition = self._partition_of(stream_id)
                if partition is None:
                    self._cache.forget(stream_id)
                else:
                    found.append(partition)
                yield 1
        return found

    async def _cut(self, only: Collection[StreamId] | None, *, is_early: bool = False) -> list[list[Part]]:
        """Plan the next objects, each a list of parts in stream order (see `batch_selection` and `object_plans.upload_plan`).

        A partition whose producer state is still loading is left for later.
        """
        await self._prepare_producers(await self._waiting_partitions(only))
        return await run_sliced(self._plan(only, is_early=is_early), Priority.URGENT)

    def _plan(self, only: Collection[StreamId] | None, *, is_early: bool) -> Steps[list[list[Part]]]:
        runs = (yield from self._next_cut(only, is_early=is_early)).runs
        streams = yield from mapped(lambda each: self._waiting_stream(*each), runs.items(), 2)
        planned = yield from plan_upload(
            streams, split_bytes=self._config.split_size_bytes, object_bytes_max=self._config.object_size_bytes_max
        )
        objects = yield from collected(self._parts(upload.parts, runs) for upload in planned)
        return [parts for parts in objects if parts]

    def _next_cut(self, only: Collection[StreamId] | None, *, is_early: bool) -> Steps[Selection]:
        self.trigger.note_end()
        end_lsn = self._cache.end_lsn  # batches that arrive between two steps may not be selected
        partitions = yield from self._waiting(only)
        waiting = yield from self._not_taken(partitions)
        room = self._config.upload_batches_max - self._taken_batches
        if only is None:
            size_bytes = self.waiting_bytes - self._taken_bytes
            wave_bytes = self._pace.wave_bytes if self._pace.is_fast() else None
            cut = yield from self._cutter.next(
                waiting, room, size_bytes=size_bytes, wave_bytes=wave_bytes, is_early=is_early
            )
            self._is_cut_short, self._is_catching_up = cut.is_short, cut.is_catching_up
            self.trigger.cut_lsn = min(cut.rest_lsn, end_lsn)
        else:
            cut = yield from self._cutter.whole(waiting, room)
        if cut.is_full:
            self.press()
        return cut

    def _not_taken(self, partitions: Iterable[Partition]) -> Steps[list[PendingRange]]:
        """Return each partition's durable batches that are not being uploaded yet, if it has any.

        The oldest come first, so that a round that reaches its limit still frees the WAL.
        """
        found = []
        for partition in partitions:
            yield 4
            if partition.log.producers.is_complete:
                stream_id, end_offset = partition.stream_id, self._end_of(partition)
                batches = self._cache.uncommitted(stream_id, end_offset, self._taken.get(stream_id, 0))
                if (first := next(batches, None)) is not None:
                    found.append(PendingRange(stream_id, first.base_offset, end_offset, first.lsn))
        return sorted(found, key=attrgetter("first_lsn"))

    def _end_of(self, partition: Partition) -> Offset:
        """Return the offset up to which a partition may be uploaded."""
        if partition.stream_id in self.limits and (not partition.is_open or self.is_draining or self._is_room_needed()):
            self.limits.clear()
        return self.limits.get(partition.stream_id, partition.log.high_watermark)

    def _waiting_stream(self, stream_id: StreamId, run: BatchRun) -> WaitingStream:
        partition = self._partition_of(stream_id)
        is_compacted = partition is not None and (partition.log.settings.is_compacted or partition.is_internal)
        return WaitingStream(stream_id=stream_id, sizes=run.size, is_compacted=is_compacted)

    def _parts(self, planned: Iterable[PlannedPart], runs: Mapping[StreamId, BatchRun]) -> Steps[list[Part]]:
        """Return the parts of one object, without the partitions that were deleted since their selection."""
        parts = []
        for each in planned:
            if (partition := self._partition_of(each.stream_id)) is not None:
                parts.append(Part(partition, runs[each.stream_id][each.first : each.end], each.size_bytes))
            yield 4
        return parts

    async def _store_and_commit(
        self, tasks: asyncio.TaskGroup, objects: list[list[Part]], *, is_going_on: bool
    ) -> None:
        """Store as many objects concurrently as memory allows, and commit them in order, so a stream's ranges are
        contiguous.

        A commit is a bucket request, so stored objects are committed together at the end of the round. A slow round
        commits as often as an idle controller writes the metadata head anyway. If appends wait for WAL space, it
        commits at once.
        """
        in_flight: deque[_InFlightObject] = deque()
        stored: list[_InFlightObject] = []
        commit: asyncio.Task[None] | None = None
        since = self._clock.monotonic()
        await self._send(tasks, objects, in_flight)
        while in_flight or stored or commit is not None:
            awaited = {each for each in (in_flight[0].stored if in_flight else None, commit) if each is not None}
            poll_s = self._pace.poll_s if is_going_on else None
            await asyncio.wait(awaited, timeout=poll_s, return_when=asyncio.FIRST_COMPLETED)
            if is_going_on and self._is_next_wave_due():
                if not self._is_catching_up:
                    self.trigger.pressed.clear()
                await self._send(tasks, await self._cut(None), in_flight)
            while in_flight and in_flight[0].stored.done():
                stored.append(in_flight.popleft())
            if commit is not None and commit.done():
                commit = None
            now = self._clock.monotonic()
            is_due = self.trigger.pressed.is_set() or now - since >= self._config.commit_delay_s
            if stored and commit is None and (is_due or not in_flight):
                commit = tasks.create_task(self._commit_all(stored), name="commits")
                stored, since = [], now

    def _is_next_wave_due(self) -> bool:
        """Whether another increment is ready, or must follow at once, and nothing prevents selecting it now."""
        ready_bytes = self.waiting_bytes - self._taken_bytes
        return (
            (self._is_catching_up or (self._pace.is_fast() and ready_bytes >= self._pace.wave_bytes))
            and self._taken_batches * 2 <= self._config.upload_batches_max
            and self.writer.gate.has_room(self._config.upload_wave_bytes)
            and not self._is_refused
            and not self._waiting_for_round
        )

    async def _send(
        self, tasks: asyncio.TaskGroup, objects: list[list[Part]], in_flight: deque[_InFlightObject]
    ) -> None:
        if not objects:
            return
        cut_at = self._clock.monotonic()
        object_ids = await self._ids.take(len(objects))
        await run_sliced(mapped(self._take, chain.from_iterable(objects), 1), Priority.URGENT)
        wave = self.writer.wave(objects)
        for object_id, parts in zip(object_ids, objects, strict=True):
            stored = tasks.create_task(self.writer.store(object_id, parts, wave), name=f"put {object_id}")
            if wave is not None:
                stored.add_done_callback(wave.stored)
            in_flight.append(_InFlightObject(stored, parts, cut_at, self.trigger.cut_lsn))
        self.rounds_total += 1

    def _take(self, part: Part) -> None:
        self._taken[part.partition.stream_id] = part.batches.end_offset
        self._taken_bytes += part.size_bytes
        self._taken_batches += len(part.batches)

    async def _commit_all(self, stored: Sequence[_InFlightObject]) -> None:
        """Commit the objects in one metadata write. The controller decides in request order, which keeps ranges contiguous.

        If a commit still overtakes its predecessor (a lost call, a new controller), it is refused. It is retried with
        the same object as long as some commits succeed, because uploading it again would invalidate every later object
        in flight. If most were refused, the rest are committed one by one, because each further joint attempt might
        commit only a few.
        """
        left = stored
        while refused := await self._commit_together(left):
            if len(refused) <= len(left) // 2:
                left = [each for each, _ in refused]
                continue
            if len(refused) < len(left):
                refused = await self._commit_one_by_one([each for each, _ in refused])
            if refused:
                await self._restart_after_refusal([refusal for _, refusal in refused])
            break
        self.last_round_s = self._clock.monotonic() - stored[-1].cut_at
        if not self._is_refused:
            self._committed_lsn = stored[-1].cut_lsn

    async def _commit_together(self, objects: Sequence[_InFlightObject]) -> list[tuple[_InFlightObject, CommitRefused]]:
        """Commit the objects concurrently, and return those that were refused."""
        try:
            async with asyncio.TaskGroup() as tasks:
                commits = [
                    (each, tasks.create_task(self._commit(each.stored.result(), each.parts), name="commit"))
                    for each in objects
                ]
        except BaseExceptionGroup as failed:
            raise failed.exceptions[0] from failed
        return [(each, refusal) for each, commit in commits if (refusal := commit.result()) is not None]

    async def _commit_one_by_one(
        self, objects: Sequence[_InFlightObject]
    ) -> list[tuple[_InFlightObject, CommitRefused]]:
        """Commit the objects one by one, and return those that were refused. Reordering cannot be the cause."""
        refused = []
        for each in objects:
            if (refusal := await self._commit(each.stored.result(), each.parts)) is not None:
                refused.append((each, refusal))
        return refused

    async def _commit(self, row: ObjectRow, parts: list[Part]) -> CommitRefused | None:
        """Commit an object and mark its batches committed, or return the refusal.

        Ranges of streams that were deleted meanwhile are left out, and the rest of the stored object is committed.
        Otherwise, with frequent topic deletions, each would force all objects in flight to be uploaded again.
        """
        try:
            await self._metadata.submit(
                CommitObject(node_id=self._node_id, broker_epoch=self._broker_epoch, object=row)
            )
        except CommitRefused as refused:
            rest = tuple(each for each in row.ranges if each.stream_id not in refused.gone)
            if not rest or len(rest) == len(row.ranges):
                return refused
            return await self._commit(replace(row, ranges=rest), parts)
        first = row.ranges[0]
        self.last_upload = LastUpload(first.stream_id, first.stream_epoch, first.end)
        await run_sliced(self._mark_committed(row, parts), Priority.URGENT)
        self._on_committed()
        return None

    def _mark_committed(self, row: ObjectRow, parts: list[Part]) -> Steps[None]:
        left = {each.stream_id for each in row.ranges}
        for part in parts:
            if part.partition.stream_id in left:
                self._cache.mark_committed(part.partition.stream_id, part.batches.end_offset)
                part.partition.log.producers.transactions.stored_to(part.batches.end_offset)
            self._taken_bytes -= part.size_bytes
            self._taken_batches -= len(part.batches)
            yield 6

    async def _restart_after_refusal(self, refusals: Sequence[CommitRefused]) -> None:
        """Apply the real committed ends from the refusals. The next round starts from them, with new object ids."""
        self._is_refused = True
        self.trigger.cut_lsn = self._committed_lsn
        self._ids.give_up()
        for refused in refusals:
            for stream_id, end in refused.ends.items():
                if stream_id not in refused.gone:
                    self._cache.mark_committed(stream_id, end)
        if any(refused.gone for refused in refusals):
            # The metadata record that removes these streams is about to arrive. Until then, each round would repeat
            # this.
            await asyncio.sleep(_GONE_DELAY_S)
        if any(refused.ends.keys() - refused.gone for refused in refusals):
            self.press()


def _cancellations() -> int:
    task = asyncio.current_task()
    return 0 if task is None else task.cancelling()
