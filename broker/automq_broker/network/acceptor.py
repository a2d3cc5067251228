"""Accepts sockets and turns them into connections: checks the connection count and rate limits, then runs the TLS
handshake.
"""

import asyncio
import contextlib
import errno
import itertools
import logging
import socket
from collections import defaultdict
from collections.abc import Iterator, Mapping
from functools import partial
from typing import Any

from automq_broker.concurrency.first_byte import starts_with_tls
from automq_broker.kernel.rate_limited_log import RateLimitedLog
from automq_broker.network.config import Listener
from automq_broker.network.connection.connection import Connection, Registry
from automq_broker.network.connection.context import ConnectionContext
from automq_broker.network.connection.server_state import ServerState
from automq_broker.network.limits.login_queue import LOGIN_S, LoginQueue
from automq_broker.network.sockets import set_options
from automq_broker.network.tls.handshake import TlsHandshakes
from automq_broker.network.tls.transport import TlsTransport

log = logging.getLogger("automq.front")

_ACCEPTED_AT_ONCE = 16
"""The most sockets to accept in one loop iteration.

COST: an iteration of a busy loop takes tens of milliseconds. With one socket per iteration, a burst of clients would
time out in the backlog.
"""

_CLOSED_LATE_MAX = 32
"""The most sockets that are held open for a delayed close after exceeding a connection rate. No other limit counts them."""

_CROWDED = 0.75
"""The fraction of a connection limit from which starved connections are evicted. The rest admits new clients meanwhile."""

_OUT_OF_FILES = (errno.EMFILE, errno.ENFILE, errno.ENOBUFS, errno.ENOMEM)
_IPV4_IN_IPV6 = "::ffff:"


