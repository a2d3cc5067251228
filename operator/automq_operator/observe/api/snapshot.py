"""Reads all Kubernetes objects that concern one AutoMQCluster, as the input of one reconcile."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Protocol, TypeVar

from automq_operator import kube, names
from automq_operator.kube import ForbiddenError, Kind, KubeApi, KubeError, NotFoundError, Object, UnavailableError
from automq_operator.manifests.blocker import is_blocker
from automq_operator.observe.api.autoscalers import target_of
from automq_operator.observe.api.bucket_location import Location, buckets_of, used_locations, wanted_locations
from automq_operator.observe.api.check_cache import CheckCache
from automq_operator.observe.api.events import WarningEvents, explained, may_explain, newest
from automq_operator.observe.api.internal_secret import has_certificate, unusable_keys
from automq_operator.observe.api.ownership import is_foreign, mark
from automq_operator.observe.fields import condition, is_job_finished, is_rolled_out
from automq_operator.observe.nodes.client_zones import WantedZoneMap
from automq_operator.observe.nodes.leases import StaleLease
from automq_operator.status import RestoreStatus
from automq_operator.world import Proof

K = TypeVar("K")
SHARED_MAX_AGE_S = 2.0
RIGHTS_MAX_AGE_S = 60.0
SECRET_MAX_AGE_S = 50.0
WARNINGS_MAX_AGE_S = 5.0
_REVIEW_MAX_S = 2.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Snapshot:
    """The Kubernetes objects of one AutoMQCluster at one moment. A list is None if the operator may not read that kind."""

    resource: Object
    rivals: list[Object] = field(default_factory=list)
    """Other AutoMQClusters with a prior right to the same bucket and prefix."""
    stateful_sets: list[Object] = field(default_factory=list)
    pods: list[Object] = field(default_factory=list)
    """The pods, with explanations from Events added to their status (observe.api.events)."""
    blockers: list[Object] = field(default_factory=list)
    """The pods that keep others off a dead node (manifests.blocker). They are not in `pods`."""
    complaints: WarningEvents = field(default_factory=dict)
    """The namespace's Warning Events. They are read only while a pod of the cluster is pending or missing."""
    left: list[Object] = field(default_factory=list)
    """Pods that remain in a terminating namespace. The operator no longer waits for them."""
    departed: list[Object] = field(default_factory=list)
    """Recently deleted pods, in their last known state."""
    claims: list[Object] = field(default_factory=list)
    objects: list[Object] = field(default_factory=list)
    """All other objects that the operator creates for the cluster."""
    table_pods: list[Object] = field(default_factory=list)
    """The table worker's pods, with explanations. They are read only while its Deployment is not rolled out."""
    is_table_user_taken: bool | None = False
    """Whether an AutoMQUser that the operator did not create has the table worker's name; None if that is unknown."""
    jobs: list[Object] = field(default_factory=list)
    """The backup and restore Jobs. They are not in `objects`."""
    job_pods: list[Object] = field(default_factory=list)
    """Their pods, with explanations. They are read only while a Job needs an explanation."""
    restore: RestoreStatus | None = None
    """The progress of a restore (observe.restore)."""
    route_kind: Kind | None = kube.TLS_ROUTE
    """The version of TLSRoute that the API server serves; None if it serves none."""
    taken: Mapping[str, str] = field(default_factory=dict)
    """Services that have a name of this cluster but belong to another cluster, with that cluster's name."""
    admitted: Mapping[tuple[str, str], str] = field(default_factory=dict)
    """The result of this process's last apply of each object (manifests.drift.outcome), by kind and name."""
    secret: Object | None = None
    lost_secret: Object | None = None
    """The internal Secret before it was deleted or damaged.

    Running brokers have read it and trust no peer with another secret.
    """
    secrets_accepted: Mapping[str, float | None] = field(default_factory=dict)
    """During a rotation, the number of inter-broker secrets that each live pod accepts, by pod name; None if unknown."""
    stranded: Mapping[str, float] = field(default_factory=dict)
    """By pod uid, the time since which a broker's bucket fails with an endpoint or key that is no longer in the spec."""
    astray: Mapping[int, str] = field(default_factory=dict)
    """By node id, the cluster id of each broker that was found serving the wrong cluster."""
    unflushed: Mapping[int, str] = field(default_factory=dict)
    """By node id, the racks of brokers that must run again because their WAL holds records (observe.brokers.unflushed)."""
    has_metadata: bool = False
    """Whether a broker has responded with the cluster's metadata."""
    old_broker_pods: tuple[str, ...] = ()
    """The names of the pods whose broker is too old for this operator."""
    is_upgraded: bool = False
    """Whether all brokers run the desired image, and one of them responds."""
    zone_map: WantedZoneMap = field(default_factory=WantedZoneMap)
    authority: Object | None = None
    """The Secret of the cluster's own CA. `certificate` is the Secret of the certificate that this CA signed."""
    certificate: Object | None = None
    volumes: list[Object] | None = None
    attachments: list[Object] | None = None
    nodes: list[Object] | None = None
    autoscalers: list[Object] | None = None
    """The HorizontalPodAutoscalers that target this cluster."""
    may_hold_pods: bool = False
    """Whether the operator may patch pods even in a terminating namespace.

    Checked only while the cluster is being deleted.
    """
    is_end_overdue: bool = False
    """Whether this process has spent so long on the cluster's deletion that it no longer waits for optional calls."""
    proofs: Mapping[str, Proof] = field(default_factory=dict)
    """The cloud provider's proofs that machines are dead, by node name."""
    unproven: Mapping[str, str] = field(default_factory=dict)
    """By node name, why the cloud provider gave no proof for the other machines."""
    stale_leases: Mapping[str, StaleLease] = field(default_factory=dict)
    """By node name, the stale Leases of the nodes that a failover concerns. These nodes are not Ready in `nodes`."""

    def annotation(self, name: str) -> str:
        """Return an annotation of the AutoMQCluster, or "" if it is not set."""
        return str((self.resource["metadata"].get("annotations") or {}).get(name, ""))

    def named(self, kind: Kind) -> dict[str, Object]:
        """Return the `objects` of one kind by name."""
        return {each["metadata"]["name"]: each for each in self.objects if each["kind"] == kind.kind}


