"""The upgrade from release 0.5.0's charts and images, its rollback and its last step lock no client out."""

import time
from collections.abc import Callable
from pathlib import Path

import pytest
from automq_operator import names
from fakes.processes.releases import LAST_RELEASE, unpack

from e2e.cluster import local
from e2e.cluster.kubectl import Kubectl, Manifest
from e2e.conftest import Figure, merged
from e2e.images import images
from e2e.support import budgets
from e2e.support.brokers import SELECTOR, condition, status
from e2e.support.helm import Helm, Values
from e2e.support.load import TOPIC, Load, LoadOn
from e2e.support.platform import Platform
from e2e.support.shop import numbers, secret, shell, start_application
from e2e.support.upgrade import Release, Upgrade

pytestmark = [pytest.mark.slow, pytest.mark.timeout(1500), pytest.mark.usefixtures("helm")]

SMALL = {"brokers": {"replicas": 2}}
RATE = 100.0


@pytest.fixture
def last_release(machines: None, tmp_path: Path) -> Release:  # noqa: ARG001
    """Release 0.5.0, built from the git history, with its images on the nodes."""
    source = tmp_path / LAST_RELEASE
    source.mkdir()
    unpack(LAST_RELEASE, source)
    broker, operator = images.released("broker", source), images.released("operator", source)
    local.load(broker)
    local.load(operator)
    return Release(charts=source / "charts", broker_image=broker.name, operator_image=operator.name)


@pytest.fixture
def upgrade(kubectl: Kubectl, helm: Helm, platform: Platform, last_release: Release) -> Upgrade:
    return Upgrade(kubectl, helm, platform, last_release)


def test_an_open_cluster_stays_open_under_load(
    kubectl: Kubectl, upgrade: Upgrade, orders_manifest: Manifest, load: LoadOn, figure: Figure
) -> None:
    upgrade.install(merged(orders_manifest["spec"], SMALL))
    clients, began = load(status(kubectl)["bootstrap"], rate=RATE), time.monotonic()
    for step in (*steps_before_the_last(upgrade), upgrade.finish):
        step()
        check_admitted(clients)
    stall = clients.longest_stall(began)
    clients.judge()
    figure("longest stall", stall)


def test_a_secure_cluster_stays_secure_under_load_and_keeps_tls_between_brokers(
    kubectl: Kubectl,
    upgrade: Upgrade,
    secure_manifest: Manifest,
    manifest: Callable[..., str],
    load: LoadOn,
    figure: Figure,
    tmp_path: Path,
) -> None:
    upgrade.install(merged(secure_manifest["spec"], SMALL))
    kubectl.apply(manifest("load_user"))
    kubectl.wait("amqu/load", "condition=Ready", seconds=budgets.POD_RUNS)
    login = write_login(secret(kubectl, "load"), tmp_path)
    clients, began = load(status(kubectl)["bootstrap"], rate=RATE, login=login), time.monotonic()

    def finish() -> None:
        assert condition(kubectl, "UpgradePending") == "True"
        upgrade.finish()

    for step in (*steps_before_the_last(upgrade), finish):
        step()
        check_admitted(clients)
        assert internal_tls(kubectl) == {"required"}
        with pytest.raises(AssertionError, match=r"(?i)authoriz"):
            clients.create_topic("forbidden")
    stall = clients.longest_stall(began)
    clients.judge()
    figure("longest stall", stall)


def test_a_cluster_without_acls_keeps_its_logins_and_its_anonymous_external_listener_with_helm_4(
    kubectl: Kubectl, platform: Platform, last_release: Release, secure_manifest: Manifest, manifest: Callable[..., str]
) -> None:
    # No load balancer exists here, so the clients use the addresses that its Services have inside Kubernetes.
    advertised = {"hostTemplate": f"orders-public-{{nodeId}}.{kubectl.namespace}.svc"}
    values: Values = {
        "brokers": {"replicas": 1},
        "listeners": [
            {"name": "login", "tls": True, "authentication": ["ScramSha512"]},
            {"name": "public", "port": 9094, "type": "LoadBalancer", "advertised": advertised, "allowAnonymous": True},
        ],
        "security": {"tls": {"generated": {}}, "disableAuthorization": True},
    }
    upgrade = Upgrade(kubectl, Helm(kubectl, "helm4"), platform, last_release)
    upgrade.install(merged(secure_manifest["spec"], values))
    start_application(kubectl, manifest("shop"))
    sent = 0
    for step in (*steps_before_the_last(upgrade), upgrade.finish):
        step()
        for kcat in ("sh /shop/kcat.sh /users/scram", "kcat -b orders-public-bootstrap:9094 -m 20"):
            shell(kubectl, f"seq {sent} {sent + 99} | {kcat} -P -t numbers -X enable.idempotence=true")
            sent += 100
        assert numbers(kubectl) == list(range(sent))


def steps_before_the_last(upgrade: Upgrade) -> list[Callable[[], None]]:
    """Return the steps of an upgrade, its rollback, and another upgrade without its last step."""
    forward: list[Callable[[], None]] = [upgrade.upgrade_operator, upgrade.upgrade_brokers]
    return [*forward, upgrade.roll_back, *forward]


def internal_tls(kubectl: Kubectl) -> set[str | None]:
    """Return the stages that the brokers have reached in the change to TLS between them."""
    return {pod["metadata"]["annotations"].get(names.INTERNAL_TLS) for pod in kubectl.list("pods", SELECTOR)}


def check_admitted(clients: Load) -> None:
    """Check that the running producers write to every partition, and that a new client is admitted."""
    clients.writable_after(time.monotonic(), seconds=budgets.CONTAINER_BACK)
    clients.create_topic(TOPIC)


def write_login(user: dict[str, str], folder: Path) -> Path:
    """Write the client properties for a user's Secret, and return their file."""
    (folder / "ca.crt").write_text(user["ca.crt"])
    properties = {
        "security.protocol": user["security.protocol"],
        "ssl.ca.location": folder / "ca.crt",
        "sasl.mechanism": user["sasl.mechanism"],
        "sasl.username": user["username"],
        "sasl.password": user["password"],
    }
    file = folder / "login.properties"
    file.write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
    return file
