"""The manual's way to bring one topic back from a restore point, with a group and a transactional producer."""

from contextlib import ExitStack
from pathlib import Path

import pytest
from clients.confluent import read_partition
from commands.world import Ended, Shell, automq, produce, started
from confluent_kafka import Consumer, Producer, TopicPartition
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until

pytestmark = pytest.mark.thorough

_PATIENCE_S = 60


def _succeeds(ended: Ended) -> None:
    assert ended.code == 0, ended.err


def _committed(broker: BrokerProcess, topic: str) -> dict[int, str]:
    return {each.offset(): each.value().decode() for each in read_partition(broker.bootstrap, topic, 0)}


def _in_transaction(broker: BrokerProcess, value: str) -> Producer:
    """Start the application's producer, and leave its transaction open after one record."""
    producer = Producer({"bootstrap.servers": broker.bootstrap, "transactional.id": "shop"})
    producer.init_transactions(_PATIENCE_S)
    producer.begin_transaction()
    producer.produce("orders", value, partition=0)
    assert producer.flush(_PATIENCE_S) == 0
    return producer


def test_a_topic_that_lost_its_records_to_retention_comes_back_for_its_clients(tmp_path: Path) -> None:
    (token := tmp_path / "token").write_text("a-token-of-sixteen-characters")
    settings = {"automq.admin.token.file": str(token), "log.retention.check.interval.ms": "200"}
    with ExitStack() as stack:
        live = started(tmp_path / "live", str(tmp_path / "bucket"), **settings)
        stack.callback(live.stop)
        shell, admin = Shell(live.bootstrap), [f"--admin=http://127.0.0.1:{live.admin_port}", f"--token-file={token}"]
        reports = Consumer({"bootstrap.servers": live.bootstrap, "group.id": "reports"})
        stack.callback(reports.close)
        produce(live, "orders", ["a", "b"])
        reports.commit(offsets=[TopicPartition("orders", 0, 1)], asynchronous=False)
        shop = _in_transaction(live, "open at the point")
        _succeeds(automq("point", "take", *admin))
        shop.commit_transaction(_PATIENCE_S)
        reports.commit(offsets=[TopicPartition("orders", 0, 4)], asynchronous=False)

        _succeeds(shell("topic", "configs", "orders", "--set", "retention.ms=1"))
        orders = TopicPartition("orders", 0)
        wait_until(lambda: reports.get_watermark_offsets(orders)[0] >= 3, _PATIENCE_S, "retention", every_s=0.2)
        _succeeds(shell("topic", "configs", "orders", "--set", "retention.ms=604800000"))
        produce(live, "orders", ["newer"])

        _succeeds(automq("restore", "--from", tmp_path / "bucket", "--topics", "orders", "--to", tmp_path / "restored"))
        old = started(tmp_path / "old", str(tmp_path / "restored"))
        stack.callback(old.stop)
        _succeeds(shell("topic", "delete", "orders", "--yes"))
        _succeeds(shell("topic", "restore", "orders", "--as", "orders-newer"))
        selection = ["--topics", "orders", "--groups", "reports"]
        _succeeds(automq("link", "create", "old", "--source", old.bootstrap, *selection, *admin))
        wait_until(lambda: "following" in automq("link", "status", "old", *admin).out, _PATIENCE_S, "the copy")
        _succeeds(automq("link", "promote", "old", "orders", "--producers-stopped", *admin))
        _succeeds(automq("link", "delete", "old", *admin))
        assert shell("topic", "describe", "orders", "--json").json[0]["is_held"]

        _in_transaction(live, "afterwards").commit_transaction(_PATIENCE_S)
        assert _committed(live, "orders") == {0: "a", 1: "b", 4: "afterwards"}
        assert _committed(live, "orders-newer") == {4: "newer"}
        offsets = reports.committed([orders, TopicPartition("orders-newer", 0)], _PATIENCE_S)
        assert [each.offset for each in offsets] == [1, 4]
