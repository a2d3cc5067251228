"""Takes a broker's pod and exclusive volume from a node whose Lease is stale, and touches nothing else on that node.

Each function first checks that the Lease has not been renewed since the snapshot.

Kubernetes notices a deleted VolumeAttachment only within 60 s, so the volume is instead removed from the Node's
`status.volumesInUse` while that Node exists. Karpenter and the cloud controller keep it long enough.
"""

import logging
from contextlib import suppress
from typing import Final

from automq_operator import kube
from automq_operator.act.context import StepContext
from automq_operator.kube import ConflictError, ForbiddenError, InvalidError, NotFoundError, Object, UnavailableError
from automq_operator.loop import StepFailedError
from automq_operator.manifests.blocker import blocker
from automq_operator.observe.fields import node_name
from automq_operator.observe.nodes.cloud_instances import ProviderError
from automq_operator.observe.nodes.leases import lease_of, only_looks_ready, renewal_of
from automq_operator.observe.volumes.attachments import volume_of
from automq_operator.observe.volumes.exclusive import AUTO_MODE_DRIVER
from automq_operator.steps import ForceDetach

_LOG: Final = logging.getLogger("automq_operator")
_REFUSALS: Final = (ForbiddenError, InvalidError, UnavailableError)


async def _confirm_stale(host: str, context: StepContext) -> None:
    stale = context.snapshot.stale_leases.get(host)
    if stale is None or renewal_of(await lease_of(context.api, host)) not in ("", stale.renew_time):
        raise StepFailedError(f"node {host} has renewed its Lease")


async def remove_pod(pod: Object, context: StepContext) -> None:
    """Force-delete a broker's or an adopter's pod.

    ORDER: the blocker comes first, because the StatefulSet creates the next pod at once.
    """
    host, metadata = node_name(pod), pod["metadata"]
    await _confirm_stale(host, context)
    try:
        await _block(host, context)
    except _REFUSALS as error:
        refusal = f"new pods cannot be kept off node {host} while it looks Ready: {error}"
        if not any(each.has_unserved_partitions for each in context.world.brokers):
            raise StepFailedError(refusal) from error
        _LOG.warning("%s/%s: %s", context.cluster.namespace, context.cluster.name, refusal)
    await context.api.delete(kube.POD, metadata["namespace"], metadata["name"], metadata["uid"], 0)


async def _block(host: str, context: StepContext) -> None:
    if only_looks_ready(_node(host, context)) and not context.world.is_deleting:
        with suppress(ConflictError):
            await context.api.create(kube.POD, blocker(context.cluster, host))


async def detach(attachment: Object, context: StepContext) -> None:
    """Let Kubernetes detach a volume whose pod is gone.

    If the Node is gone or cannot be patched, the VolumeAttachment is deleted instead. Kubernetes notices that only at a
    check every 60 s.
    """
    await _confirm_stale(node_name(attachment), context)
    if not await mark_unused(attachment, context):
        metadata = attachment["metadata"]
        await context.api.delete(kube.ATTACHMENT, "", metadata["name"], metadata["uid"])


async def mark_unused(attachment: Object, context: StepContext) -> bool:
    """Remove the volume from its Node's `status.volumesInUse`, as the kubelet would. Return whether it is absent now.

    Kubernetes waits six minutes before it detaches a volume that is listed there.
    """
    host = node_name(attachment)
    volume = next(each for each in context.world.volumes if each.disk == volume_of(attachment))
    entry = f"kubernetes.io/csi/{volume.driver}^{volume.handle}"
    try:
        node = await context.api.get(kube.NODE, "", host)
        in_use = node.get("status", {}).get("volumesInUse") or []
        if entry in in_use:
            path = f"/status/volumesInUse/{in_use.index(entry)}"
            changes = [
                {"op": "test", "path": "/metadata/uid", "value": node["metadata"]["uid"]},
                {"op": "test", "path": path, "value": entry},
                {"op": "remove", "path": path},
            ]
            await context.api.patch(kube.NODE, "", host, changes, "status")
    except (NotFoundError, *_REFUSALS) as error:
        _LOG.warning("the volume %s cannot be marked unused on node %s: %s", volume.disk, host, error)
        return False
    return True


async def force_detach(step: ForceDetach, context: StepContext) -> None:
    """Detach an EBS volume by force. The request names the old instance, so a late one cannot hit the next node."""
    await _confirm_stale(step.host, context)
    try:
        await _request_forced_detach(step, context)
    except StepFailedError as error:
        if step.is_overdue:
            raise
        _LOG.debug("the volume %s is left to the ordinary detach for now: %s", step.handle, error)


async def _request_forced_detach(step: ForceDetach, context: StepContext) -> None:
    named = (_node(step.host, context) or {}).get("spec", {}).get("providerID")
    machine = dict(context.world.memory.machines).get(step.host) or named
    way_out = f"stop the machine of node {step.host} to free the volume"
    advice = f"grant the operator ec2:DetachVolume, or {way_out}"
    if any(each.handle == step.handle and each.driver == AUTO_MODE_DRIVER for each in context.world.volumes):
        advice = way_out = (
            f"only AWS can stop a machine of EKS Auto Mode: run `kubectl delete node {step.host}`, which frees the "
            "volume after the NodePool's terminationGracePeriod at the latest"
        )
    if context.provider is None or not machine:
        raise StepFailedError(f"the EC2 instance is unknown; {way_out}")
    try:
        await context.provider.force_detach(machine, context.cluster.spec.failover.proof.region, step.handle)
    except ProviderError as error:
        raise StepFailedError(f"{error}; {advice}") from error
    context.forced.note(step.host, context.snapshot.nodes or ())


def _node(host: str, context: StepContext) -> Object | None:
    return next((each for each in context.snapshot.nodes or () if each["metadata"]["name"] == host), None)
