"""The settings and the container of the relay that runs beside each broker.

Clients reach a relay under its broker's host name, so relays need no Service and no name in the certificate.
"""

from typing import Final

from automq_broker.contract import relay as contract

from automq_operator import names
from automq_operator.manifests.cluster import Cluster, Manifest
from automq_operator.quantity import size_bytes

_MIB: Final = 1 << 20
_MEMORY_MIN: Final = 16 * _MIB
"""The lowest value of automq.relay.memory.size."""
_SECRET_VOLUME: Final = "automq-relay-secret"

_RESTART_LOOP: Final = """\
trap 'kill $!; wait; exit 0' TERM
while true; do
  automq "$@" &
  wait $!
  echo "The relay exited with status $?. It restarts in 5 s." >&2
  sleep 5 &
  wait $!
done
"""
"""A pod is unready while any of its containers is not running, so the container must outlive a relay that exits."""


def settings(cluster: Cluster) -> dict[str, object]:
    """Return the relay's settings, which the broker reads too; none if the relay is off."""
    relay = cluster.relay
    if relay is None:
        return {}
    # A relay cannot serve external clients: they reach one port of each broker, through its Service.
    internal = [each.name.upper() for each in cluster.spec.listeners if each.type == "Internal"]
    ranges = zip(internal, names.RELAY_CLIENT_PORTS[:: contract.PORTS_PER_LISTENER], strict=False)
    given: dict[str, object] = {
        contract.LISTENERS_SETTING: ",".join(f"{name}:{first}" for name, first in ranges),
        contract.PORT_SETTING: contract.PORT,
        contract.ADMIN_LISTENER_SETTING: f":{contract.ADMIN_PORT}",
    }
    if cluster.relay_bucket:
        given[contract.BUCKET_SETTING] = cluster.relay_bucket
    if (limit := (relay.resources.get("limits") or {}).get("memory")) is not None:
        given[contract.MEMORY_SETTING] = max(_MEMORY_MIN, size_bytes(limit) // 3 // _MIB * _MIB)
    return given


def volumes(cluster: Cluster) -> list[Manifest]:
    """Return the volume that gives the relay only the inter-broker secret, without the TLS key and the admin token.

    Without TLS between brokers, the relay shares the broker's volume, because a new one would restart the pods.
    """
    if cluster.relay is None or cluster.internal_tls is names.InternalTls.OFF:
        return []
    items = [{"key": each, "path": each} for each in (names.SECRET_KEY, names.PREVIOUS_SECRET_KEY)]
    # It is optional because the previous secret exists only during a rotation.
    source = {"secretName": names.internal_secret(cluster.name), "defaultMode": 0o440, "items": items, "optional": True}
    return [{"name": _SECRET_VOLUME, "secret": source}]


def containers(cluster: Cluster, broker: Manifest) -> list[Manifest]:
    """Return the relay's container, or nothing if the relay is off.

    It has the image, variables and files of the `broker` container, but not the WAL or the TLS keys. It has no probes,
    because a failed probe would make the pod unready. Brokers watch the relays, and send clients only to working ones.
    """
    if cluster.relay is None:
        return []
    unneeded = (names.CLAIM, names.TLS_VOLUME, names.API_ACCESS_VOLUME, "automq-data", "automq-oauth")
    mounts = [each for each in broker["volumeMounts"] if each.get("name") not in unneeded]
    if volumes(cluster):
        mounts = [
            each | {"name": _SECRET_VOLUME} if each.get("name") == names.SECRETS_VOLUME else each for each in mounts
        ]
    return [
        {
            "name": names.RELAY,
            **{key: broker[key] for key in ("image", "imagePullPolicy", "securityContext", "env")},
            "command": ["/bin/sh", "-c", _RESTART_LOOP, "sh"],
            "args": ["relay", *broker["args"][1:]],
            "ports": [
                {"name": "relay-peers", "containerPort": contract.PORT},
                {"name": names.RELAY_ADMIN_PORT_NAME, "containerPort": contract.ADMIN_PORT},
            ],
            "resources": cluster.relay.resources,
            "volumeMounts": mounts,
        }
    ]


def is_in(pod: Manifest) -> bool:
    """Whether a pod with this spec runs a relay. A webhook may have added another container of that name."""
    ports = (port for each in pod["containers"] if each["name"] == names.RELAY for port in each.get("ports") or ())
    return any(each.get("name") == names.RELAY_ADMIN_PORT_NAME for each in ports)
