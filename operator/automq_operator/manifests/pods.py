"""Builds the brokers' pod template, and the parts of it that WAL recovery pods share.

Brokers and adopters are restricted, and get secrets only as files. They have no API token, except for a broker that
validates ServiceAccount tokens.
"""

import hashlib
import json
import math
from typing import Any, Final

from automq_operator import names, shutdown_timeout
from automq_operator.manifests import config, relay, schema_registry, spill, storage
from automq_operator.manifests.cluster import Cluster, Manifest

NOT_DISRUPTED: Final = {
    "karpenter.sh/do-not-disrupt": "true",
    "cluster-autoscaler.kubernetes.io/safe-to-evict": "false",
}
"""The annotations that make node autoscalers wait for a pod to finish."""
GRACE_S: Final = 60
"""The least terminationGracePeriodSeconds of a broker; a shutdown takes 15 s by default.

Changing it restarts all brokers.
"""
_MARGIN_S: Final = 5
"""Extra grace, so that a broker exits at its own shutdown timeout before the kubelet kills it."""
_OF_ONE_POD: Final = (names.RESTART_BROKER, names.RECOVERY, names.INTERNAL_TLS)
"""Annotations that are removed from the user's template.

With them every broker would restart forever, look like an adopter, or be called with the wrong protocol.
"""


def grace_s(cluster: Cluster) -> int:
    """Return the brokers' termination grace period. A variable whose value comes from another object is not known here."""
    brokers = cluster.spec.brokers
    variables = {str(each.get("name")): str(each.get("value", "")) for each in brokers.template.env}
    limit_s = shutdown_timeout.seconds(brokers.config.get(shutdown_timeout.SETTING, ""), variables)
    if limit_s is None:
        return GRACE_S
    return max(GRACE_S, math.ceil(limit_s) + _MARGIN_S)


def broker_template(cluster: Cluster, zone: str) -> Manifest:
    """Pod template of a zone's brokers. The revision in it is the same in all zones."""
    template = _template(cluster)
    template["metadata"]["annotations"][names.REVISION] = revision(cluster)
    if cluster.revision_without_spill:
        template["metadata"]["annotations"][names.REVISION_WITHOUT_SPILL] = cluster.revision_without_spill
    template["spec"]["volumes"] = [_with_source(each) for each in template["spec"]["volumes"]]
    if zone:
        template["metadata"]["labels"][names.ZONE_LABEL] = zone
        template["spec"]["nodeSelector"] = template["spec"]["nodeSelector"] | {names.TOPOLOGY_ZONE: zone}
    return template


def _with_source(volume: Manifest) -> Manifest:
    """Give a volume without a source an explicit emptyDir.

    The API server's default would survive applies and conflict later.
    """
    has_source = any(value is not None for key, value in volume.items() if key != "name")
    return volume if has_source else volume | {"emptyDir": {}}


def revision(cluster: Cluster) -> str:
    """Return the desired revision: a digest of the pod template, which includes the name of the configuration."""
    text = json.dumps(_template(cluster), sort_keys=True)
    return hashlib.sha256(text.encode()).hexdigest()[:10]


def digest_of(annotations: dict[str, str]) -> str:
    """Return the value of names.ACCOUNT for a ServiceAccount with these annotations."""
    return config.digest(json.dumps(annotations, sort_keys=True))


def _template(cluster: Cluster) -> Manifest:
    given = cluster.spec.brokers.template
    noted = {names.RESTART: cluster.restart} if cluster.restart else {}
    account = given.service_account.annotations
    noted |= {names.ACCOUNT: digest_of(account)} if account else {}
    noted |= {names.WAL_SIZE: cluster.spec.wal.size} if cluster.has_volumes else {}
    noted |= {names.DEFAULT_CONTAINER: names.CONTAINER} if cluster.relay else {}
    noted |= {} if cluster.internal_tls is names.InternalTls.OFF else {names.INTERNAL_TLS: cluster.internal_tls.value}
    broker = _broker(cluster)
    return {
        "metadata": {
            "labels": given.labels | names.labels(cluster.name) | names.selector(cluster.name) | pool_labels(cluster),
            "annotations": {key: each for key, each in given.annotations.items() if key not in _OF_ONE_POD} | noted,
        },
        "spec": {
            **pod_defaults(cluster),
            "terminationGracePeriodSeconds": grace_s(cluster),
            "affinity": given.affinity if given.affinity is not None else _apart(cluster),
            **(
                {"topologySpreadConstraints": given.topology_spread_constraints}
                if given.topology_spread_constraints
                else {}
            ),
            **({"priorityClassName": given.priority_class_name} if given.priority_class_name else {}),
            "containers": [broker, *relay.containers(cluster, broker)],
            "volumes": [
                *volumes(cluster),
                *_oauth_volumes(cluster),
                *_api_volumes(cluster),
                *relay.volumes(cluster),
                *given.volumes,
            ],
        },
    }


