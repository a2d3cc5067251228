"""The client for the inter-broker listener: request frames over TCP, after mutual authentication.

A listener responds to one connection's requests in order. So each API has its own connection, and a long poll at the
controller cannot delay a heartbeat. Connections are opened on first use and kept.
"""

import asyncio
import contextlib
import secrets
import ssl
from collections.abc import Awaitable, Callable, Sequence
from itertools import islice
from random import Random
from typing import Any, NamedTuple

from automq_broker.cluster.authentication import NONCE_BYTES, Handshake, Secret, is_same
from automq_broker.concurrency.backoff import Backoff
from automq_broker.kafka_client.connection import ClientProfile, Connection, response_to
from automq_broker.ports import PeerDenied, PeerUnavailable
from automq_broker.wire.apis.k20000_node_hello import NodeHelloRequest
from automq_broker.wire.apis.k20001_node_proof import NodeProofRequest
from automq_broker.wire.frames import WireError
from automq_broker.wire.schema import Message

_PROFILE = ClientProfile(client_id="broker", versions={}, frame_bytes_max=100 << 20)
_VERSION = 0
"""The only version of each inter-broker API, so nothing is negotiated."""
_IN_FLIGHT_MAX = 16
_LANES_MAX = 64
"""Maximum connections kept between calls. The markers of one transaction may go to more brokers at once."""
_CONNECT_TIMEOUT_S = 3.0
_PAUSE_FIRST_S = 0.1
_PAUSE_MAX_S = 1.0


class _Peer(NamedTuple):
    """A connection to another broker, and the node id with which that broker authenticated."""

    connection: Connection
    node_id: int


class WirePeers:
    """Sends requests to other brokers over TCP.

    It implements `ports.Peers`.

    `cluster_id` is called for each new connection. `tls` returns the TLS context if the listener uses TLS. With
    `allows_plaintext`, a peer that closes the connection during the TLS handshake is called in plaintext.
    """

    def __init__(
        self,
        *,
        node_id: int,
        cluster_id: Callable[[], str],
        shared_secrets: Callable[[], Sequence[Secret]],
        rng: Random,
        tls: Callable[[], ssl.SSLContext] | None = None,
        allows_plaintext: bool = False,
    ) -> None:
        self._node_id = node_id
        self._cluster_id = cluster_id
        self._secrets = shared_secrets
        self._rng = rng
        self._tls = tls
        self._allows_plaintext = allows_plaintext
        self._lanes: dict[tuple[str, type[Message]], _Lane] = {}
        self._is_closed = False

    async def call(self, endpoint: str, request: Message, timeout_s: float) -> Any:
        """See Peers.call."""
        lane = self._lane(endpoint, type(request))
        lane.calls += 1
        try:
            async with asyncio.timeout(timeout_s), lane.slots:
                return await _request(endpoint, await lane.connected(), request)
        except TimeoutError:
            raise PeerUnavailable(f"{endpoint} did not answer within {timeout_s:.1f} s") from None
        finally:
            lane.calls -= 1
            self._close_surplus()

    async def node_at(self, endpoint: str) -> int | None:
        """Return the id of the broker at `endpoint` if it authenticates as a member of this cluster, else None."""
        try:
            peer = await self._open(endpoint)
        except (PeerUnavailable, PeerDenied):
            return None
        peer.connection.close()
        return peer.node_id

    def hang_up(self, endpoint: str) -> None:
        """Close the idle connections to `endpoint`. The next call reconnects."""
        for (called, _), lane in self._lanes.items():
            if called == endpoint and not lane.calls:
                lane.close()

    async def close(self) -> None:
        """See Peers.close."""
        self._is_closed = True
        for lane in self._lanes.values():
            lane.close()
        self._lanes.clear()

    def _lane(self, endpoint: str, api: type[Message]) -> "_Lane":
        if self._is_closed:
            raise PeerUnavailable("this broker is shutting down")
        lane = self._lanes.pop((endpoint, api), None) or _Lane(endpoint, self._open, self._rng)
        self._lanes[endpoint, api] = lane
        return lane

    def _close_surplus(self) -> None:
        """Close the least recently used idle connections. A busy one would lose its response, or reconnect and leak."""
        idle = (name for name, lane in self._lanes.items() if not lane.calls)
        for name in list(islice(idle, max(0, len(self._lanes) - _LANES_MAX))):
            self._lanes.pop(name).close()

    async def _open(self, endpoint: str) -> _Peer:
        """Open a mutually authenticated connection. A connection allows one proof, so each secret is tried on a new one."""
        *newer, oldest = self._secrets()
        for secret in newer:
            with contextlib.suppress(PeerDenied):
                return await self._open_with(endpoint, secret)
        return await self._open_with(endpoint, oldest)

    async def _open_with(self, endpoint: str, secret: Secret) -> _Peer:
        try:
            async with asyncio.timeout(_CONNECT_TIMEOUT_S):
                try:
                    connection = await _connect(endpoint, self._tls() if self._tls else None)
                except ConnectionResetError:
                    if self._tls is None or not self._allows_plaintext:
                        raise
                    connection = await _connect(endpoint, None)
                try:
                    return _Peer(connection, await self._prove(endpoint, connection, secret))
                except BaseException:
                    connection.close()
                    raise
        except (OSError, TimeoutError) as error:
            raise PeerUnavailable(f"{endpoint} cannot be reached: {error or 'timed out'}") from error

    async def _prove(self, endpoint: str, connection: Connection, secret: Secret) -> int:
        """Run the handshake and return the other broker's node id."""
        nonce, cluster_id = secrets.token_bytes(NONCE_BYTES), self._cluster_id()
        hello = NodeHelloRequest(cluster_id=cluster_id, node_id=self._node_id, nonce=nonce)
        response = await _request(endpoint, connection, hello)
        _check(endpoint, response)
        greeting = Handshake(
            cluster_id=cluster_id,
            caller_id=self._node_id,
            called_id=response.node_id,
            caller_nonce=nonce,
            called_nonce=bytes(response.nonce),
        )
        response = await _request(endpoint, connection, NodeProofRequest(proof=secret.caller_proof(greeting)))
        _check(endpoint, response)
        if not is_same(bytes(response.proof), secret.called_proof(greeting)):
            raise PeerDenied(f"the broker at {endpoint} does not know this cluster's inter-broker secret")
        return greeting.called_id


