"""`automq topic undelete` and `purge --removed` against a real broker."""

import pytest
from commands.world import Shell, consume, produce, started
from confluent_kafka import Consumer, TopicPartition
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
    assert correction == ["topic", "configs", "orders", "--set", "retention.ms=604800000"]
    assert shell(*correction).code == 0
    assert "Retention deletes no record" in shell(*release, "--yes").err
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