class Acceptor:
    """Accepts sockets on all listeners of a server and enforces the connection limits.

    `connections` are the server's open connections by id. Done callbacks clean up the sockets, because a task that is
    cancelled before its first step runs none of its own code.
    """

    def __init__(self, shared: ServerState, connections: Mapping[int, Connection], registry: Registry) -> None:
        self._registry = registry
        self._shared = shared
        self._connections = connections
        self._ids = itertools.count(1)
        # This is not the sum of connections and handshakes: for a few loop iterations a socket is both.
        self._admitted: set[int] = set()
        self._ids_by_host: dict[str, set[int]] = {}
        self._closing_late: set[asyncio.Task[None]] = set()
        # The handshakes in progress with their start times, oldest first.
        self._handshakes: dict[asyncio.Task[None], float] = {}
        # Connections that opened without a principal, oldest first. Some may have authenticated since.
        self._unauthenticated: dict[int, Connection] = {}
        self._tls = TlsHandshakes(shared.login_scheduler)
        self._tls_logins: dict[str, LoginQueue] = defaultdict(
            lambda: LoginQueue(shared.monotonic, self._tls.is_computing)
        )
        self._failures = RateLimitedLog(log, "handshake failed")
        self._shortages = RateLimitedLog(log, "cannot accept a connection")

    @property
    def tasks(self) -> "tuple[asyncio.Task[None], ...]":
        """The tasks that hold a socket which is not a connection yet. Cancelling a task closes its socket."""
        return (*self._handshakes, *self._closing_late)

    async def run(self, listener: Listener, sock: socket.socket) -> None:
        """Accept sockets until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            try:
                first = await loop.sock_accept(sock)
            except OSError as error:
                # The client left before the accept, or no file descriptor is free. Neither may stop the listener.
                if error.errno in _OUT_OF_FILES:
                    now = self._shared.monotonic()
                    self._shortages.log(now, logging.ERROR, reason=error.strerror, listener=listener.name)
                    await asyncio.sleep(0.1)
                continue
            for peer, address in itertools.chain([first], _waiting(sock, _ACCEPTED_AT_ONCE - 1)):
                self.admit(listener, peer, address[0].removeprefix(_IPV4_IN_IPV6), address[1])
            if listener.tls is not None:
                # Leave a burst of clients in the backlog, where they take no memory, while the threads are behind.
                await self._tls.catch_up()

    def close(self) -> None:
        """Stop the TLS threads. Call this after `run` and `tasks` have ended."""
        self._tls.close()

    def await_login(self, connection: Connection) -> None:
        """Register an unauthenticated connection, which may be evicted for new clients until it has a principal."""
        self._unauthenticated[connection.view.connection_id] = connection

    def release(self, view: ConnectionContext) -> None:
        """Stop counting a socket towards the connection limits. This is idempotent."""
        self._unauthenticated.pop(view.connection_id, None)
        self._admitted.discard(view.connection_id)
        ids = self._ids_by_host.get(view.client_host, set())
        ids.discard(view.connection_id)
        if not ids:
            self._ids_by_host.pop(view.client_host, None)

    def is_crowded(self, host: str) -> bool:
        """Whether a connection from this address counts towards a limit that is nearly reached."""
        return (
            self._is_at_address_limit(host, _CROWDED)
            or len(self._admitted) >= _CROWDED * self._shared.limits.connections
        )

    def _is_at_address_limit(self, host: str, share: float = 1.0) -> bool:
        limits = self._shared.limits
        return len(self._ids_by_host.get(host, ())) >= share * limits.ip_overrides.get(host, limits.connections_per_ip)

    def admit(self, listener: Listener, peer: socket.socket, host: str, port: int, *, is_relayed: bool = False) -> None:
        """Reject a socket or start its handshake.

        The per-address limits are checked first, so that no connection is evicted for a socket that is then rejected.
        """
        limits, quotas = self._shared.limits, self._shared.quotas
        if self._is_at_address_limit(host):
            self._refuse(listener, peer, "max.connections.per.ip")
        elif quotas.is_on and (wait_s := quotas.connection_wait_s(host)) > 0:
            self._refuse(listener, peer, "connection_creation_rate", wait_s)
        elif len(self._admitted) >= limits.connections and not self._evict_unauthenticated():
            self._refuse(listener, peer, "max.connections")
        else:
            self._begin_handshake(listener, peer, host, port, is_relayed)

    def _refuse(self, listener: Listener, peer: socket.socket, reason: str, wait_s: float = 0.0) -> None:
        """Close a rejected socket after `wait_s`.

        The delay slows down clients, which reconnect as soon as they are closed.
        """
        self._shared.meters.connection_refused(listener.name, reason)
        if not wait_s or len(self._closing_late) >= _CLOSED_LATE_MAX:
            peer.close()
            return
        task = asyncio.create_task(asyncio.sleep(wait_s), name="refused")
        self._closing_late.add(task)
        task.add_done_callback(self._closing_late.discard)
        task.add_done_callback(lambda _: peer.close())

    def _evict_unauthenticated(self) -> bool:
        """Evict the oldest socket that had time to authenticate and did not, and return whether there was one.

        Silent sockets must not keep other clients out.
        """
        latest = self._shared.monotonic() - LOGIN_S
        handshake = next(iter(self._handshakes), None)
        if handshake is not None and self._handshakes[handshake] < latest:
            del self._handshakes[handshake]
            handshake.cancel()
            return True
        while self._unauthenticated:
            connection = next(iter(self._unauthenticated.values()))
            if connection.view.principal is None and connection.view.opened_at >= latest:
                return False
            del self._unauthenticated[connection.view.connection_id]
            if connection.view.principal is None:
                connection.abort("made room for others")
                return True
        return False

    def _begin_handshake(self, listener: Listener, peer: socket.socket, host: str, port: int, is_relayed: bool) -> None:
        view = ConnectionContext(
            connection_id=next(self._ids),
            listener=listener.name,
            client_host=host,
            client_port=port,
            is_tls=listener.tls is not None,
            opened_at=self._shared.monotonic(),
        )
        view.is_relayed = is_relayed
        self._admitted.add(view.connection_id)
        self._ids_by_host.setdefault(host, set()).add(view.connection_id)
        task = asyncio.create_task(self._open(listener, peer, view), name="handshake")
        self._handshakes[task] = view.opened_at
        task.add_done_callback(partial(self._end_handshake, peer, view))

    async def _open(self, listener: Listener, peer: socket.socket, view: ConnectionContext) -> None:
        """Run the TLS handshake, if any, and create the connection.

        Raises OSError, which includes TLS errors and timeouts.
        """
        limits, login_scheduler = self._shared.limits, self._shared.login_scheduler
        if listener.tls is not None:
            await login_scheduler.wait()
        set_options(peer, limits)
        loop, connection = asyncio.get_running_loop(), partial(Connection, self._shared, view, self._registry)
        if view.is_tls and listener.allows_plaintext:
            async with asyncio.timeout(limits.handshake_s):
                view.is_tls = await starts_with_tls(peer)
        if listener.tls is None or not view.is_tls:
            await loop.connect_accepted_socket(connection, peer)
            return
        listener.tls.reload_if_changed()
        async with asyncio.timeout(limits.handshake_s) as deadline:
            session = await self._tls.run(peer, listener.tls(), partial(self._wait_to_start, view, deadline))
        await login_scheduler.wait()
        await loop.connect_accepted_socket(lambda: TlsTransport(session, connection()), peer)

    async def _wait_to_start(self, view: ConnectionContext, deadline: asyncio.Timeout) -> None:
        """Wait in the listener's login queue, and extend the deadline by that time."""
        started, due = asyncio.Event(), deadline.when()
        if not self._tls_logins[view.listener].admits(view, started.set):
            assert due is not None
            deadline.reschedule(None)
            await started.wait()
            deadline.reschedule(due + view.login_wait_s)

    def _end_handshake(self, peer: socket.socket, view: ConnectionContext, task: "asyncio.Task[None]") -> None:
        self._handshakes.pop(task, None)
        error = ConnectionAbortedError("closed by the broker") if task.cancelled() else task.exception()
        if error is None:
            return
        peer.close()
        view.is_closed = True
        self.release(view)
        if (opened := self._connections.get(view.connection_id)) is not None:
            # If a connection is cancelled while it opens, uvloop closes the socket without calling `connection_lost`.
            opened.connection_lost(None)
        self._shared.meters.connection_refused(view.listener, "handshake")
        if not isinstance(error, OSError):
            raise error
        # A load balancer's health check connects and disconnects at once.
        has_left = isinstance(error, ConnectionResetError) or error.errno == errno.ENOTCONN
        self._failures.log(
            self._shared.monotonic(),
            logging.DEBUG if has_left else logging.INFO,
            peer=f"{view.client_host}:{view.client_port}",
            listener=view.listener,
            reason=str(error) or "timed out",
        )


def _waiting(sock: socket.socket, most: int) -> Iterator[tuple[socket.socket, Any]]:
    """Accept the sockets that are in the backlog now. Errors are ignored: the next `sock_accept` reports a lasting one."""
    with contextlib.suppress(OSError):
        for _ in range(most):
            yield sock.accept()
