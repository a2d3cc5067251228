"""A client's connection to a broker's listener. Requests may be pipelined, and responses arrive in their order."""

import asyncio
import ssl
from collections import deque
from collections.abc import Mapping
from typing import Any, Final, NamedTuple, cast

from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.kernel.errors import ClientFault
from automq_broker.wire import codes
from automq_broker.wire.apis.k18_api_versions import ApiVersionsRequest, ApiVersionsResponse
from automq_broker.wire.frames import WireError, decode_response, encode_request, encode_request_in_steps
from automq_broker.wire.index import ALL_APIS
from automq_broker.wire.schema import Message

Address = tuple[str, int]

_KEYS: Final = {api.name: key for key, api in ALL_APIS.items()}
_SMALL_BYTES: Final = 16 << 10
"""The size of the receive buffer. A larger response is read straight into memory of its own."""
_TLS_ALERT: Final = 0x15


class TooLarge(WireError):
    """Raised when a broker's response exceeds the client's size limit."""


class Unsupported(WireError):
    """Raised when the broker serves none of the client's versions of an API."""


class ClientProfile(NamedTuple):
    """A client's id, the lowest and highest version that it uses of each API, and its size limit for responses."""

    client_id: str
    versions: Mapping[str, tuple[int, int]]
    frame_bytes_max: int


