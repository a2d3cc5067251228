"""Builds the manifest of the one-shot pod that mounts a dead broker's PVC to upload its WAL to S3.

This small pod, the adopter, runs in one of the volume's zones, beside a surviving broker if there is one.

None of the brokers' selectors matches it. With the WAL in a bucket it has no PVC, and runs as soon as it is created.
"""

import json
from collections.abc import Sequence
from typing import Any, Final

from automq_operator import names
from automq_operator.manifests import config
from automq_operator.manifests.anti_affinity import repelled_keys
from automq_operator.manifests.cluster import Cluster, Manifest
from automq_operator.manifests.pods import (
    NOT_DISRUPTED,
    container_defaults,
    environment,
    mounts,
    pod_defaults,
    revision,
    volumes,
)
from automq_operator.persisted_state import RecoveryKey
from automq_operator.steps import ADOPTER_DEADLINE_S, CreateAdopter

_CPU: Final = "500m"
"""The same request as a default broker: an adopter is CPU-bound, and a busy node shares its cores by requests."""
_LEAST_CPU: Final = "100m"
"""A request that fits on a full node, as a survivor's node often is."""
LEAST_REQUESTS: Final = {"cpu": _LEAST_CPU, "memory": "256Mi"}
"""The room that a node needs for an adopter."""
_FILES: Final = frozenset({"configMap", "secret", "projected", "downwardAPI", "csi", "hostPath", "emptyDir"})
"""The volume types that are available on any node at once. A PVC may still be held by the dead broker's node."""
_APPARMOR: Final = "container.apparmor.security.beta.kubernetes.io"
_NEVER_READY: Final = "automq.io/serves-clients"
"""A readiness gate that is never set, so a user's Service that selects the template's labels sends no client to an adopter.
"""


def adopter(
    cluster: Cluster, step: CreateAdopter, *, beside: str, hosts: Sequence[str], is_modest: bool = False
) -> Manifest:
    """Return the adopter pod.

    `hosts` are the survivors' nodes (empty: any node of the zone); `beside` is the preferred one.
    """
    key = step.key
    about = {
        "nodeId": key.node_id,
        "brokerEpoch": key.broker_epoch,
        "volume": key.volume,
        "grantedEpoch": step.granted_epoch,
        "beside": step.beside,
        "attempt": step.attempt,
    }
    name = names.adopter(cluster.name, key.node_id, step.granted_epoch, step.attempt)
    priority = cluster.installation.adopter_priority_class
    labels = _given_labels(cluster)
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {
            **cluster.metadata(name, labels | names.labels(cluster.name) | names.adopter_selector(cluster.name)),
            "annotations": {
                **_given_annotations(cluster),
                names.RECOVERY: json.dumps(about, sort_keys=True),
                names.REVISION: revision(cluster),
                **NOT_DISRUPTED,
            },
        },
        "spec": {
            **pod_defaults(cluster),
            "restartPolicy": "Never",
            "activeDeadlineSeconds": ADOPTER_DEADLINE_S,  # the kubelet ends one that hangs, without an operator
            "terminationGracePeriodSeconds": 5,
            **({"priorityClassName": priority} if priority else {}),
            **({"readinessGates": [{"conditionType": _NEVER_READY}]} if labels else {}),
            **_affinity(beside, hosts, step),
            "containers": [_container(cluster, step, _LEAST_CPU if is_modest else _CPU)],
            "volumes": [*_own_files(cluster), *_given_files(cluster), *_log(cluster, key.node_id)],
        },
    }


def _given_labels(cluster: Cluster) -> dict[str, str]:
    """Return the labels of the brokers' template, on which admission, egress rules and workload identities depend.

    Labels used for anti-affinity are left out, because the scheduler applies a survivor's anti-affinity to every new
    pod on its node.
    """
    given = cluster.spec.brokers.template
    own = names.labels(cluster.name) | names.adopter_selector(cluster.name)
    repelled = repelled_keys(given.affinity, given.labels | own)
    return {key: value for key, value in given.labels.items() if key not in repelled}


def _given_annotations(cluster: Cluster) -> dict[str, str]:
    """Return the template's annotations. The API server rejects an AppArmor annotation that names a missing container."""
    renamed = {f"{_APPARMOR}/{names.CONTAINER}": f"{_APPARMOR}/{names.ADOPTER}"}
    return {renamed.get(key, key): value for key, value in cluster.spec.brokers.template.annotations.items()}


