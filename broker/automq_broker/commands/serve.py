"""`automq serve`: run a broker until it receives a stop signal."""

import click

from automq_broker.adapters.process.logging_setup import set_up_logging
from automq_broker.commands.common.settings_options import settings_options_for_new_data
from automq_broker.settings import Settings


@click.command(
    epilog="""\b
Examples:
  automq serve                                   a broker on 127.0.0.1:9092, data in ./data
  automq serve --port 9192 --data /var/lib/q1    a second broker on the same machine
  automq serve --bucket 's3://my-bucket?region=eu-west-1'
  automq serve --config server.properties --set num.partitions=4
"""
)
@click.option("--port", type=click.IntRange(0, 65535), help="Kafka port on 127.0.0.1 [listeners].")
@click.option("--admin-port", type=click.IntRange(0, 65535), help="Admin port on 127.0.0.1 [admin.listener].")
@click.option("--accept-wal-loss", is_flag=True, help="Start even if the broker's registered WAL is lost.")
@settings_options_for_new_data
def command(settings: Settings) -> None:
    """Run a broker.

    Options override AUTOMQ_... environment variables, which override the properties file. `automq config` shows the
    result. Ctrl-C stops the broker gracefully, and a second Ctrl-C stops it immediately.

    Exit codes: 0 stopped with all records in the bucket; 1 failed, or stopped before startup or the final upload had
    finished; 130 stopped by a second signal. After any code other than 0, keep the write-ahead log.
    """
    # Imported here so that other commands do not load the broker.
    from automq_broker.adapters.process.event_loop import raise_gc_thresholds  # noqa: PLC0415

    raise_gc_thresholds()  # COST: must run before most imports
    from automq_broker.assembly.validation import check_storage, refuse_up_directory  # noqa: PLC0415

    check_storage(settings)
    refuse_up_directory(settings)
    from automq_broker.assembly.run import run  # noqa: PLC0415

    set_up_logging(level=settings.node.log_level, form=settings.node.log_format)
    raise SystemExit(run(settings) or 0)
