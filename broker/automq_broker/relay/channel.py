"""An authenticated connection that carries relay messages and closes when the other end falls silent."""

import asyncio
import logging
import socket
from collections.abc import Callable
from random import Random
from typing import Final, cast

from automq_broker.concurrency.backoff import Backoff
from automq_broker.relay import handshake
from automq_broker.relay.core.messages import Decoder, Heartbeat, Message, ProtocolError, encode

log = logging.getLogger("automq.relay")

_HEARTBEAT_S: Final = 1.0
_SILENT_HEARTBEATS_MAX: Final = 5
"""Heartbeats are counted instead of seconds, so that a process that was itself paused does not blame the other end."""

_REDIAL_FIRST_S: Final = 0.1
_REDIAL_S_MAX: Final = 2.0


class Channel(asyncio.Protocol):
    """One end of a connection between two relays, or between a broker and a relay. It implements `core.model.Wire`.

    Subclasses override `opened`, `received` and `lost`.
    """

    def __init__(self) -> None:
        self._transport: asyncio.Transport
        self._timer: asyncio.TimerHandle
        self._decoder = Decoder()
        self._silent_heartbeats = 0
        self.closed = asyncio.Event()
        self.reason = "closed by the other side"
        self.sent_bytes = 0

    def opened(self) -> None:
        """Handle the start of the connection."""

    def received(self, message: Message) -> None:
        """Handle a message."""

    def lost(self) -> None:
        """Handle the end of the connection."""

    async def attach(self, sock: socket.socket) -> None:
        """Start to use an authenticated socket."""
        await asyncio.get_running_loop().connect_accepted_socket(lambda: self, sock)

    def send(self, message: Message) -> None:
        """Send a message, unless the connection is closing."""
        if not self._transport.is_closing():
            segments = encode(message)
            self.sent_bytes += sum(map(len, segments))
            self._transport.writelines(segments)

    def unsent_bytes(self) -> int:
        """Return the size of the send buffer."""
        return 0 if self.closed.is_set() else self._transport.get_write_buffer_size()

    def abort(self, reason: str) -> None:
        """Close at once."""
        self.reason = reason
        self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio.Protocol."""
        self._transport = cast(asyncio.Transport, transport)
        self._timer = asyncio.get_running_loop().call_later(_HEARTBEAT_S, self._beat)
        self.opened()

    def data_received(self, data: bytes) -> None:
        """See asyncio.Protocol."""
        self._silent_heartbeats = 0
        try:
            for message in self._decoder.feed(data):
                self.received(message)
        except ProtocolError as error:
            self.abort(str(error))

    def eof_received(self) -> None:
        """Close without waiting for the send buffer, which the other end may never read."""
        self._transport.abort()

    def connection_lost(self, error: Exception | None) -> None:
        """See asyncio.Protocol."""
        self._timer.cancel()
        if error is not None:
            self.reason = str(error)
        self.closed.set()
        self.lost()

    def _beat(self) -> None:
        self._silent_heartbeats += 1
        if self._silent_heartbeats > _SILENT_HEARTBEATS_MAX:
            self.abort(f"silent for {_SILENT_HEARTBEATS_MAX * _HEARTBEAT_S:g} s")
            return
        self.send(Heartbeat())
        self._timer = asyncio.get_running_loop().call_later(_HEARTBEAT_S, self._beat)


async def keep_connected(
    host: str, port: int, claim: handshake.Claim, shared: handshake.Secrets, make: Callable[[], Channel]
) -> None:
    """Keep a channel to a relay open until cancelled. A failure is logged when its reason changes."""
    backoff, logged = Backoff(_REDIAL_FIRST_S, _REDIAL_S_MAX, Random()), ""
    while True:
        try:
            sock = await handshake.call(host, port, claim, shared)
            channel = make()
            await channel.attach(sock)
        except OSError as error:
            reason = str(error) or "timed out"
        else:
            backoff.reset()
            logged = ""
            try:
                await channel.closed.wait()
            except asyncio.CancelledError:
                channel.abort("no longer needed")
                raise
            reason = channel.reason
        if reason != logged:
            logged = reason
            log.warning("a relay is not reachable", extra={"relay": claim.called_id, "host": host, "reason": reason})
        await backoff.wait()
