"""TLS handshakes beside the event loop: each takes milliseconds of CPU, which connected clients must not wait for."""

import asyncio
import contextlib
import os
import socket
import ssl
import sys
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from automq_broker.network.turns import Turns

_READ_BYTES = 16 * 1024
_NICE = 10
"""A tenth of a CPU that the loop wants all of: some 150 handshakes a second. At idle priority they would starve, and hold
up the loop whenever the thread is put aside with the interpreter lock."""


class TlsSession(NamedTuple):
    """OpenSSL's state of one connection, and the encrypted bytes on their way in and out."""

    tls: ssl.SSLObject
    incoming: ssl.MemoryBIO
    outgoing: ssl.MemoryBIO


class TlsHandshakes:
    """One thread computes, without the GIL; the loop moves the bytes, so a silent peer holds up no other."""

    def __init__(self, turns: Turns) -> None:
        self._turns = turns
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="tls", initializer=_give_way)
        self._turn = asyncio.Lock()

    async def run(self, peer: socket.socket, context: ssl.SSLContext) -> TlsSession:
        """The server's side of one handshake. Raises OSError."""
        loop = asyncio.get_running_loop()
        await self._turns.wait()
        incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        tls = context.wrap_bio(incoming, outgoing, server_side=True)
        while received := await loop.sock_recv(peer, _READ_BYTES):
            incoming.write(received)
            async with self._turn:
                is_done = await loop.run_in_executor(self._thread, _step, tls)
            await self._turns.wait()
            await loop.sock_sendall(peer, outgoing.read())
            if is_done:
                return TlsSession(tls, incoming, outgoing)
        raise ConnectionResetError("closed by the peer")

    async def catch_up(self) -> None:
        """Wait for the steps that are queued now."""
        async with self._turn:
            pass

    def close(self) -> None:
        """End the thread."""
        self._thread.shutdown(cancel_futures=True)


def _give_way() -> None:
    """The thread does not preempt the loop that wakes it, and the loop preempts it. Sandboxes may refuse."""
    if sys.platform == "linux":  # elsewhere these calls are missing, or are for the whole process
        with contextlib.suppress(OSError):
            os.nice(_NICE)
        with contextlib.suppress(OSError):
            os.sched_setscheduler(0, os.SCHED_BATCH, os.sched_param(0))


def _step(tls: ssl.SSLObject) -> bool:
    try:
        tls.do_handshake()
    except ssl.SSLWantReadError:
        return False
    return True


__all__ = ["TlsHandshakes", "TlsSession"]
