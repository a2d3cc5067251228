"""An aiohttp server that limits the size and time of each request and response."""

import asyncio
import contextlib
import logging
import socket
from collections.abc import Awaitable, Callable, Mapping
from http import HTTPStatus
from typing import Final

from aiohttp import hdrs, web
from aiohttp.http import HttpProcessingError

from automq_broker.kernel.errors import AutomqError
from automq_broker.network.http.connections import Connection, Connections

_READ_BYTES: Final = 16 << 10
_WRITE_BYTES: Final = 256 << 10
_LINE_BYTES_MAX: Final = 16 << 10
"""A header with a token of many claims exceeds aiohttp's default of 8 KiB."""

Handler = Callable[[web.BaseRequest, Connection], Awaitable[web.StreamResponse]]
"""Answers a request: it calls `read_body` if it needs the body, and returns the result of `send`."""


def _is_server_fault(record: logging.LogRecord) -> bool:
    """Filter out aiohttp's reports of malformed requests. Anybody can cause them, and they may quote a password."""
    return not (record.exc_info and isinstance(record.exc_info[1], HttpProcessingError | web.RequestPayloadError))


log = logging.getLogger("automq.front.aiohttp")
log.addFilter(_is_server_fault)


class BadBody(AutomqError):
    """Raised if a request's body is too large, late or incomplete. `status` is the status to answer with."""

    def __init__(self, status: HTTPStatus, message: str) -> None:
        super().__init__(message)
        self.status = status


class HttpServer:
    """Passes the requests that arrive on `connections` to `handler`."""

    def __init__(self, connections: Connections, handler: Handler) -> None:
        self._connections = connections
        self._handler = handler
        self._accepting: list[asyncio.Task[None]] = []
        self._http = web.Server(
            self._handle,
            logger=log,
            access_log=None,
            max_line_size=_LINE_BYTES_MAX,
            max_field_size=_LINE_BYTES_MAX,
            read_bufsize=_READ_BYTES,
            auto_decompress=False,
        )

    def start(self, sock: socket.socket) -> None:
        """Accept connections on a listening socket, which the caller closes after `stop`."""
        self._accepting.append(asyncio.create_task(self._connections.accept(sock, self._http), name="accept HTTP"))

    async def stop(self, grace_s: float = 0) -> None:
        """Stop accepting, give the requests in progress `grace_s` to end, and close all connections."""
        for task in self._accepting:
            task.cancel()
        await asyncio.gather(*self._accepting, return_exceptions=True)
        self._http.pre_shutdown()
        await self._http.shutdown(max(grace_s / 2, 0.001))  # aiohttp waits twice, and without a limit for 0
        await self._connections.close()

    async def _handle(self, request: web.BaseRequest) -> web.StreamResponse:
        connection = self._connections.by_http.get(request.protocol)
        if connection is None:  # it was closed while this request waited behind another
            return web.Response(status=HTTPStatus.SERVICE_UNAVAILABLE)
        with connection.serving(request.content):
            return await self._handler(request, connection)


async def read_body(
    request: web.BaseRequest,
    connection: Connection,
    *,
    bytes_max: int,
    limit_s: float,
    reserve: Callable[[int], None] = lambda _: None,
) -> bytes:
    """Return the request's body, and call `reserve` with the size of each piece of it. Raises BadBody."""
    body = bytearray()
    _check_size(request.content_length or 0, bytes_max)
    connection.wait_for_peer()
    try:
        async with asyncio.timeout(limit_s):
            if request.headers.get(hdrs.EXPECT, "").lower() == "100-continue" and request.transport is not None:
                request.transport.write(b"HTTP/1.1 100 Continue\r\n\r\n")
            while chunk := await request.content.readany():
                _check_size(len(body) + len(chunk), bytes_max)
                reserve(len(chunk))
                body += chunk
    except TimeoutError:
        raise BadBody(HTTPStatus.REQUEST_TIMEOUT, f"The body did not arrive within {limit_s:.0f} s") from None
    except (OSError, HttpProcessingError, web.RequestPayloadError):
        raise BadBody(HTTPStatus.BAD_REQUEST, "The body is incomplete") from None
    connection.stop_waiting()
    return bytes(body)


def _check_size(size: int, bytes_max: int) -> None:
    if size > bytes_max:
        raise BadBody(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, f"The body has more than {bytes_max} bytes")


async def send(
    request: web.BaseRequest,
    connection: Connection,
    status: int,
    headers: Mapping[str, str],
    body: bytes,
    *,
    is_kept: bool,
    limit_s: float,
) -> web.StreamResponse:
    """Write a response in pieces, so that TLS encrypts little at a time, and close the connection unless `is_kept`.

    A client that has not read the response after `limit_s` is disconnected.
    """
    response = web.StreamResponse(status=status, headers={**headers, hdrs.SERVER: "automq"})
    response.content_length = len(body)
    if not is_kept:
        response.force_close()
    rest = memoryview(b"" if request.method == "HEAD" else body)
    connection.wait_for_peer(limit_s)
    with contextlib.suppress(ConnectionError):
        await response.prepare(request)
        while len(rest) > _WRITE_BYTES:
            await response.write(rest[:_WRITE_BYTES])
            rest = rest[_WRITE_BYTES:]
            await asyncio.sleep(0)
        await response.write_eof(bytes(rest))
    return response
