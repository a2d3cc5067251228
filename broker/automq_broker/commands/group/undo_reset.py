"""`automq group undo-reset`: gives a group the offsets that it had before a reset or a deletion."""

from collections.abc import Sequence
from itertools import groupby, takewhile
from operator import itemgetter
from typing import Any, Final

import click

from automq_broker.commands.common.kafka_client import Cluster, cluster_options, connection_options
from automq_broker.commands.common.output import counted, echo, print_json, print_table, time_text
from automq_broker.commands.common.times import TIME_HELP, past_ms
from automq_broker.commands.group import views
from automq_broker.contract.terminal import shell_command
from automq_broker.kernel.errors import Refused

_Rows = Sequence[dict[str, Any]]
_TOPIC_LENGTH_MAX: Final = 249


def _topic_name(text: str) -> str:
    if ":" in text or len(text) > _TOPIC_LENGTH_MAX:
        raise click.BadParameter("no topic can have this name")
    return text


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
@click.option("--topic", default="", type=_topic_name, metavar="NAME", help="Undo the changes only in this topic.")
@click.option("--dry-run", is_flag=True, help="Show the changes and the plan.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def command(cluster: Cluster, name: str, since: int | None, topic: str, dry_run: bool, as_json: bool) -> None:
    """Undo a group's last offset reset or deletion.

    Stop its consumers first. The former offsets are kept for the trash's time.
    """
    from automq_broker.commands.group.non_consumer_groups import run_call  # noqa: PLC0415 - commands start fast
    from automq_broker.console import former_offsets  # noqa: PLC0415

    cluster = cluster.with_deadline()
    request = former_offsets.Undo(group=name, since_ms=since, only_topic=topic)
    plan = run_call(cluster, former_offsets.plan, request, is_retried=True)
    changes = plan["changes"]
    partitions = sorted(plan["partitions"], key=_place)
    left = sorted(plan["left"], key=_place)
    if since is None:
        since = next((each["time_ms"] for each in changes if each["is_chosen"]), None)
    if partitions and not dry_run:
        run_call(cluster, former_offsets.undo, request.model_copy(update={"since_ms": since}))
    if as_json:
        print_json({"group": name, "is_dry_run": dry_run, "changes": changes, "partitions": partitions, "left": left})
    else:
        _print_changes(name, changes)
        if partitions:
            _print_partitions(partitions)
            echo(
                "Nothing was changed." if dry_run else "Done. Records that the group has written since are not undone."
            )
        lines = [*_earlier_changes(name, changes), *_in_trash(name, since or 0, left), *_without_commit(name, left)]
        if partitions and any(each["is_chosen"] and each["kind"] == "deletion" for each in changes):
            lines += _without_former_offset(cluster, name, [*partitions, *left])
        for line in lines:
            echo(line)
    if not partitions:
        raise Refused(_why_nothing(changes, left))


def _place(row: dict[str, Any]) -> tuple[str, int]:
    return row["topic"], row["partition"]


def _print_changes(name: str, changes: _Rows) -> None:
    if changes:
        rows = ((time_text(each["time_ms"]), each["kind"], each["by"], "yes" * each["is_chosen"]) for each in changes)
        print_table(f"Changes of group {name}", ("time", "change", "by", "chosen"), rows)


def _in_trash(name: str, since_ms: int, left: _Rows) -> list[str]:
    """Name the topics in the trash, each with the command that completes the undo."""
    lines = []
    for topic in sorted({row["topic"] for row in left if row["why"] == "trashed"}):
        options = ["--since", time_text(since_ms), "--topic", topic, *connection_options()]
        lines += [
            f"warning: topic {topic} is in the trash, so the change stays in effect there. After its restore, run:",
            "  " + shell_command("automq group undo-reset", name, options=options),
        ]
    return lines


def _without_commit(name: str, left: _Rows) -> list[str]:
    """Name the partitions that had no commit, with the command that moves them to their earliest offset."""
    lines = []
    for topic, of_topic in groupby((row for row in left if row["why"] == "no_commit"), itemgetter("topic")):
        rows = list(of_topic)
        skipped = counted(sum(row["skipped"] for row in rows), "record")
        lines += [
            f"warning: the group had no commit in {counted(len(rows), 'partition')} of {topic}, so auto.offset.reset would "
            f"have decided where it begins. It keeps its commit there, and may skip up to {skipped}. To read them:",
            "  " + _to_earliest(name, topic, rows),
        ]
    return lines


def _to_earliest(name: str, topic: str, rows: _Rows) -> str:
    partitions = [word for row in rows for word in ("--partition", row["partition"])]
    options = ["--topic", topic, *partitions, "--to", "earliest", "--execute", *connection_options()]
    return shell_command("automq group reset-offsets", name, options=options)


def _why_nothing(changes: _Rows, left: _Rows) -> str:
    if left:
        return "no partition has a former offset that can be committed now"
    if not changes:
        return (
            "no former offsets are saved for this group: none were replaced within the trash's time, or it is a share "
            "group. The brokers' audit log may have them"
        )
    if any(each["is_chosen"] for each in changes):
        return "these changes replaced no offset of a topic that still exists and that you can see"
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
        if rows := [row for row in kept if row["topic"] == topic]:
            lines += [
                f"warning: no former offset is saved for {counted(len(rows), 'partition')} of {topic}. If the group "
                "began there at the end, it has skipped records. To read them from the start:",
                "  " + _to_earliest(name, topic, rows),
            ]
    return lines


def _print_partitions(rows: _Rows) -> None:
    keys = ("topic", "partition", "current", "offset", "missed", "repeated")
    columns = ("topic", "partition ", "before ", "after ", "missed ", "repeated ")
    print_table("", columns, ([row[key] for key in keys] for row in rows))
    missed, repeated, expired = (sum(row[key] or 0 for row in rows) for key in ("missed", "repeated", "expired"))
    unknown = sum(row["missed_or_repeated"] for row in rows)
    echo(f"The group reads up to {counted(missed, 'record')} that it has missed, and repeats up to {repeated}.")
    if unknown:
        echo(f"It has missed or repeats {unknown} more, depending on where it resumed without committed offsets.")
    if expired:
        echo(
            f"warning: {counted(expired, 'record')} after the former offsets are no longer in the log, so the group "
            "resumes at the log's start. `automq topic undelete` may bring them back, and then lists the group",
            err=True,
        )
