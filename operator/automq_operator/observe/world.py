"""Combines Kubernetes objects and broker responses into the observed cluster state on which a reconcile decides.

The result is a `World`.
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace
from types import MappingProxyType
from typing import Final

from automq_broker.contract import admin

from automq_operator import broker_api, names
from automq_operator.broker_api import Metadata
from automq_operator.kube import Object
from automq_operator.manifests import zones
from automq_operator.manifests.cluster import Cluster
from automq_operator.manifests.config import unknown_addresses
from automq_operator.manifests.pods import revision
from automq_operator.observe import internal_tls, pools, restore, table_worker
from automq_operator.observe.api.autoscalers import refusal
from automq_operator.observe.api.events import missing, refused, unprovided
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.brokers import cluster_id, releases
from automq_operator.observe.deletion import disks
from automq_operator.observe.desired_state import is_ending, wanted_count
from automq_operator.observe.drift import missing_settings
from automq_operator.observe.fields import is_ready, node_name
from automq_operator.observe.listeners.advertised import with_old_address
from automq_operator.observe.listeners.exposure import old_copies, shut_listeners
from automq_operator.observe.listeners.listeners import listener_problem
from automq_operator.observe.nodes.nodes import hosts, returned_hosts, zones_without_hosts
from automq_operator.observe.pods import brokers as pods
from automq_operator.observe.pods.adopters import adopter
from automq_operator.observe.pods.missing import leftover, unplaced, unplaced_brokers, waits_for_volume
from automq_operator.observe.retention import may_change_at_start, shortest_at_start_ms
from automq_operator.observe.secrets import rotation
from automq_operator.observe.stateful_sets import broker_pods, stateful_set_of
from automq_operator.observe.unattended import HostProofs, is_unattended
from automq_operator.observe.volumes.attachments import by_volume, volume_of
from automq_operator.observe.volumes.exclusive import driver_of, handle_of
from automq_operator.observe.volumes.volumes import claims_of, volumes_of
from automq_operator.observe.zone_traffic import config_problem, zone_map_config
from automq_operator.persisted_state import Memory
from automq_operator.world import Broker, Durability, Host, Instance, Load, Proof, Slot, StaleObject, Volume, World

_LATE_S: Final = 300.0
"""The time after which a load balancer or a node counts as late. Clouds take some minutes to provide either."""


def held(snapshot: Snapshot) -> str:
    """Return why the operator must change nothing, or "". A deletion always proceeds."""
    if is_ending(snapshot.resource):
        return ""
    if snapshot.old_broker_pods:
        return releases.why_waiting(snapshot.old_broker_pods)
    if snapshot.rivals:
        first = min(snapshot.rivals, key=lambda each: str(each["metadata"].get("creationTimestamp", "")))["metadata"]
        is_older = first.get("creationTimestamp", "") <= snapshot.resource["metadata"].get("creationTimestamp", "")
        why = "which is older" if is_older else "whose brokers use them"
        return f"the bucket and prefix belong to {first['namespace']}/{first['name']}, {why}"
    if snapshot.resource["spec"].get("paused"):
        return "spec.paused is true"
    return ""


def world_of(
    snapshot: Snapshot,
    cluster: Cluster,
    *,
    memory: Memory,
    stale: tuple[StaleObject, ...],
    metadata: Metadata | None,
    loads: tuple[Load, ...],
    waited: Mapping[str, float] = MappingProxyType({}),
    responding: frozenset[int] | None = None,
    unstuck: frozenset[int] = frozenset(),
    metadata_at: float | None = None,
) -> World:
    """Build the world. `waited` has the seconds that unscheduled pods (by uid) and the entries of `lacking` have waited."""
    nodes = None if snapshot.nodes is None else {each["metadata"]["name"]: each for each in snapshot.nodes}
    proofs = HostProofs(snapshot, metadata)
    seen = _InstanceCollector(snapshot, nodes, proofs, waited, _missed(metadata))
    adopters = [adopter(each, nodes, proofs.for_adopter) for each in snapshot.pods if pods.node_id_of(each) is None]
    volumes = _claimed(snapshot, cluster, seen.ghosts)
    if (in_bucket := cluster.bucket_pool) is not None:
        disk_pool = cluster.disk_pool
        on_disks = (each for each in volumes if disk_pool and names.pool_of(each.node_id) is disk_pool.pool)
        volumes = (*on_disks, *_logs(in_bucket, metadata, memory))
        seen.add_unplaced(metadata, in_bucket.pool)
    ends, used = is_ending(snapshot.resource), hosts_in_use(snapshot)
    volume_zones = (zone for each in volumes if len(each.zones) > 1 for zone in each.zones)
    second = cluster.pools[-1] if cluster.second else None
    managed = metadata.cluster.managed_configs if metadata else None
    configs = zone_map_config(snapshot, metadata, memory.configs + (managed or ()))
    configs |= pools.dynamic_configs(cluster, metadata)
    world = World(
        slots=() if ends else tuple(slot for pool in cluster.pools for slot in _slots(pool, memory)),
        existing_slots=tuple(Slot(node_id=each, zone=cluster.zone_of(each)) for each in cluster.node_ids()),
        orphaned_brokers=_lingering(snapshot, cluster),
        next_to_remove=_first_to_go(cluster, memory),
        second_next_to_remove=_first_to_go(second, memory) if second else None,
        revision=revision(cluster),
        second_revision=revision(second) if second else "",
        is_template_applied=all(_is_template_applied(snapshot, pool) for pool in cluster.pools),
        is_metadata_known=metadata is not None,
        controller=metadata.cluster.controller.node_id if metadata else None,
        responding=responding,
        unstuck=unstuck,
        metadata_at=metadata_at,
        brokers=_brokers(snapshot, metadata) if metadata else (),
        instances=_instances(seen.instances, with_old_address(snapshot, metadata)),
        volumes=volumes,
        deleted_wals=_deleted_wals(snapshot, cluster, metadata),
        disks=disks(snapshot, memory.clean) if ends else (),
        hosts=_hosts(snapshot, cluster, volumes, used),
        gone_hosts=() if nodes is None else tuple(sorted(used - nodes.keys())),
        is_unattended=is_unattended(snapshot, cluster),
        silent_hosts=frozenset(host for host, each in snapshot.stale_leases.items() if each.is_confirmed),
        zones_without_hosts=zones_without_hosts(snapshot.nodes, {*cluster.spec.zones, *volume_zones}),
        returned_hosts=returned_hosts(snapshot.nodes),
        adopters=tuple(each for each in adopters if each is not None),
        loads=loads,
        features_due=_features_due(metadata, cluster),
        features_off=metadata.cluster.features_off if metadata else (),
        is_internal_tls_off=internal_tls.is_still_off(snapshot, cluster),
        is_internal_tls_allowed=internal_tls.is_allowed(snapshot, cluster),
        backups_delaying_tls=internal_tls.awaited_backups(snapshot, cluster),
        configs=_in_force(metadata),
        configs_managed=managed,
        configs_wanted=tuple(configs.items()),
        config_problem=config_problem(snapshot, cluster, metadata),
        pool_problem=pools.problem(snapshot, cluster, metadata),
        durability=_durability(metadata),
        may_retention_change=may_change_at_start(snapshot, cluster),
        retention_at_start_ms=shortest_at_start_ms(snapshot),
        partitions=metadata.cluster.partitions if metadata else 0,
        partitions_moving=metadata.cluster.partitions_moving if metadata else 0,
        stale_objects=stale,
        pause_reason=held(snapshot),
        has_old_brokers=bool(snapshot.old_broker_pods),
        is_deleting=ends,
        waiting_for="" if ends else _awaited(snapshot, cluster),
        listener_problem="" if ends else listener_problem(snapshot, cluster),
        table_worker_problem=None if ends else table_worker.problem(snapshot, cluster),
        restore=snapshot.restore,
        holds_to_release=restore.holds_to_release(snapshot, cluster),
        rolls_downwards=True,
        unschedulable=_unplaced(snapshot, waited),
        stateful_sets=tuple(stateful_set_of(snapshot, each) for each in snapshot.stateful_sets),
        pods=broker_pods(snapshot),
        starting_brokers=_coming(snapshot, waited),
        brokers_without_address=_unaddressed(snapshot, cluster, waited),
        unreadable_kinds=_unseen(snapshot, cluster),
        rotation_wait=rotation.why_waiting(snapshot),
        cluster_mismatch=cluster_id.mismatch(snapshot, cluster),
        autoscaler_range_problem=refusal(snapshot.autoscalers or [], cluster.spec.autoscaling),
        memory=memory,
    )
    return pools.with_kept_pool(world)


def _awaited(snapshot: Snapshot, cluster: Cluster) -> str:
    if restore.is_pending(snapshot):
        return "the restore"
    if missing := unknown_addresses(cluster):
        return f"addresses of {', '.join(missing)}"
    if shut := shut_listeners(snapshot, cluster):
        message = f"every broker to have the new security settings before {', '.join(shut)} is opened to the outside"
        return message + "".join(
            f"; delete pod {each}, which no rollout restarts" for each in old_copies(snapshot, cluster)
        )
    return ""


def _instances(found: Mapping[int, Instance], old_addresses: frozenset[int]) -> tuple[Instance, ...]:
    """Mark the instances with an old address.

    For an unready instance, the metadata may still have its predecessor's address.
    """
    return tuple(
        replace(each, has_old_address=True) if node_id in old_addresses and each.unready_since is None else each
        for node_id, each in sorted(found.items())
    )


def _brokers(snapshot: Snapshot, metadata: Metadata) -> tuple[Broker, ...]:
    """Return the brokers in the metadata.

    SAFETY: another cluster's clean flag is about its own broker, and must not delete a volume.
    """
    found = tuple(map(broker_api.as_seen, metadata.brokers))
    is_foreign = metadata.cluster.cluster_id in snapshot.astray.values()
    return tuple(replace(each, is_clean=False) for each in found) if is_foreign else found


def _deleted_wals(snapshot: Snapshot, cluster: Cluster, metadata: Metadata | None) -> frozenset[int]:
    """See `World.deleted_wals`.

    SAFETY: an erasure ignores unregistered brokers, so a WAL that is retained or cannot be seen must not count as deleted.
    """
    if metadata is None or snapshot.volumes is None:
        return frozenset()
    stopped = [
        each for each in metadata.brokers if each.status is admin.BrokerStatus.STOPPED and not each.is_wal_in_bucket
    ]
    if not stopped:
        return frozenset()
    # A retained PersistentVolume still names its deleted PVC.
    bound = (each["spec"].get("claimRef") or {} for each in snapshot.volumes)
    existing = {each.get("name") for each in bound if each.get("namespace") == cluster.namespace}
    existing |= {each["metadata"]["name"] for each in snapshot.claims}
    claims = {each.node_id: _claim_of(each, cluster) for each in stopped}
    return frozenset(node_id for node_id, claim in claims.items() if claim is not None and claim not in existing)


def _claim_of(broker: admin.Broker, cluster: Cluster) -> str | None:
    """Return the name of the PVC that a broker last ran with, or None if it did not run in a pod of this cluster.

    Its pod and its zone may be gone, but the metadata keep its address, which begins with the pod's name.
    """
    domain = f".{names.headless_service(cluster.name)}.{cluster.namespace}."
    for endpoint in broker.endpoints:
        pod, is_ours, _ = endpoint.host.partition(domain)
        if is_ours:
            return f"{names.CLAIM}-{pod}"
    return None


def _missed(metadata: Metadata | None) -> frozenset[int]:
    """Brokers whose heartbeats are missing while partitions are open in their name."""
    known = metadata.brokers if metadata else ()
    return frozenset(
        each.node_id for each in known if each.status is admin.BrokerStatus.FENCED and each.partitions_open
    )


def _unplaced(snapshot: Snapshot, waited: Mapping[str, float]) -> tuple[tuple[int, str], ...]:
    """Return the brokers whose pod is unschedulable or cannot be created, with the reason."""
    not_made = refused(snapshot.stateful_sets, snapshot.pods, snapshot.complaints, waited)
    waiting = unprovided(snapshot.pods, snapshot.claims, waited)
    return tuple(sorted([*unplaced_brokers(snapshot.pods), *not_made, *waiting]))


def _lingering(snapshot: Snapshot, cluster: Cluster) -> tuple[int, ...]:
    """Return the pods beyond `replicas` that stay: a StatefulSet deletes no pod while it cannot create one, even to free
    quota.
    """
    halted = {each["metadata"]["name"] for each in missing(snapshot.stateful_sets, snapshot.pods).values()}
    staying = (each for each in snapshot.pods if "deletionTimestamp" not in each["metadata"])
    found = {pods.node_id_of(each) for each in staying if each["metadata"]["name"].rpartition("-")[0] in halted}
    return tuple(sorted(each for each in found.difference(cluster.node_ids()) if each is not None))


def _coming(snapshot: Snapshot, waited: Mapping[str, float]) -> frozenset[int]:
    young = [each for each in snapshot.pods if waited.get(f"start of {each['metadata']['name']}", _LATE_S) < _LATE_S]
    return frozenset(node_id for each in young if (node_id := pods.node_id_of(each)) is not None)


def lacking(snapshot: Snapshot, cluster: Cluster) -> dict[str, str | None]:
    """Return the names of missing pods, pending starts and pending addresses, with their start times where an object has
    one.

    So a new operator does not restart these waits. Nor does a new pod, because a start is keyed by the pod's name.
    """
    absent = dict.fromkeys(missing(snapshot.stateful_sets, snapshot.pods))
    unready = absent | _made_at(each for each in snapshot.pods if not is_ready(each))
    return absent | {f"start of {name}": at for name, at in unready.items()} | _addresses(snapshot, cluster)


def _addresses(snapshot: Snapshot, cluster: Cluster) -> dict[str, str | None]:
    """Return the pending addresses. Their keys have a prefix, since a Service may have the same name as a pod."""
    services = _made_at(each for each in snapshot.objects if each["kind"] == "Service")
    return {f"address of {each}": services.get(each) for each in unknown_addresses(cluster)}


def _made_at(objects: Iterable[Object]) -> dict[str, str | None]:
    return {each["metadata"]["name"]: each["metadata"].get("creationTimestamp") for each in objects}


def _unaddressed(snapshot: Snapshot, cluster: Cluster, waited: Mapping[str, float]) -> frozenset[int]:
    """Return the brokers that get no pod because an address is late. No StatefulSet grows while any address is missing.

    Until an address is late the set is empty, so serving brokers wait for their successors.
    """
    if all(waited.get(each, 0.0) < _LATE_S for each in _addresses(snapshot, cluster)):
        return frozenset()
    made = {each["metadata"]["name"] for each in snapshot.pods} | missing(snapshot.stateful_sets, snapshot.pods).keys()
    return frozenset(each for each in cluster.node_ids() if cluster.pod(each) not in made)


def _is_template_applied(snapshot: Snapshot, cluster: Cluster) -> bool:
    """Whether the StatefulSets have the desired template.

    It or its ConfigMap may be rejected, or addresses may be missing.
    """
    used = {cluster.stateful_set(each.name) for each in cluster.zones if each.replicas}
    templates = [each["spec"]["template"] for each in snapshot.stateful_sets if each["metadata"]["name"] in used]
    if missing_settings(snapshot, cluster, [each["spec"] for each in templates]):
        return False
    wanted = revision(cluster)
    return all(each["metadata"].get("annotations", {}).get(names.REVISION) == wanted for each in templates)


def _features_due(metadata: Metadata | None, cluster: Cluster) -> tuple[tuple[str, int], ...]:
    if metadata is None or cluster.spec.feature_upgrades != "Automatic":
        return ()
    return tuple(sorted(metadata.cluster.features_available.items()))


def _durability(metadata: Metadata | None) -> Durability | None:
    reported = metadata.cluster.durability if metadata else None
    if reported is None:
        return None
    # A leader that has not found its first follower yet appears only in the reports of its topics.
    followers = [*reported.followers, *(each for topic in reported.internal.values() for each in topic.followers)]
    return Durability(
        default=reported.default.value,
        is_regional_needed=reported.is_regional_needed,
        only_zonal=tuple(reported.only_zonal),
        copies_across_zones=reported.copies_across_zones,
        has_copies=bool(reported.followers),
        without_follower=tuple(sorted({each.leader for each in followers if each.follower is None})),
    )


def _in_force(metadata: Metadata | None) -> tuple[tuple[str, str], ...] | None:
    return None if metadata is None else tuple(sorted(metadata.cluster.configs.items()))


def _unseen(snapshot: Snapshot, cluster: Cluster) -> tuple[str, ...]:
    seen = {"nodes": snapshot.nodes, "autoscalers": snapshot.autoscalers}
    if cluster.disk_pool is not None:
        seen |= {"persistent volumes": snapshot.volumes, "volume attachments": snapshot.attachments}
    return tuple(name for name, found in seen.items() if found is None)


def _logs(cluster: Cluster, metadata: Metadata | None, memory: Memory) -> tuple[Volume, ...]:
    """Return a `Volume` for each WAL in a bucket: of desired brokers, and of removed brokers not known to be clean."""
    known = [each for each in (metadata.brokers if metadata else ()) if names.pool_of(each.node_id) is cluster.pool]
    kept = {each.node_id for each in known if not (each.status is admin.BrokerStatus.STOPPED and each.is_clean)}
    node_ids = {slot.node_id for slot in _slots(cluster, memory)} | set(cluster.node_ids()) | kept
    return tuple(
        Volume(name=names.LOG_IN_BUCKET, node_id=each, uid=f"log/{each}", is_in_bucket=True)
        for each in sorted(node_ids)
    )


def _slots(cluster: Cluster, memory: Memory) -> tuple[Slot, ...]:
    wanted = _wanted(cluster, wanted_count(cluster.spec, memory, cluster.pool))
    return tuple(Slot(node_id=node_id, zone=zone) for node_id, zone in sorted(wanted.items()))


def _first_to_go(cluster: Cluster, memory: Memory) -> int | None:
    count = wanted_count(cluster.spec, memory, cluster.pool)
    return max(_wanted(cluster, count).keys() - _wanted(cluster, max(count - 1, 0)).keys(), default=None)


def _wanted(cluster: Cluster, count: int) -> dict[int, str]:
    return zones.wanted_node_ids(count, cluster.spec.zones, {zone.name: zone.base for zone in cluster.zones})


def _claimed(snapshot: Snapshot, cluster: Cluster, ghosts: Mapping[str, str]) -> tuple[Volume, ...]:
    pool = cluster.disk_pool or cluster
    return volumes_of(
        snapshot.claims,
        snapshot.pods,
        snapshot.volumes,
        ghosts,
        snapshot.departed,
        size=pool.volume_bytes,
        attachments=snapshot.attachments or (),
        regional_zones=cluster.spec.zones if pool.has_regional_volumes else (),
    )


def _hosts(snapshot: Snapshot, cluster: Cluster, volumes: tuple[Volume, ...], used: frozenset[str]) -> tuple[Host, ...]:
    """Return the hosts. Their zones are cleared if no volume is restricted to a zone."""
    found = hosts(snapshot.nodes, snapshot.pods, cluster.spec.disruption, used)
    if any(each.zones for each in volumes):
        return found
    return tuple(replace(each, zone="") for each in found)


def hosts_in_use(snapshot: Snapshot) -> frozenset[str]:
    """Nodes that a pod of the cluster is on, or that a volume of it is attached to."""
    bound = {each["spec"].get("volumeName", "") for each in snapshot.claims}
    used = {str(each["spec"].get("nodeName") or "") for each in snapshot.pods}
    used |= {str(each["spec"]["nodeName"]) for each in snapshot.attachments or () if volume_of(each) in bound}
    return frozenset(used - {""})


def suspects(snapshot: Snapshot, memory: Memory) -> dict[str, tuple[str, str]]:
    """Return the instance and volume handle of each node in use that is not Ready, for a query to the cloud provider.

    The instance is the one recorded while the node was Ready. The node's current providerID is used only if none was
    recorded.
    """
    nodes = {each["metadata"]["name"]: each for each in snapshot.nodes or ()}
    known, handles = dict(memory.machines), _handles(snapshot)
    found = {}
    for name in sorted(hosts_in_use(snapshot)):
        node = nodes.get(name)
        machine = known.get(name) or str((node or {}).get("spec", {}).get("providerID") or "")
        if machine and not is_ready(node):
            found[name] = (machine, handles.get(name, ""))
    return found


def replacements(snapshot: Snapshot, requested: Mapping[str, tuple[str, str]]) -> dict[str, tuple[str, str]]:
    """Return the same as `suspects`, for the nodes that now name a different instance than the recorded one."""
    return {host: each for host, each in suspects(snapshot, Memory()).items() if each != requested.get(host)}


def _handles(snapshot: Snapshot) -> dict[str, str]:
    """Handle of a volume of the cluster by the node that its pod is on, or that it is attached to."""
    of_volume = {each["metadata"]["name"]: handle_of(each) for each in snapshot.volumes or ()}
    of_claim = {each["metadata"]["name"]: of_volume.get(each["spec"].get("volumeName", "")) for each in snapshot.claims}
    found = {}
    for each in snapshot.attachments or ():
        found[str(each["spec"]["nodeName"])] = of_volume.get(volume_of(each))
    for pod in snapshot.pods:
        for each in pod["spec"].get("volumes") or ():
            claim = (each.get("persistentVolumeClaim") or {}).get("claimName", "")
            if claim in of_claim:
                found[str(pod["spec"].get("nodeName") or "")] = of_claim[claim]
    return {host: handle for host, handle in found.items() if handle}


def _with_refusal(instance: Instance, snapshot: Snapshot) -> Instance:
    """Add the provider's error to the detail, so that an administrator learns why there is no proof of death."""
    refusal = snapshot.unproven.get(instance.host)
    return replace(instance, detail=f"{instance.detail}; {refusal}") if refusal else instance


