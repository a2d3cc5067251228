"""`automq verify`: check that the objects in the bucket are consistent with the metadata."""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict
from typing import TYPE_CHECKING, Any

import click

from automq_broker.commands.common.bucket_access import opened_bucket, run_offline
from automq_broker.commands.common.output import Bar, age_text, print_json, print_table, progress, size_text
from automq_broker.commands.common.settings_options import settings_options
from automq_broker.kernel.errors import AutomqError, Bug
from automq_broker.settings import Settings

if TYPE_CHECKING:
    from automq_broker.offline.verify import VerifyReport

DISAGREES, COULD_NOT_RUN = 1, 2
_LISTED_MAX = 200


class CouldNotRun(click.ClickException):
    """Raised when `automq verify` cannot run its check of the bucket against the cluster metadata.

    It has its own exit code, so that scripts do not mistake it for a result.
    """

    exit_code = COULD_NOT_RUN


@contextmanager
def _refusals_are_no_verdict() -> Iterator[None]:
    """Convert failures, including invalid settings, to CouldNotRun. Their usual exit code 1 means "inconsistent" here."""
    try:
        yield
    except AutomqError as error:
        if isinstance(error, Bug):
            raise
        raise CouldNotRun(str(error)) from error


@click.command(
    epilog="""\b
Examples:
  automq verify
  automq verify --bucket 's3://my-bucket?region=eu-central-1' --deep
  automq verify --json | jq '.findings[] | select(.severity != "NOTE")'
"""
)
@click.option("--deep", "is_deep", is_flag=True, help="Read every byte and check the CRC of every block.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@_refusals_are_no_verdict()
@settings_options
def command(settings: Settings, is_deep: bool, as_json: bool) -> None:
    """Check that a cluster's bucket or a backup target is consistent.

    Checks that every object exists and has an intact index, and that the ranges of each stream are contiguous. In a
    backup target, it always reads every byte. The command is read-only and works while brokers run: objects that they
    may still commit or delete are not errors. Unreferenced objects are listed with their age. They only take up space,
    and the controller eventually deletes them. Records that are only in a write-ahead log are not checked, even with
    --deep.

    Exit codes: 0 consistent, 1 inconsistent, 2 the check could not run.
    """
    with progress("reading", is_shown=not as_json) as bar:
        report = run_offline(_verify(settings, is_deep, bar))
    is_deep = is_deep or report.is_backup_target
    if as_json:
        print_json(_as_json(report, is_deep))
    else:
        _print(report, is_deep)
    if not report.is_clean:
        raise SystemExit(DISAGREES)


async def _verify(settings: Settings, is_deep: bool, bar: Bar) -> "VerifyReport":
    import time  # noqa: PLC0415 - commands start fast
    from random import Random  # noqa: PLC0415

    from automq_broker.offline.verify import ProgressCallbacks, verify  # noqa: PLC0415

    async with opened_bucket(settings) as bucket:
        return await verify(
            bucket,
            Random(),
            now_ms=int(time.time() * 1000),
            is_deep=is_deep,
            watching=ProgressCallbacks(total=bar.total, advance=bar.advance),
        )


def _print(report: "VerifyReport", is_deep: bool) -> None:
    print_table(
        "Verified",
        ("what", "found"),
        (
            ("cluster", report.cluster_id or "unknown"),
            ("commit", report.commit if report.commit >= 0 else "unknown"),
            ("topics, streams", f"{report.topics}, {report.streams}"),
            ("topics in the trash", str(report.trashed_topics)),
            ("backups" if report.is_backup_target else "restore points", str(report.points)),
            ("objects", f"{report.objects}, {size_text(report.size_bytes)}"),
            ("in progress", f"{report.on_the_way}, {size_text(report.on_the_way_bytes)}"),
            (
                "read",
                "every byte of the objects"
                if is_deep
                else "sizes, indexes and checkpoints (--deep reads the data too)",
            ),
            ("not checked", "records that are only in a write-ahead log so far (see `automq wal`)"),
        ),
    )
    if report.findings:
        print_table(
            "Findings",
            ("severity", "problem", "subject", "age", "detail"),
            (
                (
                    found.severity.name,
                    found.problem.value,
                    found.subject,
                    "" if found.age_ms is None else age_text(found.age_ms),
                    found.detail,
                )
                for found in report.findings[:_LISTED_MAX]
            ),
        )
        if len(report.findings) > _LISTED_MAX:
            click.echo(f"... and {len(report.findings) - _LISTED_MAX} more; --json lists them all")
    if losses := [(backup, each) for backup, some in report.losses.items() for each in some]:
        for backup, each in losses[:_LISTED_MAX]:
            click.echo(f"In damaged objects{'' if backup is None else f' of backup {backup}'}: {each}")
        if len(losses) > _LISTED_MAX:
            click.echo(f"... and {len(losses) - _LISTED_MAX} more; --json lists them all")
    if report.is_clean and not (report.objects or report.points):
        click.echo("No records were checked, because none are in the bucket yet.")
    click.echo("Bucket and metadata agree." if report.is_clean else "Bucket and metadata DISAGREE.")


def _as_json(report: "VerifyReport", is_deep: bool) -> dict[str, Any]:
    return {
        "is_clean": report.is_clean,
        "is_deep": is_deep,
        "cluster_id": report.cluster_id,
        "commit": report.commit,
        "topics": report.topics,
        "trashed_topics": report.trashed_topics,
        "points": report.points,
        "streams": report.streams,
        "objects": report.objects,
        "bytes": report.size_bytes,
        "on_the_way": {"objects": report.on_the_way, "bytes": report.on_the_way_bytes},
        "losses": [{"backup": backup} | asdict(each) for backup, some in report.losses.items() for each in some],
        "findings": [
            {
                "severity": found.severity.name,
                "problem": found.problem.value,
                "subject": found.subject,
                "detail": found.detail,
                "age_ms": found.age_ms,
            }
            for found in report.findings
        ],
    }
