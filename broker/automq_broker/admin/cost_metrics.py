"""Exports the cluster's storage and cost by topic, by prefix and by user as metrics."""

import asyncio
import logging
import math
from typing import Final

from automq_broker.admin.cost import ClusterCost
from automq_broker.admin.usage_counts import SERIES_MAX
from automq_broker.contract import admin, metrics
from automq_broker.contract.metrics import Sample
from automq_broker.cost.attribution import with_rest
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.rows import NodeStatus
from automq_broker.ports import Metadata

log = logging.getLogger("automq.admin")

_REFRESH_S: Final = 60
_METRICS: Final = {
    admin.Grouping.TOPIC: (metrics.TOPIC_STORED, metrics.TOPIC_COST),
    admin.Grouping.PREFIX: (metrics.PREFIX_STORED, metrics.PREFIX_COST),
    admin.Grouping.USER: (metrics.USER_STORED, metrics.USER_COST),
}


class CostMetrics:
    """Keeps the samples of a recent cost report on the active broker with the lowest id, so that each series exists once.

    A scrape never waits for other brokers: it gets the last report. An incomplete report has no samples.
    """

    def __init__(self, node_id: NodeId, metadata: Metadata, cost: ClusterCost) -> None:
        self._node_id = node_id
        self._metadata = metadata
        self._cost = cost
        self._samples: list[Sample] = []
        self._refresh: asyncio.Task[None] | None = None
        """SAFETY: not supervised, because an error in an estimate must not end the broker."""
        self._next_refresh_at = -math.inf

    def samples(self) -> list[Sample]:
        """Return the samples of the last report, and start the next if that one is a minute old."""
        active = (node.node_id for node in self._metadata.state.nodes.values() if node.status is NodeStatus.ACTIVE)
        loop = asyncio.get_running_loop()
        if min(active, default=None) != self._node_id:
            self._samples = []
        elif loop.time() >= self._next_refresh_at:
            self.stop()
            self._next_refresh_at = loop.time() + _REFRESH_S
            self._refresh = loop.create_task(self._report(), name="cost metrics")
        return self._samples

    def stop(self) -> None:
        """Cancel the report in progress."""
        if self._refresh is not None:
            self._refresh.cancel()

    async def _report(self) -> None:
        samples: list[Sample] = []
        try:
            samples = _samples_of(await self._cost.report())
        except Refused as error:
            log.warning("the cost metrics are omitted", extra={"reason": str(error)})
        finally:
            self._samples = samples


def _samples_of(cost: admin.Cost) -> list[Sample]:
    if cost.usage is None or not cost.is_complete:
        return []
    return [
        Sample(metric, value, (row.name,))
        for grouping, rows in cost.breakdown.items()
        for row in with_rest(rows[:SERIES_MAX], cost.usage, cost.bills[0])
        for metric, value in zip(_METRICS[grouping], (row.stored_bytes, row.per_month), strict=True)
    ]
