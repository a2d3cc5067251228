"""A broker against a real S3 server: AutoMQ's bucket URI syntax, TLS, a restart, and an outage under load."""

import os
import signal
import threading
import time
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import quote, urlsplit

import pytest
from commands.world import automq
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until
from fakes.security.certificates import Authority
from fakes.security.tls_forwarder import tls_forwarder
from fakes.storage.seaweed import ACCESS_KEY, SECRET_KEY, SeaweedServer, seaweed
from process.load import make_topic, produce, read_back
from process.refusals import refusal

ENVIRONMENT = {"AWS_ACCESS_KEY_ID": ACCESS_KEY, "AWS_SECRET_ACCESS_KEY": SECRET_KEY}


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SeaweedServer]:
    with seaweed(tmp_path_factory.mktemp("seaweed")) as running:
        yield running


def broker_on(server: SeaweedServer, directory: Path, **settings: str) -> BrokerProcess:
    uri = f"0@s3://{server.make_bucket()}?region=us-east-1&pathStyle=true&endpoint={quote(server.endpoint, safe=':/')}"
    small = {"s3.wal.capacity": str(64 << 20), "s3.wal.upload.threshold": str(8 << 20)}
    return BrokerProcess(directory, bucket=uri, settings=small | settings, environment=ENVIRONMENT)


def test_records_reach_the_bucket_and_survive_a_restart_without_the_wal(tmp_path: Path, server: SeaweedServer) -> None:
    broker = broker_on(server, tmp_path)
    broker.start()
    make_topic(broker.bootstrap, "t")
    sent = [os.urandom(50_000) for _ in range(600)]
    assert produce(broker.bootstrap, "t", sent) == sent
    broker.stop()
    (tmp_path / "data" / "wal" / "wal.bin").unlink()
    (tmp_path / "data" / "wal" / "wal.bin.id").unlink()
    broker.start()
    assert read_back(broker.bootstrap, "t", len(sent)) == sent
    broker.stop()


@pytest.mark.thorough
def test_frozen_server_under_load_loses_nothing(tmp_path: Path, server: SeaweedServer) -> None:
    broker = broker_on(server, tmp_path)
    broker.start()
    make_topic(broker.bootstrap, "t")
    sent = [os.urandom(50_000) for _ in range(2000)]  # more than the WAL holds
    acked: list[bytes] = []
    load = threading.Thread(target=lambda: acked.extend(produce(broker.bootstrap, "t", sent)))
    os.kill(server.pid, signal.SIGSTOP)
    try:
        load.start()
        wait_until(lambda: "write-ahead log is full" in broker.readiness(), 40, "producers are held back")
        assert broker.alive() == 200
    finally:
        os.kill(server.pid, signal.SIGCONT)
    load.join(60)
    assert acked == sent
    assert read_back(broker.bootstrap, "t", len(sent)) == sent
    broker.stop()


@pytest.mark.thorough
@pytest.mark.parametrize("way", ["in the URI", "in AWS's own variable"])
@pytest.mark.skip_in_ci
def test_store_with_a_private_ca_works_once_the_ca_is_trusted(tmp_path: Path, server: SeaweedServer, way: str) -> None:
    authority = Authority(tmp_path, "ca")
    with tls_forwarder(authority.issue("s3"), urlsplit(server.endpoint).port or 0) as port:
        uri = f"s3://{server.make_bucket()}?region=us-east-1&pathStyle=true&endpoint=https://localhost:{port}"
        bundle = authority.file
        if way == "in the URI":
            uri, bundle = f"{uri}&caFile={authority.file}", Authority(tmp_path, "other").file
        settings = {"s3.wal.capacity": str(64 << 20)}
        environment = ENVIRONMENT | {"AWS_CA_BUNDLE": str(bundle)}
        broker = BrokerProcess(tmp_path, bucket=uri, settings=settings, environment=environment)
        broker.start()
        make_topic(broker.bootstrap, "t")
        sent = [os.urandom(50_000) for _ in range(100)]
        assert produce(broker.bootstrap, "t", sent) == sent
        broker.stop()
        broker.start()
        assert read_back(broker.bootstrap, "t", len(sent)) == sent
        broker.stop()


def test_store_with_an_untrusted_certificate_is_refused_in_one_line(tmp_path: Path, server: SeaweedServer) -> None:
    with tls_forwarder(Authority(tmp_path, "ca").issue("s3"), urlsplit(server.endpoint).port or 0) as port:
        uri = f"s3://{server.make_bucket()}?region=us-east-1&pathStyle=true&endpoint=https://localhost:{port}"
        line = refusal(BrokerProcess(tmp_path, bucket=uri, environment=ENVIRONMENT))
        assert "certificate" in line.lower()
        assert "caFile" in line


def test_missing_ca_bundle_is_refused_in_one_line(tmp_path: Path) -> None:
    environment = ENVIRONMENT | {"AWS_CA_BUNDLE": str(tmp_path / "none.pem")}
    line = refusal(BrokerProcess(tmp_path, bucket="s3://bucket?endpoint=https://localhost:1", environment=environment))
    assert "none.pem" in line
    assert "no such file" in line


def test_a_backup_extends_the_locks_of_the_objects_that_it_shares(tmp_path: Path, server: SeaweedServer) -> None:
    (token := tmp_path / "token").write_text("0123456789abcdef" * 2)
    s3, broker = server.client(), BrokerProcess(tmp_path, settings={"automq.admin.token.file": str(token)})
    s3.create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)

    def back_up(days: int) -> dict[str, int]:
        """Make a backup, and return for how many days each object is locked."""
        lock = {"ObjectLockEnabled": "Enabled", "Rule": {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": days}}}
        s3.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=lock)
        assert produce(broker.bootstrap, "t", [b"record"]) == [b"record"]
        with server.environment():
            places = "--from", tmp_path / "data" / "bucket", "--to", server.uri(bucket="locked"), "--keep", 1
            ended = automq("backup", *places, "--admin", f"http://127.0.0.1:{broker.admin_port}", "--token-file", token)
        assert "Object Lock protects it until" in ended.out, ended
        keys = [each["Key"] for each in s3.list_objects_v2(Bucket="locked")["Contents"]]
        ends = {key: s3.head_object(Bucket="locked", Key=key)["ObjectLockRetainUntilDate"] for key in keys}
        return {key: round((end.timestamp() - time.time()) / 86_400) for key, end in ends.items()}

    broker.start()
    try:
        make_topic(broker.bootstrap, "t")
        first, second, third = back_up(1), back_up(30), back_up(2)
    finally:
        broker.stop()
    shared = [key for key in first if key in third and key.startswith(("data/", "meta/"))]
    assert len(shared) > 1
    assert {(first[key], second[key], third[key]) for key in shared} == {(1, 30, 30)}
