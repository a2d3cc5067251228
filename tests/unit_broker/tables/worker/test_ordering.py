"""The batches of an ordered reader never hold a record without the earlier ones of other partitions."""

import random

import pytest
from automq_broker.tables.worker import ordering
from automq_broker.tables.worker.ordering import IDLE_WAIT_S, OrderedReader
from automq_broker.tables.worker.reader import Batch
from confluent_kafka import Message


class Topic:
    """Partitions of timestamps. A read takes a few records from one partition, and prefers the lowest."""

    def __init__(self, logs, seed=0):
        self.logs, self.now, self.fetched, self._rng = logs, 0.0, 0, random.Random(seed)
        self.assign(dict.fromkeys(logs, 0))
        self.reader = OrderedReader(self, dict.fromkeys(logs, 0), lambda: self.now)

    def assign(self, offsets):
        assert offsets
        self._offsets = dict(offsets)

    def read(self):
        self.now += 0.01
        number = min(self._rng.choices(list(self._offsets), k=2))
        log, start = self.logs[number], self._offsets[number]
        end = self._offsets[number] = min(len(log), start + self._rng.randint(1, 5))
        records = [Message(partition=number, offset=at, value=b"v", timestamp=(1, log[at])) for at in range(start, end)]
        self.fetched += len(records)
        return Batch(records, {number: end} if end == len(log) else {})

    def run(self, seconds):
        until = self.now + seconds
        while self.now < until:
            yield self.reader.read()


@pytest.fixture(autouse=True)
def _room_for_20_records_per_partition(monkeypatch):
    monkeypatch.setattr(ordering, "_HELD_BYTES", 40_000)
    monkeypatch.setattr(ordering, "_PARTITION_BYTES_MIN", 10_000)


@pytest.mark.parametrize("seed", range(5))
def test_a_backlog_arrives_once_in_the_order_of_time_with_bounded_memory(seed):
    rng, logs = random.Random(seed), {0: [], 1: [], 2: [], 3: []}
    for count in range(1500):  # one partition is empty, and one begins late
        logs[rng.choice([0, 1, 1, 1, 2] if count > 700 else [0, 1])].append(count // 3)
    topic, seen, ends = Topic(logs, seed), {number: [] for number in logs}, {}
    for batch in topic.run(40):
        for each in batch.records:
            seen[each.partition()].append(each.offset())
        ends |= batch.ends
        assert all(end <= len(seen[number]) for number, end in ends.items())
        newest = max((logs[number][offsets[-1]] for number, offsets in seen.items() if offsets), default=-1)
        assert all(log[len(seen[number])] > newest for number, log in logs.items() if len(seen[number]) < len(log))
        assert topic.fetched - sum(map(len, seen.values())) <= 3 * 25
    assert seen == {number: list(range(len(log))) for number, log in logs.items()}
    assert ends == {number: len(log) for number, log in logs.items()}


def test_a_record_waits_for_an_earlier_one_that_the_producer_is_still_sending():
    topic = Topic({0: [7], 1: []})
    assert not any(batch.records or 0 in batch.ends for batch in topic.run(IDLE_WAIT_S / 2))
    topic.logs[1].append(7)
    assert [len(batch.records) for batch in topic.run(IDLE_WAIT_S) if batch.records] == [2]


def test_a_record_does_not_wait_forever_for_busy_partitions_with_older_timestamps():
    def read():
        topic.now += 0.25
        if not sent:
            sent.append(Message(partition=0, offset=0, value=b"v", timestamp=(1, 10**15)))
            return Batch(sent[:], {0: 1})
        sent.append(Message(partition=1, offset=len(sent) - 1, value=b"v", timestamp=(1, len(sent))))
        return Batch(sent[-1:], {1: len(sent) - 2})  # the end was reached just before this record

    topic, sent = Topic({0: [], 1: []}), []
    topic.read = read
    assert 0 in {each.partition() for batch in topic.run(2 * IDLE_WAIT_S) for each in batch.records}


@pytest.mark.parametrize(
    "timestamp", [lambda _: 5, lambda _: -1, lambda at: 1000 - at], ids=["equal", "none", "falling"]
)
def test_timestamps_without_an_order_neither_stop_the_reader_nor_fill_its_memory(timestamp):
    topic, count = Topic({number: list(map(timestamp, range(500))) for number in range(2)}), 0
    for batch in topic.run(20):
        count += len(batch.records)
        assert topic.fetched - count <= 2 * 85
    assert count == 1000
