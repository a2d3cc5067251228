"""A cluster's Services: a headless one, a bootstrap one, the schema registry's, and those for external clients."""

from typing import Final

from automq_broker.contract import schema_registry

from automq_operator import names
from automq_operator.manifests.cluster import BOOTSTRAP, Cluster, Manifest, filled
from automq_operator.manifests.config import host_and_port
from automq_operator.spec import Listener
from automq_operator.spec.listeners import AWS_SCHEME

_SERVICE_FIELDS: Final = {
    "load_balancer_class",
    "load_balancer_source_ranges",
    "external_traffic_policy",
    "ip_family_policy",
}
"""Fields of a listener that are copied to the spec of its Services."""
_SCHEMES: Final = {
    "internet-facing": {AWS_SCHEME: "internet-facing"},
    # The legacy AWS controller, AKS and GKE create a public load balancer unless they find their own annotation.
    "internal": {
        AWS_SCHEME: "internal",
        "service.beta.kubernetes.io/aws-load-balancer-internal": "true",
        "service.beta.kubernetes.io/azure-load-balancer-internal": "true",
        "networking.gke.io/load-balancer-type": "Internal",
    },
}


def services(cluster: Cluster) -> list[Manifest]:
    """Return all Services of the cluster."""
    found = [_headless(cluster), _bootstrap(cluster)]
    if cluster.registry_listener is not None:
        found.append(_registry(cluster))
    for listener in cluster.spec.listeners:
        if listener.type != "Internal":
            found += [_outer(cluster, listener, node_id) for node_id in (BOOTSTRAP, *cluster.node_ids())]
    return found


def bootstrap(cluster: Cluster, listener: Listener) -> str:
    """bootstrap.servers of a listener inside the Kubernetes cluster."""
    return names.bootstrap_address(cluster.name, cluster.namespace, listener.port)


def registry_url(cluster: Cluster) -> str | None:
    """Return the schema registry's URL inside the Kubernetes cluster; None if the registry is off."""
    listener = cluster.registry_listener
    return None if listener is None else names.registry_url(cluster.name, cluster.namespace, has_tls=listener.tls)


def external_bootstrap(cluster: Cluster, listener: Listener) -> str | None:
    """Returns bootstrap.servers for clients outside; None for an internal listener and while the address is unknown."""
    given = listener.advertised
    reported, node_port = cluster.addresses.get((listener.name, BOOTSTRAP), ("", 0))
    ports = {"LoadBalancer": listener.port, "NodePort": node_port, "TLSRoute": given.port or names.GATEWAY_PORT}
    host, port = given.bootstrap_host or reported, ports.get(listener.type)
    return host_and_port(host, port) if host and port else None


def _headless(cluster: Cluster) -> Manifest:
    ports = [*_ports(cluster), _port("internal", names.INTERNAL_PORT), _port("admin", names.ADMIN_PORT)]
    # Publish unready brokers too: other brokers connect to them before clients may. Adopters are not selected.
    spec = {
        "clusterIP": "None",
        "publishNotReadyAddresses": True,
        "selector": names.selector(cluster.name),
        "ports": ports,
    }
    service = _service(cluster, names.headless_service(cluster.name), spec)
    if cluster.uses_internal_tls and cluster.internal_authorities:
        service["metadata"]["annotations"] = {names.INTERNAL_CA: cluster.internal_authorities}
    return service


def _bootstrap(cluster: Cluster) -> Manifest:
    spec = {"type": "ClusterIP", "selector": names.selector(cluster.name), "ports": _ports(cluster)}
    return _service(cluster, names.bootstrap_service(cluster.name), spec)


def _registry(cluster: Cluster) -> Manifest:
    # With a named target port, a broker that has not restarted yet is no endpoint.
    port = _port(names.SCHEMA_REGISTRY, schema_registry.PORT) | {"targetPort": names.SCHEMA_REGISTRY}
    spec = {"type": "ClusterIP", "selector": names.selector(cluster.name), "ports": [port]}
    return _service(cluster, names.registry_service(cluster.name), spec)


def _outer(cluster: Cluster, listener: Listener, node_id: int) -> Manifest:
    spec: Manifest = {
        "type": "ClusterIP" if listener.type == "TLSRoute" else listener.type,
        "selector": names.selector(cluster.name),
        "ports": [_port(listener.name, listener.port)],
    }
    if node_id != BOOTSTRAP:
        spec["selector"] |= {names.POD_NAME: cluster.pod(node_id)}
        spec["publishNotReadyAddresses"] = True
    spec |= listener.model_dump(include=_SERVICE_FIELDS, by_alias=True, exclude_none=True)
    return {"apiVersion": "v1", "kind": "Service", "metadata": outer_metadata(cluster, listener, node_id), "spec": spec}


def outer_name(cluster: Cluster, listener: Listener, node_id: int) -> str:
    """Returns the name of the Service for clients outside that leads to one broker, or to any broker for BOOTSTRAP."""
    if node_id == BOOTSTRAP:
        return names.outer_bootstrap_service(cluster.name, listener.name)
    return names.broker_service(cluster.name, listener.name, node_id)


def outer_metadata(cluster: Cluster, listener: Listener, node_id: int) -> Manifest:
    """Returns the metadata of that Service, and of the TLSRoute that leads to it."""
    metadata = cluster.metadata(outer_name(cluster, listener, node_id))
    if node_id != BOOTSTRAP:
        metadata["labels"] |= {names.NODE_LABEL: str(node_id)}
    if listener.type == "TLSRoute":
        metadata["labels"] |= {names.ROUTED_LABEL: "true"}
    values = ("bootstrap", "") if node_id == BOOTSTRAP else (str(node_id), cluster.zone_of(node_id))
    given = {key: filled(value, *values) for key, value in annotations(listener).items()}
    return metadata | ({"annotations": given} if given else {})


def annotations(listener: Listener) -> dict[str, str]:
    """Returns the listener's annotations together with those that its scheme stands for."""
    return _SCHEMES.get(listener.scheme or "", {}) | listener.annotations


def _service(cluster: Cluster, name: str, spec: Manifest) -> Manifest:
    return {"apiVersion": "v1", "kind": "Service", "metadata": cluster.metadata(name), "spec": spec}


def _ports(cluster: Cluster) -> list[Manifest]:
    return [_port(each.name, each.port) for each in cluster.spec.listeners]


def _port(name: str, port: int) -> Manifest:
    return {"name": name, "port": port, "targetPort": port, "protocol": "TCP"}
