"""Upsert tables with a real broker and a real worker. DuckDB reads the tables."""

import pytest
from automq_broker.contract import tables
from automq_broker.tables.worker import ordering
from automq_broker.tables.worker.reader import Reader
from commands.test_tables import site  # noqa: F401
from commands.world import automq, consume
from confluent_kafka import Producer
from unit_broker.tables.upserts.support import DEBEZIUM, PLACEHOLDER, change, key_change

pytestmark = pytest.mark.thorough


def send(site, topic, records):  # noqa: F811
    producer = Producer({"bootstrap.servers": site.broker.bootstrap})
    for partition, timestamp, key, value, *headers in records:
        producer.produce(topic, value, key, partition, timestamp=timestamp, headers=next(iter(headers), None) or None)
    assert producer.flush(30) == 0


def compact_now(site, topic):  # noqa: F811
    admin = f"--admin=http://127.0.0.1:{site.broker.admin_port}"
    automq("cluster", "erase", "--wait", "--topics", topic, admin, "--token-file", site.token)


def test_the_table_has_the_last_record_of_each_key_and_halts_if_the_mode_changes(site):  # noqa: F811
    site.create("latest", {tables.UPSERT: "true", tables.VALUE_TYPE: "json"})
    send(site, "latest", [(0, 2000, "a", '"old"'), (1, 2000, "b", '"deleted"')])
    site.wait_for(tables.ROWS, "latest", 2)
    send(site, "latest", [(0, 1500, "a", '"new"'), (1, 2000, "b", None)])
    site.wait_for(tables.ROWS, "latest", 4)
    assert site.lake.query(("default", "latest"), "SELECT decode(_key), value FROM t") == [("a", '"new"')]
    site.set("latest", tables.UPSERT, "false")
    assert "is an upsert table" in site.status("latest", "halted").reason


def test_a_key_change_waits_for_the_backlog_of_the_old_key_in_another_partition(site):  # noqa: F811
    configs = {tables.CONFIG_PREFIX + name: value for name, value in DEBEZIUM.items()}
    site.create("shop", configs | {tables.ENABLE: "false", tables.COMMIT_INTERVAL_MS: "100"})
    updates = [change({"id": 1, "body": f"{number:0100000}"}) for number in range(300)]
    *deleted, created = key_change(1, {"id": 2, "body": PLACEHOLDER})
    send(site, "shop", [(1, 2000, *created), *((0, 1000 + at, *each) for at, each in enumerate([*updates, *deleted]))])
    site.set("shop", tables.ENABLE, "true")
    site.wait_for(tables.ROWS, "shop", 303)
    assert site.lake.query(("default", "shop"), "SELECT id, ltrim(body, '0') FROM t") == [(2, "299")]


def test_a_deleted_key_does_not_return_from_the_backlog_of_another_partition(site):  # noqa: F811
    site.create("moved", {tables.UPSERT: "true", tables.ENABLE: "false", tables.COMMIT_INTERVAL_MS: "100"})
    backlog = [(0, 1000 + at, "other", b"v" * 100_000) for at in range(300)]
    send(site, "moved", [*backlog, (0, 2000, "moved", "old"), (1, 3000, "moved", None)])
    site.set("moved", tables.ENABLE, "true")
    site.wait_for(tables.ROWS, "moved", 302)
    assert site.lake.query(("default", "moved"), "SELECT decode(_key) FROM t") == [("other",)]


def test_markers_and_aborted_records_do_not_halt_a_table_that_is_late(site):  # noqa: F811
    site.create("atomic", {tables.UPSERT: "true", "cleanup.policy": "compact", "delete.retention.ms": "0"})
    site.create("uncompacted", {tables.ENABLE: "false"})
    producer = Producer({"bootstrap.servers": site.broker.bootstrap, "transactional.id": "atomic"})
    producer.init_transactions(30)
    for value, end in enumerate([producer.commit_transaction, producer.abort_transaction, producer.commit_transaction]):
        producer.begin_transaction()
        producer.produce("atomic", str(value), "a", 0)
        producer.produce("uncompacted", str(value), "a", 0)
        assert producer.flush(30) == 0
        end(30)
    site.wait_for(tables.ROWS, "atomic", 2)
    site.status("atomic", "running", lag=0)
    assert site.lake.query(("default", "atomic"), "SELECT decode(value) FROM t") == [("2",)]
    compact_now(site, "atomic")
    assert site.cluster.gap_ends("atomic")[0] > 0
    assert site.cluster.gap_ends("uncompacted") == {0: 0, 1: 0}


def test_a_table_that_may_have_missed_a_tombstone_halts_until_it_is_reset(site):  # noqa: F811
    site.create("late", {tables.UPSERT: "true", "cleanup.policy": "compact", "delete.retention.ms": "0"})
    send(site, "late", [(0, 1000, "a", "0")])
    site.wait_for(tables.ROWS, "late", 1)
    site.set("late", tables.ENABLE, "false")
    site.wait_for(tables.HALTED, "late", None)
    send(site, "late", [(0, 2000, "a", None), (0, 3000, "b", "1")])
    compact_now(site, "late")
    assert consume(site.broker, "late") == {2: "1"}
    site.set("late", tables.ENABLE, "true")
    assert "may keep rows that were deleted" in site.status("late", "halted").reason
    site.set("late", "delete.retention.ms", "86400000")
    assert "is reset" in site.automq("tables", "reset", "late", "--yes", *site.catalog).out
    site.status("late", "running", lag=0)
    assert site.lake.query(("default", "late"), "SELECT decode(value) FROM t ORDER BY 1") == [("0",), ("1",)]


def test_pausing_partitions_loses_and_repeats_no_record(site, monkeypatch):  # noqa: F811
    monkeypatch.setattr(ordering, "_PARTITION_BYTES_MIN", 0)
    monkeypatch.setattr(ordering, "_HELD_BYTES", 2 << 20)
    site.create("paused", {tables.ENABLE: "false"})
    send(site, "paused", [(at // 1500 % 2, 1000 + at, None, b"v" * 3000) for at in range(9000)])
    offsets, times, clock = {0: 0, 1: 0}, [], iter(range(3000))
    inner = Reader({"bootstrap.servers": site.broker.bootstrap}, "paused", offsets, tables=64)
    reader = ordering.OrderedReader(inner, offsets, lambda: next(clock))
    try:
        while len(times) < 9000:
            times += sorted(each.timestamp()[1] for each in reader.read().records)
    finally:
        reader.close()
    assert times == list(range(1000, 10_000))
