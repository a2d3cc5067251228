"""Broker processes whose wall clock jumps eight days ahead."""

import os
from pathlib import Path

import pytest
from automq_testing import running_broker
from commands.world import Shell
from confluent_kafka import Consumer, TopicPartition
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until
from process.load import families, make_topic, produce

pytestmark = pytest.mark.thorough

_SITE = """\
import os, time
right_ns = time.time_ns
time.time_ns = lambda: right_ns() + (8 * 86400 * 10**9 if os.path.exists({switch!r}) else 0)
"""
_QUICK = {
    "log.retention.check.interval.ms": "200",
    "offsets.retention.check.interval.ms": "200",
    "offsets.topic.num.partitions": "1",
    "s3.wal.upload.interval.ms": "200",
    "s3.wal.capacity": str(64 << 20),
}


@pytest.fixture
def jump(tmp_path: Path, monkeypatch) -> Path:
    """A file whose existence puts the clocks of new processes ahead."""
    (site := tmp_path / "site").mkdir()
    (site / "sitecustomize.py").write_text(_SITE.format(switch=str(tmp_path / "ahead")))
    monkeypatch.setenv("PYTHONPATH", str(site), prepend=os.pathsep)
    return tmp_path / "ahead"


def start_of(consumer: Consumer, topic: str) -> int:
    return consumer.get_watermark_offsets(TopicPartition(topic, 0), 20)[0]


def test_records_offsets_and_trash_survive_a_jump_and_a_restart_during_it(tmp_path, jump):
    broker = BrokerProcess(tmp_path, settings=_QUICK, environment={"PYTHONPATH": os.environ["PYTHONPATH"]})
    broker.start()
    shell = Shell(broker.bootstrap)
    consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g"})
    try:
        for topic in ("orders", "deleted"):
            make_topic(broker.bootstrap, topic)
        produce(broker.bootstrap, "orders", [b"1"])
        consumer.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
        assert shell("topic", "delete", "deleted", "--yes").code == 0
        jump.touch()
        wait_until(lambda: "deletions wait" in broker.process.log(), 20, "the log line")
        broker.terminate()
        broker.start()
        # Retention by size needs no clock, and shows that the checks have run.
        assert shell("topic", "create", "small", "--config", "retention.bytes=0").code == 0
        produce(broker.bootstrap, "small", [b"1"])
        wait_until(lambda: start_of(consumer, "small") == 1, 20, "retention by size")

        assert start_of(consumer, "orders") == 0
        assert consumer.committed([TopicPartition("orders", 0)], 20)[0].offset == 1
        assert '"deleted"' in shell("topic", "trash", "--json").out
        ((_, skew_s),) = families(broker.metrics())["automq_clock_skew_seconds"]
        assert round(skew_s / 86400) == 8
    finally:
        consumer.close()
        broker.stop()


def test_test_broker_follows_a_jump_within_seconds(jump):
    with running_broker(settings={"log.retention.check.interval.ms": "200"}) as broker:
        make_topic(broker.bootstrap_servers, "orders")
        produce(broker.bootstrap_servers, "orders", [b"1"])
        jump.touch()
        consumer = Consumer({"bootstrap.servers": broker.bootstrap_servers, "group.id": "g"})
        wait_until(lambda: start_of(consumer, "orders") == 1, 20, "retention")
        consumer.close()
