"""Every metric of the contract is updated: /metrics is scraped under load, and a family that never moved fails the test."""

import shutil
import socket
import struct
import threading
from pathlib import Path

import pytest
from automq_broker.cli import OK, run
from automq_broker.contract.metrics import METRICS, Kind, Metric
from automq_broker.wire.apis import k49_alter_client_quotas as k49
from automq_broker.wire.frames import encode_request
from confluent_kafka import Consumer, Producer
from confluent_kafka.admin import AdminClient, NewTopic
from fakes.processes.broker_process import BrokerProcess
from fakes.processes.child_process import wait_until
from fakes.storage.faulty_s3 import SLOW_DOWN, faulty_s3
from fakes.system import needs_loopback_range
from process.load import make_topic, produce, read_back, watched
from process.metrics_support import AFTER_A_DEATH, IN_CLUSTER

MIB = 1 << 20
SMALL = {
    "s3.wal.capacity": str(64 * MIB),
    "s3.wal.upload.threshold": str(4 * MIB),
    "s3.wal.upload.interval.ms": "300",
    "s3.wal.cache.size": str(8 * MIB),
    "s3.block.cache.size": str(8 * MIB),
    "queued.max.request.bytes": str(4 * MIB),
}

IN_OUTAGE = {
    "automq_backpressure_state",
    "automq_backpressure_waiting",
    "automq_backpressure_waited_total",
    "automq_backpressure_timed_out_total",
    "automq_bucket_trouble",
    "automq_controller_unknown_outcomes_total",
    "automq_controller_waiting",
}
"""Metrics that move during a bucket outage: see the second test."""

WITH_LOST_OBJECT = {"automq_storage_errors_total"}
"""Metrics that move when an object is lost: see the third test."""

WITH_COMPACTION = {
    "automq_cleaner_bytes_total",
    "automq_cleaner_dirty_bytes",
    "automq_cleaner_first_dirty_offset",
    "automq_cleaner_max_delay_seconds",
    "automq_cleaner_pass_seconds_count",
    "automq_cleaner_uncleanable_partitions",
}
"""Seen with a compacted topic: see tests/clients/test_compaction.py and tests/unit_broker/engine/cleaner/test_safety.py."""

WITH_SHARE_GROUPS = {metric.name for metric in METRICS if metric.name.startswith("automq_share_")}
"""Seen with share consumers: see tests/unit_broker/shares/test_groups.py."""

WITH_LINKS = {metric.name for metric in METRICS if metric.name.startswith("automq_link_")}
"""Seen with a link: see tests/process/test_link_recovery.py."""

WITH_SCHEMAS = {metric.name for metric in METRICS if metric.name.startswith("automq_schema_registry_")}
"""Seen with the schema registry: see tests/process/test_schema_migration.py."""

WITH_TRASH_AND_POINTS = {
    "automq_trash_topics",
    "automq_trash_bytes",
    "automq_retention_hold_age_seconds",
    "automq_restore_points",
    "automq_restore_point_age_seconds",
    "automq_restore_point_pinned_bytes",
}
"""Metrics that move after a topic is deleted and a restore point is taken: see the last test."""

WITH_COPIES = {metric.name for metric in METRICS if metric.name.startswith(("automq_copy_", "automq_topic_copies"))}
WITH_COPIES.add("automq_copy_confirmation_seconds_count")
"""Seen with a follower: see tests/unit_broker/admin/test_copy_reports.py and tests/commands/test_durability.py."""

WITH_RELAYS = {metric.name for metric in METRICS if metric.name.startswith("automq_relay")}
"""Seen with relays: see tests/process/test_relay.py and tests/unit_broker/relay/test_addresses.py."""

WITH_ZONES = {metric.name for metric in METRICS if metric.name.startswith(("automq_zone_", "automq_cross_zone_"))}
"""Seen with broker.rack: see tests/clients/test_zones.py, and the cost dashboard in tests/charts/test_prometheus.py."""


RARE = {
    "automq_node_cpu_wait_seconds_total": "on a busy Linux host: unit_broker/admin/test_utilisation.py",
    "automq_group_adjusted_offset": "after a lost WAL: clients/test_wal_loss_gap.py",
    "automq_topic_stored_bytes": "in the next minute's cost report: unit_broker/admin/test_usage.py",
    "automq_prefix_stored_bytes": "the same",
    "automq_user_stored_bytes": "the same",
    "automq_client_gauge": "with a subscription: clients/test_client_metrics.py",
    "automq_client_counter_total": "the same",
    "automq_client_pushes_refused_total": "the same",
    "automq_controller_snapshots_total": "after 1000 commits",
    "automq_erasure_oldest_age_seconds": "a scan after a deletion: unit_broker/engine/object_compaction/test_erasure.py",
    "automq_erasure_rewritten_bytes_total": "the same",
    "automq_forgotten_producers_total": "above 18000 producers: unit_broker/engine/producer_state/test_producer_budget.py",
    "automq_orphans_held_back_bytes": "with many unknown objects: unit_broker/cluster_jobs/test_erasure.py",
    "automq_trash_purged_early_total": "above 10000 topics in the trash",
    "automq_clock_skew_seconds": "with a wrong clock; see test_wrong_clock.py",
    "automq_group_lag_omitted": "above 20000 rows",
    "automq_partition_end_omitted": "above 20000 rows",
    "automq_moves_waiting": "for less than the pause between two scrapes",
    "automq_balancer_under_way": "the same",
    "automq_transaction_markers_unconfirmed": "the same",
    "automq_balancer_uneven": "while no move helps",
    "automq_wal_denied": "with a log in a bucket that denies it: test_wal_bucket_metrics.py",
}
"""Metrics that would need minutes of load here. The unit tests of their packages cover them."""


