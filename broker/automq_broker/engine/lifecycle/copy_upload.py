"""Uploads a follower's copy as objects that continue its leader's streams, without committing them.

A second engine does that, with a small WAL in memory. It takes the batches at their own offsets, as from a link, so the
objects and their producer checkpoints are those that the leader would have written. The copy is read twice, in pieces:
first to check it and to find where each stream ends, and then to upload it.
"""

import asyncio
import mmap
import uuid
from collections import deque
from collections.abc import AsyncIterator, Callable, Mapping
from dataclasses import dataclass, field, replace
from graphlib import TopologicalSorter
from itertools import pairwise
from typing import Final, NamedTuple, TypeVar, cast

from automq_broker.concurrency.time_slicer import SLICE_COST, Priority, TimeSlicer, run_sliced
from automq_broker.engine.config import MIB
from automq_broker.engine.copies.copy import Copy
from automq_broker.engine.copies.store import CopyStore
from automq_broker.engine.dependencies import Budgets
from automq_broker.engine.engine import Engine
from automq_broker.engine.partition import Partition
from automq_broker.engine.produce.appender import RECORD_OVERHEAD_BYTES
from automq_broker.engine.produce.copy_queue import STREAM_ID
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.engine.wal.recovery import read_wal, write_superblock
from automq_broker.kernel.errors import Corrupt, Fenced, NotMine, Refused
from automq_broker.kernel.ids import Offset, StreamEpoch, StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata.commands import Command, CommitObject, Committed
from automq_broker.metadata.rows import ObjectRow
from automq_broker.metadata.state import State
from automq_broker.ports import Metadata, OnRecords, OnReload
from automq_broker.wal.format import BLOCK_ALIGNMENT, BLOCK_BYTES_MAX, RING_POSITION, aligned
from automq_broker.wal.superblock import new_superblock
from automq_broker.wire.batches import BATCH_HEADER_BYTES, BatchHeader, crc_is_valid, read_batch_header

R = TypeVar("R")

_ROUND_BYTES: Final = 48 * MIB
"""The size of the WAL in memory. It is uploaded whenever it is full."""
_OBJECT_BYTES_MAX: Final = 16 * MIB
_PRODUCERS_MAX: Final = 150_000
_BATCH_COST, _BYTES_PER_COST, _HOLD_COST = 5, 2048, 30


class StreamStart(NamedTuple):
    """Where a takeover continues a stream."""

    epoch: int
    committed_end: Offset


@dataclass(frozen=True, slots=True)
class UploadedCopy:
    """The objects that continue each stream in `ends` from its place in `starts`. A stream with a gap has no end."""

    starts: Mapping[StreamId, StreamStart]
    ends: Mapping[StreamId, Offset] = field(default_factory=dict)
    objects: tuple[ObjectRow, ...] = ()


def streams_to_take(state: State, copy: Copy) -> Steps[dict[StreamId, StreamStart]]:
    """Return the copied streams of the copy's leader process."""
    found = {}
    for stream_id in list(state.streams):
        stream = state.streams.get(stream_id)
        is_leaders = stream is not None and stream.is_copied and (stream.owner, stream.opener_epoch) == copy.id[:2]
        if stream is not None and is_leaders:
            found[StreamId(stream_id)] = StreamStart(stream.epoch, Offset(stream.committed_end))
        yield 1
    return found


async def upload_copy(follower: Engine, copy: Copy, starts: Mapping[StreamId, StreamStart]) -> UploadedCopy:
    """Upload the copy's batches above `starts`. Waits without limit for the bucket.

    Raises Corrupt or SpillFailed for a damaged copy, and NotMine if a stream changes meanwhile.
    """
    ends = {stream_id: start.committed_end for stream_id, start in starts.items()}
    with_gap: set[StreamId] = set()
    total_bytes = largest_bytes = 0
    async for stream_id, header, batch in _batches(follower.copy_store, copy):
        if not crc_is_valid(batch):
            raise Corrupt(f"a batch of stream {stream_id} does not match its CRC")
        if stream_id in ends and _is_missing(header, starts[stream_id]):
            total_bytes += len(batch) + RECORD_OVERHEAD_BYTES
            largest_bytes = max(largest_bytes, len(batch))
            if header.base_offset != ends[stream_id]:
                with_gap.add(stream_id)
            ends[stream_id] = Offset(header.last_offset + 1)
    # A leader of release 0.5.0 sends no backlog, and stale metadata may lack an upload. Such streams are not taken.
    with_gap.update(stream_id for stream_id, end in ends.items() if end < copy.floors.get(stream_id, 0))
    ends = {stream_id: end for stream_id, end in ends.items() if stream_id not in with_gap}
    growing = {stream_id: starts[stream_id] for stream_id, end in ends.items() if end > starts[stream_id].committed_end}
    if not growing:
        return UploadedCopy(starts, ends)
    metadata = _CollectedCommits(follower.metadata)
    engine = await _second_engine(follower, metadata, max(min(total_bytes, _ROUND_BYTES), largest_bytes))
    try:
        await _upload(engine, await _hold(engine, growing), growing, follower.copy_store, copy)
    except Fenced as continued:  # if this process itself is fenced, its metadata client has reported that
        raise NotMine(str(continued)) from continued
    finally:
        await engine.supervisor.stop()
    return UploadedCopy(starts, ends, _in_stream_order(metadata.objects))


