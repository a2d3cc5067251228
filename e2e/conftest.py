"""Fixtures of the end-to-end tests: a cluster, a namespace per test, restored nodes, and a check for doubly opened disks."""

import os
from collections.abc import Callable, Generator, Iterator
from itertools import count
from pathlib import Path
from string import Template
from typing import Any, Protocol

import pytest
import yaml

from e2e.cluster import local, network, node, waiting
from e2e.cluster.kubectl import Kubectl, KubectlError, Manifest
from e2e.cluster.layout import ALL_ZONES, Node
from e2e.csi.disks import Attachment, Disks
from e2e.images.images import all_images
from e2e.kind import cluster as kind
from e2e.support import budgets, report
from e2e.support.helm import OPERATOR, Helm, operator_values
from e2e.support.load import PLACE, RATE, Load, LoadOn
from e2e.support.paths import DISKS
from e2e.support.platform import Ground, Platform, chosen, given, on_kind, ours


class Orders(Protocol):
    """See `orders`."""

    def __call__(self, **spec: Any) -> str: ...


class Figure(Protocol):
    """See `figure`."""

    def __call__(self, name: str, seconds: float, *, most: float | None = None) -> None: ...


MANIFESTS = Path(__file__).resolve().parent / "manifests"


@pytest.fixture(scope="session")
def platform() -> Iterator[Platform]:
    """The cluster of this run. If the tests started it, it is stopped afterwards."""
    match chosen():
        case Ground.GIVEN:
            yield given()
        case Ground.KIND:
            yield from _on_kind()
        case Ground.LOCAL:
            yield from _on_local()


def _on_kind() -> Iterator[Platform]:
    was_up = kind.is_up()
    kind.up()
    yield on_kind()
    if not was_up and not os.environ.get("AUTOMQ_E2E_KEEP"):
        kind.down()


def _on_local() -> Iterator[Platform]:
    was_up = local.is_up()
    local.up()
    Disks(DISKS).delays.switch(on=False)  # an interrupted run may have left them on
    make_whole(local.kubectl())
    yield ours()
    if not was_up and not os.environ.get("AUTOMQ_E2E_KEEP"):
        local.down()
        assert local.leftovers() == []


@pytest.fixture(scope="session")
def cluster(platform: Platform) -> Kubectl:
    """kubectl for cluster-scoped objects."""
    return platform.kubectl


@pytest.fixture(scope="session")
def numbers() -> Iterator[int]:
    """1, 2, 3, ... over the whole run."""
    return count(1)


@pytest.fixture
def kubectl(platform: Platform, numbers: Iterator[int], disks: Disks) -> Iterator[Kubectl]:
    """kubectl in a new namespace. After the test the namespace is deleted and all nodes are restored."""
    name = f"test-{os.getpid()}-{next(numbers)}"
    cluster = platform.kubectl
    cluster.run("create", "namespace", name)
    yield cluster.within(name)
    if platform.is_ours:
        make_whole(cluster)
    cluster.run("delete", "namespace", name, "--wait=false")
    cluster.within(name).run("delete", "pods", "--all", "--grace-period=1", "--wait=false")
    # Deleting the namespace itself takes Kubernetes ten more seconds, which the test need not wait for.
    waiting.until(lambda: not cluster.within(name).list("pods"), f"no pod is left in {name}", seconds=60)
    waiting.until(lambda: not disks.all(Attachment), "no disk is attached", seconds=60)


@pytest.fixture
def manifest(platform: Platform) -> Callable[..., str]:
    """manifest(NAME, ...): the text of manifests/NAME.yaml with the platform's values and those given for its $variables."""

    def fill_in(name: str, **values: str) -> str:
        text = Template((MANIFESTS / f"{name}.yaml").read_text())
        return text.substitute(platform.values() | values)

    return fill_in


@pytest.fixture
def helm(platform: Platform, kubectl: Kubectl) -> Iterator[Helm]:
    """Helm for the test's namespace. Teardown deletes the clusters and then the releases. The CRDs stay."""
    helm = Helm(kubectl)
    yield helm
    if kubectl.find("crd", "automqclusters.automq.io") is not None:
        end_clusters(kubectl)
    if platform.is_ours:
        make_whole(platform.kubectl)  # the pod of an uninstall hook could land on a dead node that still looks Ready
    for release in helm.run("list", "--all", "--short").split():
        helm.uninstall(release)


@pytest.fixture
def operator(platform: Platform, kubectl: Kubectl, helm: Helm) -> None:
    """One operator for the test's namespace, with only the permissions that its chart grants."""
    beside = {"replicas": 1, "uninstallCheck": {"enabled": False}}
    helm.put("automq", OPERATOR, operator_values(platform, str(kubectl.namespace)) | beside)


@pytest.fixture
def orders_manifest(platform: Platform, kubectl: Kubectl, manifest: Callable[..., str]) -> Manifest:
    """The AutoMQCluster of manifests/orders.yaml. The Secret that it names is created."""
    fields = platform.bucket_fields(str(kubectl.namespace))
    secret, resource = yaml.safe_load_all(manifest("orders", **fields))
    kubectl.apply(secret)
    made: Manifest = resource
    return made


@pytest.fixture
def secure_manifest(orders_manifest: Manifest) -> Manifest:
    """The same AutoMQCluster with the default listener and security: TLS, SCRAM and ACLs."""
    spec = {key: each for key, each in orders_manifest["spec"].items() if key not in ("listeners", "security")}
    return {**orders_manifest, "spec": spec}


