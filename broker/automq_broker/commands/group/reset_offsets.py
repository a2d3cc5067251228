"""`automq group reset-offsets`: shows and sets the offsets of a group without members. `groups.reset_plan` has the rules."""

import re
from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import Any, NamedTuple

import click

from automq_broker.commands.common.kafka_client import Cluster, cluster_options, explain
from automq_broker.commands.common.offset_gaps import all_gaps, gaps_between
from automq_broker.commands.common.output import counted, echo, print_json, print_table, time_text
from automq_broker.commands.common.partitions import offsets_at, partitions_of
from automq_broker.commands.common.retry import is_transient, with_retries
from automq_broker.commands.common.times import TIME_HELP, now_ms, past_ms
from automq_broker.commands.group import views
from automq_broker.commands.group.coordinator_client import CoordinatorClient
from automq_broker.commands.topic.time_offsets import offsets_at_time
from automq_broker.groups import reset_plan
from automq_broker.groups.reset_plan import Log, PlannedMove
from automq_broker.kernel.errors import Refused


class _Place(StrEnum):
    """The words that --to takes."""

    EARLIEST = "earliest"
    LATEST = "latest"
    AFTER_GAP = "after-gap"


class _Time(NamedTuple):
    """A time that --to was given."""

    time_ms: int


_Target = _Place | _Time | int


def _target(text: str) -> _Target:
    if text in tuple(_Place):
        return _Place(text)
    if re.fullmatch(r"[0-9]{1,19}", text):
        return int(text)
    if re.fullmatch(r"[+-][0-9]+", text):
        raise click.BadParameter(
            f"{text!r} is not an offset. Give the new offset itself; `automq group describe` shows the current ones"
        )
    return _Time(past_ms(text))