class ObjectReader(Protocol):
    """The interface for reading Kubernetes objects, from a cache or from the API server.

    Its methods raise kube.KubeError rather than return stale objects.
    """

    async def all(self, kind: Kind) -> list[Object]:
        """Return all objects of a kind in the watched namespaces."""

    async def one(self, kind: Kind, namespace: str, name: str) -> Object | None:
        """Return an object from the watch cache; None if it is not cached or there is no cache."""

    async def of(self, kind: Kind, namespace: str, name: str) -> list[Object]:
        """Return one cluster's objects of a kind."""

    async def departed(self, kind: Kind, namespace: str, name: str) -> list[Object]:
        """Return the cluster's objects that were deleted in the last few minutes, in their last known state."""

    async def entities(self, kind: Kind, namespace: str, name: str) -> tuple[list[Object], set[str]]:
        """Return a cluster's AutoMQTopics or AutoMQUsers from all readable namespaces, and those namespaces ("" means all)."""

    def watches(self, namespace: str) -> bool:
        """Whether this operator manages the clusters of that namespace."""


class PollingReader:
    """Reads Kubernetes objects by listing instead of watching them, for one-off commands.

    It implements ObjectReader.

    Shared lists are cached for two seconds.
    """

    def __init__(self, api: KubeApi, clock: Callable[[], float], namespaces: tuple[str, ...]) -> None:
        self._api = api
        self._clock = clock
        self._namespaces = namespaces
        self._lists: dict[Kind, tuple[float, list[Object]]] = {}

    async def all(self, kind: Kind) -> list[Object]:
        """See ObjectReader."""
        seen = self._lists.get(kind)
        if seen is not None and self._clock() - seen[0] < SHARED_MAX_AGE_S:
            return seen[1]
        scopes = (self._namespaces or ("",)) if kind.is_namespaced else ("",)
        lists = [await self._api.list_all(kind, each) for each in scopes]
        found = [each for part in lists for each in part]
        self._lists[kind] = (self._clock(), found)
        return found

    async def one(self, kind: Kind, namespace: str, name: str) -> Object | None:
        """See ObjectReader. There is no watch cache."""
        return None

    async def of(self, kind: Kind, namespace: str, name: str) -> list[Object]:
        """See ObjectReader."""
        labels = mark(kind) | {names.INSTANCE_LABEL: name}
        found = await self._api.list_all(kind, namespace, names.selector_text(labels))
        return [each for each in found if not is_foreign(kind, each)]

    async def departed(self, kind: Kind, namespace: str, name: str) -> list[Object]:
        """See ObjectReader. Deletions cannot be seen without a watch."""
        return []

    async def entities(self, kind: Kind, namespace: str, name: str) -> tuple[list[Object], set[str]]:
        """See ObjectReader."""
        selector = names.selector_text({names.CLUSTER_LABEL: name})
        read = self._namespaces or ("",)
        lists = [await self._api.list_all(kind, each, selector) for each in read]
        return [each for part in lists for each in part if names.cluster_named_by(each) == (namespace, name)], set(read)

    def watches(self, namespace: str) -> bool:
        """See ObjectReader."""
        return not self._namespaces or namespace in self._namespaces


