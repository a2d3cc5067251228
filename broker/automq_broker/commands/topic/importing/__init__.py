"""`automq topic import`: copies a topic from a restore point or a backup into the running cluster."""

from pathlib import Path
from typing import Any

import click

from automq_broker.commands.common.copy_options import check_point


@click.command(
    "import",
    epilog="""\b
Examples:
  automq topic import orders --point 12 --as orders-old
  automq topic import orders --from s3://backups/prod --bucket s3://kafka/staging
""",
)
@click.argument("name")
@click.option("--as", "new_name", metavar="NAME", help="The new topic's name, which must be free. Default: NAME.")
@click.option("--from", "source", metavar="URI", help="A backup, or another cluster's bucket. Default: --bucket.")
@click.option("--point", metavar="N|latest", callback=check_point, help="The restore point's number. Default: latest.")
@click.option("--with-removed", is_flag=True, help="Include the records that `topic undelete` could then bring back.")
@click.option("--no-gap", is_flag=True, help="Under the old name, let new records reuse offsets from after the point.")
@click.option("--set", "overrides", metavar="KEY=VALUE", multiple=True, help="Change a config of the new topic.")
@click.option("--bucket", metavar="URI", help="The running cluster's bucket, which the command writes to.")
@click.option("--admin", "urls", metavar="URL", multiple=True, help="URL of a broker's admin API. Can be repeated.")
@click.option("--token-file", type=click.Path(path_type=Path), help="File with the admin token.")
@click.option("--ca-file", type=click.Path(path_type=Path), help="CA certificates for HTTPS, in PEM format.")
@click.option(
    "--config", metavar="FILE", type=click.Path(path_type=Path), help="A broker's settings, for its bucket and token."
)
@click.option("--data", metavar="DIR", help="Data directory of `automq up`.")
@click.option("--dry-run", is_flag=True, help="Check the import, and show what it would copy.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
def command(**options: Any) -> None:
    """Copy a topic from a restore point or backup to a new one.

    The records keep their offsets, and the topic its configs, except for a table. Open transactions are aborted. No
    users, ACLs or group offsets are copied. Repeat it with the same --point to resume it.

    Exit codes: 0 done, 1 failed, 2 wrong usage, 3 objects are damaged.
    """
    from automq_broker.commands.topic.importing import run  # noqa: PLC0415 - commands start fast

    run.import_topic(run.Options(**options))
