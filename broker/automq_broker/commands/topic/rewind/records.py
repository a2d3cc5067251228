"""Reads offset ranges of a topic and appends records, for a rewind. Both keep a limited number of bytes in memory."""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import closing
from dataclasses import replace
from functools import partial
from typing import Any, Final

from automq_broker.commands.common.kafka_client import DEADLINE_S, Cluster, explain, library, translating_errors
from automq_broker.commands.common.retry import is_transient
from automq_broker.commands.topic.rewind.plan import Correction
from automq_broker.kernel.errors import Refused

_POLL_S: Final = 0.1
_TRANSACTION_S: Final = 5.0
"""How long a read waits for a transaction to end."""
_PENDING_BYTES_MAX: Final = 32 << 20
_RECORD_OVERHEAD_BYTES: Final = 1000
_BATCH_BYTES_MAX: Final = 1_000_000
_REJECTIONS: Final = ("INVALID_RECORD", "MSG_SIZE_TOO_LARGE", "RECORD_LIST_TOO_LARGE")


def read(cluster: Cluster, topic: str, spans: Mapping[int, range], dense_from: dict[int, int]) -> Iterator[Any]:
    """Yield the committed records at these offsets of each partition. Raises Refused.

    `dense_from` gets the offset of each partition from which every offset of its span had such a record.
    """
    kafka = library()
    dense_from.update({number: span.start for number, span in spans.items()})
    ends = {number: span.stop for number, span in spans.items() if span}
    if not ends:
        return
    expected, at_stable_end, quiet_since = {number: spans[number].start for number in ends}, set[int](), None
    settings = cluster.having(
        group_id="automq-rewind", enable_auto_commit=False, enable_partition_eof=True, auto_offset_reset="error",
        isolation_level="read_committed", client_rack="", fetch_wait_max_ms=100, fetch_queue_backoff_ms=10,
        fetch_max_bytes=16 << 20, queued_max_messages_kbytes=32 << 10, receive_message_max_bytes=2**31 - 1,
    )  # fmt: skip
    with translating_errors(cluster), closing(kafka.Consumer(settings.config())) as consumer:
        consumer.assign([kafka.TopicPartition(topic, number, at) for number, at in expected.items()])
        while ends:
            if (message := consumer.poll(_POLL_S)) is None or _is_ignored(cluster, error := message.error()):
                quiet_since = quiet_since or time.monotonic()
                _check_stall(topic, min(ends), time.monotonic() - quiet_since, ends.keys() <= at_stable_end)
                continue
            number, offset = message.partition(), message.offset()
            if (end := ends.get(number)) is None:
                continue
            quiet_since = None
            if offset != expected[number]:
                dense_from[number] = min(offset, end)
            if error is not None:
                at_stable_end.add(number)
            elif offset < end:
                at_stable_end.discard(number)
                yield message
                offset += 1
            expected[number] = offset
            if offset >= end:
                del ends[number]
                consumer.pause([kafka.TopicPartition(topic, number)])


def _is_ignored(cluster: Cluster, error: Any) -> bool:
    """Whether a message is neither a record nor the end of a partition. Raises Refused for a lasting error."""
    if error is None or error.name() == "_PARTITION_EOF":
        return False
    if error.name() == "GROUP_AUTHORIZATION_FAILED" or is_transient(error):  # the reader never uses its group
        return True
    raise Refused(f"the topic cannot be read: {explain(cluster, error)}")


def _check_stall(topic: str, partition: int, quiet_s: float, is_at_stable_end: bool) -> None:
    if is_at_stable_end and quiet_s > _TRANSACTION_S:
        raise Refused(
            f"a transaction is open in {topic}-{partition}, and may still change its keys. Stop its producer, and wait "
            "until the transaction ends; `automq transaction find-hanging --all` shows it"
        )
    if quiet_s > DEADLINE_S:
        raise Refused(f"no records of {topic}-{partition} arrived for {DEADLINE_S:g} s; see `automq cluster status`")


class Appender:
    """Appends corrections, and passes each that the broker rejects to `reject`. Its methods raise Refused.

    Each key gets one record, so neither their order nor a duplicate matters.
    """

    def __init__(
        self, cluster: Cluster, topic: str, batch_bytes_max: int, reject: Callable[[Correction], None]
    ) -> None:
        self._topic = topic
        self._reject = reject
        self.rejection = ""
        """The broker's reason for the last record that it rejected."""
        # The properties may be an application's, whose producer a transactional id would fence. Every client can read
        # gzip, and a large value may have fitted into the topic only because it was compressed.
        properties = {name: value for name, value in cluster.properties.items() if name != "transactional.id"}
        self._cluster = replace(cluster, properties=properties).having(
            acks="all", enable_idempotence=False, compression_type="gzip", linger_ms=50, message_max_bytes=10**9,
            batch_size=max(1, min(batch_bytes_max, _BATCH_BYTES_MAX)), message_timeout_ms=round(DEADLINE_S * 1000),
        )  # fmt: skip
        with translating_errors(cluster):
            self._batching = library().Producer(self._cluster.config())
        self._single: Any = None

    def append(self, corrections: Iterable[Correction]) -> None:
        """Return once the broker has acknowledged or rejected every record."""
        pending, size_bytes = [], 0
        for each in corrections:
            pending.append(each)
            size_bytes += _RECORD_OVERHEAD_BYTES + len(each.key) + len(each.value or b"")
            size_bytes += sum(len(name) + len(value or b"") for name, value in each.headers)
            if size_bytes >= _PENDING_BYTES_MAX:
                self._append_some(pending)
                pending, size_bytes = [], 0
        self._append_some(pending)

    def _append_some(self, corrections: list[Correction]) -> None:
        """The broker rejects a whole batch for one record, so the records of such a batch are sent again one by one."""
        if failed := self._send(self._batching, corrections):
            self._single = self._single or library().Producer(self._cluster.having(batch_num_messages=1).config())
            for each in self._send(self._single, failed):
                self._reject(each)

    def _send(self, producer: Any, corrections: list[Correction]) -> list[Correction]:
        """Return the records that were rejected."""
        failures: list[tuple[Correction, Any]] = []

        def note(correction: Correction, error: Any, _: Any) -> None:
            if error is not None:
                failures.append((correction, error))

        with translating_errors(self._cluster):
            for each in corrections:
                producer.produce(
                    self._topic, each.value, each.key, each.partition, partial(note, each), headers=each.headers
                )
            while producer.flush(_POLL_S):  # in steps, so that Ctrl-C works
                pass
        for _, error in failures:
            if error.name() not in _REJECTIONS:
                raise Refused(f"not all records were appended: {explain(self._cluster, error)}")
            self.rejection = explain(self._cluster, error)
        return [correction for correction, _ in failures]
