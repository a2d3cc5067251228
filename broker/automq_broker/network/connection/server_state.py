"""The state that all connections of a server share: limits, memory pools, schedulers and the request handler."""

import asyncio
import logging
from collections import defaultdict, deque
from collections.abc import Awaitable, Callable, Container
from typing import Any, Protocol

from automq_broker.network.config import Limits
from automq_broker.network.connection.api_versions_cache import ApiVersionsCache
from automq_broker.network.connection.context import ConnectionContext
from automq_broker.network.connection.inflight_request import RequestSlot
from automq_broker.network.limits.fair_scheduler import FairShareScheduler, ProduceQueue
from automq_broker.network.limits.login_queue import LoginQueue
from automq_broker.network.limits.login_scheduler import LoginScheduler
from automq_broker.network.limits.quotas import ClientQuotas
from automq_broker.network.limits.receive_buffers import ReceiveBuffers
from automq_broker.network.limits.request_memory import RequestMemory
from automq_broker.network.limits.response_memory import ResponseMemory
from automq_broker.network.metrics import NetworkMetrics
from automq_broker.ports import Clock
from automq_broker.wire.frames import RequestHeader
from automq_broker.wire.index import ALL_APIS

log = logging.getLogger("automq.front")

Serve = Callable[[RequestHeader, Any, ConnectionContext], Any | Awaitable[Any]]
"""The request handler. It returns the response, an awaitable of it, or None if no response is sent (acks=0).
A handler whose work grows with the request or the cluster returns `Steps` with one of these as their result.

It is called synchronously, in each connection's arrival order. Views in the request stay valid for as long as they are
held. It raises CloseConnection to close the connection; any other error is a bug and also closes it.
"""


class Writer(Protocol):
    """The interface through which the socket server flushes a client connection's queued responses."""

    view: ConnectionContext
    active_at: float

    def flush(self) -> None:
        """Write the collected responses to the socket."""


class ServerState:
    """The limits, memory pools, schedulers, request handler and metrics that all connections share.

    They are plain attributes, because every request reads them.
    """

    def __init__(
        self,
        *,
        limits: Limits,
        serve: Serve,
        accepted: Container[tuple[int, int]],
        unsupported_api_versions: Callable[[], Any],
        meters: NetworkMetrics,
        clock: Clock,
        quotas: ClientQuotas,
    ) -> None:
        self.limits = limits
        self.serve = serve
        self.accepted = accepted
        self.unsupported_api_versions = unsupported_api_versions
        self.meters = meters
        self.monotonic = clock.monotonic
        self.quotas = quotas
        self.budget = RequestMemory(limits.in_flight_bytes)
        self.buffers = ReceiveBuffers()
        self.response_memory = ResponseMemory(limits.answer_bytes, clock.monotonic)
        self.versions = ApiVersionsCache()
        self.login_scheduler = LoginScheduler(clock.monotonic)
        # By listener. The acceptor has the queues of TLS listeners, whose logins start before there is a connection.
        self.plaintext_logins: dict[str, LoginQueue] = defaultdict(lambda: LoginQueue(clock.monotonic))
        self.fair_share = FairShareScheduler()
        self.intake = ProduceQueue(clock.monotonic)
        self._dirty: list[Writer] = []
        self._ready: deque[tuple[RequestSlot, Any]] = deque()

    def record_response(self, connection: Writer, slot: RequestSlot, size: int) -> None:
        """Record the metrics of a response of `size` bytes that was handed to the socket, and release its request's memory."""
        now = connection.active_at = self.monotonic()
        latency = (slot.responded_at or now) - slot.started_at
        header = slot.header
        self.meters.request_done(header.api_key, latency, slot.size, size)
        slow = self.limits.slow_request_s
        if 0 < slow < latency and header.api_key not in self.limits.waiting:
            self._log_slow(connection, slot, latency, size)
        slot.release()

    def respond_soon(self, slot: RequestSlot, response: Any) -> None:
        """Queue a response for `send_responses`, which runs at the end of this loop iteration at the latest.

        One WAL write completes many requests, and an error in one response must affect neither that write nor the other
        responses.
        """
        self._ready.append((slot, response))
        if len(self._ready) == 1:
            asyncio.get_running_loop().call_soon(self.send_responses)

    def send_responses(self) -> None:
        """Encode and send the responses that `respond_soon` has queued. Their connections continue with their next
        requests.

        The broker calls this in the loop iteration in which a WAL write completes, so that no request that has arrived
        in the meantime delays an ack.
        """
        ready = self._ready
        if not ready:
            return
        try:
            while ready:
                slot, response = ready.popleft()
                connection = slot.connection
                if connection is None:
                    slot.release()
                else:
                    connection.complete(slot, response)
        finally:
            if ready:
                asyncio.get_running_loop().call_soon(self.send_responses)
            self._flush()
            self.login_scheduler.record_acks()

    def flush_soon(self, connection: Writer) -> None:
        """Flush the connection at the end of this loop iteration, because one WAL write completes many of its requests."""
        self._dirty.append(connection)
        if len(self._dirty) == 1:
            asyncio.get_running_loop().call_soon(self._flush)

    def _flush(self) -> None:
        dirty, self._dirty = self._dirty, []
        for connection in dirty:
            connection.flush()

    def _log_slow(self, connection: Writer, slot: RequestSlot, latency: float, size: int) -> None:
        header, view = slot.header, connection.view
        log.warning(
            "slow request",
            extra={
                "api": ALL_APIS[header.api_key].name,
                "version": header.api_version,
                "ms": round(latency * 1000, 1),
                "client_id": header.client_id,
                "peer": f"{view.client_host}:{view.client_port}",
                "correlation": header.correlation_id,
                "bytes_in": slot.size,
                "bytes_out": size,
            },
        )
