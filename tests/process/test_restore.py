"""`automq restore` turns a running cluster's point into a cluster that `automq up` serves to real clients."""

import json
from contextlib import ExitStack
from pathlib import Path

import pytest
from automq_broker.cli import OK, REFUSED, run
from automq_broker.contract import tables
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, KafkaException, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, ConfigResource, NewTopic
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.brokers import cluster_processes
from fakes.processes.child_process import wait_until
from fakes.processes.up_process import UpProcess

pytestmark = pytest.mark.thorough

FEW_PARTITIONS = {"offsets.topic.num.partitions": "2", "transaction.state.log.num.partitions": "2"}


def committed_values(client: dict, topic: str) -> list[bytes]:
    """Read up to the last stable offset, and assert that it is the log's end."""
    consumer = Consumer(client | {"group.id": "reader", "enable.partition.eof": True})
    consumer.assign([TopicPartition(topic, 0, OFFSET_BEGINNING)])
    values = []
    while (message := consumer.poll(60)).error() is None:
        values.append(message.value())
    assert message.error().code() == KafkaError._PARTITION_EOF
    assert message.offset() == consumer.get_watermark_offsets(TopicPartition(topic, 0), cached=True)[1]
    consumer.close()
    return values


def write_in_transaction(producer: Producer, group: Consumer, value: bytes, offset: int) -> None:
    producer.begin_transaction()
    producer.produce("orders", value)
    producer.send_offsets_to_transaction([TopicPartition("input", 0, offset)], group.consumer_group_metadata(), 60)
    assert producer.flush(60) == 0


def is_table_held(admin: AdminClient) -> bool:
    (described,) = admin.describe_configs([ConfigResource("topic", "orders")]).values()
    return tables.HOLD in described.result(60)


def test_a_point_with_an_open_transaction_becomes_a_cluster_with_other_brokers(tmp_path: Path, capsys) -> None:
    token = tmp_path / "token"
    token.write_text("a-token-of-sixteen-characters")
    (old,) = cluster_processes(tmp_path / "old", 1, settings=FEW_PARTITIONS | {"automq.admin.token.file": str(token)})
    old.settings["node.id"] = "17"
    new = UpProcess(tmp_path / "new")
    new.brokers = 2
    restore = ["restore", "--from", str(tmp_path / "old" / "bucket"), "--to", str(new.data / "bucket"), "--json"]
    with ExitStack() as stack:
        old.start()
        stack.callback(old.stop)
        client = {"bootstrap.servers": old.bootstrap, "log_level": 0}
        admin = AdminClient(client)
        topics = [NewTopic("input", 1), NewTopic("orders", 1, config={tables.ENABLE: "true"})]
        for created in admin.create_topics(topics).values():
            created.result(60)
        assert run(restore) == REFUSED
        producer, group = Producer(client | {"transactional.id": "t"}), Consumer(client | {"group.id": "g"})
        producer.init_transactions(60)
        producer.begin_transaction()
        for _ in range(2):
            producer.produce("input", b"in")
        producer.commit_transaction(60)
        write_in_transaction(producer, group, b"committed", 1)
        producer.commit_transaction(60)
        write_in_transaction(producer, group, b"open at the point", 2)
        assert run(["point", "take", f"--admin=http://127.0.0.1:{old.admin_port}", f"--token-file={token}"]) == OK
        producer.commit_transaction(60)
        group.close()
        capsys.readouterr()
        assert run(restore) == OK
        result = json.loads(capsys.readouterr().out)
        assert (result["source_cluster_id"], result["topics"]) == (admin.list_topics(timeout=60).cluster_id, 2)

    with ExitStack() as stack:
        stack.callback(new.end_leftovers)
        new.start()
        client = {"bootstrap.servers": new.bootstrap, "log_level": 0}
        admin, on_new = AdminClient(client), ("--data", str(new.data))
        wait_until(lambda: run(["cluster", "status", *on_new]) == OK, 60, "all partitions", every_s=0.5)
        assert "On hold     retention, links, tables" in capsys.readouterr().out
        assert admin.list_topics(timeout=60).cluster_id == result["cluster_id"]
        assert committed_values(client, "orders") == [b"committed"]
        producer, group = Producer(client | {"transactional.id": "t"}), Consumer(client | {"group.id": "g"})
        assert group.committed([TopicPartition("input", 0)], 60)[0].offset == 1
        producer.init_transactions(60)
        write_in_transaction(producer, group, b"after the restore", 2)
        producer.commit_transaction(60)
        assert group.committed([TopicPartition("input", 0)], 60)[0].offset == 2
        group.close()
        assert committed_values(client, "orders") == [b"committed", b"after the restore"]

        assert is_table_held(admin)
        assert run(["cluster", "release-holds", "--yes", *on_new]) == OK
        wait_until(lambda: not is_table_held(admin), 30, "the release")
        shown = capsys.readouterr()
        assert "Table workers write to the tables of 1 topic." in shown.err
        assert shown.out.endswith("Released: retention, links, tables. No hold remains.\n")
        assert run(restore) == OK
        assert json.loads(capsys.readouterr().out)["is_repeat"]
        assert new.stop() == OK
    assert run(["verify", "--deep", "--bucket", str(new.data / "bucket")]) == OK


def test_producers_that_keep_running_get_errors_instead_of_acknowledgements(tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text("a-token-of-sixteen-characters")
    buckets = [str(tmp_path / name / "bucket") for name in ("old", "new")]
    settings = FEW_PARTITIONS | {"automq.admin.token.file": str(token)}
    old, new = (BrokerProcess(Path(each).parent, bucket=each, settings=settings) for each in buckets)
    new.port, new.bootstrap = old.port, old.bootstrap
    client = {"bootstrap.servers": old.bootstrap, "log_level": 0, "reconnect.backoff.max.ms": 500}
    idempotent, transactional = (
        Producer(client | {"enable.idempotence": True}),
        Producer(client | {"transactional.id": "t"}),
    )

    def write_plain(value: bytes) -> None:
        idempotent.produce("plain", value)
        assert idempotent.flush(60) == 0

    def commit(value: bytes) -> None:
        transactional.begin_transaction()
        transactional.produce("orders", value)
        transactional.commit_transaction(60)

    old.directory.mkdir()
    with ExitStack() as stack:
        old.start()
        stack.callback(old.stop)
        admin = AdminClient(client)
        for created in admin.create_topics([NewTopic("plain", 1), NewTopic("orders", 1)]).values():
            created.result(60)
        transactional.init_transactions(60)
        write_plain(b"before")
        commit(b"before")
        assert run(["point", "take", f"--admin=http://127.0.0.1:{old.admin_port}", f"--token-file={token}"]) == OK
        write_plain(b"lost")
        commit(b"lost")
    assert run(["restore", "--from", buckets[0], "--to", buckets[1], "--topics", "plain,orders"]) == OK
    with ExitStack() as stack:
        new.start()
        stack.callback(new.stop)
        with pytest.raises(KafkaException, match="OUT_OF_ORDER_SEQUENCE_NUMBER"):
            write_plain(b"after")
        with pytest.raises(KafkaException) as refused:
            commit(b"after")
        assert refused.value.args[0].code() == KafkaError.INVALID_PRODUCER_ID_MAPPING
        assert committed_values(client, "plain") == [b"before"]
        assert committed_values(client, "orders") == [b"before"]