class SharedCaches:
    """The caches that all reconcilers share: Kubernetes objects, Secrets, Events, and permissions (checked once a minute)."""

    def __init__(self, api: KubeApi, clock: Callable[[], float], views: ObjectReader) -> None:
        self._api = api
        self.clock = clock
        self.views = views
        self.checks = CheckCache(clock)
        self._rights: dict[tuple[Kind, str], tuple[float, bool]] = {}
        self._kinds: dict[Kind, tuple[float, bool]] = {}
        self._secrets: dict[tuple[str, str], tuple[float, Object]] = {}
        self._warnings: dict[str, tuple[float, WarningEvents]] = {}

    async def all(self, kind: Kind, namespace: str = "") -> list[Object] | None:
        """Return all objects of a kind, or None without permission.

        The permission in `namespace` stands for all namespaces.
        """
        is_doubtful = not kind.is_namespaced or kind is kube.AUTOSCALER
        check = partial(self._may_follow, kind, namespace)
        if is_doubtful and not await self._known(self._rights, (kind, "list watch"), check):
            return None
        return await self.views.all(kind)

    async def may(self, verbs: str, kind: Kind, namespace: str = "") -> bool:
        """Whether the operator is permitted all of these verbs, in one namespace or cluster-wide."""
        return await self._known(self._rights, (kind, verbs), partial(self._review, verbs, kind, namespace))

    async def _review(self, verbs: str, kind: Kind, namespace: str) -> bool:
        return all([await self._api.may(verb, kind, namespace) for verb in verbs.split()])

    async def _may_follow(self, kind: Kind, namespace: str) -> bool:
        """Whether the operator may list and watch a kind.

        An access review passes through admission webhooks, which may hang or refuse. The fallback is an empty list,
        which is cheap and bypasses them.
        """
        with suppress(KubeError, TimeoutError):
            async with asyncio.timeout(_REVIEW_MAX_S):
                return await self._review("list watch", kind, namespace)
        try:
            await self._api.list_all(kind, namespace, fields="metadata.name=none")
        except ForbiddenError:
            return False
        return True

    async def internal_secret(self, namespace: str, cluster: str) -> Object | None:
        """Return a cluster's internal Secret, cached for under a minute: no pod starts without it.

        The operator may not list Secrets, so it cannot watch them.
        """
        seen = self._secrets.get((namespace, cluster))
        if seen is not None and self.clock() - seen[0] < SECRET_MAX_AGE_S:
            return seen[1]
        found = await _get(self._api, namespace, names.internal_secret(cluster))
        has_lost_certificate = has_certificate(self.last_secret(namespace, cluster)) and not has_certificate(found)
        if found is not None and not unusable_keys(found) and not has_lost_certificate:
            self._secrets[namespace, cluster] = (self.clock(), found)
        return found

    def last_secret(self, namespace: str, cluster: str) -> Object | None:
        """Return the last valid version of the internal Secret, even if it was deleted or damaged since."""
        seen = self._secrets.get((namespace, cluster))
        return None if seen is None else seen[1]

    def forget_secret(self, namespace: str, cluster: str) -> None:
        """Drop the cached internal Secret of a deleted cluster."""
        self._secrets.pop((namespace, cluster), None)

    def expire_secret(self, namespace: str, cluster: str) -> None:
        """Force the next call to read the internal Secret again. `last_secret` keeps the old version until then."""
        if (last := self.last_secret(namespace, cluster)) is not None:
            self._secrets[namespace, cluster] = (float("-inf"), last)

    async def complaints(self, namespace: str) -> WarningEvents:
        """Return a namespace's Warning Events, cached for a few seconds. They only explain, so errors are ignored."""
        seen = self._warnings.get(namespace)
        if seen is None or self.clock() - seen[0] >= WARNINGS_MAX_AGE_S:
            try:
                found = newest(await self._api.list_all(kube.EVENT, namespace, fields="type=Warning"))
            except KubeError:
                found = {}
            seen = self._warnings[namespace] = (self.clock(), found)
        return seen[1]

    async def has_kind(self, kind: Kind) -> bool:
        """Whether the API server serves this kind."""
        return await self._known(self._kinds, kind, lambda: self._api.knows(kind))

    async def _known(self, answers: dict[K, tuple[float, bool]], kind: K, check: Callable[[], Awaitable[bool]]) -> bool:
        seen = answers.get(kind)
        if seen is None or self.clock() - seen[0] > RIGHTS_MAX_AGE_S:
            seen = answers[kind] = (self.clock(), await check())
        return seen[1]


