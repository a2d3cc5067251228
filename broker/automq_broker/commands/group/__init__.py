"""`automq group`: list, describe and delete the groups of a running cluster, reset their offsets, and undo that."""

from collections.abc import Callable
from typing import Any

import click

from automq_broker.commands.common.kafka_client import TIMEOUT_S, Cluster, cluster_options, explain, translating_errors
from automq_broker.commands.common.output import age_text, counted, echo, print_json, print_table
from automq_broker.commands.common.partitions import partitions_of
from automq_broker.commands.group import views as group_views
from automq_broker.commands.group.ahead import command as ahead_command
from automq_broker.commands.group.reset_offsets import command as reset_offsets_command
from automq_broker.commands.group.undo_reset import command as undo_reset_command
from automq_broker.commands.topic.confirmation import confirm
from automq_broker.kernel.errors import Refused
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS, TRANSACTIONS_TOPIC

_LOADING_S = 60.0
"""Timeout for accepting a loss. The coordinator first loads the groups and retries the lost objects."""


@click.group(
    epilog="""\b
Examples:
  automq group list
  automq group describe reports
  automq group reset-offsets reports --topic orders --to earliest --execute
"""
)
def command() -> None:
    """Manage consumer, share and streams groups."""


command.add_command(ahead_command)
command.add_command(reset_offsets_command)
command.add_command(undo_reset_command)


@command.command("list", epilog="\b\nExamples:\n  automq group list --json")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def list_groups(cluster: Cluster, as_json: bool) -> None:
    """List groups with their state, protocol and lag.

    The protocol is classic, consumer, share or streams. If groups may be missing because a coordinator is unavailable,
    the command lists the others and exits with status 1.
    """
    cluster = cluster.with_deadline()
    rows, gap = group_views.summaries(cluster)
    if as_json:
        print_json(rows)
    else:
        cells = ((row["group"], row["state"], row["protocol"], _figure(row, "lag") or "unknown") for row in rows)
        print_table("", ("group", "state", "protocol", "lag "), cells)
    if gap:
        raise Refused(f"groups may be missing: {gap}; see `automq cluster status`")


@command.command(epilog="\b\nExamples:\n  automq group describe reports --json | jq '.partitions[] | select(.lag > 0)'")
@click.argument("name")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def describe(cluster: Cluster, name: str, as_json: bool) -> None:
    """Show a group's members, offsets, lag and its causes.

    For each partition, shows the committed offset (the start offset for a share group), the end offset and the lag. If
    a partition has no leader, the command shows the rest and exits with status 1.
    """
    cluster = cluster.with_deadline()
    group = group_views.description(cluster, name)
    if as_json:
        print_json(group)
    else:
        _print_group(name, group)
    if not_served := group.get(group_views.NOT_SERVED):
        raise Refused(
            f"end and lag are not known without a leader: {', '.join(not_served)}; see `automq cluster status`"
        )


def _print_group(name: str, group: dict[str, Any]) -> None:
    echo(f"Group {name}: {_headline(group)}")
    records = _figure(group, "lag", lambda count: counted(count, "record")) or "unknown"
    echo("Lag: " + ", ".join(filter(None, (records, _seconds(group), group["trend"]))))
    for cause in group["causes"]:
        echo(f"Cause: {cause['text']}", f"  {cause['action']}")
    echo(*(f"Note: {note}." for note in group["notes"]), "")
    if letters := group.get("dead_letters"):
        content = "with key and value" if letters["copies_records"] else "headers only"
        echo(f"Dead-letter topic: {letters['topic']} ({content})")
        echo(*([letters["problem"]] if "problem" in letters else []), "")
    columns = ("topic", "partition ", "offset ", "end offset ", "lag ", "time lag ", "member", "note")
    keys = ("topic", "partition", "offset", "end_offset", "lag")
    cells = ((*map(row.get, keys), _seconds(row), row["member"], row.get("note")) for row in group["partitions"])
    print_table("", columns, cells)
    tasks = [
        (each["client"], role, " ".join(ids))
        for each in group["members"]
        for role, ids in each.get("tasks", {}).items()
    ]
    if tasks:
        print_table("", ("client", "role", "tasks"), tasks)


def _figure(row: dict[str, Any], name: str, text: Callable[[Any], str] = str) -> str | None:
    """Format a figure or its lower bound. Return None if neither is known."""
    if row[name] is not None:
        return text(row[name])
    return None if (least := row[f"{name}_at_least"]) is None else f"at least {text(least)}"