def pool_labels(cluster: Cluster) -> dict[str, str]:
    """Return the label of the second pool's objects. The first pool has none, because a new label would restart it."""
    return {names.POOL_LABEL: cluster.pool.value} if cluster.pool is names.Pool.SECOND else {}


def pod_defaults(cluster: Cluster) -> Manifest:
    """Return the pod spec fields that brokers and adopters share."""
    given = cluster.spec.brokers.template
    return {
        **restricted_pod(names.service_account(cluster.name)),
        **({"imagePullSecrets": given.image_pull_secrets} if given.image_pull_secrets else {}),
        "nodeSelector": given.node_selector,
        **({"tolerations": given.tolerations} if given.tolerations else {}),
    }


def restricted_pod(account: str) -> Manifest:
    """Return the fields of a pod spec that runs as a non-root user, with this ServiceAccount but without its API token."""
    return {
        "serviceAccountName": account,
        "automountServiceAccountToken": False,
        "enableServiceLinks": False,
        "securityContext": {
            "runAsNonRoot": True,
            "runAsUser": names.USER_ID,
            "runAsGroup": names.USER_ID,
            "fsGroup": names.USER_ID,
            "fsGroupChangePolicy": "OnRootMismatch",
            "seccompProfile": {"type": "RuntimeDefault"},
        },
    }


def container_defaults(cluster: Cluster) -> Manifest:
    """Return the container fields that brokers and adopters share: the image and an unprivileged security context."""
    return {
        "image": cluster.image,
        "imagePullPolicy": cluster.pull_policy,
        "securityContext": {
            "allowPrivilegeEscalation": False,
            "readOnlyRootFilesystem": True,
            "capabilities": {"drop": ["ALL"]},
        },
    }


def mounts(cluster: Cluster) -> Manifest:
    """Return the volumeMounts, and the volumeDevices if the WAL is a raw block device."""
    files = [
        {"name": "automq-config", "mountPath": names.CONFIG_DIR, "readOnly": True},
        {"name": names.SECRETS_VOLUME, "mountPath": names.SECRETS_DIR, "readOnly": True},
        {"name": "automq-data", "mountPath": names.DATA_DIR},
        {"name": "automq-tmp", "mountPath": "/tmp"},
    ]
    if cluster.tls_secret is not None:
        files.append({"name": names.TLS_VOLUME, "mountPath": names.TLS_DIR, "readOnly": True})
    files += [each.mount() for each in storage.secret_files(cluster.spec.storage)]
    if not cluster.has_volumes:
        return {"volumeMounts": files}
    if cluster.spec.wal.volume_mode == "Block":
        return {"volumeMounts": files, "volumeDevices": [{"name": names.CLAIM, "devicePath": names.WAL_DEVICE}]}
    return {"volumeMounts": [*files, {"name": names.CLAIM, "mountPath": names.WAL_DIR}]}


def volumes(cluster: Cluster) -> list[Manifest]:
    """Return all volumes except the WAL's, which the StatefulSet or the adopter adds."""
    found: list[Manifest] = [
        {"name": "automq-config", **_configuration(cluster)},
        {
            "name": names.SECRETS_VOLUME,
            "secret": {"secretName": names.internal_secret(cluster.name), "defaultMode": 0o440},
        },
        # A follower spills its copies here. A sizeLimit would evict the pod, where a lack of space only slows its leaders.
        {"name": "automq-data", "emptyDir": {}},
        {"name": "automq-tmp", "emptyDir": {"sizeLimit": "256Mi"}},
    ]
    if cluster.tls_secret is not None:
        found.append({"name": names.TLS_VOLUME, "secret": {"secretName": cluster.tls_secret, "defaultMode": 0o440}})
    return found + [each.volume() for each in storage.secret_files(cluster.spec.storage)]


def _oauth_volumes(cluster: Cluster) -> list[Manifest]:
    """Return the OAuth CA volume, which only brokers need.

    It has only ca.crt, since the Secret may hold the issuer's key too.
    """
    oauth = cluster.spec.security.oauth
    if oauth is None or oauth.ca_secret is None:
        return []
    items = [{"key": names.CA_KEY, "path": names.CA_KEY}]
    return [{"name": "automq-oauth", "secret": {"secretName": oauth.ca_secret, "defaultMode": 0o440, "items": items}}]


