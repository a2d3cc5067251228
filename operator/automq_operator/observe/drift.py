"""Lists the objects of a cluster that differ from the desired state, in the order in which they must be fixed."""

from automq_operator import names
from automq_operator.kube import Object
from automq_operator.manifests import config
from automq_operator.manifests.cluster import Cluster, Manifest
from automq_operator.manifests.config import unknown_addresses
from automq_operator.manifests.drift import difference, outcome
from automq_operator.manifests.manifests import manifests
from automq_operator.observe import backup, internal_tls, restore
from automq_operator.observe.api.events import missing
from automq_operator.observe.api.internal_secret import is_owned_by, unusable_keys
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.deletion import abandoned_pods, held_pods, orphaned_pods, running_sets
from automq_operator.observe.desired_state import existing_of, is_ending
from automq_operator.observe.fields import node_name
from automq_operator.observe.listeners.exposure import guarded
from automq_operator.observe.listeners.load_balancers import with_existing_classes
from automq_operator.observe.listeners.old_config_maps import older_configurations
from automq_operator.observe.listeners.retained_ports import with_former_ports
from automq_operator.observe.nodes.leases import only_looks_ready
from automq_operator.observe.pods.brokers import certificate_secrets, node_id_of
from automq_operator.observe.secrets import rotation
from automq_operator.observe.secrets.certificates import stale_certificates
from automq_operator.observe.table_worker import without_premature
from automq_operator.observe.volumes.pod_volumes import with_volume_files
from automq_operator.quantity import size_bytes
from automq_operator.world import StaleObject


def wanted_objects(snapshot: Snapshot, cluster: Cluster) -> list[Manifest]:
    """Return all desired objects; none during deletion.

    StatefulSets are left out until every broker's address is known and a restore is complete.
    """
    if is_ending(snapshot.resource):
        return []
    found = with_former_ports(manifests(cluster, existing_of(snapshot, cluster)), snapshot, cluster)
    # SAFETY: a route to a Service that belongs to another cluster would expose that cluster.
    found = [each for each in found if each["kind"] != "TLSRoute" or each["metadata"]["name"] not in snapshot.taken]
    found = without_premature(with_existing_classes(found, snapshot), snapshot, cluster)
    found = guarded(found, snapshot, cluster) + older_configurations(snapshot, cluster, _used(snapshot))
    if unknown_addresses(cluster):
        found = [_with_last_files(each, snapshot) for each in found if each["kind"] != "StatefulSet"]
    if restore.is_pending(snapshot):
        found = [each for each in found if each["kind"] != "StatefulSet"]
    found += [*backup.wanted_objects(snapshot, cluster), *restore.wanted_objects(snapshot, cluster)]
    return with_volume_files(found, snapshot.pods, snapshot.claims, snapshot.volumes or (), cluster)


def _with_last_files(manifest: Manifest, snapshot: Snapshot) -> Manifest:
    """Keep the existing config file of a broker whose address is pending.

    Without one, neither it nor its adopter could start.
    """
    key = manifest["kind"], manifest["metadata"]["name"]
    live: Object = next((each for each in snapshot.objects if (each["kind"], each["metadata"]["name"]) == key), {})
    return manifest | {"data": live["data"] | manifest["data"]} if live.get("data") else manifest


def _used(snapshot: Snapshot) -> set[str]:
    """Return the ConfigMaps that a pod mounts, or may mount when it is recreated."""
    return {name for spec in pod_specs(snapshot) for name in config.mounted(spec)}


def pod_specs(snapshot: Snapshot) -> list[Manifest]:
    """Return the specs that pods have or may be recreated with: the StatefulSet's template, or their old spec before their
    turn.
    """
    absent = missing(snapshot.stateful_sets, snapshot.pods)
    specs = [each["spec"] for each in snapshot.pods]
    specs += [each["spec"] for each in snapshot.departed if each["metadata"]["name"] in absent]
    return specs + [each["spec"]["template"]["spec"] for each in snapshot.stateful_sets]


def missing_settings(snapshot: Snapshot, cluster: Cluster, specs: list[Manifest]) -> list[str]:
    """Return the ConfigMaps of the desired configuration that these pod specs mount but that are missing, as under a full
    quota.
    """
    first = tuple(names.config_map(cluster.name, config.digest(config.common(pool))) for pool in cluster.pools)
    mounted = {name for spec in specs for name in config.mounted(spec) if name.startswith(first)}
    return sorted(mounted - {each["metadata"]["name"] for each in snapshot.objects if each["kind"] == "ConfigMap"})


def stale_objects(snapshot: Snapshot, cluster: Cluster, wanted: list[Manifest], now: float) -> tuple[StaleObject, ...]:
    """Return the objects to apply, then those to delete, then the volumes to patch.

    ORDER: the resource itself comes first and alone. No broker may exist before its zone's node ids are recorded and
    the finalizer is set. During deletion, pods come first and alone: none is stopped before it has its finalizer.
    """
    if is_ending(snapshot.resource):
        return held_pods(snapshot, cluster) or (*running_sets(snapshot), *orphaned_pods(snapshot))
    unclaimed = _unclaimed(snapshot, cluster)
    if unclaimed:
        return (StaleObject(kind="AutoMQCluster", name=cluster.name, why=unclaimed),)
    live = {(each["kind"], each["metadata"]["name"]): each for each in (*snapshot.objects, *snapshot.stateful_sets)}
    found = []
    if why := _why_internal_secret(snapshot, cluster, now):
        found.append(StaleObject(kind="Secret", name=names.internal_secret(cluster.name), why=why))
    if cluster.has_authority:
        found += stale_certificates(snapshot, cluster, now)
    for manifest in wanted:
        key = manifest["kind"], manifest["metadata"]["name"]
        where = difference(manifest, live[key]) if key in live else "it is missing"
        if where and not (key in live and snapshot.admitted.get(key) == outcome(manifest, live[key])):
            why = where if key not in live else f"{where} differs"
            found.append(StaleObject(kind=key[0], name=key[1], why=why))
    pods = *abandoned_pods(snapshot), *_spent_blockers(snapshot)
    jobs = *backup.stale_jobs(snapshot, cluster), *restore.stale_jobs(snapshot, cluster)
    return (*found, *pods, *jobs, *_superfluous(snapshot, cluster, wanted), *_volumes(snapshot, cluster))


