"""`automq topic undelete`: brings back the records that retention or DeleteRecords has removed."""

import time
from collections.abc import Sequence
from typing import Any, Final

import click

from automq_broker.commands.common.kafka_client import RETRY_S, Cluster, cluster_options, connection_options
from automq_broker.commands.common.output import echo, print_json, print_table
from automq_broker.commands.common.partitions import offsets_at, partitions_of
from automq_broker.commands.common.special_resources import act_on_resource, read_resource
from automq_broker.commands.common.times import TIME_HELP, past_ms
from automq_broker.commands.topic.removed import amount_text, removed_records
from automq_broker.contract.removed_resource import CLIENT_ADVICE, PREFIX, UNDELETE, RemovedRecords
from automq_broker.contract.terminal import shell_command
from automq_broker.kernel.errors import Refused

_ROWS_MAX: Final = 20
_POLL_S: Final = 0.1


@click.command(
    "undelete",
    epilog="""\b
Examples:
  automq topic undelete orders --dry-run
  automq topic undelete orders --since 2h
  automq topic undelete --all
""",
)
@click.argument("names", nargs=-1, metavar="[NAME]...")
@click.option("--all", "is_all", is_flag=True, help="Undelete in every topic that has removed records.")
@click.option("--since", metavar="TIME", type=past_ms, help=f"Only what was removed from this time on, {TIME_HELP}.")
@click.option("--dry-run", is_flag=True, help="Show what would come back.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def command(
    cluster: Cluster, names: tuple[str, ...], is_all: bool, since: int | None, dry_run: bool, as_json: bool
) -> None:
    """Bring back records that retention or a client removed.

    They get their old offsets, and no group is moved. If the topic's retention is still lower than before, the topic is
    put on hold.
    """
    from automq_broker.commands.group.missed import missed_before_undeletion, print_missed  # noqa: PLC0415 - slow
    from automq_broker.commands.topic.trash import advising_restore  # noqa: PLC0415

    if is_all == bool(names):
        raise click.UsageError("name topics, or use --all")
    admin = cluster.with_deadline().admin()
    chosen = sorted(read_resource(cluster.with_deadline(), admin, PREFIX)) if is_all else dict.fromkeys(names)
    with advising_restore(cluster, admin, names):
        plans = [removed_records(cluster.with_deadline(), admin, name, since or 0) for name in chosen]
        if not any(each.partitions for each in plans):
            raise Refused(_why_nothing(plans))
    reports, held = [], []
    try:
        for plan in plans:
            missed = missed_before_undeletion(cluster, plan) if plan.partitions else None
            if plan.partitions and not dry_run:
                act_on_resource(cluster.with_deadline(), admin, PREFIX + plan.topic, UNDELETE, str(since or 0))
                _wait_readable(cluster.with_deadline(), admin, plan)
            is_held = bool(plan.partitions and plan.former_configs)
            reports.append(
                {**plan.model_dump(mode="json"), "sets_hold": is_held, "missed": missed and missed.as_json()}
            )
            held += [plan] if is_held else []
            if not as_json:
                _print_topic(plan, dry_run=dry_run)
            if missed and not as_json:
                print_missed(missed)
    finally:  # the topics before a refusal are undeleted
        if as_json:
            print_json({"is_dry_run": dry_run, "topics": reports})
        elif reports:
            _print_next_steps(held, dry_run=dry_run)


def _why_nothing(plans: Sequence[RemovedRecords]) -> str:
    if plan := next((each for each in plans if each.former_configs or each.compacted_from_ms), None):
        return (
            f"{plan.topic} has no such removed records, but its configs have changed recently. Correct them with "
            f"`{shell_command('automq topic configs', plan.topic)} --set NAME=VALUE`"
        )
    return (
        "no removed records can be brought back: none were removed in that time, or they were purged or "
        "are past their deadline. A restore point or a backup may have them; see `automq topic import --help`. "
        "After an undeletion, `automq topic missed` lists the groups again"
    )


def _wait_readable(cluster: Cluster, admin: Any, plan: RemovedRecords) -> None:
    """Wait until the leaders have lowered their start offsets. Retention may have removed the oldest records meanwhile."""
    served = {number for number, leader in partitions_of(cluster, admin, plan.topic).items() if leader >= 0}
    ends = {each.partition: each.end_offset for each in plan.partitions if each.partition in served}
    deadline = time.monotonic() + RETRY_S / 2
    while ends and time.monotonic() < deadline:
        starts = offsets_at(cluster, admin, plan.topic, ends, "earliest")
        if ends := {number: end for number, end in ends.items() if starts[number] >= end}:
            time.sleep(_POLL_S)
    if ends:
        echo(f"warning: {len(ends)} partitions of {plan.topic} do not serve the records yet", err=True)


def _print_topic(plan: RemovedRecords, *, dry_run: bool) -> None:
    if not plan.partitions:
        echo(f"topic {plan.topic} has no removed records")
        return
    echo(f"{'would undelete' if dry_run else 'undeleted'} {amount_text(plan)} of topic {plan.topic}")
    if len(plan.partitions) <= _ROWS_MAX:
        rows = ((each.partition, each.start_offset, each.end_offset - 1) for each in plan.partitions)
        print_table("", ("partition ", "first offset ", "last offset "), rows)


def _print_next_steps(held: Sequence[RemovedRecords], *, dry_run: bool) -> None:
    echo(CLIENT_ADVICE)
    if not held:
        return
    echo(
        f"Retention is still lower than before, so it {'would be' if dry_run else 'is'} on hold. Correct it where it "
        "was changed, which may be the cluster's default or an AutoMQTopic, and release the hold:"
    )
    inherited = {f"{key}={value}" for each in held if each.is_inherited for key, value in each.former_configs.items()}
    if inherited:
        echo(f"  (the topics inherit their retention, which was {', '.join(sorted(inherited))})")
    for plan in [each for each in held if not each.is_inherited][:_ROWS_MAX]:
        former = [word for key, value in plan.former_configs.items() for word in ("--set", f"{key}={value}")]
        echo("  " + shell_command("automq topic configs", plan.topic, options=[*former, *connection_options()]))
    echo("  " + shell_command("automq topic release", *(each.topic for each in held), options=connection_options()))
