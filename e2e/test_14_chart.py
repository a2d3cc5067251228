"""The operator chart on a real API server: its RBAC, its admission policy and the uninstall check."""

import re
from collections.abc import Callable
from typing import Any

import pytest
from kubernetes import client, config

from e2e.cluster import layout, node, waiting
from e2e.cluster.kubectl import Kubectl, KubectlError
from e2e.conftest import Orders
from e2e.support import budgets
from e2e.support.brokers import brokers, has_ready
from e2e.support.helm import OPERATOR, Helm, HelmError, operator_values
from e2e.support.platform import Platform
from e2e.support.pods import consume, produce, roll_out, uid_of


def account(kubectl: Kubectl) -> str:
    """Return the option that makes kubectl impersonate the operator."""
    return f"--as=system:serviceaccount:{kubectl.namespace}:automq-operator"


def test_without_the_cluster_role_a_cluster_lives_and_says_what_is_off(
    kubectl: Kubectl, helm: Helm, platform: Platform, orders: Orders, manifest: Callable[..., str]
) -> None:
    kubectl.apply(manifest("client"))
    values = operator_values(platform, str(kubectl.namespace))
    helm.put("automq", OPERATOR, values | {"rbac": {"clusterRole": False}})
    assert kubectl.run("auth", "can-i", "list", "pods", account(kubectl)).strip() == "yes"
    for right in ("list nodes", "list persistentvolumes", "delete volumeattachments", "get namespaces"):
        with pytest.raises(KubectlError):
            kubectl.run("auth", "can-i", *right.split(), account(kubectl))
    bootstrap = orders()
    kubectl.wait("amq/orders", "condition=PermissionsMissing", seconds=30)
    kubectl.wait("pod/client", "condition=Ready", seconds=budgets.POD_RUNS)
    produce(kubectl, bootstrap, range(100))

    pod = sorted(brokers(kubectl))[0]
    before = uid_of(kubectl, pod)
    kubectl.run("delete", "pod", pod, seconds=90)
    waiting.until(lambda: uid_of(kubectl, pod) not in ("", before), "another pod is there", seconds=60)
    waiting.until(lambda: has_ready(kubectl, 3), "three brokers are healthy", seconds=budgets.SCALED)
    kubectl.run("scale", "amq/orders", "--replicas=4")
    waiting.until(lambda: has_ready(kubectl, 4), "four brokers are healthy", seconds=budgets.SCALED)
    assert consume(kubectl, bootstrap) == list(range(100))
    logs = kubectl.run("logs", "deployment/automq-operator", "--tail=-1")
    assert not re.search(r"\b403\b|Traceback", logs), logs


@pytest.mark.usefixtures("machines")
def test_operator_may_only_remove_volumes_in_use_from_a_nodes_status(
    kubectl: Kubectl, helm: Helm, platform: Platform, cluster: Kubectl, manifest: Callable[..., str]
) -> None:
    kubectl.apply(manifest("ledger"))
    values = {"unattendedFailover": {"enabled": True}, "replicas": 1}
    helm.put("automq", OPERATOR, operator_values(platform, str(kubectl.namespace)) | values)
    roll_out(kubectl, "ledger", seconds=budgets.POD_RUNS)
    who = account(kubectl)
    node.freeze(layout.node("a1"))  # its kubelet would restore the entry
    (volume,) = cluster.get("node", "a1")["status"]["volumesInUse"]
    removal = {"op": "remove", "path": "/status/volumesInUse/0"}
    for change in (
        {"op": "add", "path": "/status/volumesInUse/-", "value": f"{volume}-other"},
        {"op": "replace", "path": "/status/conditions/0/status", "value": "Unknown"},
        {"op": "replace", "path": "/status/allocatable/cpu", "value": "0"},
        {"op": "replace", "path": "/status/addresses/0/address", "value": layout.node("a2").ip},
        {"op": "remove", "path": "/status/volumesAttached"},
        {"op": "add", "path": "/metadata/labels/a", "value": "b"},
        {"op": "add", "path": "/metadata/annotations/a", "value": "b"},
    ):
        assert "may only remove entries" in patch_status(cluster, who, "a1", change), change
        assert "may only remove entries" in patch_status(cluster, who, "a1", change, removal), change
    cordon = ("patch", "node", "a1", "-p", '{"spec":{"unschedulable":true}}')  # `kubectl cordon` exits with 0 if denied
    assert "forbidden" in denial(cluster, who, *cordon)

    is_there = {"op": "test", "path": "/status/volumesInUse/0", "value": volume}
    assert patch_status(cluster, who, "a1", is_there, removal) == ""
    assert "volumesInUse" not in cluster.get("node", "a1")["status"]
    leases = cluster.within("kube-node-lease")
    assert leases.run("get", "lease", "a1", who)
    assert "forbidden" in denial(leases, who, "delete", "lease", "a1", "--dry-run=server")


