"""Creates and deletes the pods that recover a dead broker's WAL, and frees WAL volumes from dead nodes.

The recovery pods are called adopters. Destructive steps verify the proof of death again before they act.
"""

from contextlib import suppress
from typing import Final

from automq_operator import kube, names
from automq_operator.act import silent_hosts
from automq_operator.act.context import StepContext
from automq_operator.kube import ConflictError, ForbiddenError, InvalidError, NotFoundError, Object
from automq_operator.loop import StepFailedError
from automq_operator.manifests.adopter import adopter
from automq_operator.manifests.pods import volumes
from automq_operator.observe.api.events import explained
from automq_operator.observe.drift import missing_settings
from automq_operator.observe.fields import is_ready, node_name
from automq_operator.observe.pods import brokers as seen_pods
from automq_operator.steps import (
    CreateAdopter,
    DeleteAdopter,
    GrantRescue,
    ReleaseVolume,
)
from automq_operator.world import PROOFS_ABOUT_HOSTS, InstanceState, Proof, Status

_SILENT_GRACE_S: Final = 1
"""The grace period of a silent broker's pod. It cannot shut down cleanly, because its epoch is revoked."""


async def create_adopter(step: CreateAdopter, context: StepContext) -> None:
    """Create the adopter pod. The first attempt requests enough CPU to be fast, unless a quota or LimitRange rejects that.
    Later attempts request the minimum.

    SAFETY: the larger request needs a PriorityClass that forbids preemption, or the scheduler would evict other pods.
    """
    if step.attempt == 1 and context.cluster.installation.adopter_priority_class:
        with suppress(ForbiddenError, InvalidError):
            await _create_adopter(step, context, is_modest=False)
            return
    await _create_adopter(step, context, is_modest=True)


async def _create_adopter(step: CreateAdopter, context: StepContext, *, is_modest: bool) -> None:
    """Create the pod. Its name follows from the attempt, so a repeated create conflicts and changes nothing."""
    node_id = step.key.node_id
    hosts, preferred = _survivors(step, context)
    pool, zone = context.cluster.pool_of(node_id), context.cluster.zone_of(node_id)
    manifest = adopter(pool, step, beside=preferred, hosts=hosts, is_modest=is_modest)
    # Check only the operator's volumes: no API server has validated the user's volumes in the manifest yet.
    if missing := missing_settings(context.snapshot, pool, [{"volumes": volumes(pool)}]):
        # The adopter could not start, and would keep the volume from the broker, whose old revision still can.
        raise StepFailedError(f"its ConfigMap {missing[0]} is missing")
    if zone and pool.has_volumes and not context.world.can_leave_zone(node_id):
        manifest["spec"]["nodeSelector"] = manifest["spec"]["nodeSelector"] | {names.TOPOLOGY_ZONE: zone}
    try:
        await context.api.create(kube.POD, manifest)
    except ConflictError:
        return


def _survivors(step: CreateAdopter, context: StepContext) -> tuple[list[str], str]:
    """Return the nodes of healthy brokers in the chosen survivor's zone, and the preferred node.

    Without a survivor, or after a failed first attempt, any node that can attach the volume is allowed. The second
    attempt still prefers a node that has the image.
    """
    world = context.world
    beside = None if step.beside is None else world.instance(step.beside)
    if beside is None or step.attempt > 2:
        return [], ""
    if step.attempt > 1:
        return [], beside.host
    zone = getattr(world.host(beside.host), "zone", "")
    hosts = set()
    for broker in world.brokers:
        instance = world.instance(broker.node_id)
        host = world.host(instance.host) if instance else None
        is_well = instance is not None and instance.state is InstanceState.RUNNING and broker.status is Status.ACTIVE
        if is_well and host is not None and host.is_ready and not host.is_leaving and host.zone == zone:
            hosts.add(host.name)
    return sorted(hosts - {step.avoided_host} | {beside.host}), beside.host


