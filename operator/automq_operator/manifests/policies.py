"""The PodDisruptionBudget, ServiceAccount, NetworkPolicies and PodMonitor of a cluster's brokers."""

from automq_operator import names
from automq_operator.manifests.cluster import Cluster, Manifest


def disruption_budget(cluster: Cluster) -> Manifest:
    """The PodDisruptionBudget: one broker at a time, not counting unhealthy ones and those in `cluster.evictable`.

    While the selector leaves some out, no other broker may be evicted: it may have their partitions.
    """
    selector: Manifest = {"matchLabels": names.selector(cluster.name)}
    if cluster.evictable:
        selector["matchExpressions"] = [{"key": names.POD_NAME, "operator": "NotIn", "values": list(cluster.evictable)}]
    return {
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": cluster.metadata(cluster.name),
        "spec": {
            "maxUnavailable": 0 if cluster.evictable else 1,
            "unhealthyPodEvictionPolicy": "AlwaysAllow",
            "selector": selector,
        },
    }


def service_account(cluster: Cluster) -> Manifest:
    """Return the brokers' ServiceAccount. It mounts no token; cloud providers inject what its annotations ask for."""
    metadata = cluster.metadata(names.service_account(cluster.name))
    annotations = cluster.spec.brokers.template.service_account.annotations
    metadata |= {"annotations": annotations} if annotations else {}
    return {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata, "automountServiceAccountToken": False}


def network_policies(cluster: Cluster) -> list[Manifest]:
    """Return the NetworkPolicies: anyone may reach the listeners, brokers each other, and `security.adminNamespaces` the
    admin port. The ports of the relays are open to the same three groups.
    """
    own = [{"podSelector": {"matchLabels": names.selector(cluster.name)}}]
    own.append({"podSelector": {"matchLabels": names.adopter_selector(cluster.name)}})
    brokers = [
        {"ports": [_port(each.port) for each in cluster.spec.listeners]},
        {"from": own, "ports": [_port(names.INTERNAL_PORT)]},
        {"from": _admin_peers(cluster, own), "ports": [_port(names.ADMIN_PORT)]},
    ]
    if _has_relays(cluster):
        brokers += [
            {"ports": [_port(names.RELAY_CLIENT_PORTS[0]) | {"endPort": names.RELAY_CLIENT_PORTS[-1]}]},
            {"from": own[:1], "ports": [_port(names.RELAY_PORT)]},
            {"from": _admin_peers(cluster, own), "ports": [_port(names.RELAY_ADMIN_PORT)]},
        ]
    return [
        _policy(cluster, names.CONTAINER, names.selector(cluster.name), brokers),
        _policy(cluster, names.ADOPTER, names.adopter_selector(cluster.name), []),
    ]


def _has_relays(cluster: Cluster) -> bool:
    return cluster.relay is not None or cluster.has_relay_pods


def _admin_peers(cluster: Cluster, own: list[Manifest]) -> list[Manifest]:
    given = cluster.spec.security.admin_namespaces
    if given is None:
        return [{"namespaceSelector": {}}]
    namespaces = sorted({cluster.installation.namespace, *given})
    return [
        *own,
        *({"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": each}}} for each in namespaces),
    ]


def _policy(cluster: Cluster, what: str, chosen: dict[str, str], ingress: list[Manifest]) -> Manifest:
    return {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": cluster.metadata(f"{cluster.name}-{what}"),
        "spec": {
            "podSelector": {"matchLabels": chosen},
            "policyTypes": ["Ingress"],
            **({"ingress": ingress} if ingress else {}),
        },
    }


def _port(number: int) -> Manifest:
    return {"port": number, "protocol": "TCP"}


def pod_monitor(cluster: Cluster) -> Manifest:
    """The PodMonitor for all brokers. The operator finds it by its own labels, so those cannot be overridden."""
    labels = {**cluster.installation.monitoring_labels, **cluster.spec.monitoring.labels, **names.labels(cluster.name)}
    return {
        "apiVersion": "monitoring.coreos.com/v1",
        "kind": "PodMonitor",
        "metadata": cluster.metadata(cluster.name, labels),
        "spec": {
            "selector": {"matchLabels": names.selector(cluster.name)},
            "podMetricsEndpoints": [{"port": "admin", "path": "/metrics"}, *_relay_endpoints(cluster)],
        },
    }


def _relay_endpoints(cluster: Cluster) -> list[Manifest]:
    """Return the relays' endpoint. It has its own job, or alerts and dashboards would count each relay as a broker."""
    job = {"action": "replace", "targetLabel": "job", "replacement": f"{cluster.namespace}/{cluster.name}/relay"}
    endpoint = {"port": names.RELAY_ADMIN_PORT_NAME, "path": "/metrics", "relabelings": [job]}
    return [endpoint] if _has_relays(cluster) else []