def _in_stream_order(objects: list[ObjectRow]) -> tuple[ObjectRow, ...]:
    """Return the objects so that each continues the earlier ones. The uploader submits its commits concurrently."""
    order = TopologicalSorter[int](dict.fromkeys(range(len(objects)), ()))
    ranges = sorted((each.stream_id, each.start, place) for place, row in enumerate(objects) for each in row.ranges)
    for (stream_id, _, earlier), (next_stream_id, _, later) in pairwise(ranges):
        if stream_id == next_stream_id and earlier != later:
            order.add(later, earlier)
    return tuple(objects[place] for place in order.static_order())


def _is_missing(header: BatchHeader, start: StreamStart) -> bool:
    """Whether the bucket lacks a batch. One that the leader has recovered from its WAL has an earlier leader epoch."""
    return header.partition_leader_epoch <= start.epoch and header.last_offset >= start.committed_end


async def _batches(store: CopyStore, copy: Copy) -> AsyncIterator[tuple[StreamId, BatchHeader, memoryview]]:
    for section in store.read(copy):
        async for entry in _entries(section):
            yield entry


async def _entries(section: AsyncIterator[bytes]) -> AsyncIterator[tuple[StreamId, BatchHeader, memoryview]]:
    """Yield a section's whole entries, in slices. The leader may have sent only the start of the last one."""
    slicer, rest = TimeSlicer(SLICE_COST, Priority.URGENT), bytearray()
    async for piece in section:
        rest += piece
        view, at = memoryview(rest), 0
        while at + STREAM_ID.size <= len(view):
            (stream_id,), start = STREAM_ID.unpack_from(view, at), at + STREAM_ID.size
            if not stream_id:  # a proof
                at = start
                continue
            header = read_batch_header(view, start) if start + BATCH_HEADER_BYTES <= len(view) else None
            if header is not None and header.size_bytes < BATCH_HEADER_BYTES:
                raise Corrupt(f"a batch of stream {stream_id} has a size of {header.size_bytes} bytes")
            if header is None or start + header.size_bytes > len(view):
                break
            at = start + header.size_bytes
            yield StreamId(stream_id), header, view[start:at]
            await slicer.spend(_BATCH_COST + header.size_bytes // _BYTES_PER_COST)
        view.release()
        if at:  # the caller may still have a view of `rest`
            rest = rest[at:]


async def _hold(engine: Engine, starts: Mapping[StreamId, StreamStart]) -> dict[StreamId, Partition]:
    """Hold the streams that are not deleted, and load their producer state."""

    def hold() -> Steps[None]:
        for stream_id, start in starts.items():
            if (stream := engine.metadata.state.streams.get(stream_id)) is not None:
                if (stream.epoch, stream.committed_end) != start:
                    raise NotMine(f"stream {stream_id} has changed")
                engine.open_partitions.hold(stream)
            yield _HOLD_COST

    await run_sliced(hold(), Priority.URGENT)
    partitions = engine.open_partitions.by_stream
    while loading := [each for each in partitions.values() if not each.log.producers.is_complete]:
        await engine.producers.prepare(loading)
        if engine.supervisor.has_failed:
            raise await engine.supervisor.wait_failed()
    if engine.producers.errors_total:  # a checkpoint may be lost: see `takeover_epochs`
        for partition in partitions.values():
            partition.range_epoch = StreamEpoch(partition.stream_epoch + 1)
    return partitions


async def _upload(
    engine: Engine,
    partitions: Mapping[StreamId, Partition],
    starts: Mapping[StreamId, StreamStart],
    store: CopyStore,
    copy: Copy,
) -> None:
    async def drain() -> None:
        await engine.appender.wait_durable()
        await engine.uploader.upload_all()

    now_ms = engine.outside.clock.now_ms()
    async for stream_id, header, batch in _batches(store, copy):
        if (partition := partitions.get(stream_id)) is not None and _is_missing(header, starts[stream_id]):
            if header.base_offset != partition.log.end_offset:
                raise NotMine("the leader has freed a part of the copy")
            if engine.writer.free_bytes < len(batch) + len(batch) // 64 + 2 * RECORD_OVERHEAD_BYTES:
                await drain()
                await engine.wal_trimmer.write_trim_point()
            engine.appender.write_copy(partition, batch, header, now_ms)
    await drain()


async def _second_engine(follower: Engine, metadata: Metadata, size_bytes: int) -> Engine:
    """Return an engine with the follower's identity, and an empty WAL in memory that has room for `size_bytes`."""
    device = _WalInMemory(RING_POSITION + aligned(size_bytes + size_bytes // 32) + 4 * BLOCK_BYTES_MAX)
    superblock = new_superblock(
        cluster_id=metadata.state.cluster_id,
        node_id=follower.node_id,
        volume_uuid=uuid.UUID(int=0),
        generation=follower.outside.rng.getrandbits(64),
        wal_epoch=follower.broker_epoch,
        device_bytes=device.capacity_bytes,
        window_bytes=BLOCK_BYTES_MAX,
    )
    await write_superblock(device, superblock, follower.outside.allocate)
    config = follower.config
    object_bytes = min(config.object_size_bytes_max, _OBJECT_BYTES_MAX)
    return Engine(
        identity=follower.identity,
        broker_epoch=follower.broker_epoch,
        contents=await read_wal(device, superblock, lambda _: None),
        outside=replace(follower.outside, device=device, send_responses=lambda: None),
        metadata=metadata,
        supervisor=Supervisor(),
        config=replace(
            config,
            object_size_bytes_max=object_bytes,
            upload_wave_bytes=object_bytes,
            upload_bytes_max=3 * object_bytes,
            producers_max=min(config.producers_max, _PRODUCERS_MAX),
            group_interval_s=0.0,
        ),
        budgets=Budgets(tail_cache_bytes=MIB, block_cache_bytes=MIB),
        topics=follower.topics,
    )


class _CollectedCommits:
    """The cluster metadata for the second engine. It implements `ports.Metadata`, but keeps CommitObject to itself."""

    is_active_controller = False

    def __init__(self, metadata: Metadata) -> None:
        self._metadata = metadata
        self.objects: list[ObjectRow] = []

    @property
    def state(self) -> State:
        return self._metadata.state

    async def submit(self, command: Command[R]) -> R:
        if not isinstance(command, CommitObject):
            return await self._metadata.submit(command)
        self.objects.append(command.object)
        return cast("R", Committed(ends={each.stream_id: each.end for each in command.object.ranges}))

    def subscribe(self, on_records: OnRecords, on_reload: OnReload | None = None) -> None:
        """Do nothing. The controller checks the result against everything that changes meanwhile."""


class _WalInMemory:
    """The second engine's WAL. It implements `ports.WalDevice`."""

    alignment_bytes = BLOCK_ALIGNMENT
    handle = "memory"
    reads_at_once = 1
    waits_out_outages = False

    def __init__(self, capacity_bytes: int) -> None:
        self.capacity_bytes = self.wanted_bytes = capacity_bytes
        self._bytes = memoryview(mmap.mmap(-1, capacity_bytes))
        self._unreported: deque[Callable[[BaseException | None], None]] = deque()

    def write(self, position: int, data: memoryview, done: Callable[[BaseException | None], None]) -> None:
        self._bytes[position : position + len(data)] = data
        self._unreported.append(done)
        asyncio.get_running_loop().call_soon(self._report_oldest)

    def _report_oldest(self) -> None:
        """ORDER: writes are reported in their own order, whichever callback the event loop runs first."""
        self._unreported.popleft()(None)

    def has_more_to_report(self) -> bool:
        return False

    def report_now(self) -> None:
        pass

    async def read(self, position: int, length: int) -> memoryview:
        """Return a view. Nothing is overwritten before the round that reads it is stored."""
        return self._bytes[position : position + length]

    def resize(self, capacity_bytes: int) -> None:
        raise Refused("a WAL in memory has a fixed size")

    async def sync(self) -> None:
        pass

    async def close(self) -> None:
        pass
