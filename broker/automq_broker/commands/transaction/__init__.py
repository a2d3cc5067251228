"""`automq transaction`: lists, describes and aborts transactions. `calls` has the requests, for which librdkafka has no API."""

import time
from typing import Any

import click

from automq_broker.commands.common.kafka_client import PARTITIONS_MAX, Cluster, cluster_options, connection_options
from automq_broker.commands.common.output import age_text, confirm, counted, echo, print_json, print_table, time_text
from automq_broker.commands.group.non_consumer_groups import run_call
from automq_broker.commands.transaction import calls
from automq_broker.commands.transaction.calls import OpenTransaction, Status
from automq_broker.console.kafka.client import TopicPartition
from automq_broker.console.values import Json
from automq_broker.contract.terminal import shell_command
from automq_broker.kernel.errors import Refused
from automq_broker.transactions.transaction import State

_HIDDEN = "only a user with Describe on the cluster and on all transactional ids can tell whether it hangs"


@click.group(
    epilog="""\b
Examples:
  automq transaction list
  automq transaction find-hanging --topic orders
  automq transaction abort --topic orders --partition 0 --producer-id 7
"""
)
def command() -> None:
    """List, describe and abort transactions."""


@command.command("list", epilog="\b\nExamples:\n  automq transaction list")
@click.option("--all", "is_all", is_flag=True, help="Include idle transactional ids.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def list_transactions(cluster: Cluster, is_all: bool, as_json: bool) -> None:
    """List the open transactions that coordinators know."""
    states = () if is_all else calls.OPEN_STATES
    _show(run_call(cluster.with_deadline(), calls.listed, states, is_retried=True), as_json)


@command.command(epilog="\b\nExamples:\n  automq transaction describe ledger-1")
@click.argument("name", metavar="ID")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def describe(cluster: Cluster, name: str, as_json: bool) -> None:
    """Show a transactional id's state and partitions."""
    row = run_call(cluster.with_deadline(), calls.described, name, is_retried=True)
    if as_json:
        print_json(_as_json(row))
        return
    _show([row], as_json=False)
    for each in row.topics:
        echo(f"{each.topic}: partitions {', '.join(map(str, each.partitions))}")


@command.command("find-hanging", epilog="\b\nExamples:\n  automq transaction find-hanging")
@click.option("--topic", metavar="NAME", help="Default: all topics.")
@click.option("--all", "is_all", is_flag=True, help="Include running transactions.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def find_hanging(cluster: Cluster, topic: str | None, is_all: bool, as_json: bool) -> None:
    """Find open transactions that no coordinator will end.

    Exits with 1 if it cannot check every partition.
    """
    search: calls.Search = run_call(cluster.with_deadline(), calls.find_open, topic, is_retried=True)
    found = [each for each in search.found if is_all or each.status is not Status.RUNNING]
    rows = [_open_as_json(each) for each in found]
    if as_json:
        print_json(rows)
    elif rows:
        columns = ("topic", "partition ", "producer id ", "start offset ", "last record", "status", "transactional id")
        print_table(
            "", columns, ((row | {"last_timestamp": time_text(row["last_timestamp"])}).values() for row in rows)
        )
        for each in found:
            if each.status is Status.HANGING:
                echo(_abort_command(each))
    elif not search.unchecked:
        echo(f"No {'open' if is_all else 'hanging'} transactions.")
    if search.unchecked:
        place, why = min(search.unchecked.items())
        raise Refused(f"{counted(len(search.unchecked), 'partition')} not checked, first {_name(place)}: {why}")
    if any(each.status is Status.UNKNOWN for each in found):
        raise Refused(f"a transaction's status is unknown: {_HIDDEN}")


@command.command(epilog="\b\nExamples:\n  automq transaction abort ledger-1")
@click.argument("name", metavar="[ID]", required=False)
@click.option("--topic", metavar="NAME", help="The topic of a hanging transaction.")
@click.option("--partition", type=click.IntRange(0, PARTITIONS_MAX), metavar="N", help="Its partition.")
@click.option("--producer-id", type=click.IntRange(0, 2**63 - 1), metavar="N", help="Its producer id.")
@click.option(
    "--force", is_flag=True, help="Even if the partition shows no open transaction. This fences the producer."
)
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@cluster_options
def abort(
    cluster: Cluster,
    name: str | None,
    topic: str | None,
    partition: int | None,
    producer_id: int | None,
    force: bool,
    yes: bool,
) -> None:
    """Abort a transaction.

    With ID, its coordinator aborts it and fences the producer. --topic, --partition and --producer-id abort a hanging
    transaction in one partition, and never a running one.
    """
    if name is not None and (topic, partition, producer_id, force) == (None, None, None, False):
        _abort_running(cluster, name, yes)
    elif name is None and topic is not None and partition is not None and producer_id is not None:
        _abort_hanging(cluster, TopicPartition(topic, partition), producer_id, force=force, yes=yes)
    else:
        raise click.UsageError("give either a transactional id, or --topic, --partition and --producer-id")


def _abort_running(cluster: Cluster, name: str, yes: bool) -> None:
    shown = run_call(cluster.with_deadline(), calls.described, name, is_retried=True)
    if shown.transaction_state != calls.ONGOING:
        raise Refused(
            f"{name!r} is in the state {shown.transaction_state}, and only an ongoing transaction can be aborted"
        )
    where = counted(sum(len(each.partitions) for each in shown.topics), "partition")
    echo(
        f"The coordinator has been running this transaction for {_age(shown)}, in {where}. An abort fences its producer.",
        err=True,
    )
    if not yes:
        confirm(f"Abort the transaction of {name!r}?")
    ended = run_call(cluster.with_deadline(), calls.fence, shown, is_retried=True)
    if not calls.is_same(ended, shown):
        raise Refused(f"that transaction has ended, and {name!r} is in use again; its outcome is unknown")
    if ended.transaction_state != State.COMPLETE_ABORT.title:
        raise Refused(f"the transaction of {name!r} ended first, and is in the state {ended.transaction_state}")
    echo(f"aborted the transaction of {name!r}")


def _abort_hanging(cluster: Cluster, place: TopicPartition, producer_id: int, *, force: bool, yes: bool) -> None:
    what = f"the transaction of producer {producer_id} in {_name(place)}"

    def hanging() -> OpenTransaction:
        found: OpenTransaction = run_call(
            cluster.with_deadline(), calls.find_one, (place, producer_id), is_retried=True
        )
        if found.status is Status.RUNNING:
            whole = shell_command("automq transaction abort", found.transactional_id, options=connection_options())
            raise Refused(f"its coordinator still runs {what}. Wait, or abort it in all partitions with `{whole}`")
        if found.status is Status.UNKNOWN:
            raise Refused(f"a coordinator may still run {what}: {_HIDDEN}")
        if found.producer.current_txn_start_offset < 0 and not force:
            raise Refused(f"producer {producer_id} has no open transaction in {_name(place)}")
        return found

    shown = hanging()
    # SAFETY: a producer that is between two transactions looks the same, and the marker could end its next one.
    fenced = shown.transactional_id if shown.producer.current_txn_start_offset < 0 else None
    if fenced is not None:
        echo(f"This fences the producer of {fenced!r}.", err=True)
    if not yes:
        confirm(f"Abort {what}? Its records there stay hidden, even if other partitions have committed it.")
    # Also with --yes, because one listing can miss a coordinator that moves.
    now = hanging()
    if (now.producer, now.transactional_id) != (shown.producer, shown.transactional_id):
        raise Refused(f"{what} has changed meanwhile, so nothing was aborted")
    if fenced is not None:
        run_call(cluster.with_deadline(), calls.fence_idle, fenced)
    run_call(cluster.with_deadline(), calls.write_abort_marker, shown)
    echo(f"aborted {what}")


def _abort_command(each: OpenTransaction) -> str:
    options = [
        "--topic",
        each.place.topic,
        "--partition",
        each.place.partition,
        "--producer-id",
        each.producer.producer_id,
    ]
    return shell_command("automq transaction abort", options=[*options, *connection_options()])


def _name(place: TopicPartition) -> str:
    return f"{place.topic}-{place.partition}"


def _age(row: Any) -> str:
    is_open = row.transaction_state in calls.OPEN_STATES
    return age_text(time.time() * 1000 - row.transaction_start_time_ms) if is_open else "-"


def _show(rows: list[Any], as_json: bool) -> None:
    if as_json:
        print_json([_as_json(row) for row in rows])
    elif rows:
        cells = (
            (
                row.transactional_id,
                row.transaction_state,
                _age(row),
                age_text(row.transaction_timeout_ms),
                row.producer_id,
                row.producer_epoch,
            )
            for row in rows
        )
        print_table("", ("transactional id", "state", "open for", "timeout", "producer id ", "epoch "), cells)
    else:
        echo("No transactions.")


def _as_json(row: Any) -> Json:
    return {
        "transactional_id": row.transactional_id,
        "state": row.transaction_state,
        "started_ms": row.transaction_start_time_ms if row.transaction_start_time_ms >= 0 else None,
        "timeout_ms": row.transaction_timeout_ms,
        "producer_id": row.producer_id,
        "producer_epoch": row.producer_epoch,
        "partitions": {each.topic: list(each.partitions) for each in row.topics},
    }


def _open_as_json(each: OpenTransaction) -> Json:
    return {
        "topic": each.place.topic,
        "partition": each.place.partition,
        "producer_id": each.producer.producer_id,
        "start_offset": each.producer.current_txn_start_offset,
        "last_timestamp": each.producer.last_timestamp,
        "status": each.status.value,
        "transactional_id": each.transactional_id,
    }
