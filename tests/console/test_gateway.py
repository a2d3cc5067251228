"""The operator's gateway in front of real brokers, which pods of a twin of the API server lead to."""

import asyncio
import contextlib
import json
import threading
from collections.abc import Iterator
from typing import Any

import pytest
from aiohttp.test_utils import TestClient as Client
from aiohttp.test_utils import TestServer as Server
from automq_broker.admin.http import Response
from automq_broker.admin.server import AdminServer
from automq_broker.console.assets import ROOT
from automq_operator import names
from automq_operator.gateway.app import application
from automq_operator.gateway.directory import Directory
from console.chromium import assert_accessible, column, press
from console.secured import PASSWORD, TOKEN, SecuredBroker
from console.visiting import Visit
from fakes.kubernetes.api import FakeKubeApi
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.stalled_browser import ANSWER_BYTES, stall_until_cut_off
from playwright.sync_api import Page, expect


def pod(cluster: str, node_id: int, *, namespace: str = "shop", ready: str = "True", ip: str = "127.0.0.1") -> Any:
    metadata = {"name": names.pod(cluster, "", node_id), "namespace": namespace, "labels": names.selector(cluster)}
    status = {"podIP": ip, "conditions": [{"type": "Ready", "status": ready}]}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {}, "status": status}


@contextlib.contextmanager
def gateway(broker: BrokerProcess) -> Iterator[Visit]:
    api, loop = FakeKubeApi(), asyncio.new_event_loop()
    for each in (pod("orders", 0), pod("logs", 0), pod("starting", 0, ready="False"), pod("far", 0, namespace="other")):
        api.put(each)
    server = Server(application(Directory(api, "shop"), broker.admin_port))
    thread = threading.Thread(target=loop.run_forever)
    thread.start()
    try:
        asyncio.run_coroutine_threadsafe(server.start_server(), loop).result()
        yield Visit(server.port)
    finally:
        asyncio.run_coroutine_threadsafe(server.close(), loop).result()
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        loop.close()


def test_only_the_consoles_of_the_namespace_are_passed_on(secured: SecuredBroker) -> None:
    expected = {
        "/orders": 302,
        "/orders/console/vendor/uplot/uPlot.min.css": 200,
        "/starting/console/": 503,
        "/far/console/": 404,
        "/orders/metrics": 404,
        "/orders/console/../v1/cluster": 404,
        "/orders/console/lib/%2e%2e/%2e%2e/metrics": 404,
    }
    with gateway(secured) as visit:
        assert {path: visit.request("GET", path)[0].status for path in expected} == expected
        assert "script-src 'self'" in visit.request("GET", "/orders/console/")[0].headers["Content-Security-Policy"]


def test_on_loopback_the_host_name_of_a_web_page_is_refused() -> None:
    async def run() -> list[int]:
        async with Client(Server(application(Directory(FakeKubeApi(), "shop"), is_on_loopback=True))) as browser:
            return [(await browser.get("/", headers={"Host": host})).status for host in ("page.example", "localhost")]

    assert asyncio.run(run()) == [403, 200]


def test_every_static_file_is_passed_on(secured: SecuredBroker) -> None:
    files = [path for path in ROOT.rglob("*") if path.is_file() and path.name not in ("LICENSE", "README.md")]
    assert ROOT / "main.js" in files
    with gateway(secured) as visit:
        for path in files:
            assert visit.request("GET", f"/orders/console/{path.relative_to(ROOT)}")[1] == path.read_bytes(), path
        assert b"the console has no such file" in visit.request("GET", "/orders/console/vendor/d3-array/_a.js")[1]


def test_every_call_needs_a_login_and_the_consoles_own_origin(secured: SecuredBroker, lone: BrokerProcess) -> None:
    def status(visit: Visit, **headers: str) -> int:
        return visit.request("POST", "/orders/console/api/cluster", json.dumps({"view": "overview"}), headers)[0].status

    signed_in = {"Authorization": f"Bearer {TOKEN}", "Host": "kafka.example"}
    with gateway(secured) as visit:
        assert status(visit) == 401
        assert status(visit, **signed_in, Origin="https://kafka.example") == 200
        assert status(visit, **signed_in, Origin="https://other.example") == 403
    with gateway(lone) as visit:
        assert status(visit) == 403


