"""The broker settings and the container port of the built-in schema registry."""

from automq_broker.contract import schema_registry as contract

from automq_operator import names
from automq_operator.manifests.cluster import Cluster, Manifest


def settings(cluster: Cluster) -> dict[str, object]:
    """Return the registry's settings; none if it is off."""
    listener = cluster.registry_listener
    if listener is None:
        return {}
    return {contract.ENABLE_SETTING: "true", contract.LISTENER_SETTING: listener.name.upper()}


def container_ports(cluster: Cluster) -> list[Manifest]:
    """Return the registry's port in the broker's container; none if it is off."""
    if cluster.registry_listener is None:
        return []
    return [{"name": names.SCHEMA_REGISTRY, "containerPort": contract.PORT}]
