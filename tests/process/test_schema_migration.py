"""Schemas keep their ids through a link from another registry and through a restore, and new ids skip ahead."""

import json
import urllib.error
import urllib.request
from contextlib import ExitStack

import pytest
from automq_broker.cli import OK, run
from automq_broker.schema_registry.store.ids import HISTORY_MARGIN
from clients.confluent import create_topic, read_partition
from confluent_kafka import KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import free_ports, wait_until
from unit_broker.schema_registry.store_support import encoded, foreign_version, record

ENABLE = "automq.schema.registry.enable"
A, B, C = record("A"), record("B"), record("C")


class Site(BrokerProcess):
    """A single broker, and a client of its registry."""

    def __init__(self, directory, *, has_registry=True):
        (self.registry_port,) = free_ports(1)
        self.token = directory.with_suffix(".token")
        self.token.write_text("a-token-of-sixteen-characters")
        settings = {
            "s3.wal.capacity": "134217728",
            "offsets.topic.num.partitions": "1",
            "transaction.state.log.num.partitions": "1",
            "automq.admin.token.file": str(self.token),
            ENABLE: str(has_registry).lower(),
            "automq.schema.registry.port": str(self.registry_port),
        }
        self.bucket = str(directory / "bucket")
        super().__init__(directory, bucket=self.bucket, settings=settings)

    def automq(self, *words):
        assert run([*words, f"--admin=http://127.0.0.1:{self.admin_port}", f"--token-file={self.token}"]) == OK

    def call(self, path, body=None):
        url, headers = f"http://127.0.0.1:{self.registry_port}{path}", {"Content-Type": "application/json"}
        try:
            response = urllib.request.urlopen(urllib.request.Request(url, encoded(body), headers), timeout=60)
        except urllib.error.HTTPError as error:
            response = error
        with response:
            return json.load(response)

    def register(self, subject, schema):
        return self.call(f"/subjects/{subject}/versions", {"schema": schema.text})

    def write_schemas(self, *rows):
        """Produce to `_schemas`, and return the error codes."""
        producer, errors = Producer({"bootstrap.servers": self.bootstrap, "log_level": 0}), []
        for key, value in rows:
            producer.produce(
                "_schemas", encoded(value), encoded(key), on_delivery=lambda error, _: errors.append(error)
            )
        assert producer.flush(30) == 0
        return [each.code() for each in errors if each]


def start(stack, *sites):
    for site in sites:
        site.spawn()
        stack.callback(site.kill)
    for site in sites:
        site.process.wait_ready(site.is_ready, 60)


@pytest.mark.timeout(180)
@pytest.mark.parametrize("ending", ["promote", pytest.param("failover", marks=pytest.mark.thorough)])
def test_a_link_migrates_another_registrys_schemas_with_equal_ids(tmp_path, ending):
    old, new = Site(tmp_path / "old", has_registry=False), Site(tmp_path / "new")
    with ExitStack() as stack:
        start(stack, old, new)
        create_topic(old.bootstrap, "_schemas", config={"cleanup.policy": "compact"})
        noop = ({"keytype": "NOOP", "magic": 0}, None)
        assert old.write_schemas(noop, foreign_version("a", 1, 41, A)) == []
        assert new.call("/subjects") == []

        new.automq("link", "create", "old", "--source", old.bootstrap, "--topics", "_schemas")
        wait_until(lambda: new.call("/subjects") == ["a"], 30, "the first copy", every_s=0.2)
        assert old.write_schemas(foreign_version("b", 1, 42, B, is_karapace=True)) == []
        assert new.call("/schemas/ids/42")["schema"] == B.text, "the request waits for the link"
        assert new.register("a", A)["id"] == 41
        assert new.register("c", C)["error_code"] == 42205

        if ending == "promote":
            new.automq("link", "promote", "old", "--all", "--producers-stopped")
        else:
            old.kill()
            new.automq("link", "failover", "old", "--all", "--accept-loss")
        wait_until(lambda: "id" in new.register("c", C), 30, "the registry accepts writes", every_s=0.2)
        assert [new.register(*each)["id"] for each in (("a", A), ("b", B))] == [41, 42]
        assert new.register("c", C)["id"] >= 43 + HISTORY_MARGIN
        assert new.call("/schemas/ids/43")["error_code"] == 40403
        assert new.write_schemas(noop) == [KafkaError.TOPIC_EXCEPTION]
        for gauge in ("leader 1", "blocked 0", "subjects 3", "versions 3"):
            assert f"automq_schema_registry_{gauge}" in new.metrics()


@pytest.mark.thorough
@pytest.mark.timeout(180)
def test_ids_skip_ahead_after_a_restore_and_the_topic_is_ordinary_without_the_registry(tmp_path):
    old, new = Site(tmp_path / "old"), Site(tmp_path / "new")
    with ExitStack() as stack:
        start(stack, old)
        create_topic(old.bootstrap, "orders")
        assert old.register("a", A)["id"] == 1
        old.automq("point", "take")
        assert old.register("b", B)["id"] == 2
        assert run(["restore", "--from", old.bucket, "--to", new.bucket, "--topics", "orders"]) == OK
        old.stop()
        old.settings[ENABLE] = "false"
        start(stack, old, new)
        assert new.register("a", A)["id"] == 1
        assert new.register("c", C)["id"] >= 2 + HISTORY_MARGIN
        assert new.call("/schemas/ids/2")["error_code"] == 40403
        admin = AdminClient({"bootstrap.servers": new.bootstrap, "log_level": 0})
        (deletion,) = admin.delete_records([TopicPartition("_schemas", 0, 1)]).values()
        with pytest.raises(KafkaException):
            deletion.result(30)
        assert read_partition(new.bootstrap, "_schemas", 0)[0].offset() == 0

        wait_until(lambda: not old.write_schemas(foreign_version("c", 1, 3, C)), 30, "the topic is released")
        assert json.loads(read_partition(old.bootstrap, "_schemas", 0)[-1].value())["id"] == 3
