"""Accepts the connections of an admin listener that uses TLS but allows plaintext for some of them, on the same port."""

import asyncio
import contextlib
import os
import socket
import ssl
from collections.abc import Callable
from dataclasses import dataclass
from enum import Enum, auto
from functools import partial

from automq_broker.concurrency.first_byte import starts_with_tls
from automq_broker.contract.http_hosts import is_loopback

_HANDSHAKE_S = 10.0
_HANDSHAKES_MAX = 64
_RETRY_S = 0.1


class Plaintext(Enum):
    """The connections on which an admin listener with TLS also accepts plaintext."""

    NONE = auto()
    LOOPBACK = auto()
    """Those to a loopback address, such as a port-forward's. A service mesh's sidecar connects to the pod's address."""
    ALL = auto()


@dataclass(frozen=True, slots=True)
class AdminTls:
    """The TLS context of an admin listener, and the connections that need not use it."""

    context: ssl.SSLContext
    plaintext: Plaintext = Plaintext.NONE


def is_plaintext_on_loopback(transport: asyncio.BaseTransport) -> bool:
    """Whether a connection has no TLS and goes to a loopback address. A web page can make a browser open such a one."""
    address = transport.get_extra_info("sockname") or ("",)
    return transport.get_extra_info("ssl_object") is None and is_loopback(address[0])


class TlsAcceptor:
    """Accepts connections on the sockets of a server that is bound but not serving, and gives each a new `protocol`.

    Raises OSError if it cannot listen.
    """

    def __init__(self, server: asyncio.Server, protocol: Callable[[], asyncio.BaseProtocol], tls: AdminTls) -> None:
        self._protocol = protocol
        self._tls = tls
        self._handshakes: dict[asyncio.Task[None], None] = {}
        """The connections that have no protocol yet, oldest first."""
        self._sockets = [socket.socket(fileno=os.dup(each.fileno())) for each in server.sockets]
        for each in self._sockets:
            each.setblocking(False)
            each.listen()
        self._accepting = [asyncio.create_task(self._accept(each), name="admin listener") for each in self._sockets]

    async def stop(self) -> None:
        """Stop accepting, and close the connections that have no protocol yet."""
        tasks = [*self._accepting, *self._handshakes]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        for each in self._sockets:
            each.close()

    async def _accept(self, listening: socket.socket) -> None:
        while True:
            try:
                peer, _ = await asyncio.get_running_loop().sock_accept(listening)
            except OSError:  # the peer has left, or no file descriptor is free
                await asyncio.sleep(_RETRY_S)
                continue
            if len(self._handshakes) >= _HANDSHAKES_MAX:
                # Silent peers must not keep probes out.
                oldest = next(iter(self._handshakes))
                del self._handshakes[oldest]
                oldest.cancel()
            task = asyncio.create_task(self._open(peer), name="admin handshake")
            self._handshakes[task] = None
            task.add_done_callback(partial(self._end_handshake, peer))
            await asyncio.sleep(0)  # `sock_accept` does not yield while the backlog has connections

    async def _open(self, peer: socket.socket) -> None:
        with contextlib.suppress(OSError):  # this includes TLS errors and the timeout
            async with asyncio.timeout(_HANDSHAKE_S):
                uses_tls = not self._allows_plaintext(peer) or await starts_with_tls(peer)
                context = self._tls.context if uses_tls else None
                # The transport closes its socket, also after a failed handshake.
                owned = socket.socket(fileno=peer.detach())
                await asyncio.get_running_loop().connect_accepted_socket(self._protocol, owned, ssl=context)

    def _allows_plaintext(self, peer: socket.socket) -> bool:
        allowed = self._tls.plaintext
        return allowed is Plaintext.ALL or (allowed is Plaintext.LOOPBACK and is_loopback(peer.getsockname()[0]))

    def _end_handshake(self, peer: socket.socket, task: "asyncio.Task[None]") -> None:
        self._handshakes.pop(task, None)
        peer.close()