def sample_name(metric: Metric) -> str:
    """Return the name of the sample that shows whether the family moved."""
    return metric.name + ("_count" if metric.kind in (Kind.HISTOGRAM, Kind.SUMMARY) else "")


def values(count: int, size: int = 10_000) -> list[bytes]:
    return [b"%08d" % number + b"x" * (size - 8) for number in range(count)]


def break_rules(port: int) -> None:
    """Send a request with an unsupported version, so that the broker closes the connection."""
    with socket.create_connection(("127.0.0.1", port)) as peer:
        peer.sendall(struct.pack(">ihhih", 10, 3, 999, 1, 0))
        assert peer.recv(1) == b""


def knock_from_elsewhere(port: int) -> None:
    """Connect from an address whose connection limit is zero."""
    with socket.create_connection(("127.0.0.1", port), source_address=("127.0.0.2", 0)) as peer:
        assert peer.recv(1) == b""


def hold_memory(port: int, moved: set[str]) -> None:
    """Announce two large requests and send neither: the second one waits for the first one's memory."""
    peers = [socket.create_connection(("127.0.0.1", port)) for _ in range(2)]
    for peer in peers:
        peer.sendall(struct.pack(">i", 3 * MIB) + b"\0" * 100_000)
    wait_until(lambda: "automq_connections_waiting_for_memory" in moved, 10, "somebody waits for memory")
    for peer in peers:
        peer.close()


def transact(bootstrap: str, moved: set[str]) -> None:
    """Keep a transaction open until the metrics show it."""
    producer = Producer({"bootstrap.servers": bootstrap, "transactional.id": "x"})
    producer.init_transactions(30)
    producer.begin_transaction()
    producer.produce("t", b"open")
    assert producer.flush(30) == 0
    ages = {"automq_last_stable_offset_held_seconds", "automq_transaction_oldest_seconds"}
    wait_until(lambda: ages <= moved, 10, "the open transaction shows")
    producer.commit_transaction(30)


def exceed_quota(broker: BrokerProcess, moved: set[str]) -> None:
    """Produce eleven seconds' worth of the quota at once."""
    quota = k49.AlterClientQuotasRequestEntryData(
        entity=[k49.AlterClientQuotasRequestEntityData(entity_type="client-id", entity_name="greedy")],
        ops=[k49.OpData(key="producer_byte_rate", value=10_000.0)],
    )
    with socket.create_connection(("127.0.0.1", broker.port)) as peer:
        peer.sendall(encode_request(49, 1, 1, "admin", k49.AlterClientQuotasRequest(entries=[quota])))
        assert peer.recv(1024)
    assert produce(broker.bootstrap, "t", values(1, 110_000), **{"client.id": "greedy"})
    wait_until(lambda: "automq_throttled_seconds_count" in moved, 10, "the throttle shows")


@pytest.mark.thorough
@needs_loopback_range
def test_a_load_moves_every_metric_that_does_not_need_a_fault(tmp_path: Path) -> None:
    settings = {**SMALL, "max.connections.per.ip.overrides": "127.0.0.2:0", "s3.object.block.size": "65536"}
    broker = BrokerProcess(tmp_path, settings=settings)
    broker.start()
    with watched(broker.metrics) as moved:
        make_topic(broker.bootstrap, "t")
        make_topic(broker.bootstrap, "empty")
        sent = values(3000)
        assert len(produce(broker.bootstrap, "t", sent)) == len(sent)
        # The first read misses the small block cache and causes evictions. The second, of a few records, hits it.
        assert read_back(broker.bootstrap, "t", len(sent)) == sent
        for _ in range(2):
            assert read_back(broker.bootstrap, "t", 50) == sent[:50]
        group = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "g", "auto.offset.reset": "earliest"})
        group.subscribe(["t"])
        assert len(group.consume(100, 20)) == 100
        group.commit(asynchronous=False)
        group.close()
        assert read_back(broker.bootstrap, "empty", 1, timeout_s=1) == []  # a long poll
        transact(broker.bootstrap, moved.names)
        exceed_quota(broker, moved.names)
        break_rules(broker.port)
        knock_from_elsewhere(broker.port)
        hold_memory(broker.port, moved.names)
        wait_until(
            lambda: "automq_controller_renewals_total" in moved.names, 10, "the controller renews its leadership"
        )
        wait_until(lambda: "automq_cpu_share_seconds_total" in moved.names, 20, "utilisation is measured")
    broker.stop()
    elsewhere = IN_OUTAGE | WITH_LOST_OBJECT | WITH_COMPACTION | IN_CLUSTER | AFTER_A_DEATH | WITH_LINKS | set(RARE)
    elsewhere |= WITH_RELAYS | WITH_ZONES | WITH_SCHEMAS | WITH_TRASH_AND_POINTS | WITH_COPIES
    assert {sample_name(metric) for metric in METRICS} - elsewhere - WITH_SHARE_GROUPS - moved.names == set()


