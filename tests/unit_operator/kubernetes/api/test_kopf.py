"""Real kopf against an HTTP API server: the informers see every change, and never report an unreadable cache as empty."""

import asyncio
import json
import ssl
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer as HttpServer
from automq_operator import handlers, kube, names
from automq_operator.kube import Change, KubeError, Object
from automq_operator.observe.api import informers
from automq_operator.observe.api.informers import Informers
from automq_operator.platforms.kubernetes.api import kopf_session
from automq_operator.platforms.kubernetes.api.client import connect
from fakes.kubernetes.discovery import discovery
from fakes.security.certificates import Authority
from kubernetes.client import Configuration

BOTH = {"shop", "team"}


class Api:
    """Serves the AutoMQUsers of cluster shop/orders, one per list page."""

    def __init__(self, folder: Path) -> None:
        self.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        self.ca_file = folder / "ca.pem"
        self.rotate_ca()
        self.users: dict[tuple[str, str], Object] = {}
        self.version = 0
        self.kinds = [kube.USER]
        self.refusals: dict[str, int] = {}
        """HTTP status by "namespace", or by "namespace/page" for one page of a list."""
        self.hanging: set[str] = set()
        self.streams: dict[str, asyncio.Queue[Object | None]] = {}
        self.requests: Counter[str] = Counter()

    def rotate_ca(self) -> None:
        """Replace the CA in its file, and the certificate for new connections."""
        self.tls.load_cert_chain(Authority(self.ca_file.parent, self.ca_file.stem).issue("localhost"))

    def put(self, namespace: str, name: str, uid: str = "") -> Object:
        self.version += 1
        labels = {names.CLUSTER_LABEL: "orders", names.CLUSTER_NAMESPACE_LABEL: "shop"}
        metadata = {"namespace": namespace, "name": name, "uid": uid or name, "resourceVersion": str(self.version)}
        user = {"apiVersion": kube.USER.api_version, "kind": kube.USER.kind, "metadata": metadata | {"labels": labels}}
        self.users[namespace, name] = user
        return user

    def send(self, change: str, user: Object) -> None:
        self.streams[user["metadata"]["namespace"]].put_nowait({"type": change, "object": user})

    def end_watch(self, namespace: str, code: int = 0) -> None:
        stream = self.streams.pop(namespace)
        if code:
            stream.put_nowait({"type": "ERROR", "object": {"kind": "Status", "code": code}})
        stream.put_nowait(None)

    async def serve(self, request: web.Request) -> web.StreamResponse:
        assert request.headers["Authorization"] == "Bearer dummy"
        if (found := discovery(request.path, self.kinds)) is not None:
            self.requests["discovery"] += 1
            return web.json_response(found)
        namespace, page = request.path.split("/")[-2], int(request.query.get("continue", 0))
        self.requests[f"{'watch' if 'watch' in request.query else request.method} {namespace}"] += 1
        while namespace in self.hanging:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        if code := self.refusals.get(namespace) or self.refusals.get(f"{namespace}/{page}") or 404 * (not self.kinds):
            return web.json_response({"kind": "Status", "code": code, "message": "refused"}, status=code)
        if "watch" in request.query:
            return await self._watch(request, namespace)
        users = [each for key, each in self.users.items() if key[0] == namespace]
        metadata = {"resourceVersion": str(self.version), "continue": str(page + 1) if users[page + 1 :] else ""}
        return web.json_response({"metadata": metadata, "items": users[page : page + 1]})

    async def _watch(self, request: web.Request, namespace: str) -> web.StreamResponse:
        response = web.StreamResponse()
        await response.prepare(request)
        stream = self.streams[namespace] = asyncio.Queue()
        while (event := await stream.get()) is not None:
            await response.write(json.dumps(event).encode() + b"\n")
        return response


