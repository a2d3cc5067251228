"""Sends a leader's frames and backlog to the follower of one pairing, and tracks what that follower has confirmed."""

import asyncio
import math
from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import aclosing
from enum import Enum, auto
from itertools import chain
from typing import Any, Final
from uuid import UUID

from crc32c import crc32c

from automq_broker.engine.copies.backlog import Floors
from automq_broker.engine.produce.copy_queue import CopyQueue
from automq_broker.metadata.copies import CopyId
from automq_broker.metadata.rows import NodeRow
from automq_broker.ports import Brokers, PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20015_copy_batches import CopyBatchesRequest, CopyBatchesResponse
from automq_broker.wire.codes import ErrorCode

TICK_S: Final = 0.25
"""The interval of a leader's requests while it has nothing to send."""
POLL_S: Final = 0.02

_SILENT_TICKS_MAX: Final = 5
"""The follower has then missed a whole second. Ticks are counted, so that a pause of the leader itself is not silence."""

_IN_FLIGHT_MAX: Final = 8
_REQUEST_BYTES_MAX: Final = 1 << 20
_BACKLOG_SHARE: Final = 0.9
"""The backlog stops at this share of the follower's room, so that clients' batches are not refused because of it."""

StartTask = Callable[[str, Coroutine[Any, Any, Any]], asyncio.Task[Any]]


class Phase(Enum):
    """How far a feed to a follower has come. It never goes back."""

    OPENING = auto()
    SENDING = auto()
    """The follower has begun its copy."""
    DISMISSING = auto()
    """The follower is being told that its copy is not needed."""
    CLOSED = auto()


class Feed:
    """A pairing without a follower. It confirms nothing until it is committed, and then everything."""

    follower: NodeRow | None = None
    is_leaving = False
    """Whether the follower is about to stop."""
    memory_bytes = math.inf
    """What the follower would keep in memory for this leader."""

    def __init__(self, number: int, start: int, floors: Floors) -> None:
        self.number = number
        self.start = start
        """The position at which the pairing begins. The floors tell what the leader had acknowledged until then."""
        self.floors = floors
        self.confirmed: float = start

    @property
    def is_failed(self) -> bool:
        """Whether the follower is silent, which may end, or has refused the pairing."""
        return False

    @property
    def is_complete(self) -> bool:
        """Whether every batch below the floors is in the follower's copy or in the bucket."""
        return self.floors.are_reached

    @property
    def full_at(self) -> float:
        """The position from which the follower has no room."""
        return math.inf

    def commit(self) -> None:
        """Record that the metadata have the pairing."""
        self.confirmed = math.inf

    def send(self) -> None:
        """Send the frames that the follower has not been sent."""

    def tick(self) -> None:
        """Count silence, and send a request if none is in flight. Call this every TICK_S."""

    def close(self) -> None:
        """Stop sending."""


