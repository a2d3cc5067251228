"""One ShareFetch at work: read where records are available, acquire them, and wait while there are none.

A read reserves nothing: records are acquired in one step of the loop after it, by the state of that moment. Once an answer
has records it waits for nothing more, since their locks run.

A partition whose read is late or fails is left to a probe: the same read in a task of its own, for which no fetch waits.
The store may withhold an object for ever, and one object holds records of many partitions.
An answer that has records and is still half empty probes its cold partitions too, so that the next one finds them read.
"""

import asyncio
from collections.abc import Sequence
from typing import Final, Protocol

from automq_broker.engine.engine import Engine
from automq_broker.engine.failed_reads import FAILED_S
from automq_broker.engine.read import ReadAnswer, Reader
from automq_broker.engine.shares.late_answers import LateAnswers
from automq_broker.engine.shares.leader import ShareLeader, Surroundings, Unreadable
from automq_broker.engine.shares.sessions import Attachment, ShareSession
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import Offset
from automq_broker.log.partition import Isolation
from automq_broker.shares import batches
from automq_broker.shares.acquiring import Acquired, Acquisition
from automq_broker.shares.values import TopicIdPartition
from automq_broker.wire.codes import ErrorCode

_READ_BYTES_LEAST, _READ_BYTES_MAX = 16 << 10, 4 << 20
_READS_S: Final = 3.0
"""How long one answer waits for the bucket in all, as that of a Fetch does; the next takes up the same reads."""
_PROBES_MAX: Final = 64
"""So many other partitions are probed by a fetch that met trouble: each may be in the same, and cost a fetch of its own."""


class AnswerMemory(Protocol):
    """What answers may take of the memory that all connections share."""

    def room(self) -> int:
        """The largest answer that may be made now."""

    def reserve(self, size: int) -> None:
        """An answer of up to `size` bytes is being made."""