def _with_update(instance: Instance, pod: Object, snapshot: Snapshot) -> Instance:
    is_up = pods.is_up_for_update(pod, instance.node_id, snapshot.stateful_sets)
    return replace(instance, is_stopping=True) if is_up else instance


def _with_stranding(instance: Instance, snapshot: Snapshot) -> Instance:
    since = snapshot.stranded.get(instance.uid)
    return (
        instance if since is None or instance.reachable_since is None else replace(instance, stale_bucket_since=since)
    )


class _InstanceCollector:
    """Determines the state of each broker's process from its pod, or from the volume that its dead pod left behind."""

    def __init__(
        self,
        snapshot: Snapshot,
        nodes: Mapping[str, Object] | None,
        proofs: HostProofs,
        waited: Mapping[str, float],
        missed: frozenset[int],
    ) -> None:
        self.instances: dict[int, Instance] = {}
        self.ghosts: dict[str, str] = {}
        self._snapshot = snapshot
        self._waited = waited
        attached = by_volume(snapshot.attachments or ())
        by_node = {node_id: each for each in snapshot.pods if (node_id := pods.node_id_of(each)) is not None}
        bound = {each["metadata"]["name"]: each["spec"].get("volumeName", "") for each in snapshot.claims}
        for node_id, pod in by_node.items():
            found = pods.instance(pod, node_id, nodes, proofs.for_pod(node_id))
            if found is not None:
                self.instances[node_id] = _with_refusal(
                    _with_stranding(_with_update(found, pod, snapshot), snapshot), snapshot
                )
        if snapshot.attachments is None:
            return
        # If a driver creates no attachments even for live brokers, a missing attachment proves nothing.
        by_name = {each["metadata"]["name"]: driver_of(each) for each in snapshot.volumes or ()}
        drivers = {by_name.get(volume, "") for volume in attached} - {""}
        for claim, volume in bound.items():
            node_id = int(claim.rpartition("-")[2]) if claim.rpartition("-")[2].isdigit() else -1
            if node_id < 0 or not volume:
                continue
            if node_id in self.instances and not waits_for_volume(by_node.get(node_id), attached.get(volume)):
                continue
            if attached.get(volume) is None and by_name.get(volume, "") not in drivers:
                continue
            left = leftover(
                by_node.get(node_id),
                node_id,
                attached.get(volume),
                nodes,
                waited,
                proofs.for_attachment(node_id),
                is_missed=node_id in missed,
            )
            if left is not None:
                self.instances[node_id] = _with_refusal(left, snapshot)
                # Without proof of death, the volume stays where it is until a pod on another node can use it.
                if volume in attached and (left.proof is not Proof.LEASE_STALE or _is_awaited(snapshot, claim)):
                    self.ghosts[volume] = left.uid

    def add_unplaced(self, metadata: Metadata | None, pool: names.Pool) -> None:
        """Add a dead instance for each fenced broker of the pool with WALs in a bucket whose next pod is unscheduled."""
        known = metadata.brokers if metadata else ()
        silent = {each.node_id for each in known if each.status is admin.BrokerStatus.FENCED}
        for pod in self._snapshot.pods:
            node_id = pods.node_id_of(pod)
            if (
                node_id is None
                or node_id not in silent
                or node_id in self.instances
                or names.pool_of(node_id) is not pool
            ):
                continue
            found = unplaced(pod, node_id, self._waited)
            if found is not None:
                self.instances[node_id] = found


def _is_awaited(snapshot: Snapshot, claim: str) -> bool:
    """Whether a pod that uses this PVC is scheduled to a node whose Lease is not stale."""
    hosts = {node_name(each) for each in snapshot.pods if claim in claims_of(each)}
    return bool(hosts - {""} - snapshot.stale_leases.keys())
