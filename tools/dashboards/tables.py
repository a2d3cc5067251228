"""Grafana dashboard of the table worker: the lag, commits and state of each Iceberg table."""

from tools.dashboards.panels import CLUSTER, SOURCE, Dashboard, Panel, rate


def _each_table(title: str, unit: str, expression: str, description: str = "") -> Panel:
    return Panel(title, unit, ((expression, "{{topic}}"),), description=description)


def _level(metric: str) -> str:
    """Return a gauge's value by topic. Two workers report it during a rollout."""
    return f"max by (topic) ({metric}{{$selector}})"


TABLES_PAGE = Dashboard(
    "automq-tables",
    "AutoMQ / Tables",
    'job="$cluster/tables"',
    (SOURCE, CLUSTER),
    (
        (
            "State",
            (
                Panel("Tables", "short", ((f"count({_level('automq_table_halted')})", "tables"),), "stat"),
                Panel("Halted", "short", ((f"sum({_level('automq_table_halted')})", "halted"),), "stat"),
                Panel("Waiting", "short", ((f"sum({_level('automq_table_waiting')})", "waiting"),), "stat"),
                _each_table("Lag", "short", _level("automq_table_lag_records"), "Records that are not committed yet."),
                _each_table(
                    "Time since the last commit",
                    "s",
                    f"time() - {_level('automq_table_last_commit_timestamp_seconds')}",
                    "An idle topic makes no commits.",
                ),
                _each_table(
                    "Retention used by uncommitted records",
                    "percentunit",
                    _level("automq_table_retention_ratio"),
                    "At 100%, retention deletes records that the table lacks.",
                ),
            ),
        ),
        (
            "Work",
            (
                _each_table("Rows per second", "short", rate("automq_table_rows_total", "topic")),
                _each_table("Bad rows per second", "short", rate("automq_table_bad_rows_total", "topic")),
                _each_table("Commits per minute", "short", f"60 * {rate('automq_table_commits_total', 'topic')}"),
                Panel(
                    "Restarts of table processes in the last hour",
                    "short",
                    (("sum(increase(automq_table_process_restarts_total{$selector}[1h]))", "restarts"),),
                ),
            ),
        ),
    ),
)
