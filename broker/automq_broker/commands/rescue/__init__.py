"""`automq rescue`: rebuild lost or damaged metadata from the objects that remain in the bucket."""

import sys
from collections.abc import Iterator
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import click

from automq_broker.commands.common.bucket_access import opened_bucket, refuse_running_brokers, run_offline
from automq_broker.commands.common.output import Bar, echo, print_json, print_table, progress
from automq_broker.commands.common.settings_options import settings_options
from automq_broker.commands.common.wal_location import broker_settings, brokers_of_up, with_bucket_of_up
from automq_broker.commands.rescue.wal_discovery import DiscoveredWals, discover_wals
from automq_broker.contract.offset_gaps import CONSUMER_ADVICE
from automq_broker.contract.terminal import printable
from automq_broker.kernel.errors import Refused
from automq_broker.settings import Settings

if TYPE_CHECKING:
    from automq_broker.offline.rebuild_plan import RescuePlan
    from automq_broker.offline.survey import SeenHead, Survey
    from automq_broker.ports import Bucket

_LISTED_MAX = 20


@click.command(
    epilog="""\b
Examples:
  automq rescue --data /var/lib/automq --dry-run
  automq rescue --bucket 's3://my-bucket?region=eu-central-1' --wal /var/lib/automq/wal/wal.bin
  automq rescue --config broker-1.properties --other-wal /mnt/2/wal.bin --other-wal /mnt/3/wal.bin
  automq rescue --replace-head --objects-only
"""
)
@click.option("--dry-run", is_flag=True, help="Show the plan without changing anything.")
@click.option("--replace-head", is_flag=True, help="Replace an existing head object. All brokers must be stopped.")
@click.option(
    "--objects-only", is_flag=True, help="Ignore snapshots and deltas, with their configs, users and deletions."
)
@click.option(
    "--cluster-id", metavar="ID", help="Id of the cluster, if the bucket does not identify one or holds several."
)
@click.option(
    "--other-wal",
    "others",
    metavar="URI",
    multiple=True,
    help="WAL of another broker, or a copy of it. Can be repeated.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the plan as JSON.")
@settings_options
def command(
    settings: Settings,
    *,
    dry_run: bool,
    replace_head: bool,
    objects_only: bool,
    cluster_id: str | None,
    others: tuple[str, ...],
    as_json: bool,
) -> None:
    """Rebuild lost or damaged metadata from the bucket.

    Rebuilds the metadata (meta/) and writes a new head object for it. The ranges of each stream come from the data
    objects. If two ranges overlap, the one with the higher epoch wins. Topics, configs and start offsets come from the
    newest snapshot and deltas that can still be loaded, if any. The brokers' WALs, which must not be in use, show which
    records have not been uploaded yet. The command lists everything that is lost or unknown.

    An existing head is replaced only with --replace-head, and only if no controller is renewing it.

    Exit codes: 0 rebuilt (or plan shown), 1 failed without changing anything.
    """
    settings = with_bucket_of_up(settings)
    logs = discover_wals(settings, others)
    with progress("reading indexes", is_shown=not as_json, unit_is_bytes=False) as bar:
        plan, survey = run_offline(_plan(settings, logs, cluster_id, not objects_only, bar))
    wal_note = logs.describe(plan.cluster_id)
    unseen = sorted((survey.brokers(plan.cluster_id) | logs.unreadable) - logs.nodes(plan.cluster_id))
    answer = {**_as_json(plan, survey), "wal": wal_note, "unseen_logs": unseen, "is_done": False}
    if not as_json:
        _print_plan(plan, survey, wal_note)
    if survey.head is not None and not replace_head and not dry_run:
        raise Refused(
            f"{survey.head}. Nothing was changed. To replace this head, stop every broker and use --replace-head"
        )
    if unseen:
        _warn_of_unseen(unseen, dry_run=dry_run)
    if not dry_run:
        with progress("watching the head", is_shown=not as_json, unit_is_bytes=False) as bar:
            head = run_offline(_carry_out(settings, plan, survey.head, bar))
        answer.update(is_done=True, commit=head.seq, epoch=head.epoch)
    if as_json:
        print_json(answer)
    elif dry_run:
        click.echo("Nothing was changed (--dry-run).")
    else:
        click.echo("The new head is in place. Check it with `automq verify --deep`, then start the brokers.")