async def take_snapshot(
    api: KubeApi, shared: SharedCaches, namespace: str, name: str, known: Object
) -> Snapshot | None:
    """Read a snapshot of one cluster; None if the AutoMQCluster does not exist. Raises kube.KubeError.

    `known` is the resource as it was last read or written. It is read again unless the watch cache has the same
    version.
    """
    cached = await shared.views.one(kube.CLUSTER, namespace, name)
    try:
        resource = known if _is_same(cached, known) else await api.get(kube.CLUSTER, namespace, name)
    except NotFoundError:
        shared.forget_secret(namespace, name)
        return None
    if await _ends_with_its_namespace(api, resource):
        return Snapshot(resource=resource, left=await pods_left(shared, namespace, name))
    kinds = [each for each in kube.MANIFEST_KINDS if each is not kube.STATEFUL_SET]
    is_signing = "generated" in ((resource["spec"].get("security") or {}).get("tls") or {})
    of = partial(shared.views.of, namespace=namespace, name=name)
    route_kind = await _route_kind(shared)
    objects = await asyncio.gather(*map(of, kinds), _add_ons(shared, namespace, name, route_kind))
    stateful_sets, pods, claims = await of(kube.STATEFUL_SET), await of(kube.POD), await of(kube.CLAIM)
    # ORDER: before any call to the API server. A pod that is replaced during such a call would be in neither list.
    departed = await shared.views.departed(kube.POD, namespace, name)
    blockers, pods = list(filter(is_blocker, pods)), [each for each in pods if not is_blocker(each)]
    complaints = await shared.complaints(namespace) if may_explain(stateful_sets, pods) else {}
    snapshot = Snapshot(
        resource=resource,
        rivals=await _rivals(shared, resource),
        stateful_sets=stateful_sets,
        pods=[explained(each, claims, complaints) for each in pods],
        blockers=blockers,
        complaints=complaints,
        departed=departed,
        claims=claims,
        objects=[each for found in objects for each in found],
        route_kind=route_kind,
        taken=await _taken(shared, resource),
        secret=await shared.internal_secret(namespace, name),
        lost_secret=shared.last_secret(namespace, name),
        authority=await _get(api, namespace, names.authority_secret(name)) if is_signing else None,
        certificate=await _get(api, namespace, names.certificate_secret(name)) if is_signing else None,
        volumes=await shared.all(kube.VOLUME),
        attachments=await shared.all(kube.ATTACHMENT),
        nodes=await shared.all(kube.NODE),
        may_hold_pods="deletionTimestamp" in resource["metadata"] and await shared.may("patch", kube.POD),
        autoscalers=await _autoscalers(shared, namespace, name),
    )
    return await _with_jobs(await _with_table_worker(snapshot, api, shared), api, shared)


