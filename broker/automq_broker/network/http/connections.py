"""Accepts HTTP connections, within limits, and runs their TLS handshakes off the event loop.

aiohttp's own listener has no connection limit and would compute handshakes on the loop. So it gets each connection only
after the handshake, through the TLS layer of the Kafka listeners.
"""

import asyncio
import contextlib
import logging
import socket
from collections import Counter
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final, cast

from aiohttp import StreamReader

from automq_broker.concurrency.first_byte import starts_with_tls
from automq_broker.contract.http_hosts import is_loopback
from automq_broker.kernel.rate_limited_log import RateLimitedLog
from automq_broker.network.config import Limits, Listener
from automq_broker.network.limits.login_queue import LoginQueue
from automq_broker.network.limits.login_scheduler import LoginScheduler
from automq_broker.network.sockets import set_options
from automq_broker.network.tls.handshake import TlsHandshakes
from automq_broker.network.tls.transport import TlsTransport
from automq_broker.security.acls import ANONYMOUS
from automq_broker.tls_formats.distinguished_name import subject_of

log = logging.getLogger("automq.front.http")

_IDLE_S: Final = 60.0
_READ_BYTES: Final = 64 << 10
_AHEAD_BYTES_MAX: Final = 2 * _READ_BYTES
"""The most that a client may send ahead of the request being served: the next headers, and the start of their body.

aiohttp limits only each header and their number, and would hold megabytes for one connection.
"""
_ACCEPT_PAUSE_S: Final = 0.1


