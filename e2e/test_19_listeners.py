"""Listeners for clients outside Kubernetes: TLSRoutes behind a real Gateway, and the Services of load balancers."""

from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl, KubectlError, Manifest
from e2e.conftest import Orders
from e2e.support import budgets, gateway
from e2e.support.brokers import has_ready, scale, starts, status

pytestmark = pytest.mark.usefixtures("machines", "operator")

TLS: Manifest = {"tls": {"generated": {}}}
ADVERTISED = {"bootstrapHost": "bootstrap.kafka.test", "hostTemplate": "b{nodeId}.kafka.test", "port": gateway.PORT}
PUBLIC = {"name": "public", "port": 9094, "tls": True, "allowAnonymous": True}
ROUTED = PUBLIC | {
    "type": "TLSRoute",
    "parentRefs": [{"name": "edge", "sectionName": "kafka"}],
    "advertised": ADVERTISED,
}
KCAT = f"kcat -b bootstrap.kafka.test:{gateway.PORT} -X security.protocol=SSL -X ssl.ca.location=/ca/ca.crt -m 20"

InstallCrds = Callable[[str, str], None]


@pytest.fixture
def install_crds(cluster: Kubectl) -> Iterator[InstallCrds]:
    """install_crds(VERSION, CHANNEL) installs the Gateway API until the end of the test."""
    files: list[str] = []

    def install(version: str, channel: str) -> None:
        files.extend(f"--filename={each}" for each in gateway.crds(version, channel))
        cluster.run("apply", "--server-side", *files, seconds=90)
        cluster.run("wait", "--for=condition=Established", *files, seconds=90)

    yield install
    if files:
        cluster.run("delete", "--ignore-not-found", *files, seconds=90)


def test_clients_reach_every_broker_through_one_gateway_address(
    kubectl: Kubectl,
    orders: Orders,
    install_crds: InstallCrds,
    manifest: Callable[..., str],
    tmp_path: Path,
    request: pytest.FixtureRequest,
) -> None:
    program = gateway.traefik_program()
    if program is None:
        pytest.skip("needs traefik or micromamba on the PATH")
    orders(brokers={"replicas": 2}, listeners=[ROUTED], security=TLS)
    wait_for_reason(kubectl, "GatewayApiMissing")
    install_crds("v1.5.1", "standard")
    kubectl.apply(manifest("gateway", port=str(gateway.PORT), address=gateway.NODE.ip))
    wait_for_reason(kubectl, "RoutePending")
    request.addfinalizer(gateway.start_traefik(program, kubectl, tmp_path / "traefik.log").kill)
    wait_for_reason(kubectl, "Configured")
    assert status(kubectl)["listeners"][0]["externalBootstrap"] == f"bootstrap.kafka.test:{gateway.PORT}"
    kubectl.wait("pod/outside", "condition=Ready", seconds=budgets.POD_RUNS)
    write_and_read(kubectl, "two", ["b0", "b1000"])

    scale(kubectl, 3)
    wait_for_reason(kubectl, "Configured")
    write_and_read(kubectl, "three", ["b0", "b1", "b1000"])
    scale(kubectl, 2)
    waiting.until(lambda: len(kubectl.list("tlsroutes")) == 3, "the route is deleted", seconds=budgets.SET)

    set_listener(kubectl, ROUTED | {"advertised": ADVERTISED | {"hostTemplate": "n{nodeId}.kafka.test"}})
    renamed = {"bootstrap.kafka.test", "n0.kafka.test", "n1000.kafka.test"}
    waiting.until(lambda: hostnames(kubectl) > renamed, "routes have both names", seconds=budgets.SET)
    waiting.until(
        lambda: hostnames(kubectl) == renamed and has_ready(kubectl, 2), "brokers are renamed", seconds=budgets.ROLLED
    )
    write_and_read(kubectl, "renamed", ["n0", "n1000"])

    set_listener(kubectl, ROUTED | {"advertised": ADVERTISED | {"bootstrapHost": "bootstrap.other.test"}})
    assert "orders-public-bootstrap" in wait_for_reason(kubectl, "RouteNotAccepted")