class Connection(asyncio.BufferedProtocol):
    """A Kafka protocol connection to one broker. It uses the profile's highest versions unless it has negotiated.

    Its calls raise OSError, EOFError or WireError on failure, after which the caller must close it.
    """

    _transport: asyncio.Transport

    def __init__(self, profile: ClientProfile) -> None:
        self._profile = profile
        self._versions = {api: highest for api, (_, highest) in profile.versions.items()}
        self._correlation_id = 0
        self._waiting: deque[tuple[int, asyncio.Future[memoryview]]] = deque()
        self._small = memoryview(bytearray(_SMALL_BYTES))
        self._buffer = self._small
        self._filled = 0
        self._failure: Exception | None = None

    @classmethod
    async def open(
        cls, address: Address, tls: ssl.SSLContext | None, server_name: str, profile: ClientProfile
    ) -> "Connection":
        """Connect to a broker. With `tls`, its certificate must be valid for `server_name`."""
        _, connection = await asyncio.get_running_loop().create_connection(
            lambda: cls(profile), *address, ssl=tls, server_hostname=server_name if tls else None
        )
        return connection

    @property
    def is_open(self) -> bool:
        """Whether neither side has closed the connection."""
        # A transport is closed some time before it reports that, and uvloop raises RuntimeError for a write to it.
        return self._failure is None and not self._transport.is_closing()

    async def negotiate(self, software: str, software_version: str) -> ApiVersionsResponse:
        """Choose the highest common version of each API, and return the broker's ApiVersions response."""
        request = ApiVersionsRequest(client_software_name=software, client_software_version=software_version)
        key = _KEYS["ApiVersions"]
        for version in (4, 3, 0):
            frame = await self.send(request, version)
            if int.from_bytes(frame[4:6]) != codes.ErrorCode.UNSUPPORTED_VERSION:
                break
        response: ApiVersionsResponse = decode_response(key, version, frame)[1]
        if response.error_code:
            raise WireError(f"ApiVersions failed: {codes.message(response.error_code)}")
        served = {row.api_key: row for row in response.api_keys}
        self._versions = {
            api: min(highest, row.max_version)
            for api, (lowest, highest) in self._profile.versions.items()
            if (row := served.get(_KEYS[api])) and max(lowest, row.min_version) <= min(highest, row.max_version)
        }
        return response

    def serves(self, api: str, version: int = 0) -> bool:
        """Whether the connection uses at least this version of an API."""
        return self._versions.get(api, -1) >= version

    def version_of(self, api: str) -> int:
        """Return the version that the connection uses for an API. Raises Unsupported."""
        if api not in self._versions:
            lowest, highest = self._profile.versions[api]
            raise Unsupported(f"it serves no version of {api} from {lowest} to {highest}")
        return self._versions[api]

    def send(self, request: Message, version: int) -> asyncio.Future[memoryview]:
        """Write a request now, and return a future of the response frame without its length prefix."""
        key, correlation_id = _KEYS[_api_of(request)], self._next_correlation_id()
        return self._write(
            correlation_id, encode_request(key, version, correlation_id, self._profile.client_id, request)
        )

    async def send_request(self, request: Message, priority: Priority = Priority.URGENT) -> Any:
        """Send a request and return the response.

        Large messages are encoded and decoded in slices, so a later request may be sent first; `send` keeps the order.
        The default priority is for links, whose records wait for these responses.
        """
        api, correlation_id = _api_of(request), self._next_correlation_id()
        key, version = _KEYS[api], self.version_of(api)
        encoding = encode_request_in_steps(key, version, correlation_id, self._profile.client_id, request)
        frame = await self._write(correlation_id, await run_sliced(encoding, priority))
        return await response_in_slices(request, version, frame, priority)

    def is_waiting_for(self, response: asyncio.Future[memoryview]) -> bool:
        """Whether the response to a `send` has not arrived yet, even if its future is cancelled."""
        return any(waiter is response for _, waiter in self._waiting)

    def close(self) -> None:
        """Close the connection immediately. Unanswered requests raise EOFError."""
        self._fail(EOFError("the connection was closed"))

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)

    def connection_lost(self, exc: Exception | None) -> None:
        self._fail(exc if isinstance(exc, OSError) else EOFError("the broker closed the connection"))

    def eof_received(self) -> None:
        self.connection_lost(None)

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer[self._filled :]

    def buffer_updated(self, nbytes: int) -> None:
        self._filled += nbytes
        if self._buffer is self._small:
            self._split_frames()
        elif self._filled == len(self._buffer):
            frame, self._buffer, self._filled = self._buffer, self._small, 0
            self._deliver(frame)

    def _next_correlation_id(self) -> int:
        self._correlation_id = (self._correlation_id + 1) & 0x7FFFFFFF
        return self._correlation_id

    def _write(self, correlation_id: int, request: bytes) -> asyncio.Future[memoryview]:
        if not self.is_open:
            raise EOFError("the connection is closed")
        self._transport.write(request)
        frame = asyncio.get_running_loop().create_future()
        self._waiting.append((correlation_id, frame))
        return frame

    def _split_frames(self) -> None:
        """Deliver the whole frames in the receive buffer, and keep the start of the next one."""
        small, start = self._small, 0
        while self._filled - start >= 4 and self._failure is None:
            size, limit = int.from_bytes(small[start : start + 4]), self._profile.frame_bytes_max
            received = small[start + 4 : min(self._filled, start + 4 + size)]
            if size > limit:
                is_tls = small[start] == _TLS_ALERT and self._correlation_id == 1
                too_large = TooLarge(f"the response has {size} bytes, but the limit is {limit}")
                self._fail(WireError("it answers with TLS; check security.protocol") if is_tls else too_large)
            elif len(received) == size:
                self._deliver(memoryview(bytearray(received)))
                start += 4 + size
            elif 4 + size > _SMALL_BYTES:
                self._buffer, self._filled = memoryview(bytearray(size)), len(received)
                self._buffer[: len(received)] = received
                return
            else:
                break
        rest = bytes(small[start : self._filled]) if self._failure is None else b""
        small[: len(rest)], self._filled = rest, len(rest)

    def _deliver(self, frame: memoryview) -> None:
        if not self._waiting or int.from_bytes(frame[:4]) != self._waiting[0][0]:
            self._fail(WireError("it sent a response that matches no request"))
        elif not (waiter := self._waiting.popleft()[1]).done():
            waiter.set_result(frame)

    def _fail(self, failure: Exception) -> None:
        if self._failure is None:
            self._failure = failure
            self._transport.abort()
        while self._waiting:
            if not (waiter := self._waiting.popleft()[1]).done():
                waiter.set_exception(self._failure)


def response_to(request: Message, version: int, frame: memoryview) -> Any:
    """Decode the response to a request. Its records are views of `frame`. Raises WireError."""
    return decode_response(_KEYS[_api_of(request)], version, frame)[1]


async def response_in_slices(request: Message, version: int, frame: memoryview, priority: Priority) -> Any:
    """Like `response_to`, but a large response is decoded in slices."""
    if len(frame) <= _SMALL_BYTES:
        return response_to(request, version, frame)
    return await run_sliced(decode_response(_KEYS[_api_of(request)], version, frame, in_steps=True)[1], priority)


def _api_of(request: Message) -> str:
    return type(request).__name__.removesuffix("Request")


def checked(row: Any) -> Any:
    """Return a response or response entry unchanged.

    Raises ClientFault with the broker's message if it has an error code.
    """
    if row.error_code:
        raise ClientFault(row.error_code, getattr(row, "error_message", None) or codes.message(row.error_code))
    return row


def checked_topic(row: Any, name: str) -> Any:
    """Like `checked`, for a topic entry. Adds the name of a missing topic, which Kafka's message lacks."""
    if row.error_code == codes.ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        raise ClientFault(row.error_code, f'there is no topic "{name}"')
    return checked(row)
