"""`automq restore`: create a new cluster from a restore point or a backup."""

from collections.abc import Iterable
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from automq_broker.adapters.process.allocator import keep_free_memory, use_one_arena
from automq_broker.commands.common.bucket_access import bucket_at, run_offline
from automq_broker.commands.common.copy_options import check_directory, check_point, place
from automq_broker.commands.common.output import Bar, copy_progress, print_json, size_text, time_text
from automq_broker.contract.local import CLUSTER_FILE
from automq_broker.contract.offset_gaps import CONSUMER_ADVICE
from automq_broker.contract.private_files import make_private_directory
from automq_broker.contract.restore import EXIT_DAMAGED, EXIT_RESTORED_WITH_LOSS, RELEASE_COMMAND
from automq_broker.kernel.errors import Refused

if TYPE_CHECKING:
    from automq_broker.offline.damage import Loss
    from automq_broker.offline.restore.run import RestoreRequest, RestoreResult

_FREE_MEMORY_BYTES = 256 << 20
_USED_BY_SOURCE = ("backup", "data", "meta", "points", "producers", "selftest", "wal")


class Damaged(click.ClickException):
    """Raised when the point is damaged, so that another run would fail too."""

    exit_code = EXIT_DAMAGED


class RestoredWithLoss(click.ClickException):
    """Raised when the new cluster is complete, but lacks the records of damaged objects."""

    exit_code = EXIT_RESTORED_WITH_LOSS


