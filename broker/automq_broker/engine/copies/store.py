"""A broker's side of second copies as a follower: the bytes that each of its leaders has sent and not uploaded yet.

They are kept in memory, at the expense of the tail cache. Beyond half of its budget, the oldest go to spill files. A
follower never refuses bytes. It tells each leader its share, and the leader refuses clients' batches beyond that. The share
grows only as fast as the spill files are written.
"""

import asyncio
import logging
from collections.abc import AsyncIterator, Iterator
from itertools import takewhile
from typing import Final
from uuid import UUID

from crc32c import crc32c

from automq_broker.cache.tail import TailCache
from automq_broker.engine.copies.choice import PROBE
from automq_broker.engine.copies.copy import Copy, CopyState, InMemory, Section, Spilled
from automq_broker.engine.copies.feed import TICK_S
from automq_broker.engine.saved_copies import Index, SavedCopies
from automq_broker.kernel.ids import BrokerEpoch, NodeId
from automq_broker.metadata import copies
from automq_broker.metadata.copies import CopyId
from automq_broker.metadata.keyspaces import Pairing
from automq_broker.ports import Metadata, Spill, SpillFailed
from automq_broker.wire.apis.k20015_copy_batches import CopyBatchesRequest, CopyBatchesResponse
from automq_broker.wire.codes import ErrorCode

log = logging.getLogger("automq.copies")

_FILE_BYTES: Final = 8 << 20
_UNSPILLED_BYTES_MAX: Final = 64 << 20
"""How far the copies may exceed their memory while they wait for the disk. It is less with a small cache."""
_SPILL_PAUSE_S: Final = 10.0
"""After a failed write, the leaders get no share of the spill files for this long."""


