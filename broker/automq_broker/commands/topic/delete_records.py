"""`automq topic delete-records`: deletes the oldest records of partitions, after showing which."""

from collections.abc import Mapping, Sequence
from typing import Any

import click

from automq_broker.commands.common.kafka_client import (
    Cluster,
    cluster_options,
    connection_options,
    explain,
    library,
    translating_errors,
)
from automq_broker.commands.common.offset_gaps import gaps_between
from automq_broker.commands.common.output import confirm, counted, echo, print_json, print_table, time_text
from automq_broker.commands.common.partitions import offsets_at, partitions_of, topic_id_of
from automq_broker.commands.common.times import TIME_HELP, past_ms
from automq_broker.commands.topic.removed import deadline_text, removed_records
from automq_broker.commands.topic.time_offsets import offsets_at_time
from automq_broker.contract.offset_gaps import Gaps, distance
from automq_broker.contract.terminal import shell_command
from automq_broker.kernel.errors import Refused
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.metadata.schemas_topic import SCHEMAS_TOPIC

_Plan = Mapping[int, range]
"""The offsets to delete, by partition."""


@click.command("delete-records", epilog="\b\nExamples:\n  automq topic delete-records orders --before 2d")
@click.argument("name")
@click.option(
    "--partition", "wanted", multiple=True, type=click.IntRange(0), metavar="N", help="Default: all partitions."
)
@click.option(
    "--before-offset", type=click.IntRange(0), metavar="N", help="The first offset to keep, in one partition."
)
@click.option("--before", metavar="TIME", type=past_ms, help=f"The first time to keep, {TIME_HELP}.")
@click.option("--all", "is_all", is_flag=True, help="Delete all records.")
@click.option("--accept-loss", is_flag=True, help=f"Only skip a lost object of {SCHEMAS_TOPIC}.")
@click.option("--dry-run", is_flag=True, help="Only show the plan.")
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def command(
    cluster: Cluster,
    name: str,
    wanted: tuple[int, ...],
    before_offset: int | None,
    before: int | None,
    is_all: bool,
    accept_loss: bool,
    dry_run: bool,
    yes: bool,
    as_json: bool,
) -> None:
    """Delete the oldest records of a topic."""
    if [before_offset is not None, before is not None, is_all, accept_loss].count(True) != 1:
        raise click.UsageError("give one of --before-offset, --before and --all")
    if name in INTERNAL_TOPICS:
        raise Refused(f"{name} is an internal topic. After a lost object, use `automq group accept-loss`")
    if accept_loss != (name == SCHEMAS_TOPIC) or (accept_loss and (dry_run or as_json)):
        raise click.UsageError(
            f"{SCHEMAS_TOPIC} takes only --accept-loss and --yes, and no other topic takes --accept-loss"
        )
    admin = cluster.with_deadline().admin()
    if accept_loss:
        _accept_loss(cluster, admin, yes)
        return
    topic_id = topic_id_of(cluster.with_deadline(), admin, name)
    plan = _plan(cluster.with_deadline(), admin, name, wanted, before_offset, before)
    gaps = gaps_between(cluster.with_deadline(), admin, name, ((0, gone.stop) for gone in plan.values()))
    if not as_json:
        _print_plan(name, plan, gaps)
        if plan and before is not None:
            echo(f"Records from {time_text(before)} on stay.")
    errors = {}
    if plan and not dry_run:
        if not yes:
            confirm(
                f"Delete {_amount(plan, gaps)} of topic {name}? If the trash is on, `automq topic undelete` can undo it."
            )
        if topic_id_of(cluster.with_deadline(), admin, name) != topic_id:
            raise Refused(f"another topic has taken the name {name} meanwhile, so nothing was deleted")
        errors = _delete(cluster.with_deadline(), admin, name, {number: gone.stop for number, gone in plan.items()})
    done = {number: gone for number, gone in plan.items() if number not in errors}
    if as_json:
        rows = [{"partition": key, "start_offset": gone.start, "end_offset": gone.stop} for key, gone in done.items()]
        print_json({"topic": name, "is_dry_run": dry_run, "partitions": rows})
    elif done and not dry_run:
        echo(f"deleted {_amount(done, gaps)} of topic {name}")
        _print_undo(cluster.with_deadline(), admin, name)
    if errors:
        number, error = min(errors.items())
        raise Refused(f"{counted(len(errors), 'partition')} failed, first {name}-{number}: {_why(cluster, error)}")


