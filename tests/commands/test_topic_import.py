"""`automq topic import` with real brokers: from the cluster's own point, and from a backup into another cluster."""

from contextlib import ExitStack
from pathlib import Path

import pytest
from automq_broker.contract.offset_gaps import GAP_OFFSETS
from clients.confluent import read_partition
from commands.world import Ended, Shell, automq, produce, started
from confluent_kafka import OFFSET_INVALID, Consumer, Producer, TopicPartition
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


def test_a_topic_that_lost_its_records_to_retention_is_imported_beside_it_and_into_staging(tmp_path: Path) -> None:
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

        (config := tmp_path / "1.properties").write_text(
            f"s3.data.buckets={tmp_path / 'bucket'}\nautomq.admin.token.file={token}\n"
        )
        command = ["topic", "import", "orders", "--config", config, admin[0]]
        assert "already exists" in automq(*command).err
        planned = automq(*command, "--as", "old", "--dry-run", "--json").json
        assert planned["removed_since"] == [{"partition": 0, "start_offset": 0, "end_offset": 3}]
        assert shell("topic", "trash", "--json").json == []
        _succeeds(ended := automq(*command, "--as", "old"))
        assert "imported topic orders as old: 2 partitions" in ended.out
        assert shell("topic", "describe", "old", "--json").json[0]["is_held"]
        assert _committed(live, "old") == {0: "a", 1: "b"}
        assert _committed(live, "orders") == {4: "newer"}
        offsets = reports.committed([orders, TopicPartition("old", 0)], _PATIENCE_S)
        assert [each.offset for each in offsets] == [4, OFFSET_INVALID]

        _succeeds(automq("backup", "--from", tmp_path / "bucket", "--to", tmp_path / "backup", "--point", 1))
        staging = started(tmp_path / "staging", str(tmp_path / "staging-bucket"), **settings)
        stack.callback(staging.stop)
        command = ["topic", "import", "orders", "--from", tmp_path / "backup", admin[1]]
        command.append(f"--admin=http://127.0.0.1:{staging.admin_port}")
        assert "the bucket holds cluster" in automq(*command, "--bucket", tmp_path / "bucket").err
        _succeeds(automq(*command, "--bucket", tmp_path / "staging-bucket"))
        assert _committed(staging, "orders") == {0: "a", 1: "b"}
        _in_transaction(staging, "afterwards").commit_transaction(_PATIENCE_S)
        *old, (offset, value) = _committed(staging, "orders").items()
        assert (old, value, offset > GAP_OFFSETS) == ([(0, "a"), (1, "b")], "afterwards", True)
