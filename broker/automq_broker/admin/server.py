"""The admin HTTP server of the broker, the relay, the table worker and `automq console`."""

import errno
import logging
import socket
import time
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from aiohttp import web

from automq_broker.admin.http import CONSOLE_PATH, Handler, Request, Response, Routes, problem, text
from automq_broker.admin.tls import AdminTls, Plaintext
from automq_broker.contract import admin
from automq_broker.contract.http_hosts import FOREIGN_HOST, is_foreign_host, is_loopback
from automq_broker.kernel.errors import Refused
from automq_broker.network.config import Limits, Listener
from automq_broker.network.http.connections import Connection, Connections
from automq_broker.network.http.server import BadBody, HttpServer, read_body, send
from automq_broker.network.limits.login_scheduler import LoginScheduler
from automq_broker.network.sockets import listen_on_all

log = logging.getLogger("automq.admin")

_CONNECTIONS_MAX: Final = 64
_BODY_S: Final = 10.0
_RESPONSE_S: Final = 60.0
_HEADERS: Final = {"Cache-Control": "no-store", "X-Content-Type-Options": "nosniff"}


class AdminServer:
    """Passes each request to the handler for its method and path.

    `routes` is the table {(method, path): handler}. A handler that raises causes a 500.

    `console` gets every request below CONSOLE_PATH and checks origins itself. Browsers that request / are redirected
    there.

    On loopback without TLS, the routes refuse a foreign Host, unless `admits` accepts the Authorization header.
    `mapped_names` are the broker's advertised hosts if a container's port mapping may put this port on loopback. The
    routes then refuse other names in the same way.
    """

    def __init__(
        self,
        routes: Routes,
        *,
        host: str,
        port: int,
        tls: AdminTls | None = None,
        console: Handler | None = None,
        admits: Callable[[str], bool] | None = None,
        mapped_names: Collection[str] = (),
    ) -> None:
        self._routes = routes
        self._listener = Listener(
            name="ADMIN",
            host=host,
            port=port,
            tls=tls.context if tls else None,
            allows_plaintext=tls is not None and tls.plaintext is Plaintext.ALL,
            allows_plaintext_on_loopback=tls is not None and tls.plaintext is Plaintext.LOOPBACK,
        )
        self._console = console
        self._admits = admits
        self._mapped_names = mapped_names
        self._checks_host = False
        self._sockets: list[socket.socket] = []
        self._http: HttpServer

    async def start(self) -> int:
        """Start listening and return the port. Raises Refused if the port is in use."""
        listener, limits = self._listener, Limits()
        try:
            self._sockets = listen_on_all(listener, limits.backlog)
        except OSError as error:
            is_taken = error.errno == errno.EADDRINUSE
            reason = "another process uses the port; name another by --admin-port" if is_taken else error.strerror
            raise Refused(
                f"admin.listener: cannot listen on {listener.host or '*'}:{listener.port}: {reason}"
            ) from error
        is_on_loopback = all(is_loopback(each.getsockname()[0]) for each in self._sockets)
        self._checks_host = listener.tls is None and (is_on_loopback or bool(self._mapped_names))
        # No grace period: if idle peers kept probes out, the kubelet would restart a healthy broker.
        connections = Connections(listener, limits, LoginScheduler(time.monotonic), _CONNECTIONS_MAX, grace_s=0)
        self._http = HttpServer(connections, self._handle)
        for each in self._sockets:
            self._http.start(each)
        port: int = self._sockets[0].getsockname()[1]
        return port

    async def stop(self) -> None:
        """Close all connections at once, cutting off responses in progress."""
        await self._http.stop()
        for each in self._sockets:
            each.close()

    async def _handle(self, received: web.BaseRequest, connection: Connection) -> web.StreamResponse:
        if not received.raw_path.isascii():
            raise web.HTTPBadRequest(text="the path and the query must be percent-encoded")
        try:
            body = await read_body(received, connection, bytes_max=admin.BODY_BYTES_MAX, limit_s=_BODY_S)
        except BadBody as error:
            response, is_kept = text(str(error), error.status), False
        else:
            response, is_kept = await self._respond(_request(received, body, connection.host), connection)
        headers = {"Content-Type": response.content_type, **_HEADERS, **response.headers}
        return await send(
            received, connection, response.status, headers, response.body, is_kept=is_kept, limit_s=_RESPONSE_S
        )

    async def _respond(self, request: Request, connection: Connection) -> tuple[Response, bool]:
        """Return the response, and whether the connection stays open afterwards."""
        if (for_browser := self._console_handler(request)) is not None:
            # A browser keeps six connections open, so a few browsers would leave none for probes.
            return await _answer(for_browser, request), False
        if (refusal := self._refuse(request, connection)) is not None:
            return refusal, False
        return await _answer(self._routes[request.method, request.path], request), True

    def _console_handler(self, request: Request) -> Handler | None:
        if self._console is None or request.path.startswith(CONSOLE_PATH):
            return self._console
        # Java's default Accept header also names text/html, but not XHTML.
        is_browser = "application/xhtml+xml" in request.headers.get("accept", "")
        if request.method == "GET" and (f"{request.path}/" == CONSOLE_PATH or (request.path == "/" and is_browser)):
            return lambda _: Response(status=HTTPStatus.FOUND, headers={"Location": f".{CONSOLE_PATH}"})
        return None

    def _refuse(self, request: Request, connection: Connection) -> Response | None:
        """Return an error response, or None if the request may go to its route."""
        is_beside_tls = self._listener.tls is not None and connection.is_plaintext_on_loopback
        if (self._checks_host or is_beside_tls) and self._is_from_foreign_site(request):
            return _error(request, HTTPStatus.FORBIDDEN, FOREIGN_HOST)
        allowed = [method for method, path in self._routes if path == request.path]
        if not allowed:
            return _error(request, HTTPStatus.NOT_FOUND, "there is no such page; GET / lists all")
        if request.method not in allowed:
            methods = ", ".join(allowed)
            return _error(request, HTTPStatus.METHOD_NOT_ALLOWED, f"this page takes {methods} only", {"Allow": methods})
        if request.method != "GET" and "origin" in request.headers:
            # A web page must not be able to change anything here through its visitor's loopback interface.
            return _error(request, HTTPStatus.FORBIDDEN, "requests from web pages are refused")
        return None

    def _is_from_foreign_site(self, request: Request) -> bool:
        own_names = (self._listener.host, *self._mapped_names)
        if not is_foreign_host(request.headers.get("host", ""), own_names):
            return False
        return self._admits is None or not self._admits(request.headers.get("authorization", ""))


def _request(received: web.BaseRequest, body: bytes, peer: str) -> Request:
    # aiohttp decodes invalid UTF-8 to surrogates, which a handler could not encode again.
    headers = {name.decode("latin-1").lower(): value.decode("latin-1") for name, value in received.raw_headers}
    query = dict(received.query.items())
    return Request(method=received.method, path=received.path, query=query, headers=headers, body=body, peer=peer)


async def _answer(handler: Handler, request: Request) -> Response:
    try:
        answer = handler(request)
        return answer if isinstance(answer, Response) else await answer
    except Exception:
        log.exception("admin page failed", extra={"path": request.path})
        return _error(request, HTTPStatus.INTERNAL_SERVER_ERROR, "internal error, see the log")


def _error(request: Request, status: HTTPStatus, detail: str, headers: Mapping[str, str] | None = None) -> Response:
    """Return an error response: problem+json below the API's prefix, and plain text elsewhere."""
    if request.path.startswith(admin.PREFIX):
        return problem(status, detail, headers)
    return replace(text(detail, status), headers=headers or {})
