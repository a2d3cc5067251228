"""Applies and deletes a cluster's Kubernetes objects, and manages its finalizers."""

import secrets
from contextlib import suppress
from typing import Final

from automq_broker.contract import pod_volume

from automq_operator import kube, names
from automq_operator.act import certificates, internal_certificate
from automq_operator.act.context import StepContext
from automq_operator.kube import KINDS, ConflictError, ForbiddenError, InvalidError, KubeApi, NotFoundError, Object
from automq_operator.loop import StepFailedError
from automq_operator.manifests.brokers import chosen_labels
from automq_operator.manifests.drift import marked, outcome
from automq_operator.manifests.manifests import internal_secret
from automq_operator.observe.api.internal_secret import has_certificate, unusable_keys
from automq_operator.observe.api.ownership import is_left_behind
from automq_operator.observe.deletion import is_held, sets_to_stop
from automq_operator.observe.desired_state import bases_of
from automq_operator.observe.drift import is_unprotected, unseen_claims
from automq_operator.observe.internal_tls import why_certificate_due
from automq_operator.observe.listeners.retained_ports import is_former
from automq_operator.observe.secrets.certificates import value
from automq_operator.observe.secrets.internal_certificate import has_successor
from automq_operator.observe.secrets.rotation import has_previous, is_requested, needs_successor, requests, why_due
from automq_operator.observe.volumes.pod_volumes import volume_id_of, wal_claim
from automq_operator.steps import ApplyObject, DeleteObject, DeleteVolume, LetGo

_SECRET_BYTES: Final = 32


async def carry_out(step: ApplyObject | DeleteObject | DeleteVolume | LetGo, context: StepContext) -> None:
    """Carry out one step on an object. Raises StepFailedError or kube.KubeError."""
    match step:
        case ApplyObject():
            await apply(step, context)
        case DeleteObject():
            await delete(step, context)
        case DeleteVolume():
            await delete_volume(step, context)
        case LetGo():
            await remove_finalizers(context)


async def apply(step: ApplyObject, context: StepContext) -> None:
    """Apply the desired manifest server-side. The few kinds that the operator does not fully own are patched."""
    match step.kind:
        case "AutoMQCluster":
            await _initialize_resource(context)
        case "Secret":
            await _secret(step.name, context)
        case "PersistentVolumeClaim":
            await _grow_or_label(step, context)
        case "Pod":
            await _update_pod_finalizer(_seen(context.snapshot.pods, step), context)
        case "PersistentVolume":
            await _keep_volume(_seen(context.snapshot.volumes or [], step), context)
        case "StatefulSet" if context.world.is_deleting:
            same = {"op": "test", "path": "/metadata/uid", "value": sets_to_stop(context.snapshot)[step.name]}
            stop = {"op": "add", "path": "/spec/replicas", "value": 0}
            await context.api.patch(kube.STATEFUL_SET, context.cluster.namespace, step.name, [same, stop])
        case _:
            wanted = next(
                (m for m in context.wanted if m["kind"] == step.kind and m["metadata"]["name"] == step.name), None
            )
            if wanted is None:
                raise StepFailedError("it is not wanted any more")
            if step.kind == "Service" and step.name in context.snapshot.taken:
                rival = f"AutoMQCluster {context.snapshot.taken[step.name]}"
                raise StepFailedError(f"it belongs to {rival}: rename a listener or one of the clusters")
            context.admitted[step.kind, step.name] = outcome(wanted, await _store(wanted, context))


async def _grow_or_label(step: ApplyObject, context: StepContext) -> None:
    """Protect, expand or label a PVC. A PVC that the snapshot lacks is read directly, because the watch may lag."""
    cluster = context.cluster.disk_pool or context.cluster
    zone = unseen_claims(context.snapshot, context.cluster).get(step.name)
    if zone is None:
        claim = _seen(context.snapshot.claims, step)
        change: Object = {"op": "replace", "path": "/spec/resources/requests/storage", "value": cluster.spec.wal.size}
        if is_unprotected(claim):
            # ORDER: first and alone, since a StorageClass may refuse the expansion for ever.
            await context.api.patch(kube.CLAIM, cluster.namespace, step.name, _protection(claim))
            return
    else:
        claim = await _unseen_claim(step.name, context)
        present = claim["metadata"].get("labels") or {}
        labels = present | names.labels(cluster.name) | chosen_labels(cluster, zone)
        if labels == present:
            return
        change = {"op": "add", "path": "/metadata/labels", "value": labels}
    await context.api.patch(kube.CLAIM, cluster.namespace, step.name, [*_same(claim), change])