class ShareFetch:
    """`found` has what each partition gave, or why it cannot give anything."""

    def __init__(
        self,
        engine: Engine,
        around: Surroundings,
        session: ShareSession,
        acquisition: Acquisition,
        memory: AnswerMemory,
    ) -> None:
        self.found: dict[TopicIdPartition, Acquired | ClientFault] = {}
        self.refused: dict[TopicIdPartition, ClientFault] = {}
        """Partitions of the session that cannot be read here; they do not end the wait for the others."""
        self._engine = engine
        self._around = around
        self._session = session
        self._request = session.requests
        self.acquisition = acquisition
        self._memory = memory
        is_committed = acquisition.config.is_read_committed
        self._isolation = Isolation.READ_COMMITTED if is_committed else Isolation.READ_UNCOMMITTED
        self._loop = asyncio.get_running_loop()
        self._began = self._loop.time()
        self._reads_end: float | None = None
        self._has_met_trouble = False
        self._probes_left = _PROBES_MAX
        self._records_max, self._bytes_max = acquisition.records_left, min(acquisition.bytes_left, memory.room())

    async def run(self, attachments: Sequence[Attachment], min_bytes: int, deadline: float) -> None:
        """Until there is something to tell, or the loop's time is `deadline`."""
        while self._is_wanted:
            self.acquisition.bytes_left = min(self.acquisition.bytes_left, self._memory.room())
            is_late = self._loop.time() >= deadline
            ready = [each.leader for each in attachments if self._is_ready(each)]
            awaited = min(min_bytes, self.acquisition.bytes_left)  # no more than the answer may hold
            is_enough = is_late or awaited <= 1 or self._has_bytes(ready, awaited)
            if is_enough:
                for leader in ready:
                    await self._serve(leader)
            if self.found or is_late or self._is_bucket_late:
                return
            if ready and is_enough:
                await asyncio.sleep(0)  # all of it was archived, another member was faster, or there is news
            else:
                partitions = [each.leader.partition for each in attachments]
                self._session.waiting = self._engine.waiters.wait(partitions, 1, deadline)
                await self._session.waiting

    @property
    def _is_wanted(self) -> bool:
        """SAFETY: a fetch ends with its isolation level. A group's first may have begun before its configs were known."""
        if self._session.requests != self._request or self.acquisition.is_full:
            return False
        config = self._around.config_of(self._session.group_id)
        return config.is_read_committed == self.acquisition.config.is_read_committed

    @property
    def _is_bucket_late(self) -> bool:
        return self._reads_end is not None and self._loop.time() >= self._reads_end

    @property
    def _is_thin(self) -> bool:
        """COST: where one partition fills an answer, reads ahead in others would only push its blocks out of the cache."""
        left = self.acquisition
        return left.has_any and 2 * left.records_left >= self._records_max and 2 * left.bytes_left >= self._bytes_max

    def _is_ready(self, attachment: Attachment) -> bool:
        leader = attachment.leader
        if leader.fault or not leader.partition.is_open:
            self.found[leader.key] = ClientFault(leader.fault or ErrorCode.NOT_LEADER_OR_FOLLOWER)
            return False
        if not attachment.stored.done() or (offset := self._next_offset(leader)) is None:
            return False
        last = leader.unreadable
        if last is None or last.offset != offset:
            return not leader.is_probed(offset)
        if self._began < last.until:  # also one that came and lapsed while this fetch waited
            self.refused[leader.key] = last.fault
        if self._loop.time() >= last.until:
            self._probe(leader, offset, self._read_bytes(leader))
        return False

    def _next_offset(self, leader: ShareLeader) -> Offset | None:
        """Where to read; None if there is nothing to acquire."""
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
        """Whether min_bytes are there. What has left the memory has waited long enough."""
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

    async def _serve(self, leader: ShareLeader) -> None:
        if not self._is_wanted or (offset := self._next_offset(leader)) is None:
            return
        try:
            read = await self._read(leader, offset)
        except ClientFault as fault:
            if (told := _note_fault(leader, offset, fault)) is not None:
                self.found[leader.key], self._has_met_trouble = told, True
            return
        if read is not None:
            self._acquire(leader, offset, read)

    def _read_bytes(self, leader: ShareLeader) -> int:
        acquisition = self.acquisition
        expected = min(acquisition.records_left, acquisition.config.record_locks_max) * leader.record_bytes
        return max(1, min(expected + _READ_BYTES_LEAST, _READ_BYTES_MAX, acquisition.bytes_left))

    async def _read(self, leader: ShareLeader, offset: Offset) -> ReadAnswer | None:
        kept, asked = self._around.late_answers, (leader, offset, self._isolation)
        if self.acquisition.has_any and kept.size_bytes(asked) > self.acquisition.bytes_left:
            return None
        if (late := kept.take(asked)) is not None:
            return late
        size = self._read_bytes(leader)
        if (read := self._engine.reader.read_now(leader.partition, offset, size, self._isolation)) is not None:
            return read
        if self._has_met_trouble and self._probes_left:
            self._probes_left -= 1
            self._probe(leader, offset, 1)
        elif self._is_thin and kept.has_room_ahead and (probe := self._probe(leader, offset, size)):
            kept.expect(probe)
        if self._has_met_trouble or self.acquisition.has_any or self._is_bucket_late:
            return None
        self._reads_end = self._reads_end or self._loop.time() + _READS_S
        self._memory.reserve(size)
        try:
            async with asyncio.timeout_at(self._reads_end):
                return await _read_cold(self._engine.reader, leader, offset, size, self._isolation)
        except TimeoutError:
            self._has_met_trouble = True
            self._probe(leader, offset, size)
            return None

    def _probe(self, leader: ShareLeader, offset: Offset, size: int) -> "asyncio.Task[None] | None":
        if leader.fault or leader.is_probed(offset):
            return None
        read = _try_read(self._engine.reader, leader, offset, size, self._isolation, kept=self._around.late_answers)
        probe = self._loop.create_task(read, name="share probe")
        leader.watch_probe(offset, probe)
        return probe

    def _acquire(self, leader: ShareLeader, offset: Offset, read: ReadAnswer) -> None:
        if leader.state is None or not self._is_wanted:
            return
        now_ms = self._around.now_ms()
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
        """The session's next fetch begins with the partitions that have not had their turn."""
        wanted = self._session.wanted
        if leader.key in wanted:
            wanted[leader.key] = wanted.pop(leader.key)


async def _read_cold(
    reader: Reader, leader: ShareLeader, offset: Offset, size: int, isolation: Isolation
) -> ReadAnswer:
    """The group is one reader to the read-ahead: its members go through the log together."""
    return await reader.read(leader.partition, offset, size, f"share/{leader.group_id}", isolation)


async def _try_read(
    reader: Reader, leader: ShareLeader, offset: Offset, size: int, isolation: Isolation, *, kept: LateAnswers
) -> None:
    """The next fetch finds the records in `kept` or in the block cache, or the fault at the leader."""
    try:
        kept.keep((leader, offset, isolation), await _read_cold(reader, leader, offset, size, isolation))
    except ClientFault as fault:
        _note_fault(leader, offset, fault)


def _note_fault(leader: ShareLeader, offset: Offset, fault: ClientFault) -> ClientFault | None:
    """What fetches are told of a failed read. None if retention was faster: the next look archives the records."""
    if fault.code == ErrorCode.OFFSET_OUT_OF_RANGE:
        return None
    told = ClientFault(fault.code, fault.message)  # without the read's frames
    leader.unreadable = Unreadable(offset, told, asyncio.get_running_loop().time() + FAILED_S)
    return told


__all__ = ["AnswerMemory", "ShareFetch"]
