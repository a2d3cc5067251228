"""An application in a second namespace, as in docs/deploy/connect-applications.md: a password rotation loses no record."""

import base64
from collections.abc import Callable, Iterator

import pytest

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl, KubectlError, Manifest
from e2e.conftest import merged
from e2e.support import budgets
from e2e.support.brokers import brokers, starts
from e2e.support.helm import OPERATOR, Helm, operator_values
from e2e.support.platform import Platform

KCAT = "sh /shop/kcat.sh"
READER = {
    "apiVersion": "automq.io/v1alpha2",
    "kind": "AutoMQUser",
    "metadata": {"name": "audit", "labels": {"automq.io/cluster": "orders"}},
    "spec": {"allow": [{"topics": ["*"], "to": ["Read"]}]},
}


@pytest.fixture
def shop(platform: Platform, kubectl: Kubectl, helm: Helm) -> Iterator[Kubectl]:
    """kubectl in a second namespace, in which the operator has only the Role of applicationNamespaces."""
    name = f"{kubectl.namespace}-shop"
    platform.kubectl.run("create", "namespace", name)
    beside = {"replicas": 1, "applicationNamespaces": [name], "uninstallCheck": {"enabled": False}}
    helm.put("automq", OPERATOR, operator_values(platform, str(kubectl.namespace)) | beside)
    yield platform.kubectl.within(name)
    platform.kubectl.run("delete", "namespace", name, "--wait=false", "--ignore-not-found")


def test_an_application_in_a_second_namespace_rotates_its_password_and_loses_no_record(
    kubectl: Kubectl, shop: Kubectl, secure_manifest: Manifest, manifest: Callable[..., str]
) -> None:
    secure = {"spec": {"brokers": {"replicas": 2}}}
    kubectl.apply(merged(dict(secure_manifest), secure), READER)
    kubectl.wait("amq/orders", "condition=Ready", seconds=budgets.CLUSTER_READY)
    before = starts(kubectl)
    shop.apply(manifest("application", cluster_namespace=str(kubectl.namespace)))
    is_refused = lambda: "NotAllowed" in shop.run("get", "amqu", "shop-app")  # noqa: E731
    waiting.until(is_refused, "the namespace is refused by default", seconds=budgets.RIGHTS_END)
    assert shop.find("secret", "shop-app") is None

    prefixes = {each: ["shop-"] for each in ("userPrefixes", "topicPrefixes", "groupPrefixes")}
    allowed = {"spec": {"applicationNamespaces": [{"name": shop.namespace, **prefixes}]}}
    kubectl.patch("amq", "orders", allowed)
    for each in ("amqt/shop-numbers", "amqu/shop-app", "pod/shop"):
        shop.wait(each, "condition=Ready", seconds=budgets.POD_RUNS)
    assert shop.get("secret", "shop-app")["metadata"]["labels"]["team"] == "shop"
    waiting.until(lambda: not error_of(shop, f"{KCAT} /etc/kafka -L"), "the user logs in", seconds=budgets.POD_RUNS)

    sent = rotate_under_load(shop)
    assert starts(kubectl) == before

    def is_shut_out() -> bool:
        return "Authentication failed" in error_of(shop, f"{KCAT} /etc/kafka -L -m 3")

    kubectl.patch("amq", "orders", {"spec": {"applicationNamespaces": None}})
    waiting.until(is_shut_out, "the withdrawn user is refused", seconds=budgets.RIGHTS_END)
    kubectl.patch("amq", "orders", allowed)
    waiting.until(lambda: not is_shut_out(), "the same password logs in again", seconds=budgets.POD_RUNS)
    shop.wait("amqt/shop-numbers", "condition=Ready", seconds=budgets.RIGHTS_END)
    assert shop.get("amqt", "shop-numbers")["metadata"]["finalizers"]
    shop.run("delete", "amqu", "shop-app")
    waiting.until(is_shut_out, "the deleted user is refused", seconds=budgets.RIGHTS_END)

    shop.run("delete", "namespace", str(shop.namespace), seconds=budgets.CLUSTER_ENDED)
    assert read_as_auditor(kubectl) == list(range(sent))


def rotate_under_load(shop: Kubectl) -> int:
    """Rotate while a producer logs in again and again and a consumer group stays connected; return the record count."""
    group = f"{KCAT} /tmp/old -G shop-readers -X auto.offset.reset=earliest -u -q shop-numbers"
    shell(shop, f"cp -rL /etc/kafka /tmp/old; sh /shop/load.sh > /tmp/log 2>&1 & {group} > /tmp/read 2> /tmp/errors &")
    waiting.until(lambda: shell(shop, "head -1 /tmp/read") != "", "the group reads", seconds=budgets.FIRST_MESSAGE)

    shop.run("annotate", "amqu", "shop-app", "automq.io/new-password=1")
    waiting.until(
        lambda: not error_of(shop, 'new="$(cat /tmp/now/password)" && [ "$new" != "$(cat /tmp/old/password)" ]'),
        "the producer uses the new password",
        seconds=budgets.ROTATION_STEP,
        every_seconds=2.0,
    )
    old_login = f"{KCAT} /tmp/old -L -m 3"
    assert error_of(shop, old_login) == ""
    shop.patch("amqu", "shop-app", {"spec": {"authentication": {"previousPasswordSeconds": 0}}})
    waiting.until(
        lambda: "Authentication failed" in error_of(shop, old_login), "the old password ends", seconds=budgets.POD_RUNS
    )

    sent = int(shell(shop, "sleep 2; touch /tmp/stop; until [ -s /tmp/sent ]; do sleep 0.2; done; cat /tmp/sent"))
    assert shell(shop, "cat /tmp/failed") == ""
    assert sent >= 300
    waiting.until(lambda: int(shell(shop, "wc -l < /tmp/read")) >= sent, "the group has all", seconds=budgets.POD_RUNS)
    assert sorted(map(int, shell(shop, "cat /tmp/read").split())) == list(range(sent))
    return sent


def read_as_auditor(kubectl: Kubectl) -> list[int]:
    """Every record of the application's topic, sorted, read by a user of the cluster's namespace."""
    pod = next(iter(brokers(kubectl)))
    properties = base64.b64decode(kubectl.get("secret", "audit")["data"]["client.properties"]).decode()
    kubectl.run("exec", "-i", pod, "--", "sh", "-c", "cat > /tmp/client", stdin=properties)
    read = ["automq", "consume", "shop-numbers", "--from-beginning", "--until-end", "--command-config", "/tmp/client"]
    return sorted(map(int, kubectl.execute(pod, read, seconds=budgets.POD_RUNS).split()))


def shell(shop: Kubectl, line: str) -> str:
    """The output of a command in the application's pod. Raises KubectlError."""
    return shop.execute("shop", ["sh", "-c", line], seconds=90)


def error_of(shop: Kubectl, line: str) -> str:
    """Return the command's error output, or '' if it succeeds."""
    try:
        shell(shop, line)
    except KubectlError as error:
        return str(error)
    return ""