async def _with_jobs(snapshot: Snapshot, api: KubeApi, shared: SharedCaches) -> Snapshot:
    """Add the backup CronJob, the Jobs and their pods. As with `_add_ons`, unreadable objects count as missing.

    COST: these kinds are read, and so watched, only for a cluster that has the NetworkPolicy of such a Job.
    """
    namespace, cluster = snapshot.resource["metadata"]["namespace"], snapshot.resource["metadata"]["name"]
    if (
        snapshot.named(kube.NETWORK_POLICY)
        .keys()
        .isdisjoint(names.job(cluster, each) for each in (names.BACKUP, names.RESTORE))
    ):
        return snapshot
    with suppress(ForbiddenError, NotFoundError, UnavailableError):
        cron_jobs, jobs = [await shared.views.of(kind, namespace, cluster) for kind in (kube.CRON_JOB, kube.JOB)]
        snapshot = replace(snapshot, objects=[*snapshot.objects, *cron_jobs], jobs=jobs)
    recorded = snapshot.resource.get("status", {}).get("backup", {}).get("lastFailureTime", "")
    if any(_needs_explanation(each, recorded) for each in snapshot.jobs):
        with suppress(KubeError):
            found = await api.list_all(kube.POD, namespace, names.selector_text(names.job_selector(cluster)))
            complaints = await shared.complaints(namespace)
            snapshot = replace(
                snapshot, job_pods=[explained(each, (), complaints) for each in found], complaints=complaints
            )
    return snapshot


def _needs_explanation(job: Object, recorded: str) -> bool:
    """Whether the Job has no running pod, or has failed after the last failure that the status records.

    A restore that has succeeded may have left out records, which only an earlier pod says.
    """
    if not is_job_finished(job):
        return not job.get("status", {}).get("ready")
    is_restore = job["metadata"]["labels"].get(names.COMPONENT_LABEL) == names.RESTORE
    return is_restore or bool(condition(job, "Failed").get("lastTransitionTime", "") > recorded)


async def _with_table_worker(snapshot: Snapshot, api: KubeApi, shared: SharedCaches) -> Snapshot:
    """Add the table worker's Deployment, AutoMQUser and pods.

    As with `_add_ons`, unreadable objects count as missing, so the brokers do not depend on these permissions.
    """
    namespace, cluster = snapshot.resource["metadata"]["namespace"], snapshot.resource["metadata"]["name"]
    users = await _of_table_worker(shared, kube.USER, namespace, cluster) if await shared.has_kind(kube.USER) else None
    own_users = [each for each in users or () if names.is_part_of_cluster(each)]
    deployments = await _of_table_worker(shared, kube.DEPLOYMENT, namespace, cluster) or []
    pods: list[Object] = []
    if not all(map(is_rolled_out, deployments)):
        with suppress(KubeError):
            found = await api.list_all(kube.POD, namespace, names.selector_text(names.table_worker_selector(cluster)))
            pods = [explained(each, (), await shared.complaints(namespace)) for each in found]
    return replace(
        snapshot,
        objects=[*snapshot.objects, *deployments, *own_users],
        table_pods=pods,
        is_table_user_taken=None if users is None else users != own_users,
    )


async def _of_table_worker(shared: SharedCaches, kind: Kind, namespace: str, cluster: str) -> list[Object] | None:
    """Return the object of this kind that has the worker's name, if there is one; None if the kind is unreadable."""
    name = names.table_worker(cluster)
    try:
        cached = await shared.views.one(kind, namespace, name)
        found = [cached] if cached else await shared.views.of(kind, namespace, cluster)
    except (ForbiddenError, NotFoundError, UnavailableError):
        return None
    return [each for each in found if (each["metadata"]["namespace"], each["metadata"]["name"]) == (namespace, name)]


async def _route_kind(shared: SharedCaches) -> Kind | None:
    for kind in kube.TLS_ROUTE_VERSIONS:
        if await shared.has_kind(kind):
            return kind
    return None


async def _add_ons(shared: SharedCaches, namespace: str, name: str, route_kind: Kind | None) -> list[Object]:
    """Return the cluster's objects of optional kinds, whose CRDs may be installed long after the operator's RBAC rules.

    Unreadable objects count as missing. If one is wanted, its apply reports the error and everything else continues.
    """
    found: list[Object] = []
    for kind in (kube.POD_MONITOR, kube.CERTIFICATE, route_kind):
        if kind is not None and await shared.has_kind(kind):
            with suppress(ForbiddenError, NotFoundError, UnavailableError):
                found += await shared.views.of(kind, namespace, name)
    return found


