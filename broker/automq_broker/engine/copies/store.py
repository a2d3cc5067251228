"""A broker's side of second copies as a follower: the bytes that each of its leaders has sent and not uploaded yet.

They are kept in memory, at the expense of the tail cache. Beyond half of its budget, the oldest go to spill files. A
follower never refuses bytes. It tells each leader its share, and the leader refuses clients' batches beyond that.
"""

import asyncio
import logging
from collections import deque
from collections.abc import AsyncIterator, Sequence
from itertools import takewhile
from typing import Final, NamedTuple

from crc32c import crc32c

from automq_broker.cache.tail import TailCache
from automq_broker.engine.copies.choice import PROBE
from automq_broker.engine.copies.link import TICK_S
from automq_broker.kernel.ids import BrokerEpoch, NodeId
from automq_broker.metadata import copies
from automq_broker.metadata.keyspaces import Pairing
from automq_broker.metadata.rows import NodeStatus
from automq_broker.metadata.state import State
from automq_broker.ports import Metadata, Spill, SpillFailed
from automq_broker.wire.apis.k20015_copy_batches import CopyBatchesRequest, CopyBatchesResponse
from automq_broker.wire.codes import ErrorCode

log = logging.getLogger("automq.copies")

_FILE_BYTES: Final = 8 << 20
_CHUNK_BYTES: Final = 64 << 10
"""COST: smaller requests are joined up to this size, or their objects would take more memory than their bytes."""
_SPILL_PAUSE_S: Final = 10.0
"""After a failed write, the leaders get no share of the spill files for this long."""


class CopyId(NamedTuple):
    """Names a pairing."""

    leader_id: NodeId
    leader_epoch: int
    number: int


class _Piece(NamedTuple):
    """The bytes of a copy in the positions [start, end): in memory, or in the spill file with this number."""

    start: int
    end: int
    content: bytes | bytearray | int


class Copy:
    """What one pairing's leader has sent.

    Invariant: the pieces have no gap, and hold at least the positions [start, end). `start` is the start of an entry.
    """

    def __init__(self, copy_id: CopyId, start: int, floors: Sequence[int]) -> None:
        self.id = copy_id
        self.floors = dict(zip(floors[::2], floors[1::2], strict=False))
        """By stream id, the offset below which this copy lacks batches that may not be in the bucket."""
        self.start = self.end = start
        self.spilled: deque[_Piece] = deque()
        self.in_memory: deque[_Piece] = deque()
        self.silent_ticks = 0
        """The ticks since the last confirmed request. They are counted, so that a pause of this process is not silence."""
        self.is_sealed = False
        """Whether a takeover may have been submitted. Nothing is confirmed any more."""

    @property
    def memory_bytes(self) -> int:
        """The size of the pieces in memory."""
        return self.end - self.in_memory[0].start if self.in_memory else 0

    @property
    def spilled_bytes(self) -> int:
        """The size of the pieces in spill files."""
        return self.spilled[-1].end - self.spilled[0].start if self.spilled else 0

    def pairing(self, state: State) -> Pairing | None:
        """Return the leader's valid pairing if it is this one, and still has its follower."""
        leader = state.nodes.get(self.id.leader_id)
        pairing = None if leader is None else copies.pairing_of(state, leader)
        is_this = pairing is not None and (pairing.broker_epoch, pairing.number) == self.id[1:]
        return pairing if pairing is not None and is_this and pairing.follower_epoch else None

    def is_over(self, state: State) -> bool:
        """Whether the pairing is not the valid one, and can never become it. `state` may lag behind the leader's."""
        leader = state.nodes.get(self.id.leader_id) or state.forgotten.get(self.id.leader_id)
        if leader is None or leader.broker_epoch < self.id.leader_epoch or self.pairing(state) is not None:
            return False
        if leader.broker_epoch > self.id.leader_epoch or leader.status is NodeStatus.STOPPED:
            return True
        pairing = copies.pairing_of(state, leader)
        return pairing is not None and (pairing.broker_epoch, pairing.number) >= self.id[1:]

    def append(self, data: memoryview) -> None:
        """Add the bytes that follow `end`."""
        start, self.end = self.end, self.end + len(data)
        last = self.in_memory[-1] if self.in_memory else None
        if last is not None and isinstance(last.content, bytearray) and self.end - last.start <= _CHUNK_BYTES:
            last.content.extend(data)
            self.in_memory[-1] = _Piece(last.start, self.end, last.content)
        else:
            self.in_memory.append(_Piece(start, self.end, bytearray(data) if len(data) < _CHUNK_BYTES else bytes(data)))