@pytest.fixture
def attended(orders_manifest: Manifest) -> None:
    """Switch unattended failover off, so that the operator waits for proof that a node is dead."""
    orders_manifest["spec"]["failover"] = {"unattended": False}


@pytest.fixture
def orders(kubectl: Kubectl, orders_manifest: Manifest) -> Orders:
    """orders(...): create that AutoMQCluster, wait until it is Ready, and return its bootstrap servers.

    The other arguments than `ready_s` are merged into the resource's spec.
    """

    def make(*, ready_s: float = budgets.CLUSTER_READY, **spec: Any) -> str:
        kubectl.apply({**orders_manifest, "spec": merged(orders_manifest["spec"], spec)})
        kubectl.wait("amq/orders", "condition=Ready", seconds=ready_s)
        bootstrap: str = kubectl.get("amq", "orders")["status"]["bootstrap"]
        return bootstrap

    return make


@pytest.fixture
def load(platform: Platform, tmp_path: Path) -> Iterator[LoadOn]:
    """load(BOOTSTRAP): start librdkafka clients. The test ends them with `judge`."""
    if not platform.is_ours:
        pytest.skip("only the local cluster is ours: clients outside of it do not reach it")
    begun: list[Load] = []

    def begin(bootstrap: str, *, place: Node = PLACE, rate: float = RATE, login: Path | None = None) -> Load:
        begun.append(Load(tmp_path / f"load-{len(begun)}", bootstrap, place=place, rate=rate, login=login))
        begun[-1].start()
        return begun[-1]

    yield begin
    for each in begun:
        each.end()


@pytest.fixture
def figure(record_property: Callable[[str, object], None]) -> Figure:
    """figure(NAME, SECONDS, most=LIMIT): record a duration for the run's summary, and assert that it is within the limit."""

    def note(name: str, seconds: float, *, most: float | None = None) -> None:
        record_property(name, f"{seconds:6.1f} s" + (f", at most {most:.0f} s" if most is not None else ""))
        if most is not None and seconds > most:
            raise waiting.TooLate(f"{name}: {seconds:.1f} s, at most {most:.0f} s")

    return note


@pytest.fixture(autouse=True)
def disks() -> Iterator[Disks]:
    """The CSI driver's state. Every test fails if a disk was ever about to be open on two machines."""
    disks = Disks(DISKS)
    before = len(disks.violations())
    yield disks
    disks.inject({})
    assert disks.violations()[before:] == []


@pytest.fixture
def machines(platform: Platform) -> None:
    """Required by tests that inspect the cluster's machines or inject faults into them."""
    if not platform.is_ours:
        pytest.skip("only the local cluster is ours: its machines are left alone")


@pytest.fixture
def cloud_delays(request: pytest.FixtureRequest, disks: Disks) -> Iterator[None]:
    """Volumes move and instances shut down as slowly as on AWS. Every failover test uses this."""
    request.getfixturevalue("machines")
    request.getfixturevalue(
        "helm"
    )  # ORDER: its teardown, which deletes the clusters, comes after the delays have ended
    disks.delays.switch(on=True)
    yield
    disks.delays.switch(on=False)


@pytest.fixture
def third_zone(request: pytest.FixtureRequest) -> Iterator[None]:
    """Two more nodes in a third zone. List it first, so that it outlasts the test's namespace."""
    request.getfixturevalue("machines")
    local.add_third_zone()
    yield
    local.remove_third_zone()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Attach the cluster's current state to the report of a failed test."""
    result = yield
    kubectl = getattr(item, "funcargs", {}).get("kubectl")
    if call.when == "call" and result.failed and kubectl is not None:
        result.sections.extend(report.sections(kubectl))
    return result


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print every scenario with its measured durations."""
    for outcome in ("passed", "failed"):
        for each in terminalreporter.getreports(outcome):
            if each.when == "call":
                terminalreporter.write_line(f"{outcome} {each.duration:6.1f} s  {each.nodeid.rpartition('::')[2]}")
                for name, text in each.user_properties:
                    terminalreporter.write_line(f"                  {text}  {name}")


def end_clusters(kubectl: Kubectl) -> None:
    """Delete every AutoMQCluster of the namespace. If one is not gone in time, print the cluster's state."""
    limit = budgets.CLUSTER_ENDED
    try:
        kubectl.run("delete", "amq", "--all", f"--timeout={limit:.0f}s", seconds=limit + 5)
    except KubectlError:
        for title, text in report.sections(kubectl):  # now, because the next step deletes all of it
            print(f"--- {title}\n{text}")
        raise


def merged(below: dict[str, Any], above: dict[str, Any]) -> dict[str, Any]:
    """Merge two dictionaries recursively. On a conflict `above` wins."""
    both = {key: merged(below[key], above[key]) for key in below.keys() & above.keys() if isinstance(above[key], dict)}
    return {**below, **above, **both}


def make_whole(cluster: Kubectl) -> None:
    """Undo all node faults. A node whose instance was terminated returns as a new machine without images."""
    images = [image.archive for image in all_images()]
    for zone in ALL_ZONES:
        network.heal_zone(zone)
    for one in local.members():
        node.thaw(one)
        node.heal(one)
        local.switch_on(one, images)
        cluster.run("uncordon", one.name)
        taints = cluster.get("node", one.name)["spec"].get("taints", [])
        if any(taint["key"] == local.OUT_OF_SERVICE for taint in taints):
            cluster.run("taint", "node", one.name, f"{local.OUT_OF_SERVICE}-")