def _protection(claim: Object) -> list[Object]:
    """Return the patch that adds names.NO_PRUNING. It does not test the version, which changes often during binding."""
    present = claim["metadata"].get("annotations")
    if not present:
        return [*_same(claim), {"op": "add", "path": "/metadata/annotations", "value": dict(names.NO_PRUNING)}]
    missing = {_escaped(key): each for key, each in names.NO_PRUNING.items() if key not in present}
    changes = [{"op": "add", "path": f"/metadata/annotations/{key}", "value": each} for key, each in missing.items()]
    return [_uid(claim), *changes]


async def _unseen_claim(name: str, context: StepContext) -> Object:
    """Read a PVC that the snapshot lacks. Raises StepFailedError if it does not exist.

    A PVC whose finalizer was removed can be gone while its pod still runs, and the StatefulSet does not recreate it for
    that pod.
    """
    claims = await context.api.list_all(kube.CLAIM, context.cluster.namespace)
    found = next((each for each in claims if each["metadata"]["name"] == name), None)
    if found is None:
        remedy = f"annotate that pod with {names.RESTART_BROKER}=true, which drains the broker and gives it a new PVC"
        raise StepFailedError(f"PVC {name} is gone, but its broker's pod still exists: {remedy}")
    return found


async def _check_none_is_stopped(wanted: Object, context: StepContext) -> None:
    """SAFETY: fail an apply that would lower `replicas`.

    That number comes from a watch, which may lag; the apply would then remove brokers that were not drained.
    """
    cluster = context.cluster
    live = await context.api.list_all(kube.STATEFUL_SET, cluster.namespace, f"{names.INSTANCE_LABEL}={cluster.name}")
    name = wanted["metadata"]["name"]
    found = next((each for each in live if each["metadata"]["name"] == name), None)
    if found is None or found["spec"].get("replicas", 0) <= wanted["spec"]["replicas"]:
        return
    labels = found["metadata"]["labels"] | wanted["metadata"]["labels"]
    if labels != found["metadata"]["labels"]:
        # Without its labels the watch never sees the StatefulSet, and the apply that would restore them is refused
        # here.
        change = {"op": "add", "path": "/metadata/labels", "value": labels}
        await context.api.patch(kube.STATEFUL_SET, cluster.namespace, name, [*_same(found), change])
    raise StepFailedError("the StatefulSet has more replicas than the operator last saw")


async def _check_volume_files(wanted: Object, context: StepContext) -> None:
    """SAFETY: fail an apply that would tell a pod a wrong volume. The watches of PVCs and PVs may lag behind its pod."""
    key = wanted["kind"], wanted["metadata"]["name"]
    live: Object = next(
        (each for each in context.snapshot.objects if (each["kind"], each["metadata"]["name"]) == key), {}
    )
    stored = live.get("data") or {}
    for pod in context.snapshot.pods:
        file = pod_volume.file_name(pod["metadata"]["uid"])
        if wanted["data"].get(file) in (None, stored.get(file)):
            continue
        claim = await _read(kube.CLAIM, context.cluster.namespace, wal_claim(pod), context)
        volume = claim and await _read(kube.VOLUME, "", claim["spec"].get("volumeName", ""), context)
        if not claim or not volume or volume_id_of(pod, claim, volume) != wanted["data"][file]:
            raise StepFailedError(f"PVC {wal_claim(pod)} or its volume has just been replaced")


async def _read(kind: kube.Kind, namespace: str, name: str, context: StepContext) -> Object | None:
    """Read one object of a kind that the operator may list, but not get."""
    return next(iter(await context.api.list_all(kind, namespace, fields=f"metadata.name={name}")), None)


async def _store(wanted: Object, context: StepContext) -> Object:
    """Apply the manifest and return the stored object.

    An apply merges a Service's ports by number. If a port's number was edited by hand, its name would appear twice, so
    such ports are renumbered first.
    """
    kind = _served(wanted["kind"], context)
    if kind is kube.STATEFUL_SET:
        await _check_none_is_stopped(wanted, context)
    elif kind is kube.CONFIG_MAP:
        await _check_volume_files(wanted, context)
    try:
        return await context.api.apply(kind, marked(wanted))
    except ForbiddenError:
        await _scale_up_anyway(wanted, context)
        raise
    except InvalidError as error:
        await _scale_up_anyway(wanted, context)
        if kind is not kube.SERVICE or not (changes := _renumbering(wanted, context.snapshot.objects)):
            raise InvalidError(f"{error}{_what_to_undo(wanted, context)}") from error
    await context.api.patch(kind, context.cluster.namespace, wanted["metadata"]["name"], changes)
    return await context.api.apply(kind, marked(wanted))


