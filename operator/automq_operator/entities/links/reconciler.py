"""Reconciles one cluster's AutoMQLinks: delivers their logins, applies their settings and starts their cut-overs."""

import logging
from collections.abc import Container, Sequence
from dataclasses import dataclass
from typing import Any, Final

from automq_broker.contract.admin import links
from automq_broker.contract.restore import Hold
from pydantic import ValidationError

from automq_operator import kube
from automq_operator.act.context import Brokers
from automq_operator.broker_api import NoAnswerError, RefusedError, check_size
from automq_operator.decide.elapsed import elapsed
from automq_operator.entities.conditions import ReadyCondition
from automq_operator.entities.links import planner
from automq_operator.entities.links.actions import LinkApi, first_answer
from automq_operator.entities.links.logins import LinkLogins, LoginError
from automq_operator.entities.links.status import Observed, events_of, status_of
from automq_operator.entities.namespace_policy import OwnNamespaceOnly
from automq_operator.entities.reconciler import IDLE_S, EntityReconciler
from automq_operator.entities.resources import each_of
from automq_operator.kube import Object
from automq_operator.spec import AutoMQLinkSpec

_LOG: Final = logging.getLogger("automq_operator")
_REFRESH_S: Final = 10.0
_BUSY_S: Final = 2.0
_BUSY_REASONS: Final = frozenset({planner.LOGIN_PENDING, "Draining", "NotMeasured", "Pending"})
_RETRY_S: Final = 300.0
"""Seconds between the timeout of a cut-over and its next attempt. Each attempt stalls the topics' producers."""
_HELD: Final = ReadyCondition(False, "Held", "the cluster is restored: add links to its spec.restore.release")
_DELETED: Final = ReadyCondition(
    False,
    "LinkDeleted",
    "`automq link delete` or `automq link reverse` has removed the link; delete this resource",
)


@dataclass(slots=True, kw_only=True)
class _Entry:
    """An AutoMQLink with a valid spec. `refusal` says why that spec is not fully in force."""

    resource: Object
    spec: AutoMQLinkSpec
    wanted: links.WantedLink
    refusal: ReadyCondition | None = None


