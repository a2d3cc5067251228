"""`automq produce`: send the lines of a file or of standard input as records."""

import codecs
import signal
import sys
import time
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager, suppress
from difflib import get_close_matches
from pathlib import Path
from typing import IO, Any

import click

from automq_broker.commands.common.kafka_client import (
    PARTITIONS_MAX,
    TIMEOUT_S,
    Cluster,
    cluster_options,
    explain,
    is_given,
    library,
    pairs,
    translating_errors,
)
from automq_broker.commands.common.output import Bar, echo, print_json, progress, size_text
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
    key_separator: str | None,
    partition: int | None,
    headers: tuple[str, ...],
    acks: str,
    compression: str,
    as_json: bool,
) -> None:
    """Send each input line to a topic as a record.

    Records are sent in order. A summary with the rate is printed on standard error, and so is a notice if the broker
    creates the topic.

    Exit codes: 0 all records were acknowledged, 1 at least one was not (the summary says how many were).
    """
    wanted = pairs(headers, "--header")
    if key_separator == "":
        raise click.UsageError("--key-separator must not be empty")
    if path is None and sys.__stdin__ is None:
        raise Refused("standard input is closed; use --file to read a file")
    if is_given("acks"):
        cluster = cluster.having(acks=acks)
    if is_given("compression"):
        cluster = cluster.having(compression_type=compression)
    sender = _Sender(cluster, topic, partition, wanted, acks, compression)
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
    if sender.failure is not None:
        failed = "1 record was" if sender.failed == 1 else f"{sender.failed} records were"
        raise Refused(f"{failed} not acknowledged: {sender.failure}")


def _send_lines(sender: "_Sender", path: Path | None, separator: bytes | None, topic: str) -> None:
    with _opened(path) as (lines, size), progress(f"sending to {topic}") as bar:
        bar.total(size)
        refused: Refused | None = None
        try:
            sender.send(lines, separator, bar)
        except Refused as error:
            refused = error
        except OSError:
            sender.finish()
            raise
        sender.finish()
        if refused is not None:
            sent = "1 record before it is" if sender.records == 1 else f"{sender.records} records before it are"
            raise Refused(f"{refused}; {sent} in the topic") if sender.records else refused


def _summarize(sender: "_Sender", *, as_json: bool) -> None:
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


class _CtrlC:
    """Defers Ctrl-C while the producer's delivery callbacks run in `automq produce`.

    Raised there, it would lose their count and become a SystemError in the client library.
    """

    def __init__(self) -> None:
        self._is_held = False
        self._has_come = False

    @contextmanager
    def handled(self) -> Iterator[None]:
        """Install the SIGINT handler, unless Ctrl-C is ignored, as it is in a script's background job."""
        before = signal.getsignal(signal.SIGINT)
        if before is signal.default_int_handler:
            signal.signal(signal.SIGINT, self._handle)
        try:
            yield
        finally:
            signal.signal(signal.SIGINT, before)

    def after(self, serve: Callable[[float], int], timeout_s: float) -> int:
        """Return `serve(timeout_s)`. If Ctrl-C arrives in the meantime, raise KeyboardInterrupt after the call returns."""
        self._is_held, self._has_come = True, False
        try:
            result = serve(timeout_s)
        finally:
            self._is_held = False
        if self._has_come:
            raise KeyboardInterrupt
        return result

    def _handle(self, _number: int, _frame: object) -> None:
        if not self._is_held:
            raise KeyboardInterrupt
        self._has_come = True


