"""`automq consume`: print the records of a topic to standard output."""

import base64
import json
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import closing, nullcontext
from functools import partial
from typing import Any

import click

from automq_broker.commands.common.kafka_client import Cluster, cluster_options, explain, library, translating_errors
from automq_broker.commands.common.output import printable_json, time_text
from automq_broker.commands.common.partitions import offsets_at, partitions_of
from automq_broker.commands.consume.group_member import MEMBER_SETTINGS, Membership, deferred_stop_signals
from automq_broker.commands.consume.topic_recreation import TopicWatch
from automq_broker.contract.terminal import printable
from automq_broker.kernel.errors import Refused

_POLL_S = 0.2
_QUIET_MIN_S = 0.1
"""Minimum idle timeout. A shorter one could expire between two records that are both available."""
_JOINING_S = 10.0
"""Minimum wait for a group assignment.

An empty group delays its first rebalance (3 s by default), so a shorter --timeout would never read.
"""
_PENDING_BYTES_MAX = 8192
_STILL_S = 10.0
"""Idle time before --until-end warns that it is stuck. Clients retry forever if a broker cannot read a partition."""
_HELD = "an open transaction holds back the rest: `kafka-transactions describe-producers` shows its producer"
_UNREADABLE = "the brokers' logs and `automq verify` show what cannot be read"
_NOT_JOINED = (
    "--timeout expired before the group assigned its partitions, so there may be unread records: a killed "
    "member keeps its partitions for its session.timeout.ms, 45 s by default"
)
_COLUMNS = ("partition", "offset", "timestamp", "key", "headers")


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
    help=f"Columns to print before the value in text format, from {','.join(_COLUMNS)}.",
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
    waits for that assignment for the same time, but at least 10 s.

    Exit codes: 0 success, 1 failure, or --timeout expired before --max-messages or --until-end was reached.
    """
    if offset is not None and partition is None:
        raise click.UsageError("--offset needs --partition")
    if group and (offset is not None or partition is not None or until_end):
        raise click.UsageError(
            "--group reads from the group's offsets and cannot be combined with --offset, --partition or --until-end"
        )
    chosen = tuple((columns or "").split(",")) if columns else ()
    if unknown := [name for name in chosen if name not in _COLUMNS]:
        raise click.UsageError(f"--with {unknown[0]!r}: the valid columns are {', '.join(_COLUMNS)}")
    if sys.__stdout__ is None:  # a group would commit records that were never shown
        raise Refused("standard output is closed; use >/dev/null to discard records")
    if from_beginning:
        cluster = cluster.having(auto_offset_reset="earliest")
    reader = _Reader(cluster, topic, group, "earliest" if from_beginning else "latest")
    with deferred_stop_signals() if group else nullcontext(()) as signals, closing(reader):
        if group:
            reader.subscribe(gives_up=lambda: timeout is not None or bool(signals))
        else:
            reader.assign(partition, offset, until_end)
        line = partial(_line, output_format=output_format, columns=chosen, is_terminal=sys.stdout.isatty())
        count = reader.run(max_messages, timeout, line, signals)
    if until_end and not count and not from_beginning and offset is None:
        click.echo("no records: reading started at the end of the topic. Add --from-beginning or --offset", err=True)
    if timeout is not None and until_end and count != max_messages and (left := reader.left()):
        raise Refused(f"no records arrived for {timeout:g} s: {left}")
    if max_messages is not None and count < max_messages and timeout is not None and not until_end:
        raise Refused(f"received {count} of {max_messages} records, then none for {timeout:g} s")


class _Reader:
    """Reads a topic's records and prints them to standard output, for `automq consume`.

    `_ends` holds the offset at which to stop reading each partition.
    """

    def __init__(self, cluster: Cluster, topic: str, group: str | None, start: str) -> None:
        self._kafka = library()
        self._cluster = cluster
        self._topic = topic
        self._start = start
        self._admin = cluster.admin()
        self._partitions = partitions_of(cluster, self._admin, topic)
        self._pending: list[bytes] = []
        self._pending_bytes = 0
        self._pending_next: dict[int, int] = {}
        self._printed = 0
        self._waited_s = 0.0
        """Total time spent polling.

        Unlike the wall clock, it does not advance while the output stalls or the process is stopped.
        """
        self._ends: dict[int, int] | None = None
        self._next: dict[int, int] = {}
        self._stable_ends: dict[int, int] = {}
        # The properties file may be an application's. Reading a topic must not change the offsets of that application's
        # group.
        fixed = {**MEMBER_SETTINGS, "group_id": group} if group else {"enable_auto_commit": False}
        # Start offsets are always explicit, so a reset happens only if an offset was deleted. "latest" would then skip
        # all remaining records.
        settings = cluster.having(enable_partition_eof=True, **fixed).config(
            group_id="automq-consume", auto_offset_reset="earliest"
        )
        with translating_errors(cluster):
            self._consumer = self._kafka.Consumer(settings)
        self._member: Membership | None = None
        self._watch = TopicWatch(self._admin, topic, self._places, settings.get("isolation.level", "read_committed"))

    def subscribe(self, gives_up: Callable[[], bool]) -> None:
        """Join the group and subscribe to the topic."""
        reset = self._cluster.properties.get("auto.offset.reset", self._start)
        start = "earliest" if reset in ("earliest", "smallest", "beginning") else "latest"
        self._member = Membership(self._cluster, self._admin, self._consumer, self._topic, start)
        self._member.join(self._partitions, self._print_pending, gives_up)

    def assign(self, partition: int | None, offset: int | None, until_end: bool) -> None:
        """Assign all partitions, or one, without joining a group. Raises Refused if the partition does not exist."""
        if partition is not None and partition not in self._partitions:
            raise Refused(f"topic {self._topic} has no partition {partition}; it has {len(self._partitions)}")
        wanted = list(self._partitions) if partition is None else [partition]
        starts = offsets_at(self._cluster, self._admin, self._topic, wanted, self._start)
        if offset is not None and partition is not None:
            end = offsets_at(self._cluster, self._admin, self._topic, wanted, "latest")[partition]
            starts = {partition: min(offset, end)}
        self._next = dict(starts)
        if until_end:
            ends = offsets_at(self._cluster, self._admin, self._topic, wanted, "latest")
            self._ends = {number: end for number, end in ends.items() if starts[number] < end}
        with translating_errors(self._cluster):
            self._consumer.assign([self._kafka.TopicPartition(self._topic, each, at) for each, at in starts.items()])

    def run(self, max_messages: int | None, timeout_s: float | None, line: Any, signals: Sequence[int]) -> int:
        """Print records until a limit is reached or `signals` is not empty. Return the number of records printed."""
        try:
            self._print(max_messages, timeout_s, line, signals)
        finally:
            self._print_pending()
        if self._member is not None:
            self._member.commit()
        if self._ends is not None and self._printed:
            self._watch.refuse_a_mixture()
        return self._printed

    def left(self) -> str:
        """Describe the partitions that were not read to their end, with their positions. Return "" if there are none."""
        by_cause: dict[str, list[str]] = {}
        for number, end in sorted((self._ends or {}).items()):
            cause = _HELD if self._stable_ends.get(number) == self._next[number] else _UNREADABLE
            by_cause.setdefault(cause, []).append(f"partition {number} is at offset {self._next[number]} of {end}")
        return "; ".join(f"{', '.join(places)}; {cause}" for cause, places in by_cause.items())

    def _print(self, max_messages: int | None, timeout_s: float | None, line: Any, signals: Sequence[int]) -> None:
        quiet_since = self._waited_s
        has_warned = False
        while not signals and (self._ends is None or self._ends):
            self._watch.check(self._waited_s)
            was_joining = self._is_joining()
            message = self._poll()
            if was_joining and not self._is_joining():
                quiet_since = self._waited_s
            if message is not None and message.error() is None:
                if self._is_wanted(message):
                    quiet_since = self._waited_s
                    self._add(message, line(message) + b"\n")
                self._note_end(message.partition(), message.offset() + 1)
            elif message is not None:
                self._judge(message)
            elif self._ends and self._watch.is_deleted:  # checked last: records already fetched may reach the end
                raise Refused(f"topic {self._topic} was deleted before it was read to its end")
            else:
                self._print_pending()
            if self._ends and not has_warned and self._waited_s - quiet_since >= _STILL_S:
                has_warned = True
                click.echo(f"no records arrived for {_STILL_S:g} s: {self.left()}", err=True)
            if self._printed == max_messages or self._times_out(self._waited_s - quiet_since, timeout_s):
                return

    def _is_joining(self) -> bool:
        return self._member is not None and not self._member.has_joined

    def _times_out(self, quiet_s: float, timeout_s: float | None) -> bool:
        """Whether the idle timeout has expired. Prints a warning if the member has no assignment yet."""
        if timeout_s is None or quiet_s < max(timeout_s, _JOINING_S if self._is_joining() else _QUIET_MIN_S):
            return False
        if self._is_joining():
            click.echo(_NOT_JOINED, err=True)
        return True

    def _poll(self) -> Any:
        began = time.monotonic()
        message = self._consumer.poll(_POLL_S)
        self._waited_s += min(time.monotonic() - began, _POLL_S)
        return message

    def _add(self, message: Any, line: bytes) -> None:
        self._pending.append(line)
        self._pending_bytes += len(line)
        self._pending_next[message.partition()] = message.offset() + 1
        self._printed += 1
        if self._pending_bytes >= _PENDING_BYTES_MAX:
            self._print_pending()

    def _print_pending(self) -> None:
        """ORDER: write the records, then store their offsets. Offsets of records that were not written are never stored."""
        lines, next_offsets = self._pending, self._pending_next
        self._pending, self._pending_bytes, self._pending_next = [], 0, {}
        sys.stdout.buffer.write(b"".join(lines))
        sys.stdout.buffer.flush()
        if self._member is not None:
            self._member.note(next_offsets)

    def close(self) -> None:
        """Leave the group, if there is one."""
        if self._member is None:
            self._consumer.close()
        else:
            self._member.leave()

    def _places(self) -> dict[int, int | None]:
        return {each.partition: self._next.get(each.partition) for each in self._consumer.assignment()}

    def _is_wanted(self, message: Any) -> bool:
        return self._ends is None or message.offset() < self._ends.get(message.partition(), -1)

    def _note_end(self, partition: int, next_offset: int) -> None:
        self._watch.heard(partition)
        self._next[partition] = next_offset
        if self._ends is not None and next_offset >= self._ends.get(partition, next_offset):
            self._ends.pop(partition, None)

    def _judge(self, message: Any) -> None:
        error = message.error()
        if error.code() == self._kafka.KafkaError._PARTITION_EOF:
            # Store the end offset. Otherwise, after a topic was recreated, the group keeps an offset beyond the end
            # until a record arrives.
            self._pending_next[message.partition()] = message.offset()
            self._print_pending()
            # With read_committed, librdkafka's default, EOF comes at the last stable offset.
            self._stable_ends[message.partition()] = message.offset()
            self._note_end(message.partition(), message.offset())
        elif error.code() == self._kafka.KafkaError.GROUP_AUTHORIZATION_FAILED and self._member is None:
            return  # librdkafka looks for a coordinator even without a group
        elif not error.retriable():
            raise Refused(explain(self._cluster, error))


def _line(message: Any, output_format: str, columns: tuple[str, ...], is_terminal: bool) -> bytes:
    """Format a record. A terminal gets control characters escaped, and any other output gets the record's exact bytes."""
    kind, timestamp_ms = message.timestamp()
    headers = message.headers() or []
    if output_format == "json":
        row = {
            "topic": message.topic(),
            "partition": message.partition(),
            "offset": message.offset(),
            "timestamp": timestamp_ms,
            "timestamp_type": {1: "CreateTime", 2: "LogAppendTime"}.get(kind),
            **_json("key", message.key()),
            **_json("value", message.value()),
            "headers": [{"name": name, **_json("value", value)} for name, value in headers],
        }
        document = json.dumps(row, ensure_ascii=False)
        return (printable_json(document) if is_terminal else document).encode()
    cells = {
        "partition": b"%d" % message.partition(),
        "offset": b"%d" % message.offset(),
        "timestamp": time_text(timestamp_ms).encode(),
        "key": message.key() or b"",
        "headers": b",".join(name.encode() + b"=" + (value or b"") for name, value in headers),
    }
    chosen = [*(cells[name] for name in columns), message.value() or b""]
    return b"\t".join(map(_for_terminal, chosen) if is_terminal else chosen)


def _json(name: str, data: bytes | None) -> dict[str, str | None]:
    """Return a JSON field with the data as text if it is UTF-8, or else as base64 under `NAME_base64`."""
    if data is None:
        return {name: None}
    try:
        return {name: data.decode()}
    except UnicodeDecodeError:
        return {f"{name}_base64": base64.b64encode(data).decode()}


def _for_terminal(data: bytes) -> bytes:
    return printable(data.decode("utf-8", "backslashreplace")).encode()
