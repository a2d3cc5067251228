"""Drives the application of manifests/shop.yaml, which logs in to a cluster with secure defaults."""

import base64

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl, KubectlError, Manifest
from e2e.support import budgets


def open_shop(kubectl: Kubectl, cluster: Manifest, shop: str) -> None:
    """Create the cluster and the application, and wait until the application can log in."""
    kubectl.apply(cluster)
    start_application(kubectl, shop)


def start_application(kubectl: Kubectl, shop: str) -> None:
    """Wait for the cluster, create the application, and wait until it can log in."""
    kubectl.wait("amq/orders", "condition=Ready", seconds=budgets.CLUSTER_READY)
    kubectl.apply(shop)
    for each in ("amqt/numbers", "amqu/scram", "pod/shop"):
        kubectl.wait(each, "condition=Ready", seconds=budgets.POD_RUNS)
    waiting.until(
        lambda: not refusal(kubectl, "sh /shop/kcat.sh /users/scram -L"), "the user logs in", seconds=budgets.POD_RUNS
    )


def secret(kubectl: Kubectl, name: str) -> dict[str, str]:
    """Return the Secret's data."""
    return {key: base64.b64decode(each).decode() for key, each in kubectl.get("secret", name)["data"].items()}


def shell(kubectl: Kubectl, line: str) -> str:
    """The output of a command in the application's pod. Raises KubectlError."""
    return kubectl.execute("shop", ["sh", "-c", line], seconds=90)


def refusal(kubectl: Kubectl, line: str) -> str:
    """Return the command's error output, or '' if it succeeds."""
    try:
        shell(kubectl, line)
    except KubectlError as error:
        return str(error)
    return ""


def numbers(kubectl: Kubectl) -> list[int]:
    """Return every record, sorted and including duplicates."""
    return sorted(map(int, shell(kubectl, "sh /shop/kcat.sh /users/scram -C -t numbers -e -q -o beginning").split()))
