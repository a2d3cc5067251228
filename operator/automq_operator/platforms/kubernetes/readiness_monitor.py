"""Runs a cluster's checks of failover readiness in the background, and sends their result to the web console."""

import asyncio
import logging
from typing import Final

from automq_broker.contract import admin
from automq_broker.contract.admin import failover_readiness as contract

from automq_operator.act.context import StepContext
from automq_operator.broker_api import Metadata, NoAnswerError, RefusedError
from automq_operator.failover_readiness import FailoverReadiness
from automq_operator.observe.api.snapshot import SharedCaches
from automq_operator.observe.failover_readiness.checks import ReadinessChecks

_LOG: Final = logging.getLogger("automq_operator")
_INTERVAL_S: Final = 55.0
"""Seconds between two runs while the cluster does not change: an idle cluster gets one each minute."""


class ReadinessMonitor:
    """Keeps one cluster's failover readiness current. A reconcile never waits for it, and reads `latest`."""

    def __init__(self, shared: SharedCaches, title: str) -> None:
        self._shared = shared
        self._title = title
        self._task: asyncio.Task[None] | None = None
        self._started_at = float("-inf")
        self._inputs: object = None
        self.latest: FailoverReadiness | None = None
        """The result of the last run; None until the first one has finished."""

    def update(self, context: StepContext, metadata: Metadata | None, paused: frozenset[int]) -> None:
        """Start a run if the spec or the brokers have changed or the last run is old, unless one is in progress."""
        world = context.world
        if world.is_deleting or (self._task is not None and not self._task.done()):
            return
        inputs = (
            context.snapshot.resource["metadata"].get("generation"),
            (world.pause_reason, paused, world.slots, world.hosts),
            [(each.node_id, each.host) for each in world.instances],
            [(each.node_id, each.status) for each in world.brokers],
            [each.disk for each in world.volumes],
        )
        if inputs == self._inputs and self._shared.clock() - self._started_at < _INTERVAL_S:
            return
        self._inputs, self._started_at = inputs, self._shared.clock()
        self._task = asyncio.create_task(self._run(context, metadata, paused), name=f"readiness of {self._title}")
        self._task.add_done_callback(self._log_error)

    async def _run(self, context: StepContext, metadata: Metadata | None, paused: frozenset[int]) -> None:
        self.latest = await ReadinessChecks(
            api=context.api,
            cache=self._shared.checks,
            provider=context.provider,
            snapshot=context.snapshot,
            cluster=context.cluster,
            world=context.world,
            paused=paused,
        ).run()
        if metadata is None:
            return
        try:
            await context.brokers.change(
                (metadata.cluster.answered_by,),
                admin.FAILOVER_READINESS,
                contract.FailoverReadinessNoted,
                _request(self.latest),
            )
        except (NoAnswerError, RefusedError) as error:
            _LOG.debug("%s: the console did not get the failover readiness: %s", self._title, error)

    def _log_error(self, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None:
            _LOG.error("%s: the check of failover readiness failed", self._title, exc_info=error)


def _request(readiness: FailoverReadiness) -> contract.FailoverReadinessRequest:
    gaps = [
        contract.FailoverGap(node_ids=list(each.node_ids), message=each.message[: contract.GAP_MESSAGE_MAX])
        for each in readiness.gaps[: contract.GAPS_MAX]
    ]
    return contract.FailoverReadinessRequest(ready=sorted(set(readiness.checked) - readiness.not_ready), gaps=gaps)
