"""Stores the WAL in an S3 bucket instead of on a disk, as one object for each group of writes.

Such an object is called a segment. The module implements `ports.WalDevice`.

The engine sees the same positions, blocks and superblocks as on a disk. They are stored like this:

- The blocks written in one loop iteration form one segment, stored under the next key of the owner's log. Many segments
  may be in flight. `done` is called in write order, whatever order the bucket stores them in.
- The superblock is stored in the claim object, which is replaced by compare-and-swap. The first superblock of a new
  epoch takes the WAL from its previous owner.
- `sync` seals the logs of all earlier epochs and indexes their segments. After that no other process can append.
- Segments below the trim point are deleted once the superblock with that trim point is durable.
- A start deletes what the previous owner's last trims left. The search for older leftovers lists across all deleted
  segments, which is slow in a versioned bucket. So it runs later, and only an erasure waits for it.
"""

import asyncio
import contextlib
import random
from collections import deque
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from functools import partial
from typing import Any

from crc32c import crc32c

from automq_broker.adapters.wal.s3.segment_reader import SegmentReader
from automq_broker.adapters.wal.s3.segment_store import ClaimMoved, SegmentStore
from automq_broker.cluster.wal_health import WalHealth
from automq_broker.kernel.errors import AutomqError, Bug, Corrupt, Refused, Retry
from automq_broker.kernel.ids import BrokerEpoch, Lsn, NodeId
from automq_broker.ports import Bucket, Buffer, NotFound, WalWriteFailed
from automq_broker.wal.format import BLOCK_ALIGNMENT, RING_POSITION, decode_block_header
from automq_broker.wal.segment_index import Piece, SegmentIndex
from automq_broker.wal.segments import Claim, Log, WalSegment
from automq_broker.wal.superblock import (
    SUPERBLOCK_POSITIONS,
    Superblock,
    decode_superblock,
    ring_capacity,
)

Done = Callable[[BaseException | None], None]

SEGMENT_BYTES_MAX = 8 << 20
SEGMENTS_IN_FLIGHT_MAX = 50
_READS_AT_ONCE = 64
_FULL_SWEEP_AFTER_S = 300.0
_SEGMENTS_PER_OWNER_CHECK = 16
"""Segments between two ownership checks.

An owner that cannot commit writes no superblock, so it would not notice a takeover, and could keep ahead of a slower
successor's seal.
"""


class _PendingWrite:
    """A group of WAL writes that wait to be stored in S3 together, as one object.

    The object is a segment or a superblock.
    """

    __slots__ = ("blocks", "dones", "is_durable", "lsn", "retry", "size_bytes", "superblock")

    def __init__(self, *, lsn: Lsn | None = None, superblock: Superblock | None = None) -> None:
        self.blocks: list[memoryview] = []
        self.dones: list[Done] = []
        self.lsn = lsn
        self.size_bytes = 0
        self.superblock = superblock
        self.is_durable = False
        self.retry: Retry | None = None

    def add(self, data: memoryview, done: Done) -> None:
        self.blocks.append(data)
        self.dones.append(done)
        self.size_bytes += len(data)


