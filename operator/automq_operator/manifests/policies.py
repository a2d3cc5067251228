"""The PodDisruptionBudget, ServiceAccounts, NetworkPolicies and PodMonitors of a cluster's pods."""

from automq_broker.contract import relay, schema_registry, tables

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
    """Return the brokers' ServiceAccount."""
    annotations = cluster.spec.brokers.template.service_account.annotations
    return service_account_named(cluster, names.service_account(cluster.name), annotations)


def service_account_named(cluster: Cluster, name: str, annotations: dict[str, str]) -> Manifest:
    """Return a ServiceAccount. It mounts no token; cloud providers inject what its annotations ask for."""
    metadata = cluster.metadata(name)
    metadata |= {"annotations": annotations} if annotations else {}
    return {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": metadata, "automountServiceAccountToken": False}


def network_policies(cluster: Cluster) -> list[Manifest]:
    """Return the NetworkPolicies: anyone may reach the listeners and the schema registry, brokers each other, and
    `security.adminNamespaces` the admin port. The ports of the relays are open to the same three groups.
    """
    own = [{"podSelector": {"matchLabels": names.selector(cluster.name)}}]
    own.append({"podSelector": {"matchLabels": names.adopter_selector(cluster.name)}})
    backups = [{"podSelector": {"matchLabels": names.job_selector(cluster.name, names.BACKUP)}}]
    admin_peers = _admin_peers(cluster, own + backups if cluster.spec.backup else own)
    brokers = [
        {"ports": [_port(each.port) for each in cluster.spec.listeners]},
        {"from": own, "ports": [_port(names.INTERNAL_PORT)]},
        {"from": admin_peers, "ports": [_port(names.ADMIN_PORT)]},
    ]
    if cluster.registry_listener is not None:
        brokers.append({"ports": [_port(schema_registry.PORT)]})
    if _has_relays(cluster):
        brokers += [
            {"ports": [_port(names.RELAY_CLIENT_PORTS[0]) | {"endPort": names.RELAY_CLIENT_PORTS[-1]}]},
            {"from": own[:1], "ports": [_port(relay.PORT)]},
            {"from": _admin_peers(cluster, own), "ports": [_port(relay.ADMIN_PORT)]},
        ]
    return [
        _policy(cluster, names.CONTAINER, names.selector(cluster.name), brokers),
        _policy(cluster, names.ADOPTER, names.adopter_selector(cluster.name), []),
    ]


def table_worker_policy(cluster: Cluster) -> Manifest:
    """Return the table worker's NetworkPolicy. Its only port is open to those who may reach the brokers' admin port."""
    metrics = {"from": _admin_peers(cluster, []), "ports": [_port(tables.PORT)]}
    return _policy(cluster, names.TABLES, names.table_worker_selector(cluster.name), [metrics])


def job_policy(cluster: Cluster, task: str) -> Manifest:
    """Return the NetworkPolicy for the pods of names.BACKUP or names.RESTORE. They accept no connections."""
    return _policy(cluster, task, names.job_selector(cluster.name, task), [])


def _has_relays(cluster: Cluster) -> bool:
    return cluster.relay is not None or cluster.has_relay_pods


def _admin_peers(cluster: Cluster, own: list[Manifest]) -> list[Manifest]:
    given = cluster.spec.security.admin_namespaces
    namespaces = sorted({cluster.installation.namespace, *([cluster.namespace] if given is None else given)})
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
    """Return the PodMonitor for all brokers and their relays."""
    brokers: Manifest = {"port": "admin", "path": "/metrics"}
    if cluster.is_admin_called_with_tls:
        trusted = {"configMap": {"name": names.internal_authorities(cluster.name), "key": names.CA_KEY}}
        brokers |= {"scheme": "https", "tlsConfig": {"ca": trusted, "serverName": cluster.domain}}
    relays = [_with_own_job(cluster, names.RELAY_ADMIN_PORT_NAME, names.RELAY)] if _has_relays(cluster) else []
    return _monitor(cluster, cluster.name, names.selector(cluster.name), [brokers, *relays])


def table_worker_monitor(cluster: Cluster) -> Manifest:
    """Return the table worker's PodMonitor."""
    name, selector = names.table_worker_monitor(cluster.name), names.table_worker_selector(cluster.name)
    return _monitor(cluster, name, selector, [_with_own_job(cluster, "admin", names.TABLES)])


def _monitor(cluster: Cluster, name: str, selector: dict[str, str], endpoints: list[Manifest]) -> Manifest:
    """Return a PodMonitor. The operator finds it by its own labels, so those cannot be overridden."""
    labels = {**cluster.installation.monitoring_labels, **cluster.spec.monitoring.labels, **names.labels(cluster.name)}
    return {
        "apiVersion": "monitoring.coreos.com/v1",
        "kind": "PodMonitor",
        "metadata": cluster.metadata(name, labels),
        "spec": {"selector": {"matchLabels": selector}, "podMetricsEndpoints": endpoints},
    }


def _with_own_job(cluster: Cluster, port: str, suffix: str) -> Manifest:
    """Return an endpoint with its own job label, or alerts and dashboards would count each of its targets as a broker."""
    job = {"action": "replace", "targetLabel": "job", "replacement": f"{cluster.namespace}/{cluster.name}/{suffix}"}
    return {"port": port, "path": "/metrics", "relabelings": [job]}