async def _scale_up_anyway(wanted: Object, context: StepContext) -> None:
    """Scale up a StatefulSet whose new pod template is rejected. New pods get the old template, as during a rollout."""
    name = wanted["metadata"]["name"]
    live = next((each for each in context.snapshot.stateful_sets if each["metadata"]["name"] == name), None)
    if wanted["kind"] != "StatefulSet" or live is None or live["spec"].get("replicas", 0) >= wanted["spec"]["replicas"]:
        return
    if is_left_behind(live, context.snapshot.resource):
        return
    change = {"op": "add", "path": "/spec/replicas", "value": wanted["spec"]["replicas"]}
    with suppress(kube.KubeError):  # report the first error; the next reconcile retries both writes
        await context.api.patch(kube.STATEFUL_SET, context.cluster.namespace, name, [*_same(live), change])


def _what_to_undo(wanted: Object, context: StepContext) -> str:
    """Return a hint for a rejected apply: fields that others added stay, and may conflict with the operator's fields."""
    live = (*context.snapshot.objects, *context.snapshot.stateful_sets)
    if not any(
        (each["kind"], each["metadata"]["name"]) == (wanted["kind"], wanted["metadata"]["name"]) for each in live
    ):
        return ""
    return "; if this object was edited by hand, remove the added fields (runbook AutoMQOperatorStepsFail)"


def _renumbering(wanted: Object, objects: list[Object]) -> list[Object]:
    """Return the patch that gives a Service's ports the desired numbers and removes old ports; empty if not needed."""
    name = wanted["metadata"]["name"]
    live = next((each for each in objects if (each["kind"], each["metadata"]["name"]) == ("Service", name)), None)
    if live is None:
        return []
    numbers = {each["name"]: each["port"] for each in wanted["spec"]["ports"]}
    before = live["spec"].get("ports") or []
    after = [each | {"port": numbers.get(each.get("name"), each["port"])} for each in before]
    # A patch keeps owning the entries that it set, so an apply would remove only the name of such an old port.
    after = [each for each in after if each.get("name") in numbers or not is_former(each)]
    return [*_same(live), {"op": "add", "path": "/spec/ports", "value": after}] if after != before else []


async def _secret(name: str, context: StepContext) -> None:
    cluster = context.cluster.name
    if name == names.authority_secret(cluster):
        await certificates.renew_authority(context)
    elif name == names.certificate_secret(cluster):
        await certificates.renew_certificate(context)
    elif context.snapshot.secret is None:
        await _make_secret(context)
    elif unusable_keys(context.snapshot.secret):
        await _repair_secret(context.snapshot.secret, context)
    elif why_certificate_due(context.snapshot, context.cluster, context.now):
        data = _data_of(context.snapshot.secret)
        data.pop(names.NEXT_TLS_KEY, None)
        await certificates.write_secret(context.snapshot.secret, data | internal_certificate.restored(context), context)
    elif needs_successor(context.snapshot, context.now):
        successor = internal_certificate.with_successor(context.snapshot.secret, context)
        await certificates.write_secret(context.snapshot.secret, _data_of(context.snapshot.secret) | successor, context)
    elif why_due(context.snapshot):
        await _rotate_secret(context.snapshot.secret, context)
    else:
        await certificates.keep_secret(context.snapshot.secret, context)


def _data_of(secret: Object) -> dict[str, bytes]:
    return {key: value(secret, key) for key in secret.get("data") or {}}


async def _repair_secret(secret: Object, context: StepContext) -> None:
    """Restore unusable keys with the values that running brokers have, if this operator saw them; else generate new ones."""
    data = _data_of(secret)
    for key in unusable_keys(secret):
        data[key] = value(context.snapshot.lost_secret or {}, key) or secrets.token_urlsafe(_SECRET_BYTES).encode()
    await certificates.write_secret(secret, data, context)


