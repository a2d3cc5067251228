"""Determines from a broker's pod whether the broker is running, unresponsive or dead, and the evidence of its death.

Each pod becomes a `world.Instance`.
"""

from collections.abc import Mapping, Sequence

from automq_operator import names
from automq_operator.kube import Object
from automq_operator.observe.fields import condition, node_name, seconds
from automq_operator.observe.nodes.nodes import NO_PROOFS, proof_of
from automq_operator.observe.pods.containers import (
    cannot_start,
    container_state,
    ended_in_order,
    initializing_since,
    is_restarted,
    quick_ends,
    terminated,
    why_unready_beside,
)
from automq_operator.world import Instance, InstanceState, Proof


def node_id_of(pod: Object) -> int | None:
    """Return a broker pod's node id; None for other pods, including copies of a broker pod, which keep its labels."""
    name, labels = pod["metadata"]["name"], pod["metadata"].get("labels", {})
    if labels.get("app.kubernetes.io/component") != names.CONTAINER or labels.get(names.POD_NAME, name) != name:
        return None
    index = labels.get(names.POD_INDEX) or str(name).rpartition("-")[2]
    return int(index) if index.isdigit() else None


def instance(
    pod: Object, node_id: int, nodes: Mapping[str, Object] | None, proofs: Mapping[str, Proof] = NO_PROOFS
) -> Instance | None:
    """Return the instance that runs or ran in a pod; None for an unscheduled pod, which can hold and harm nothing."""
    host = node_name(pod)
    if not host:
        return None
    node = None if nodes is None else nodes.get(host)
    is_ready = nodes is None or (node is not None and condition(node, "Ready").get("status") == "True")
    state, since, detail, is_reported = container_state(pod)
    proof = Proof.CONTAINERS_TERMINATED if state is InstanceState.ENDED and is_reported and is_ready else None
    if not is_ready:
        # The kubelet's last report is stale: a container that exited may have restarted since.
        state, proof = InstanceState.SILENT, proof_of(node, host, proofs)
        since = seconds(condition(node, "Ready").get("lastTransitionTime")) if node is not None else since
        detail = "its node is gone" if node is None else "its node is not ready"
    last = terminated(pod)
    unready_since = _unready_since(pod, since) if state is InstanceState.RUNNING else None
    return Instance(
        node_id=node_id,
        uid=pod["metadata"]["uid"],
        host=host,
        state=state,
        since=since,
        proof=proof,
        detail=detail,
        revision=revision_of(pod),
        quick_ends=quick_ends(pod, last) if state is InstanceState.ENDED else 0,
        is_clean_end=state is InstanceState.ENDED and ended_in_order(pod),
        wants_restart=pod["metadata"].get("annotations", {}).get(names.RESTART_BROKER, "false") != "false",
        is_stopping="deletionTimestamp" in pod["metadata"],
        restarts_in_place=proof is Proof.CONTAINERS_TERMINATED and is_restarted(pod),
        cannot_start=cannot_start(pod) if is_ready else "",
        initializing_since=initializing_since(pod) if is_ready else None,
        leaving=_leaving(pod),
        reachable_since=_reachable_since(pod) if is_ready else None,
        unready_since=unready_since,
        unready_beside=why_unready_beside(pod),
        was_ready=unready_since is not None and unready_since > since and is_reported,
        retried_since=_unready_since(pod, 0.0) if last and unready_since is not None else None,
    )


def _unready_since(pod: Object, started: float) -> float | None:
    """Return since when the pod is unready: its latest container start at the earliest, or its scheduling before any
    report.
    """
    ready = condition(pod, "Ready")
    if ready.get("status") == "True" or "deletionTimestamp" in pod["metadata"]:
        return None
    return max(started, seconds((ready or condition(pod, "PodScheduled")).get("lastTransitionTime")))


def _reachable_since(pod: Object) -> float | None:
    """Return since when Services send clients to the pod, which must be Ready and not terminating."""
    ready = condition(pod, "Ready")
    is_there = ready.get("status") == "True" and "deletionTimestamp" not in pod["metadata"]
    return seconds(ready.get("lastTransitionTime")) if is_there else None


def _leaving(pod: Object) -> str:
    """Return Kubernetes' reason for disrupting the pod, such as eviction, preemption or a taint; "" if there is none."""
    disruption = condition(pod, "DisruptionTarget")
    return str(disruption.get("reason") or "DisruptionTarget") if disruption.get("status") == "True" else ""


def is_up_for_update(pod: Object, node_id: int, stateful_sets: Sequence[Object]) -> bool:
    """Whether the StatefulSet will replace the pod by itself, which may wait until all its other pods are Ready."""
    owners = {each["uid"] for each in pod["metadata"].get("ownerReferences") or ()}
    spec: Object = next((each["spec"] for each in stateful_sets if each["metadata"]["uid"] in owners), {})
    partition = spec.get("updateStrategy", {}).get("rollingUpdate", {}).get("partition")
    if partition is None or node_id - names.first_ordinal(node_id) < partition:
        return False
    return revision_of(pod) != revision_of(spec["template"])


def revision_of(pod: Object) -> str:
    """Return the revision of a pod or pod template, or "" if it has none."""
    return str(pod["metadata"].get("annotations", {}).get(names.REVISION, ""))


def certificate_secrets(pods: Sequence[Object]) -> set[str]:
    """Names of the Secrets whose certificates these brokers show to clients."""
    volumes = [each for pod in pods if node_id_of(pod) is not None for each in pod["spec"].get("volumes") or ()]
    return {each["secret"]["secretName"] for each in volumes if each["name"] == names.TLS_VOLUME and "secret" in each}


def common_ports(pods: Sequence[Object]) -> set[str]:
    """Names of the ports that all of these brokers have; a listener's port is named like it."""
    containers = [each for pod in pods if node_id_of(pod) is not None for each in pod["spec"]["containers"]]
    brokers = [each for each in containers if each["name"] == names.CONTAINER]
    ports = [{port.get("name", "") for port in each.get("ports") or ()} for each in brokers]
    return set.intersection(*ports) if ports else set()