async def delete_adopter(step: DeleteAdopter, context: StepContext) -> None:
    """Delete an adopter pod; by force if its node is proven dead, because no kubelet can confirm the deletion."""
    pod = context.pod(step.uid)
    if pod is None:
        return
    found = next((each for each in context.world.adopters if each.uid == step.uid), None)
    if found is not None and found.proof is Proof.LEASE_STALE:
        await silent_hosts.remove_pod(pod, context)
        return
    grace_s = 0 if found is not None and found.proof in PROOFS_ABOUT_HOSTS else None
    await context.api.delete(kube.POD, context.cluster.namespace, pod["metadata"]["name"], step.uid, grace_s)


async def verify_still_dead(step: GrantRescue, context: StepContext) -> None:
    """SAFETY: verify the proof of death again, bypassing caches. The controller accepts only the dead broker's epoch.

    A step without proof only requires that the pod is still the same.
    """
    instance = context.world.instance(step.key.node_id)
    if instance is None or instance.proof is not step.proof:
        raise StepFailedError("the proof of the broker's death no longer holds")
    try:
        now = await context.api.get(kube.POD, context.cluster.namespace, context.cluster.pod(step.key.node_id))
    except NotFoundError:
        return
    if now["metadata"]["uid"] != instance.uid or not instance.host:
        # A lagging watch can pair the proof about the dead pod with the broker epoch of its replacement.
        if node_name(now) and now.get("status", {}).get("phase") != "Pending":
            raise StepFailedError("its next pod has started")
        return
    if step.proof is None:
        return
    nodes = await _nodes(instance.host, context)
    now = explained(now, context.snapshot.claims, context.snapshot.complaints)
    again = seen_pods.instance(now, step.key.node_id, nodes, context.snapshot.proofs)
    if again is None or again.proof is not step.proof:
        raise StepFailedError("it has come back")


async def _nodes(host: str, context: StepContext) -> dict[str, Object] | None:
    if context.snapshot.nodes is None:
        return None
    try:
        return {host: await context.api.get(kube.NODE, "", host)} if host else {}
    except NotFoundError:
        return {}


async def release_volume(step: ReleaseVolume, context: StepContext) -> None:
    """Release a dead broker's volume: delete its pod first, as a pod would get the volume reattached, then its
    VolumeAttachment.

    SAFETY: force is used only on a node that is proven dead or whose Lease is stale.
    """
    pod = context.pod(step.holder)
    attachment = next(
        (each for each in context.snapshot.attachments or () if each["metadata"]["uid"] == step.holder), None
    )
    if pod is not None and step.proof is not None and step.proof in PROOFS_ABOUT_HOSTS:
        await take_from_dead_host(kube.POD, pod, step.proof, context)
    elif pod is not None:
        grace_s = _SILENT_GRACE_S if step.proof is None else None
        await context.api.delete(kube.POD, context.cluster.namespace, pod["metadata"]["name"], step.holder, grace_s)
    elif attachment is not None and step.proof is not None:
        await take_from_dead_host(kube.ATTACHMENT, attachment, step.proof, context)
    else:
        raise StepFailedError("the pod that held the volume is gone")


async def take_from_dead_host(kind: kube.Kind, obj: Object, proof: Proof, context: StepContext) -> None:
    """Force-delete a pod or delete a VolumeAttachment. SAFETY: the node is read again, and must still not be Ready."""
    if proof is Proof.LEASE_STALE:
        await (silent_hosts.remove_pod if kind is kube.POD else silent_hosts.detach)(obj, context)
        return
    host = node_name(obj)
    node = (await _nodes(host, context) or {}).get(host)
    if is_ready(node):
        raise StepFailedError(f"node {host} is ready again")
    if kind is kube.ATTACHMENT and context.world.is_unattended and node is not None:
        await silent_hosts.mark_unused(obj, context)
    metadata, grace_s = obj["metadata"], 0 if kind is kube.POD else None
    await context.api.delete(kind, metadata.get("namespace", ""), metadata["name"], metadata["uid"], grace_s)