class CopyStore:
    """Receives and holds the copies of this broker process."""

    def __init__(
        self,
        *,
        metadata: Metadata,
        cache: TailCache,
        spill: Spill | None,
        spill_bytes_max: int,
        saved: SavedCopies,
        broker_epoch: BrokerEpoch,
    ) -> None:
        self._metadata = metadata
        self._cache = cache
        self._cache_bytes = cache.budget_bytes
        self._memory_bytes_max = cache.budget_bytes // 2
        self._unspilled_bytes_max = min(max(self._memory_bytes_max, _FILE_BYTES), _UNSPILLED_BYTES_MAX)
        self._spill = spill
        self._spill_bytes_max = spill_bytes_max
        self._spill_room_bytes = 0
        """The space for spill files, with the part that they use."""
        self._spills_from = 0.0
        self._may_overflow = asyncio.Event()
        self._saved = saved
        self._broker_epoch = broker_epoch
        self.copies: dict[CopyId, Copy] = {}
        self._receiving = 0
        """The number of copies among which the room is shared."""
        self.is_not_empty = asyncio.Event()
        self.is_leaving = False
        """Whether this broker is stopping. It then asks its leaders to choose others, and begins no copy."""

    @property
    def memory_bytes(self) -> int:
        """The size of all copies in memory."""
        return sum(section.memory_bytes for section in self._sections())

    @property
    def spilled_bytes(self) -> int:
        """The size of all copies in spill files."""
        return sum(section.spilled_bytes for section in self._sections())

    def _sections(self) -> Iterator[Section]:
        return (section for copy in self.copies.values() for section in copy.sections)

    def pairing(self, copy: Copy) -> Pairing | None:
        """Return the leader's valid pairing if it is the copy's, and names this process."""
        pairing = copies.pairing_for(self._metadata.state, copy.id)
        return pairing if pairing is not None and pairing.follower_epoch == self._broker_epoch else None

    def receive(self, request: CopyBatchesRequest) -> CopyBatchesResponse:
        """Store the request's bytes if they continue the copy, and respond with the copy's end."""
        if request.follower_epoch != self._broker_epoch:
            return CopyBatchesResponse(error_code=ErrorCode.STALE_BROKER_EPOCH)
        if request.number == PROBE:
            return CopyBatchesResponse(is_leaving=self.is_leaving)
        if crc32c(request.data) != request.crc:
            return CopyBatchesResponse(error_code=ErrorCode.CORRUPT_MESSAGE)
        copy_id = CopyId(NodeId(request.leader_id), request.leader_epoch, request.number)
        copy = self.copies.get(copy_id) or self._begin(copy_id, request)
        if copy is not None and request.is_dismissed:
            self._free_all(copy)
        if copy is None or copy.state is not CopyState.RECEIVING:
            return CopyBatchesResponse(error_code=ErrorCode.FENCED_LEADER_EPOCH)
        copy.silent_ticks = 0
        copy.is_backlog_stored |= request.is_backlog_stored
        if request.backlog_position < 0:
            copy.frames.receive(request.position, request.data)
        elif not copy.is_backlog_stored:  # a late request would continue the freed backlog within an entry
            copy.backlog.receive(request.backlog_position, request.data)
        if request.stored_position > copy.frames.start:
            self._free(copy.frames, request.stored_position)
        if copy.is_backlog_stored and copy.backlog.end > copy.backlog.start:
            self._free(copy.backlog, copy.backlog.end)
        return self._confirmation(copy)

    def _confirmation(self, copy: Copy) -> CopyBatchesResponse:
        memory_bytes = self._memory_bytes_max // self._receiving
        if copy.frames.memory_bytes + copy.backlog.memory_bytes > memory_bytes:
            self._may_overflow.set()
        spilled_bytes = copy.frames.spilled_bytes + copy.backlog.spilled_bytes
        spillable_bytes = spilled_bytes + self._unspilled_bytes_max // self._receiving
        return CopyBatchesResponse(
            end_position=copy.frames.end,
            backlog_end=copy.backlog.end,
            memory_bytes=memory_bytes,
            allowed_bytes=memory_bytes + min(spillable_bytes, self._spill_room_bytes // self._receiving),
            is_leaving=self.is_leaving,
        )

    def _begin(self, copy_id: CopyId, request: CopyBatchesRequest) -> Copy | None:
        """Begin a copy with a pairing's first request.

        SAFETY: a copy is forgotten only when its pairing is over, so a late repeat cannot begin it again with less.
        """
        if request.floors is None or self.is_leaving or copies.is_over(self._metadata.state, copy_id):
            return None
        self._measure_spill_room()
        return self._add(Copy(copy_id, request.leader_volume, request.position, request.floors))

    def inherit(self, copy_id: CopyId, leader_volume: UUID, index: Index) -> None:
        """Hold a copy that another follower has saved."""
        if copy_id not in self.copies:
            self._add(Copy(copy_id, leader_volume, 0, index.floors, index))

    def _add(self, copy: Copy) -> Copy:
        self.copies[copy.id] = copy
        self._count_receiving()
        self.is_not_empty.set()
        return copy

    def _count_receiving(self) -> None:
        self._receiving = sum(copy.index is None and copy.state < CopyState.FREED for copy in self.copies.values())

    def _free(self, section: Section, position: int) -> None:
        for number in section.free_below(position):
            assert self._spill is not None
            self._spill.delete(number)

    def _free_all(self, copy: Copy) -> None:
        copy.advance(CopyState.FREED)
        self._count_receiving()
        for section in copy.sections:
            self._free(section, max(section.start, section.end))

    def read(self, copy: Copy) -> list[AsyncIterator[bytes]]:
        """Return the bytes of each section, in order. Reading raises Corrupt, or SpillFailed, also if some were freed."""
        if copy.index is not None:
            return [self._saved.read(copy.folder, section) for section in copy.index.sections]
        return [self._read(section) for section in copy.sections]

    async def _read(self, section: Section) -> AsyncIterator[bytes]:
        start = section.start
        pieces: tuple[Spilled | InMemory, ...] = (*section.spilled, *section.in_memory)
        for piece in pieces:
            if isinstance(piece, Spilled):
                assert self._spill is not None
                data: bytes | bytearray = await self._spill.read(piece.number)
            else:
                data = piece.content
            yield bytes(data[max(0, start - piece.start) : piece.end - piece.start])

    async def run(self) -> None:
        """Count the leaders' silence, and drop the copies whose pairings are over, forever."""
        while True:
            await self.is_not_empty.wait()
            await asyncio.sleep(TICK_S)
            self.drop_ended()
            for copy in self.copies.values():
                copy.silent_ticks += 1
            if not self.copies:
                self.is_not_empty.clear()
            self._cache.set_budget(self._cache_bytes - min(self.memory_bytes, self._memory_bytes_max))
            if 2 * (self.memory_bytes + self.spilled_bytes) > self._memory_bytes_max:
                self._measure_spill_room()
                self._may_overflow.set()

    def drop_ended(self) -> None:
        """Drop the copies whose pairings are over."""
        for copy_id in [each for each in self.copies if copies.is_over(self._metadata.state, each)]:
            self._free_all(self.copies.pop(copy_id))

    async def run_spill(self) -> None:
        """Keep the copies within the memory limit, forever. A slow disk delays nothing else."""
        while True:
            await self._may_overflow.wait()
            self._may_overflow.clear()
            while self.memory_bytes > self._memory_bytes_max and self._spill is not None and self._spill_room_bytes:
                await self._spill_oldest(self._spill, max(self._sections(), key=lambda each: each.memory_bytes))

    def _measure_spill_room(self) -> None:
        if self._spill is not None and asyncio.get_running_loop().time() >= self._spills_from:
            self._spill_room_bytes = max(0, min(self._spill_bytes_max, self.spilled_bytes + self._spill.free_bytes()))

    async def _spill_oldest(self, spill: Spill, section: Section) -> None:
        start = section.in_memory[0].start
        pieces = list(takewhile(lambda piece: piece.start < start + _FILE_BYTES, section.in_memory))
        end = pieces[-1].end
        if isinstance(last := pieces[-1].content, bytearray):  # it must not grow while it is written
            section.in_memory[len(pieces) - 1] = pieces[-1] = pieces[-1]._replace(content=bytes(last))
        try:
            number = await spill.write([piece.content for piece in pieces])
        except SpillFailed as error:
            log.error("copies cannot be spilled, so leaders will refuse writes sooner", extra={"reason": str(error)})
            self._spill_room_bytes = 0
            self._spills_from = asyncio.get_running_loop().time() + _SPILL_PAUSE_S
            return
        while section.in_memory and section.in_memory[0].end <= end:
            section.in_memory.popleft()
        section.spilled.append(Spilled(start, end, number))
        self._free(section, section.start)  # the leader may have uploaded these bytes meanwhile