class Connection(asyncio.BufferedProtocol):
    """One client's connection. It passes the decrypted bytes to aiohttp's protocol, `http`.

    Unless a handler is working on its request, it waits for the peer to send or to read. Every wait has a deadline, and
    a waiting connection can be evicted.
    """

    def __init__(self, host: str, http: asyncio.Protocol, buffer: memoryview, release: Callable[[], None]) -> None:
        self.host = host
        self.http = http
        self.principal: str | None = None
        """The principal of the client's certificate, or ANONYMOUS. It is None until the handshake has ended."""
        self.is_plaintext_on_loopback = False
        """Whether it has no TLS and goes to a loopback address. A web page can make a browser open such a connection."""
        self.is_authenticated = False
        """Whether any request has been authenticated."""
        self.waiting_since: float | None = None
        self.handling: asyncio.Task[object] | None = None
        """The task of the request in progress. The connection counts until it ends, even if the client has left."""
        self.is_closed = False
        self.login_wait_s = 0.0
        self.opening: asyncio.Task[None] | None = None
        self.transport: asyncio.Transport | None = None
        self._buffer = buffer
        self._release = release
        self._deadline: asyncio.TimerHandle | None = None
        self._body: StreamReader | None = None
        self._received_bytes = 0
        """The bytes that have arrived since the last request began, plus those of its `_body` that came earlier."""
        self.wait_for_peer()

    def wait_for_peer(self, limit_s: float | None = None) -> None:
        """Start a wait, which closes the connection after `limit_s`, or else after the idle timeout."""
        self.stop_waiting()
        if not self.is_closed:
            loop = asyncio.get_running_loop()
            self.waiting_since, self._deadline = loop.time(), loop.call_later(limit_s or _IDLE_S, self.abort)

    def stop_waiting(self) -> None:
        """End the wait, if there is one."""
        if self._deadline is not None:
            self._deadline.cancel()
        self.waiting_since = self._deadline = None

    @contextlib.contextmanager
    def serving(self, body: StreamReader) -> Iterator[None]:
        """Mark the block in which the current task handles the request with this body."""
        self.handling, self._body, self._received_bytes = asyncio.current_task(), body, body.total_bytes
        self.stop_waiting()
        try:
            yield
        finally:
            self.handling = None
            self.wait_for_peer()
            if self.is_closed:
                self._release()

    def abort(self) -> None:
        """Close the connection at once, in any state."""
        if self.transport is not None:
            self.transport.abort()
        elif self.opening is not None:
            self.opening.cancel()
        self._mark_closed()

    def _mark_closed(self) -> None:
        self.is_closed = True
        self.stop_waiting()
        if self.handling is None:
            self._release()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio.Protocol."""
        self.transport = cast(asyncio.Transport, transport)
        self.http.connection_made(transport)

    def get_buffer(self, _size_hint: int) -> memoryview:
        """See asyncio.BufferedProtocol. All connections share the buffer, because each read is copied at once."""
        return self._buffer

    def buffer_updated(self, size: int) -> None:
        """See asyncio.BufferedProtocol."""
        self.http.data_received(bytes(self._buffer[:size]))
        self._received_bytes += size
        if self._received_bytes - (self._body.total_bytes if self._body else 0) > _AHEAD_BYTES_MAX:
            self.abort()

    def pause_writing(self) -> None:
        """See asyncio.Protocol."""
        self.http.pause_writing()

    def resume_writing(self) -> None:
        """See asyncio.Protocol."""
        self.http.resume_writing()

    def connection_lost(self, error: Exception | None) -> None:
        """See asyncio.Protocol."""
        self._mark_closed()
        self.http.connection_lost(error)
        if self._body is not None and self.handling is None:
            self._body.feed_eof()  # or aiohttp would keep the request for 10 s, to discard the rest of a refused body


class Connections:
    """Accepts sockets and tracks the open connections.

    At `count_max`, a new connection replaces one that has waited for its peer for at least `grace_s`.
    """

    def __init__(
        self, listener: Listener, limits: Limits, scheduler: LoginScheduler, count_max: int, *, grace_s: float
    ) -> None:
        self.by_http: dict[asyncio.Protocol, Connection] = {}
        self._listener = listener
        self._limits = limits
        self._count_max = count_max
        self._grace_s = grace_s
        self._loop = asyncio.get_running_loop()
        self._by_host: Counter[str] = Counter()
        self._buffer = memoryview(bytearray(_READ_BYTES))
        self._handshakes = TlsHandshakes(scheduler)
        self._queue = LoginQueue(self._loop.time, self._handshakes.is_computing)
        self._refusals = RateLimitedLog(log, "HTTP connection refused")

    async def accept(self, sock: socket.socket, make_http: Callable[[], asyncio.Protocol]) -> None:
        """Accept sockets until cancelled."""
        while True:
            try:
                peer, address = await self._loop.sock_accept(sock)
            except OSError:  # the client has left, or no file descriptor is free
                await asyncio.sleep(_ACCEPT_PAUSE_S)
                continue
            self._admit(peer, address[0].removeprefix("::ffff:"), make_http())
            await asyncio.sleep(0)
            await self._handshakes.catch_up()

    async def close(self) -> None:
        """Close all connections, end their tasks, and stop the TLS threads."""
        tasks = [task for each in self.by_http.values() for task in (each.opening, each.handling) if task]
        for connection in list(self.by_http.values()):
            connection.abort()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        self._handshakes.close()

    def _admit(self, peer: socket.socket, host: str, http: asyncio.Protocol) -> None:
        if self._by_host[host] >= self._limits.ip_overrides.get(host, self._limits.connections_per_ip):
            self._refuse(peer, host, "max.connections.per.ip")
        elif len(self.by_http) >= self._count_max and not self._evict():
            self._refuse(peer, host, f"{self._count_max} connections are in use")
        else:
            connection = Connection(host, http, self._buffer, partial(self._release, http))
            self.by_http[http] = connection
            self._by_host[host] += 1
            connection.opening = asyncio.create_task(self._open(peer, connection), name="HTTP handshake")
            connection.opening.add_done_callback(partial(self._end_opening, peer, connection))

    def _refuse(self, peer: socket.socket, host: str, reason: str, level: int = logging.INFO) -> None:
        peer.close()
        self._refusals.log(self._loop.time(), level, listener=self._listener.name, peer=host, reason=reason)

    def _evict(self) -> bool:
        """Close the connection that has waited longest, preferring one without a login. False if all are in use."""
        latest = self._loop.time() - self._grace_s
        waiting = [each for each in self.by_http.values() if each.waiting_since and each.waiting_since <= latest]
        if waiting:
            min(waiting, key=lambda each: (each.is_authenticated, each.waiting_since)).abort()
        return bool(waiting)

    def _release(self, http: asyncio.Protocol) -> None:
        if (connection := self.by_http.pop(http, None)) is not None:
            self._by_host[connection.host] -= 1
            if not self._by_host[connection.host]:
                del self._by_host[connection.host]

    async def _open(self, peer: socket.socket, connection: Connection) -> None:
        """Run the TLS handshake, if any, and start reading. Raises OSError."""
        set_options(peer, self._limits)
        tls = self._listener.tls
        is_on_loopback = is_loopback(peer.getsockname()[0].removeprefix("::ffff:"))
        allows_plaintext = self._listener.allows_plaintext or (
            self._listener.allows_plaintext_on_loopback and is_on_loopback
        )
        if tls is None or (allows_plaintext and not await starts_with_tls(peer)):
            connection.is_plaintext_on_loopback = is_on_loopback
            connection.principal = ANONYMOUS
            await self._loop.connect_accepted_socket(lambda: connection, peer)
            return
        tls.reload_if_changed()
        async with asyncio.timeout(self._limits.handshake_s):
            session = await self._handshakes.run(peer, tls(), partial(self._wait_for_turn, connection))
        if not (certificate := session.tls.getpeercert(binary_form=True)):
            connection.principal = ANONYMOUS
        elif (name := self._listener.principal_of(subject_of(certificate))) is not None:
            connection.principal = f"User:{name}"
        else:
            raise ConnectionRefusedError("no principal mapping rule matches")
        await self._loop.connect_accepted_socket(lambda: TlsTransport(session, connection), peer)

    async def _wait_for_turn(self, connection: Connection) -> None:
        started = asyncio.Event()
        if not self._queue.admits(connection, started.set):
            await started.wait()

    def _end_opening(self, peer: socket.socket, connection: Connection, task: "asyncio.Task[None]") -> None:
        connection.opening = None
        error = ConnectionAbortedError("closed by the server") if task.cancelled() else task.exception()
        if error is None:
            return
        connection.abort()
        # A load balancer's health check connects and disconnects at once, and an eviction is no fault either.
        level = logging.DEBUG if isinstance(error, ConnectionResetError | ConnectionAbortedError) else logging.INFO
        self._refuse(peer, connection.host, str(error) or "timed out", level)
        if not isinstance(error, OSError):
            raise error