def _plan(
    cluster: Cluster, admin: Any, name: str, wanted: Sequence[int], offset: int | None, time_ms: int | None
) -> _Plan:
    """The plan has fixed offsets, so records that arrive during the confirmation stay."""
    existing = partitions_of(cluster, admin, name)
    if unknown := set(wanted) - existing.keys():
        raise Refused(f"topic {name} has no partition {min(unknown)}; it has {len(existing)}")
    numbers = sorted(set(wanted) or existing)
    if offset is not None and len(numbers) > 1:
        raise click.UsageError("--before-offset needs one --partition")
    starts = offsets_at(cluster, admin, name, numbers, "earliest")
    if time_ms is None:
        ends = offsets_at(cluster, admin, name, numbers, "latest")
    else:
        ends = offsets_at_time(cluster, admin, name, numbers, time_ms, instead="--partition with --before-offset")
    if offset is not None:
        if offset > ends[numbers[0]]:
            raise Refused(f"{name}-{numbers[0]} ends at offset {ends[numbers[0]]}; --all deletes all its records")
        ends = {numbers[0]: offset}
    return {number: range(starts[number], ends[number]) for number in numbers if starts[number] < ends[number]}


def _delete(cluster: Cluster, admin: Any, name: str, starts: Mapping[int, int]) -> dict[int, Any]:
    """Set the start offsets of partitions, and return the errors by partition."""
    places = [library().TopicPartition(name, number, offset) for number, offset in starts.items()]
    timeout_s = cluster.timeout_s(40)
    with translating_errors(cluster):
        results = admin.delete_records(places, request_timeout=timeout_s, operation_timeout=timeout_s)
        return {place.partition: error.args[0] for place, done in results.items() if (error := done.exception())}


def _why(cluster: Cluster, error: Any) -> str:
    if error.code() == library().KafkaError.POLICY_VIOLATION:
        return "the topic's cleanup.policy must include delete, and no link may copy the topic (POLICY_VIOLATION)"
    return explain(cluster, error)


def _accept_loss(cluster: Cluster, admin: Any, yes: bool) -> None:
    """SAFETY: offset 0 deletes nothing, even if the topic belongs to another registry."""
    partitions_of(cluster.with_deadline(), admin, SCHEMAS_TOPIC)
    if not yes:
        confirm("The schemas in the lost object are gone for good. Continue without them?")
    error = _delete(cluster.with_deadline(), admin, SCHEMAS_TOPIC, {0: 0}).get(0)
    if error is None:
        echo(f"no lost object blocks {SCHEMAS_TOPIC} any more")
    elif error.code() == library().KafkaError.TOPIC_EXCEPTION:
        raise Refused(f"there is no loss to accept: no lost object blocks {SCHEMAS_TOPIC}")
    else:
        raise Refused(explain(cluster, error))


def _amount(plan: _Plan, gaps: Mapping[int, Gaps]) -> str:
    records = sum(distance(gaps[number], gone.start, gone.stop) for number, gone in plan.items())
    return f"up to {counted(records, 'record')} in {counted(len(plan), 'partition')}"


def _print_plan(name: str, plan: _Plan, gaps: Mapping[int, Gaps]) -> None:
    if plan:
        columns = ("partition ", "first offset ", "last offset ", "records at most ")
        rows = (
            (number, gone.start, gone.stop - 1, distance(gaps[number], gone.start, gone.stop))
            for number, gone in plan.items()
        )
        print_table(f"Records to delete from {name}", columns, rows)
    else:
        echo(f"topic {name} has no such records")


def _print_undo(cluster: Cluster, admin: Any, name: str) -> None:
    undo = shell_command("automq topic undelete", name, options=connection_options())
    try:
        deadline_ms = removed_records(cluster, admin, name).deadline_ms
    except Refused:  # the records are deleted, also if the user may not ask this
        echo(f"if the trash is on, `{undo}` brings them back")
    else:
        echo(
            f"`{undo}` brings them back until {deadline_text(deadline_ms)}"
            if deadline_ms
            else "the trash does not keep them"
        )