def _warn_of_unseen(brokers: list[int], *, dry_run: bool) -> None:
    """Warn about WALs that were not read, and ask for confirmation if stdin is a terminal. Raises click.Abort.

    On startup, a broker skips WAL records of streams that the new metadata lacks or assigns to another broker.
    """
    click.echo(
        f"Warning: the WAL of broker {', '.join(map(str, brokers))} was not read, so the broker may drop "
        "records that exist only there when it starts. Pass each WAL with --other-wal, unless it is lost or "
        "was flushed by a graceful stop. If you already ran a rescue without it, repeat the rescue with "
        "--replace-head --objects-only before any broker starts.",
        err=True,
    )
    if not dry_run and sys.stdin.isatty():
        click.confirm("Continue anyway?", abort=True, err=True)


async def _plan(
    settings: Settings, logs: DiscoveredWals, cluster_id: str | None, use_metadata: bool, bar: Bar
) -> "tuple[RescuePlan, Survey]":
    import time  # noqa: PLC0415 - commands start fast
    import uuid  # noqa: PLC0415
    from random import Random  # noqa: PLC0415

    from automq_broker.kernel.ids import NodeId  # noqa: PLC0415
    from automq_broker.offline.rebuild_planner import plan_rescue  # noqa: PLC0415
    from automq_broker.offline.survey import survey  # noqa: PLC0415

    def advance(total: int) -> None:
        bar.total(total)
        bar.advance(1)

    async with opened_bucket(settings) as bucket:
        seen = await survey(
            bucket, Random(), use_metadata=use_metadata, cluster_id=cluster_id, advance=advance, of_logs=logs.clusters()
        )
    logs.check(seen.cluster_id, is_told=cluster_id is not None)
    plan = plan_rescue(
        seen,
        cluster_id=seen.cluster_id or None,
        wal_tails=logs.tails(seen.cluster_id),
        node_id=NodeId(settings.node.node_id),
        partitions_of=_internal_partitions(settings),
        new_ids=iter(uuid.uuid4, None),
        now_ms=int(time.time() * 1000),
    )
    return replace(plan, notes=(*plan.notes, *_overruled_partitions(settings, plan))), seen


def _overruled_partitions(settings: Settings, plan: "RescuePlan") -> Iterator[str]:
    """Yield a note for each internal topic whose partition count differs from an explicit setting.

    Surviving metadata overrides the setting, but it may hold the guess of an earlier, possibly interrupted, rescue.
    """
    from automq_broker.offline.rebuild_planner import PARTITIONS_SETTINGS  # noqa: PLC0415

    wanted = _partitions_by(settings)
    for topic in plan.topics if plan.older is not None else ():
        key = PARTITIONS_SETTINGS.get(topic.name, "")
        if key in settings.given.settings and len(topic.streams) != wanted[topic.name]:
            yield (
                f"{topic.name} keeps {len(topic.streams)} partitions, not {wanted[topic.name]} as {key} says; "
                "if an earlier rescue chose that number and no broker has started since, add --objects-only"
            )


def _internal_partitions(settings: Settings) -> dict[str, int]:
    """Return the partition counts of the internal topics: from this command's settings, or else from an `automq up` that
    used this bucket.
    """
    from automq_broker.offline.rebuild_planner import PARTITIONS_SETTINGS  # noqa: PLC0415

    bucket = _place_of(settings.bucket_uri)
    of_up = (broker_settings(node, settings, winning=()) for node in brokers_of_up(settings.data_dir))
    ran = next((each for each in of_up if _place_of(each.bucket_uri) == bucket), settings)
    return {
        topic: _partitions_by(settings if key in settings.given.settings else ran)[topic]
        for topic, key in PARTITIONS_SETTINGS.items()
    }


def _place_of(uri: str) -> object:
    """Return a value that is equal for bucket URIs that differ only in spelling and options."""
    from automq_broker.adapters.bucket.uri import DirectoryLocation, parse_bucket_uri  # noqa: PLC0415

    try:
        place = parse_bucket_uri(uri)
    except Refused:  # the last `automq up` may have been mistyped
        return uri
    return (
        place.path.resolve() if isinstance(place, DirectoryLocation) else (place.endpoint, place.bucket, place.prefix)
    )


