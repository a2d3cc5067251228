"""A reverse proxy that forwards browser requests for a cluster's web console to one of that cluster's brokers.

It forwards /CLUSTER/console/, and no other admin path.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping
from http import HTTPStatus
from typing import Final

import aiohttp
from aiohttp import web
from aiohttp.typedefs import Handler
from automq_broker.contract import admin
from automq_broker.contract.http_hosts import FOREIGN_HOST, is_foreign_host

from automq_operator import names
from automq_operator.broker_api import Address
from automq_operator.gateway import index
from automq_operator.gateway.directory import Directory

_CLUSTER: Final = "/{cluster:[a-z0-9-]+}"
_PART: Final = "[A-Za-z0-9_][A-Za-z0-9_.-]*"
_FILE: Final = f"{{name:(?:{_PART}/)*(?:{_PART})?}}"
"""SAFETY: no path segment starts with a dot or contains an escape, so a path cannot leave /console/."""
_REQUEST_HEADERS: Final = ("Authorization", "Content-Type", "Host", "Origin", "Sec-Fetch-Site")
_HOP_HEADERS: Final = frozenset({"connection", "content-length", "transfer-encoding"})
_CONNECTIONS_PER_BROKER: Final = 16
"""A quarter of an admin listener's connection limit, so that probes and the operator can always connect."""
_TIMEOUT: Final = aiohttp.ClientTimeout(total=30, sock_connect=2)
_BROWSER_S: Final = 60.0
"""Seconds that a browser has to send its request, and again to receive the response."""
_BROKERS_TRIED: Final = 3
_NO_PODS: Final = "the gateway cannot list the pods or Services of its namespace; see the gateway's log"


def application(
    directory: Directory, admin_port: int = names.ADMIN_PORT, *, is_on_loopback: bool = False
) -> web.Application:
    """Build the gateway's web application."""
    gateway = _Gateway(directory, admin_port)
    app = web.Application(client_max_size=admin.BODY_BYTES_MAX, middlewares=[_with_browser_timeout])
    if is_on_loopback:
        app.middlewares.append(_refusing_foreign_hosts)
    app.cleanup_ctx.append(gateway.connections)
    app.router.add_get("/", gateway.index)
    app.router.add_get("/healthz", _health)
    for short in ("", "/", "/console"):
        app.router.add_get(_CLUSTER + short, _to_console)
    for method in ("GET", "POST"):
        app.router.add_route(method, f"{_CLUSTER}/console/{_FILE}", gateway.forward)
    return app


@web.middleware
async def _with_browser_timeout(request: web.Request, handler: Handler) -> web.StreamResponse:
    """Disconnect a frozen browser. aiohttp alone would wait forever and hold the socket and the response."""
    response: web.StreamResponse = web.Response(status=HTTPStatus.REQUEST_TIMEOUT)
    with contextlib.suppress(ConnectionError):  # the browser disconnected
        async with _or_cut_off(request):
            await request.read()
        response = await handler(request)
        async with _or_cut_off(request):
            await response.prepare(request)
            await response.write_eof()
    return response


@web.middleware
async def _refusing_foreign_hosts(request: web.Request, handler: Handler) -> web.StreamResponse:
    if is_foreign_host(request.headers.get("Host", "")):
        return _problem(HTTPStatus.FORBIDDEN, FOREIGN_HOST)
    return await handler(request)


@contextlib.asynccontextmanager
async def _or_cut_off(request: web.Request) -> AsyncIterator[None]:
    try:
        async with asyncio.timeout(_BROWSER_S):
            yield
    except TimeoutError as error:
        if request.transport is not None:
            request.transport.abort()
        raise ConnectionAbortedError from error


class _Gateway:
    """Lists the clusters of a namespace and proxies browser requests to their consoles."""

    _session: aiohttp.ClientSession

    def __init__(self, directory: Directory, admin_port: int) -> None:
        self._directory = directory
        self._admin_port = admin_port

    async def connections(self, _: web.Application) -> AsyncIterator[None]:
        connector = aiohttp.TCPConnector(limit_per_host=_CONNECTIONS_PER_BROKER)
        async with aiohttp.ClientSession(connector=connector, timeout=_TIMEOUT) as self._session:
            yield

    async def index(self, _: web.Request) -> web.Response:
        clusters = await self._directory.clusters()
        if clusters is None:
            return _problem(HTTPStatus.SERVICE_UNAVAILABLE, _NO_PODS)
        page = index.page(self._directory.namespace, clusters)
        return web.Response(text=page, content_type="text/html", headers={"Content-Security-Policy": index.POLICY})

    async def forward(self, request: web.Request) -> web.Response:
        name, clusters = request.match_info["cluster"], await self._directory.clusters()
        if clusters is None:
            return _problem(HTTPStatus.SERVICE_UNAVAILABLE, _NO_PODS)
        if name not in clusters:
            return _problem(HTTPStatus.NOT_FOUND, f"there is no cluster {name}")
        hosts = clusters[name][:_BROKERS_TRIED]
        for address in [Address(each, self._admin_port, self._directory.trust_of(name, each)) for each in hosts]:
            try:
                return await self._send_request(address, request)
            except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError):
                continue  # nothing was sent, so a retry cannot repeat an action
            except (aiohttp.ClientError, TimeoutError):
                break
        return _problem(HTTPStatus.SERVICE_UNAVAILABLE, f"no broker of {name} answers")

    async def _send_request(self, address: Address, request: web.Request) -> web.Response:
        url = f"{address.url}/console/{request.match_info['name']}"
        headers = {name: request.headers[name] for name in _REQUEST_HEADERS if name in request.headers}
        # SAFETY: a console without authentication rejects every request that has this header.
        headers["Via"] = "1.1 automq-console"
        async with self._session.request(
            request.method,
            url,
            headers=headers,
            data=await request.read(),
            allow_redirects=False,
            **address.tls_options,
        ) as answer:
            return web.Response(status=answer.status, body=await answer.read(), headers=_end_to_end(answer.headers))


def _end_to_end(headers: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in headers.items() if name.lower() not in _HOP_HEADERS}


async def _health(_: web.Request) -> web.Response:
    return web.Response(text="ok")


async def _to_console(request: web.Request) -> web.Response:
    raise web.HTTPFound(f"/{request.match_info['cluster']}/console/")


def _problem(status: HTTPStatus, detail: str) -> web.Response:
    body = admin.Problem(title=status.phrase, status=status, detail=detail, code="").model_dump_json()
    return web.Response(status=status, text=body, content_type=admin.PROBLEM_TYPE)
