"""The directory of the bucket is away for a while, as when its mount drops: an outage like any other."""

from pathlib import Path

import pytest
from confluent_kafka.admin import AdminClient, NewTopic
from process.load import make_topic, produce, read_back
from twins.broker_process import BrokerProcess
from twins.child_process import wait_until


@pytest.mark.parametrize("wal", [{}, {"s3.wal.path": "s3"}], ids=["disk", "bucket"])
def test_a_broker_waits_for_its_directory_and_goes_on(tmp_path: Path, wal: dict[str, str]) -> None:
    broker = BrokerProcess(tmp_path, settings={"s3.wal.capacity": str(64 << 20), **wal})
    bucket, away = tmp_path / "data" / "bucket", tmp_path / "away"
    broker.start()
    try:
        make_topic(broker.bootstrap, "orders")
        assert produce(broker.bootstrap, "orders", [b"1"]) == [b"1"]
        admin = AdminClient({"bootstrap.servers": broker.bootstrap})
        bucket.rename(away)
        made = admin.create_topics([NewTopic("later", 1, 1)])["later"]
        wait_until(lambda: "unmounted" in str(broker.status()), 20, "the broker names the trouble")
        away.rename(bucket)
        made.result(30)
        assert produce(broker.bootstrap, "orders", [b"2"]) == [b"2"]
        assert read_back(broker.bootstrap, "orders", 2) == [b"1", b"2"]
    finally:
        broker.stop()
