"""`automq group undo-reset`: gives a group the offsets that it had before a reset or a deletion."""

from collections.abc import Sequence
from itertools import takewhile
from typing import Any

import click

from automq_broker.commands.common.kafka_client import Cluster, cluster_options, connection_options
from automq_broker.commands.common.output import counted, echo, print_json, print_table, time_text
from automq_broker.commands.common.times import TIME_HELP, past_ms
from automq_broker.commands.group import views
from automq_broker.contract.terminal import shell_command
from automq_broker.kernel.errors import Refused

_Rows = Sequence[dict[str, Any]]


@click.command(
    "undo-reset",
    epilog="""\b
Examples:
  automq group undo-reset reports --dry-run
  automq group undo-reset reports --since 2h
""",
)
@click.argument("name")
@click.option("--since", metavar="TIME", type=past_ms, help=f"Undo all changes from this time on, {TIME_HELP}.")
@click.option("--dry-run", is_flag=True, help="Show the changes and the plan.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def command(cluster: Cluster, name: str, since: int | None, dry_run: bool, as_json: bool) -> None:
    """Undo a group's last offset reset or deletion.

    Stop its consumers first. The former offsets are kept for the trash's time.
    """
    from automq_broker.commands.group.non_consumer_groups import run_call  # noqa: PLC0415 - commands start fast
    from automq_broker.console import former_offsets  # noqa: PLC0415

    cluster = cluster.with_deadline()
    plan = run_call(cluster, former_offsets.plan, former_offsets.Undo(group=name, since_ms=since), is_retried=True)
    changes, partitions = plan["changes"], sorted(plan["partitions"], key=lambda row: (row["topic"], row["partition"]))
    if partitions and not dry_run:
        since_ms = next(each["time_ms"] for each in changes if each["is_chosen"]) if since is None else since
        run_call(cluster, former_offsets.undo, former_offsets.Undo(group=name, since_ms=since_ms))
    if as_json:
        print_json({"group": name, "is_dry_run": dry_run, "changes": changes, "partitions": partitions})
    elif changes:
        rows = ((time_text(each["time_ms"]), each["kind"], each["by"], "yes" * each["is_chosen"]) for each in changes)
        print_table(f"Changes of group {name}", ("time", "change", "by", "chosen"), rows)
    if not partitions:
        raise Refused(_why_nothing(changes))
    if not as_json:
        _print_partitions(partitions)
        echo("Nothing was changed." if dry_run else "Done. Records that the group has written since are not undone.")
        lines = _earlier_changes(name, changes)
        if any(each["is_chosen"] and each["kind"] == "deletion" for each in changes):
            lines += _without_former_offset(cluster, name, partitions)
        for line in lines:
            echo(line)


def _why_nothing(changes: _Rows) -> str:
    if not changes:
        return (
            "no former offsets are saved for this group: none were replaced within the trash's time, or it is a share "
            "group. The brokers' audit log may have them"
        )
    if any(each["is_chosen"] for each in changes):
        return "these changes replaced no offset of a topic that you can see; restore a deleted topic first"
    return "the last change is not a reset. To undo a listed change and all later ones, give its time to --since"


def _earlier_changes(name: str, changes: _Rows) -> list[str]:
    """Name the changes before the chosen ones that no undo has followed. The newest change comes first."""
    chosen = [place for place, each in enumerate(changes) if each["is_chosen"]]
    earlier = takewhile(lambda each: each["kind"] != "undo", changes[max(chosen, default=len(changes)) + 1 :])
    lines = []
    if left := [each for each in earlier if each["kind"] != "commit"]:
        undoing = shell_command(
            "automq group undo-reset", name, options=["--since", time_text(left[-1]["time_ms"]), *connection_options()]
        )
        lines.append(f"{counted(len(left), 'earlier change')} still in effect. To undo all: {undoing}")
    return lines


def _without_former_offset(cluster: Cluster, name: str, undone: _Rows) -> list[str]:
    """Name the partitions of the same topics that keep their offset. The group may have begun them at their end."""
    try:
        described = views.description(cluster.with_deadline(), name)["partitions"]
    except Refused:  # a dry run leaves a deleted group deleted
        return []
    known, lines = {(row["topic"], row["partition"]) for row in undone}, []
    kept = [row for row in described if row["offset"] and (row["topic"], row["partition"]) not in known]
    for topic in sorted({topic for topic, _ in known}):
        if words := [word for row in kept if row["topic"] == topic for word in ("--partition", row["partition"])]:
            options = ["--topic", topic, *words, "--to", "earliest", "--execute", *connection_options()]
            lines += [
                f"warning: no former offset is saved for {counted(len(words) // 2, 'partition')} of {topic}. If the group "
                "began there at the end, it has skipped records. To read them from the start:",
                "  " + shell_command("automq group reset-offsets", name, options=options),
            ]
    return lines


def _print_partitions(rows: _Rows) -> None:
    keys = ("topic", "partition", "current", "offset", "missed", "repeated")
    columns = ("topic", "partition ", "before ", "after ", "missed ", "repeated ")
    print_table("", columns, ([row[key] for key in keys] for row in rows))
    missed, repeated, expired = (sum(row[key] or 0 for row in rows) for key in ("missed", "repeated", "expired"))
    unknown = sum(row["current"] - row["offset"] for row in rows if row["missed"] is None)
    echo(f"The group reads up to {counted(missed, 'record')} that it has missed, and repeats up to {repeated}.")
    if unknown:
        echo(f"It has missed or repeats {unknown} more, depending on where it resumed without committed offsets.")
    if expired:
        echo(
            f"warning: {counted(expired, 'record')} after the former offsets are no longer in the log, so the group "
            "resumes at the log's start. `automq topic undelete` may bring them back",
            err=True,
        )
