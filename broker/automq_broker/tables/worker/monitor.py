"""Measures each table's lag and use of retention, and publishes the tables' offsets and reports to the worker's group."""

import asyncio
import contextlib
import logging
import time
from collections.abc import Mapping
from typing import Any, Final

from automq_broker.contract.tables import REPORT_INTERVAL_S, State
from automq_broker.tables.errors import UnavailableError
from automq_broker.tables.worker.cluster import Cluster, Published
from automq_broker.tables.worker.retention import partition_sizes, retention_limit, size_ratio, time_ratio
from automq_broker.tables.worker.table import Table

log = logging.getLogger("automq.tables")

_OUTAGE_S: Final = 30.0
"""A table counts as waiting when its offsets could not be listed for this long, which is longer than a failover."""
_TIME_CHECK_MAX_S: Final = 600.0
_TIME_CHECKS_PER_RETENTION: Final = 50
"""A lookup by time may read the bucket, so it is made only as often as its result can change."""


def now_ms() -> int:
    """Return the time since the epoch in milliseconds."""
    return time.time_ns() // 1_000_000


class Monitor:
    """Measures one table. Its `measure` is called repeatedly."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self._failing_since: float | None = None
        self._time_ratio: float | None = None
        self._time_checked_at = float("-inf")
        self._time_checked_for: object = None

    async def measure(self, cluster: Cluster, config: Mapping[str, Any]) -> None:
        """Update the table's offsets, outage and retention ratio."""
        table, topic = self._table, self._table.topic
        try:
            starts = await asyncio.to_thread(cluster.start_offsets, topic.name, topic.leaders)
            ends = await asyncio.to_thread(cluster.end_offsets, topic.name, topic.leaders, stable=True)
            table.gaps = await asyncio.to_thread(cluster.skipped, topic.name, table.offsets, ends)
        except UnavailableError as error:
            self._failing_since = self._failing_since or time.monotonic()
            table.outage = str(error) if time.monotonic() - self._failing_since >= _OUTAGE_S else ""
            return
        table.starts, table.ends, table.outage, self._failing_since = starts, ends, "", None
        if not table.lag:
            table.behind_since, table.retention_ratio, self._time_ratio = None, 0.0, 0.0
            return
        table.behind_since = table.behind_since or time.monotonic()
        with contextlib.suppress(UnavailableError):
            await self._check_time(cluster)
        sizes = await partition_sizes(config, topic) if retention_limit(topic, "retention.bytes") else {}
        by_size = size_ratio(table, sizes)
        if self._time_ratio is not None:
            table.retention_ratio = max(self._time_ratio, by_size)
        elif by_size > (table.last_retention_ratio or 0):  # without the age, only a rise is known
            table.retention_ratio = by_size

    async def _check_time(self, cluster: Cluster) -> None:
        table = self._table
        limit_ms = retention_limit(table.topic, "retention.ms")
        period_s = min((limit_ms or 0) / 1000 / _TIME_CHECKS_PER_RETENTION, _TIME_CHECK_MAX_S)
        if self._time_ratio:  # so that an alert ends soon after the table has caught up
            period_s = min(period_s, REPORT_INTERVAL_S)
        if limit_ms != self._time_checked_for or time.monotonic() - self._time_checked_at >= period_s:
            self._time_ratio = await asyncio.to_thread(time_ratio, cluster, table, now_ms())
            self._time_checked_at, self._time_checked_for = time.monotonic(), limit_ms


async def publish(cluster: Cluster, tables: Mapping[str, Table], *, is_last: bool = False) -> None:
    """Publish the reports that have changed or are due. The last report says that no worker runs."""
    due: dict[str, tuple[Table, Published]] = {}
    for topic, table in tables.items():
        report, before = table.report(now_ms()), table.published.report
        if is_last:
            report = report.model_copy(update={"state": State.NO_WORKER, "reason": ""})
        is_current = (
            before is not None
            and 0 <= report.reported_ms - before.reported_ms < REPORT_INTERVAL_S * 1000
            and before == report.model_copy(update={"reported_ms": before.reported_ms})
        )
        if not is_current or table.offsets != table.published.offsets:
            due[topic] = table, Published(table.offsets, report)
    if due:
        refused = await asyncio.to_thread(cluster.publish, {topic: each for topic, (_, each) in due.items()})
        for topic, (table, published) in due.items():
            table.published = published
            if topic in refused:
                log.warning("the brokers refused a table's report; check the worker's ACLs", extra={"topic": topic})
