"""Observes the kopf framework's list and watch requests, so that the operator knows whether its caches are current.

kopf lists and watches one kind through this HTTP session. It reports the state of each watch to an informer.

kopf's handlers receive events, but not the end of a list, the objects that a new list lacks, or a failed request. An
informer needs all three, or an empty or stale cache would look like deleted resources. The session sees them in kopf's
requests and responses. It gives each complete list to the informer in one piece; later changes arrive through the
handler.

The session also reports when kopf cannot recover by itself, and must be restarted (`KopfSession.broken`).
"""

import asyncio
import socket
import ssl
from collections.abc import Callable, Sequence
from typing import Any, Final

import aiohttp

from automq_operator.kube import Change, Kind, KubeError, Object, UnavailableError
from automq_operator.observe.api.informers import Informer
from automq_operator.platforms.kubernetes.api.client import KubernetesClient, kept_alive, parse_response, trimmed

_REQUEST_INTERVAL_S: Final = 1.0
"""Minimum seconds between two lists or two watches. A proxy may end every watch at once, and kopf does not pause then."""
_CONFIRM_S: Final = 0.5
"""Seconds after which a resumed watch counts as working. The API server first accepts an expired version, then sends 410."""
WATCH_MAX_S: Final = 75.0
"""Seconds after which kopf ends a watch: a last resort against a proxy that keeps it open after the API server is gone."""
_SILENT_MAX_S: Final = WATCH_MAX_S + 5.0
"""Seconds without a new request after which kopf no longer counts as watching a namespace."""


class _Response(aiohttp.ClientResponse):
    """A Kubernetes list response that can hide its items from the kopf framework, because they go directly to a cache."""

    without_items: Object | None = None

    async def json(self, **options: Any) -> Any:
        """See aiohttp.ClientResponse."""
        return await super().json(**options) if self.without_items is None else self.without_items


class _NamespaceWatch:
    """Sends the list and watch requests that fill one cache of Kubernetes objects, and tracks whether it is up to date."""

    def __init__(self, kind: Kind, informer: Informer, on_silence: Callable[[], None]) -> None:
        self._kind = kind
        self.informer = informer
        self._on_silence = on_silence
        self._pages: list[Object] = []
        """The objects of the list in progress."""
        self._listed_version = 0
        self._started_at: dict[str, float] = {}
        self._confirmation: asyncio.TimerHandle | None = None
        self._silence: asyncio.TimerHandle | None = None

    def apply(self, change: Change, obj: Object) -> None:
        """Pass an event to the informer, unless the cache is newer.

        ORDER: kopf orders only the events of one uid. An event of a deleted resource can follow the creation of a resource
        with the same name, or a new list, and must not undo either.
        """
        cached = self.informer.one((obj["metadata"]["namespace"], obj["metadata"]["name"]))
        if _version(obj) >= max(self._listed_version, _version(cached or {})):
            self.informer.apply(change, obj)

    def disconnect(self) -> None:
        """Record that the last watch has ended."""
        for timer in (self._confirmation, self._silence):
            if timer is not None:
                timer.cancel()
        self.informer.mark_disconnected()

    async def send(self, request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType) -> aiohttp.ClientResponse:
        """Send a list or watch request, and report its outcome to the informer."""
        is_watch = "watch" in request.url.query
        if is_watch:
            await self._pace("watch")
        # kopf sends a request only when the previous one has ended. Until the response arrives, changes may be missed.
        self.disconnect()
        self._silence = asyncio.get_running_loop().call_later(_SILENT_MAX_S, self._on_silence)
        if not is_watch and "continue" not in request.url.query:
            self._pages = []
            await self._pace("list")
        what = f"GET {request.url.path}"
        try:
            response = await handler(request)
            if is_watch and response.ok:
                self._confirmation = asyncio.get_running_loop().call_later(_CONFIRM_S, self.informer.mark_connected)
                return response
            body = await response.read()
        except (aiohttp.ClientError, TimeoutError) as error:
            self.informer.mark_failed(UnavailableError(f"{what}: {error!r}"))
            raise
        try:
            page = parse_response(response.status, body, what)
        except KubeError as error:
            self.informer.mark_failed(error)
            return response
        self._add_page(page)
        # COST: kopf needs only the continue token and the version. For each item it would start a task, which takes about
        # a millisecond of the event loop that failovers share.
        assert isinstance(response, _Response)
        response.without_items = page | {"items": []}
        return response

    async def _pace(self, verb: str) -> None:
        clock = asyncio.get_running_loop().time
        if verb in self._started_at:
            await asyncio.sleep(self._started_at[verb] + _REQUEST_INTERVAL_S - clock())
        self._started_at[verb] = clock()

    def _add_page(self, page: Object) -> None:
        """SAFETY: only a complete list replaces the cache."""
        self._pages += [trimmed(self._kind, each) for each in page["items"]]
        if not page.get("metadata", {}).get("continue"):
            found, self._pages = self._pages, []
            self._listed_version = _version(page)
            self.informer.replace(found)


