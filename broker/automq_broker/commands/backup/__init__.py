"""`automq backup`: copy a restore point to another bucket, prune old backups, or list them."""

from typing import Any

import click

from automq_broker.commands.cluster.options import client_options
from automq_broker.commands.common.admin_client import AdminClient
from automq_broker.commands.common.copy_options import check_point
from automq_broker.commands.common.settings_options import warn_about_bare_bucket_name


@click.command(
    epilog="""\b
Examples:
  automq backup --from s3://kafka/prod --to s3://backups/prod --keep 7
  automq backup --from s3://kafka/prod --to gs://backups/prod --point 12
  automq backup --to s3://backups/prod --list
"""
)
@click.option("--from", "source", metavar="URI", help="The cluster's bucket, which is only read.")
@click.option("--to", "target", metavar="URI", required=True, help="The target: empty, or with this cluster's backups.")
@click.option("--point", metavar="N|latest", callback=check_point, help="Copy an existing point. This needs no broker.")
@click.option("--keep", type=click.IntRange(min=1), metavar="N", help="Then delete all but the newest N backups.")
@click.option("--deep", "is_deep", is_flag=True, help="Read back all objects of earlier backups, not only a share.")
@click.option("--list", "is_list", is_flag=True, help="Only list the target's backups.")
@client_options
def command(client: AdminClient, source: str | None, target: str, is_list: bool, as_json: bool, **options: Any) -> None:
    """Copy a restore point to another bucket.

    Takes a new point, copies the objects that the target lacks, reads them back, and writes the metadata last. The
    point is then deleted from the cluster. After a failure or a kill, run the command again: it keeps what was copied.
    Each URI can have its own region, endpoint and credentialsFile. `automq restore` makes a cluster from a backup.

    Exit codes: 0 done, 1 failed, 2 wrong usage, 3 objects are damaged, 4 the backup is complete but pruning failed.
    """
    from automq_broker.commands.backup import run  # noqa: PLC0415 - commands start fast

    warn_about_bare_bucket_name(target)
    if is_list and (source or any(options.values())):
        raise click.UsageError("--list takes only --to and --json")
    if is_list:
        run.print_backups(target, as_json=as_json)
    elif source is None:
        raise click.UsageError("Missing option '--from'.")
    else:
        run.make_backup(client, source, target, as_json=as_json, **options)