class S3WalDevice:
    """Reads and writes a broker's WAL as objects in an S3 bucket instead of on a disk.

    It implements `ports.WalDevice`.

    Create it with `open_s3_wal`. `nonce` is random and identifies this process.
    """

    def __init__(
        self, store: SegmentStore, claim: Claim | None, *, handle: str, nonce: bytes, capacity_bytes: int | None
    ) -> None:
        found = None if claim is None else decode_superblock(claim.page)
        if claim is not None and found is None:
            raise Corrupt(f"the claim object of node {store.node_id}'s WAL holds no whole superblock")
        own_bytes = 0 if found is None else RING_POSITION + found.capacity_bytes
        self.wanted_bytes = own_bytes if capacity_bytes is None else _whole_blocks(capacity_bytes)
        self.capacity_bytes = own_bytes or self.wanted_bytes
        self.alignment_bytes = BLOCK_ALIGNMENT
        self.handle = handle
        self.waits_out_outages = True
        self.reads_at_once = _READS_AT_ONCE
        self._store = store
        self._nonce = nonce
        self._superblock = found
        """The last durable superblock. `_page` holds its bytes."""
        self._page = b"" if claim is None else claim.page
        self._unsealed: tuple[Log, ...] = () if claim is None else claim.logs
        """The logs of earlier epochs that are not sealed yet, so another process may still write to them."""
        self._index = SegmentIndex()
        self._segment_reader = SegmentReader(store)
        self._is_owned = self._are_earlier_logs_sealed = False
        """Whether this process holds the claim, and whether all earlier logs are sealed."""
        self._next_number = 0
        self._confirmed = 0
        self._forming: _PendingWrite | None = None
        self._queue: deque[_PendingWrite] = deque()
        self._finished: deque[tuple[Done, AutomqError | None]] = deque()
        self._slots = asyncio.Semaphore(SEGMENTS_IN_FLIGHT_MAX)
        self._readers = asyncio.Semaphore(_READS_AT_ONCE)
        self._tasks: set[asyncio.Task[None]] = set()
        self._deletions: set[asyncio.Task[None]] = set()
        self._full_sweep: asyncio.Task[None] | None = None
        self._is_full_sweep_wanted = asyncio.Event()
        self._failure: AutomqError | None = None
        self._is_closed = False

    # writing

    def write(self, position: int, data: memoryview, done: Done) -> None:
        """See `WalDevice.write`. `done` receives Fenced if another process has taken over the WAL."""
        if self._is_closed:
            raise Bug("write to a closed WAL device")
        if position in SUPERBLOCK_POSITIONS:
            self._write_superblock(data, done)
        else:
            self._write_block(position, data, done)

    def has_more_to_report(self) -> bool:
        """See WalDevice.has_more_to_report."""
        return bool(self._finished)

    def report_now(self) -> None:
        """Do nothing: compared with a PUT, one loop iteration is not worth saving."""

    def health(self) -> WalHealth:
        """Return how well the bucket takes this WAL's writes."""
        return self._store.health.report(asyncio.get_running_loop().time())

    def _write_block(self, position: int, data: memoryview, done: Done) -> None:
        header = decode_block_header(data)
        if header is None:
            raise Bug(f"{len(data)} bytes at position {position} are neither a block nor a superblock")
        if not self._are_earlier_logs_sealed:
            raise Bug("a block was written before the WAL was claimed and the earlier logs were sealed")
        if self._forming is None or self._forming.size_bytes + len(data) > SEGMENT_BYTES_MAX:
            self._send_forming()
            self._forming = _PendingWrite(lsn=header.lsn)
            asyncio.get_running_loop().call_soon(self._send_forming)
        self._forming.add(data, done)

    def _send_forming(self) -> None:
        pending, self._forming = self._forming, None
        if pending is None or pending.lsn is None or self._superblock is None:
            return
        segment = WalSegment(
            node_id=self._store.node_id,
            epoch=BrokerEpoch(self._superblock.wal_epoch),
            number=self._next_number,
            generation=self._superblock.generation,
            lsn=pending.lsn,
            length=pending.size_bytes,
            confirmed=self._confirmed,
            crc=_crc_of(pending.blocks),
        )
        self._next_number += 1
        self._segment_reader.clear()
        self._index.add(segment)
        self._submit(pending, partial(self._store_segment, segment, pending.blocks))

    def _write_superblock(self, data: memoryview, done: Done) -> None:
        self._send_forming()
        superblock = decode_superblock(data)
        if superblock is None:
            raise Bug("the superblock to be written has a wrong CRC")
        pending = _PendingWrite(superblock=superblock)
        pending.add(data, done)
        self._submit(pending, partial(self._put_claim, superblock, bytes(data)))

    async def _store_segment(self, segment: WalSegment, blocks: list[memoryview]) -> None:
        async with self._slots:
            await self._store.put_segment(segment, blocks)
        if (segment.number + 1) % _SEGMENTS_PER_OWNER_CHECK == 0:
            self._start(self._fail_if_taken())

    async def _fail_if_taken(self) -> None:
        """Fail all writes if another process holds the claim.

        Safety does not depend on this: the seal ends the log anyway.
        """
        try:
            await self._store.check_owner(self._nonce)
        except (ClaimMoved, Corrupt, Refused) as error:
            self._failure = self._failure or error
            self._deliver()

    async def _put_claim(self, superblock: Superblock, page: bytes) -> None:
        claim = Claim(node_id=self._store.node_id, nonce=self._nonce, logs=self._logs(superblock), page=page)
        try:
            await self._store.put_claim(claim)
        except ClaimMoved:
            if self._is_owned or self._superblock is None or not await self._reload_claim(superblock.wal_epoch):
                raise
            raise Retry("the previous owner wrote to the WAL while it was being claimed", delay_s=0.0) from None

    async def reopen(self) -> bool:
        """See `SharedWal.reopen`."""
        before, claim = self._superblock, await self._store.read_claim()
        after = None if claim is None else decode_superblock(claim.page)
        if before is None or claim is None or after is None:
            return False
        self._superblock, self._page, self._unsealed = after, claim.page, claim.logs
        is_same_wal = (after.volume_uuid, after.capacity_bytes) == (before.volume_uuid, before.capacity_bytes)
        return is_same_wal and after.wal_epoch > before.wal_epoch

    async def _reload_claim(self, epoch: int) -> bool:
        """Read the claim again. Return False if it is missing, invalid, or not older than `epoch`."""
        found = await self._store.read_claim()
        superblock = None if found is None else decode_superblock(found.page)
        if found is None or superblock is None or superblock.wal_epoch >= epoch:
            return False
        self._superblock, self._page, self._unsealed = superblock, found.page, found.logs
        return True

    def _logs(self, superblock: Superblock) -> tuple[Log, ...]:
        """Return the logs that are still needed once this superblock is durable. Other generations are not needed."""
        return self._index.logs(
            None if self._is_other_generation(superblock) else superblock.trim_lsn,
            epoch=BrokerEpoch(superblock.wal_epoch),
            next_number=self._next_number,
            unended=self._unsealed,
        )

    def _is_other_generation(self, superblock: Superblock) -> bool:
        return self._superblock is not None and self._superblock.generation != superblock.generation

    def _submit(self, pending: _PendingWrite, work: Callable[[], Awaitable[None]]) -> None:
        self._queue.append(pending)
        self._start(self._run_write(pending, work)).add_done_callback(self._fail_if_broken)

    def _fail_if_broken(self, write: "asyncio.Task[None]") -> None:
        """Report an unexpected error as a failed write.

        Otherwise it would look like an outage and block all acks forever.
        """
        if not write.cancelled() and (error := write.exception()) is not None:
            self._failure = self._failure or WalWriteFailed(f"a write to the WAL in the bucket failed: {error!r}")
            self._deliver()

    async def _run_write(self, pending: _PendingWrite, work: Callable[[], Awaitable[None]]) -> None:
        try:
            await work()
            pending.is_durable = True
        except Retry as retry:
            pending.retry = retry
        except AutomqError as error:
            self._failure = self._failure or error
        asyncio.get_running_loop().call_soon(self._deliver)

    def _deliver(self) -> None:
        """Run the callbacks of completed writes in order. After one failure, all remaining writes fail."""
        while self._queue and (self._queue[0].is_durable or self._queue[0].retry or self._failure is not None):
            pending = self._queue.popleft()
            error = self._failure or pending.retry
            if error is None and pending.superblock is None:
                self._confirmed += 1
            elif error is None and pending.superblock is not None:
                self._apply_superblock(pending.superblock, bytes(pending.blocks[0]))
            self._finished += [(done, error) for done in pending.dones]
        try:
            while self._finished:
                done, failure = self._finished.popleft()
                done(failure)
        finally:
            if self._finished:  # a callback that raises is the caller's bug, and must not block the other acks
                asyncio.get_running_loop().call_soon(self._deliver)

    def _apply_superblock(self, superblock: Superblock, page: bytes) -> None:
        """Apply a superblock that is now durable, and delete the segments below its trim point."""
        dropped = self._index.trim(None if self._is_other_generation(superblock) else superblock.trim_lsn)
        self._superblock, self._page, self._is_owned = superblock, page, True
        if dropped:
            self._start_deletion(self._store.delete(dropped))

    def _start_deletion(self, work: Coroutine[Any, Any, None]) -> "asyncio.Task[None]":
        task = self._start(work)
        self._deletions.add(task)
        task.add_done_callback(self._deletions.discard)
        return task

    async def _sweep_later(self, epoch: BrokerEpoch, live: frozenset[tuple[BrokerEpoch, int]]) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(_FULL_SWEEP_AFTER_S):
                await self._is_full_sweep_wanted.wait()
        await self._store.sweep(epoch, live)

    async def wait_deleted(self) -> None:
        """See `SharedWal.wait_deleted`."""
        self._is_full_sweep_wanted.set()
        # A deletion may add its keys to one that began later, which the second pass waits for.
        for _ in range(2):
            if self._deletions:
                await asyncio.wait(self._deletions)

    # reading

    async def read(self, position: int, length: int) -> memoryview:
        """See `WalDevice.read`. Bytes that no segment holds read as zeros.

        Raises Corrupt if a segment is missing, or Fenced if another process has taken over the WAL and so may have
        deleted it.
        """
        superblock = self._superblock
        if superblock is None or position < RING_POSITION:
            is_newest = superblock is not None and position == superblock.position
            return memoryview(self._page if is_newest else bytes(length))
        lap = superblock.trim_lsn - superblock.trim_lsn % superblock.capacity_bytes
        lsn = lap + position - RING_POSITION
        if lsn < superblock.trim_lsn:
            lsn += superblock.capacity_bytes
        parts = await asyncio.gather(*(self._read_piece(piece) for piece in self._index.pieces(lsn, length)))
        return memoryview(parts[0] if len(parts) == 1 else b"".join(parts))

    async def _read_piece(self, piece: Piece) -> Buffer:
        if piece.segment is None:
            return bytes(piece.length)
        try:
            if self._is_recovering:
                return await self._read_out_of_whole(piece.segment, piece)
            async with self._readers:
                return await self._store.read(piece.segment, piece.skip, piece.length)
        except NotFound:
            if piece.segment in self._index:
                if self._is_owned:
                    await self._store.check_owner(self._nonce)
                raise Corrupt(f"{self._store.key(piece.segment)} of the write-ahead log is missing") from None
            # Trimmed meanwhile: the records are in data objects, and the reader finds that out
            return bytes(piece.length)

    @property
    def _is_recovering(self) -> bool:
        """Whether nothing was appended yet.

        Recovery takes a CRC mismatch for the end of the log, so reads must be verified.
        """
        return self._next_number == 0

    async def _read_out_of_whole(self, segment: WalSegment, piece: Piece) -> Buffer:
        before, behind = self._index.neighbours(segment, _READS_AT_ONCE)
        goes_on = before is None or self._segment_reader.is_cached_or_loading(before)
        whole = memoryview(await self._segment_reader.read(segment, behind if goes_on else ()))
        part = whole[piece.skip : piece.skip + piece.length]
        # A small view would keep the whole segment in memory
        return part if 2 * piece.length >= segment.length else bytes(part)

    async def sync(self) -> None:
        """See `WalDevice.sync`. Seal the logs of all earlier epochs, so that their content is final."""
        if not self._is_owned:
            raise Bug("a WAL must be claimed before its logs are sealed")
        if self._are_earlier_logs_sealed:
            return
        try:
            await self.survey(seal_logs=True)
        except Corrupt:
            await self._store.check_owner(self._nonce)  # a later owner may have deleted the missing segment
            raise
        before, self._unsealed, self._are_earlier_logs_sealed = self._unsealed, (), True
        assert self._superblock is not None
        epoch = BrokerEpoch(self._superblock.wal_epoch)
        if len(self._logs(self._superblock)) < len({epoch, *(log.epoch for log in before)}):
            # Otherwise each failed start would leave one more log in the claim
            await self._put_claim(self._superblock, self._page)
        live = frozenset((segment.epoch, segment.number) for segment in self._index)
        oldest = before[0] if before else Log(epoch=epoch, first=0)
        self._start_deletion(self._store.sweep_recent(oldest, epoch, live))
        self._full_sweep = self._start_deletion(self._sweep_later(epoch, live))

    async def survey(self, *, seal_logs: bool = False) -> None:
        """Index the segments that the earlier logs hold now, and optionally seal those logs. Raises Corrupt."""
        assert self._superblock is not None
        for log in self._unsealed:
            async for segment in self._store.walk(log, seal_logs=seal_logs, is_short=partial(self._is_short, log)):
                if segment.generation == self._superblock.generation:
                    self._index.add(segment)
        self._index.trim(self._superblock.trim_lsn)

    def _is_short(self, log: Log) -> bool:
        """Whether the superblock records more durable bytes than were found, and no later log can hold them."""
        superblock = self._superblock
        assert superblock is not None
        end_lsn = max([superblock.trim_lsn, *(segment.end_lsn for segment in self._index)])
        return log.epoch >= superblock.append_epoch and end_lsn < superblock.durable_lsn

    @property
    def segments(self) -> list[WalSegment]:
        """The segments that hold the WAL now, in log order."""
        return [*self._index]

    # size and lifecycle

    def resize(self, capacity_bytes: int) -> None:
        """See `WalDevice.resize`. Only the superblock records the size."""
        ring_capacity(capacity_bytes)
        self.capacity_bytes = _whole_blocks(capacity_bytes)

    @property
    def is_writing(self) -> bool:
        """Whether a block or superblock write is still in flight."""
        return self._forming is not None or bool(self._queue)

    async def close(self) -> None:
        """See `WalDevice.close`. Waits without a timeout for writes and deletions in flight."""
        self._send_forming()
        self._is_closed = True
        if self._full_sweep is not None:
            self._full_sweep.cancel()
        try:
            while self._tasks:
                await asyncio.wait(self._tasks)
            await self._store.delete([])  # finishes the deletions that a cancelled sweep had in hand
        finally:
            for task in self._tasks:
                task.cancel()

    def _start(self, work: Coroutine[Any, Any, None]) -> "asyncio.Task[None]":
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task


async def open_s3_wal(
    bucket: Bucket,
    node_id: NodeId,
    *,
    handle: str,
    nonce: bytes,
    capacity_bytes: int | None = None,
    rng: random.Random,
) -> S3WalDevice:
    """Open the WAL of `node_id` in `bucket` without changing it or taking it from its owner.

    `capacity_bytes` is the configured size; None keeps the current size. Waits until the bucket responds. Raises
    Corrupt if the claim is damaged, and Refused if it has a newer format.
    """
    store = SegmentStore(bucket, node_id, rng)
    return S3WalDevice(store, await store.read_claim(), handle=handle, nonce=nonce, capacity_bytes=capacity_bytes)


def _crc_of(blocks: Sequence[memoryview]) -> int:
    crc = 0
    for block in blocks:
        crc = crc32c(block, crc)
    return crc


def _whole_blocks(size: int) -> int:
    return size // BLOCK_ALIGNMENT * BLOCK_ALIGNMENT
