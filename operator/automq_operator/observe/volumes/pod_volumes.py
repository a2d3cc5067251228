"""Determines which volume each broker and adopter pod has, and adds that to the pod's ConfigMap.

With it, a pod recognizes its WAL on a node that names the disk differently (`contract.pod_volume`).

SAFETY: a wrong id would let a clone pass as the original. Kubernetes keeps a PVC and its PV only for pods that have a
node, so a pod gets its file only then. If a person has replaced either of them since, the pod may have the old volume
or the new one, and gets no file.
"""

from collections.abc import Sequence

from automq_broker.contract import pod_volume
from automq_broker.contract.durability import Durability

from automq_operator import names
from automq_operator.kube import Object
from automq_operator.manifests import config
from automq_operator.manifests.cluster import Cluster, Manifest
from automq_operator.observe.fields import condition, node_name, seconds
from automq_operator.observe.volumes.exclusive import driver_of, handle_of
from automq_operator.observe.volumes.topology import is_regional


def with_volume_files(
    wanted: list[Manifest],
    pods: Sequence[Object],
    claims: Sequence[Object],
    volumes: Sequence[Object],
    cluster: Cluster,
) -> list[Manifest]:
    """Return the manifests with each pod's files in a ConfigMap that it mounts, and without the files of other pods."""
    claim_by_name = {each["metadata"]["name"]: each for each in claims}
    volume_by_name = {each["metadata"]["name"]: each for each in volumes}
    files: dict[str, dict[str, str]] = {}
    for pod in pods:
        claim = claim_by_name.get(wal_claim(pod))
        volume = claim and volume_by_name.get(claim["spec"].get("volumeName", ""))
        if not claim or not volume:
            continue
        name, own = pod_volume.file_name(pod["metadata"]["uid"]), files.setdefault(_config_map(pod), {})
        if found := volume_id_of(pod, claim, volume):
            own[name] = found
        if (node_id := _node_id(pod)) is not None and cluster.pool_of(node_id).has_regional_volumes:
            durability = Durability.REGIONAL if is_regional(volume) else Durability.ZONAL
            own[pod_volume.durability_file_name(name)] = durability.value
    return [_with_files(each, files) if each["kind"] == "ConfigMap" else each for each in wanted]


def wal_claim(pod: Object) -> str:
    """Return the name of the PVC that holds a pod's WAL, or "" if it has none."""
    return str(_volume(pod, names.CLAIM).get("persistentVolumeClaim", {}).get("claimName", ""))


def volume_id_of(pod: Object, claim: Object, volume: Object) -> str:
    """Return the id of the pod's CSI volume, or "" unless it is certain that the pod has this PVC and this PV."""
    scheduled = condition(pod, "PodScheduled")
    if not node_name(pod) or scheduled.get("status") != "True" or not handle_of(volume):
        return ""
    is_bound = (volume["spec"].get("claimRef") or {}).get("uid") == claim["metadata"]["uid"]
    created = max(seconds(each["metadata"].get("creationTimestamp")) for each in (claim, volume))
    if not is_bound or created > seconds(scheduled.get("lastTransitionTime")):
        return ""
    return pod_volume.volume_id(pv_uid=volume["metadata"]["uid"], driver=driver_of(volume), handle=handle_of(volume))


def _volume(pod: Object, name: str) -> Object:
    return next((each for each in pod["spec"].get("volumes") or () if each.get("name") == name), {})


def _config_map(pod: Object) -> str:
    """Return the ConfigMap for a pod's file. A large cluster has several, over which the files are spread by node id."""
    parts = config.mounted({"volumes": [_volume(pod, "automq-config")]})
    node_id = _node_id(pod)
    return parts[node_id % len(parts)] if parts and node_id is not None else ""


def _node_id(pod: Object) -> int | None:
    ordinal = wal_claim(pod).rpartition("-")[2]
    return int(ordinal) if ordinal.isdecimal() else None


def _with_files(config_map: Manifest, files: dict[str, dict[str, str]]) -> Manifest:
    kept = {key: text for key, text in config_map["data"].items() if not key.startswith(pod_volume.FILE_PREFIX)}
    return config_map | {"data": kept | files.get(config_map["metadata"]["name"], {})}