def _seconds(row: dict[str, Any]) -> str | None:
    return _figure(row, "lag_seconds", lambda seconds: age_text(seconds * 1000))


def _headline(group: dict[str, Any]) -> str:
    if group["protocol"] == group_views.OTHER:
        return "not a consumer group; use kafka-groups to find its type, and that type's tool for its state and members"
    protocol = f", {group['protocol']} protocol" if group["protocol"] else ""
    count = len(group["members"])
    return f"{group['state']}{protocol}, {count} {'member' if count == 1 else 'members'}"


@command.command(epilog="\b\nExamples:\n  automq group delete reports --yes")
@click.argument("names", nargs=-1, required=True, metavar="NAME...")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@cluster_options
def delete(cluster: Cluster, names: tuple[str, ...], yes: bool) -> None:
    """Delete groups without members, including their offsets."""
    names = tuple(dict.fromkeys(names))
    confirm(f"delete the offsets of {', '.join(names)}", yes)
    cluster = cluster.with_deadline()
    admin = cluster.admin()
    failed = []
    with translating_errors(cluster):
        for name, gone in admin.delete_consumer_groups(list(names), request_timeout=TIMEOUT_S).items():
            error = gone.exception(cluster.timeout_s())
            if error is None:
                echo(f"deleted group {name}")
            else:
                failed.append(f"{name}: {explain(cluster, error.args[0])}")
    if failed:
        raise Refused("; ".join(failed))


@command.command("accept-loss", epilog="\b\nExamples:\n  automq group accept-loss --yes")
@click.option("--transactions", is_flag=True, help="Accept a loss in `__transaction_state` instead.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@cluster_options
def accept_loss(cluster: Cluster, transactions: bool, yes: bool) -> None:
    """Unblock groups whose stored state is partly lost.

    Use this if groups cannot be loaded because an object of `__consumer_offsets` or `__share_group_state` is missing.
    Restore the object instead if you can, which loses nothing. Otherwise each group resumes at its newest readable
    offset, or according to `auto.offset.reset` if it has none. Offsets of a transaction that was open across the lost
    object are discarded. Healthy groups are not affected.

    With --transactions, transactional producers continue with new producer ids, and their open transactions are
    aborted. A transaction may be applied only in part, or left hanging.
    """
    what = "transaction" if transactions else "group"
    confirm(f"forget the {'transactions' if transactions else 'offsets'} that only lost objects held", yes)
    admin = cluster.admin()
    with translating_errors(cluster):
        topics = [name for name in _internal_topics(admin) if (name == TRANSACTIONS_TOPIC) == transactions]
    accepted, failed = _accept_loss(cluster, admin, topics)
    echo(f"Unblocked the {what}s of {accepted} partitions." if accepted else f"No {what} is blocked by a lost object.")
    if failed:
        raise Refused("; ".join(failed))


def _accept_loss(cluster: Cluster, admin: Any, topics: list[str]) -> tuple[int, list[str]]:
    """Accept the loss in all partitions of `topics`.

    Return the number of partitions unblocked, and the errors of others.
    """
    from confluent_kafka import OFFSET_END, TopicPartition  # noqa: PLC0415 - an optional extra

    requested = [
        TopicPartition(name, number, OFFSET_END) for name in topics for number in partitions_of(cluster, admin, name)
    ]
    accepted, failed = 0, []
    with translating_errors(cluster):
        results = (
            admin.delete_records(requested, request_timeout=_LOADING_S, operation_timeout=_LOADING_S)
            if requested
            else {}
        )
        for place, done in results.items():
            error = done.exception(_LOADING_S)
            accepted += error is None
            if error is not None and error.args[0].name() != "TOPIC_EXCEPTION":  # means that the partition has no loss
                failed.append(f"{place.topic}-{place.partition}: {explain(cluster, error.args[0])}")
    return accepted, failed


def _internal_topics(admin: Any) -> list[str]:
    """Return the internal topics that exist and are marked as internal.

    SAFETY: an earlier release let users create topics with these names, and DeleteRecords really deletes records there.
    """
    from confluent_kafka import TopicCollection  # noqa: PLC0415 - an optional extra

    names = sorted(INTERNAL_TOPICS.keys() & admin.list_topics(timeout=TIMEOUT_S).topics)
    described = admin.describe_topics(TopicCollection(names), request_timeout=TIMEOUT_S) if names else {}
    return [name for name, found in described.items() if found.result(TIMEOUT_S).is_internal]
