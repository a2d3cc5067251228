"""The bucket of the write-ahead log fails while that of the data works: nothing is acknowledged, and an alert must know."""

from pathlib import Path

from process.load import make_topic, produce
from twins.broker_process import BrokerProcess
from twins.child_process import wait_until
from twins.faulty_s3 import FORBIDDEN, faulty_s3


def test_trouble_with_the_logs_own_bucket_is_told_while_it_lasts(tmp_path: Path) -> None:
    with faulty_s3() as s3:
        settings = {"s3.wal.capacity": str(64 << 20), "s3.wal.path": s3.uri()}
        broker = BrokerProcess(tmp_path, settings=settings, environment=s3.environment)
        broker.start()
        try:
            make_topic(broker.bootstrap, "orders")
            s3.refuse = FORBIDDEN
            wait_until(lambda: "\nautomq_bucket_trouble 1" in broker.metrics(), 20, "the alert's gauge rises")
            assert broker.status()["bucket"]["trouble"].startswith("write-ahead log: ")
            assert broker.is_ready()  # consumers are still served
            s3.refuse = None
            assert produce(broker.bootstrap, "orders", [b"1"]) == [b"1"]
            wait_until(lambda: "\nautomq_bucket_trouble 0" in broker.metrics(), 30, "the gauge falls")
        finally:
            broker.stop()
