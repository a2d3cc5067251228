"""Sends a leader's frames to the follower of one pairing, and tracks how far that follower has confirmed them."""

import asyncio
import math
from collections.abc import Callable, Coroutine, Mapping
from itertools import chain
from typing import Any, Final

from crc32c import crc32c

from automq_broker.engine.produce.copy_queue import CopyQueue
from automq_broker.kernel.ids import Offset, StreamId
from automq_broker.metadata.rows import NodeRow
from automq_broker.ports import Brokers, PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20015_copy_batches import CopyBatchesRequest, CopyBatchesResponse
from automq_broker.wire.codes import ErrorCode

TICK_S: Final = 0.25
"""The interval of a leader's requests while it has nothing to send."""

_SILENT_TICKS_MAX: Final = 5
"""The follower has then missed a whole second. Ticks are counted, so that a pause of the leader itself is not silence."""

_IN_FLIGHT_MAX: Final = 8
_REQUEST_BYTES_MAX: Final = 1 << 20

StartTask = Callable[[str, Coroutine[Any, Any, Any]], asyncio.Task[Any]]


class Link:
    """A pairing without a follower, which has confirmed everything."""

    follower: NodeRow | None = None
    has_responded = True
    memory_bytes = allowed_bytes = math.inf
    """What the follower would keep in memory for this leader, and the most that it may be sent, with its spill files."""

    def __init__(self, number: int, start: int) -> None:
        self.number = number
        self.start = start
        """The position at which the follower's copy begins."""
        self.confirmed = math.inf

    @property
    def is_failed(self) -> bool:
        """Whether the follower is silent, which may end, or has refused the pairing."""
        return False

    def send(self) -> None:
        """Send the frames that the follower has not been sent."""

    def tick(self) -> None:
        """Count silence, and send a request if none is in flight. Call this every TICK_S."""

    def close(self) -> None:
        """Stop sending."""


class FollowerLink(Link):
    """A pairing with a follower. It sends from the queue's first unreleased frame on.

    `on_response()` is called when `confirmed` or `is_failed` may have changed.
    """

    follower: NodeRow

    def __init__(
        self,
        *,
        leader_id: int,
        leader_epoch: int,
        number: int,
        follower: NodeRow,
        floors: Mapping[StreamId, Offset],
        queue: CopyQueue,
        brokers: Brokers,
        start_task: StartTask,
        on_response: Callable[[], None],
    ) -> None:
        super().__init__(number, queue.released)
        self.follower = follower
        self.confirmed = self._sent = self.start
        self.has_responded = False
        self._leader_id = leader_id
        self._leader_epoch = leader_epoch
        self._floors = list(chain.from_iterable(floors.items()))
        self._queue = queue
        self._brokers = brokers
        self._start_task = start_task
        self._on_response = on_response
        self._in_flight: dict[asyncio.Task[None], None] = {}
        self._silent_ticks = 0
        self._is_paused = False
        """Whether a request has failed since the last tick."""
        self._is_over = False
        self._request()

    @property
    def is_failed(self) -> bool:
        """See Link.is_failed."""
        return self._is_over or self._silent_ticks >= _SILENT_TICKS_MAX

    def send(self) -> None:
        """See Link.send."""
        if self.has_responded and not (self._is_paused or self._is_over):
            while self._sent < self._queue.end and len(self._in_flight) < _IN_FLIGHT_MAX:
                self._request()

    def tick(self) -> None:
        """See Link.tick."""
        self._silent_ticks += 1
        self._is_paused = False
        if not (self._in_flight or self._is_over):
            self._request()
        self.send()

    def close(self) -> None:
        """See Link.close."""
        self._is_over = True
        for task in self._in_flight:
            task.cancel()

    def _request(self) -> None:
        data = self._queue.read(self._sent, _REQUEST_BYTES_MAX)
        request = CopyBatchesRequest(
            leader_id=self._leader_id,
            leader_epoch=self._leader_epoch,
            follower_epoch=self.follower.broker_epoch,
            number=self.number,
            position=self._sent,
            stored_position=self._queue.stored,
            floors=None if self.has_responded else self._floors,
            crc=crc32c(data),
            data=data,
        )
        self._sent += len(data)
        self._queue.sent_total += len(data)
        self._in_flight[self._start_task("copy of batches", self._exchange(request))] = None

    async def _exchange(self, request: CopyBatchesRequest) -> None:
        response: CopyBatchesResponse | None
        try:
            response = await self._brokers.request(self.follower.node_id, request)
        except (PeerUnavailable, PeerDenied):
            response = None
        del self._in_flight[asyncio.current_task()]  # type: ignore[arg-type]  # this runs in a task
        if response is None or response.error_code == ErrorCode.CORRUPT_MESSAGE:
            self._sent, self._is_paused = int(self.confirmed), True
            self._silent_ticks += 1
        elif response.error_code:
            self._is_over = True
        else:
            self._confirm(request, response)
        self._on_response()

    def _confirm(self, request: CopyBatchesRequest, response: CopyBatchesResponse) -> None:
        self.has_responded, self._silent_ticks = True, 0
        self.memory_bytes, self.allowed_bytes = response.memory_bytes, response.allowed_bytes
        self.confirmed = confirmed = max(int(self.confirmed), response.end_position)
        is_gap = response.end_position < request.position
        self._sent = confirmed if is_gap else max(self._sent, confirmed)
        self.send()
