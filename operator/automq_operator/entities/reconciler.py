"""The reconcile loop that AutoMQTopics, AutoMQUsers and AutoMQLinks have in common."""

import asyncio
import logging
from collections.abc import Callable, Sequence
from datetime import datetime
from typing import ClassVar, Final

from automq_operator import kube, names
from automq_operator.act.connect import Connect, brokers_of
from automq_operator.act.context import Brokers
from automq_operator.broker_api import NoAnswerError, RefusedError
from automq_operator.entities.conditions import ReadyCondition
from automq_operator.entities.namespace_policy import NOT_ALLOWED, NamespacePolicy
from automq_operator.entities.resources import (
    EntityResources,
    each_of,
    is_from_application_namespace,
    paced,
)
from automq_operator.kube import ForbiddenError, Kind, KubeApi, KubeError, NotFoundError, Object
from automq_operator.observe.api.snapshot import SharedCaches, is_namespace_deleted

_LOG: Final = logging.getLogger("automq_operator")
IDLE_S: Final = 60.0
"""Seconds between idle reconciles, and so the delay in noticing changes made directly in Kafka.

A changed resource wakes the loop at once.
"""
SOON_S: Final = 5.0
_GATHER_S: Final = 0.3
"""Seconds to wait after a wake-up, so that resources applied together are handled in one batch."""
_ROUND_MAX_S: Final = 300.0
_OF_THE_CLUSTER: Final = frozenset({"NoCluster", "Paused", "NoBrokerAnswers", NOT_ALLOWED})
"""Condition reasons that can clear without a change to the resource itself."""
_OTHERS_STATUS_S: Final = 30.0
_OTHERS_RELEASE_S: Final = 300.0
"""For a cluster that this operator does not watch: the seconds that another operator has to write a first status (above)
and to finish a deletion.
"""