async def _taken(shared: SharedCaches, resource: Object) -> dict[str, str]:
    """Find Service name collisions, such as between cluster `orders` with an external listener `plain` and cluster
    `orders-plain`.
    """
    namespace, name = resource["metadata"]["namespace"], resource["metadata"]["name"]
    listeners = [each for each in resource["spec"].get("listeners") or () if each.get("type", "Internal") != "Internal"]
    own = [names.bootstrap_service(name), *(names.outer_bootstrap_service(name, each["name"]) for each in listeners)]
    found = {each: await shared.views.one(kube.SERVICE, namespace, each) for each in own}
    owners = {each: names.cluster_of(service) for each, service in found.items() if service is not None}
    return {each: owner for each, owner in owners.items() if owner != name}


async def _autoscalers(shared: SharedCaches, namespace: str, name: str) -> list[Object] | None:
    """Return the cluster's autoscalers, or None if they are unreadable.

    They are only reported, so no other work needs them.
    """
    try:
        found = await shared.all(kube.AUTOSCALER, namespace)
    except (ForbiddenError, NotFoundError, UnavailableError):
        return None
    return None if found is None else [each for each in found if target_of(each) == (namespace, name)]


async def is_namespace_deleted(api: KubeApi, name: str) -> bool:
    """Whether the namespace is terminating. Raises ForbiddenError if the operator has no ClusterRole."""
    try:
        return "deletionTimestamp" in (await api.get(kube.NAMESPACE, "", name))["metadata"]
    except NotFoundError:
        return False


async def _ends_with_its_namespace(api: KubeApi, resource: Object) -> bool:
    """Whether the cluster is being deleted with its namespace.

    Kubernetes then deletes everything in it, including the operator's Role, and only the finalizer remains to be
    removed.
    """
    if "deletionTimestamp" not in resource["metadata"]:
        return False
    try:
        return await is_namespace_deleted(api, resource["metadata"]["namespace"])
    except ForbiddenError:
        return False


async def pods_left(shared: SharedCaches, namespace: str, name: str) -> list[Object]:
    """Return the cluster's remaining pods, or [] if they are unreadable.

    Unreadable pods have no finalizer of ours, because it is set only with permissions that outlast the namespace.
    """
    try:
        return await shared.views.of(kube.POD, namespace, name)
    except (ForbiddenError, UnavailableError):
        return []


async def _get(api: KubeApi, namespace: str, name: str) -> Object | None:
    try:
        return await api.get(kube.SECRET, namespace, name)
    except NotFoundError:
        return None


def _is_same(cached: Object | None, known: Object) -> bool:
    """Whether the cached resource is the known version. A different version may be older rather than newer."""
    if cached is None or not known:
        return False
    first, second = cached["metadata"], known["metadata"]
    return (first["uid"], first["resourceVersion"]) == (second["uid"], second["resourceVersion"])


async def _rivals(shared: SharedCaches, resource: Object) -> list[Object]:
    """Return the clusters with a prior right to the bucket: first those whose brokers use it, whatever their spec says,
    then older ones.
    """
    uid, places = resource["metadata"]["uid"], wanted_locations(resource)
    everybody = [each for each in await shared.all(kube.CLUSTER) or () if each["metadata"]["uid"] != uid]
    namesakes = [each for each in everybody if buckets_of(wanted_locations(each)) & buckets_of(places)]
    if not namesakes:
        return []
    is_there = bool(await _used_places(shared, resource) & places)
    found = []
    for each in namesakes:
        wants = bool(wanted_locations(each) & places)
        if is_there and not wants:
            # A running cluster must not depend on another namespace being readable.
            continue
        uses = await _is_seen_to_use(shared, each, places)
        if (wants or uses) and _seniority(each, uses=uses) < _seniority(resource, uses=is_there):
            found.append(each)
    return found


async def _is_seen_to_use(shared: SharedCaches, resource: Object, places: set[Location]) -> bool:
    """Whether a cluster's brokers use these locations.

    False in a namespace without a Role: the operator sees only the resource there and starts no broker, and that must
    not block other clusters.
    """
    try:
        return bool(await _used_places(shared, resource) & places)
    except ForbiddenError:
        return False


def _seniority(resource: Object, *, uses: bool) -> tuple[bool, str, str]:
    metadata = resource["metadata"]
    return not uses, metadata.get("creationTimestamp", ""), metadata["uid"]


async def _used_places(shared: SharedCaches, resource: Object) -> set[Location]:
    of = partial(shared.views.of, namespace=resource["metadata"]["namespace"], name=resource["metadata"]["name"])
    return used_locations(await of(kube.STATEFUL_SET), await of(kube.POD), await of(kube.CONFIG_MAP))