def _api_volumes(cluster: Cluster) -> list[Manifest]:
    """Return the token and CA with which a broker reads the API server's signing keys, if a listener needs them.

    Kubernetes lets every ServiceAccount read the keys, so the brokers' ServiceAccount needs no Role.
    """
    if not config.service_account_listeners(cluster):
        return []
    sources = [
        {"serviceAccountToken": {"path": "token", "expirationSeconds": 3600}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": names.CA_KEY, "path": names.CA_KEY}]}},
    ]
    return [{"name": names.API_ACCESS_VOLUME, "projected": {"defaultMode": 0o440, "sources": sources}}]


def _configuration(cluster: Cluster) -> Manifest:
    version = config.digest(config.common(cluster))
    found = [{"name": names.config_map(cluster.name, version, part)} for part in range(cluster.config_parts)]
    if len(found) == 1:
        return {"configMap": found[0]}
    return {"projected": {"sources": [{"configMap": each} for each in found]}}


def environment(cluster: Cluster) -> list[Manifest]:
    """Return the environment variables. They hold paths and names, never a secret."""
    return storage.environment(cluster.spec.storage)


def _broker(cluster: Cluster) -> Manifest:
    given = cluster.spec.brokers.template
    index = {"fieldRef": {"fieldPath": f"metadata.labels['{names.POD_INDEX}']"}}
    added = mounts(cluster)
    oauth = [{"name": each["name"], "mountPath": names.OAUTH_DIR, "readOnly": True} for each in _oauth_volumes(cluster)]
    api = [
        {"name": each["name"], "mountPath": names.API_ACCESS_DIR, "readOnly": True} for each in _api_volumes(cluster)
    ]
    added["volumeMounts"] = [*added["volumeMounts"], *oauth, *api, *given.volume_mounts]
    rack: list[Manifest] = []
    if not cluster.spec.zones:
        # Kubernetes copies a node's zone label to its pods from 1.35 on. Before that, the broker has no rack.
        zone = {"fieldRef": {"fieldPath": f"metadata.labels['{names.TOPOLOGY_ZONE}']"}}
        rack = [{"name": "AUTOMQ_BROKER_RACK", "valueFrom": zone}]
    return {
        "name": names.CONTAINER,
        **container_defaults(cluster),
        "args": ["serve", "--config", f"{names.CONFIG_DIR}/{names.config_file('$(NODE_ID)')}"],
        "env": [
            {"name": "NODE_ID", "valueFrom": index},
            *rack,
            *spill.environment(cluster),
            *environment(cluster),
            *given.env,
        ],
        "ports": [
            *({"name": each.name, "containerPort": each.port} for each in cluster.spec.listeners),
            {"name": "internal", "containerPort": names.INTERNAL_PORT},
            {"name": "admin", "containerPort": names.ADMIN_PORT},
            *schema_registry.container_ports(cluster),
        ],
        "resources": spill.resources(cluster),
        **probes(uses_tls=cluster.internal_tls is not names.InternalTls.OFF),
        "terminationMessagePolicy": "FallbackToLogsOnError",
        **added,
    }


def probes(*, uses_tls: bool = False) -> Manifest:
    """Return a container's probes of its port `admin`.

    Startup and liveness probes check only the event loop, so neither a bucket outage nor a recovery kills the process.
    """
    port = {"port": "admin"} | ({"scheme": "HTTPS"} if uses_tls else {})
    return {
        "startupProbe": _probe({"path": "/healthz"} | port, period_s=2, failures=60),
        "livenessProbe": _probe({"path": "/healthz"} | port, period_s=10, failures=6),
        "readinessProbe": _probe({"path": "/readyz"} | port, period_s=3, failures=2),
    }


def _probe(request: dict[str, str], *, period_s: int, failures: int) -> dict[str, Any]:
    return {
        "httpGet": request,
        "periodSeconds": period_s,
        "timeoutSeconds": 5,
        "failureThreshold": failures,
    }


def _apart(cluster: Cluster) -> Manifest:
    term = {"labelSelector": {"matchLabels": names.selector(cluster.name)}, "topologyKey": "kubernetes.io/hostname"}
    preferred = [{"weight": 100, "podAffinityTerm": term}]
    return {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}}