async def _connect(endpoint: str, tls: ssl.SSLContext | None) -> Connection:
    host, _, port = endpoint.rpartition(":")
    return await Connection.open((host.strip("[]"), int(port)), tls, host.strip("[]"), _PROFILE)


async def _request(endpoint: str, connection: Connection, request: Message) -> Any:
    """Send a request and return its response. If this raises PeerUnavailable, the request's outcome is unknown."""
    if not connection.is_open:
        raise PeerUnavailable(f"{endpoint} has closed the connection")
    response = connection.send(request, _VERSION)
    try:
        return response_to(request, _VERSION, await response)
    except asyncio.CancelledError:
        if connection.is_waiting_for(response):  # a late response would delay the following ones
            connection.close()
        raise
    except (OSError, EOFError, WireError) as error:
        connection.close()
        raise PeerUnavailable(f"the request to {endpoint} failed: {error}") from error


def _check(endpoint: str, response: Any) -> None:
    if response.error_code:
        raise PeerDenied(f"the broker at {endpoint} refuses this one: {response.error_message}")


class _Lane:
    """Keeps a connection to another broker open for the requests of one API, and reconnects with backoff."""

    def __init__(self, endpoint: str, open_: Callable[[str], Awaitable[_Peer]], rng: Random) -> None:
        self.slots = asyncio.Semaphore(_IN_FLIGHT_MAX)
        self.calls = 0
        """Calls that are in flight or waiting for a slot."""
        self._endpoint = endpoint
        self._open = open_
        self._connection: Connection | None = None
        self._opening = asyncio.Lock()
        self._backoff = Backoff(_PAUSE_FIRST_S, _PAUSE_MAX_S, rng)
        self._not_before = 0.0

    async def connected(self) -> Connection:
        """Return the open connection. One caller opens it for all."""
        async with self._opening:
            if self._connection is not None and self._connection.is_open:
                return self._connection
            loop = asyncio.get_running_loop()
            if loop.time() < self._not_before:
                raise PeerUnavailable(f"{self._endpoint} could not be reached a moment ago")
            self._not_before = loop.time() + self._backoff.next_s()
            self._connection = (await self._open(self._endpoint)).connection
            self._backoff.reset()
            self._not_before = 0.0
            return self._connection

    def close(self) -> None:
        """Close the connection and fail its pending requests."""
        if self._connection is not None:
            self._connection.close()