@click.command(
    epilog="""\b
Examples:
  automq restore --from s3://backups/prod --to s3://kafka/prod-2
  automq restore --from s3://kafka/prod --point 12 --topics orders --to s3://kafka/rescue
  automq restore --from data/bucket --to restored/bucket     then run `automq up` on the directory restored
"""
)
@click.option("--from", "source", metavar="URI", required=True, help="A cluster's bucket, or a backup's. Only read.")
@click.option(
    "--to", "target", metavar="URI", required=True, help="The new cluster's bucket. Its prefix must be empty."
)
@click.option("--point", metavar="N|latest", callback=check_point, help="The restore point's number. Default: latest.")
@click.option("--topics", metavar="NAMES", multiple=True, help="Restore only these topics, separated by commas.")
@click.option("--users-of-point", is_flag=True, help="Take users and ACLs from the point, also those deleted since.")
@click.option("--accept-loss", "accepts_loss", is_flag=True, help="Leave out the records of damaged objects.")
@click.option("--no-gap", is_flag=True, help="For a clone: give new records the offsets that follow the point's.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
def command(
    *,
    source: str,
    target: str,
    point: str | None,
    topics: tuple[str, ...],
    users_of_point: bool,
    accepts_loss: bool,
    no_gap: bool,
    as_json: bool,
) -> None:
    """Create a new cluster from a restore point or a backup.

    The cluster has a new id, and the point's topics, offsets and configs, and the source's newest users and ACLs. Open
    transactions are aborted, and new records skip the offsets that the source may have used. Its brokers need not run.
    Afterwards, start any brokers on the new prefix, with empty WALs. Retention, links and table workers wait for
    `automq cluster release-holds`.

    Run the same command again to resume it. If the restore is complete, that changes nothing and succeeds.

    Exit codes: 0 done, 1 failed, 2 wrong usage, 3 objects are damaged, 4 done without their records.
    """
    from automq_broker.offline.damage import summary  # noqa: PLC0415 - commands start fast
    from automq_broker.offline.restore.run import DamagedPoint, RestoreRequest  # noqa: PLC0415

    names = tuple(sorted({name.strip() for each in topics for name in each.split(",")}))
    if "" in names:
        raise click.BadParameter("a topic's name is empty", param_hint="--topics")
    if patterns := [name for name in names if set(name) & set("*?|[")]:
        raise click.BadParameter(
            f"{patterns[0]!r} is a pattern: give whole names, separated by commas", param_hint="--topics"
        )
    number = None if point in (None, "latest") else int(point)
    use_one_arena()
    keep_free_memory(_FREE_MEMORY_BYTES)
    request = RestoreRequest(
        source=place(source),
        point=number,
        topics=names,
        has_users_of_point=users_of_point,
        accepts_loss=accepts_loss,
        has_gap=not no_gap,
    )
    try:
        with copy_progress() as bar:
            result = run_offline(_restore(source, target, request, bar))
    except DamagedPoint as error:
        _print_losses(error.losses)
        raise Damaged(str(error)) from error
    if not result.is_repeat:
        _warn_about_used_data_directory(target)
    if as_json:
        print_json(_as_json(result), is_line=True)
    else:
        _print(result)
    if result.losses:
        _print_losses(result.losses)
        click.echo("Keys of compacted topics and offsets of groups may have older values, or none.", err=True)
        raise RestoredWithLoss(f"the cluster is restored without {summary(result.losses)}")


def _print_losses(losses: Iterable["Loss"]) -> None:
    for each in losses:
        click.echo(f"Lost: {each}", err=True)


async def _restore(source: str, target: str, request: "RestoreRequest", bar: Bar) -> "RestoreResult":
    import time  # noqa: PLC0415 - commands start fast
    from random import Random  # noqa: PLC0415

    from automq_broker.adapters.bucket.uri import DirectoryLocation, parse_bucket_uri  # noqa: PLC0415
    from automq_broker.offline.restore.run import finished, restore  # noqa: PLC0415

    location = parse_bucket_uri(target)
    if f"{place(target)}/".startswith(tuple(f"{request.source}/{name}/" for name in _USED_BY_SOURCE)):
        raise Refused("the new prefix lies among the source's own objects: choose another one")
    if not isinstance(location, DirectoryLocation) or location.path.is_dir():
        async with bucket_at(target) as new:  # the source of a finished restore may be gone
            if (result := await finished(new, request, Random())) is not None:
                return result
    check_directory("--from", source)
    async with bucket_at(source) as old:
        if isinstance(location, DirectoryLocation) and not location.path.exists():
            make_private_directory(location.path)
        async with bucket_at(target) as new:
            now_ms = int(time.time() * 1000)
            return await restore(old, new, request, rng=Random(), now_ms=now_ms, total=bar.total, advance=bar.advance)


def _warn_about_used_data_directory(target: str) -> None:
    """Warn if the target is the bucket of an earlier `automq up`, which remembers the old cluster id."""
    bucket = Path(place(target))
    if bucket.is_absolute() and bucket.name == "bucket" and (bucket.parent / CLUSTER_FILE).is_file():
        click.echo(
            f"Warning: `automq up` has run another cluster in {bucket.parent}, and its brokers refuse this one. Move "
            f"{bucket} into a new directory, and give that to `automq up --data`.",
            err=True,
        )


def _print(result: "RestoreResult") -> None:
    origin = result.origin
    point = f"point {origin.point} of cluster {origin.source_cluster_id}, taken {time_text(origin.point_ms)}"
    if result.is_repeat:
        click.echo(f"Cluster {origin.cluster_id} is already restored from {point}. Nothing was changed.")
        return
    click.echo(f"Restored {point}.")
    click.echo(
        f"The new cluster is {origin.cluster_id}. Topics: {result.topics}. Size: {size_text(result.size_bytes)}."
    )
    if result.gap_offsets:
        click.echo(f"New records skip at least {result.gap_offsets} offsets in each partition.")
        click.echo(CONSUMER_ADVICE)
    if result.regional_topics:
        needs = "brokers in two zones, a regional broker" if result.has_copies else "a regional broker"
        click.echo(f"Regional topics: {result.regional_topics}. They need {needs}, or automq.durability=zonal.")
    click.echo(f"Start its brokers with empty WALs. Retention, links and table workers wait for `{RELEASE_COMMAND}`.")


def _as_json(result: "RestoreResult") -> dict[str, Any]:
    return {
        "cluster_id": result.origin.cluster_id,
        "source_cluster_id": result.origin.source_cluster_id,
        "point": result.origin.point,
        "point_ms": result.origin.point_ms,
        "topics": result.topics,
        "regional_topics": result.regional_topics,
        "objects": result.objects,
        "bytes": result.size_bytes,
        "gap_offsets": result.gap_offsets,
        "is_repeat": result.is_repeat,
        "losses": [asdict(each) for each in result.losses],
    }
