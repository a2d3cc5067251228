"""Checks whether the listeners for clients outside Kubernetes are set up as the AutoMQCluster specifies."""

from automq_operator.manifests.cluster import BOOTSTRAP, Cluster
from automq_operator.manifests.services import outer_name
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.listeners.exposure import shut_listeners
from automq_operator.observe.listeners.load_balancers import class_problem
from automq_operator.observe.listeners.routes import route_problem


def listener_problem(snapshot: Snapshot, cluster: Cluster) -> str:
    """Returns the first problem as "Reason: message", or "" if there is none."""
    if all(each.type == "Internal" for each in cluster.spec.listeners):
        return ""
    if pending := _without_address(cluster):
        return f"AddressPending: these Services have no address yet, and their Events may say why: {', '.join(pending)}"
    if shut := shut_listeners(snapshot, cluster):
        return f"WaitingForRollout: listener {', '.join(shut)} opens when every broker has the new security settings"
    return route_problem(snapshot, cluster) or class_problem(snapshot, cluster)


def _without_address(cluster: Cluster) -> list[str]:
    """Returns the Services that lack their load balancer or node port."""
    found = []
    for listener in cluster.spec.listeners:
        for node_id in (BOOTSTRAP, *cluster.node_ids()):
            host, node_port = cluster.addresses.get((listener.name, node_id), ("", 0))
            if (listener.type == "LoadBalancer" and not host) or (listener.type == "NodePort" and not node_port):
                found.append(outer_name(cluster, listener, node_id))
    return found
