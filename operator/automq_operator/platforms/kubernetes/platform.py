"""Observes one AutoMQCluster on Kubernetes, carries out the actions decided for it, and writes its status.

It implements loop.Platform.
"""

import asyncio
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace

from automq_broker.contract import admin

from automq_operator import kube, names
from automq_operator.act import scaling
from automq_operator.act.connect import Connect, brokers_of
from automq_operator.act.context import Brokers, StepContext
from automq_operator.act.objects import free_pods
from automq_operator.act.steps import carry_out
from automq_operator.act.write_scheduler import WriteScheduler
from automq_operator.broker_api import Metadata, NoAnswerError, RefusedError
from automq_operator.decide.model import Plan, Policy
from automq_operator.kube import ConflictError, KubeApi, KubeError, NotFoundError, Object, UnavailableError
from automq_operator.loop import StepFailedError
from automq_operator.manifests.cluster import Cluster, Installation
from automq_operator.names import Pool
from automq_operator.observe import backup, desired_state, internal_tls, restore
from automq_operator.observe.api.snapshot import SharedCaches, Snapshot, pods_left, take_snapshot
from automq_operator.observe.brokers import cluster_id
from automq_operator.observe.brokers.logins import LoginChecks
from automq_operator.observe.brokers.metadata import answers_of, astray, chosen, unaccounted, unstuck
from automq_operator.observe.brokers.rates import MBPS, RateTracker
from automq_operator.observe.brokers.releases import OldBrokerPods
from automq_operator.observe.brokers.stale_bucket import StaleBucketTimer, stale_bucket_candidates, stale_bucket_pods
from automq_operator.observe.brokers.topic_policies import TopicPolicyMonitor
from automq_operator.observe.brokers.unflushed import unflushed
from automq_operator.observe.drift import stale_objects, wanted_objects
from automq_operator.observe.fields import node_name
from automq_operator.observe.listeners.retained_sans import with_names_in_use
from automq_operator.observe.listeners.routes import with_route_hosts_in_use
from automq_operator.observe.nodes.client_zones import ZoneMapBuilder
from automq_operator.observe.nodes.cloud_instances import InstanceDeathProofs, Provider
from automq_operator.observe.nodes.forced_detaches import ForcedDetaches
from automq_operator.observe.nodes.leases import LeaseMonitor, with_stale_unready
from automq_operator.observe.pods import brokers as pods
from automq_operator.observe.pods.evictable import with_evictable
from automq_operator.observe.pods.pending_timer import PendingTimer
from automq_operator.observe.relevance import UsedObjects
from automq_operator.observe.secrets import rotation
from automq_operator.observe.stateful_sets import pool_of
from automq_operator.observe.unattended import hosts_to_check, last_created_at
from automq_operator.observe.world import lacking, replacements, suspects, world_of
from automq_operator.persisted_state import Memory, Utilisation
from automq_operator.platforms.kubernetes.policy import policy_of
from automq_operator.platforms.kubernetes.readiness_monitor import ReadinessMonitor
from automq_operator.platforms.kubernetes.status_fallback import UnsavedState, needs_record
from automq_operator.report.failures import with_failure
from automq_operator.report.log_lines import describe
from automq_operator.report.status import is_worth_writing, status
from automq_operator.status import stamp
from automq_operator.steps import (
    ApplyObject,
    DeleteObject,
    DeleteVolume,
    GrantRescue,
    Step,
    StepFailure,
)
from automq_operator.world import Load, Status, World

_MINUTE_S = 60.0
_END_OVERDUE_S = 120.0
_REST_FACTOR = 3.0
"""Pause after a slow, failed maintenance write, as a multiple of its duration.

Such writes get at most a third of the time.
"""


def _responding_first(answering: tuple[int, ...], world: World) -> tuple[int, ...]:
    """Return the order in which to send changes. While brokers are cut off, their pods may still look Ready."""
    active = {each.node_id for each in world.brokers if each.status is Status.ACTIVE}
    if not world.memory.silences and active.issuperset(answering):
        return answering
    return tuple(sorted(answering, key=lambda each: (each not in (world.responding or ()), each not in active)))


def _without_silent(
    answering: tuple[int, ...], answers: Mapping[int, Metadata], metadata: Metadata | None
) -> tuple[int, ...]:
    """Leave out the brokers that are not active and have just failed to respond. Each request to one costs a timeout."""
    known = metadata.brokers if metadata else ()
    silent = {each.node_id for each in known if each.status is not admin.BrokerStatus.ACTIVE} - answers.keys()
    return tuple(each for each in answering if each not in silent)


