"""`automq tables status`: show the state and lag of the tables. It needs only a Kafka connection."""

import time
from collections.abc import Sequence

import click

from automq_broker.commands.common.kafka_client import Cluster, cluster_options
from automq_broker.commands.common.output import age_text, print_json, print_table
from automq_broker.commands.tables.options import FROM_VARIABLES
from automq_broker.contract.tables import COMMIT_INTERVAL_MS, State, TableStatus
from automq_broker.contract.terminal import printable
from automq_broker.kernel.errors import Refused
from automq_broker.tables.errors import UnavailableError

_UNHEALTHY = (State.HALTED, State.WAITING, State.NO_WORKER)
_RETENTION_WARNING = 0.5


@click.command(
    context_settings=FROM_VARIABLES,
    epilog="\b\nExamples:\n  automq tables status\n  automq tables status clicks --wait 30 --json",
)
@click.argument("topics", metavar="[TOPIC]...", nargs=-1)
@click.option(
    "--wait",
    metavar="SECONDS",
    type=click.FloatRange(0),
    help="Wait up to this long until the tables are running and have no lag, and fail otherwise.",
)
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def status(cluster: Cluster, topics: tuple[str, ...], wait: float | None, as_json: bool) -> None:
    """Show each table's state, lag and last commit.

    Exits with status 1 if a table is halted or waiting, or if it is switched on and no worker runs.
    """
    cluster.admin()  # explains a missing library, a wrong address or a refused login
    from automq_broker.tables.worker import cluster as requests  # noqa: PLC0415 - an optional extra
    from automq_broker.tables.worker.status import read_statuses  # noqa: PLC0415

    client, deadline = requests.Cluster(cluster.config()), time.monotonic() + (wait or 0)
    while True:
        try:
            found = read_statuses(client, set(topics), now_ms := time.time_ns() // 1_000_000)
        except UnavailableError as error:
            if time.monotonic() >= deadline:
                raise Refused(str(error)) from error
        else:
            behind = [each.topic for each in found if not _is_caught_up(each)]
            if not behind or time.monotonic() >= deadline:
                break
        time.sleep(0.5)
    if as_json:
        print_json([each.model_dump(mode="json") for each in found])
    else:
        _print(found, now_ms)
    if any(each.state in _UNHEALTHY for each in found):
        raise click.exceptions.Exit(1)
    if behind and wait is not None:
        raise Refused(
            f"not caught up after {wait:g} s: {', '.join(behind)}. New rows wait for the topic's {COMMIT_INTERVAL_MS}, "
            "by default 5 minutes"
        )


def _is_caught_up(table: TableStatus) -> bool:
    return table.state is State.DISABLED or (table.state is State.RUNNING and table.lag_records == 0)


def _print(tables: Sequence[TableStatus], now_ms: int) -> None:
    if not tables:
        click.echo("No topic has a table. Set automq.table.topic.enable=true on a topic to give it one.")
        return
    rows = (
        (
            each.topic,
            each.table or "-",
            each.state,
            "-" if each.lag_records is None else each.lag_records,
            "-" if each.last_commit_ms is None else f"{age_text(now_ms - each.last_commit_ms)} ago",
        )
        for each in tables
    )
    print_table("", ("topic", "table", "state", "lag ", "last commit"), rows)
    for each in tables:
        if each.reason:
            click.echo(f"{each.topic}: {printable(each.reason)}")
        counts = {"in the table": each.stored_bad_rows, "since the worker started": each.bad_rows}
        if bad := "".join(f"bad rows {which}: {count}; " for which, count in counts.items() if count):
            click.echo(f"{each.topic}: {bad}their column _error has the reason")
        if (each.retention_ratio or 0) >= _RETENTION_WARNING and each.state is not State.DISABLED:
            click.echo(
                f"{each.topic}: records that the table lacks have used {each.retention_ratio:.0%} of the retention"
            )
    if example := next((each for each in tables if each.last_commit_ms is not None and each.location), None):
        click.echo(printable(_query_hint(example)))


def _query_hint(table: TableStatus) -> str:
    if "://" in (path := table.location.removeprefix("file://")):
        return f"Query {table.table} through the worker's catalog. Its files are in {table.location}"
    quoted = path.replace("'", "''")
    return f"Query {table.table} in DuckDB: SELECT * FROM iceberg_scan('{quoted}');"
