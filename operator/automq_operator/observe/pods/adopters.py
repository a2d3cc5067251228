"""Determines the state of the pods that recover a dead broker's WAL.

Each pod becomes a `world.Adopter`.
"""

from collections.abc import Callable, Mapping

from automq_operator import names
from automq_operator.kube import Object
from automq_operator.manifests.adopter import read_about
from automq_operator.observe.fields import condition, is_ready, node_name, seconds
from automq_operator.observe.nodes.nodes import NO_PROOFS, proof_of
from automq_operator.observe.pods.containers import (
    cannot_start,
    container_status,
    initializing_since,
    terminated,
    why_init_fails,
)
from automq_operator.world import Adopter, AdopterState, Proof


def adopter(
    pod: Object, nodes: Mapping[str, Object] | None, proofs: Callable[[int], Mapping[str, Proof]] = lambda _: NO_PROOFS
) -> Adopter | None:
    """Return the adopter that this pod runs, or None for any other pod. `proofs` takes its broker's node id."""
    try:
        key, about = read_about(pod)
    except (KeyError, ValueError):
        return None
    host = node_name(pod)
    state, since, detail = _adopter_state(pod)
    node = None if nodes is None else nodes.get(host)
    is_reported = nodes is None or is_ready(node)
    return Adopter(
        key=key,
        uid=pod["metadata"]["uid"],
        granted_epoch=about["grantedEpoch"],
        beside=about["beside"],
        host=host,
        state=state,
        since=since,
        attempt=about["attempt"],
        is_placed=bool(host),
        # The scheduler names one obstacle per node, and names the PVC only for nodes that have room.
        lacks_cpu=not host and "Insufficient cpu" in detail and "ReadWriteOncePod" not in detail,
        cannot_start=cannot_start(pod) if is_reported else "",
        initializing_since=initializing_since(pod) if is_reported else None,
        revision=pod["metadata"].get("annotations", {}).get(names.REVISION, ""),
        proof=proof_of(node, host, proofs(key.node_id)),
        detail=detail,
    )


def _phase(pod: Object) -> str:
    """Return the pod's phase as it would be without a sidecar, which keeps the pod Running after the adopter exits."""
    phase = str(pod.get("status", {}).get("phase", ""))
    end = container_status(pod).get("state", {}).get("terminated")
    if phase == "Running" and end:
        return "Succeeded" if end.get("exitCode") == 0 else "Failed"
    return phase


def _adopter_state(pod: Object) -> tuple[AdopterState, float, str]:
    status, created = pod.get("status", {}), seconds(pod["metadata"].get("creationTimestamp"))
    last = terminated(pod)
    match _phase(pod):
        case "Succeeded":
            return AdopterState.SUCCEEDED, seconds(last.get("finishedAt")) or created, ""
        case "Failed":
            why = str(last.get("message") or status.get("message") or status.get("reason") or last.get("reason", ""))
            return AdopterState.FAILED, seconds(last.get("finishedAt")) or created, why[:500] or why_init_fails(pod)
        case "Running":
            running = container_status(pod).get("state", {}).get("running", {})
            return AdopterState.RUNNING, seconds(running.get("startedAt")) or created, ""
        case _:
            return AdopterState.PENDING, created, str(condition(pod, "PodScheduled").get("message", ""))
