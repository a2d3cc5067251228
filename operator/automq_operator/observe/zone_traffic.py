"""Turns the zone map into a dynamic config, and says why it is incomplete."""

from automq_broker.contract.zones import ZONE_MAP_CONFIG

from automq_operator.broker_api import Metadata
from automq_operator.manifests.cluster import Cluster
from automq_operator.observe.api.snapshot import Snapshot


def zone_map_config(snapshot: Snapshot, metadata: Metadata | None, managed: tuple[str, ...]) -> dict[str, str]:
    """Return the zone map as a dynamic config, or {} for no map. `managed` names the configs that the operator has set."""
    if metadata is None:
        return {}
    text = snapshot.zone_map.text
    if text is None:
        text = metadata.cluster.configs.get(ZONE_MAP_CONFIG) if ZONE_MAP_CONFIG in managed else None
    return {ZONE_MAP_CONFIG: text} if text else {}


def config_problem(snapshot: Snapshot, cluster: Cluster, metadata: Metadata | None) -> str:
    """Return why the zone map is not set up as the resource asks, as "Reason: message", or ""."""
    # A cluster that asks for neither is not degraded by the lack of a map.
    is_asked_for = cluster.spec.client_zones is not None or cluster.relay is not None
    return snapshot.zone_map.problem if metadata is not None and is_asked_for else ""
