"""Two mistakes are undone in either order. The commands reach the right state, or print the step that does."""

import shlex
import time
from itertools import permutations

import pytest
from automq_broker.commands.common.output import time_text
from commands.world import Shell, automq, started
from confluent_kafka import Consumer, ConsumerGroupTopicPartitions, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic
from fakes.processes.child_process import wait_until

KEYS = [b"%d" % number for number in range(10)]
COMMITTED = 2
GOOD_MS, BAD_MS = 1_700_000_000_000, 1_700_000_200_000
MISTAKES = ("bad_values", "reset", "group_deletion", "record_deletion", "topic_deletion", "new_topic")
"""In the order in which they are made."""
PAIRS = [pair for pair in permutations(MISTAKES, 2) if set(pair) != {"topic_deletion", "new_topic"}]
FIRST_STEP = {
    "record_deletion": "automq topic undelete",
    "topic_deletion": "restore",
    "new_topic": "restore",
}
"""What an undo must advise if it cannot succeed before the undo of this mistake."""


@pytest.fixture(scope="module")
def broker(tmp_path_factory):
    running = started(tmp_path_factory.mktemp("broker"), **{"offsets.topic.num.partitions": "1"})
    yield running
    running.stop()


class Mistakes:
    """A topic and a group with the same name. Each mistake returns the command that undoes it."""

    def __init__(self, broker, name):
        self.name = name
        self.client = {"bootstrap.servers": broker.bootstrap}
        self.admin = AdminClient(self.client)
        self.create()
        self.write(b"good", GOOD_MS)
        self.commit(COMMITTED)

    def bad_values(self):
        self.write(b"bad", BAD_MS)
        return "topic", "rewind", self.name, "--to", time_text(BAD_MS), "--yes"

    def reset(self):
        since = time_text(int(time.time() * 1000))
        self.commit(len(KEYS))
        return "group", "undo-reset", self.name, "--since", since

    def group_deletion(self):
        self.admin.delete_consumer_groups([self.name])[self.name].result(30)
        return "group", "undo-reset", self.name

    def record_deletion(self):
        (deleted,) = self.admin.delete_records([TopicPartition(self.name, 0, 8)]).values()
        deleted.result(30)
        return "topic", "undelete", self.name

    def topic_deletion(self):
        self.admin.delete_topics([self.name])[self.name].result(30)
        return "topic", "restore", self.name

    def new_topic(self):
        self.topic_deletion()
        self.create()
        self.write(b"newer", BAD_MS)
        return "topic", "restore", self.name, "--swap", "--yes"

    def create(self):
        config = {"cleanup.policy": "compact,delete", "retention.ms": "-1"}
        self.admin.create_topics([NewTopic(self.name, 1, config=config)])[self.name].result(30)

    def write(self, value, time_ms):
        producer = Producer(self.client)
        producer.list_topics(self.name, 30)
        for key in KEYS:
            producer.produce(self.name, value, key, 0, timestamp=time_ms)
        assert producer.flush(30) == 0

    def commit(self, offset):
        admin = AdminClient(self.client)  # a commit on the same connection would count as a consumer's
        request = ConsumerGroupTopicPartitions(self.name, [TopicPartition(self.name, 0, offset)])

        def is_stored():
            done = admin.alter_consumer_group_offsets([request])[self.name]
            return not done.exception(30) and not done.result().topic_partitions[0].error

        wait_until(is_stored, 30, "the offset is committed")

    def state(self):
        """Return the group's offset, the topic's first offset, and the last value of each key."""
        consumer = Consumer({**self.client, "group.id": self.name, "enable.auto.commit": False})
        try:
            (committed,) = consumer.committed([TopicPartition(self.name, 0)], 30)
            start, end = consumer.get_watermark_offsets(TopicPartition(self.name, 0), 30)
            consumer.assign([TopicPartition(self.name, 0, start)])
            values = {each.key(): each.value() for each in consumer.consume(end - start, 30)}
        finally:
            consumer.close()
        return committed.offset, start, values


def printed_steps(text):
    """Return the commands that an undo prints for what it has left."""
    labels = ("To continue the rewind: ", "To undo all: ")
    steps = [line.strip() for line in text.splitlines() if line.startswith("  automq group ")]
    steps += [line.partition(label)[2] for line in text.splitlines() for label in labels if label in line]
    return [shlex.split(each)[1:] + ["--yes"] * ("rewind" in each) for each in steps]


@pytest.mark.sampled(0, ci=4)
@pytest.mark.parametrize(("first", "second"), PAIRS)
def test_two_undos_compose(broker, first, second):
    shell, made = Shell(broker.bootstrap), Mistakes(broker, f"{first}-{second}")
    undos = {name: getattr(made, name)() for name in MISTAKES if name in (first, second)}

    early, late = shell(*undos[first]), shell(*undos[second])
    if early.code:
        assert FIRST_STEP[second] in early.out + early.err
    if (first, second) != ("reset", "group_deletion"):  # there, the first undo covers both
        assert late.code == 0, late.err
    steps = printed_steps(early.out) + printed_steps(late.out)
    for step in steps:
        assert automq(*step).code == 0
    if early.code and not printed_steps(early.out):
        assert shell(*undos[first]).code == 0
    assert made.state() == (COMMITTED, 0, dict.fromkeys(KEYS, b"good"))
