"""Records that clients deleted in any way leave the files of a real cluster, and all other records stay readable."""

import json
import os
import threading
import time
from collections.abc import Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest
from automq_broker.cli import OK, run
from automq_broker.commands.cluster.options import DEGRADED
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource, NewTopic
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until

pytestmark = pytest.mark.thorough

KEEP = {"retention.ms": "-1"}
TOPICS = {
    "purged": KEEP,
    "trashed": KEEP,
    "truncated": KEEP,
    "expired": {"retention.ms": "3600000", "segment.ms": "60000"},
    "compacted": {"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "1"},
    "kept": KEEP,
}
PADDING = {0: 10, 1: 1_100_000}
"""By partition: the records of the first share their objects, and those of the second are large enough for their own."""
ERASED = [
    f"erased {topic}-{index}".encode() for topic in TOPICS for index in PADDING if topic not in ("kept", "trashed")
]
EXCEPT_TRASHED = "--exclude-topics=trashed"
SETTINGS = {
    "s3.stream.object.split.size": str(1 << 20),
    "message.max.bytes": "2000000",
    "s3.wal.upload.interval.ms": "3000",
    "s3.wal.capacity": str(64 << 20),
}


class Cluster:
    """Two brokers on a directory bucket, with topics that have records to erase and records to keep."""

    def __init__(self, directory: Path, settings: dict[str, str]) -> None:
        self.directory = directory
        self._is_wal_in_bucket = settings.get("s3.wal.path") == "s3"
        token = directory / "token"
        token.write_text("a-token-of-sixteen-characters")
        self.brokers = cluster_processes(
            directory, 2, settings=SETTINGS | settings | {"automq.admin.token.file": str(token)}
        )
        self.client = {"bootstrap.servers": ",".join(each.bootstrap for each in self.brokers), "log_level": 0}
        self._options = [f"--admin=http://127.0.0.1:{each.admin_port}" for each in self.brokers]
        self._options.append(f"--token-file={token}")

    def automq(self, *arguments: str) -> int:
        options = self._options if arguments[0] == "cluster" else ["--bootstrap-server", self.brokers[0].bootstrap]
        return run([*arguments, *options])

    def write_and_delete(self) -> None:
        admin, producer = AdminClient(self.client), Producer(self.client | {"message.max.bytes": 2_000_000})
        # Retention must not delete the old records before the test has seen them in the bucket.
        topics = [NewTopic(name, len(PADDING), 1, config=configs | KEEP) for name, configs in TOPICS.items()]
        for created in admin.create_topics(topics).values():
            created.result(30)

        def write(kind: str, names: Iterable[str], age_ms: int = 0) -> None:
            for topic in names:
                for index, size in PADDING.items():
                    value = f"{kind} {topic}-{index}".encode() + b":" + os.urandom(size)
                    producer.produce(topic, value, b"key", index, timestamp=int(time.time() * 1000) - age_ms)
            assert producer.flush(30) == 0  # a partly deleted batch would stay

        # The records of one upload expire together.
        write("erased", ("expired", "kept"), age_ms=7_200_000)
        old = [each for each in ERASED if b"expired" in each]
        wait_until(lambda: self.found(old, "bucket/data") == set(old), 30, "the first upload", every_s=0.2)
        write("erased", TOPICS.keys() - {"expired", "kept"})
        write("live", TOPICS)
        wait_until(lambda: self.found(ERASED, "bucket/data") == set(ERASED), 30, "the uploads", every_s=0.2)
        assert self._is_wal_in_bucket or self.found(ERASED, "node-*") == set(ERASED)
        for done in admin.delete_records([TopicPartition("truncated", index, 1) for index in PADDING]).values():
            done.result(30)
        entry = ConfigEntry("retention.ms", "3600000", incremental_operation=AlterConfigOpType.SET)
        for done in admin.incremental_alter_configs(
            [ConfigResource("topic", "expired", incremental_configs=[entry])]
        ).values():
            done.result(30)
        for done in admin.delete_topics(["purged", "trashed"]).values():
            done.result(30)
        assert self.automq("topic", "purge", "purged", "--yes") == OK
        for name in ("truncated", "expired"):
            assert self.automq("topic", "purge", name, "--removed", "--yes") == OK

    def found(self, markers: list[bytes], below: str = "*") -> set[bytes]:
        """Return the markers that are in any file of the bucket or the brokers."""
        found = set()
        for path in self.directory.glob(f"{below}/**/*"):
            with suppress(FileNotFoundError, IsADirectoryError):
                data = path.read_bytes()
                found |= {marker for marker in markers if marker in data}
        return found

    def read(self, topic: str) -> list[bytes]:
        consumer = Consumer(self.client | {"group.id": "reader", "enable.partition.eof": True})
        consumer.assign([TopicPartition(topic, index, OFFSET_BEGINNING) for index in PADDING])
        values, ends = [], set()
        while len(ends) < len(PADDING):
            message = consumer.poll(30)
            assert message is not None
            if message.error():
                assert message.error().code() == KafkaError._PARTITION_EOF
                ends.add(message.partition())
            else:
                values.append(message.value().partition(b":")[0])
        consumer.close()
        return sorted(values)

    def check_live_records(self) -> None:
        assert self.automq("topic", "restore", "trashed") == OK
        for topic in TOPICS.keys() - {"purged"}:
            kinds = ("erased", "live") if topic in ("kept", "trashed") else ("live",)
            assert self.read(topic) == [f"{kind} {topic}-{index}".encode() for kind in kinds for index in PADDING]


@contextmanager
def started(directory: Path, settings: dict[str, str]) -> Iterator[Cluster]:
    cluster = Cluster(directory, settings)
    with ExitStack() as stack:
        for broker in cluster.brokers:
            broker.start()
            stack.callback(broker.terminate)
        cluster.write_and_delete()
        yield cluster


@contextmanager
def traffic(cluster: Cluster) -> Iterator[None]:
    """Produce records that expire at once, and read old records, until the block ends."""
    configs = {"retention.ms": "1000", "segment.ms": "1000"}
    admin, producer, stop = AdminClient(cluster.client), Producer(cluster.client), threading.Event()
    admin.create_topics([NewTopic("busy", 4, config=configs)])["busy"].result(30)
    errors = []

    def work() -> None:
        while not stop.wait(0.1):
            for index in range(4):
                producer.produce(
                    "busy", b"x" * 1000, partition=index, on_delivery=lambda error, _: errors.append(error)
                )
            assert producer.flush(30) == 0
            assert len(cluster.read("kept")) == 2 * len(PADDING)

    with ThreadPoolExecutor(1) as pool:
        working = pool.submit(work)
        try:
            yield
        finally:
            stop.set()
        working.result()
    assert set(errors) == {None}


def test_erase_wait_leaves_no_marker_and_fails_while_a_broker_is_down(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with started(tmp_path, {"log.retention.check.interval.ms": "2000"}) as cluster:
        with traffic(cluster):
            capsys.readouterr()
            assert cluster.automq("cluster", "erase", "--wait", EXCEPT_TRASHED) == OK, capsys.readouterr().out
            assert cluster.found(ERASED) == set()
        assert "Topics that were not selected may keep" in capsys.readouterr().out
        assert any("erasure requested" in each.process.log() for each in cluster.brokers)
        # The restarted broker recovers from its erased WAL.
        cluster.brokers[1].kill()
        assert cluster.automq("cluster", "erase", "--wait", "--json") == DEGRADED
        assert "broker 2" in json.loads(capsys.readouterr().out)["problems"][0]
        cluster.brokers[1].start()
        cluster.check_live_records()
        capsys.readouterr()
        assert cluster.automq("cluster", "erase", "--wait") == DEGRADED
        assert "readable in trashed. Run `automq topic release NAME`" in capsys.readouterr().out
        assert cluster.automq("topic", "release", "trashed", "--yes") == OK
        assert cluster.automq("cluster", "erase", "--wait") == OK, capsys.readouterr().out


def test_a_stopped_broker_with_an_empty_wal_in_the_bucket_does_not_fail_it(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with started(tmp_path, {"s3.wal.path": "s3"}) as cluster:
        cluster.brokers[-1].stop()
        assert cluster.automq("cluster", "erase", "--wait", EXCEPT_TRASHED) == OK, capsys.readouterr().out
        assert cluster.found(ERASED) == set()
        cluster.brokers[-1].start()
        cluster.check_live_records()


@pytest.mark.skip_in_ci
def test_the_deadline_leaves_no_marker(tmp_path: Path) -> None:
    settings = {
        "automq.erasure.deadline.ms": "60000",
        "s3.object.delete.retention.minutes": "0",
        "log.retention.check.interval.ms": "2000",
        "log.cleaner.backoff.ms": "2000",
    }
    with started(tmp_path, settings) as cluster:
        wait_until(lambda: not cluster.found(ERASED), 370, "the deadline, which is at least six minutes", every_s=2)
        cluster.check_live_records()


def test_the_deadline_changes_without_a_restart(tmp_path: Path) -> None:
    broker = BrokerProcess(tmp_path, settings={"s3.wal.capacity": str(64 << 20)})
    broker.start()
    try:
        assert "automq_erasure_deadline_seconds 604800.0" in broker.metrics()
        admin = AdminClient({"bootstrap.servers": broker.bootstrap})
        (node_id,) = admin.list_topics(timeout=30).brokers
        entry = ConfigEntry("automq.erasure.deadline.ms", "3600000", incremental_operation=AlterConfigOpType.SET)
        resource = ConfigResource("broker", str(node_id), incremental_configs=[entry])
        admin.incremental_alter_configs([resource])[resource].result(30)
        assert "automq_erasure_deadline_seconds 3600.0" in broker.metrics()
    finally:
        broker.stop()
