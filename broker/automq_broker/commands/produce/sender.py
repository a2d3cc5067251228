"""Sends the records of `automq produce`, and counts how many are acknowledged."""

import signal
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from difflib import get_close_matches
from functools import partial
from itertools import repeat
from typing import Any

from automq_broker.commands.common.kafka_client import (
    TIMEOUT_S,
    Cluster,
    explain,
    library,
    translating_errors,
)
from automq_broker.commands.common.output import counted, echo
from automq_broker.commands.produce.json_records import BadLine, Record, record_of
from automq_broker.commands.produce.target import Target, target_of
from automq_broker.kernel.errors import Refused

_ANY_PARTITION = -1
_WARM_UP_S = 1.0


class _CtrlC:
    """Defers Ctrl-C while records are queued, and while the producer's delivery callbacks run.

    Raised there, it would lose their count. In a callback, it would also become a SystemError in the client library.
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

    @contextmanager
    def deferred(self) -> Iterator[None]:
        """If Ctrl-C arrives inside the block, raise KeyboardInterrupt at its end."""
        self._has_come, self._is_held = False, True
        try:
            yield
        finally:
            self._is_held = False
            if self._has_come:
                raise KeyboardInterrupt

    def _handle(self, _number: int, _frame: object) -> None:
        if not self._is_held:
            raise KeyboardInterrupt
        self._has_come = True


class Sender:
    """Produces records and counts acknowledgements and failures.

    COST: the producer reports only failures, because a report costs as much as sending the record. So `records` and
    `bytes` include the records in flight, and count only acknowledged ones after `finish` or `wind_up`.
    """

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
        reports = {"delivery.report.only.error": True, "on_delivery": self._not_delivered}
        admin = cluster.admin()
        with translating_errors(cluster):
            self.creation_notice = self._check_topic(topic, admin.list_topics(timeout=TIMEOUT_S).topics)
            self._producer = producer(cluster.config(**more, **self._topic_settings(cluster, admin, topic)) | reports)
        if self.creation_notice is None:
            _warm_up(self._producer, topic)
        self._cluster = cluster
        self._topic = topic
        self._partition = _ANY_PARTITION if partition is None else partition
        self._produce = self._producer.produce
        if headers:
            self._produce = partial(self._produce, headers=list(headers.items()))
        self._started = time.monotonic()
        self._ended = self._started
        self.records = self.bytes = self.failed = 0
        self.failure: str | None = None
        self._has_unsent = False
        self.ctrl_c = _CtrlC()

    def send(self, blocks: Iterable[Sequence[bytes]], separator: bytes | None) -> None:
        """Send all lines, or stop at the first failure. Raises Refused at a line that cannot become a record."""
        for lines in blocks:
            done = 0
            self._serve(self._producer.poll, 0)  # a record may have failed while the input paused
            while self.failure is None:
                with self.ctrl_c.deferred():
                    done += self._queue(lines[done:], separator)
                if done == len(lines):
                    break
                self._serve(self._producer.poll, 0.1)
            else:
                self._has_unsent = True
                return

    def finish(self) -> None:
        """Wait for the records in flight, in short steps so that Ctrl-C is handled."""
        while self._serve(self._producer.flush, 0.2) > 0:
            continue
        if self._has_unsent and not self.failed:  # the producer failed or refused while it had no record
            self.failed = 1
        self._ended = time.monotonic()

    def wind_up(self) -> None:
        """After Ctrl-C, wait for the records in flight, since they reach the topic anyway.

        A second Ctrl-C ends the wait.
        """
        with suppress(KeyboardInterrupt):
            if left := self._serve(self._producer.flush, 1.0):
                echo(f"{left} still in flight; press Ctrl-C again to stop waiting", err=True)
            self.finish()
        self._producer.purge(blocking=False)  # reports the records in flight as failed
        unreported = self._serve(self._producer.flush, 1.0)
        self.records -= unreported
        self.failed += unreported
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

    def _check_topic(self, topic: str, existing: Mapping[str, Any]) -> str | None:
        """Return what to print if a record is acknowledged, or None if the topic exists already."""
        if topic in existing:
            return None
        return f"topic {topic!r} did not exist, and was created with the broker's defaults{_similar(topic, existing)}"

    def failure_text(self) -> str:
        """Return how many records failed, and why."""
        return (
            f"{'1 record was' if self.failed == 1 else f'{self.failed} records were'} not acknowledged: {self.failure}"
        )

    def _topic_settings(self, cluster: Cluster, admin: Any, topic: str) -> dict[str, Any]:
        """Return the producer's defaults that depend on the topic."""
        return {}

    def _serve(self, serve: Callable[[float], int], timeout_s: float) -> int:
        """Call the producer's `poll` or `flush`, and record a fatal error, such as a denied producer id, as the failure."""
        try:
            with self.ctrl_c.deferred():
                return serve(timeout_s)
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

    def _queue(self, lines: Sequence[bytes], separator: bytes | None) -> int:
        """Give lines to the producer until it takes no more, and return their number. `poll` then helps, or says why not."""
        produce, topic, partition = self._produce, self._topic, self._partition
        separator_bytes = len(separator or b"")
        records = (
            map(bytes.partition, lines, repeat(separator)) if separator else zip(repeat(None), repeat(True), lines)
        )
        queued = 0
        try:
            with translating_errors(self._cluster), suppress(BufferError):
                for key, is_split, value in records:
                    if not is_split:
                        number = self.records + self.failed + queued + 1
                        raise Refused(f"line {number} has no key: it does not contain {(separator or b'').decode()!r}")
                    produce(topic, value, key, partition)
                    queued += 1
        except Refused as refused:
            self._not_queued(refused, f"a record of {len(lines[queued]) - separator_bytes} bytes", partition)
        finally:
            self.records += queued
            self.bytes += sum(map(len, lines[:queued])) - queued * separator_bytes
        return queued

    def _not_queued(self, refused: Refused, what: str, partition: int) -> None:
        """Raise Refused for a record that the producer has not taken, unless the producer as a whole has failed."""
        codes, code = library().KafkaError, _code_of(refused.__cause__)
        if code == codes.MSG_SIZE_TOO_LARGE:  # the library's own limit, although this is a broker's error code
            raise Refused(
                f"{what} exceeds the client's limit (MSG_SIZE_TOO_LARGE): raise message.max.bytes in the "
                "--command-config file, and the topic's max.message.bytes"
            ) from refused
        if code == codes._UNKNOWN_PARTITION:
            self.failure = self.failure or f"topic {self._topic} has no partition {partition}"
        elif code != codes._FATAL:
            raise refused

    def _not_delivered(self, error: Any, message: Any) -> None:
        size = len(message) + len(message.key() or b"")
        self.records -= 1
        self.bytes -= size
        self.failed += 1
        self.failure = self.failure or self._explain(error, message.key(), size)


