"""The bucket's directory disappears for a while, as when its mount drops. Brokers treat that as any other outage."""

import os
import signal
from pathlib import Path

import pytest
from automq_broker.adapters.wal.factory import open_wal_device
from automq_broker.cli import REFUSED, run
from confluent_kafka.admin import AdminClient, NewTopic
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until
from fakes.processes.up_process import UpProcess
from process.load import make_topic, produce, read_back
from process.refusals import refusal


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


def test_start_during_the_outage_does_not_recreate_the_directory(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    broker = BrokerProcess(tmp_path, settings={"s3.wal.capacity": str(64 << 20)})
    bucket, away, password = tmp_path / "data" / "bucket", tmp_path / "away", tmp_path / "password"
    broker.start()
    broker.stop()
    bucket.rename(away)
    assert f"there is no directory {bucket}" in refusal(broker)
    password.write_text("a password of the tests")
    assert run(["users", "add", "ada", "--data", str(bucket.parent), "--password-file", str(password)]) == REFUSED
    assert f"there is no directory {bucket}" in capsys.readouterr().err
    assert not bucket.exists()
    away.rename(bucket)
    broker.start()
    broker.stop()


def test_wal_that_never_joined_a_cluster_does_not_prevent_creating_the_directory(tmp_path: Path) -> None:
    open_wal_device(str(tmp_path / "data" / "wal" / "wal.bin"), capacity_bytes=64 << 20).release()
    broker = BrokerProcess(tmp_path, settings={"s3.wal.capacity": str(64 << 20)})
    broker.start()
    broker.stop()


@pytest.mark.thorough
def test_diskless_broker_that_starts_during_the_outage_creates_no_new_cluster(tmp_path: Path) -> None:
    up = UpProcess(tmp_path, wal="s3")
    bucket, away = up.data / "bucket", tmp_path / "away"
    try:
        up.start()
        wait_until(lambda: "3 of 3 brokers serve" in up.log(), 20, "automq up has seen its cluster")
        make_topic(up.bootstrap, "orders")
        assert produce(up.bootstrap, "orders", [b"1"]) == [b"1"]
        bucket.rename(away)
        for node_id in (1, 2, 3):  # with a survivor, a takeover would wait for the bucket first
            os.kill(up.pid(node_id), signal.SIGKILL)
        wait_until(
            lambda: any("holds no cluster" in each.read_text() for each in up.data.glob("brokers/*/broker.log")),
            40,
            "the start is refused",
        )
        assert not bucket.exists()
        away.rename(bucket)
        wait_until(up.is_ready, 60, "it serves again")
        assert read_back(up.bootstrap, "orders", 1) == [b"1"]
    finally:
        up.end_leftovers()


@pytest.mark.thorough
def test_a_later_automq_up_without_disks_makes_no_new_cluster_either(tmp_path: Path) -> None:
    up = UpProcess(tmp_path, wal="s3")
    bucket, away = up.data / "bucket", tmp_path / "away"
    try:
        up.start()
        up.wait_told("3 of 3 brokers serve", 20)
        make_topic(up.bootstrap, "orders")
        assert produce(up.bootstrap, "orders", [b"1"]) == [b"1"]
        assert up.stop() == 0
        bucket.rename(away)
        up.spawn()
        wait_until(lambda: bucket.exists() or "holds no cluster" in up.log(), 40, "the brokers have tried")
        assert not bucket.exists()
        away.rename(bucket)
        wait_until(up.is_ready, 60, "it serves again")
        assert read_back(up.bootstrap, "orders", 1) == [b"1"]
    finally:
        up.end_leftovers()
