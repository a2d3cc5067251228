"""Determines which pools a cluster runs, and says why that differs from its spec.

The second pool starts only once the first one responds. A pool that is scaled to zero or removed
keeps running while it is needed. So the second pool's StatefulSets record its spec, which outlasts the field.
"""

from dataclasses import replace
from typing import Final

from automq_broker.contract import durability
from pydantic import ValidationError

from automq_operator import names
from automq_operator.broker_api import Metadata
from automq_operator.manifests import config
from automq_operator.manifests.cluster import Cluster
from automq_operator.names import Pool
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.stateful_sets import pool_of
from automq_operator.spec import AutoMQClusterSpec, SecondPool, Wal
from automq_operator.world import Status, World

_CONFIGS: Final = (durability.DEFAULT_CONFIG, durability.INTERNAL_CONFIG)


def with_second_pool(snapshot: Snapshot, spec: AutoMQClusterSpec) -> AutoMQClusterSpec:
    """Return the spec with the second pool that is to run."""
    given, recorded = spec.second_pool, _recorded(snapshot)
    if given is None:
        running = None if recorded is None else recorded.model_copy(update={"replicas": 0})
    elif recorded is not None and _location(recorded.wal) != _location(given.wal):
        # SAFETY: the field was removed and added again, which the CRD cannot see. The old WALs may hold records.
        running = given.model_copy(update={"wal": recorded.wal})
    else:
        running = given if _may_start(snapshot, spec) else None
    return spec if running is given else spec.model_copy(update={"second_pool": running})


def _recorded(snapshot: Snapshot) -> SecondPool | None:
    for each in snapshot.stateful_sets:
        try:
            return SecondPool.model_validate_json(each["metadata"]["annotations"][names.POOL_SPEC])
        except (KeyError, ValidationError):
            continue
    return None


def _location(wal: Wal) -> tuple[object, ...]:
    """Return the fields of a WAL that cannot be changed."""
    volumes = wal.volume_mode, wal.storage_class_name, wal.durability == "regional"
    return wal.type, volumes, wal.s3 and (wal.s3.bucket, wal.s3.prefix)


def _may_start(snapshot: Snapshot, spec: AutoMQClusterSpec) -> bool:
    """Whether the second pool may have brokers. The pool that registers first decides the default durability."""
    pools = {pool_of(each) for each in (*snapshot.stateful_sets, *snapshot.pods)}
    is_alone = not spec.brokers.replicas and not snapshot.pods
    return snapshot.has_metadata or Pool.SECOND in pools or is_alone


def with_kept_pool(world: World) -> World:
    """Return the world in which a pool that is to have no brokers still wants its present ones, if it is needed.

    They are then restarted and recovered like any others. All of them stay, so the pool keeps its capacity and zones.
    """
    wanted = {names.pool_of(slot.node_id) for slot in world.slots}
    kept = tuple(slot for slot in world.existing_slots if names.pool_of(slot.node_id) not in wanted)
    if not kept or world.is_deleting:
        return world
    why = _why_needed(world, {slot.node_id for slot in kept})
    if world.is_metadata_known and not why:
        return world
    return replace(world, slots=(*world.slots, *kept), pool_problem=world.pool_problem or why)


def _why_needed(world: World, node_ids: set[int]) -> str:
    brokers = [each for each in world.brokers if each.node_id in node_ids]
    keeps = f"the {names.pool_of(min(node_ids))} pool keeps its brokers"
    if world.durability and world.durability.is_regional_needed and any(each.is_regional for each in brokers):
        advice = (
            "run the other pool in two zones and finish the upgrade, make those topics and the default durability zonal, "
            "or give the pool replicas again"
        )
        return f"RegionalTopics: {keeps}, because regional topics need them; {advice}"
    active = {each.node_id for each in world.brokers if each.status is Status.ACTIVE}
    is_replaced = bool(world.slots) and all(slot.node_id in active for slot in world.slots)
    if not is_replaced and any(each.partitions_assigned or each.partitions_open for each in brokers):
        return f"OtherPoolNotReady: {keeps} until all brokers of the other pool serve"
    return ""


def _uses_durability(snapshot: Snapshot, cluster: Cluster) -> bool:
    has_pool = "secondPool" in snapshot.resource["spec"] or cluster.has_regional_volumes
    return has_pool or any(each in cluster.spec.brokers.config for each in _CONFIGS)


def dynamic_configs(cluster: Cluster, metadata: Metadata | None) -> dict[str, str]:
    """Return the dynamic configs of the spec, without changes of durability that the brokers would refuse for now.

    A refused config would keep all others from being set.
    """
    in_force = metadata.cluster.configs if metadata else {}
    early = _premature(cluster, metadata)
    wanted = {name: value for name, value in config.dynamic(cluster).items() if name not in early}
    return wanted | {name: in_force[name] for name in early if name in in_force}


def _premature(cluster: Cluster, metadata: Metadata | None) -> list[str]:
    given = cluster.spec.brokers.config
    if metadata is None:
        return [name for name in _CONFIGS if name in given]
    has_regional_broker = any(each.durability is durability.Durability.REGIONAL for each in metadata.brokers)
    if has_regional_broker or metadata.cluster.durability.copies_across_zones:
        return []
    return [name for name in _CONFIGS if given.get(name) == durability.Durability.REGIONAL]


def problem(snapshot: Snapshot, cluster: Cluster, metadata: Metadata | None) -> str:
    """Return why the second pool or a default durability is not as the resource asks, as "Reason: message", or ""."""
    if metadata is None or not _uses_durability(snapshot, cluster):
        return ""
    given, running = snapshot.resource["spec"].get("secondPool"), cluster.spec.second_pool
    if given is not None and running is not None and _location(Wal(**given.get("wal", {}))) != _location(running.wal):
        return (
            "WALChanged: the second pool keeps its earlier wal; to replace that, scale the pool to 0, and then delete "
            f"its StatefulSets, which have the label {names.POOL_LABEL}={Pool.SECOND}"
        )
    if early := _premature(cluster, metadata):
        return (
            f"NoRegionalBrokers: {early[0]}=regional waits for brokers in two zones and a finished upgrade, or for a "
            "broker with wal.type S3 or regional volumes"
        )
    return ""