async def _rotate_secret(secret: Object, context: StepContext) -> None:
    """Take the next step of the rotation that observe.secrets.rotation describes."""
    data = _data_of(secret)
    if has_previous(context.snapshot):
        del data[names.PREVIOUS_SECRET_KEY]
        data.pop(names.PREVIOUS_TOKEN_KEY, None)
        if data.pop(names.NEXT_TLS_KEY, None):
            data |= internal_certificate.switched(secret)
    elif not is_requested(context.snapshot):
        data |= internal_certificate.retired(secret)
    else:
        if has_certificate(secret) and not has_successor(secret):
            data |= internal_certificate.with_successor(secret, context)
        data[names.PREVIOUS_SECRET_KEY] = data[names.SECRET_KEY]
        data[names.SECRET_KEY] = secrets.token_urlsafe(_SECRET_BYTES).encode()
        requested = requests(context.snapshot)
        if names.TOKEN_ROTATION_KEY in requested:
            data[names.PREVIOUS_TOKEN_KEY] = data[names.TOKEN_KEY]
            data[names.TOKEN_KEY] = secrets.token_urlsafe(_SECRET_BYTES).encode()
        data |= requested
    await certificates.write_secret(secret, data, context)


async def _make_secret(context: StepContext) -> None:
    """Create the internal Secret, with its old values if it was deleted. Never overwrite it: running brokers use it."""
    made = internal_secret(context.cluster, secrets.token_urlsafe(_SECRET_BYTES), secrets.token_urlsafe(_SECRET_BYTES))
    if context.snapshot.lost_secret is not None:
        del made["stringData"]
        made["data"] = context.snapshot.lost_secret["data"]
    elif context.cluster.uses_internal_tls or not context.cluster.tls_stages_in_use:
        made["stringData"] |= {key: each.decode() for key, each in internal_certificate.new(context).items()}
    try:
        await context.api.create(kube.SECRET, made)
    except ConflictError:
        return


async def _keep_volume(volume: Object, context: StepContext) -> None:
    """Set the PV's reclaim policy to Retain, and record the old policy in an annotation so that it can be restored."""
    before = volume["spec"].get("persistentVolumeReclaimPolicy", "Delete")
    metadata = volume["metadata"]
    note: Object = {"op": "add", "path": f"/metadata/annotations/{_escaped(names.RECLAIM)}", "value": before}
    if "annotations" not in metadata:
        note = {"op": "add", "path": "/metadata/annotations", "value": {names.RECLAIM: before}}
    policy = {"op": "add", "path": "/spec/persistentVolumeReclaimPolicy", "value": "Retain"}
    await context.api.patch(kube.VOLUME, "", metadata["name"], [*_same(volume), note, policy])


async def delete(step: DeleteObject, context: StepContext) -> None:
    """Delete the object, provided that it still has the observed uid."""
    await context.api.delete(_served(step.kind, context), context.cluster.namespace, step.name, step.uid)
    if any(each["metadata"]["uid"] == step.uid for each in context.snapshot.blockers):
        await _recreate_unschedulable(context)


async def _recreate_unschedulable(context: StepContext) -> None:
    """Delete the brokers' unschedulable pods, so that the scheduler considers their replacements at once.

    It retries a pod that a blocker has repelled only after five minutes, even if the blocker is gone.
    """
    waiting = {node_id for node_id, _ in context.world.unschedulable} - set(context.cluster.spec.brokers.paused)
    for pod in context.world.pods:
        if pod.is_pending and pod.node_id in waiting:
            with suppress(ConflictError, NotFoundError):
                await context.api.delete(kube.POD, context.cluster.namespace, context.cluster.pod(pod.node_id), pod.uid)


async def delete_volume(step: DeleteVolume, context: StepContext) -> None:
    """Delete a PVC, and with it the PV, after restoring the PV's original reclaim policy.

    SAFETY: the uid identifies the PVC that was observed to be clean. Another PVC of the same name stays.
    """
    claim = next((each for each in context.snapshot.claims if each["metadata"]["uid"] == step.uid), None)
    for volume in context.snapshot.volumes or ():
        before = volume["metadata"].get("annotations", {}).get(names.RECLAIM)
        if _is_bound_to(volume, claim, step.uid) and before not in (None, "Retain"):
            policy = {"op": "add", "path": "/spec/persistentVolumeReclaimPolicy", "value": before}
            try:
                await context.api.patch(kube.VOLUME, "", volume["metadata"]["name"], [_uid(volume), policy])
            except NotFoundError:
                continue
    if claim is not None:
        await context.api.delete(kube.CLAIM, context.cluster.namespace, claim["metadata"]["name"], step.uid)