class _Sender:
    """Produces lines as records and counts acknowledgements and failures."""

    def __init__(
        self,
        cluster: Cluster,
        topic: str,
        partition: int | None,
        headers: dict[str, str],
        acks: str,
        compression: str,
    ) -> None:
        producer = library().Producer
        more = {"acks": acks, "compression_type": compression, "linger_ms": 5, "enable_idempotence": acks == "all"}
        more["partitioner"] = (
            "murmur2_random"  # Java's choice; librdkafka's own hash would split a key over two partitions
        )
        admin = cluster.admin()
        with translating_errors(cluster):
            self.creation_notice = _creation_notice(topic, admin.list_topics(timeout=TIMEOUT_S).topics)
            self._producer = producer(cluster.config(**more))
        self._cluster = cluster
        self._topic = topic
        self._fixed: dict[str, Any] = {"headers": list(headers.items())} if headers else {}
        if partition is not None:
            self._fixed["partition"] = partition
        self._started = time.monotonic()
        self._ended = self._started
        self.records = self.bytes = self.failed = 0
        self.failure: str | None = None
        self.ctrl_c = _CtrlC()

    def send(self, lines: IO[bytes], separator: bytes | None, bar: Bar) -> None:
        """Send all lines, or stop at the first failure."""
        for number, line in enumerate(lines, 1):
            self._serve(self._producer.poll, 0)  # a record may have failed while the input paused
            if self.failure is not None:
                return
            text = line.removesuffix(b"\n").removesuffix(b"\r")
            if number == 1:
                text = _without_bom(text)
            key: bytes | None = None
            if separator is not None:
                key, found, text = text.partition(separator)
                if not found:
                    raise Refused(f"line {number} has no key: it does not contain {separator.decode()!r}")
            self._send(key, text)
            bar.advance(len(line))

    def finish(self) -> None:
        """Wait for the records in flight, in short steps so that Ctrl-C is handled."""
        while self._serve(self._producer.flush, 0.2) > 0:
            continue
        self._ended = time.monotonic()

    def wind_up(self) -> None:
        """After Ctrl-C, wait for the records in flight, since they reach the topic anyway.

        A second Ctrl-C ends the wait.
        """
        with suppress(KeyboardInterrupt):
            if left := self._serve(self._producer.flush, 1.0):
                echo(f"{left} still in flight; press Ctrl-C again to stop waiting", err=True)
            self.finish()
        self.failed += len(self._producer)
        self._ended = time.monotonic()

    def summary(self) -> dict[str, Any]:
        """Return the counts and rates of the acknowledged records."""
        seconds = max(self._ended - self._started, 1e-6)
        return {
            "topic": self._topic,
            "records": self.records,
            "bytes": self.bytes,
            "failed": self.failed,
            "seconds": seconds,
            "records_per_s": self.records / seconds,
            "bytes_per_s": self.bytes / seconds,
        }

    def _serve(self, serve: Callable[[float], int], timeout_s: float) -> int:
        """Call the producer's `poll` or `flush`, and record a fatal error, such as a denied producer id, as the failure."""
        try:
            return self.ctrl_c.after(serve, timeout_s)
        except library().KafkaException as error:
            self.failure = self.failure or explain(self._cluster, error.args[0])
            return len(self._producer)

    def _explain(self, error: Any, key: bytes | None, size: int) -> str:
        reason = explain(self._cluster, error)
        if error.code() == library().KafkaError.MSG_SIZE_TOO_LARGE:
            return f"{reason}; the batch with a record of {size} bytes exceeds the topic's max.message.bytes"
        if key is None and error.code() == library().KafkaError.INVALID_RECORD:
            return f"{reason}; a compacted topic takes only records with a key: see --key-separator"
        return reason

    def _send(self, key: bytes | None, value: bytes) -> None:
        size = len(value) + len(key or b"")

        def delivered(error: Any, _message: Any) -> None:
            if error is None:
                self.records += 1
                self.bytes += size
            else:
                self.failed += 1
                self.failure = self.failure or self._explain(error, key, size)

        while True:
            try:
                with translating_errors(self._cluster):
                    self._producer.produce(self._topic, value, key, on_delivery=delivered, **self._fixed)
            except BufferError:
                self._serve(self._producer.poll, 0.1)
                if self.failure is not None:
                    return
            except Refused as refused:
                if not _is_too_large(refused.__cause__):
                    raise
                # The client library reports a broker error for a record that it rejects itself.
                raise Refused(
                    f"a record of {size} bytes exceeds the client's limit (MSG_SIZE_TOO_LARGE): raise "
                    "message.max.bytes in the --command-config file, and the topic's max.message.bytes"
                ) from refused
            else:
                return


def _creation_notice(topic: str, existing: Collection[str]) -> str | None:
    """Return what to print if a record is acknowledged, or None if the topic exists already."""
    if topic in existing:
        return None
    similar = get_close_matches(topic, existing, n=1, cutoff=0.8)
    question = f". Did you mean {similar[0]!r}?" if similar else ""
    return f"topic {topic!r} did not exist, and was created with the broker's defaults{question}"


def _is_too_large(error: BaseException | None) -> bool:
    kafka = library()
    return isinstance(error, kafka.KafkaException) and error.args[0].code() == kafka.KafkaError.MSG_SIZE_TOO_LARGE


def _without_bom(line: bytes) -> bytes:
    """Remove the UTF-8 byte order mark that Windows tools write. It would become part of the first key or value."""
    if line.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):
        raise Refused("the input is UTF-16, as PowerShell's > writes it; `iconv -f UTF-16 -t UTF-8` converts it")
    return line.removeprefix(codecs.BOM_UTF8)


@contextmanager
def _opened(path: Path | None) -> Iterator[tuple[IO[bytes], int | None]]:
    """Yield the input stream, and its size in bytes if that is known."""
    if path is None:
        yield sys.stdin.buffer, None
        return
    try:
        file = path.open("rb")
    except OSError as error:
        raise Refused(f"{path}: {error.strerror}") from error
    with file:
        yield file, path.stat().st_size
