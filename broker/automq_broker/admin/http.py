"""A minimal HTTP/1.1 server for probes, Prometheus and curl: GET and POST, small requests, keep-alive.

Other requests get an error status. Request size, request time and the number of connections are limited. Source: RFC
9112.
"""

import asyncio
import errno
import json
import logging
import re
import socket
from collections.abc import Awaitable, Callable, Collection, Mapping
from dataclasses import dataclass, field, replace
from http import HTTPStatus
from itertools import islice
from typing import Any
from urllib.parse import parse_qsl, unquote, urlsplit

from pydantic import ValidationError

from automq_broker.admin.tls_acceptor import AdminTls, TlsAcceptor, is_plaintext_on_loopback
from automq_broker.contract import admin
from automq_broker.contract.http_hosts import FOREIGN_HOST, is_foreign_host, is_loopback
from automq_broker.kernel.errors import AutomqError, Refused
from automq_broker.kernel.steps import Steps

log = logging.getLogger("automq.admin")

CONSOLE_PATH = "/console/"

_HEAD_BYTES_MAX = 16 * 1024
_REQUEST_S = 10.0
_IDLE_S = 60.0
_CONNECTIONS_MAX = 64
_JSON_TOKENS_PER_STEP = 200
_TOKEN = re.compile(r"[!#$%&'*+.^_`|~0-9A-Za-z-]+")


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """The method, path, query, headers and body of a request to the admin HTTP server.

    Header names are in lower case; `path` is decoded and has no query.
    """

    method: str
    path: str
    query: Mapping[str, str]
    headers: Mapping[str, str]
    body: bytes = b""
    peer: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Response:
    """The status, headers and body of a response from the admin HTTP server.

    The Content-Length and Connection headers are added when it is written.
    """

    status: int = 200
    body: bytes = b""
    content_type: str = "text/plain; charset=utf-8"
    headers: Mapping[str, str] = field(default_factory=dict)


def text(message: str, status: int = 200) -> Response:
    """Return a one-line plain text response."""
    return Response(status=status, body=message.encode() + b"\n")


def json_response(value: Any) -> Steps[Response]:
    """Return a JSON response, indented because people read it too. The value must not change until the last step."""
    tokens, body = json.JSONEncoder(indent=2, default=str).iterencode(value), bytearray()
    while some := "".join(islice(tokens, _JSON_TOKENS_PER_STEP)):
        body += some.encode()
        yield _JSON_TOKENS_PER_STEP
    return Response(body=bytes(body) + b"\n", content_type="application/json")


def problem(status: HTTPStatus, detail: str, headers: Mapping[str, str] | None = None, *, code: str = "") -> Response:
    """Return an error response in the format of RFC 9457. `contract.admin.refusals` has the codes."""
    body = admin.Problem(title=status.phrase, status=int(status), detail=detail, code=code)
    return Response(
        status=status,
        body=body.model_dump_json(indent=2).encode() + b"\n",
        content_type=admin.PROBLEM_TYPE,
        headers=headers or {},
    )


def describe_validation_error(error: ValidationError) -> str:
    """Describe the first five validation errors in one line.

    The input values are left out, because they may be anything.
    """
    faults: list[Any] = error.errors(include_url=False, include_input=False, include_context=False)[:5]
    return "; ".join(f"{'.'.join(map(str, fault['loc'])) or 'body'}: {fault['msg']}" for fault in faults)


def _refusal(path: str, status: HTTPStatus, detail: str, headers: Mapping[str, str] | None = None) -> Response:
    """Return an error response: problem+json below the API's prefix, and plain text elsewhere."""
    if path.startswith(admin.PREFIX):
        return problem(status, detail, headers)
    return replace(text(detail, status), headers=headers or {})


Handler = Callable[[Request], Response | Awaitable[Response]]
Routes = Mapping[tuple[str, str], Handler]


class _Fault(AutomqError):
    """Raised when the admin HTTP server cannot serve a request.

    `response` says why, and the connection is closed after it.
    """

    def __init__(self, response: Response) -> None:
        super().__init__(HTTPStatus(response.status).phrase)
        self.response = response


def _malformed(status: HTTPStatus = HTTPStatus.BAD_REQUEST) -> _Fault:
    return _Fault(text(status.phrase, status))