class KopfSession:
    """Intercepts the kopf framework's list and watch requests for one resource kind, to fill the operator's caches."""

    def __init__(self, api: KubernetesClient, kind: Kind, informers: Sequence[Informer]) -> None:
        self._api = api
        self._kind = kind
        self.broken = asyncio.Event()
        """Set when a watcher has ended or has become silent, or when the API server's certificate is no longer trusted."""
        self._watches = {each.namespace: _NamespaceWatch(kind, each, self.broken.set) for each in informers}
        self._http: aiohttp.ClientSession | None = None
        self.watcher_tasks: set[asyncio.Task[Any]] = set()
        """kopf's tasks that have listed or watched the kind. Empty as long as kopf has not discovered the kind."""

    async def open(self, tls: ssl.SSLContext) -> aiohttp.ClientSession:
        """Return a new HTTP session for kopf. kopf closes its session, and asks for another, after an HTTP 401."""
        if self._http is not None:
            await asyncio.sleep(_REQUEST_INTERVAL_S)
        self._http = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0, ssl=tls, socket_factory=_keepalive_socket),
            proxy=self._api.proxy_url,
            response_class=_Response,
            middlewares=(self._observe, self._authenticate, self._check_certificate),
        )
        return self._http

    def apply(self, change: Change, obj: Object) -> None:
        """Pass a watch event from kopf's handler to the informer of its namespace."""
        (self._watches.get("") or self._watches[obj["metadata"]["namespace"]]).apply(change, obj)

    def disconnect(self) -> None:
        """Record that kopf no longer watches any namespace."""
        for each in self._watches.values():
            each.disconnect()

    async def close(self) -> None:
        """Close the HTTP session."""
        if self._http is not None:
            await self._http.close()

    async def _observe(
        self, request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        *_, scope, namespace, plural = ("", "", *request.url.parts)
        if plural != self._kind.plural:  # API discovery
            return await handler(request)
        task = asyncio.current_task()
        if task is not None and task not in self.watcher_tasks:
            self.watcher_tasks.add(task)
            # kopf 1.45 does not notice that a watcher was cancelled, which the timer of an abandoned stream can do.
            task.add_done_callback(lambda _: self.broken.set())
        return await self._watches[namespace if scope == "namespaces" else ""].send(request, handler)

    async def _authenticate(
        self, request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        """Use the official client's current token. kopf's own login neither refreshes tokens nor runs exec plugins."""
        request.headers.update(await self._api.headers())
        request.server_hostname = self._api.configuration.tls_server_name
        return await handler(request)

    async def _check_certificate(
        self, request: aiohttp.ClientRequest, handler: aiohttp.ClientHandlerType
    ) -> aiohttp.ClientResponse:
        """Report a certificate error. The CA may have been rotated, and kopf would retry with the old one forever."""
        try:
            return await handler(request)
        except aiohttp.ClientConnectorCertificateError:
            self.broken.set()
            raise


def _keepalive_socket(address: aiohttp.AddrInfoType) -> socket.socket:
    created = socket.socket(*address[:3])
    for option in kept_alive():
        created.setsockopt(*option)
    return created


def _version(obj: Object) -> int:
    """Return a resourceVersion as a number. The versions of one custom resource kind are increasing integers."""
    return int(obj.get("metadata", {}).get("resourceVersion") or 0)