@pytest.mark.thorough
def test_an_outage_of_the_bucket_moves_the_metrics_of_back_pressure_and_loses_nothing(tmp_path: Path) -> None:
    with faulty_s3() as s3:
        broker = BrokerProcess(tmp_path, bucket=s3.uri(), settings=SMALL, environment=s3.environment)
        broker.start()
        make_topic(broker.bootstrap, "t")
        sent = values(9000)
        acked: list[bytes] = []

        def load() -> None:
            acked.extend(
                produce(broker.bootstrap, "t", sent, **{"request.timeout.ms": 2000, "message.timeout.ms": 120_000})
            )

        with watched(broker.metrics) as moved:
            thread = threading.Thread(target=load)
            thread.start()
            # Allocating a producer id writes metadata. Once the producer has one, producing needs no bucket.
            wait_until(lambda: "automq_wal_batches_total" in moved.names, 20, "the load has begun")
            s3.refuse = SLOW_DOWN
            wait_until(lambda: "automq_backpressure_timed_out_total" in moved.names, 60, "a producer was told to wait")
            wait_until(lambda: "write-ahead log is full" in broker.readiness(), 10, "/readyz says that the log is full")
            assert broker.is_ready(), "an outage of the bucket takes no broker out of service"
            assert broker.status()["bucket"]["trouble"] is not None
            admin = AdminClient({"bootstrap.servers": broker.bootstrap})
            topics = [admin.create_topics([NewTopic(name, 1, 1)], request_timeout=60)[name] for name in ("a", "b", "c")]
            wait_until(lambda: "automq_controller_waiting" in moved.names, 10, "metadata commands wait")
            s3.refuse = None
            thread.join()
            for topic in topics:
                topic.result(60)
        assert IN_OUTAGE - moved.names == set()
        assert acked == sent
        assert read_back(broker.bootstrap, "t", len(sent), timeout_s=60) == sent
        wait_until(broker.is_ready, 30, "ready again")
        broker.stop()


def test_lost_object_is_reported_as_a_storage_error_and_the_broker_keeps_running(tmp_path: Path) -> None:
    broker = BrokerProcess(tmp_path, settings=SMALL)
    broker.start()
    make_topic(broker.bootstrap, "t")
    produce(broker.bootstrap, "t", values(50))
    broker.stop()
    for directory in (tmp_path / "data" / "bucket" / "data").iterdir():
        shutil.rmtree(directory)
    broker.start()
    with watched(broker.metrics) as moved:
        consumer = Consumer({"bootstrap.servers": broker.bootstrap, "group.id": "r", "auto.offset.reset": "earliest"})
        consumer.subscribe(["t"])
        for _ in range(20):
            consumer.poll(0.2)
            if moved.names >= WITH_LOST_OBJECT:
                break
        consumer.close()
    assert moved.names >= WITH_LOST_OBJECT
    assert broker.is_ready()
    broker.stop()


@pytest.mark.thorough
def test_a_deleted_topic_shows_in_the_trash_and_then_in_the_restore_point_that_keeps_it(tmp_path: Path) -> None:
    token = tmp_path / "token"
    token.write_text("a-token-of-sixteen-characters")
    broker = BrokerProcess(tmp_path, settings={**SMALL, "automq.admin.token.file": str(token)})
    broker.start()
    with watched(broker.metrics) as moved:
        admin = AdminClient({"bootstrap.servers": broker.bootstrap})
        admin.create_topics([NewTopic("t", 1, config={"automq.trash.retention.ms": "5000"})])["t"].result(30)
        assert len(produce(broker.bootstrap, "t", values(10))) == 10
        assert run(["point", "take", f"--admin=http://127.0.0.1:{broker.admin_port}", f"--token-file={token}"]) == OK
        assert "automq_restore_point_pinned_bytes" not in moved.names
        admin.create_topics([NewTopic("held", 1)])["held"].result(30)
        admin.delete_topics(["held"])["held"].result(30)
        assert run(["topic", "restore", "held", "--bootstrap-server", broker.bootstrap]) == OK
        admin.delete_topics(["t"])["t"].result(30)
        wait_until(lambda: moved.names >= WITH_TRASH_AND_POINTS, 60, "the topic is trashed, and then purged")
    broker.stop()