class JsonSender(Sender):
    """Produces a record for each line of JSON. The options --partition and --by-key override a line's partition."""

    def __init__(
        self,
        cluster: Cluster,
        topic: str,
        partition: int | None,
        headers: dict[str, str],
        acks: str,
        compression: str,
        *,
        is_by_key: bool,
        allows_expired: bool,
    ) -> None:
        self._partition_count = 0
        self._target = Target()
        self._allows_expired = allows_expired
        self._first_failed_line: int | None = None
        super().__init__(cluster, topic, partition, {}, acks, compression)
        self._keeps_partitions = partition is None and not is_by_key
        self._headers = list(headers.items())
        self._lines_done = 0

    def _check_topic(self, topic: str, existing: Mapping[str, Any]) -> None:
        """Refuse a missing topic. Auto-creation would give a copy neither the partitions nor the configs of its source."""
        if topic not in existing:
            raise Refused(
                f"no topic {topic!r}; create it first, for a copy with the partitions and configs of its source"
                f"{_similar(topic, existing)}"
            )
        self._partition_count = len(existing[topic].partitions)

    def failure_text(self) -> str:
        """Also say where the topic begins to differ from the input."""
        line = self._first_failed_line
        where = "" if line is None else f". The first is from line {line}, and later lines may be in the topic"
        return super().failure_text() + where

    def _topic_settings(self, cluster: Cluster, admin: Any, topic: str) -> dict[str, Any]:
        self._target = target_of(cluster, admin, topic)
        if not self._target.is_known:
            echo(f"You may not read the configs of {topic}, so check that its retention keeps these records.", err=True)
        if self._target.replaces_timestamps:
            echo(f"Topic {topic} replaces the records' timestamps, because it has LogAppendTime.", err=True)
        return {"message_max_bytes": self._target.message_bytes_max}

    def _line_not_delivered(self, number: int, error: Any, message: Any) -> None:
        self._first_failed_line = min(number, self._first_failed_line or number)
        self._not_delivered(error, message)

    def _queue(self, lines: Sequence[bytes], separator: bytes | None) -> int:
        """See `Sender._queue`. Blank lines are skipped."""
        first, partition = self._lines_done, self._partition
        try:
            with translating_errors(self._cluster), suppress(BufferError):
                for line in lines:
                    if line and not line.isspace():
                        (key, value, headers, _, timestamp), partition = self._parsed(line)
                        self._produce(
                            self._topic,
                            value,
                            key,
                            partition,
                            timestamp=timestamp or 0,
                            headers=headers + self._headers,
                            on_delivery=partial(self._line_not_delivered, self._lines_done + 1),
                        )
                        self.records += 1
                        self.bytes += len(key or b"") + len(value or b"")
                    self._lines_done += 1
        except Refused as refused:
            self._not_queued(refused, f"the record of line {self._lines_done + 1}", partition)
        return self._lines_done - first

    def _parsed(self, line: bytes) -> tuple[Record, int]:
        """Return the next line's record, and the partition to send it to. Raises Refused."""
        try:
            record = record_of(line)
        except BadLine as bad:
            raise Refused(f"line {self._lines_done + 1} {bad}") from bad
        if record.key is None and self._target.needs_keys:
            raise Refused(f"line {self._lines_done + 1} has no key, which the compacted topic {self._topic} needs")
        if 0 < (record.timestamp or 0) < self._target.expired_before_ms and not self._allows_expired:
            raise Refused(
                f"line {self._lines_done + 1} is older than the retention.ms of topic {self._topic}, so it would soon be "
                "deleted: give the topic the retention and cleanup.policy of its source, or add --allow-expired"
            )
        if record.partition is None or not self._keeps_partitions:
            return record, self._partition
        if record.partition >= self._partition_count:
            raise Refused(
                f"line {self._lines_done + 1} is for partition {record.partition}, but topic {self._topic} has "
                f"{counted(self._partition_count, 'partition')}: add partitions, or use --by-key"
            )
        return record, record.partition


def _warm_up(producer: Any, topic: str) -> None:
    """Connect before the first record, which would otherwise often wait up to a second for one of librdkafka's timers.

    The first request goes to a bootstrap server, and the second to the broker that then assigns the producer id.
    """
    with suppress(library().KafkaException):  # records wait for a broker that is down
        for _ in range(2):
            producer.list_topics(topic, _WARM_UP_S)


def _similar(topic: str, existing: Collection[str]) -> str:
    similar = get_close_matches(topic, existing, n=1, cutoff=0.8)
    return f". Did you mean {similar[0]!r}?" if similar else ""


def _code_of(error: BaseException | None) -> int | None:
    return error.args[0].code() if isinstance(error, library().KafkaException) else None
