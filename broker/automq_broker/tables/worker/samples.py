"""The values of the worker's metrics for each table."""

import time
from collections.abc import Iterator

from automq_broker.contract import tables as names
from automq_broker.contract.metrics import Sample
from automq_broker.tables.worker.table import Table


def samples_of(table: Table) -> Iterator[Sample]:
    """Yield the samples of one table, leaving out the values that are not known."""
    report = table.report(0)
    values = {
        names.LAG: table.lag,
        names.LAST_COMMIT: None if report.last_commit_ms is None else report.last_commit_ms / 1000,
        names.BEHIND: _behind_s(table),
        names.COMMIT_INTERVAL: None if table.job is None else table.job.config.commit_interval_ms / 1000,
        names.HALTED: int(report.state is names.State.HALTED),
        names.WAITING: int(report.state is names.State.WAITING),
        names.RETENTION_RATIO: table.last_retention_ratio,
        names.ROWS: table.rows,
        names.BAD_ROWS: table.bad_rows,
        names.COMMITS: table.commits,
    }
    return (Sample(metric, value, (table.topic.name,)) for metric, value in values.items() if value is not None)


def _behind_s(table: Table) -> float | None:
    if table.behind_since is not None:
        return time.monotonic() - table.behind_since
    return None if table.lag is None else 0
