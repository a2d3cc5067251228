"""A second deployment that names a cluster's bucket, and a broker that is given a wrong bucket or an old head."""

import shutil

import pytest
from automq_broker.contract.data_directory import cluster_id_in
from automq_broker.metadata.serde import head as heads
from automq_broker.objects.keys import HEAD_KEY, wal_claim_key
from automq_broker.wal.segments import decode_claim
from fakes.processes import forked
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until
from process.refusals import refusal

SETTINGS = {"s3.wal.path": "s3", "broker.session.timeout.ms": "1500"}


@pytest.mark.thorough
def test_broker_and_adopter_with_another_secret_take_neither_the_head_nor_the_wal(tmp_path):
    bucket = tmp_path / "bucket"
    (production,) = cluster_processes(tmp_path, 1, bucket=str(bucket), settings=SETTINGS)
    (staging,) = cluster_processes(tmp_path / "staging", 1, bucket=str(bucket), settings=SETTINGS)
    (secret := tmp_path / "staging" / "secret").write_text("the secret of the other deployment")

    def owners():
        claim = decode_claim((bucket / wal_claim_key(1)).read_bytes(), "claim")
        return heads.parse((bucket / HEAD_KEY).read_bytes()).controller, claim.nonce

    production.start()
    try:
        before, broker = owners(), staging.spawn()
        options = ["--wal=s3", "--node=1", "--broker-epoch=2", f"--bucket={bucket}", f"--secret-file={secret}"]
        adopter = forked.run([*forked.AUTOMQ, "adopt", *options], timeout_s=60)
        wait_until(lambda: not broker.is_running, 30, "the second broker's exit")
        assert (broker.exit_code, adopter.returncode, owners()) == (1, 1, before)
        for log in (broker.log(), adopter.stderr.decode()):
            assert "belongs to the running cluster" in log
    finally:
        staging.kill()
        production.stop()


def contents(bucket):
    return {
        path: path.read_bytes()
        for path in bucket.rglob("*")
        if path.is_file() and "/." not in str(path)[len(str(bucket)) :]
    }


def write_and_stop(broker, topic):
    broker.start()
    try:
        forked.run(
            [*forked.AUTOMQ, "produce", topic, "--bootstrap-server", broker.bootstrap], data=b"order\n"
        ).check_returncode()
    finally:
        broker.stop()


@pytest.mark.parametrize("wal", [{}, {"s3.wal.path": "s3"}], ids=["WAL on a disk", "WAL in the bucket"])
def test_stopped_standalone_broker_is_taken_over_only_by_its_id(tmp_path, wal):
    bucket = tmp_path / "bucket"
    production, other = (
        BrokerProcess(tmp_path / name, bucket=str(bucket), settings=wal) for name in ("first", "other")
    )
    for _ in range(2):
        production.start()
        production.stop()
    before, cluster_id = contents(bucket), cluster_id_in(bucket)
    assert f"set automq.cluster.id={cluster_id}" in refusal(other)
    assert contents(bucket) == before
    other.settings["automq.cluster.id"] = cluster_id
    other.start()
    other.stop()


def test_broker_with_its_wal_in_the_bucket_starts_no_cluster_in_a_wrong_one(tmp_path):
    right, wrong = (
        BrokerProcess(tmp_path, bucket=str(tmp_path / name), settings=SETTINGS) for name in ("right", "wrong")
    )
    right.start()
    right.stop()
    assert f"the data directory belongs to cluster {cluster_id_in(tmp_path / 'right')}" in refusal(wrong)
    assert contents(tmp_path / "wrong") == {}


def test_broker_with_a_new_wal_refuses_an_older_head(tmp_path):
    broker, bucket = BrokerProcess(tmp_path), tmp_path / "data" / "bucket"
    write_and_stop(broker, "orders")
    older = (bucket / HEAD_KEY).read_bytes()
    write_and_stop(broker, "orders")
    (bucket / HEAD_KEY).write_bytes(older)
    shutil.rmtree(tmp_path / "data" / "wal")
    before = contents(bucket)
    assert "meta/head is outdated" in refusal(broker)
    assert contents(bucket) == before
