"""The brokers' StatefulSets, one per zone and pool.

A pod's ordinal is its node id, and Kubernetes never deletes its WAL's PVC.
"""

from typing import Final

from automq_operator import names
from automq_operator.manifests.cluster import Cluster, Manifest, Zone
from automq_operator.manifests.pods import broker_template, pool_labels

ABOVE_ALL: Final = 100_000
"""A rolling update partition above every ordinal, so that a recreated pod keeps its old revision until its turn."""

ON_DELETE: Final = {"type": "OnDelete"}
"""The strategy while a stuck pod is replaced: no other pod is touched, and a missing pod gets the new revision."""


def rolling(partition: int = ABOVE_ALL) -> Manifest:
    """Return the normal update strategy."""
    return {"type": "RollingUpdate", "rollingUpdate": {"partition": partition}}


def chosen_labels(cluster: Cluster, zone: str) -> dict[str, str]:
    """Return the selector of a zone's StatefulSet, which also labels the PVCs that the StatefulSet creates.

    The first pool's selector cannot be changed, and also matches the second pool's pods. That does no harm: a
    StatefulSet controls only pods that have its name.
    """
    return names.selector(cluster.name) | pool_labels(cluster) | ({names.ZONE_LABEL: zone} if zone else {})


def statefulset(
    cluster: Cluster,
    zone: Zone,
    *,
    strategy: Manifest | None = None,
    claim_size: str | None = None,
    former_placement: str = "",
) -> Manifest:
    """Return one zone's StatefulSet.

    `claim_size` is the immutable size in the existing one; PVCs are expanded separately.
    """
    labels = names.labels(cluster.name) | pool_labels(cluster) | ({names.ZONE_LABEL: zone.name} if zone.name else {})
    former = {names.FORMER_PLACEMENT: former_placement} if former_placement else {}
    annotations = former | _pool_spec(cluster)
    noted = {"annotations": annotations} if annotations else {}
    return {
        "apiVersion": "apps/v1",
        "kind": "StatefulSet",
        "metadata": cluster.metadata(cluster.stateful_set(zone.name), labels) | noted,
        "spec": {
            "serviceName": names.headless_service(cluster.name),
            "replicas": zone.replicas,
            "ordinals": {"start": zone.base},
            "podManagementPolicy": "Parallel",
            "persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain", "whenScaled": "Retain"},
            "updateStrategy": strategy or rolling(),
            "selector": {"matchLabels": chosen_labels(cluster, zone.name)},
            "template": broker_template(cluster, zone.name),
            **_claims(cluster, claim_size),
        },
    }


def _pool_spec(cluster: Cluster) -> dict[str, str]:
    """Return the annotation from which `observe.pools` restores a removed second pool."""
    given = cluster.spec.second_pool
    if given is None or cluster.pool is names.Pool.FIRST:
        return {}
    return {names.POOL_SPEC: given.model_dump_json(by_alias=True, exclude={"replicas", "autoscaling"})}


def _claims(cluster: Cluster, claim_size: str | None) -> Manifest:
    """Return the volumeClaimTemplates, or nothing if the WAL is in a bucket."""
    if not cluster.has_volumes:
        return {}
    return {"volumeClaimTemplates": [_claim(cluster, claim_size or cluster.spec.wal.size)]}


def _claim(cluster: Cluster, size: str) -> Manifest:
    wal = cluster.spec.wal
    return {
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": names.CLAIM, "labels": names.labels(cluster.name)},
        "spec": {
            "accessModes": ["ReadWriteOncePod"],
            "volumeMode": wal.volume_mode,
            **({"storageClassName": wal.storage_class_name} if wal.storage_class_name else {}),
            "resources": {"requests": {"storage": size}},
        },
    }
