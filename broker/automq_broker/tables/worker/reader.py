"""The consumer of one table, which reads committed records in batches of bounded size."""

import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from confluent_kafka import Consumer, KafkaError, KafkaException, Message, TopicPartition

from automq_broker.contract.tables import GROUP
from automq_broker.tables.errors import UnavailableError

_BATCH_RECORDS: Final = 4000
_BATCH_BYTES: Final = 4 << 20
_BATCH_S: Final = 0.25
_STEP_RECORDS: Final = 500
_STEP_S: Final = 0.05
_DEFAULTS: Final = {
    "queued.max.messages.kbytes": 8192,
    "queued.min.messages": 20_000,
    "fetch.max.bytes": 4 << 20,
    "fetch.queue.backoff.ms": 20,  # with the default of 1 s, a full queue of this size would limit the throughput
    "topic.metadata.refresh.interval.ms": 10_000,  # finds the successor of a leader that has gone silent
}
_REQUIRED: Final = {
    "group.id": GROUP,  # librdkafka needs one, but this consumer neither joins it nor commits
    "enable.auto.commit": False,
    "enable.auto.offset.store": False,
    "isolation.level": "read_committed",
    "auto.offset.reset": "error",
    "enable.partition.eof": True,
    "allow.auto.create.topics": False,
}


@dataclass(frozen=True, slots=True)
class Batch:
    """Records in offset order per partition, and what else the consumer reported with them."""

    records: Sequence[Any] = ()
    ends: Mapping[int, int] = field(default_factory=dict)
    """The last stable offsets that were reached. They pass transaction markers, aborted records and compaction gaps."""

    error: str = ""
    """If set, the reader cannot continue after these records."""


def next_offsets(records: Sequence[Any]) -> dict[int, int]:
    """Return the offset after the last record of each partition."""
    last = {each.partition(): each for each in records}
    return {partition: each.offset() + 1 for partition, each in last.items()}


class Reader:
    """Reads a topic from given offsets. librdkafka follows leader changes by itself."""

    def __init__(self, config: Mapping[str, Any], topic: str, offsets: Mapping[int, int]) -> None:
        try:
            self._consumer = Consumer({**_DEFAULTS, **config, **_REQUIRED})
            self._consumer.assign([TopicPartition(topic, number, offset) for number, offset in offsets.items()])
        except KafkaException as error:
            raise UnavailableError(f"cannot create a consumer: {error.args[0].str()}") from error

    def read(self) -> Batch:
        """Return the next batch, which is empty if nothing arrived within a quarter of a second."""
        deadline = time.monotonic() + _BATCH_S
        messages = self._consumer.consume(1, _BATCH_S)
        size = sum(map(len, messages))
        while messages and len(messages) < _BATCH_RECORDS and size < _BATCH_BYTES and time.monotonic() < deadline:
            more = self._consumer.consume(_STEP_RECORDS, _STEP_S)
            size += sum(map(len, more))
            messages += more
        if not any(map(Message.error, messages)):
            return Batch(messages)
        records, ends = [], {}
        for each in messages:
            if (error := each.error()) is None:
                records.append(each)
            elif error.code() == KafkaError._PARTITION_EOF:
                ends[each.partition()] = each.offset()
            else:  # librdkafka may skip a batch that it cannot read, so nothing after an error counts
                return Batch(records, ends, f"cannot read partition {each.partition()}: {error.str()}")
        return Batch(records, ends)

    def close(self) -> None:
        """Close the connections and free the queued records."""
        self._consumer.close()
