"""Cluster deletion when the operator watches all namespaces, and so may keep pods until it has seen how they exited."""

import time

import pytest

from e2e.aws import services
from e2e.cluster import waiting
from e2e.cluster.kubectl import Kubectl, Manifest
from e2e.conftest import Figure, Orders
from e2e.support import budgets
from e2e.support.brokers import SELECTOR, operators
from e2e.support.helm import OPERATOR, Helm, Values, operator_values
from e2e.support.load import LoadOn
from e2e.support.platform import Platform

pytestmark = pytest.mark.usefixtures("machines")

SEE_ITS_END = "automq.io/see-its-end"
"""The finalizer by which pods are held."""
LONG_SHUTDOWN_TIMEOUT = {"config": {"automq.shutdown.timeout.ms": "90000"}}
"""Brokers that wait for the bucket for as long as the operator may take to stop. By default they give up after 15 s."""


@pytest.fixture
def operator(platform: Platform, kubectl: Kubectl, helm: Helm) -> None:
    """An operator for all namespaces, whose permissions outlast the cluster's namespace."""
    values: Values = operator_values(platform, str(kubectl.namespace)) | {"watchNamespaces": []}
    helm.put("automq", OPERATOR, values | {"replicas": 1, "uninstallCheck": {"enabled": False}})


@pytest.mark.usefixtures("operator")
def test_pods_that_exit_without_an_operator_are_kept_for_it_and_no_volume_is_left(
    kubectl: Kubectl, orders: Orders, load: LoadOn, figure: Figure
) -> None:
    clients = load(orders(deletionPolicy="Delete", brokers=LONG_SHUTDOWN_TIMEOUT))
    clients.judge()
    claims = {each["metadata"]["uid"] for each in kubectl.list("pvc")}
    end_without_operator(kubectl)
    operators(kubectl, 1)
    back = time.monotonic()
    waiting.until(lambda: kubectl.find("amq", "orders") is None, "the cluster has ended", seconds=budgets.CLUSTER_ENDED)
    figure("brokers ended without an operator, it is back -> gone", time.monotonic() - back)
    assert kubectl.list("pvc") == []
    assert claims.isdisjoint(each["spec"].get("claimRef", {}).get("uid") for each in kubectl.list("pv"))


@pytest.mark.usefixtures("operator")
def test_a_cluster_that_lost_its_finalizer_while_it_ended_can_be_applied_again(
    kubectl: Kubectl, orders: Orders
) -> None:
    orders(deletionPolicy="Delete", brokers=LONG_SHUTDOWN_TIMEOUT)
    again = kubectl.get("amq", "orders") | {"metadata": {"name": "orders"}}
    end_without_operator(kubectl)
    kubectl.patch("amq", "orders", {"metadata": {"finalizers": None}})
    kubectl.apply(again)
    operators(kubectl, 1)
    kubectl.wait("amq/orders", "condition=Ready", seconds=budgets.RECREATED_READY)


@pytest.mark.usefixtures("operator")
def test_cluster_with_orphaned_pods_is_deleted_gracefully(kubectl: Kubectl, orders: Orders) -> None:
    orders(deletionPolicy="Delete")
    operators(kubectl, 0)
    kubectl.run("delete", "statefulsets", "--all", "--cascade=orphan")
    kubectl.run("delete", "amq", "orders", "--wait=false")
    assert len(kubectl.list("pods", SELECTOR)) == 3
    operators(kubectl, 1)
    waiting.until(lambda: kubectl.find("amq", "orders") is None, "the cluster has ended", seconds=budgets.CLUSTER_ENDED)
    assert (kubectl.list("pods", SELECTOR), kubectl.list("pvc")) == ([], [])


def end_without_operator(kubectl: Kubectl) -> None:
    """Delete the cluster, and stop the operator before the brokers have exited. The finalizer keeps their pods."""
    services.pause_s3()  # so that they cannot end before the operator is away
    try:
        kubectl.run("delete", "amq", "orders", "--wait=false")
        waiting.until(lambda: all(map(is_going, kubectl.list("pods", SELECTOR))), "brokers are told to end", seconds=30)
        operators(kubectl, 0)
    finally:
        services.resume_s3()
    waiting.until(lambda: all(map(has_ended, kubectl.list("pods", SELECTOR))), "brokers have ended", seconds=90)
    held = kubectl.list("pods", SELECTOR)
    assert len(held) == 3
    assert all(SEE_ITS_END in pod["metadata"]["finalizers"] for pod in held)
    ends = [pod["status"]["containerStatuses"][0]["state"]["terminated"] for pod in held]
    assert [each["exitCode"] for each in ends] == [0, 0, 0], ends


def is_going(pod: Manifest) -> bool:
    """Whether the pod is terminating."""
    return "deletionTimestamp" in pod["metadata"]


def has_ended(pod: Manifest) -> bool:
    """Whether the kubelet reports the pod as exited."""
    return all("terminated" in each["state"] for each in pod["status"]["containerStatuses"])