def _spent_blockers(snapshot: Snapshot) -> list[StaleObject]:
    """Return the blockers whose node has renewed its Lease, or is now avoided by the scheduler itself."""
    dead = {each["metadata"]["name"] for each in snapshot.nodes or () if snapshot.blockers and only_looks_ready(each)}
    spent = (each["metadata"] for each in snapshot.blockers if node_name(each) not in dead)
    why = "its node has returned, or Kubernetes has marked it NotReady"
    return [StaleObject(kind="Pod", name=each["name"], why=why, uid=each["uid"]) for each in spent]


def _why_internal_secret(snapshot: Snapshot, cluster: Cluster, now: float) -> str:
    if snapshot.secret is None:
        return "it is missing"
    if keys := unusable_keys(snapshot.secret):
        return f"brokers cannot use its {' and '.join(keys)}"
    if why := internal_tls.why_certificate_due(snapshot, cluster, now):
        return why
    if rotation.needs_successor(snapshot, now):
        return "two thirds of its certificate's lifetime are over"
    is_owned = is_owned_by(snapshot.secret, snapshot.resource)
    return rotation.why_due(snapshot) or ("it must be kept when the resource is deleted" if is_owned else "")


def _unclaimed(snapshot: Snapshot, cluster: Cluster) -> str:
    metadata = snapshot.resource["metadata"]
    if names.FINALIZER not in metadata.get("finalizers", []):
        return "it is new"
    known = {each["name"] for each in snapshot.resource.get("status", {}).get("zones") or ()}
    new = sorted(each.name for each in cluster.zones if each.name not in known)
    return f"zone {new[0] or 'of all nodes'} is new" if new else ""


def _superfluous(snapshot: Snapshot, cluster: Cluster, wanted: list[Manifest]) -> list[StaleObject]:
    kept = {(each["kind"], each["metadata"]["name"]) for each in wanted}
    used = _used(snapshot)
    if names.certificate_secret(cluster.name) in certificate_secrets(snapshot.pods):
        # Clients mount the CA ConfigMap, and need it until the last broker has a certificate from another CA.
        used.add(names.authorities(cluster.name))
    found = []
    for each in snapshot.objects:
        key = each["kind"], each["metadata"]["name"]
        if key not in kept and not (key[0] == "ConfigMap" and key[1] in used):
            why = "it is no longer part of the cluster"
            found.append(StaleObject(kind=key[0], name=key[1], why=why, uid=each["metadata"]["uid"]))
    return found


def _volumes(snapshot: Snapshot, cluster: Cluster) -> list[StaleObject]:
    """Return the PVCs to label, annotate or expand, and the PVs that would be deleted with their PVC."""
    persistent = {each["metadata"]["name"]: each for each in snapshot.volumes or ()}
    pool = cluster.disk_pool or cluster
    why = "a broker uses it, and it lacks the cluster's labels"
    found = [StaleObject(kind="PersistentVolumeClaim", name=each, why=why) for each in unseen_claims(snapshot, cluster)]
    for claim in snapshot.claims:
        name, spec = claim["metadata"]["name"], claim["spec"]
        if "deletionTimestamp" in claim["metadata"]:
            continue
        if is_unprotected(claim):
            # Not through volumeClaimTemplates, which cannot be changed in an existing StatefulSet.
            found.append(StaleObject(kind="PersistentVolumeClaim", name=name, why="Argo CD must not prune it"))
        elif size_bytes(spec["resources"]["requests"]["storage"]) < pool.volume_bytes:
            found.append(StaleObject(kind="PersistentVolumeClaim", name=name, why=f"it grows to {pool.spec.wal.size}"))
        volume: Object | None = persistent.get(spec.get("volumeName", ""))
        if volume is not None and volume["spec"].get("persistentVolumeReclaimPolicy") != "Retain":
            why = "it would be deleted with its PVC"
            found.append(StaleObject(kind="PersistentVolume", name=volume["metadata"]["name"], why=why))
    return found


def is_unprotected(claim: Object) -> bool:
    """Whether a PVC has a volume, and so may hold records, and lacks the annotations against pruning."""
    return bool(claim["spec"].get("volumeName")) and names.may_be_pruned(claim)


def unseen_claims(snapshot: Snapshot, cluster: Cluster) -> dict[str, str]:
    """Return the zones, by PVC name, of the PVCs that scheduled pods use but that lack the cluster's labels.

    A StatefulSet uses a PVC that a person created, for example to restore a volume, but does not label it.
    """
    placed = (node_id_of(each) for each in snapshot.pods if node_name(each))
    pools = {pool.pool for pool in cluster.pools if pool.has_volumes}
    zones = {each: cluster.zone_of(each) for each in placed if each is not None and names.pool_of(each) in pools}
    used = {names.claim(cluster.name, zone, node_id): zone for node_id, zone in zones.items()}
    seen = {each["metadata"]["name"] for each in snapshot.claims}
    return {name: zone for name, zone in used.items() if name not in seen}
