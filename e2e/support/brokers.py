"""Queries and actions on the brokers of the cluster `orders`."""

import json
import time
from collections.abc import Callable
from typing import Any

from e2e.cluster import layout, node, waiting
from e2e.cluster.kubectl import Kubectl
from e2e.support import budgets

SELECTOR = "--selector=app.kubernetes.io/instance=orders,app.kubernetes.io/component=broker"
OPERATORS = "--selector=app.kubernetes.io/name=automq-operator"


def brokers(kubectl: Kubectl) -> dict[str, str]:
    """Return the node of each broker pod, or '' for an unscheduled pod."""
    return {pod["metadata"]["name"]: pod["spec"].get("nodeName", "") for pod in kubectl.list("pods", SELECTOR)}


def starts(kubectl: Kubectl) -> dict[str, tuple[str, int]]:
    """Return the uid and the container restart count of each broker pod."""
    found = {}
    for pod in kubectl.list("pods", SELECTOR):
        containers = pod["status"].get("containerStatuses", [])
        found[pod["metadata"]["name"]] = (pod["metadata"]["uid"], sum(one["restartCount"] for one in containers))
    return found


def id_of(pod: str, kubectl: Kubectl) -> int:
    """The node id of a broker's pod."""
    return int(kubectl.get("pod", pod)["metadata"]["labels"]["apps.kubernetes.io/pod-index"])


def status(kubectl: Kubectl) -> dict[str, Any]:
    """Return the cluster's status."""
    found: dict[str, Any] = kubectl.get("amq", "orders").get("status", {})
    return found


def condition(kubectl: Kubectl, kind: str) -> str:
    """Return the condition's status (True, False or Unknown), or '' if it is absent."""
    return next((one["status"] for one in status(kubectl).get("conditions", []) if one["type"] == kind), "")


def has_ready(kubectl: Kubectl, count: int) -> bool:
    """Whether exactly `count` brokers exist and all are healthy."""
    now = status(kubectl)
    is_there = now.get("replicas") == now.get("readyReplicas") == len(brokers(kubectl)) == count
    return is_there and condition(kubectl, "Ready") == "True"


def scale(kubectl: Kubectl, count: int) -> None:
    """Scale with kubectl, and wait until `count` brokers are healthy."""
    kubectl.run("scale", "amq/orders", f"--replicas={count}")
    waiting.until(
        lambda: has_ready(kubectl, count), f"{count} brokers are healthy", seconds=budgets.SCALED, every_seconds=1.0
    )


def operators(kubectl: Kubectl, count: int) -> None:
    """Scale the operator, and wait until exactly `count` of its pods are left."""
    kubectl.run("scale", "deployment/automq-operator", f"--replicas={count}")
    kubectl.run("rollout", "status", "deployment/automq-operator", "--timeout=60s", seconds=65)
    waiting.until(lambda: len(operator_pods(kubectl)) == count, f"{count} operators", seconds=60)


def operator_pods(kubectl: Kubectl) -> dict[str, str]:
    """Return the node of each operator pod, or '' for an unscheduled pod."""
    return {pod["metadata"]["name"]: pod["spec"].get("nodeName", "") for pod in kubectl.list("pods", OPERATORS)}


def leading_operator(kubectl: Kubectl) -> str:
    """Return the pod of the operator that holds the Lease, or ''."""
    found = kubectl.find("lease", "automq-operator") or {}
    return str(found.get("spec", {}).get("holderIdentity", ""))


def controller(kubectl: Kubectl, witness: str) -> int:
    """Return the active controller's id, as that pod knows it. The exit status, which reports moves, is ignored."""
    command = "automq cluster status --json --token-file /etc/automq/secrets/admin.token || true"
    return int(json.loads(kubectl.execute(witness, ["sh", "-c", command]))["controller"]["node_id"])


def kill_container(kubectl: Kubectl, pod: str) -> None:
    """SIGKILL to the broker's process, as the kernel does when memory is short."""
    signal_container(kubectl, pod, "KILL")()


def signal_container(kubectl: Kubectl, pod: str, name: str) -> Callable[[], object]:
    """Find the processes of the broker's container, and return a function that sends them this signal."""
    container = kubectl.get("pod", pod)["status"]["containerStatuses"][0]["containerID"].rpartition("/")[2]
    find = f"grep -l {container} /proc/[0-9]*/cgroup | cut -d/ -f3"
    place = layout.node(brokers(kubectl)[pod])
    pids = node.enter(place, "sh", "-c", find).split()
    assert pids, f"no process of {pod} on {place.name}"
    return lambda: node.enter(place, "kill", f"-{name}", *pids, check=False)  # a probe's process may be gone


def one_of_two(kubectl: Kubectl) -> str:
    """Return a broker pod in a zone with a second broker, off the clients' node and, if possible, off the operator's."""
    places = brokers(kubectl)
    others = {pod["spec"].get("nodeName") for pod in kubectl.list("pods") if pod["metadata"]["name"] not in places}
    zones = [layout.node(place).zone for place in places.values()]
    fit = [pod for pod, place in places.items() if zones.count(layout.node(place).zone) > 1]
    assert fit, f"no broker can be lost where they stand: {places}"
    return min(fit, key=lambda pod: places[pod] in others)


def kill_node(kubectl: Kubectl, victim: layout.Node) -> float:
    """Power the node off and wait for Ready=Unknown. Return the monotonic time of the kill. Raises TooLate."""
    node.kill(victim)
    killed = time.monotonic()
    kubectl.wait(f"node/{victim.name}", "condition=Ready=Unknown", seconds=budgets.NODE_NOT_READY)
    return killed
