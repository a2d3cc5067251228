"""Kafka connections on virtual time, from the real client of the console and of links to simulated brokers."""

import asyncio
import itertools
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import Context, ContextVar
from functools import partial
from random import Random

from automq_broker.kernel.errors import AutomqError, CloseConnection
from automq_broker.network.connection.context import ConnectionContext

from sim.environment.process import Gone
from sim.undos.broker import KafkaBroker
from sim.world import Host, World

_DELAY_S = (0.001, 0.02)
_LOST_RESPONSES = 0.01
_OPENED: "ContextVar[list[Socket] | None]" = ContextVar("opened", default=None)


class Sockets:
    """Connects clients to the brokers of all clusters. `lost_responses` is the share that a reset of the connection replaces."""

    def __init__(self, world: World) -> None:
        self.hosts: dict[str, Host] = {}
        self.rng = Random(f"sockets {world.options.seed}")
        self.lost_responses = _LOST_RESPONSES
        self._world = world
        self._ids = itertools.count(1)

    async def connect(
        self, make_protocol: Callable[[], asyncio.BufferedProtocol], host: str, port: int, **_: object
    ) -> tuple[asyncio.Transport, asyncio.BufferedProtocol]:
        """See the event loop's `create_connection`."""
        await asyncio.sleep(self.rng.uniform(*_DELAY_S))
        broker = self.hosts[host].process
        if broker is None or not broker.is_serving or broker.is_dead:
            raise ConnectionRefusedError(f"{host}:{port} refuses the connection")
        view = ConnectionContext(
            connection_id=next(self._ids),
            listener="PLAINTEXT",
            client_host="client",
            client_port=0,
            is_tls=False,
            opened_at=0.0,
        )
        protocol = make_protocol()
        socket = Socket(self, broker, view, protocol)
        protocol.connection_made(socket)
        Context().run(self._world.start, socket.serve())  # a request still arrives after its sender has died
        if (opened := _OPENED.get()) is not None:
            opened.append(socket)
        return socket, protocol


@contextmanager
def recording() -> Iterator[list["Socket"]]:
    """Collect the sockets that this task and its children open."""
    opened: list[Socket] = []
    token = _OPENED.set(opened)
    try:
        yield opened
    finally:
        _OPENED.reset(token)


class Socket(asyncio.Transport):
    """One connection. The broker handles its requests in order, also those that it has got before the client closed it."""

    def __init__(
        self, sockets: Sockets, broker: KafkaBroker, view: ConnectionContext, protocol: asyncio.BufferedProtocol
    ) -> None:
        super().__init__()
        self.is_served = True
        """Whether the broker may still act on a request of this connection."""
        self._sockets = sockets
        self._broker = broker
        self._view = view
        self._protocol = protocol
        self._requests: asyncio.Queue[bytes | None] = asyncio.Queue()

    def write(self, data: bytes) -> None:
        """Send one whole request."""
        self._requests.put_nowait(bytes(data))

    def is_closing(self) -> bool:
        return self._view.is_closed

    def abort(self) -> None:
        self._view.is_closed = True
        self._requests.put_nowait(None)

    async def serve(self) -> None:
        """Pass requests and responses until either side closes the connection."""
        rng = self._sockets.rng
        while (request := await self._requests.get()) is not None:
            await asyncio.sleep(rng.uniform(*_DELAY_S))
            response = await self._response_to(request)
            if response is None or rng.random() < self._sockets.lost_responses:
                break
            self._deliver(memoryview(response))
        self.is_served = False
        self._protocol.connection_lost(None)

    async def _response_to(self, request: bytes) -> bytes | None:
        broker = self._broker
        if not broker.is_serving:
            return None
        try:
            return await broker.call(partial(broker.respond, request, self._view))
        except (Gone, CloseConnection):
            return None
        except AutomqError:
            if broker.is_serving:
                raise
            return None  # a stopping broker has closed its connections

    def _deliver(self, response: memoryview) -> None:
        while response and not self._view.is_closed:
            buffer = self._protocol.get_buffer(-1)
            size = min(len(buffer), len(response))
            buffer[:size] = response[:size]
            self._protocol.buffer_updated(size)
            response = response[size:]