def _log(cluster: Cluster, node_id: int) -> list[Manifest]:
    """Return the dead broker's WAL volume, or nothing if the WAL is in a bucket."""
    if not cluster.has_volumes:
        return []
    claim = {"claimName": names.claim(cluster.name, cluster.zone_of(node_id), node_id)}
    return [{"name": names.CLAIM, "persistentVolumeClaim": claim}]


def _own_files(cluster: Cluster) -> list[Manifest]:
    """Return the operator's volumes, with TLS optional: an adopter serves no client, and a new certificate may never be
    issued.
    """
    return [
        each | {"secret": each["secret"] | {"optional": True}} if each["name"] == "automq-tls" else each
        for each in volumes(cluster)
    ]


def _settings(cluster: Cluster, node_id: int) -> str:
    """Return the config file to use. A broker that waits for its load balancer has none, and the common file is enough."""
    has_file = all(config.advertised(cluster, each, node_id) for each in cluster.spec.listeners)
    return names.config_file(node_id) if has_file else names.COMMON_KEY


def _given_files(cluster: Cluster) -> list[Manifest]:
    """Return the template's file volumes.

    Bucket access may need their keys or CAs, and environment variables refer to them.
    """
    return [_for_adopter(each) for each in cluster.spec.brokers.template.volumes if _FILES & each.keys()]


def _for_adopter(given: Any) -> Any:
    """Point references to the broker's container at the adopter's container, or the pod could not start."""
    if isinstance(given, list):
        return [_for_adopter(each) for each in given]
    if isinstance(given, dict):
        return {key: names.ADOPTER if key == "containerName" else _for_adopter(each) for key, each in given.items()}
    return given


def read_about(pod: Manifest) -> tuple[RecoveryKey, dict[str, Any]]:
    """Parse the recovery key and details from an adopter's annotation. Raises KeyError or ValueError for other pods."""
    about = json.loads(pod["metadata"]["annotations"][names.RECOVERY])
    key = RecoveryKey(node_id=about["nodeId"], broker_epoch=about["brokerEpoch"], volume=about["volume"])
    return key, about


def _container(cluster: Cluster, step: CreateAdopter, cpu: str) -> Manifest:
    node_id, given = step.key.node_id, cluster.spec.brokers.template
    files, added = [each.get("name") for each in _given_files(cluster)], mounts(cluster)
    added["volumeMounts"] += [each for each in given.volume_mounts if each.get("name") in files]
    return {
        "name": names.ADOPTER,
        **container_defaults(cluster),
        "args": [
            "adopt",
            "--config",
            f"{names.CONFIG_DIR}/{_settings(cluster, node_id)}",
            "--node",
            str(node_id),
            "--broker-epoch",
            str(step.granted_epoch),
            "--report",
            "/dev/termination-log",
        ],
        "env": [{"name": "NODE_ID", "value": str(node_id)}, *environment(cluster), *_for_adopter(given.env)],
        "resources": {"requests": LEAST_REQUESTS | {"cpu": cpu}, "limits": {"memory": "1Gi"}},
        **added,
    }


def _affinity(preferred: str, hosts: Sequence[str], step: CreateAdopter) -> Manifest:
    def on(host: str, operator: str = "In") -> Manifest:
        return {"matchFields": [{"key": "metadata.name", "operator": operator, "values": [host]}]}

    # matchFields takes one name at a time, and terms are alternatives.
    terms = [on(each) for each in sorted(hosts)]
    if step.avoided_host and not terms:
        terms = [on(step.avoided_host, "NotIn")]
    if step.avoided_zones:
        elsewhere = {"key": names.TOPOLOGY_ZONE, "operator": "NotIn", "values": list(step.avoided_zones)}
        terms = [each | {"matchExpressions": [elsewhere]} for each in terms or [{}]]
    rules: Manifest = {}
    if terms:
        rules["requiredDuringSchedulingIgnoredDuringExecution"] = {"nodeSelectorTerms": terms}
    if preferred:
        rules["preferredDuringSchedulingIgnoredDuringExecution"] = [{"weight": 100, "preference": on(preferred)}]
    return {"affinity": {"nodeAffinity": rules}} if rules else {}
