"""Shows what the operator would do to a cluster, and which resources remain before an uninstall, changing nothing.

It implements `automq-operator plan` and `automq-operator remaining`.
"""

import asyncio
import time
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import yaml
from automq_broker.contract.dynamic_configs import DYNAMIC_CONFIGS
from pydantic import BaseModel, ValidationError

from automq_operator import kube, names
from automq_operator.decide.model import Plan
from automq_operator.decide.plan import plan
from automq_operator.decide.resources.objects import plan_objects
from automq_operator.manifests.cluster import Installation
from automq_operator.observe import desired_state
from automq_operator.observe.api.snapshot import PollingReader, SharedCaches, Snapshot
from automq_operator.observe.desired_state import UnreadableError
from automq_operator.observe.drift import stale_objects, wanted_objects
from automq_operator.observe.world import world_of
from automq_operator.persisted_state import Memory
from automq_operator.platforms.kubernetes.api.client import connect
from automq_operator.platforms.kubernetes.platform import GoneError
from automq_operator.platforms.kubernetes.policy import policy_of
from automq_operator.report.log_lines import describe
from automq_operator.report.remedies import how_to_delete
from automq_operator.run import platform_of
from automq_operator.settings import Settings
from automq_operator.spec import GROUP, VERSION, secure_defaults
from automq_operator.world import World

_FINALIZERS: Final = ((kube.TOPIC, names.TOPIC_FINALIZER), (kube.USER, names.USER_FINALIZER))
_FINALIZER_WAIT_S: Final = 60.0
"""How long to wait for finalizers to be removed: half of the timeout of the chart's uninstall check."""
_POLL_S: Final = 3.0


def resource_of(text: bytes) -> dict[str, Any]:
    """Return the AutoMQCluster in a YAML file, which may also hold other resources. Raises UnreadableError."""
    try:
        documents = [each for each in yaml.safe_load_all(text) if isinstance(each, dict)]
    except yaml.YAMLError as error:
        raise UnreadableError(f"it is no YAML: {' '.join(str(error).split())}") from error
    parts = [part for each in documents for part in (each.get("items") or [each])]
    found = [
        each for each in parts if isinstance(each, dict) and each.get("kind", kube.CLUSTER.kind) == kube.CLUSTER.kind
    ]
    if len(found) != 1:
        raise UnreadableError(f"it holds {len(found) or 'no'} AutoMQClusters, and one is explained at a time")
    metadata, spec = found[0].get("metadata"), found[0].get("spec")
    if not isinstance(metadata, dict) or not metadata.get("name") or not isinstance(spec, dict):
        raise UnreadableError("its AutoMQCluster has no metadata.name, or no spec")
    resource: dict[str, Any] = found[0]
    if resource.get("apiVersion") == f"{GROUP}/{VERSION}":
        resource["spec"] = secure_defaults() | spec
    return resource


class Dump(BaseModel):
    """A cluster's observed state, saved to a file so that the operator's decisions can be reproduced offline.

    `plan --dump` writes it, together with the time of the observation.
    """

    at: float
    world: World


def from_dump(resource: dict[str, Any], path: Path) -> list[str]:
    """Return the plan for a saved observation. Raises UnreadableError."""
    try:
        dump = Dump.model_validate_json(path.read_bytes())
    except ValidationError as error:
        first = error.errors(include_url=False)[0]
        raise UnreadableError(
            f"{path} is no world of --dump: {'.'.join(map(str, first['loc']))}: {first['msg']}"
        ) from error
    return lines(dump.world, plan(dump.world, dump.at, policy_of(desired_state.spec_of(resource))))


def from_nothing(resource: dict[str, Any], settings: Settings) -> list[str]:
    """Return the objects that the operator would create for a resource that does not exist yet. Raises UnreadableError."""
    metadata = {"namespace": "default", "uid": "", "finalizers": [names.FINALIZER]} | resource["metadata"]
    spec = desired_state.spec_of(resource)
    zones = [
        {"name": zone, "base": base} for zone, base in desired_state.bases_of(Snapshot(resource=resource), spec).items()
    ]
    seen = Snapshot(resource=resource | {"metadata": metadata, "status": {"zones": zones}}, secret=None)
    installation = Installation(
        image_repository=settings.image_repository,
        version=settings.version,
        tables_image=settings.default_tables_image,
        namespace=settings.namespace,
        dynamic_configs=DYNAMIC_CONFIGS,
    )
    cluster = desired_state.cluster_of(seen, installation, Memory())
    stale = stale_objects(seen, cluster, wanted_objects(seen, cluster), time.time())
    world = world_of(seen, cluster, memory=Memory(), stale=stale, metadata=None, loads=())
    steps = plan_objects(world).steps
    return [f"{describe(each)}: {each.reason}" for each in steps]


def from_cluster(resource: dict[str, Any], settings: Settings) -> tuple[list[str], Dump | None]:
    """Return the plan for the resource in the kubeconfig's cluster, and the observation that it is based on.

    If Kubernetes is unreachable, return the objects that would be created. Raises KubeError or UnreadableError.
    """
    try:
        return asyncio.run(_from_cluster(resource, settings))
    except kube.UnavailableError as error:
        heading = f"cannot reach a Kubernetes cluster ({error}). For this file, the operator would do the following:"
        return [heading, *from_nothing(resource, settings)], None


