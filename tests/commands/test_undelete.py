"""`automq topic undelete` and `purge --removed` against a real broker."""

import time

import pytest
from clients.confluent import read_partition
from commands.world import Shell, automq, consume, produce, started
from confluent_kafka import Consumer, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from fakes.processes.child_process import wait_until

pytestmark = pytest.mark.thorough

SETTINGS = {"log.retention.check.interval.ms": "200", "s3.wal.upload.interval.ms": "300"}


@pytest.fixture
def broker(tmp_path):
    running = started(tmp_path, **SETTINGS)
    yield running
    running.stop()


def wait_start(broker, topic, offset):
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "start"})
    try:
        wait_until(lambda: consumer.get_watermark_offsets(TopicPartition(topic, 0), 10)[0] == offset, 30, "the start")
    finally:
        consumer.close()


def test_a_wrong_retention_is_undone_with_the_commands_that_are_printed(broker):
    shell = Shell(broker.bootstrap)
    produce(broker, "orders", ["a", "b"])
    assert "no removed records" in shell("topic", "undelete", "orders").err
    assert shell("topic", "configs", "orders", "--set", "retention.ms=1").code == 0
    wait_start(broker, "orders", 2)
    assert "Removed: up to 2 records" in shell("topic", "describe", "orders").out
    (plan,) = shell("topic", "undelete", "orders", "--dry-run", "--json").json["topics"]
    assert (plan["partitions"], plan["sets_hold"]) == ([{"partition": 0, "start_offset": 0, "end_offset": 2}], True)
    assert consume(broker, "orders") == {}

    lines = shell("topic", "undelete", "orders").out.splitlines()
    assert consume(broker, "orders") == {0: "a", 1: "b"}
    correction, release = (line.split()[1:] for line in lines[-2:])
    assert "retention.ms=604800000" in correction
    assert automq(*correction).code == 0
    assert "Retention deletes no record" in automq(*release, "--yes").err
    assert consume(broker, "orders") == {0: "a", 1: "b"}
    assert "records undeleted" in broker.process.log()

    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    (deleted,) = admin.delete_records([TopicPartition("orders", 0, 1)]).values()
    assert deleted.result(30).low_watermark == 1
    assert "confirm with --yes" in shell("topic", "purge", "orders", "--removed").err
    assert shell("topic", "purge", "orders", "--removed", "--yes").code == 0
    assert shell("topic", "undelete", "orders").code == 1
    assert consume(broker, "orders") == {1: "b"}


def test_a_wrong_retention_in_the_config_file_is_undone_in_all_topics(broker):
    shell = Shell(broker.bootstrap)
    for topic in ("one", "two"):
        produce(broker, topic, [topic])
    for hours in ("0", "168"):
        assert broker.terminate() == 0
        broker.settings["log.retention.hours"] = hours
        broker.start()
        for topic in ("one", "two"):
            wait_start(broker, topic, 1)
    undeleted = shell("topic", "undelete", "--all", "--json").json["topics"]
    assert [(each["topic"], each["sets_hold"]) for each in undeleted] == [("one", False), ("two", False)]
    assert [consume(broker, topic) for topic in ("one", "two")] == [{0: "one"}, {0: "two"}]


def test_a_topic_with_many_partitions_is_described(broker):
    shell, partitions = Shell(broker.bootstrap), range(700)
    assert shell("topic", "create", "wide", "--partitions", len(partitions)).code == 0
    producer = Producer({"bootstrap.servers": broker.bootstrap})
    for index in partitions:
        producer.produce("wide", b"v", partition=index)
    assert producer.flush(30) == 0
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    for each in admin.delete_records([TopicPartition("wide", index, 1) for index in partitions]).values():
        each.result(30)
    assert "Removed: up to 700 records" in shell("topic", "describe", "wide").out


class Ledger:
    """An exactly-once application that copies each payment of `payments` to `ledger`."""

    def __init__(self, broker):
        common = {"bootstrap.servers": broker.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 200}
        group = {"group.id": "ledger", "enable.auto.commit": False, "auto.offset.reset": "earliest"}
        self.consumer = Consumer(common | group | {"queued.min.messages": 1, "max.partition.fetch.bytes": 100})
        self.consumer.assign([TopicPartition("payments", 0)])
        self.producer = Producer(common | {"transactional.id": "ledger"})
        self.producer.init_transactions(30)

    def book_next(self):
        """Book one payment, and return its offset."""
        while (message := self.consumer.poll(30)).error():
            continue
        self.producer.begin_transaction()
        self.producer.produce("ledger", message.value(), partition=0)
        done = [TopicPartition("payments", 0, message.offset() + 1)]
        self.producer.send_offsets_to_transaction(done, self.consumer.consumer_group_metadata(), 30)
        self.producer.commit_transaction(30)
        return message.offset()


def test_an_exactly_once_ledger_runs_through_a_wrong_retention_a_kill_and_the_undo(broker):
    shell, acked = Shell(broker.bootstrap), {}
    payer = Producer({"bootstrap.servers": broker.bootstrap, "enable.idempotence": True, "log_level": 0})

    def pay(count, **more):
        for _ in range(count):
            value = b"payment %d" % len(acked)
            payer.produce(
                "payments",
                value,
                partition=0,
                on_delivery=lambda _, each: acked.update({each.offset(): each.value()}),
                **more,
            )
            assert payer.flush(30) == 0

    pay(30)
    ledger = Ledger(broker)
    while ledger.book_next() < 4:
        continue
    assert shell("topic", "configs", "payments", "--set", "retention.ms=1").code == 0
    wait_start(broker, "payments", 30)
    not_expiring = {"timestamp": int(time.time() + 600) * 1000}
    pay(5, **not_expiring)
    while ledger.book_next() < 32:
        continue
    broker.kill()
    broker.start()
    pay(5, **not_expiring)
    assert ledger.book_next() == 33
    (undone,) = shell("topic", "undelete", "payments", "--json").json["topics"]
    while ledger.book_next() < 39:
        continue
    ledger.consumer.close()

    assert consume(broker, "payments") == {offset: value.decode() for offset, value in acked.items()}
    ((hole,),) = (each["partitions"] for each in undone["missed"]["groups"])
    assert (hole["has_jumped"], hole["end_offset"]) == (True, 30)
    booked = [each.value() for each in read_partition(broker.bootstrap, "ledger", 0)]
    assert booked == [acked[offset] for offset in range(40) if not hole["start_offset"] <= offset < 30]