class FollowerFeed(Feed):
    """A pairing with a follower. It sends the frames from the queue's first unreleased one on, and `backlog` beside them.

    `on_response()` is called after each request.
    """

    follower: NodeRow

    def __init__(
        self,
        *,
        copy_id: CopyId,
        leader_volume: UUID,
        follower: NodeRow,
        floors: Floors,
        backlog: AsyncGenerator[bytes],
        queue: CopyQueue,
        brokers: Brokers,
        start_task: StartTask,
        on_response: Callable[[], None],
    ) -> None:
        super().__init__(copy_id.number, queue.released, floors)
        self.follower = follower
        self.phase = Phase.OPENING
        self.takes_backlog = True
        """False for a follower of release 0.5.0, whose copy only the bucket can complete."""
        self.lacks_room = False
        """Whether the backlog waits for room at the follower."""
        self._copy_id = copy_id
        self._leader_volume = leader_volume
        self._queue = queue
        self._brokers = brokers
        self._start_task = start_task
        self._on_response = on_response
        self._sent = self.start
        self._allowed_bytes = math.inf
        """The most that the follower holds for this leader, with its spill files."""
        self._backlog_bytes = 0
        """The size of the backlog that the follower has confirmed."""
        self._has_backlog = False
        self._in_flight: dict[asyncio.Task[None], None] = {}
        self._silent_ticks = 0
        self._is_paused = False
        """Whether a request has failed since the last tick."""
        self._request()
        self._filling = start_task("backlog for the follower", self._fill(backlog))

    @property
    def is_failed(self) -> bool:
        """See Feed.is_failed."""
        return self.phase in (Phase.DISMISSING, Phase.CLOSED) or self._silent_ticks >= _SILENT_TICKS_MAX

    @property
    def is_complete(self) -> bool:
        """See Feed.is_complete."""
        return self.phase is Phase.SENDING and (self._has_backlog or self.floors.are_reached)

    @property
    def full_at(self) -> float:
        """See Feed.full_at."""
        backlog_bytes = self._backlog_bytes if self._backlog_bytes and not self.floors.are_reached else 0
        return max(self._queue.stored, self.start) + self._allowed_bytes - backlog_bytes

    def commit(self) -> None:
        """See Feed.commit."""
        assert self.phase is not Phase.OPENING

    def send(self) -> None:
        """See Feed.send."""
        if self.phase is Phase.SENDING and not self._is_paused:
            while self._sent < self._queue.end and len(self._in_flight) < _IN_FLIGHT_MAX:
                self._request()

    def tick(self) -> None:
        """See Feed.tick."""
        self._silent_ticks += 1
        self._is_paused = False
        if not self._in_flight and self.phase is not Phase.CLOSED:
            self._request()
        self.send()

    def dismiss(self) -> None:
        """Tell the follower to free its copy, at each tick until it responds.

        SAFETY: only for a pairing that was never proposed, or whose leader has closed all its streams.
        """
        if self.phase is not Phase.CLOSED:
            self.close()
            self.phase = Phase.DISMISSING
            self._request()

    def close(self) -> None:
        """See Feed.close."""
        self.phase = Phase.CLOSED
        self._filling.cancel()
        for task in self._in_flight:
            task.cancel()
        self._in_flight.clear()

    def _request(self) -> None:
        data = b"" if self.phase is Phase.DISMISSING else self._queue.read(self._sent, _REQUEST_BYTES_MAX)
        request = self._request_with(data)
        self._sent += len(data)
        self._in_flight[self._start_task("copy of batches", self._send_frames(request))] = None

    def _request_with(self, data: bytes) -> CopyBatchesRequest:
        self._queue.sent_total += len(data)
        request = CopyBatchesRequest(
            leader_id=self._copy_id.leader_id,
            leader_epoch=self._copy_id.leader_epoch,
            follower_epoch=self.follower.broker_epoch,
            number=self.number,
            position=self._sent,
            stored_position=self._queue.stored,
            crc=crc32c(data),
            data=data,
            is_backlog_stored=bool(self.floors.offsets) and self.floors.are_reached,
            is_dismissed=self.phase is Phase.DISMISSING,
        )
        if self.phase is Phase.OPENING:
            request.floors = list(chain.from_iterable(self.floors.offsets.items()))
            request.leader_volume = self._leader_volume
        return request

    async def _send_frames(self, request: CopyBatchesRequest) -> None:
        response = await self._exchange(request)
        self._in_flight.pop(asyncio.current_task(), None)  # type: ignore[arg-type]  # this runs in a task
        if response is not None:
            assert response.end_position <= self._queue.end
            self.confirmed = confirmed = max(int(self.confirmed), response.end_position)
            is_gap = response.end_position < request.position
            self._sent = confirmed if is_gap else max(self._sent, confirmed)
            self.send()
        else:
            self._sent = int(self.confirmed)
            self._is_paused = True
        self._on_response()

    async def _exchange(self, request: CopyBatchesRequest) -> CopyBatchesResponse | None:
        """Return the response if the follower has accepted the request and the feed continues."""
        response: CopyBatchesResponse | None
        try:
            response = await self._brokers.request(self.follower.node_id, request)
        except (PeerUnavailable, PeerDenied):
            response = None
        if response is None or response.error_code == ErrorCode.CORRUPT_MESSAGE:
            self._silent_ticks += 1
            return None
        if response.error_code or self.phase in (Phase.DISMISSING, Phase.CLOSED):
            self.phase = Phase.CLOSED
            return None
        self.phase = Phase.SENDING
        self._silent_ticks = 0
        self.memory_bytes = response.memory_bytes
        self._allowed_bytes = response.allowed_bytes
        self.is_leaving = response.is_leaving
        self.takes_backlog = response.backlog_end >= 0
        return response

    async def _fill(self, backlog: AsyncGenerator[bytes]) -> None:
        """Send the backlog, unless the bucket gets it first."""
        while self.phase is Phase.OPENING:
            await asyncio.sleep(POLL_S)
        async with aclosing(backlog):
            async for data in backlog:
                start = self._backlog_bytes
                while (sent := self._backlog_bytes - start) < len(data):
                    if self.phase is not Phase.SENDING or not self.takes_backlog or self.floors.are_reached:
                        return
                    await self._send_backlog(data[sent : sent + _REQUEST_BYTES_MAX])
        self._has_backlog = True

    async def _send_backlog(self, data: bytes) -> None:
        """Try once to send the next bytes of the backlog, as far as the follower has room."""
        room = self.full_at - self._queue.end - self._allowed_bytes * (1 - _BACKLOG_SHARE)
        self.lacks_room = room < 1
        if self.lacks_room or self._is_paused:
            await asyncio.sleep(POLL_S)
            return
        request = self._request_with(data[: int(min(room, len(data)))])
        request.backlog_position = self._backlog_bytes
        if (response := await self._exchange(request)) is None:
            self._is_paused = True
        else:
            self._backlog_bytes = max(self._backlog_bytes, response.backlog_end)
        self._on_response()
