"""`automq produce`: send the lines of a file or of standard input as records."""

import sys
from pathlib import Path

import click

from automq_broker.commands.common.kafka_client import (
    PARTITIONS_MAX,
    Cluster,
    cluster_options,
    is_given,
    pairs,
)
from automq_broker.commands.common.output import echo, print_json, progress, size_text
from automq_broker.commands.produce.lines import lines_of, opened
from automq_broker.commands.produce.sender import JsonSender, Sender
from automq_broker.kernel.errors import Refused


@click.command(
    epilog="""\b
Examples:
  echo 'hello, S3' | automq produce demo
  automq produce demo --file events.log --compression zstd
  printf 'k1:v1\\nk2:v2\\n' | automq produce demo --key-separator : --header source=shell
"""
)
@click.argument("topic")
@click.option("--file", "path", type=click.Path(path_type=Path), help="Read this file instead of standard input.")
@click.option(
    "--format",
    "input_format",
    type=click.Choice(["text", "json"]),
    default="text",
    help="json reads what `automq consume --format json` writes. The topic must exist.",
)
@click.option("--by-key", is_flag=True, help="Ignore the partitions in JSON lines.")
@click.option("--allow-expired", is_flag=True, help="Also send JSON lines that are older than the topic's retention.")
@click.option(
    "--key-separator", metavar="TEXT", help="Split each line into key and value at the first occurrence of this text."
)
@click.option(
    "--partition",
    type=click.IntRange(0, PARTITIONS_MAX),
    help="Send to this partition. Default: the one that Java clients choose for the key, or any partition without a key.",
)
@click.option(
    "--header", "headers", multiple=True, metavar="KEY=VALUE", help="Add this header to every record. Can be repeated."
)
@click.option("--acks", type=click.Choice(["all", "1", "0"]), default="all", show_default=True)
@click.option(
    "--compression", type=click.Choice(["none", "gzip", "snappy", "lz4", "zstd"]), default="none", show_default=True
)
@click.option("--json", "as_json", is_flag=True, help="Also print the summary as JSON on standard output.")
@cluster_options
def command(
    cluster: Cluster,
    topic: str,
    path: Path | None,
    input_format: str,
    by_key: bool,
    allow_expired: bool,
    key_separator: str | None,
    partition: int | None,
    headers: tuple[str, ...],
    acks: str,
    compression: str,
    as_json: bool,
) -> None:
    """Send each input line to a topic as a record.

    Records are sent in order, without a line's LF or CRLF or the input's byte order mark. A summary with the rate is
    printed on standard error, and so is a notice if the broker creates the topic. Ctrl-C waits for the records in
    flight. After a second one they count as failed, but may be in the topic.

    To copy a topic, create the target, and pipe `automq consume --from-beginning --until-end --format json` into
    --format json. The copy has the same keys, values, headers, timestamps and partitions, but new offsets.

    A JSON line needs only `value`, which is null for a tombstone. `headers` is a list of objects with `name` and
    `value`. Bytes that are not UTF-8 go in `key_base64` and `value_base64`. The command stops at the first bad line,
    which includes one with the timestamp 0 or with a header name that is not UTF-8. A header name is cut at a NUL byte.
    If the broker refuses a record, later lines may still be stored.

    Exit codes: 0 all records were acknowledged, 1 at least one was not (the summary says how many were).
    """
    wanted = pairs(headers, "--header")
    if key_separator == "":
        raise click.UsageError("--key-separator must not be empty")
    if input_format == "json" and key_separator is not None:
        raise click.UsageError("--key-separator cannot be combined with --format json")
    if by_key and (input_format != "json" or partition is not None):
        raise click.UsageError("--by-key needs --format json, and cannot be combined with --partition")
    if path is None and sys.__stdin__ is None:
        raise Refused("standard input is closed; use --file to read a file")
    if is_given("acks"):
        cluster = cluster.having(acks=acks)
    if is_given("compression"):
        cluster = cluster.having(compression_type=compression)
    settings = (cluster, topic, partition, wanted, acks, compression)
    sender = (
        JsonSender(*settings, is_by_key=by_key, allows_expired=allow_expired)
        if input_format == "json"
        else Sender(*settings)
    )
    separator = None if key_separator is None else key_separator.encode()
    with sender.ctrl_c.handled():
        try:
            _send_lines(sender, path, separator, topic)
        except KeyboardInterrupt:
            sender.wind_up()
            _summarize(sender, as_json=as_json)
            if sender.failed:
                echo(f"{sender.failed} more not acknowledged, which may be in the topic or not", err=True)
            raise
    _summarize(sender, as_json=as_json)
    if sender.failed:
        raise Refused(sender.failure_text())


def _send_lines(sender: Sender, path: Path | None, separator: bytes | None, topic: str) -> None:
    with opened(path) as (stream, size), progress(f"sending to {topic}") as bar:
        bar.total(size)
        refused: Refused | None = None
        try:
            sender.send(lines_of(stream, bar.advance), separator)
        except Refused as error:
            refused = error
        except OSError:
            sender.finish()
            raise
        sender.finish()
        if refused is not None and sender.failed:
            raise Refused(f"{refused}; before it, {sender.failure_text()}")
        if refused is not None:
            sent = "1 record before it is" if sender.records == 1 else f"{sender.records} records before it are"
            raise Refused(f"{refused}; {sent} in the topic") if sender.records else refused


def _summarize(sender: Sender, *, as_json: bool) -> None:
    summary = sender.summary()
    if as_json:
        print_json(summary)
    sent = "1 record" if sender.records == 1 else f"{sender.records} records"
    echo(
        f"{sent}, {size_text(summary['bytes'])} in {summary['seconds']:.1f} s "
        f"({summary['records_per_s']:.0f} records/s, {size_text(summary['bytes_per_s'])}/s)",
        err=True,
    )
    if sender.records and sender.creation_notice:
        echo(sender.creation_notice, err=True)