class EntityReconciler:
    """Base class of the loops that make a cluster's topics, users or links match its resources of that kind.

    Setting `wake` ends a pause early.
    """

    kind: ClassVar[Kind]
    finalizer: ClassVar[str]
    policy_type: ClassVar[type[NamespacePolicy]] = NamespacePolicy

    def __init__(
        self,
        *,
        api: KubeApi,
        shared: SharedCaches,
        namespace: str,
        cluster: str,
        connect: Connect,
        now: Callable[[], float],
        random: Callable[[int], bytes],
    ) -> None:
        self.api = api
        self.shared = shared
        self.namespace = namespace
        self.cluster = cluster
        self.now = now
        self.random = random
        self.entities = EntityResources(api, shared, self.kind, namespace, cluster, now)
        self._connect = connect
        self._is_defined = False
        self.wake = asyncio.Event()

    async def settle(self, resources: list[Object], owner: Object, brokers: Brokers, answering: Sequence[int]) -> float:
        """Make the cluster match the resources and update their statuses. Return the seconds until the next reconcile.

        Raises NoAnswerError, RefusedError or KubeError.
        """
        raise NotImplementedError

    def refusal(self, resource: Object, policy: NamespacePolicy) -> ReadyCondition | None:
        """Return why a resource from an allowed application namespace is refused, or None if it may be reconciled."""
        raise NotImplementedError

    def has_leftovers(self) -> bool:
        """Whether the cluster may still need a cleanup after its last resource is gone."""
        return False

    async def run(self) -> None:
        """Reconcile repeatedly until no resource is left."""
        while True:
            self.wake.clear()
            try:
                async with asyncio.timeout(_ROUND_MAX_S):
                    pause_s = await self.reconcile()
            except Exception as error:  # noqa: BLE001
                # This is the only supervisor of these resources. No error from a resource or a broker may stop other
                # reconcilers.
                is_foreseen = isinstance(error, KubeError | TimeoutError)
                reported = None if is_foreseen else error
                _LOG.warning("%s/%s: %s: %s", self.namespace, self.cluster, self.kind.plural, error, exc_info=reported)
                pause_s = SOON_S
            if pause_s is None:
                return
            try:
                async with asyncio.timeout(pause_s):
                    await self.wake.wait()
                await asyncio.sleep(_GATHER_S)
            except TimeoutError:
                continue

    async def reconcile(self) -> float | None:
        """Reconcile once. Return the seconds until the next reconcile, or None if nothing is left to manage.

        Raises KubeError.
        """
        pause_s = await self._round()
        if self.entities.retry_error is None:
            return pause_s
        _LOG.warning("%s/%s: %s: %s", self.namespace, self.cluster, self.kind.plural, self.entities.retry_error)
        return SOON_S

    async def _round(self) -> float | None:
        # An installation may lack this CRD, because it was added later than the AutoMQCluster CRD.
        self._is_defined = self._is_defined or await self.api.knows(self.kind)
        if not self._is_defined:
            return None
        resources = await self.entities.all()
        if not resources and not self.has_leftovers():
            return None
        is_elsewhere = await self._is_managed_elsewhere()
        owner = await self._owner() if self.cluster and self.shared.views.watches(self.namespace) else None
        if owner is None or "deletionTimestamp" in owner["metadata"]:
            await (self._report_unmanaged if is_elsewhere else self.release_all)(resources)
            return IDLE_S if resources else None
        resources = await self._admit(resources, self.policy_type(owner))
        if owner["spec"].get("paused"):
            await self.set_status_if_outdated(
                resources, ReadyCondition(False, "Paused", f"AutoMQCluster {self.cluster} is paused")
            )
            return IDLE_S
        secret = await self.shared.internal_secret(self.namespace, self.cluster)
        pods = await self.shared.views.of(kube.POD, self.namespace, self.cluster)
        brokers, answering = brokers_of(pods, secret, self._connect, await self._nodes())
        try:
            _check_serves(owner.get("status") or {})
            return await self.settle(resources, owner, brokers, answering)
        except (NoAnswerError, RefusedError) as error:
            self.shared.expire_secret(self.namespace, self.cluster)
            is_refused = isinstance(error, RefusedError)
            why = f"the brokers refuse: {error}" if is_refused else str(error)
            verdict = ReadyCondition(False, "NoBrokerAnswers", why)
            if (owner.get("status") or {}).get("clusterId"):
                await self.set_status_if_outdated(resources, verdict)
            else:  # their statuses describe another cluster, because changing a label does not raise the generation
                await each_of(resources, lambda each: self.set_status(each, verdict))
            return IDLE_S if is_refused and not resources else SOON_S

    async def _admit(self, resources: Sequence[Object], policy: NamespacePolicy) -> list[Object]:
        """Return the admitted resources. The others get a status and lose their finalizer, which needs no broker.

        A refused resource counts as absent: its user is deleted, its topic stays, and it reserves no name.
        """
        if unread := self.entities.unread(policy.namespaces):
            _LOG.warning(
                "%s/%s: the %s of %s cannot be watched and stay as they are; see the chart value applicationNamespaces",
                self.namespace, self.cluster, self.kind.plural, ", ".join(unread),
            )  # fmt: skip
        ending = await self.ending_namespaces(resources)
        admitted: list[Object] = []
        refused: list[tuple[Object, ReadyCondition | None]] = []
        async for each in paced(resources):
            namespace = each["metadata"]["namespace"]
            if namespace == self.namespace:
                admitted.append(each)
            elif namespace in ending and "deletionTimestamp" in each["metadata"]:
                refused.append((each, None))
            elif why := policy.namespace_refusal(namespace):
                refused.append((each, ReadyCondition(False, NOT_ALLOWED, why)))
            elif verdict := self.refusal(each, policy):
                refused.append((each, verdict))
            else:
                admitted.append(each)
        events: list[tuple[Object, str, str, bool]] = []

        async def refuse(resource: Object, verdict: ReadyCondition | None) -> None:
            await self.entities.hold(resource, self.finalizer, is_held=False)
            if verdict is not None and "deletionTimestamp" not in resource["metadata"]:
                before = resource.get("status")
                await self.set_status(resource, verdict)
                if resource.get("status") != before:
                    events.append((resource, verdict.reason, verdict.message, True))

        await each_of(refused, lambda each: refuse(*each))
        await self.entities.announce(events)
        return admitted

    async def ending_namespaces(self, resources: Sequence[Object]) -> set[str]:
        """Return the application namespaces that wait for our finalizer and are terminating, or whose state is unreadable."""
        found = (each["metadata"] for each in resources if is_from_application_namespace(each))
        held = (each for each in found if "deletionTimestamp" in each and self.finalizer in each.get("finalizers", ()))
        ending = set()
        for namespace in {each["namespace"] for each in held}:
            try:
                is_ending = await is_namespace_deleted(self.api, namespace)
            except ForbiddenError:
                is_ending = True
            if is_ending:
                ending.add(namespace)
        return ending

    async def _is_managed_elsewhere(self) -> bool:
        """Whether the cluster is outside watchNamespaces and exists, or may exist."""
        if not self.cluster or self.shared.views.watches(self.namespace):
            return False
        try:
            return await self._owner() is not None
        except ForbiddenError:
            return True

    async def _report_unmanaged(self, resources: Sequence[Object]) -> None:
        """Write only what another operator would have written by now, so that two operators never overwrite each other."""
        why = (
            f"no operator manages this resource: namespace {self.namespace} is not in the operator's watchNamespaces; "
            f"the label {names.CLUSTER_NAMESPACE_LABEL} names the cluster's namespace"
        )
        for each in resources:
            metadata = each["metadata"]
            if "deletionTimestamp" in metadata:
                if self._age_s(metadata["deletionTimestamp"]) >= _OTHERS_RELEASE_S:
                    await self.entities.hold(each, self.finalizer, is_held=False)
            elif not each.get("status") and self._age_s(metadata["creationTimestamp"]) >= _OTHERS_STATUS_S:
                await self.set_status(each, ReadyCondition(False, "NoCluster", why))

    def _age_s(self, timestamp: str) -> float:
        return self.now() - datetime.fromisoformat(timestamp).timestamp()

    async def _nodes(self) -> list[Object] | None:
        """Return the nodes, or None if they are unreadable. They serve only to skip brokers on dead nodes."""
        try:
            return await self.shared.all(kube.NODE)
        except KubeError:
            return None

    async def _owner(self) -> Object | None:
        reported = await self.shared.views.one(kube.CLUSTER, self.namespace, self.cluster)
        if reported is not None:
            return reported
        try:
            return await self.api.get(kube.CLUSTER, self.namespace, self.cluster)
        except NotFoundError:
            return None

    async def set_status(self, resource: Object, verdict: ReadyCondition) -> None:
        """Set the resource's Ready condition and keep the rest of its status."""
        conditions = self.entities.condition(resource, verdict)
        await self.entities.set_status(resource, (resource.get("status") or {}) | {"conditions": conditions})

    async def report_invalid(self, resource: Object, why: str) -> None:
        """Report an invalid spec. A deleted resource is released, because its spec does not say what to clean up."""
        if "deletionTimestamp" in resource["metadata"]:
            await self.entities.hold(resource, self.finalizer, is_held=False)
        else:
            await self.set_status(resource, ReadyCondition(False, "SpecNotUnderstood", why))

    async def set_status_if_outdated(self, resources: Sequence[Object], verdict: ReadyCondition) -> None:
        """Set the condition on resources that have none for their generation, or that wait for the cluster.

        The others keep theirs.
        """
        new = (each for each in resources if not self.entities.has_current_status(each) or _waits_for_cluster(each))
        await each_of(new, lambda each: self.set_status(each, verdict))

    async def release_all(self, resources: Sequence[Object]) -> None:
        """Remove the finalizers and report NoCluster. Without a cluster there is nothing to change or to wait for."""
        why = (
            f"there is no AutoMQCluster {self.cluster} in namespace {self.namespace}, or it is being deleted; "
            f"the label {names.CLUSTER_NAMESPACE_LABEL} names the cluster's namespace"
        )
        if not self.cluster:
            why = f"add the label {names.CLUSTER_LABEL} with the name of the AutoMQCluster"

        async def set_status(resource: Object) -> None:
            await self.entities.hold(resource, self.finalizer, is_held=False)
            if "deletionTimestamp" not in resource["metadata"]:
                await self.set_status(resource, ReadyCondition(False, "NoCluster", why))

        await each_of(resources, set_status)


def _check_serves(status: Object) -> None:
    """Raise NoAnswerError unless the expected cluster is serving, on a supported release.

    Topics and users would draw clients to a cluster created by mistake.
    """
    if not status.get("clusterId"):
        raise NoAnswerError("the cluster has not started serving yet")
    for each in status.get("conditions") or ():
        is_another = (each["type"], each["reason"]) == (names.CLUSTER_MISMATCH, names.ANOTHER_CLUSTER)
        if is_another or each["reason"] == names.BROKERS_TOO_OLD:
            raise NoAnswerError(each["message"])


def _waits_for_cluster(resource: Object) -> bool:
    return any(each.get("reason") in _OF_THE_CLUSTER for each in resource["status"]["conditions"])