def _is_bound_to(volume: Object, claim: Object | None, uid: str) -> bool:
    """Whether this PV belongs to the PVC with this uid, even if that PVC is gone."""
    if (volume["spec"].get("claimRef") or {}).get("uid") == uid:
        return True
    return claim is not None and bool(volume["metadata"]["name"] == claim["spec"].get("volumeName"))


async def _update_pod_finalizer(pod: Object, context: StepContext) -> None:
    """Add the finalizer to a running pod, so that its exit status stays visible; remove it from a pod that has ended."""
    metadata = pod["metadata"]
    present = metadata.get("finalizers", [])
    wanted = [each for each in present if each != names.POD_FINALIZER]
    if "deletionTimestamp" not in metadata and pod.get("status", {}).get("phase") not in ("Succeeded", "Failed"):
        wanted.append(names.POD_FINALIZER)
    if wanted != present:
        change = {"op": "add", "path": "/metadata/finalizers", "value": wanted}
        await context.api.patch(kube.POD, context.cluster.namespace, metadata["name"], [*_same(pod), change])


async def _initialize_resource(context: StepContext) -> None:
    """Record the zones' node id ranges in the status, then add the cluster's finalizer."""
    resource, metadata = context.snapshot.resource, context.snapshot.resource["metadata"]
    zones = [{"name": each, "base": base} for each, base in bases_of(context.snapshot, context.cluster.spec).items()]
    change = {"op": "add", "path": "/status", "value": (resource.get("status") or {}) | {"zones": zones}}
    namespace, name = metadata["namespace"], metadata["name"]
    resource = await context.api.patch(kube.CLUSTER, namespace, name, [*_same(resource), change], "status")
    present = metadata.get("finalizers", [])
    if names.FINALIZER not in present:
        change = {"op": "add", "path": "/metadata/finalizers", "value": [*present, names.FINALIZER]}
        await context.api.patch(kube.CLUSTER, namespace, name, [*_same(resource), change])


async def remove_finalizers(context: StepContext) -> None:
    """Remove the operator's finalizers, so that Kubernetes deletes the resource and the objects that it owns.

    ORDER: Secrets and pod finalizers come first, because no later reconcile would handle them.
    """
    if names.FINALIZER in context.snapshot.resource["metadata"].get("finalizers", []):
        await certificates.apply_ca_deletion_policy(context)
        await certificates.leave_internal_secret(context)
    await free_pods(context.api, context.cluster.namespace, context.snapshot.left)
    resource = await context.api.get(kube.CLUSTER, context.cluster.namespace, context.cluster.name)
    metadata = resource["metadata"]
    left = [each for each in metadata.get("finalizers", []) if each != names.FINALIZER]
    change = {"op": "add", "path": "/metadata/finalizers", "value": left}
    await context.api.patch(kube.CLUSTER, metadata["namespace"], metadata["name"], [*_same(resource), change])


async def free_pods(api: KubeApi, namespace: str, found: list[Object]) -> None:
    """Remove the operator's finalizer from these pods, whatever their state. Raises kube.KubeError."""
    for pod in filter(is_held, found):
        rest = [each for each in pod["metadata"]["finalizers"] if each != names.POD_FINALIZER]
        free = {"op": "add", "path": "/metadata/finalizers", "value": rest}
        with suppress(NotFoundError):
            await api.patch(kube.POD, namespace, pod["metadata"]["name"], [_uid(pod), free])


def _served(kind: str, context: StepContext) -> kube.Kind:
    """Returns the kind of this name in the version that the API server serves."""
    route = context.snapshot.route_kind
    return route if route is not None and route.kind == kind else KINDS[kind]


def _seen(objects: list[Object], step: ApplyObject) -> Object:
    found = next((each for each in objects if each["metadata"]["name"] == step.name), None)
    if found is None:
        raise StepFailedError("it is gone")
    return found


def _same(obj: Object) -> list[Object]:
    """Return JSON patch tests for the object's observed uid and resourceVersion."""
    version = obj["metadata"]["resourceVersion"]
    return [_uid(obj), {"op": "test", "path": "/metadata/resourceVersion", "value": version}]


def _uid(obj: Object) -> Object:
    return {"op": "test", "path": "/metadata/uid", "value": obj["metadata"]["uid"]}


def _escaped(key: str) -> str:
    return key.replace("~", "~0").replace("/", "~1")
