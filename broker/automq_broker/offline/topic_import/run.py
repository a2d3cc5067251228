"""Runs an import in passes. Each pass begins the import again, and continues at the ends that the cluster has committed."""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import zip_longest
from random import Random
from typing import Any, Final, TypeVar
from uuid import UUID

from automq_broker.contract.admin.imports import (
    ROWS_MAX,
    AddToImportRequest,
    BeginImportRequest,
    FinishImportRequest,
    ImportedObject,
    ImportState,
)
from automq_broker.contract.offset_gaps import gap_size
from automq_broker.kernel.errors import Refused, Retry
from automq_broker.metadata import imports, offset_gaps
from automq_broker.metadata.keyspaces import POINTS
from automq_broker.metadata.state import State
from automq_broker.metadata.tables import Stream
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.offline.metadata import read_cluster
from automq_broker.offline.topic_import.source import Source, packed
from automq_broker.offline.topic_import.writer import Writer

T = TypeVar("T")

Send = Callable[[BeginImportRequest | AddToImportRequest | FinishImportRequest], Awaitable[ImportState]]
"""Calls the admin API. Raises Retry if a new pass may succeed."""

_Job = tuple[Callable[[int], Coroutine[Any, Any, ImportedObject | None]], int]
"""A function that stores an object under the given id, and the bytes of the source that it covers."""
_Running = tuple[asyncio.Task[ImportedObject | None], int]

_OBJECTS_AT_ONCE: Final = 16
"""The objects that are not committed yet. This bounds the memory, and the orphans that a kill leaves."""
_PASS_S: Final = 1800.0
"""A pass ends long before its lease, its point and its place in the trash expire."""
_FAILURES_MAX, _PAUSE_S = 30, 2.0


