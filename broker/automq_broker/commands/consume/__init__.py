"""`automq consume`: print the records of a topic to standard output."""

import sys
from contextlib import closing, nullcontext
from functools import partial

import click

from automq_broker.commands.common.kafka_client import Cluster, cluster_options
from automq_broker.commands.consume.formats import COLUMNS, json_lines, text_lines
from automq_broker.commands.consume.group_member import deferred_stop_signals
from automq_broker.commands.consume.reader import Reader
from automq_broker.kernel.errors import Refused


@click.command(
    epilog="""\b
Examples:
  automq consume demo --from-beginning --until-end
  automq consume demo --partition 0 --offset 1000 --max-messages 10 --format json
  automq consume demo --group reports --with key,timestamp
"""
)
@click.argument("topic")
@click.option("--from-beginning", is_flag=True, help="Start at the earliest record. Default: read only new records.")
@click.option("--offset", type=click.IntRange(0), help="Start at this offset. Requires --partition.")
@click.option("--partition", type=click.IntRange(0), help="Read only this partition.")
@click.option("--max-messages", type=click.IntRange(1), help="Exit after this many records.")
@click.option("--until-end", is_flag=True, help="Exit at the end offsets that the topic had when the command started.")
@click.option(
    "--timeout", type=click.FloatRange(min=0), metavar="SECONDS", help="Exit if no record arrives for this long."
)
@click.option(
    "--group",
    metavar="NAME",
    help=(
        "Join this consumer group and commit the printed records. Cannot be combined with --offset, --partition "
        "or --until-end."
    ),
)
@click.option("--format", "output_format", type=click.Choice(["text", "json"]), default="text", show_default=True)
@click.option(
    "--with",
    "columns",
    metavar="LIST",
    help=f"Columns to print before the value in text format, from {','.join(COLUMNS)}.",
)
@cluster_options
def command(
    cluster: Cluster,
    topic: str,
    from_beginning: bool,
    offset: int | None,
    partition: int | None,
    max_messages: int | None,
    until_end: bool,
    timeout: float | None,
    group: str | None,
    output_format: str,
    columns: str | None,
) -> None:
    """Print the records of a topic.

    Prints one value or one JSON object per line. Runs until Ctrl-C, unless --max-messages, --until-end or --timeout
    ends it. On a terminal, control characters are escaped.

    With --group, each partition resumes where the last run ended. The last second of records is printed again only
    after kill -9 or a second Ctrl-C. --timeout then starts when the group has assigned its partitions. The command
    waits for that assignment for the same time, but at least 10 s. It commits what it has written, and a pipe buffers
    64 KiB, so use --max-messages instead of head. If the output stalls for max.poll.interval.ms, or the last commit
    fails, the command exits with an error, and the next run repeats lines.

    It reads committed records and waits for open transactions, unless --command-config sets isolation.level. If its
    next records were deleted, it continues at the oldest, unless that file sets auto.offset.reset. Only a group reads
    new partitions. If the topic is recreated, the command reports that, and may have printed records of both topics.

    Exit codes: 0 success, 1 failure, or --timeout expired before --max-messages or --until-end was reached.
    """
    if offset is not None and partition is None:
        raise click.UsageError("--offset needs --partition")
    if group and (offset is not None or partition is not None or until_end):
        raise click.UsageError(
            "--group reads from the group's offsets and cannot be combined with --offset, --partition or --until-end"
        )
    chosen = tuple((columns or "").split(",")) if columns else ()
    if unknown := [name for name in chosen if name not in COLUMNS]:
        raise click.UsageError(f"--with {unknown[0]!r}: the valid columns are {', '.join(COLUMNS)}")
    if sys.__stdout__ is None:  # a group would commit records that were never shown
        raise Refused("standard output is closed; use >/dev/null to discard records")
    if from_beginning:
        cluster = cluster.having(auto_offset_reset="earliest")
    lines = json_lines if output_format == "json" else partial(text_lines, columns=chosen)
    start = "earliest" if from_beginning else "latest"
    reader = Reader(cluster, topic, group, start, partial(lines, is_terminal=sys.stdout.isatty()))
    with deferred_stop_signals() if group else nullcontext(()) as signals, closing(reader):
        if group:
            reader.subscribe(gives_up=lambda: timeout is not None or bool(signals))
        else:
            reader.assign(partition, offset, until_end)
        count = reader.run(max_messages, timeout, signals)
    if until_end and not count and not from_beginning and offset is None:
        click.echo("no records: reading started at the end of the topic. Add --from-beginning or --offset", err=True)
    if timeout is not None and until_end and count != max_messages and (left := reader.left()):
        raise Refused(f"no records arrived for {timeout:g} s: {left}")
    if max_messages is not None and count < max_messages and timeout is not None and not until_end:
        raise Refused(f"received {count} of {max_messages} records, then none for {timeout:g} s")