class LinkReconciler(EntityReconciler):
    """Creates and updates a cluster's links to match its AutoMQLinks, and pauses a link whose resource is gone.

    It never deletes a link or starts a failover, and leaves links alone that never had a resource. The resources need
    no finalizer, because the logins in the cluster's internal Secret show which links had one.
    """

    kind = kube.LINK
    finalizer = ""
    policy_type = OwnNamespaceOnly

    def __init__(self, **given: Any) -> None:
        super().__init__(**given)
        self._logins = LinkLogins(self.api, self.shared, self.namespace, self.cluster)
        self._has_logins = True
        self._attempts: dict[str, tuple[int, float]] = {}
        """By resource uid: the generation for which the last cut-over was started, and when."""

    def has_leftovers(self) -> bool:
        """See EntityReconciler."""
        return self._has_logins

    async def set_status_if_outdated(self, resources: Sequence[Object], verdict: ReadyCondition) -> None:
        """See EntityReconciler. A link's status is a measurement, so it is outdated as soon as it cannot be refreshed."""
        await each_of(resources, lambda each: self.set_status(each, verdict))

    async def set_status(self, resource: Object, verdict: ReadyCondition) -> None:
        """See EntityReconciler. The figures and the other conditions are removed."""
        await self._report(resource, {"Ready": verdict})

    async def settle(self, resources: list[Object], owner: Object, brokers: Brokers, answering: Sequence[int]) -> float:
        """See EntityReconciler."""
        live = {each["metadata"]["name"]: each for each in resources if "deletionTimestamp" not in each["metadata"]}
        with_login = await self._logins.links()
        orphans = with_login - live.keys()
        self._has_logins = bool(live or orphans)
        if not self._has_logins:
            return IDLE_S
        # SAFETY: a link or a cut-over in a restored cluster acts on a source that the original cluster may still use.
        if Hold.LINKS in owner["status"].get("restore", {}).get("holds", ()):
            await self.set_status_if_outdated(list(live.values()), _HELD)
            return IDLE_S
        api, found = await first_answer(brokers, answering)
        present = {each.name: each for each in found.links}
        await self._retire(api, orphans, present)
        entries, cluster_id = await self._read(live), str(owner["status"]["clusterId"])
        # SAFETY: a deleted link is not created again. It would take over the groups that now run in this cluster.
        for each in entries:
            if each.wanted.name not in present and (each.resource.get("status") or {}).get("clusterId") == cluster_id:
                each.refusal = _DELETED
        kept = [each for each in entries if each.refusal is None]
        # ORDER: the login is stored before the link is created, so that no deletion of the resource is missed.
        ready = [each for each in kept if await self._deliver_login(each) or each.wanted.name in with_login]
        if changed := [each for each in ready if planner.differs(each.wanted, present.get(each.wanted.name))]:
            await each_of(changed, lambda each: self._apply(api, each))
            present = {each.name: each for each in (await api.all_links()).links}
        await each_of(entries, lambda each: self._observe(api, each, present.get(each.wanted.name), cluster_id))
        reasons = {one["reason"] for each in live.values() for one in (each.get("status") or {}).get("conditions", ())}
        return _BUSY_S if reasons & _BUSY_REASONS else _REFRESH_S

    async def _retire(self, api: LinkApi, orphans: set[str], present: Container[str]) -> None:
        """Pause the links whose resources are gone, and remove their logins. A running cut-over ends first."""
        for name in sorted(orphans):
            try:
                if name not in present or await api.pause(name):
                    await self._logins.remove(name)
                    _LOG.info("%s/%s: link %s is stopped: its resource is gone", self.namespace, self.cluster, name)
            except (LoginError, NoAnswerError, RefusedError) as error:
                _LOG.warning("%s/%s: link %s has no resource: %s", self.namespace, self.cluster, name, error)

    async def _read(self, resources: dict[str, Object]) -> list[_Entry]:
        """Parse the resources, and report those whose spec is invalid."""
        entries = []
        for name, resource in resources.items():
            try:
                spec = AutoMQLinkSpec.model_validate(resource["spec"])
                wanted = planner.wanted_link(name, spec)
                check_size(wanted)
                check_size(links.PromoteRequest(link=name, topics=tuple(spec.promote)))
            except ValidationError as error:
                first = error.errors(include_url=False)[0]
                await self.report_invalid(resource, f"{'.'.join(map(str, first['loc']))}: {first['msg']}")
            except ValueError as error:
                await self.report_invalid(resource, str(error))
            else:
                entries.append(_Entry(resource=resource, spec=spec, wanted=wanted))
        uids = {each["metadata"]["uid"] for each in resources.values()}
        self._attempts = {uid: each for uid, each in self._attempts.items() if uid in uids}
        return entries

    async def _deliver_login(self, entry: _Entry) -> bool:
        try:
            await self._logins.copy(entry.wanted.name, entry.spec.source.secret_name)
        except LoginError as error:
            entry.refusal = ReadyCondition(False, error.reason, str(error))
        return entry.refusal is None

    async def _apply(self, api: LinkApi, entry: _Entry) -> None:
        try:
            problem = await api.apply(entry.wanted)
            refusal = planner.condition_of(problem) if problem else None
        except (NoAnswerError, RefusedError) as error:
            refusal = _failed_call(error)
        entry.refusal = entry.refusal or refusal

    async def _observe(self, api: LinkApi, entry: _Entry, link: links.Link | None, cluster_id: str) -> None:
        """Start a cut-over if one is due, and write the resource's status."""
        if link is None:
            await self.set_status(entry.resource, entry.refusal or ReadyCondition(False, "Making", "the link is new"))
            return
        conditions = planner.link_conditions(link, entry.refusal)
        is_applied = not planner.differs(entry.wanted, link)
        before = entry.resource.get("status") or {}
        promoted: Sequence[str] = before.get("promoted") or () if before.get("clusterId") == cluster_id else ()
        if entry.spec.promote:
            try:
                topics = await api.topics(link.name) if set(entry.spec.promote) - set(promoted) else {}
                plan = planner.plan_promotion(entry.spec, promoted, topics)
                promoted = plan.done
                conditions["Promoted"] = await self._promote(api, entry, plan, is_applied=is_applied)
            except (NoAnswerError, RefusedError) as error:
                conditions["Promoted"] = _failed_call(error)
        await self._report(entry.resource, conditions, Observed(link, cluster_id, is_applied, promoted))

    async def _promote(
        self, api: LinkApi, entry: _Entry, plan: planner.Promotion, *, is_applied: bool
    ) -> ReadyCondition:
        """Start the cut-over of the due topics, unless an attempt for this spec has just failed."""
        metadata, spec = entry.resource["metadata"], entry.spec
        generation, started = self._attempts.get(metadata["uid"], (None, 0.0))
        is_recent = elapsed(started, self.now()) < spec.promote_timeout_seconds + _RETRY_S
        if not plan.due or (generation == metadata["generation"] and is_recent):
            return plan.condition
        if not is_applied:
            return ReadyCondition(False, "SpecNotApplied", "no cut-over starts until the brokers accept the spec")
        acted = await api.promote(
            links.PromoteRequest(
                link=entry.wanted.name,
                topics=plan.due,
                producers_stopped=spec.producers_stopped,
                timeout_seconds=spec.promote_timeout_seconds,
            )
        )
        if acted.problems:
            return planner.condition_of(acted.problems[0])
        self._attempts[metadata["uid"]] = metadata["generation"], self.now()
        return planner.draining(plan.due)

    async def _report(
        self, resource: Object, conditions: dict[str, ReadyCondition], seen: Observed | None = None
    ) -> None:
        before = resource.get("status") or {}
        status = status_of(resource, conditions, seen, self.now())
        await self.entities.set_status(resource, status)
        await self.entities.announce((resource, *each) for each in events_of(before, resource.get("status") or {}))


def _failed_call(error: NoAnswerError | RefusedError) -> ReadyCondition:
    return ReadyCondition(False, "Refused" if isinstance(error, RefusedError) else "NoBrokerAnswers", str(error))