def _has_autoscaler(cluster: Cluster) -> bool:
    return any(pool.spec.autoscaling.mode == "Watermark" for pool in cluster.pools)


def _with_samples(memory: Memory, samples: Mapping[Pool, tuple[tuple[float, Utilisation], ...]]) -> Memory:
    for pool in Pool:
        memory = memory.with_scaling(pool, replace(memory.scaling_of(pool), samples=samples.get(pool, ())))
    return memory


def _pods_by_pool(snapshot: Snapshot) -> Counter[Pool]:
    """Count the pods in each pool's StatefulSets, including unscheduled ones."""
    found = Counter[Pool]()
    for each in snapshot.stateful_sets:
        found[pool_of(each)] += int(each.get("status", {}).get("replicas", 0))
    return found


class GoneError(Exception):
    """Raised when the AutoMQCluster that is being reconciled no longer exists."""


class KubernetesPlatform:
    """Observes one AutoMQCluster on Kubernetes, carries out the reconcile loop's actions, and writes the status.

    It implements loop.Platform.

    Call `refresh` before each reconcile and `publish` after it.
    """

    def __init__(
        self,
        *,
        api: KubeApi,
        shared: SharedCaches,
        namespace: str,
        name: str,
        installation: Installation,
        connect: Connect,
        now: Callable[[], float],
        provider: Provider | None = None,
    ) -> None:
        self._api = api
        self._shared = shared
        self._namespace = namespace
        self._name = name
        self._installation = installation
        self._connect = connect
        self._now = now
        self._provider = provider
        self._verdicts = InstanceDeathProofs(provider, self.title) if provider is not None else None
        self._leases = LeaseMonitor(api)
        self._forced = ForcedDetaches()
        self._rates = RateTracker()
        self._samples: dict[Pool, tuple[tuple[float, Utilisation], ...]] = {}
        self._waiting = PendingTimer()
        self._stranded = StaleBucketTimer()
        self._old_brokers = OldBrokerPods()
        self._logins = LoginChecks()
        self._topic_policies = TopicPolicyMonitor()
        self._zone_map = ZoneMapBuilder()
        self._readiness = ReadinessMonitor(shared, self.title)
        self.used = UsedObjects(namespace)
        self._written_at = shared.clock()
        self._measured_at = shared.clock() - _MINUTE_S
        self._loads_seen: tuple[Load, ...] = ()
        self._context: StepContext | None = None
        self._metadata: Metadata | None = None
        self._polled: admin.Cluster | None = None
        """The response to the last poll."""
        self._revoked: set[int] = set()
        """The brokers that are being taken over. They are not asked for metadata, because they may hang."""
        self._resource: Object = {}
        self._wanted: dict[Pool, int] = {}
        self._ending_since: float | None = None
        self._admitted: dict[tuple[str, str], str] = {}
        self._scheduler = WriteScheduler(shared.clock, _REST_FACTOR)
        self._unwritten: UnsavedState | None = None
        self._refusal: KubeError | None = None
        """The error that kept this reconcile's state from being stored."""

    @property
    def title(self) -> str:
        """The resource's "namespace/name", for messages."""
        return f"{self._namespace}/{self._name}"

    @property
    def policy(self) -> Policy:
        """The planners' policy, from the spec in the last snapshot."""
        return policy_of(self._known().cluster.spec)

    @property
    def is_measuring(self) -> bool:
        """Whether decisions depend on broker metrics, which must be polled."""
        return _has_autoscaler(self._known().cluster)

    @property
    def resource(self) -> Object:
        """The resource as it was last read or written."""
        return self._resource

    async def refresh(self) -> None:
        """Observe the cluster. Raises GoneError, kube.KubeError or observe.desired_state.UnreadableError."""
        snapshot = await take_snapshot(self._api, self._shared, self._namespace, self._name, self._resource)
        if snapshot is None:
            raise GoneError(self.title)
        self._resource, self._refusal = snapshot.resource, None
        # ORDER: before the next await, or a change after the snapshot would not wake the reconciler.
        self.used.note(snapshot)
        self._scheduler.begin_round()
        memory = (
            self._unwritten.over(snapshot.resource) if self._unwritten else desired_state.memory_of(snapshot.resource)
        )
        snapshot = await self._with_proofs(self._with_end_overdue(snapshot), memory)
        memory = desired_state.with_desired(snapshot, _with_samples(memory, self._samples))
        installation = replace(self._installation, has_pod_monitors=await self._shared.has_kind(kube.POD_MONITOR))
        cluster = desired_state.cluster_of(snapshot, installation, memory)
        nodes, metadata_at = with_stale_unready(snapshot.nodes, self._leases.stale), self._now()
        brokers, answering = brokers_of(snapshot.pods, snapshot.secret, self._connect, nodes)
        answers = await self._send_request(snapshot, brokers, answering, memory)
        snapshot = replace(snapshot, old_broker_pods=self._old_brokers.update(snapshot.pods, answers))
        if snapshot.old_broker_pods:
            answers, answering = {}, ()
        self._metadata = chosen(snapshot, cluster, answers)
        known = self._metadata.brokers if self._metadata else ()
        self._revoked = {each.node_id for each in known if each.status is admin.BrokerStatus.RESCUING}
        snapshot = await self._with_leases(snapshot, cluster)
        snapshot = replace(
            snapshot, astray={each: answers[each].cluster.cluster_id for each in astray(snapshot, cluster, answers)}
        )
        snapshot = self._with_zone_map(snapshot, cluster)
        is_upgraded = bool(answers) and internal_tls.runs_desired_image(snapshot, cluster)
        snapshot = replace(snapshot, has_metadata=self._metadata is not None, is_upgraded=is_upgraded)
        lacks_pool = cluster.second is None and "secondPool" in snapshot.resource["spec"]
        if lacks_pool or internal_tls.stage(snapshot, cluster) is not cluster.internal_tls:
            cluster = desired_state.cluster_of(snapshot, installation, memory)
        if left_out := unflushed(snapshot, cluster, self._metadata):
            snapshot = replace(snapshot, unflushed=left_out)
            cluster = desired_state.cluster_of(snapshot, installation, memory)
        if self._metadata is None:
            # The admin token or the CA may have changed.
            self._shared.expire_secret(self._namespace, self._name)
        snapshot = await self._with_secrets_accepted(snapshot, brokers, answering)
        snapshot = await self._with_stranded(snapshot, cluster, brokers, answering)
        await self._logins.update(cluster, self._metadata, answers, brokers, answering, self._now())
        policies = await self._topic_policies.observe(cluster.spec, self._metadata, brokers, self._shared.clock())
        cluster = with_names_in_use(snapshot, cluster, self._metadata)
        cluster = with_route_hosts_in_use(snapshot, cluster, self._metadata)
        cluster = with_evictable(snapshot.pods, snapshot.nodes, cluster, self._metadata)
        snapshot = replace(snapshot, restore=restore.observe(snapshot, cluster, self._metadata))
        wanted = wanted_objects(snapshot, cluster)
        snapshot = self._with_admitted(snapshot, wanted)
        stale = stale_objects(snapshot, cluster, wanted, self._now())
        if any((each.kind, each.name) == ("Secret", names.internal_secret(self._name)) for each in stale):
            self._shared.expire_secret(self._namespace, self._name)  # a step is about to change it
        world = world_of(
            snapshot,
            cluster,
            memory=memory,
            stale=stale,
            metadata=self._metadata,
            loads=await self._loads(snapshot, cluster, brokers, _without_silent(answering, answers, self._metadata)),
            waited=self._waiting.ages(snapshot.pods, self._now(), self._shared.clock(), lacking(snapshot, cluster)),
            responding=frozenset(answers),
            unstuck=unstuck(answers),
            metadata_at=metadata_at,
        )
        self._context = StepContext(
            api=self._api,
            snapshot=snapshot,
            cluster=cluster,
            world=replace(
                world,
                failover_readiness=self._readiness.latest,
                login_problem=self._logins.problem,
                topic_policies=policies,
                backups=backup.observe(snapshot, cluster, self._now()),
            ),
            wanted=wanted,
            admitted=self._admitted,
            forced=self._forced,
            brokers=brokers,
            answering=_responding_first(answering, world),
            provider=self._provider,
            now=self._now(),
        )

    async def have_brokers_changed(self) -> bool:
        """Whether the controller is silent or has been replaced, or a broker's status has changed, since `refresh`.

        No watch reports these changes. The check costs one small request.
        """
        before = self._metadata.cluster if self._metadata else None
        if before is None:
            return False
        try:
            now = self._polled = await self._known().brokers.read(before.answered_by, admin.CLUSTER, admin.Cluster)
        except (NoAnswerError, RefusedError):
            return True
        return (now.controller, now.brokers) != (before.controller, before.brokers)

    async def is_unchanged(self, in_s: float) -> bool:
        """Whether a reconcile in `in_s` seconds would read no broker metrics, and the last poll and the zone map are as
        `refresh` found them, and no node's return is awaited. No watch event wakes the reconciler for any of these.
        """
        context = self._known()
        if (
            self._metadata is None
            or self._polled != self._metadata.cluster
            or self._forced.is_waiting
            or self._are_loads_due(context.cluster, in_s)
        ):
            return False
        try:
            seen = replace(context.snapshot, nodes=await self._shared.all(kube.NODE))
        except KubeError:
            return False
        return self._with_zone_map(seen, context.cluster).zone_map == seen.zone_map

    def take_returned_nodes(self) -> list[str]:
        """Return the nodes that have come back without a reboot after a forced detach, each only once."""
        return self._forced.take_returned(self._known().snapshot.nodes or ())

    async def free_pods_left(self) -> None:
        """Remove the pod finalizers of a deleted cluster, whose own finalizer may have been removed by force.

        Raises kube.KubeError.
        """
        with suppress(kube.ForbiddenError):
            await free_pods(self._api, self._namespace, await pods_left(self._shared, self._namespace, self._name))

    def _with_end_overdue(self, seen: Snapshot) -> Snapshot:
        """Mark a deletion as overdue by this process's clock, because a new process has not tried anything for an old
        deletion.
        """
        if not desired_state.is_ending(seen.resource):
            self._ending_since = None
            return seen
        if self._ending_since is None:
            self._ending_since = self._shared.clock()
        return replace(seen, is_end_overdue=self._shared.clock() - self._ending_since >= _END_OVERDUE_S)

    def _with_zone_map(self, seen: Snapshot, cluster: Cluster) -> Snapshot:
        """Add the zone map. It waits for a responding broker, because it depends on the brokers' addresses."""
        if self._metadata is None:
            return seen
        wanted = self._zone_map.wanted(cluster.spec, seen.nodes or (), seen.pods, self._shared.clock())
        return replace(seen, zone_map=wanted)

    def _with_admitted(self, seen: Snapshot, wanted: Sequence[Object]) -> Snapshot:
        """Add the apply results to the snapshot, and forget those of objects that are no longer wanted."""
        keys = {(each["kind"], each["metadata"]["name"]) for each in wanted}
        self._admitted = {key: each for key, each in self._admitted.items() if key in keys}
        return replace(seen, admitted=dict(self._admitted))

    async def _with_proofs(self, seen: Snapshot, memory: Memory) -> Snapshot:
        """Ask the cloud provider about the machines of unresponsive nodes, if the spec enables a provider."""
        proof = desired_state.spec_of(seen.resource).failover.proof
        requested = suspects(seen, memory) if proof.cloud_api == "EC2" and seen.nodes is not None else {}
        if not requested or self._verdicts is None:
            return seen
        present = frozenset(each["metadata"]["name"] for each in seen.nodes or ())
        now = self._shared.clock()
        found = await self._verdicts.proofs(requested, present, proof.region, now)
        # SAFETY: while the operator was paused or down, a broker may have started on the node's replacement machine.
        if later := {host: each for host, each in replacements(seen, requested).items() if host in found}:
            found = await self._verdicts.proofs(requested | later, present, proof.region, now)
        return replace(seen, proofs=found, unproven=dict(self._verdicts.refusals))

    async def _with_leases(self, seen: Snapshot, cluster: Cluster) -> Snapshot:
        """Read the Leases of the nodes that a failover concerns. A node whose Lease is stale counts as not Ready."""
        hosts = hosts_to_check(seen, cluster, self._metadata)
        server_time = last_created_at(seen) if hosts else 0.0
        await self._leases.refresh(hosts, seen.nodes or (), self._now(), self._shared.clock(), server_time)
        stale = self._leases.stale
        return replace(seen, stale_leases=stale, nodes=with_stale_unready(seen.nodes, stale))

    async def _with_secrets_accepted(self, seen: Snapshot, brokers: Brokers, answering: tuple[int, ...]) -> Snapshot:
        """During a rotation, ask each broker how many secrets it accepts.

        A pod that cannot say, such as an adopter, may know only the old one.
        """
        if not rotation.is_rotating(seen):
            return seen
        self._shared.expire_secret(self._namespace, self._name)
        figures = dict(zip(answering, await asyncio.gather(*map(brokers.figures, answering)), strict=True))
        accepted: dict[str, float | None] = {}
        for pod in seen.pods:
            # An unscheduled pod has not read the Secret yet.
            if node_name(pod) and pod.get("status", {}).get("phase") not in ("Succeeded", "Failed"):
                node_id = pods.node_id_of(pod)
                reported = None if node_id is None else figures.get(node_id)
                accepted[pod["metadata"]["name"]] = None if reported is None else reported.secrets
        return replace(seen, secrets_accepted=accepted)

    async def _with_stranded(
        self, seen: Snapshot, cluster: Cluster, brokers: Brokers, answering: tuple[int, ...]
    ) -> Snapshot:
        """Ask the brokers that await a new bucket endpoint or key whether their current one still works."""
        requested = [each for each in stale_bucket_candidates(seen, cluster) if each in answering]
        figures = dict(zip(requested, await asyncio.gather(*map(brokers.figures, requested)), strict=True))
        failing = stale_bucket_pods(seen, cluster, figures) if requested else []
        return replace(seen, stranded=self._stranded.since(failing, self._now()))

    async def _send_request(
        self, seen: Snapshot, brokers: Brokers, answering: tuple[int, ...], memory: Memory
    ) -> dict[int, Metadata]:
        """Fetch metadata. An idle cluster needs only the controller and the brokers that it does not account for; otherwise
        ask all.
        """
        controller = self._metadata.cluster.controller.node_id if self._metadata else None
        known = self._metadata.brokers if self._metadata else ()
        ended = {each.node_id for each in known if each.status is admin.BrokerStatus.STOPPED}
        is_draining = bool(set(memory.drains) - ended)
        is_calm = all(each.is_done for each in memory.recoveries) and memory.rolling is None and not is_draining
        if is_calm and not memory.silences and controller is not None and controller in answering:
            found = await brokers.metadata((controller,))
            if found is None:
                return await answers_of(brokers, [each for each in answering if each != controller])
            if found.cluster.controller.node_id == controller:
                others = unaccounted(seen, found) - {controller}
                return {controller: found} | await answers_of(brokers, [each for each in answering if each in others])
        return await answers_of(brokers, [each for each in answering if each not in self._revoked] or answering)

    def _are_loads_due(self, cluster: Cluster, in_s: float = 0.0) -> bool:
        return _has_autoscaler(cluster) or self._shared.clock() + in_s - self._measured_at >= _MINUTE_S

    async def _loads(
        self, seen: Snapshot, cluster: Cluster, brokers: Brokers, answering: tuple[int, ...]
    ) -> tuple[Load, ...]:
        if not self._are_loads_due(cluster):
            return self._loads_seen
        self._measured_at = self._shared.clock()
        given = {each.pool: each.spec.autoscaling.network_baseline_mbps for each in cluster.pools}
        types = {
            each["metadata"]["name"]: each["metadata"].get("labels", {}).get(names.INSTANCE_TYPE, "")
            for each in seen.nodes or ()
        }
        by_node = {pods.node_id_of(each): each for each in seen.pods}
        found = []
        for node_id, figures in zip(answering, await asyncio.gather(*map(brokers.figures, answering)), strict=True):
            pod = by_node[node_id]
            if figures is not None:
                uid, host = pod["metadata"]["uid"], pod["spec"].get("nodeName", "")
                baseline = given.get(names.pool_of(node_id)) or MBPS.get(types.get(host, ""))
                found.append(self._rates.load(node_id, uid, figures, baseline, self._now(), host))
        self._loads_seen = tuple(each for each in found if each is not None)
        return self._loads_seen

    async def observe(self) -> World:
        """See loop.Platform. Returns the result of the last `refresh`."""
        return self._known().world

    async def remember(self, memory: Memory) -> None:
        """See loop.Platform. Utilisation samples stay in this process, so a restarted operator collects a whole window
        again.

        Raises kube.ConflictError if the resource has changed since it was read. No step of the plan may run then.
        """
        self._samples = {pool: memory.scaling_of(pool).samples for pool in Pool}
        before = desired_state.memory_of(self._resource)
        kept = _with_samples(memory, {})
        if kept != before and "status" in self._resource:
            value = desired_state.MEMORY.dump_python(kept, mode="json")
            try:
                await self._write([{"op": "add", "path": "/status/memory", "value": value}])
            except (kube.ForbiddenError, kube.InvalidError, UnavailableError) as error:
                self._unwritten, self._refusal = UnsavedState(self._resource["metadata"]["uid"], kept), error
                if self._known().world.is_deleting:
                    raise  # ORDER: releasing a pod removes the only evidence that its volume is clean.
                return
        self._unwritten = None

    async def act(self, step: Step) -> None:
        """See loop.Platform.

        Maintenance writes go through the write scheduler, because broker steps wait behind a write that hangs.
        """
        if self._refusal is not None and needs_record(step):
            raise StepFailedError("waiting until the status can be written")
        # No reconcile follows the one that removes the cluster's finalizer.
        is_last_chance = isinstance(step, DeleteVolume) and self._known().world.is_deleting
        if is_last_chance or not isinstance(step, ApplyObject | DeleteObject | DeleteVolume):
            await carry_out(step, self._known())
            if isinstance(step, GrantRescue):
                self._revoked.add(step.key.node_id)
            return
        group = step.kind if isinstance(step, ApplyObject | DeleteObject) else step.TYPE.name
        try:
            with self._scheduler.take(group, describe(step)):
                await carry_out(step, self._known())
        except UnavailableError as error:
            raise StepFailedError(str(error), reason=error.reason) from error

    async def publish(self, planned: Plan, failures: dict[Step, StepFailure]) -> None:
        """Write the status if it has changed.

        A resource that has changed meanwhile gets its status in the next reconcile.
        """
        if self._refusal is None and self._unwritten is not None:
            await self.remember(planned.memory)
        if self._refusal is not None:
            raise self._refusal
        context, now = self._known(), self._now()
        before = self._resource.get("status") or {}
        if "zones" not in before and not context.world.pause_reason:
            return
        self._readiness.update(context, self._metadata, planned.paused)
        await self._announce_replicas(context)
        answered = self._metadata.cluster.cluster_id if self._metadata else ""
        after = status(
            before,
            context.cluster,
            context.world,
            planned,
            failures,
            generation=int(self._resource["metadata"].get("generation", 0)),
            replicas=_pods_by_pool(context.snapshot),
            cluster_id=cluster_id.binding_id(context.snapshot, context.cluster) or answered,
            memory=before.get("memory") or {},
            bases=desired_state.bases_of(replace(context.snapshot, resource=self._resource), context.cluster.spec),
            now=now,
        )
        is_minute_over = self._shared.clock() - self._written_at >= _MINUTE_S
        if not is_worth_writing(before, after, is_minute_over=is_minute_over):
            return
        try:
            await self._write([{"op": "add", "path": "/status", "value": after}])
        except (ConflictError, NotFoundError):
            return
        self._written_at = self._shared.clock()

    async def _announce_replicas(self, context: StepContext) -> None:
        """Report a number of brokers that someone else has set.

        The watermark autoscaler's changes are reported as steps.
        """
        before, pools = self._wanted, context.cluster.pools
        self._wanted = {each.pool: len(context.world.of_pool(each.pool).slots) for each in pools}
        for each in pools:
            is_changed = before.get(each.pool, 0) != self._wanted[each.pool] == each.spec.brokers.replicas
            if any(before.values()) and is_changed and each.spec.autoscaling.mode != "Watermark":
                section = "brokers" if each.pool is Pool.FIRST else "secondPool"
                reason = f"an administrator or an autoscaler set spec.{section}.replicas"
                await scaling.announce(sum(before.values()), len(context.world.slots), reason, context)

    async def report_failure(self, reason: str, message: str) -> None:
        """Set a failure condition on the current resource, even if its spec is invalid. Raises kube.KubeError."""
        self._resource = await self._api.get(kube.CLUSTER, self._namespace, self._name)
        reported = with_failure(self._resource, reason, message, stamp(self._now()))
        if reported is None:
            return
        change: Object = {"op": "add", "path": "/status/conditions", "value": reported}
        if "status" not in self._resource:
            change = {"op": "add", "path": "/status", "value": {"conditions": reported}}
        await self._write([change])

    async def _write(self, changes: list[Object]) -> None:
        metadata = self._resource["metadata"]
        tests = [
            {"op": "test", "path": "/metadata/uid", "value": metadata["uid"]},
            {"op": "test", "path": "/metadata/resourceVersion", "value": metadata["resourceVersion"]},
        ]
        self._resource = await self._api.patch(kube.CLUSTER, self._namespace, self._name, [*tests, *changes], "status")

    def _known(self) -> StepContext:
        assert self._context is not None, "refresh comes first"
        return self._context