def _partitions_by(settings: Settings) -> dict[str, int]:
    return {
        "__consumer_offsets": settings.groups.offsets_topic_num_partitions,
        "__transaction_state": settings.transactions.state_log_partitions,
        "__share_group_state": settings.share_groups.state_topic_partitions,
    }


async def _carry_out(settings: Settings, plan: "RescuePlan", seen: "SeenHead | None", bar: Bar) -> Any:
    import time  # noqa: PLC0415
    from random import Random  # noqa: PLC0415

    from automq_broker.offline.rebuild import carry_out, watch_head, watch_seconds  # noqa: PLC0415

    async with opened_bucket(settings) as bucket:
        await _check(bucket)
        if seen is not None:
            bar.total(watch_seconds(seen))
            await watch_head(bucket, seen, bar.advance)
        if plan.older is not None:
            await refuse_running_brokers(settings, plan.cluster_id, plan.older.nodes.values())
        head, _ = await carry_out(bucket, plan, seen, rng=Random(), now_ms=int(time.time() * 1000))
    return head


async def _check(bucket: "Bucket") -> None:
    """Run the bucket self-test, as a starting broker does.

    Writing the head needs a store that honours conditional writes.
    """
    import uuid  # noqa: PLC0415

    from automq_broker.adapters.bucket.selftest import check_bucket  # noqa: PLC0415
    from automq_broker.bucket_client.retries import retry_briefly  # noqa: PLC0415

    nonce = uuid.uuid4().hex
    await retry_briefly(lambda: check_bucket(bucket, nonce))


def _print_plan(plan: "RescuePlan", survey: "Survey", wal_note: str) -> None:
    from automq_broker.offline.rebuild import lost_ends  # noqa: PLC0415

    print_table(
        "Rescue",
        ("what", "found"),
        (
            ("cluster", plan.cluster_id),
            ("built from", plan.source),
            ("head", "none" if survey.head is None else str(survey.head)),
            ("objects", f"{len(survey.objects)} readable, {len(plan.objects)} of them needed"),
            ("write-ahead log", wal_note),
        ),
    )
    print_table(
        "Topics", ("topic", "partitions ", "records ", "id"), (_topic_cells(plan, topic) for topic in plan.topics)
    )
    _print_list("Lost records (consumers skip them)", plan.losses)
    _print_list("Left out", tuple(f"{one.subject}: {one.reason}" for one in plan.left_out))
    _print_list("Notes", plan.notes)
    if lost_ends(plan):
        echo("New records skip the offsets that were lost at the ends of partitions.", CONSUMER_ADVICE)


def _topic_cells(plan: "RescuePlan", topic: Any) -> tuple[object, ...]:
    records = sum(each.records for stream_id in topic.streams.values() for each in plan.streams[stream_id].ranges)
    name = topic.name if topic.trashed is None else f"{topic.trashed.name} (in the trash)"
    return name, len(topic.streams), records, topic.topic_id


def _print_list(title: str, lines: tuple[str, ...]) -> None:
    if lines:
        click.echo(f"{title}:")
        for line in lines[:_LISTED_MAX]:
            click.echo(f"  - {printable(line)}")
        if len(lines) > _LISTED_MAX:
            click.echo(f"  ... and {len(lines) - _LISTED_MAX} more; --json lists them all")
        click.echo()


def _as_json(plan: "RescuePlan", survey: "Survey") -> dict[str, Any]:
    return {
        "cluster_id": plan.cluster_id,
        "source": plan.source,
        "head": None if survey.head is None else str(survey.head),
        "objects": len(plan.objects),
        "topics": [
            {
                "topic": topic.name if topic.trashed is None else topic.trashed.name,
                "is_trashed": topic.trashed is not None,
                "topic_id": str(topic.topic_id),
                "partitions": [
                    {
                        "partition": index,
                        "stream": stream_id,
                        "start_offset": plan.streams[stream_id].start_offset,
                        "end_offset": plan.streams[stream_id].committed_end,
                    }
                    for index, stream_id in topic.streams.items()
                ],
            }
            for topic in plan.topics
        ],
        "losses": list(plan.losses),
        "left_out": [{"subject": one.subject, "reason": one.reason} for one in plan.left_out],
        "notes": list(plan.notes),
    }
