"""Runs TLS handshakes off the event loop. Each takes milliseconds of CPU, which must not delay connected clients."""

import asyncio
import contextlib
import socket
import ssl
import time
from collections.abc import Awaitable, Callable
from typing import NamedTuple

from automq_broker.network.limits.login_scheduler import LoginScheduler
from automq_broker.network.tls.handshake_thread import TlsThread

_READ_BYTES = 16 * 1024
_LINGER_S = 0.5
_LINGER_READS = 16
_NICE_SINGLE = 15
"""The nice value of the thread for a single handshake.

Up to about 10, Linux considers the thread owed CPU time after a single request. If the WAL writer then preempts the
loop, the rest of the handshake runs before the loop does. At idle priority, handshakes would starve, and would block
the loop whenever the thread is descheduled while it holds the GIL.
"""

_NICE_CONCURRENT = 10
"""The nice value of the thread for concurrent handshakes.

It gets a tenth of a CPU that the loop wants entirely, which is about 150 handshakes a second. It needs a separate
thread, because a thread may not raise its priority again.
"""


class TlsSession(NamedTuple):
    """OpenSSL's state for one connection, with the buffers for incoming and outgoing encrypted bytes."""

    tls: ssl.SSLObject
    incoming: ssl.MemoryBIO
    outgoing: ssl.MemoryBIO


class TlsHandshakes:
    """Runs the server side of TLS handshakes.

    Threads compute the steps without the GIL. The event loop does the socket I/O, so a silent client blocks no other
    handshake.
    """

    def __init__(self, login_scheduler: LoginScheduler) -> None:
        self._login_scheduler = login_scheduler
        self._single, self._concurrent = TlsThread(_NICE_SINGLE), TlsThread(_NICE_CONCURRENT)
        self._steps: set[asyncio.Future[bool]] = set()

    async def run(
        self, peer: socket.socket, context: ssl.SSLContext, wait_to_start: Callable[[], Awaitable[None]] | None = None
    ) -> TlsSession:
        """Run one handshake and return the established session. Raises OSError.

        `wait_to_start` is awaited once the client has sent its first bytes.
        """
        loop = asyncio.get_running_loop()
        await self._login_scheduler.wait()
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        tls = context.wrap_bio(incoming, outgoing, server_side=True)
        received = await _hello(peer, wait_to_start)
        while received:
            incoming.write(received)
            try:
                is_done = await self._step(tls)
            except ssl.SSLError:
                if outgoing.pending:
                    await _send_alert(peer, outgoing.read())
                raise
            await self._login_scheduler.wait()
            await loop.sock_sendall(peer, outgoing.read())
            if is_done:
                _check_resumed(tls)
                return TlsSession(tls, incoming, outgoing)
            received = await loop.sock_recv(peer, _READ_BYTES)
        raise ConnectionResetError("closed by the peer")

    async def _step(self, tls: ssl.SSLObject) -> bool:
        """Compute one step on a thread, and return whether the handshake is done.

        COST: steps queue at the thread. Behind an asyncio lock, each would wait for iterations of a loop that may be
        busy.
        """
        step = (self._concurrent if self._steps else self._single).step(tls)
        self._steps.add(step)
        try:
            return await step
        finally:
            self._steps.remove(step)

    def is_computing(self) -> bool:
        """Whether any step is running or queued at a thread."""
        return bool(self._steps)

    async def catch_up(self) -> None:
        """Wait for the steps that are queued now."""
        if self._steps:
            await asyncio.wait(self._steps)

    def close(self) -> None:
        """Stop the threads."""
        self._single.close()
        self._concurrent.close()


async def _send_alert(peer: socket.socket, alert: bytes) -> None:
    """Send a TLS alert, and drain the socket briefly.

    The client may still be writing. An immediate close would cause a reset, which the client would see before the
    alert.
    """
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError):  # this includes the timeout: the log should show why the handshake failed
        async with asyncio.timeout(_LINGER_S):
            await loop.sock_sendall(peer, alert)
            peer.shutdown(socket.SHUT_WR)
            for _ in range(_LINGER_READS):
                if not await loop.sock_recv(peer, _READ_BYTES):
                    return


def _check_resumed(tls: ssl.SSLObject) -> None:
    """Reject a resumed session whose client certificate has expired.

    OpenSSL resumes TLS 1.2 sessions without checking their certificate, and Python cannot disable its session cache.
    """
    certificate = tls.getpeercert() if tls.session_reused else None
    if certificate and ssl.cert_time_to_seconds(str(certificate["notAfter"])) < time.time():
        raise ConnectionRefusedError("the certificate of the resumed session has expired")


async def _hello(peer: socket.socket, wait_to_start: Callable[[], Awaitable[None]] | None) -> bytes:
    """Return the client's first bytes, or b"" if the client gave up while it was in the backlog or the login queue.

    A handshake for such a client would make the next client late too.
    """
    received = await asyncio.get_running_loop().sock_recv(peer, _READ_BYTES)
    if received and wait_to_start is not None:
        await wait_to_start()
    try:
        return received if peer.recv(1, socket.MSG_PEEK) else b""
    except BlockingIOError:
        return received
