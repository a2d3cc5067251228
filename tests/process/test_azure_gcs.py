"""Brokers and offline commands on Azurite and on the fake of GCS, with the WALs in the bucket."""

import sys

import pytest
from clients.tooling import run
from confluent_kafka.admin import AdminClient
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until
from fakes.storage.azurite import azurite
from fakes.storage.gcs import fake_gcs
from process.load import make_topic, produce, read_back

pytestmark = [pytest.mark.thorough, pytest.mark.skip_in_ci]

VALUES = [b"record %d" % number for number in range(300)]


@pytest.fixture(params=["azure", "gcs"])
def server(request, tmp_path):
    with {"azure": azurite, "gcs": fake_gcs}[request.param](tmp_path) as started:
        if request.param == "gcs":
            started.rewrite_interval_s = 1.0
        yield started


def automq(*arguments):
    return run([sys.executable, "-m", "automq_broker", *arguments], timeout_s=120)


def start(brokers):
    for broker in brokers:
        broker.spawn()
    for broker in brokers:
        broker.process.wait_ready(broker.is_ready, 90)


def test_records_survive_a_takeover_and_a_rebuild_of_the_metadata(server, tmp_path):
    uri, wal_uri = server.uri(prefix="data"), server.uri(prefix="wals")
    brokers = cluster_processes(tmp_path, 3, bucket=uri, settings={"s3.wal.path": f"0@{wal_uri}"})
    try:
        start(brokers)
        make_topic(brokers[0].bootstrap, "orders")
        assert produce(brokers[0].bootstrap, "orders", VALUES) == VALUES
        admin = AdminClient({"bootstrap.servers": brokers[0].bootstrap})
        dead = brokers[admin.list_topics("orders", 30).topics["orders"].partitions[0].leader - 1]
        survivors = [each for each in brokers if each is not dead]
        del admin  # it would keep calling the dead broker
        dead.kill()
        wait_until(lambda: any("takeover complete" in each.process.log() for each in survivors), 90, "the takeover")
        assert read_back(survivors[0].bootstrap, "orders", len(VALUES)) == VALUES
        assert [each.terminate(60) for each in survivors] == [0, 0]

        assert "clean" in automq("wal", "inspect", wal_uri, "--node", "2")
        automq("bucket", "check", uri)
        automq("verify", "--bucket", uri, "--deep")
        (tmp_path / "rescue").mkdir()
        automq("rescue", "--bucket", uri, "--wal", wal_uri, "--data", str(tmp_path / "rescue"), "--replace-head")
        start(brokers)
        assert read_back(dead.bootstrap, "orders", len(VALUES)) == VALUES
    finally:
        for broker in brokers:
            if broker.process is not None:
                broker.kill()