def test_visitors_stay_with_the_oldest_broker_while_it_is_ready() -> None:
    async def scenario() -> None:
        api = FakeKubeApi()
        directory = Directory(api, "shop", lambda: api.now)
        api.put(pod("orders", 1, ip="old"))
        api.now += 60
        api.put(pod("orders", 0, ip="new"))
        assert await directory.clusters() == {"orders": ["old", "new"]}
        api.objects["Pod", "shop", "orders-broker-1"]["status"]["conditions"] = []
        api.now += 10
        assert await directory.clusters() == {"orders": ["new"]}

    asyncio.run(scenario())


def test_addresses_that_other_pods_may_have_by_now_are_not_used() -> None:
    async def scenario() -> None:
        api = FakeKubeApi()
        directory = Directory(api, "shop", lambda: api.now)
        api.put(pod("orders", 0))
        await directory.clusters()
        api.foreign_namespaces.add("shop")
        api.now += 40
        assert await directory.clusters() == {"orders": ["127.0.0.1"]}
        api.now += 40
        assert await directory.clusters() is None
        api.foreign_namespaces.clear()
        api.now += 10
        assert await directory.clusters() == {"orders": ["127.0.0.1"]}

    asyncio.run(scenario())


def test_an_api_server_that_hangs_holds_up_one_request() -> None:
    class HangsAfterOneList(FakeKubeApi):
        async def list_all(self, *arguments: Any) -> Any:
            return await (asyncio.Future() if self.lists else super().list_all(*arguments))

    async def scenario() -> None:
        api = HangsAfterOneList()
        directory = Directory(api, "shop", lambda: api.now)
        api.put(pod("orders", 0))
        await directory.clusters()
        api.now += 10
        first, second = (asyncio.create_task(directory.clusters()) for _ in range(2))
        await asyncio.sleep(0)
        assert not first.done()
        assert second.result() == {"orders": ["127.0.0.1"]}

    asyncio.run(scenario())


@pytest.mark.parametrize("length", [0, 60_000], ids=["in the answer", "in the question"])
def test_a_browser_that_freezes_is_cut_off(monkeypatch: pytest.MonkeyPatch, length: int) -> None:
    async def scenario() -> None:
        api = FakeKubeApi()
        api.put(pod("orders", 0))
        broker = AdminServer({}, host="127.0.0.1", port=0, console=lambda _: Response(body=bytes(ANSWER_BYTES)))
        head = b"POST /orders/console/api/records HTTP/1.1\r\nHost: kafka\r\nContent-Length: %d\r\n\r\n" % length
        async with Server(application(Directory(api, "shop"), await broker.start())) as server:
            await stall_until_cut_off(server.port, head)
        await broker.stop()

    monkeypatch.setattr("automq_operator.gateway.app._BROWSER_S", 0.1)
    asyncio.run(scenario())


@pytest.mark.clients
@pytest.mark.thorough
def test_a_user_picks_a_cluster_and_is_signed_in_to_that_one_alone(page: Page, secured: SecuredBroker) -> None:
    secured.user("grace")
    secured.allow("grace", "READ", "TOPIC", "open")
    with gateway(secured) as visit:
        page.goto(f"http://127.0.0.1:{visit.port}/")
        expect(page.get_by_role("link")).to_have_text(["logs", "orders", "starting"])
        assert_accessible(page)
        page.get_by_role("link", name="orders").click()
        page.get_by_label("User").fill("grace")
        page.get_by_label("Password").fill(PASSWORD)
        press(page, "Sign in")
        page.get_by_role("link", name="Topics").click()
        expect(column(page, "Topics", 1)).to_have_text(["open"])
        page.goto(f"http://127.0.0.1:{visit.port}/logs")
        expect(page.get_by_label("Password")).to_be_visible()
