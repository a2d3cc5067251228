"""A Kubernetes cluster whose pods have IPv6 addresses: probes, the operator and the console gateway connect by IPv6."""

import asyncio
import http.client
import socket

import pytest
from aiohttp.test_utils import TestClient as Client
from aiohttp.test_utils import TestServer as Server
from automq_broker.admin.http import text
from automq_broker.admin.server import AdminServer
from automq_broker.commands.common.settings_options import settings_from
from automq_operator import health, names
from automq_operator.broker_api import BrokerApi
from automq_operator.gateway.app import application
from automq_operator.gateway.directory import Directory
from fakes.kubernetes.world import KubeWorld
from fakes.processes.child_process import free_ports


def has_ipv6_loopback() -> bool:
    try:
        socket.create_server(("::1", 0), family=socket.AF_INET6).close()
    except OSError:
        return False
    return True


needs_ipv6 = pytest.mark.skipif(not has_ipv6_loopback(), reason="this machine has no address ::1")


def running(pod_network: str, *, is_ipv6: bool = False) -> KubeWorld:
    world = KubeWorld.of()
    world.controllers.pod_network = pod_network
    world.create(brokers={"replicas": 2})
    world.run(reconciler := world.operator(is_ipv6=is_ipv6), 30)
    world.settle(reconciler)
    return world


def admin_host(world: KubeWorld, node_id: int, folder) -> str:
    (folder / "broker.properties").write_text(world.file_of(world.pod(node_id)))
    return settings_from(folder / "broker.properties", {}, ()).admin_address[0]


@pytest.mark.parametrize(
    ("host", "has_ipv6"), [pytest.param("::1", True, marks=needs_ipv6), ("127.0.0.1", True), ("127.0.0.1", False)]
)
def test_the_operator_answers_probes(host, has_ipv6, monkeypatch):
    if not has_ipv6:
        monkeypatch.setattr(socket, "has_ipv6", False)
    server = health.serve(0, lambda: None)
    connection = http.client.HTTPConnection(host, server.server_port, timeout=10)
    try:
        connection.request("GET", "/healthz")
        assert connection.getresponse().read() == b"ok"
    finally:
        connection.close()
        server.shutdown()
        server.server_close()


@needs_ipv6
def test_the_operator_and_the_gateway_reach_the_admin_listener_that_brokers_are_given(tmp_path):
    world = running("fd00::", is_ipv6=True)
    assert len(world.api.of("ConfigMap")) == 1
    assert not [each for each in world.api.dropped if each[0] == "ConfigMap"], (
        "the first configuration was the right one"
    )
    for pod in world.api.of("Pod"):
        pod["status"]["podIP"] = "::1"
    (port,) = free_ports(1)

    async def page(_):
        return text("ok")

    async def check():
        server = AdminServer({("GET", "/healthz"): page}, host=admin_host(world, 0, tmp_path), port=port, console=page)
        await server.start()
        try:
            for host in ("::1", "127.0.0.1"):
                assert await BrokerApi({0: (host, port)}, "").is_healthy(0)
            async with Client(Server(application(Directory(world.api, "shop"), port))) as browser:
                assert (await browser.get("/orders/console/")).status == 200
        finally:
            await server.stop()

    asyncio.run(check())


def test_brokers_that_were_started_for_ipv4_on_ipv6_pods_are_corrected_once(tmp_path):
    world = running("fd00::")
    assert [admin_host(world, each, tmp_path) for each in (0, 1)] == ["", ""]
    revisions = {each["metadata"]["annotations"][names.REVISION] for each in world.api.of("Pod")}
    for pod in world.api.of("Pod"):
        world.api.remove(pod, is_forced=True)
    world.run(world.operator(), 3)
    assert {each["metadata"]["annotations"][names.REVISION] for each in world.api.of("Pod")} == revisions


def test_an_ipv6_load_balancer_is_advertised_in_brackets_and_certified_once():
    world = KubeWorld.of()
    listener = {"name": "public", "type": "LoadBalancer", "tls": True}
    world.create(brokers={"replicas": 1}, listeners=[listener], security={"tls": {"generated": {}}})
    world.run(reconciler := world.operator(), 3)
    for each in world.api.of("Service"):
        each["status"] = {"loadBalancer": {"ingress": [{"ip": "2001:DB8:0::1"}]}}
    world.settle(reconciler)
    assert world.brokers[0].advertised.endswith("PUBLIC://[2001:DB8:0::1]:9092")
    assert world.status["listeners"][0]["externalBootstrap"] == "[2001:DB8:0::1]:9092"