def test_services_follow_a_listener_from_load_balancers_to_routes_of_an_older_gateway_api(
    kubectl: Kubectl, orders: Orders, install_crds: InstallCrds
) -> None:
    install_crds("v1.4.1", "experimental")
    balanced = PUBLIC | {
        "type": "LoadBalancer",
        "scheme": "internal",
        "loadBalancerClass": "example.com/first",
        "loadBalancerSourceRanges": ["10.0.0.0/8"],
        "externalTrafficPolicy": "Local",
        "ipFamilyPolicy": "PreferDualStack",
        "advertised": {"hostTemplate": ADVERTISED["hostTemplate"]},
    }
    orders(brokers={"replicas": 1}, listeners=[balanced], security=TLS)
    before = starts(kubectl)
    wait_for_reason(kubectl, "AddressPending")
    with pytest.raises(KubectlError, match="scheme cannot be changed"):
        set_listener(kubectl, balanced | {"scheme": "internet-facing"})

    def spec() -> Manifest:
        found: Manifest = (kubectl.find("service", "orders-public-0") or {}).get("spec", {})
        return found

    set_listener(kubectl, balanced | {"loadBalancerClass": "example.com/second", "externalTrafficPolicy": "Cluster"})
    waiting.until(lambda: spec()["externalTrafficPolicy"] == "Cluster", "other changes apply", seconds=budgets.SET)
    assert spec()["loadBalancerClass"] == "example.com/first"
    kubectl.run("delete", "service", "orders-public-0")
    waiting.until(
        lambda: spec().get("loadBalancerClass") == "example.com/second", "it is replaced", seconds=budgets.SET
    )
    assert starts(kubectl) == before

    set_listener(kubectl, ROUTED)
    waiting.until(lambda: spec()["type"] == "ClusterIP", "the load balancer is released", seconds=budgets.SET)
    waiting.until(lambda: len(kubectl.list("tlsroutes")) == 2, "the routes exist", seconds=budgets.FOLLOWED)
    set_listener(kubectl, ROUTED | {"type": "Internal"})
    waiting.until(lambda: not kubectl.list("tlsroutes") and not spec(), "the listener is closed", seconds=budgets.SET)


def set_listener(kubectl: Kubectl, listener: Manifest) -> None:
    kubectl.patch("amq", "orders", {"spec": {"listeners": [listener]}})


def hostnames(kubectl: Kubectl) -> set[str]:
    return {name for each in kubectl.list("tlsroutes") for name in each["spec"]["hostnames"]}


def wait_for_reason(kubectl: Kubectl, reason: str) -> str:
    """Waits until the condition ListenersReady has this reason, and returns its message."""
    found: dict[str, str] = {}

    def has_reason() -> bool:
        found.update(next((each for each in status(kubectl)["conditions"] if each["type"] == "ListenersReady"), {}))
        return found.get("reason") == reason

    waiting.until(has_reason, f"ListenersReady has the reason {reason}", seconds=budgets.CORRECTED)
    print(found)
    return found["message"]


def write_and_read(kubectl: Kubectl, topic: str, hosts: list[str]) -> None:
    """Writes to every partition of a new topic through the Gateway, and reads the records back."""

    def shell(script: str) -> str:
        return kubectl.execute("outside", ["sh", "-ec", script], seconds=budgets.CLUSTER_READY)

    shell(f"seq 0 599 | sed 's/.*/&:&/' | {KCAT} -P -K: -t {topic}")
    assert sorted(map(int, shell(f"{KCAT} -C -e -q -t {topic}").split())) == list(range(600))
    metadata = shell(f"{KCAT} -L -t {topic}")
    for host in hosts:
        assert f"broker {host[1:]} at {host}.kafka.test:{gateway.PORT}" in metadata
        assert f"leader {host[1:]}," in metadata
