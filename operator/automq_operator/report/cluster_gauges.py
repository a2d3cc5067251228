"""The Prometheus gauges of one cluster: conditions, blocked actions, recoveries, utilisation and last reconcile time."""

from collections import Counter
from collections.abc import Mapping, Sequence

from automq_operator.decide.model import Plan, ZoneOutage
from automq_operator.failover_readiness import FailoverReadiness
from automq_operator.persisted_state import Resource
from automq_operator.report import metrics
from automq_operator.report.conditions import conditions
from automq_operator.report.failures import FAILED
from automq_operator.steps import Step, StepFailure
from automq_operator.world import World


class ClusterGauges:
    """Exports one cluster's conditions, postponed actions, WAL recoveries and utilisation as Prometheus gauges.

    `resource` is the AutoMQCluster's "namespace/name".

    `forget` removes them.
    """

    def __init__(self, resource: str) -> None:
        self._resource = resource
        self._conditions: set[str] = set()
        self._gates: set[str] = set()
        self._limits: set[Resource] = set()
        self._zones: set[str] = set()
        self._has_series = False
        self._has_readiness = False

    def reconciled(
        self, world: World, planned: Plan, failures: Mapping[Step, StepFailure], now: float
    ) -> dict[str, bool]:
        """Update the gauges after a successful reconcile. Return the status of each condition."""
        reported = {each.type: each.is_true for each in conditions(world, planned, failures, now)}
        waiting = Counter(each.gate for each in planned.deferrals)
        self._drop(self._conditions - set(reported), self._gates - set(waiting))
        for kind, is_true in reported.items():
            metrics.CONDITION.labels(self._resource, kind).set(is_true)
        for gate, count in waiting.items():
            metrics.WAITING.labels(self._resource, gate).set(count)
        self._conditions, self._gates, self._has_series = set(reported), set(waiting), True
        recovering = sum(not each.is_done for each in planned.memory.recoveries)
        metrics.RECOVERIES.labels(self._resource).set(recovering)
        metrics.RECONCILED_AT.labels(self._resource).set(now)
        self._set_utilisation(planned.utilisation.by_resource if planned.utilisation else {})
        self._set_outages(planned.outages)
        self._set_readiness(world.failover_readiness)
        return reported

    def failed(self) -> None:
        """Record a failed reconcile. Earlier values stay, except for the utilisation, which would be stale."""
        self._set_utilisation({})
        metrics.CONDITION.labels(self._resource, FAILED).set(1)
        self._conditions.add(FAILED)

    def forget(self) -> None:
        """Remove all series of a deleted resource, so that no alert fires for it."""
        self._drop(self._conditions, self._gates)
        self._set_utilisation({})
        self._set_outages(())
        self._set_readiness(None)
        if self._has_series:
            metrics.RECOVERIES.remove(self._resource)
            metrics.RECONCILED_AT.remove(self._resource)
        self._conditions, self._gates, self._has_series = set(), set(), False

    def _set_utilisation(self, figures: Mapping[Resource, float]) -> None:
        """Set the utilisation gauges.

        An unknown value has no series, because an autoscaler would read 0 as an idle cluster.
        """
        for limit in self._limits - figures.keys():
            metrics.UTILISATION_BY_LIMIT.remove(self._resource, limit)
        for limit, figure in figures.items():
            metrics.UTILISATION_BY_LIMIT.labels(self._resource, limit).set(figure)
        if figures:
            metrics.UTILISATION.labels(self._resource).set(max(figures.values()))
        elif self._limits:
            metrics.UTILISATION.remove(self._resource)
        self._limits = set(figures)

    def _set_outages(self, outages: Sequence[ZoneOutage]) -> None:
        zones = {each.zone for each in outages}
        for zone in self._zones - zones:
            metrics.ZONE_OFFLINE.remove(self._resource, zone)
        for each in outages:
            metrics.ZONE_OFFLINE.labels(self._resource, each.zone).set(each.offline_partitions)
        self._zones = zones

    def _set_readiness(self, readiness: FailoverReadiness | None) -> None:
        if readiness is not None:
            metrics.FAILOVER_NOT_READY.labels(self._resource).set(len(readiness.not_ready))
            metrics.FAILOVER_UNATTENDED.labels(self._resource).set(readiness.is_unattended)
        elif self._has_readiness:
            metrics.FAILOVER_NOT_READY.remove(self._resource)
            metrics.FAILOVER_UNATTENDED.remove(self._resource)
        self._has_readiness = readiness is not None

    def _drop(self, kinds: set[str], gates: set[str]) -> None:
        for kind in kinds:
            metrics.CONDITION.remove(self._resource, kind)
        for gate in gates:
            metrics.WAITING.remove(self._resource, gate)
