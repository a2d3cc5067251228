"""Serves one ShareFetch: reads the available records, acquires them, and waits while there are none.

A read reserves nothing. Records are acquired in one event loop step after the read, using the state at that moment.
Once a response has records it waits for nothing more, because their locks are running.

A fetch does not wait for a read that was slow or failed before: a GET may hang forever, and one object holds records of
many partitions. Such reads run in the background (`engine.fetch.pending_reads`). If a response has records but is still
half empty, the fetch also reads ahead in its other partitions, so that the next fetch finds their records.
"""

import asyncio
from collections.abc import Sequence
from typing import Final, Protocol

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.engine.engine import Engine
from automq_broker.engine.fetch.pending_reads import READS_S, RUNNING_BYTES_MAX, HeldReads, Position, wait_for_all
from automq_broker.engine.fetch.reader import ReadResult
from automq_broker.engine.shares.sessions import Attachment, ShareSession
from automq_broker.engine.shares.share_partition_leader import ShareDependencies, ShareLeader
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import Offset
from automq_broker.log.partition import Isolation
from automq_broker.shares import batches
from automq_broker.shares.acquisition import Acquired, Acquisition
from automq_broker.shares.messages import TopicIdPartition
from automq_broker.wire.codes import ErrorCode

_READ_BYTES_LEAST, _READ_BYTES_MAX = 16 << 10, 4 << 20
_PARTITION_COST: Final = 30
_PROBES_MAX: Final = 64
"""After a late or failed read, a fetch reads one batch of this many other partitions in the background. Each of them may
have the same problem, and would otherwise delay a fetch of its own."""
READS_AHEAD_MAX: Final = 12
"""The partitions in which one fetch reads ahead."""
_AHEAD_BYTES_MAX: Final = RUNNING_BYTES_MAX // 2
"""No fetch reads ahead while the pending reads hold more than this: late reads need the rest."""


class ResponseMemory(Protocol):
    """The interface through which a ShareFetch request reserves broker memory for its response."""

    def room(self) -> int:
        """Return the largest response size allowed now."""

    def reserve(self, size: int) -> None:
        """Reserve memory for a response of up to `size` bytes."""


