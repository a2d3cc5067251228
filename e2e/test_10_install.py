"""Installation: from the operator's chart and a 15-line manifest to the first acknowledged record."""

import time
from collections.abc import Callable

import pytest

from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl, Manifest
from e2e.conftest import Figure, Orders, merged
from e2e.support import budgets
from e2e.support.brokers import status
from e2e.support.helm import CLUSTER, OPERATOR, Helm, operator_values
from e2e.support.platform import Platform
from e2e.support.pods import consume, produce
from e2e.support.shop import refusal, shell, start_application

NO_STORE = "http://127.0.0.1:9"
"""An endpoint at which nothing listens in a broker's pod."""


@pytest.mark.smoke
def test_the_first_message_is_acknowledged_after_helm_install_and_fifteen_lines_of_yaml(
    kubectl: Kubectl, helm: Helm, platform: Platform, orders: Orders, manifest: Callable[..., str], figure: Figure
) -> None:
    kubectl.apply(manifest("client"))
    kubectl.wait("pod/client", "condition=Ready", seconds=budgets.POD_RUNS)
    kubectl.run("delete", "crd", "automqclusters.automq.io", "--ignore-not-found", seconds=60)
    began = time.monotonic()
    helm.put("automq", OPERATOR, operator_values(platform, str(kubectl.namespace)))
    applied = time.monotonic()
    bootstrap = orders()
    produce(kubectl, bootstrap, range(1000))
    figure("helm install -> first thousand records", time.monotonic() - began, most=budgets.FIRST_MESSAGE)
    figure("of these after the resource was applied", time.monotonic() - applied)
    assert consume(kubectl, bootstrap) == list(range(1000))

    kubectl.run("delete", "amq", "orders", seconds=budgets.CLUSTER_ENDED)
    kubectl.run("wait", "statefulset", "--all", "--for=delete", "--timeout=30s", seconds=35)


@pytest.mark.usefixtures("operator")
def test_wrong_endpoint_is_reported_and_correcting_it_is_enough(
    kubectl: Kubectl, orders_manifest: Manifest, manifest: Callable[..., str], figure: Figure
) -> None:
    kubectl.apply(manifest("client"))
    begin_without_store(kubectl, orders_manifest)
    kubectl.apply(orders_manifest)
    corrected = time.monotonic()
    kubectl.wait("amq/orders", "condition=Ready", seconds=budgets.CORRECTED)
    figure("wrong endpoint corrected -> Ready", time.monotonic() - corrected, most=budgets.CORRECTED)
    kubectl.wait("pod/client", "condition=Ready", seconds=budgets.POD_RUNS)
    produce(kubectl, status(kubectl)["bootstrap"], range(100))
    assert consume(kubectl, status(kubectl)["bootstrap"]) == list(range(100))


@pytest.mark.usefixtures("operator")
def test_volumes_of_brokers_that_never_opened_their_wals_are_not_kept(
    kubectl: Kubectl, orders_manifest: Manifest
) -> None:
    begin_without_store(kubectl, orders_manifest)
    kubectl.run("delete", "amq", "orders", seconds=budgets.CLUSTER_ENDED)
    assert len(kubectl.list("pvc")) == 3


@pytest.mark.usefixtures("operator")
def test_the_clusters_chart_refuses_an_anonymous_client_by_default(
    kubectl: Kubectl, helm: Helm, manifest: Callable[..., str], secure_manifest: Manifest
) -> None:
    helm.put("orders", CLUSTER, secure_manifest["spec"])
    start_application(kubectl, manifest("shop"))
    shell(kubectl, "seq 0 99 | sh /shop/kcat.sh /users/scram -P -t numbers")
    anonymous = f"kcat -b {status(kubectl)['bootstrap']} -L -m 2"
    for options in ("", "-X security.protocol=SSL -X ssl.ca.location=/users/scram/ca.crt"):
        assert "Failed to acquire metadata" in refusal(kubectl, f"{anonymous} {options}")
    helm.uninstall("orders")
    kubectl.run("wait", "statefulset", "--all", "--for=delete", "--timeout=60s", seconds=65)


def begin_without_store(kubectl: Kubectl, resource: Manifest) -> None:
    """Apply the resource with a wrong endpoint, and wait until its status names that endpoint."""
    kubectl.apply(merged(dict(resource), {"spec": {"storage": {"s3": {"endpoint": NO_STORE}}}}))
    waiting.until(lambda: "storage.s3" in str(status(kubectl)), "the cause is reported", seconds=budgets.CLUSTER_READY)