class AdminServer:
    """The broker's admin HTTP server, which passes each request to the handler for its method and path.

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
        self._admits = admits
        self._mapped_names = mapped_names
        self._checks_host = False
        self._routes = routes
        self._console = console
        self._tls = tls
        self._host = host
        self._port = port
        self._server: asyncio.Server | None = None
        self._acceptor: TlsAcceptor | None = None
        self._open: set[asyncio.Task[None]] = set()
        self._waiting: dict[asyncio.Task[None], None] = {}
        """Open connections that wait for the peer to send a request or read a response, the longest waiting first."""
        self._closing: set[asyncio.Task[None]] = set()

    async def start(self) -> int:
        """Start listening and return the port. Raises Refused if the port is in use."""
        try:
            self._server = await asyncio.get_running_loop().create_server(
                self._protocol, self._host or None, self._port, family=socket.AF_UNSPEC, start_serving=self._tls is None
            )
            self._acceptor = TlsAcceptor(self._server, self._protocol, self._tls) if self._tls else None
        except OSError as error:
            is_taken = error.errno == errno.EADDRINUSE
            reason = (
                "another process uses the port; name another by --admin-port"
                if is_taken
                else error.strerror or str(error)
            )
            raise Refused(f"admin.listener: cannot listen on {self._host or '*'}:{self._port}: {reason}") from error
        is_on_loopback = all(is_loopback(each.getsockname()[0]) for each in self._server.sockets)
        self._checks_host = self._tls is None and (is_on_loopback or bool(self._mapped_names))
        port: int = self._server.sockets[0].getsockname()[1]
        return port

    async def stop(self) -> None:
        """Close all connections at once, cutting off responses in progress."""
        if self._acceptor is not None:
            await self._acceptor.stop()
        if self._server is not None:
            self._server.close()
        tasks = self._open | self._closing
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
        if self._server is not None:
            await self._server.wait_closed()

    def _protocol(self) -> asyncio.Protocol:
        return asyncio.StreamReaderProtocol(asyncio.StreamReader(_HEAD_BYTES_MAX), self._connected)

    async def _connected(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        task = asyncio.current_task()
        assert task is not None
        task.set_name("admin connection")
        self._evict_idle_connection()
        self._open.add(task)
        try:
            if len(self._open) <= _CONNECTIONS_MAX:
                await self._serve_connection(task, reader, writer)
        except (OSError, EOFError):
            pass  # The peer disconnected or was too slow, so no error response can be sent.
        except asyncio.CancelledError:
            writer.transport.abort()  # the server is stopping, or evicted this connection
        finally:
            self._open.discard(task)
            self._waiting.pop(task, None)
            await self._close(task, writer)

    def _evict_idle_connection(self) -> None:
        """Evict the longest waiting connection if the limit is reached.

        Otherwise idle peers would keep probes out, and the kubelet would restart a healthy broker.
        """
        if len(self._open) >= _CONNECTIONS_MAX and self._waiting:
            longest = next(iter(self._waiting))
            del self._waiting[longest]
            self._open.discard(longest)
            longest.cancel()

    async def _close(self, task: asyncio.Task[None], writer: asyncio.StreamWriter) -> None:
        """Close a connection.

        A slow peer gets a limited time to read the rest; a frozen peer must not hold the socket forever.
        """
        is_sending = not writer.is_closing() and writer.transport.get_write_buffer_size() > 0
        writer.close()
        if not is_sending:
            return
        self._closing.add(task)
        try:
            async with asyncio.timeout(_IDLE_S):
                await writer.wait_closed()
        except (OSError, asyncio.CancelledError):
            writer.transport.abort()
        finally:
            self._closing.discard(task)

    async def _serve_connection(
        self, task: asyncio.Task[None], reader: asyncio.StreamReader, writer: asyncio.StreamWriter
    ) -> None:
        is_kept = True
        self._waiting[task] = None
        peer = (writer.get_extra_info("peername") or ("",))[0]
        checks_host = self._checks_host or (self._tls is not None and is_plaintext_on_loopback(writer.transport))
        while is_kept:
            async with asyncio.timeout(_IDLE_S):
                start = await reader.read(1)
            if not start:
                return
            try:
                async with asyncio.timeout(_REQUEST_S):
                    request, is_kept = await _read_request(start, reader)
                del self._waiting[task]
                for_browser = self._console_handler(request)
                # A browser keeps six connections open, so a few browsers would leave none for probes.
                is_kept = is_kept and for_browser is None
                response = await _answer(
                    for_browser or self._handler(request, checks_host), replace(request, peer=peer)
                )
            except _Fault as fault:
                response, is_kept = fault.response, False
            self._waiting[task] = None
            writer.write(_encode(response, is_kept))
            async with asyncio.timeout(_REQUEST_S):
                await writer.drain()

    def _console_handler(self, request: Request) -> Handler | None:
        if self._console is None or request.path.startswith(CONSOLE_PATH):
            return self._console
        # Java's default Accept header also names text/html, but not XHTML.
        is_browser = "application/xhtml+xml" in request.headers.get("accept", "")
        if request.method == "GET" and (f"{request.path}/" == CONSOLE_PATH or (request.path == "/" and is_browser)):
            return lambda _: Response(status=HTTPStatus.FOUND, headers={"Location": f".{CONSOLE_PATH}"})
        return None

    def _handler(self, request: Request, checks_host: bool) -> Handler:
        if checks_host and self._is_from_foreign_site(request):
            raise _Fault(_refusal(request.path, HTTPStatus.FORBIDDEN, FOREIGN_HOST))
        handler = self._routes.get((request.method, request.path))
        if handler is None:
            raise _Fault(self._no_handler(request))
        if request.method != "GET" and "origin" in request.headers:
            # A web page must not be able to change anything here through its visitor's loopback interface.
            raise _Fault(_refusal(request.path, HTTPStatus.FORBIDDEN, "requests from web pages are refused"))
        return handler

    def _is_from_foreign_site(self, request: Request) -> bool:
        own_names = (self._host, *self._mapped_names)
        if not is_foreign_host(request.headers.get("host", ""), own_names):
            return False
        return self._admits is None or not self._admits(request.headers.get("authorization", ""))

    def _no_handler(self, request: Request) -> Response:
        allowed = [method for method, path in self._routes if path == request.path]
        if not allowed:
            return _refusal(request.path, HTTPStatus.NOT_FOUND, "there is no such page; GET / lists all")
        methods = ", ".join(allowed)
        detail = f"this page takes {methods} only"
        return _refusal(request.path, HTTPStatus.METHOD_NOT_ALLOWED, detail, {"Allow": methods})


async def _answer(handler: Handler, request: Request) -> Response:
    try:
        answer = handler(request)
        return answer if isinstance(answer, Response) else await answer
    except Exception:
        log.exception("admin page failed", extra={"path": request.path})
        return _refusal(request.path, HTTPStatus.INTERNAL_SERVER_ERROR, "internal error, see the log")


async def _read_request(start: bytes, reader: asyncio.StreamReader) -> tuple[Request, bool]:
    """Read one request. Return it, and whether the connection stays open afterwards."""
    try:
        head = (start + await reader.readuntil(b"\r\n\r\n")).decode("latin-1")
    except asyncio.LimitOverrunError as error:
        raise _malformed(HTTPStatus.REQUEST_HEADER_FIELDS_TOO_LARGE) from error
    line, *rest = head[:-4].split("\r\n")
    method, target, version = _start_line(line)
    headers = _headers(rest)
    body = await _read_body(headers, reader)
    parts = urlsplit(target)
    request = Request(
        method=method,
        path=unquote(parts.path),
        query=dict(parse_qsl(parts.query, keep_blank_values=True)),
        headers=headers,
        body=body,
    )
    connection = headers.get("connection", "").lower()
    return request, connection != "close" and (version == "HTTP/1.1" or connection == "keep-alive")


def _start_line(line: str) -> tuple[str, str, str]:
    words = line.split(" ")
    if len(words) != 3 or words[2] not in ("HTTP/1.1", "HTTP/1.0"):
        raise _malformed()
    method, target, version = words
    if not _TOKEN.fullmatch(method):
        raise _malformed()
    if not target.startswith("/"):
        raise _malformed()
    return method, target, version


def _headers(lines: list[str]) -> dict[str, str]:
    found: dict[str, str] = {}
    for line in lines:
        name, colon, value = line.partition(":")
        if not colon or not _TOKEN.fullmatch(name) or (name.lower() == "content-length" and "content-length" in found):
            raise _malformed()
        found[name.lower()] = value.strip(" \t")
    return found


async def _read_body(headers: Mapping[str, str], reader: asyncio.StreamReader) -> bytes:
    if "transfer-encoding" in headers:
        raise _malformed(HTTPStatus.LENGTH_REQUIRED)
    length = headers.get("content-length", "0")
    if not (length.isascii() and length.isdigit()):
        raise _malformed()
    if len(length) > 9 or int(length) > admin.BODY_BYTES_MAX:
        raise _malformed(HTTPStatus.REQUEST_ENTITY_TOO_LARGE)
    return await reader.readexactly(int(length)) if int(length) else b""


def _encode(response: Response, is_kept: bool) -> bytes:
    lines = [
        f"HTTP/1.1 {int(response.status)} {HTTPStatus(response.status).phrase}",
        f"Content-Type: {response.content_type}",
        f"Content-Length: {len(response.body)}",
        "Cache-Control: no-store",
        "X-Content-Type-Options: nosniff",
        f"Connection: {'keep-alive' if is_kept else 'close'}",
        *(f"{name}: {value}" for name, value in response.headers.items()),
    ]
    return "\r\n".join(lines).encode("latin-1") + b"\r\n\r\n" + response.body