def patch_status(cluster: Kubectl, who: str, name: str, *operations: dict[str, str]) -> str:
    """Patch a node's status as the operator, and return the denial or ''. kubectl would also need `get` on it."""
    load: Any = config.new_client_from_config
    with load(str(cluster.kubeconfig)) as api:
        api.set_default_header("Impersonate-User", who.removeprefix("--as="))
        core: Any = client.CoreV1Api(api)
        try:
            core.patch_node_status(name, list(operations), _content_type="application/json-patch+json")
        except client.ApiException as error:
            return str(error)
    return ""


def denial(cluster: Kubectl, who: str, *command: str) -> str:
    """Return the API server's denial of this command for the operator's account. Fail if it is allowed."""
    with pytest.raises(KubectlError) as refused:
        cluster.run(*command, who)
    return str(refused.value)


@pytest.mark.usefixtures("operator")
def test_the_commands_of_the_runbooks_work(kubectl: Kubectl, orders: Orders) -> None:
    orders()
    pod = sorted(brokers(kubectl))[0]
    token = ["--token-file", "/etc/automq/secrets/admin.token"]
    for what in ("status", "brokers", "recoveries", "moves", "decisions"):
        assert kubectl.execute(pod, ["automq", "cluster", what, *token]), what
    assert kubectl.execute(pod, ["automq", "cluster", "rebalance", "--dry-run", *token])
    host = f"{pod}.orders-brokers.{kubectl.namespace}.svc"
    assert kubectl.execute(pod, ["python", "-c", f"import socket; socket.create_connection(('{host}', 9091), 3)"]) == ""
    resource = kubectl.run("get", "amq", "orders", "-o", "yaml")
    plan = ("exec", "-i", "deploy/automq-operator", "--", "automq-operator", "plan", "-f", "/dev/stdin")
    assert kubectl.run(*plan, stdin=resource)


def test_helm_does_not_uninstall_the_operator_while_clusters_exist(
    kubectl: Kubectl, helm: Helm, platform: Platform, orders: Orders
) -> None:
    values = operator_values(platform, str(kubectl.namespace))
    helm.put("automq", OPERATOR, values)
    orders()
    with pytest.raises(HelmError, match=f"delete them first: {kubectl.namespace}/orders") as refused:
        helm.uninstall("automq")
    assert kubectl.get("deployment", "automq-operator")["status"]["readyReplicas"] == 2
    undo = re.search(r"helm (rollback automq \d+) -n", str(refused.value))
    assert undo is not None, refused.value
    helm.run(*undo[1].split())
    helm.put("automq", OPERATOR, values)

    with pytest.raises(HelmError, match=f"leaves out AutoMQClusters that exist.* {kubectl.namespace}/orders"):
        helm.put("automq", OPERATOR, values | {"watchNamespaces": ["elsewhere"]})
    kubectl.run("delete", "amq", "orders", seconds=budgets.CLUSTER_ENDED)
    helm.uninstall("automq")
    assert kubectl.find("deployment", "automq-operator") is None
    assert kubectl.find("lease", "automq-operator") is None
    assert kubectl.find("crd", "automqclusters.automq.io") is not None