class ShareFetch:
    """Serves one ShareFetch request: reads records and acquires them for the share group member.

    `found` has each partition's acquired records or its error.
    """

    def __init__(
        self,
        engine: Engine,
        around: ShareDependencies,
        session: ShareSession,
        acquisition: Acquisition,
        memory: ResponseMemory,
    ) -> None:
        self.found: dict[TopicIdPartition, Acquired | ClientFault] = {}
        self.refused: dict[TopicIdPartition, ClientFault] = {}
        """Partitions of the session that cannot be read here; they do not end the wait for the others."""
        self._engine = engine
        self._dependencies = around
        self._session = session
        self._request = session.requests
        self.acquisition = acquisition
        self._memory = memory
        is_committed = acquisition.config.is_read_committed
        self._isolation = Isolation.READ_COMMITTED if is_committed else Isolation.READ_UNCOMMITTED
        self._loop = asyncio.get_running_loop()
        self._began = self._loop.time()
        self._reads_end: float | None = None
        self._has_slow_or_failed_read = False
        self._probes_left, self._reads_ahead_left = _PROBES_MAX, READS_AHEAD_MAX
        self._records_max, self._bytes_max = acquisition.records_left, min(acquisition.bytes_left, memory.room())

    async def run(self, attachments: Sequence[Attachment], min_bytes: int, deadline: float) -> None:
        """Read and acquire until there are records or errors to return, or until `deadline` in event loop time."""
        while self._is_wanted:
            self.acquisition.bytes_left = min(self.acquisition.bytes_left, self._memory.room())
            is_late = self._loop.time() >= deadline
            ready = [each.leader for each in attachments if self._is_ready(each)]
            awaited = min(min_bytes, self.acquisition.bytes_left)  # no more than the response may hold
            is_enough = is_late or awaited <= 1 or self._has_bytes(ready, awaited)
            if is_enough:
                await self._serve_all(ready)
            if self.found or is_late or self._is_bucket_late:
                return
            if ready and is_enough:
                await asyncio.sleep(0)  # the records were archived or taken by another member, or the state changed
            else:
                partitions = [each.leader.partition for each in attachments]
                self._session.waiting = self._engine.waiters.wait(partitions, 1, deadline)
                await self._session.waiting

    @property
    def _is_wanted(self) -> bool:
        """Whether to continue.

        SAFETY: a changed isolation level ends a fetch; a group's first may start with unknown configs.
        """
        if self._session.requests != self._request or self.acquisition.is_full:
            return False
        config = self._dependencies.config_of(self._session.group_id)
        return config.is_read_committed == self.acquisition.config.is_read_committed

    @property
    def _is_bucket_late(self) -> bool:
        return self._reads_end is not None and self._loop.time() >= self._reads_end

    @property
    def _is_thin(self) -> bool:
        """Whether the response is at most half full.

        COST: if one partition fills it, reading ahead in others only evicts blocks.
        """
        left = self.acquisition
        return left.has_any and 2 * left.records_left >= self._records_max and 2 * left.bytes_left >= self._bytes_max

    def _is_ready(self, attachment: Attachment) -> bool:
        leader = attachment.leader
        if leader.fault or not leader.partition.is_open:
            self.found[leader.key] = ClientFault(leader.fault or ErrorCode.NOT_LEADER_OR_FOLLOWER)
            return False
        if not attachment.stored.done() or (offset := self._next_offset(leader)) is None:
            return False
        read = self._engine.pending_reads.find(Position(leader.partition, offset, self._isolation))
        if read is None:
            return True
        if read.fault is not None:
            if self._began < read.retry_at:  # also a failure that came and expired while this fetch waited
                self.refused[leader.key] = read.fault
            if self._loop.time() >= read.retry_at:
                self._read_in_background(leader, read.position, self._read_bytes(leader))
            return False
        if read.is_running and read.is_late:
            leader.watch_read(read)
            return False
        return True

    def _next_offset(self, leader: ShareLeader) -> Offset | None:
        """Return the offset to read from, or None if there is nothing to acquire."""
        state, log = leader.state, leader.partition.log
        if state is None:
            return None
        if state.window.start < log.start_offset:
            state.archive(state.window.start, log.start_offset)
            leader.changed()
        offset = state.next_offset(self.acquisition.config)
        end = log.readable_end(self._isolation) if log.is_stability_known else log.high_watermark
        return Offset(offset) if offset is not None and offset < end else None

    def _has_bytes(self, ready: Sequence[ShareLeader], missing: int) -> bool:
        """Whether min_bytes are available. Records that are no longer in memory count as enough, because they are old."""
        for leader in ready:
            if (offset := self._next_offset(leader)) is None:
                continue
            read = self._engine.reader.read_now(leader.partition, offset, missing, self._isolation)
            if read is None:
                return True
            missing -= read.size_bytes
            end = max((batch.end for batch in batches.split(read.segments)), default=offset)
            if missing <= 0 or end < leader.partition.log.readable_end(self._isolation):
                return True
        return False

    async def _serve_all(self, ready: Sequence[ShareLeader]) -> None:
        slicer = TimeSlicer(priority=Priority.URGENT)
        for leader in ready:
            if not self._is_wanted:
                return
            await self._serve(leader)
            await slicer.spend(_PARTITION_COST)

    async def _serve(self, leader: ShareLeader) -> None:
        if (offset := self._next_offset(leader)) is None:
            return
        read = await self._read(leader, Position(leader.partition, offset, self._isolation))
        if isinstance(read, ReadResult):
            self._acquire(leader, offset, read)
        elif (
            read is not None and read.code != ErrorCode.OFFSET_OUT_OF_RANGE
        ):  # `_next_offset` archives records that retention deleted
            self.found[leader.key], self._has_slow_or_failed_read = read, True

    def _read_bytes(self, leader: ShareLeader) -> int:
        acquisition = self.acquisition
        expected = min(acquisition.records_left, acquisition.config.record_locks_max) * leader.record_bytes
        return max(1, min(expected + _READ_BYTES_LEAST, _READ_BYTES_MAX, acquisition.bytes_left))

    async def _read(self, leader: ShareLeader, position: Position) -> ReadResult | ClientFault | None:
        """Read a partition, or return None to leave it to a later fetch."""
        table, size = self._engine.pending_reads, self._read_bytes(leader)
        earlier = table.find(position)
        if earlier is not None and earlier.answer is not None:
            if self.acquisition.has_any and earlier.size_bytes > self.acquisition.bytes_left:
                return None
        elif read := self._engine.reader.read_now(leader.partition, position.offset, size, self._isolation):
            return read
        elif self._has_slow_or_failed_read or self.acquisition.has_any or self._is_bucket_late:
            if earlier is None:
                self._read_ahead(leader, position, size)
            return None
        else:
            self._reads_end = self._reads_end or self._loop.time() + READS_S
            self._memory.reserve(size)
        with self._held_reads(leader) as held:
            pending = held.start(position, size)
            await wait_for_all([pending], self._reads_end or 0.0)
            self._has_slow_or_failed_read |= pending.is_running
            held.delivered(pending)
            return table.take(pending, pending.max_bytes)

    def _read_ahead(self, leader: ShareLeader, position: Position, size: int) -> None:
        if self._has_slow_or_failed_read and self._probes_left:
            self._probes_left -= 1
            self._read_in_background(leader, position, 1)
        elif self._is_thin and self._reads_ahead_left and self._engine.pending_reads.kept_bytes < _AHEAD_BYTES_MAX:
            self._reads_ahead_left -= 1
            self._read_in_background(leader, position, size)

    def _read_in_background(self, leader: ShareLeader, position: Position, size: int) -> None:
        with self._held_reads(leader) as held:
            leader.watch_read(held.start(position, size))

    def _held_reads(self, leader: ShareLeader) -> HeldReads:
        """Return a holder for reads. Read-ahead treats the group as one reader, because its members advance together."""
        return HeldReads(self._engine.pending_reads, f"share/{leader.group_id}")

    def _acquire(self, leader: ShareLeader, offset: Offset, read: ReadResult) -> None:
        if leader.state is None or not self._is_wanted:
            return
        now_ms = self._dependencies.now_ms()
        acquired = self.acquisition.take(leader.state, offset, batches.split(read.segments, read.aborted), now_ms)
        leader.changed()
        if acquired.ranges:
            size = sum(batch.size_bytes for batch in acquired.batches)
            leader.partition.bytes_out += size
            leader.record_bytes = size // sum(batch.end - batch.first for batch in acquired.batches) + 1
            leader.watch_locks(now_ms + self.acquisition.config.lock_duration_ms)
            self.found[leader.key] = acquired
            self._go_last(leader)

    def _go_last(self, leader: ShareLeader) -> None:
        """Move a served partition to the end, so that the session's next fetch starts with the others."""
        wanted = self._session.wanted
        if leader.key in wanted:
            wanted[leader.key] = wanted.pop(leader.key)
