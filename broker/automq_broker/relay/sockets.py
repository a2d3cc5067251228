"""The local end of a stream: a client's connection to this relay, or this relay's connection to its broker."""

import asyncio
import contextlib
import os
from collections.abc import Callable
from typing import Final, cast

from automq_broker.relay.core.messages import Buffer
from automq_broker.relay.core.model import Stream
from automq_broker.relay.core.switch import READ_BYTES_MAX, Switch

_SCRATCH: Final = memoryview(bytearray(READ_BYTES_MAX))
"""The buffer for all reads. Each read is copied out before the next one starts."""


class StreamSocket(asyncio.BufferedProtocol):
    """Passes a TCP connection's events to the switch. It implements `core.model.Socket`, also before it is connected.

    For a client's connection, `on_connected` gets the socket and the client's address, and sets `stream` or closes it.
    """

    def __init__(self, switch: Switch, on_connected: "Callable[[StreamSocket, str, int], None] | None" = None) -> None:
        self._switch = switch
        self._on_connected = on_connected
        self._transport: asyncio.Transport | None = None
        self._descriptor = -1
        self._waiting: list[Buffer] = []
        self._waiting_bytes = 0
        self._is_closed = False
        self.stream: Stream | None = None

    def write(self, data: Buffer) -> None:
        """See Socket.write."""
        if self._transport is None:
            self._waiting.append(bytes(data))
            self._waiting_bytes += len(data)
        elif not self._transport.is_closing():
            # COST: the transport keeps what it is given, so writing first saves the copy of all that the kernel accepts.
            written = 0
            if not self._transport.get_write_buffer_size():
                with contextlib.suppress(OSError):  # the transport's own write waits, or reports the error
                    written = os.write(self._descriptor, data)
            if written < len(data):
                self._transport.write(bytes(data[written:]))

    def unsent_bytes(self) -> int:
        """See Socket.unsent_bytes."""
        return self._waiting_bytes if self._transport is None else self._transport.get_write_buffer_size()

    def set_reading(self, is_reading: bool) -> None:
        """See Socket.set_reading."""
        if self._transport is not None and not self._transport.is_closing():
            (self._transport.resume_reading if is_reading else self._transport.pause_reading)()

    def close(self) -> None:
        """See Socket.close. The kernel still sends the bytes that it has accepted."""
        self._is_closed = True
        self._waiting.clear()
        if self._transport is not None:
            self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """See asyncio.BufferedProtocol."""
        self._transport = cast(asyncio.Transport, transport)
        peer = transport.get_extra_info("peername")
        if self._is_closed or peer is None:
            self._transport.abort()
            return
        self._descriptor = transport.get_extra_info("socket").fileno()
        if self._on_connected is not None:
            self._on_connected(self, peer[0].removeprefix("::ffff:"), peer[1])
        elif self._waiting:
            self._transport.writelines(self._waiting)
            self._waiting = []

    def get_buffer(self, sizehint: int) -> memoryview:
        """See asyncio.BufferedProtocol."""
        return _SCRATCH if self.stream is None else _SCRATCH[: self._switch.read_size(self.stream)]

    def buffer_updated(self, nbytes: int) -> None:
        """See asyncio.BufferedProtocol."""
        if self.stream is not None and nbytes:
            self._switch.read(self.stream, bytes(_SCRATCH[:nbytes]))

    def eof_received(self) -> None:
        """End the stream. Like the broker, the relay sends nothing more to a client that has stopped sending."""
        self.connection_lost(None)

    def connection_lost(self, error: Exception | None) -> None:
        """See asyncio.BufferedProtocol."""
        if self.stream is not None:
            self._switch.end(self.stream)