@dataclass(slots=True, kw_only=True)
class Importer:
    """Imports `source` as topic `name` into the cluster that has `bucket`, and whose metadata was `cluster` just now.

    `advance` gets the bytes that were copied, starting with those of earlier runs.
    """

    source: Source
    bucket: DeadlineBucket
    cluster: State
    send: Send
    name: str
    overrides: Mapping[str, str] = field(default_factory=dict)
    has_gap: bool = False
    """Whether new records skip the offsets that the source may have used since the point."""
    rng: Random
    advance: Callable[[float], None] = lambda _: None
    size_bytes: int = field(init=False)
    _left_bytes: int = field(init=False)
    _failures: int = field(init=False, default=0)
    """The passes that have failed since the last commit."""

    def __post_init__(self) -> None:
        """Add up the source's size."""
        ranges = zip(self.source.streams, self.source.starts, strict=True)
        self.size_bytes = sum(one.length for each, start in ranges for one in each.rows_from(start, len(each.ends)))
        self._left_bytes = self.size_bytes

    async def check(self) -> bool:
        """Return whether an earlier run has finished the import. Changes nothing, and raises what `send` raises."""
        return (await self._begin(is_dry_run=True)).is_finished

    async def run(self) -> None:
        """Finish the import. Raises Refused, or NotFound or Corrupt if the source is damaged."""
        while True:
            try:
                if await self._run_pass():
                    return
            except Retry as error:
                self._failures += 1
                if self._failures > _FAILURES_MAX:
                    raise Refused(f"{error}. Run the command again to resume the import") from error
                await asyncio.sleep(_PAUSE_S)

    async def _begin(self, *, is_dry_run: bool) -> ImportState:
        source = self.source
        own = POINTS.get(self.cluster, source.point.number)
        is_own = own is not None and own.is_confirmed and own.created_ms == source.point.created_ms
        request = BeginImportRequest(
            cluster_id=self.cluster.cluster_id,
            name=self.name,
            origin=source.origin,
            partitions=len(source.streams),
            configs={**source.configs, **self.overrides},
            replication_factor=source.topic.replication_factor,
            has_transactions=source.has_transactions,
            point=source.point.number if is_own else 0,
            is_dry_run=is_dry_run,
        )
        return await self.send(request)

    async def _run_pass(self) -> bool:
        """Return whether the import is finished."""
        if (begun := await self._begin(is_dry_run=False)).is_finished:
            return True
        _, self.cluster = await read_cluster(self.bucket, self.rng)
        topic = imports.find(self.cluster, self.name, self.source.origin)
        # SAFETY: the cluster id does not tell its bucket from a copy, whose objects the brokers could not read.
        if topic is None or self.cluster.next_object_id < begun.end_object_id:
            raise Refused("the bucket's metadata lacks the import: it is a copy of the cluster's bucket, or was purged")
        if topic.topic_id not in self.cluster.trash:  # another run has finished it
            return True
        copies = [self.cluster.streams[stream_id] for stream_id in topic.streams]
        writer = Writer(
            source=self.source, bucket=self.bucket, cluster_id=self.cluster.cluster_id, topic=topic, now_ms=begun.now_ms
        )
        jobs = deque(self._jobs(writer, copies))
        self._report(self._left_bytes - sum(size for _, size in jobs))
        offsets = self._offsets(topic.topic_id, copies)
        await self._store_and_commit(
            topic.topic_id, offsets, jobs, deque(range(begun.first_object_id, begun.end_object_id))
        )
        if jobs:
            return False
        for request in self._gaps(topic.topic_id, copies, begun.now_ms):
            await self.send(request)
        return (await self.send(FinishImportRequest(topic_id=topic.topic_id))).is_finished

    def _gaps(self, topic_id: UUID, copies: Sequence[Stream], now_ms: int) -> Iterator[AddToImportRequest]:
        """Yield the requests that add each partition's first offset gap, then its second, and so on."""
        state, size, columns = self.source.state, gap_size(now_ms - self.source.point.created_ms), []
        for stream, copy in zip(self.source.streams, copies, strict=True):
            end = offset_gaps.known_end(state, stream) + size
            gaps = (*offset_gaps.of_stream(state, stream.stream_id), *([(end, end)] if self.has_gap else ()))
            columns.append([(copy.stream_id, first, last) for first, last in gaps])
        for row in zip_longest(*columns):
            yield from (AddToImportRequest(topic_id=topic_id, gaps=some) for some in _chunks(list(filter(None, row))))

    def _offsets(self, topic_id: UUID, copies: Sequence[Stream]) -> list[AddToImportRequest]:
        """Return the requests that add the missing leader epochs and start offsets. The batches keep their epochs."""
        epochs = [
            (copy.stream_id, epoch, min(first, stream.committed_end))
            for stream, copy in zip(self.source.streams, copies, strict=True)
            for epoch, first in stream.epochs()
            if epoch > copy.epoch
        ]
        partitions = zip(copies, self.source.starts, strict=True)
        starts = [(copy.stream_id, start) for copy, start in partitions if start > copy.committed_end]
        return [
            *(AddToImportRequest(topic_id=topic_id, epochs=some) for some in _chunks(epochs)),
            *(AddToImportRequest(topic_id=topic_id, starts=some) for some in _chunks(starts)),
        ]

    def _jobs(self, writer: Writer, copies: Sequence[Stream]) -> Iterator[_Job]:
        source, ends = self.source, [each.committed_end for each in copies]
        for ranges in packed(source.ranges_after(ends)):
            yield partial(writer.copy, ranges), sum(each.length for each in ranges)
        partitions = zip(source.streams, source.starts, ends, strict=True)
        unmarked = [each for each, start, end in partitions if start < each.committed_end and end <= each.committed_end]
        for streams in _chunks(unmarked if source.has_transactions else []):
            yield partial(writer.abort_open, streams), 0

    async def _store_and_commit(
        self, topic_id: UUID, offsets: list[AddToImportRequest], jobs: deque[_Job], ids: deque[int]
    ) -> None:
        """Take jobs until the pass ends, and commit their objects in order. `offsets` are sent first."""
        loop = asyncio.get_running_loop()
        ends_at, running = loop.time() + _PASS_S, deque[_Running]()
        try:
            while True:
                while jobs and ids and len(running) < _OBJECTS_AT_ONCE and loop.time() < ends_at:
                    store, size = jobs.popleft()
                    running.append((asyncio.create_task(store(ids.popleft())), size))
                while offsets:
                    await self.send(offsets.pop(0))
                if not running:
                    return
                await running[0][0]
                objects, size = _take_stored(running)
                if objects:
                    await self.send(AddToImportRequest(topic_id=topic_id, objects=objects))
                    self._failures = 0
                self._report(size)
        finally:
            for task, _ in running:
                task.cancel()
            await asyncio.gather(*(task for task, _ in running), return_exceptions=True)

    def _report(self, size_bytes: int) -> None:
        self._left_bytes -= size_bytes
        self.advance(size_bytes)


def _take_stored(running: deque[_Running]) -> tuple[tuple[ImportedObject, ...], int]:
    """Take the first jobs that are done, as many as fit into one request. Return their objects and their size."""
    objects: list[ImportedObject] = []
    rows = size = 0
    while running and running[0][0].done():
        if (stored := running[0][0].result()) is not None:
            if (rows := rows + len(stored.ranges)) > ROWS_MAX:
                break
            objects.append(stored)
        size += running.popleft()[1]
    return tuple(objects), size


def _chunks(rows: Sequence[T]) -> Iterator[tuple[T, ...]]:
    return (tuple(rows[first : first + ROWS_MAX]) for first in range(0, len(rows), ROWS_MAX))