@pytest.fixture
def scenario(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Callable[..., None]:
    """Run a scenario with shortened timeouts, and check that kopf writes nothing and leaves no task behind."""
    monkeypatch.delenv("KUBERNETES_SERVICE_HOST", raising=False)
    monkeypatch.setattr("kubernetes.config.kube_config.KUBE_CONFIG_DEFAULT_LOCATION", str(tmp_path / "config"))
    monkeypatch.setattr(Configuration, "_default", None)
    monkeypatch.setattr(informers, "BROKEN_MAX_S", 0.3)
    monkeypatch.setattr(handlers, "_RETRY_S", 0.05)
    monkeypatch.setattr(handlers, "_DISCOVERY_S", 1.0)
    monkeypatch.setattr(kopf_session, "_REQUEST_INTERVAL_S", 0.1)
    monkeypatch.setattr(kopf_session, "_CONFIRM_S", 0.05)

    @asynccontextmanager
    async def serving(api: Api) -> AsyncIterator[None]:
        app = web.Application()
        app.router.add_route("*", "/{path:.*}", api.serve)
        app.on_response_prepare.append(close_connection)
        server = HttpServer(app)
        await server.start_server(ssl=api.tls)
        async with server:
            cluster = {"server": f"https://127.0.0.1:{server.port}", "tls-server-name": "localhost"}
            cluster["certificate-authority"] = str(api.ca_file)
            config = {
                "current-context": "c",
                "contexts": [{"name": "c", "context": {"cluster": "c", "user": "u"}}],
                "clusters": [{"name": "c", "cluster": cluster}],
                "users": [{"name": "u", "user": {"token": "dummy"}}],
            }
            (tmp_path / "config").write_text(json.dumps(config))
            yield

    async def run(play: Callable[[Api, Informers], Awaitable[None]]) -> None:
        api = Api(tmp_path)
        api.put("shop", "a"), api.put("team", "b"), api.put("team", "c")
        async with serving(api):
            by_kopf = {kube.USER: partial(handlers.watch, restore_signals=lambda: None)}
            clock = asyncio.get_running_loop().time
            views = Informers(connect(), clock, ("shop",), lambda *_: None, ("shop", "team"), by_kopf)
            try:
                await play(api, views)
            finally:
                await asyncio.wait_for(views.stop(), 2.0)
        assert views.failure is None
        assert {each.split()[0] for each in api.requests} <= {"discovery", "GET", "watch"}
        await until(lambda: len(asyncio.all_tasks()) == 1)

    return lambda play: asyncio.run(run(play))


async def close_connection(_: web.Request, response: web.StreamResponse) -> None:
    """Make each request verify the server's current certificate."""
    response.headers["Connection"] = "close"


async def until(is_done: Callable[[], object]) -> None:
    async with asyncio.timeout(20):
        while not is_done():  # noqa: ASYNC110
            await asyncio.sleep(0.01)


async def sees(views: Informers, uids: str | None, readable: set[str] = BOTH) -> None:
    """Wait for these users (None: for an error).

    SAFETY: user b must never be missing while its namespace counts as read.
    """
    async with asyncio.timeout(20):
        while True:
            try:
                users, read = await views.entities(kube.USER, "shop", "orders")
            except KubeError:
                if uids is None:
                    return
            else:
                found = "".join(each["metadata"]["uid"] for each in users)
                assert "b" in found or "team" not in read
                if (found, read) == (uids, readable):
                    return
            await asyncio.sleep(0.01)


async def started(api: Api, views: Informers) -> None:
    await sees(views, "abc")
    await until(lambda: api.streams.keys() == BOTH)


def test_changes_arrive_through_one_watch_per_namespace(scenario: Callable[..., None]) -> None:
    async def play(api: Api, views: Informers) -> None:
        await started(api, views)
        api.send("ADDED", api.put("team", "d"))
        api.send("DELETED", api.put("team", "c"))
        await sees(views, "abd")
        del api.requests["discovery"]
        assert api.requests == {"GET shop": 1, "GET team": 2, "watch shop": 1, "watch team": 1}

    scenario(play)


@pytest.mark.parametrize("refusal", [("team", 403), ("team/1", 503)], ids=["no Role", "the second page fails"])
def test_a_namespace_that_cannot_be_listed_is_unread_and_blocks_no_other(
    scenario: Callable[..., None], refusal: tuple[str, int]
) -> None:
    async def play(api: Api, views: Informers) -> None:
        api.refusals = dict([refusal])
        await sees(views, "a", {"shop"})
        await until(lambda: "shop" in api.streams)
        api.send("ADDED", api.put("shop", "d"))
        await sees(views, "ad", {"shop"})
        api.refusals = {}
        await sees(views, "adbc")

    scenario(play)


@pytest.mark.parametrize("code", [403, 503, 0], ids=["the Role is deleted", "an error", "no response"])
def test_a_namespace_is_unread_while_its_watch_is_down(scenario: Callable[..., None], code: int) -> None:
    async def play(api: Api, views: Informers) -> None:
        await started(api, views)
        api.refusals, api.hanging = {"team": code}, set() if code else {"team"}
        api.end_watch("team")
        await sees(views, "a", {"shop"})
        api.refusals, api.hanging = {}, set()
        await sees(views, "abc")

    scenario(play)


@pytest.mark.parametrize("code", [410, 500], ids=["kopf lists again", "kopf stops"])
def test_a_deletion_that_the_watch_missed_is_found_by_the_next_list(scenario: Callable[..., None], code: int) -> None:
    async def play(api: Api, views: Informers) -> None:
        await started(api, views)
        del api.users["team", "c"]
        api.end_watch("team", code)
        await sees(views, "ab")

    scenario(play)


@pytest.mark.parametrize("code", [404, 401], ids=["the CRD is deleted", "the token is rejected"])
def test_the_watches_recover_after_all_requests_have_failed(scenario: Callable[..., None], code: int) -> None:
    async def play(api: Api, views: Informers) -> None:
        await started(api, views)
        api.refusals, api.kinds = dict.fromkeys(BOTH, code), [] if code == 404 else api.kinds
        api.end_watch("shop"), api.end_watch("team")
        await sees(views, None)
        api.refusals, api.kinds = {}, [kube.USER]
        await started(api, views)

    scenario(play)


def test_kopf_is_restarted_if_a_watcher_was_cancelled(scenario: Callable[..., None]) -> None:
    async def play(api: Api, views: Informers) -> None:
        await started(api, views)
        watchers = [each for each in asyncio.all_tasks() if each.get_name().startswith("watcher for")]
        watchers[0].cancel()
        api.put("shop", "d")
        api.put("team", "e")
        await sees(views, "adbce")

    scenario(play)


def test_a_cache_is_stale_if_no_watch_has_begun_for_too_long(
    scenario: Callable[..., None], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(kopf_session, "_SILENT_MAX_S", 1.0)

    async def play(api: Api, views: Informers) -> None:
        await started(api, views)
        api.hanging = set(BOTH)
        await sees(views, None)
        api.hanging = set()
        await sees(views, "abc")

    scenario(play)


def test_the_watches_trust_a_rotated_ca(scenario: Callable[..., None]) -> None:
    async def play(api: Api, views: Informers) -> None:
        await started(api, views)
        api.rotate_ca()
        api.end_watch("team")
        api.put("team", "d")
        await sees(views, "abcd")

    scenario(play)


def test_kopf_is_restarted_if_its_discovery_missed_the_kind(scenario: Callable[..., None]) -> None:
    async def play(api: Api, views: Informers) -> None:
        api.kinds = []
        views.follow(kube.USER)
        await until(lambda: api.requests["discovery"] >= 4)
        api.kinds = [kube.USER]
        await sees(views, "abc")

    scenario(play)


def test_late_events_of_a_deleted_resource_do_not_remove_its_successor(scenario: Callable[..., None]) -> None:
    """kopf handles each uid in a task of its own, so a backlog of the old uid is overtaken by the new one."""

    async def play(api: Api, views: Informers) -> None:
        await started(api, views)
        for change in [Change.MODIFIED] * 50 + [Change.DELETED]:
            api.send(change, api.put("team", "c"))
        api.send("ADDED", api.put("team", "c", uid="d"))
        await until(api.streams["team"].empty)
        await asyncio.sleep(0.3)
        await sees(views, "abd")

    scenario(play)
