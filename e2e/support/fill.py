"""Fills one broker's WAL with incompressible records, and checks later that each is there once.

    python -m e2e.support.fill write BOOTSTRAP FIRST COUNT BROKER
    python -m e2e.support.fill check BOOTSTRAP COUNT

The key of each record is its number. The exit code is 1 if a record is not acknowledged, or not there exactly once.
"""

import secrets
import sys
import time
from collections import Counter

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Message, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewPartitions, NewTopic

TOPIC = "fill"
_PARTITIONS = 12
_ADDED = 4
RECORD_BYTES = 16 << 10
_BYTES_PER_SECOND = 10 << 20
"""A broker uploads at once what arrives faster than 64 MiB in 5 s, so a faster producer would leave little in the WAL."""
_BURST = 16
"""The records that are sent together. A late burst is not made up for."""


def write(bootstrap: str, numbers: range, broker: int) -> str:
    """Write these records to the partitions that the broker leads. Return what went wrong, or ''."""
    partitions = _partitions(AdminClient({"bootstrap.servers": bootstrap}), broker)
    record = secrets.token_bytes(RECORD_BYTES)
    failures: list[KafkaError] = []
    producer = Producer({"bootstrap.servers": bootstrap, "enable.idempotence": True})

    def delivered(error: KafkaError | None, _: Message) -> None:
        if error is not None:
            failures.append(error)

    for first in numbers[::_BURST]:
        due = time.monotonic() + _BURST * RECORD_BYTES / _BYTES_PER_SECOND
        partition = partitions[first // _BURST % len(partitions)]
        for number in range(first, min(first + _BURST, numbers.stop)):
            producer.produce(TOPIC, record, str(number), partition=partition, on_delivery=delivered)
        producer.poll(0)
        while len(producer) > 4 * _BURST:
            producer.poll(0.01)
        time.sleep(max(0.0, due - time.monotonic()))
    left = producer.flush(120)
    return f"{left} records without an answer, {len(failures)} failed: {failures[:1]}" if left or failures else ""


def check(bootstrap: str, count: int) -> str:
    """Read the whole topic, and ignore records without a key. Return what is lost or duplicated, or ''."""
    consumer = Consumer({"bootstrap.servers": bootstrap, "group.id": TOPIC, "enable.partition.eof": True})
    partitions = leaders(AdminClient({"bootstrap.servers": bootstrap}))
    consumer.assign([TopicPartition(TOPIC, each, OFFSET_BEGINNING) for each in partitions])
    found: Counter[int] = Counter()
    ended: set[int | None] = set()
    while len(ended) < len(partitions):
        for message in consumer.consume(500, 0.2):
            if (error := message.error()) is not None and error.code() == KafkaError._PARTITION_EOF:
                ended.add(message.partition())
            elif error is None and (key := message.key()) and len(message) == RECORD_BYTES:
                found[int(key)] += 1
    expected = Counter(range(count))
    return "" if found == expected else f"{(expected - found).total()} lost, {(found - expected).total()} duplicated"


def leaders(admin: AdminClient) -> dict[int, int]:
    """Return the leader of each partition of the topic, or -1."""
    return {one.id: one.leader for one in admin.list_topics(TOPIC, 30).topics[TOPIC].partitions.values()}


def _partitions(admin: AdminClient, broker: int) -> list[int]:
    """Return the partitions that the broker leads. Create the topic if it is new, and add some if the broker has none."""
    if TOPIC not in admin.list_topics(timeout=30).topics:
        admin.create_topics([NewTopic(TOPIC, _PARTITIONS, 1)])[TOPIC].result(30)
    found = _settled_leaders(admin, _PARTITIONS)
    if broker not in found.values():
        count = len(found) + _ADDED
        admin.create_partitions([NewPartitions(TOPIC, count, [[broker]] * _ADDED)])[TOPIC].result(30)
        found = _settled_leaders(admin, count)
    return [partition for partition, leader in found.items() if leader == broker]


def _settled_leaders(admin: AdminClient, at_least: int) -> dict[int, int]:
    while len(found := leaders(admin)) < at_least or -1 in found.values():
        time.sleep(0.2)
    return found


def main() -> str:
    """Command line."""
    action, bootstrap, *more = sys.argv[1:]
    if action == "check":
        return check(bootstrap, int(more[0]))
    first, count, broker = map(int, more)
    return write(bootstrap, range(first, first + count), broker)


if __name__ == "__main__":
    sys.exit(main() or 0)