async def _from_cluster(resource: dict[str, Any], settings: Settings) -> tuple[list[str], Dump | None]:
    api = connect()
    namespace, name = resource["metadata"].get("namespace", "default"), resource["metadata"]["name"]
    shared = SharedCaches(api, time.monotonic, PollingReader(api, time.monotonic, settings.namespaces))
    platform = platform_of(settings, api, shared, namespace, name)
    try:
        await platform.refresh()
    except GoneError:
        return ["the resource does not exist yet; once it does:", *from_nothing(resource, settings)], None
    dump = Dump(at=time.time(), world=await platform.observe())
    return lines(dump.world, plan(dump.world, dump.at, policy_of(desired_state.spec_of(resource)))), dump


def remaining_clusters(settings: Settings) -> list[str]:
    """Return the names of all AutoMQClusters in the watched namespaces. Raises KubeError."""
    return asyncio.run(_remaining_clusters(settings, connect()))


async def _remaining_clusters(settings: Settings, api: kube.KubeApi) -> list[str]:
    return [_title(each) for each in await _all(settings, api, kube.CLUSTER)]


def remaining_volumes(settings: Settings) -> list[str]:
    """Return a message for each WAL volume in the watched namespaces, with the commands to delete it. Raises KubeError."""
    return asyncio.run(_remaining_volumes(settings, connect()))


async def _remaining_volumes(settings: Settings, api: kube.KubeApi) -> list[str]:
    """Find PVCs by their labels, and PersistentVolumes without a PVC by the operator's annotation."""
    own = {names.NAME_LABEL: "automq", names.MANAGER_LABEL: names.FIELD_MANAGER}
    claims = await _all(settings, api, kube.CLAIM)
    found = [
        how_to_delete(each["metadata"]["namespace"], each["metadata"]["name"], each["spec"]["volumeName"])
        for each in claims
        if own.items() <= (each["metadata"].get("labels") or {}).items() and each["spec"].get("volumeName")
    ]
    bound = {each["spec"].get("volumeName") for each in claims}
    with suppress(kube.ForbiddenError):  # without a ClusterRole, the operator has not changed any PersistentVolume
        for each in await api.list_all(kube.VOLUME):
            name, namespace = each["metadata"]["name"], (each["spec"].get("claimRef") or {}).get("namespace")
            is_watched = namespace and namespace in (settings.namespaces or (namespace,))
            is_retained = each["spec"].get("persistentVolumeReclaimPolicy") == "Retain"
            is_ours = names.RECLAIM in (each["metadata"].get("annotations") or {})
            if is_ours and is_retained and is_watched and name not in bound:
                found.append(how_to_delete(str(namespace), "", name))
    return found


def remaining_claims(settings: Settings) -> list[str]:
    """Return the AutoMQTopics and AutoMQUsers that still have the operator's finalizer after a wait. Raises KubeError."""
    return asyncio.run(held_claims(settings, connect()))


async def held_claims(settings: Settings, api: kube.KubeApi) -> list[str]:
    """Wait for the operator to remove its finalizers from topics and users, and return those that remain.

    With thousands of them, this finishes well after their cluster is deleted. Without the operator they could never be
    deleted.
    """
    ends_at = asyncio.get_running_loop().time() + _FINALIZER_WAIT_S
    # An installation may lack these CRDs and the permissions for them, and the API server checks permissions first.
    defined = [(kind, finalizer) for kind, finalizer in _FINALIZERS if await api.knows(kind)]
    while True:
        held = [
            f"{kind.kind} {_title(each)}"
            for kind, finalizer in defined
            for each in await _all(settings, api, kind)
            if finalizer in (each["metadata"].get("finalizers") or ())
        ]
        if not held or asyncio.get_running_loop().time() >= ends_at:
            return held
        await asyncio.sleep(_POLL_S)


def _title(resource: kube.Object) -> str:
    return f"{resource['metadata']['namespace']}/{resource['metadata']['name']}"


async def _all(settings: Settings, api: kube.KubeApi, kind: kube.Kind) -> list[kube.Object]:
    namespaces = settings.entity_namespaces if kind in kube.APPLICATION_KINDS else settings.namespaces
    try:
        return [each for namespace in namespaces or ("",) for each in await _all_in(api, kind, namespace)]
    except kube.NotFoundError:
        return []


async def _all_in(api: kube.KubeApi, kind: kube.Kind, namespace: str) -> list[kube.Object]:
    """List a kind in one namespace.

    Forbidden counts as empty: a deleted namespace has lost its Role, so the operator can do nothing there anyway.
    """
    try:
        return await api.list_all(kind, namespace)
    except kube.ForbiddenError:
        if not namespace:
            raise
        return []


def lines(world: World, planned: Plan) -> list[str]:
    """Format a plan as lines of text."""
    found = (
        [] if world.is_metadata_known else ["no broker responds: steps that depend on the cluster metadata are omitted"]
    )
    found += [f"{describe(each)}: {each.reason}" for each in planned.steps]
    found += [f"not now, {each.subject} ({each.gate}): {each.reason}" for each in planned.deferrals]
    under_way = [each for each in planned.memory.recoveries if not each.is_done]
    found += [f"recovery of broker {each.key.node_id}: {each.stage.label}: {each.reason}" for each in under_way]
    return found if planned.steps or planned.deferrals or under_way else [*found, "nothing to do"]