@click.command(
    "reset-offsets",
    epilog="""\b
Examples:
  automq group reset-offsets reports --topic orders --to earliest
  automq group reset-offsets reports --topic orders --partition 0 --to 1500 --execute
  automq group reset-offsets reports --topic orders --to 2026-05-01T00:00:00Z --execute
""",
)
@click.argument("name")
@click.option("--topic", required=True)
@click.option(
    "--partition", "wanted", type=click.IntRange(0), multiple=True, help="Reset only this partition. Can be repeated."
)
@click.option(
    "--to", metavar="WHERE", type=_target, help=f"earliest, latest, after-gap, an offset, or a time {TIME_HELP}."
)
@click.option("--offsets", multiple=True, metavar="PARTITION=OFFSET,...", help="Instead of --to and --partition.")
@click.option("--execute", is_flag=True, help="Apply the reset. Without this option, only the plan is shown.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@cluster_options
def command(
    cluster: Cluster,
    name: str,
    topic: str,
    wanted: tuple[int, ...],
    to: _Target | None,
    offsets: tuple[str, ...],
    execute: bool,
    as_json: bool,
) -> None:
    """Reset the offsets of a group without members.

    An offset outside the log is replaced with the log's start or end offset, but one that is more than a million beyond
    the end is refused. `--to after-gap` moves the group past the offsets that a recovery has skipped.
    """
    exact = dict(_partition_and_offset(each) for word in offsets for each in word.split(","))
    if bool(exact) == (to is not None) or (exact and wanted):
        raise click.UsageError("give either --to, or --offsets without --partition")
    cluster = cluster.with_deadline()
    admin = CoordinatorClient(cluster)
    partitions = _chosen(partitions_of(cluster, admin, topic), wanted or tuple(exact), topic)
    group = views.positions(cluster, admin, name)
    if not group.exists:
        echo(f"automq: there is no group {name!r} yet; setting offsets creates it as a consumer group", err=True)
    if group.is_share and to is _Place.AFTER_GAP:
        raise Refused(f"{name} is a share group, which passes offset gaps by itself")
    before = {each: group.offsets.get((topic, each)) for each in partitions}
    moves = _plan(cluster, admin, topic, before, exact if to is None else to)
    after = {each.partition: each.after for each in moves}
    if execute and group.is_share:
        from automq_broker.commands.group.non_consumer_groups import set_start_offsets  # noqa: PLC0415 - commands start fast

        set_start_offsets(cluster, name, topic, after)
    elif execute and after:
        _commit(cluster, admin, name, topic, after)
    time_ms = to.time_ms if isinstance(to, _Time) else None
    if as_json:
        rows = [{"topic": topic, **each._asdict()} for each in moves]
        print_json({"group": name, "is_done": execute, "time_ms": time_ms, "partitions": rows})
    elif moves:
        _print_plan(name, topic, time_ms, moves)
        echo("Done." if execute else "Nothing was changed. Add --execute to apply the reset.")
    else:
        echo(f"No offset gap of {topic} lies ahead of group {name}. Nothing was changed.")


def _plan(
    cluster: Cluster, admin: Any, topic: str, before: Mapping[int, int | None], to: _Target | Mapping[int, int]
) -> list[PlannedMove]:
    """Return the moves of the partitions in `before`. Raises Refused."""
    after: dict[int, int] = {}
    if isinstance(to, _Time):  # ORDER: before the logs are read, so that no offset is beyond their ends
        after = offsets_at_time(cluster, admin, topic, before, to.time_ms, instead="--offsets")
    logs = _logs(cluster, admin, topic, list(before), needs_all_gaps=to is _Place.AFTER_GAP)
    match to:
        case _Time():
            after = {log.partition: max(after[log.partition], log.start) for log in logs}
        case _Place.EARLIEST:
            after = {log.partition: log.start for log in logs}
        case _Place.LATEST:
            after = {log.partition: log.end for log in logs}
        case _Place.AFTER_GAP:
            ends = {log.partition: reset_plan.after_gap(log, before[log.partition]) for log in logs}
            after = {partition: end for partition, end in ends.items() if end is not None}
        case int():
            after = _nearest_offsets(logs, dict.fromkeys(before, to))
        case _:
            after = _nearest_offsets(logs, to)
    return [reset_plan.move(log, before[log.partition], after[log.partition]) for log in logs if log.partition in after]


def _logs(cluster: Cluster, admin: Any, topic: str, partitions: Sequence[int], *, needs_all_gaps: bool) -> list[Log]:
    """With `needs_all_gaps`, the logs also have the gaps that they have not reached."""
    starts = offsets_at(cluster, admin, topic, partitions, "earliest")
    ends = offsets_at(cluster, admin, topic, partitions, "latest")
    if needs_all_gaps:
        gaps = all_gaps(cluster, admin, topic)
    else:
        gaps = gaps_between(cluster, admin, topic, ((0, end) for end in ends.values()))
    return [Log(each, starts[each], ends[each], gaps[each]) for each in partitions]


def _nearest_offsets(logs: Sequence[Log], numbers: Mapping[int, int]) -> dict[int, int]:
    """Return the offsets for the user's numbers, and warn about each that differs. Raises Refused."""
    nearest = {log.partition: reset_plan.nearest_offset(log, numbers[log.partition], now_ms()) for log in logs}
    for log in logs:
        if warning := reset_plan.clamp_warning(log, numbers[log.partition]):
            echo(f"warning: {warning}", err=True)
    return nearest


def _print_plan(name: str, topic: str, time_ms: int | None, moves: Sequence[PlannedMove]) -> None:
    echo(f"Group {name}" if time_ms is None else f"Group {name}, from {time_text(time_ms)} on")
    columns = ("topic", "partition ", "before ", "after ", "skipped ", "repeated ")
    print_table("", columns, ((topic, *each) for each in moves))
    skipped = sum(each.skipped for each in moves)
    repeated = sum(each.repeated for each in moves)
    echo(f"The group skips up to {counted(skipped, 'record')}, and repeats up to {repeated}.")


def _chosen(partitions: dict[int, int], wanted: tuple[int, ...], topic: str) -> list[int]:
    for number in wanted:
        if number not in partitions:
            raise Refused(f"topic {topic} has no partition {number}; it has {len(partitions)}")
    return sorted(set(wanted) or partitions)


def _partition_and_offset(text: str) -> tuple[int, int]:
    if (found := re.fullmatch(r"([0-9]{1,9})=([0-9]{1,18})", text)) is None:
        raise click.UsageError(f"--offsets {text!r} is not PARTITION=OFFSET")
    return int(found[1]), int(found[2])


def _commit(cluster: Cluster, admin: Any, name: str, topic: str, offsets: dict[int, int]) -> None:
    from confluent_kafka import ConsumerGroupTopicPartitions, TopicPartition  # noqa: PLC0415 - an optional extra

    wanted = [TopicPartition(topic, number, offset) for number, offset in offsets.items()]

    def refused(timeout_s: float) -> list[Any]:
        (moved,) = admin.alter_consumer_group_offsets([ConsumerGroupTopicPartitions(name, wanted)]).values()
        return [place for place in moved.result(timeout_s).topic_partitions if place.error is not None]

    for place in with_retries(
        cluster, admin, refused, lambda places: not any(is_transient(each.error) for each in places)
    ):
        if place.error.name() == "UNKNOWN_MEMBER_ID":
            raise Refused(f"group {name} has members; stop them first (UNKNOWN_MEMBER_ID)")
        raise Refused(f"{topic}-{place.partition}: {explain(cluster, place.error)}")