class CopyStore:
    """Receives and holds the copies of this broker process."""

    def __init__(
        self,
        *,
        metadata: Metadata,
        cache: TailCache,
        spill: Spill | None,
        spill_bytes_max: int,
        broker_epoch: BrokerEpoch,
    ) -> None:
        self._metadata = metadata
        self._cache = cache
        self._cache_bytes = cache.budget_bytes
        self._memory_bytes_max = cache.budget_bytes // 2
        self._spill = spill
        self._spill_bytes_max = spill_bytes_max
        self._spill_room_bytes = 0
        """The space for spill files, with the part that they use."""
        self._spills_from = 0.0
        self._broker_epoch = broker_epoch
        self.copies: dict[CopyId, Copy] = {}
        self.has_copies = asyncio.Event()

    @property
    def memory_bytes(self) -> int:
        """The size of all copies in memory."""
        return sum(copy.memory_bytes for copy in self.copies.values())

    @property
    def spilled_bytes(self) -> int:
        """The size of all copies in spill files."""
        return sum(copy.spilled_bytes for copy in self.copies.values())

    def receive(self, request: CopyBatchesRequest) -> CopyBatchesResponse:
        """Store the request's bytes if they continue the copy, and respond with the copy's end."""
        if request.follower_epoch != self._broker_epoch:
            return CopyBatchesResponse(error_code=ErrorCode.STALE_BROKER_EPOCH)
        if request.number == PROBE:
            return CopyBatchesResponse()
        if crc32c(request.data) != request.crc:
            return CopyBatchesResponse(error_code=ErrorCode.CORRUPT_MESSAGE)
        copy_id = CopyId(NodeId(request.leader_id), request.leader_epoch, request.number)
        copy = self.copies.get(copy_id) or self._begin(copy_id, request)
        if copy is None or copy.is_sealed:
            return CopyBatchesResponse(error_code=ErrorCode.FENCED_LEADER_EPOCH)
        copy.silent_ticks = 0
        if 0 <= (known := copy.end - request.position) < len(request.data):
            copy.append(memoryview(request.data)[known:])
        if request.stored_position > copy.start:
            self._free(copy, request.stored_position)
        memory_bytes = self._memory_bytes_max // len(self.copies)
        return CopyBatchesResponse(
            end_position=copy.end,
            memory_bytes=memory_bytes,
            allowed_bytes=memory_bytes + self._spill_room_bytes // len(self.copies),
        )

    def _begin(self, copy_id: CopyId, request: CopyBatchesRequest) -> Copy | None:
        """Begin a copy with a pairing's first request.

        SAFETY: a copy is dropped only when its pairing is over, so a late repeat cannot begin it again with less.
        """
        copy = None if request.floors is None else Copy(copy_id, request.position, request.floors)
        if copy is None or copy.is_over(self._metadata.state):
            return None
        self.copies[copy_id] = copy
        self.has_copies.set()
        self._measure_spill_room()
        return copy

    def _free(self, copy: Copy, position: int) -> None:
        copy.start = position
        while copy.spilled and copy.spilled[0].end <= position:
            number = copy.spilled.popleft().content
            assert self._spill is not None
            assert isinstance(number, int)
            self._spill.delete(number)
        while copy.in_memory and copy.in_memory[0].end <= position:
            copy.in_memory.popleft()
        if copy.in_memory and (first := copy.in_memory[0]).start < position and not isinstance(first.content, int):
            copy.in_memory[0] = _Piece(position, first.end, first.content[position - first.start :])

    async def read(self, copy: Copy) -> AsyncIterator[bytes]:
        """Yield the bytes that the copy has now, in order. Raises SpillFailed, also if some are freed meanwhile."""
        start = copy.start
        for piece in (*copy.spilled, *copy.in_memory):
            if isinstance(piece.content, int):
                assert self._spill is not None
                data: bytes | bytearray = await self._spill.read(piece.content)
            else:
                data = piece.content
            yield bytes(data[max(0, start - piece.start) : piece.end - piece.start])

    async def run(self) -> None:
        """Drop the copies whose pairings are over, and keep the others within the memory limit, forever."""
        while True:
            await self.has_copies.wait()
            await asyncio.sleep(TICK_S)
            for copy in [each for each in self.copies.values() if each.is_over(self._metadata.state)]:
                self._free(self.copies.pop(copy.id), copy.end)
                copy.is_sealed = True
            for copy in self.copies.values():
                copy.silent_ticks += 1
            if not self.copies:
                self.has_copies.clear()
            self._cache.set_budget(self._cache_bytes - min(self.memory_bytes, self._memory_bytes_max))
            if 2 * (self.memory_bytes + self.spilled_bytes) > self._memory_bytes_max:
                self._measure_spill_room()
            while self.memory_bytes > self._memory_bytes_max and self._spill is not None and self._spill_room_bytes:
                await self._spill_oldest(self._spill, max(self.copies.values(), key=lambda each: each.memory_bytes))

    def _measure_spill_room(self) -> None:
        if self._spill is not None and asyncio.get_running_loop().time() >= self._spills_from:
            self._spill_room_bytes = max(0, min(self._spill_bytes_max, self.spilled_bytes + self._spill.free_bytes()))

    async def _spill_oldest(self, spill: Spill, copy: Copy) -> None:
        start = copy.in_memory[0].start
        pieces = list(takewhile(lambda piece: piece.start < start + _FILE_BYTES, copy.in_memory))
        end = pieces[-1].end
        if isinstance(last := pieces[-1].content, bytearray):  # it must not grow while it is written
            copy.in_memory[len(pieces) - 1] = pieces[-1] = pieces[-1]._replace(content=bytes(last))
        try:
            number = await spill.write([piece.content for piece in pieces if not isinstance(piece.content, int)])
        except SpillFailed as error:
            log.error("copies cannot be spilled, so leaders will refuse writes sooner", extra={"reason": str(error)})
            self._spill_room_bytes, self._spills_from = 0, asyncio.get_running_loop().time() + _SPILL_PAUSE_S
            return
        while copy.in_memory and copy.in_memory[0].end <= end:
            copy.in_memory.popleft()
        copy.spilled.append(_Piece(start, end, number))
        self._free(copy, copy.start)  # the leader may have uploaded these bytes meanwhile
