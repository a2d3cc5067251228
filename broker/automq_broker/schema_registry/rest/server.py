"""The registry's HTTP server: authentication, content types, and the memory of the requests in progress."""

import socket
from collections.abc import Awaitable, Callable, Collection
from http import HTTPStatus
from typing import Final

from aiohttp import hdrs, web

from automq_broker.contract.http_hosts import FOREIGN_HOST, is_foreign_host, is_loopback
from automq_broker.network.config import Limits, Listener
from automq_broker.network.http.connections import Connection, Connections
from automq_broker.network.http.server import BadBody, HttpServer, read_body, send
from automq_broker.network.limits.login_queue import LOGIN_S
from automq_broker.network.limits.login_scheduler import LoginScheduler
from automq_broker.schema_registry.rest.logins import HttpLogins
from automq_broker.schema_registry.rest.messages import Caller, HttpError, Request, Response

BODY_BYTES_MAX: Final = 3 << 20
"""A schema of the maximum size fits even if JSON escapes triple it."""
MEMORY_BYTES_MAX: Final = 64 << 20
"""The limit for the bodies of all requests and responses in progress."""
_REQUEST_BYTES: Final = 16 << 10
"""The memory that each request is charged in advance. It includes a small response."""
_TRANSFER_S: Final = 30.0

_MEDIA_TYPES: Final = (
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
)
_UNTYPED: Final = "application/octet-stream"


class _Memory:
    """Counts the bytes that one request holds towards the server's limit."""

    def __init__(self, server: "RestServer") -> None:
        self._server = server
        self._size = 0

    def reserve(self, size: int) -> None:
        """Raises HttpError if the bytes do not fit."""
        if self._server.held_bytes + size > MEMORY_BYTES_MAX:
            raise HttpError(HTTPStatus.TOO_MANY_REQUESTS, "Too many requests are in progress")
        self._server.held_bytes += size
        self._size += size

    def release(self) -> None:
        """Give back all reserved bytes."""
        self._server.held_bytes -= self._size


class RestServer:
    """Serves the REST API with the TLS and the authentication of a client listener.

    `logins` is None for a listener without SASL, where the connection's certificate decides the principal.
    """

    def __init__(
        self,
        listener: Listener,
        limits: Limits,
        connections_max: int,
        scheduler: LoginScheduler,
        logins: HttpLogins | None,
        answer: Callable[[Request], Awaitable[Response]],
    ) -> None:
        self.held_bytes = 0
        self._logins = logins
        self._checks_host = logins is None and listener.tls is None
        self._is_on_loopback = False
        self._own_names: Collection[str] = ()
        self._answer = answer
        connections = Connections(listener, limits, scheduler, connections_max, grace_s=LOGIN_S)
        self._http = HttpServer(connections, self._handle)

    def start(self, sock: socket.socket, own_names: Collection[str]) -> None:
        """Accept connections on a listening socket. `own_names` are the configured host names of the registry."""
        self._is_on_loopback, self._own_names = is_loopback(sock.getsockname()[0]), own_names
        self._http.start(sock)

    async def stop(self, grace_s: float) -> None:
        """Stop accepting, give the requests in progress `grace_s` to end, and close all connections."""
        await self._http.stop(grace_s)

    async def _handle(self, request: web.BaseRequest, connection: Connection) -> web.StreamResponse:
        memory = _Memory(self)
        media_type = _accepted_type(request.headers.get(hdrs.ACCEPT, ""))
        try:
            try:
                response = await self._respond(request, connection, memory, is_acceptable=media_type is not None)
            except HttpError as error:
                response = error.response
            return await _send(request, connection, response, media_type or _MEDIA_TYPES[0])
        finally:
            memory.release()

    async def _respond(
        self, request: web.BaseRequest, connection: Connection, memory: _Memory, *, is_acceptable: bool
    ) -> Response:
        if self._is_from_foreign_site(request):
            raise HttpError(HTTPStatus.FORBIDDEN, f"Forbidden: {FOREIGN_HOST}")
        principal = connection.principal
        if self._logins is not None:
            principal = await self._logins.principal(request.headers.get(hdrs.AUTHORIZATION, ""), connection.host)
        assert principal is not None
        connection.is_authenticated = True
        if not is_acceptable:
            raise HttpError(HTTPStatus.NOT_ACCEPTABLE, f"Accept must allow one of {', '.join(_MEDIA_TYPES)}")
        if not (target := request.rel_url.raw_path_qs).isascii():
            raise HttpError(HTTPStatus.BAD_REQUEST, "The path and the query must be percent-encoded")
        memory.reserve(_REQUEST_BYTES)
        body = await _read_body(request, connection, memory) if request.method in ("POST", "PUT") else b""
        method = "GET" if request.method == "HEAD" else request.method
        caller = Caller(principal, connection.host)
        response = await self._answer(Request(method=method, target=target, caller=caller, body=body))
        memory.reserve(max(0, len(response.body) - _REQUEST_BYTES - len(body)))
        return response

    def _is_from_foreign_site(self, request: web.BaseRequest) -> bool:
        """Whether the request may come from a web page whose name resolves to a registry without a login.

        On other addresses than loopback, clients use names that the broker does not know. A container's port mapping
        can still put such a port on loopback, so requests with Origin, which browsers add to every change, are checked.
        """
        is_checked = self._checks_host and (self._is_on_loopback or hdrs.ORIGIN in request.headers)
        return is_checked and is_foreign_host(request.headers.get(hdrs.HOST, ""), self._own_names)


def _accepted_type(accept: str) -> str | None:
    """Return the response's media type, or None if the client accepts none of ours."""
    ranges = {each.partition(";")[0].strip().lower() for each in accept.split(",")}
    fallback = _MEDIA_TYPES[0] if ranges & {"", "*/*", "application/*"} else None
    return next((each for each in _MEDIA_TYPES if each in ranges), fallback)


async def _read_body(request: web.BaseRequest, connection: Connection, memory: _Memory) -> bytes:
    # Any web page can make a browser post a form or an untyped body, also to a registry on loopback without a login.
    is_untyped = request.content_type == _UNTYPED and hdrs.ORIGIN not in request.headers
    if request.content_type not in _MEDIA_TYPES and not is_untyped:
        raise HttpError(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, f"Content-Type must be one of {', '.join(_MEDIA_TYPES)}")
    if request.headers.get(hdrs.CONTENT_ENCODING, "identity").lower() != "identity":
        raise HttpError(HTTPStatus.UNSUPPORTED_MEDIA_TYPE, "The body must not be compressed")
    try:
        return await read_body(
            request, connection, bytes_max=BODY_BYTES_MAX, limit_s=_TRANSFER_S, reserve=memory.reserve
        )
    except BadBody as error:
        raise HttpError(error.status, str(error)) from None


async def _send(
    request: web.BaseRequest, connection: Connection, response: Response, media_type: str
) -> web.StreamResponse:
    headers = {"Content-Type": media_type}
    if response.status == HTTPStatus.UNAUTHORIZED:
        headers["WWW-Authenticate"] = 'Basic realm="schema registry", charset="UTF-8"'
    is_kept = connection.is_authenticated
    return await send(
        request, connection, response.status, headers, response.body, is_kept=is_kept, limit_s=_TRANSFER_S
    )
