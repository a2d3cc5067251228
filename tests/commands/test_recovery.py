"""Recoveries as a user runs them, with real brokers: a rescue and its release, and an export after the bucket was lost."""

import shutil
import time

import pytest
from commands.world import Shell, automq, consume, produce, started
from confluent_kafka import Producer, TopicPartition
from confluent_kafka.admin import AdminClient, OffsetSpec
from fakes.processes.child_process import wait_until

pytestmark = pytest.mark.thorough


@pytest.fixture
def token(tmp_path):
    (path := tmp_path / "token").write_text("a-token-of-sixteen-characters")
    return path


def admin_options(broker, token):
    return f"--admin=http://127.0.0.1:{broker.admin_port}", f"--token-file={token}"


def start_offset(broker):
    admin = AdminClient({"bootstrap.servers": broker.bootstrap})
    (found,) = admin.list_offsets({TopicPartition("orders", 0): OffsetSpec.earliest()}).values()
    return found.result(30).offset


def test_a_rescued_cluster_serves_what_it_served_before_and_asks_before_it_deletes(tmp_path, token):
    bucket, settings = tmp_path / "bucket", {"automq.admin.token.file": str(token)}
    broker = started(tmp_path / "broker", str(bucket), **settings)
    try:
        assert Shell(broker.bootstrap)("topic", "create", "orders", "--config", "retention.ms=3600000").code == 0
        producer, admin = (
            Producer({"bootstrap.servers": broker.bootstrap}),
            AdminClient({"bootstrap.servers": broker.bootstrap}),
        )
        for value in "abc":
            producer.produce("orders", value, partition=0, timestamp=int(time.time() - 7200) * 1000)
            assert producer.flush(20) == 0
        (deletion,) = admin.delete_records([TopicPartition("orders", 0, 1)]).values()
        deletion.result(30)
        del producer, admin
    finally:
        broker.stop()
    (bucket / "meta" / "head").unlink()
    assert "release-holds" in automq("rescue", "--bucket", bucket, "--data", tmp_path / "broker" / "data").out

    broker = started(tmp_path / "broker", str(bucket), **settings, **{"log.retention.check.interval.ms": "100"})
    try:
        options = admin_options(broker, token)
        assert "On hold     retention" in automq("cluster", "status", *options).out
        refused = automq("cluster", "release-holds", *options)
        assert (refused.code, "orders: 2" in refused.err, "--yes" in refused.err) == (1, True, True)
        assert consume(broker, "orders") == {1: "b", 2: "c"}
        assert automq("cluster", "release-holds", "--json", *options, text="y\n").out.endswith('"holds": []\n}\n')
        wait_until(lambda: start_offset(broker) == 3, 30, "retention runs")
        assert automq("cluster", "release-holds", *options).code == 0, "without an effect, nothing is asked"
    finally:
        broker.stop()


@pytest.mark.parametrize("wal", ["disk", "bucket"])
def test_the_wal_of_a_lost_bucket_is_exported_to_the_restored_cluster(tmp_path, token, wal):
    lost, backups, new = (tmp_path / name for name in ("lost", "backups", "new"))
    settings, place = {"automq.admin.token.file": str(token)}, [tmp_path / "old" / "data" / "wal" / "wal.bin"]
    if wal == "bucket":
        settings["s3.wal.path"], place = "s3", [tmp_path / "wals", "--node", 1]
    old = started(tmp_path / "old", str(lost), **settings)
    try:
        produce(old, "payments", ["in the backup"])
        assert automq("backup", "--from", lost, "--to", backups, *admin_options(old, token)).code == 0
        produce(old, "payments", ["only in the WAL"])
        produce(old, "newer", ["of a topic that the backup lacks"])
    finally:
        old.kill()
    if wal == "bucket":  # as if the WALs had a bucket of their own
        shutil.copytree(lost / "wal", tmp_path / "wals" / "wal")
    shutil.rmtree(lost)
    assert automq("restore", "--from", backups, "--to", new).code == 0

    broker = started(tmp_path / "restored", str(new))
    try:
        shell = Shell(broker.bootstrap)
        for topic, bucket in (("by-the-cluster", new), ("by-the-backup", backups)):
            assert shell("topic", "create", topic, "--partitions", 1).code == 0
            ended = shell("wal", "export", *place, "--bucket", bucket, "--to-topic", topic, "--json")
            assert ended.code == 0, ended.err
            assert [(each["topic"], each["records"]) for each in ended.json["partitions"]] == [
                (None, 1),
                ("payments", 1),
            ]
            assert [*consume(broker, topic).values()] == ["only in the WAL", "of a topic that the backup lacks"]
            assert f"automq topic release {topic}" in ended.err
        assert shell("topic", "describe", topic, "--json").json[0]["is_held"]
    finally:
        broker.stop()
