"""A backup of a cluster of real engines on fakes, and helpers that restore it and read the result."""

import asyncio
import uuid
from functools import cache
from random import Random

from automq_broker.contract import tables
from automq_broker.groups import record_codec
from automq_broker.groups.consumer.record_values import (
    EpochRecord,
    Subscriber,
    SubscriberRecord,
    TargetRecord,
)
from automq_broker.groups.modern.base_types import GroupEpoch, TargetEpoch
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.groups.record_values import CommittedOffset, GroupRecord, GroupValue, MemberValue, OffsetRecord
from automq_broker.kernel.steps import finish
from automq_broker.metadata import keyspaces
from automq_broker.metadata.commands import CreateTopic, DeleteTopic, SetConfigs
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.metadata.rows import CORDON_CONFIG, ResourceType
from automq_broker.metadata.serde.head import build_backup_marker
from automq_broker.metadata.serde.point import StoredPoint, decode_point, encode_point
from automq_broker.metadata.serde.snapshots import encode_snapshot
from automq_broker.objects.keys import DATA_PREFIX, HEAD_KEY, point_key
from automq_broker.offline.bucket import DeadlineBucket
from automq_broker.offline.metadata import read_cluster
from automq_broker.offline.restore.run import RestoreRequest, restore
from automq_broker.transactions import records as transaction_records
from automq_broker.transactions.messages import TransactionRecord
from automq_broker.transactions.transaction import TopicPartition, begun
from automq_broker.wire import records
from fakes.engine.moves_world import Cluster, in_cluster, one_batch
from fakes.engine.transactions import transactional
from fakes.storage.memory_bucket import MemoryBucket, MemoryStore
from fakes.virtual_time import LoopClock, run_virtual

IDEMPOTENT, TRANSACTIONAL = 3, 7
POINT_MS = 1_600_000_000_000
POINT_KEY = point_key(4, POINT_MS)
SHORT_LIVED = {"retention.ms": "1", "segment.ms": "1", tables.ENABLE: "true"}

_PREPARED = begun(TRANSACTIONAL, 60_000, 1).joined([TopicPartition("orders", 0)], 1, 1).ended(1, 1, is_commit=True)
_MEMBER = MemberValue(
    member_id="m",
    instance_id=None,
    client_id="c",
    client_host="h",
    rebalance_timeout_ms=300_000,
    session_timeout_ms=45_000,
    subscription=b"",
    assignment=b"",
)
_GROUP = GroupValue(
    protocol_type="consumer", generation=5, protocol_name="range", leader="m", state_ms=1, members=(_MEMBER,)
)
_GROUP_RECORDS = (
    GroupRecord("classic", _GROUP),
    OffsetRecord("classic", "orders", 0, CommittedOffset(1, leader_epoch=0, commit_ms=1)),
    OffsetRecord("ahead", "orders", 0, CommittedOffset(900, leader_epoch=0, commit_ms=1)),
    EpochRecord("modern", GroupEpoch(3)),
    TargetRecord("modern", TargetEpoch(3, 1)),
    SubscriberRecord("modern", "m", Subscriber(client_id="c", client_host="h", topics=frozenset({"orders"}))),
)


def _group_batch(rows, **producer):
    encoded = map(record_codec.encode, rows)
    return records.encode_batch(
        [records.Record(timestamp=1, key=key, value=value) for key, value in encoded], **producer
    )


async def _fill(cluster: Cluster) -> dict[str, bytes]:
    """Write records, and return the objects of a backup. The coordinator's log has an older transaction."""
    node = await cluster.start(1)
    for number, name in enumerate((TRANSACTIONS_TOPIC, GROUPS_TOPIC, "orders", "secrets", "trashed", "empty"), 1):
        configs = SHORT_LIVED if name == "secrets" else {}
        partitions = 6 if name == "empty" else 1
        topic = CreateTopic(name=name, topic_id=uuid.UUID(int=number), partitions=partitions, configs=configs)
        await cluster.control.submit(topic)
    await node.serves(list(cluster.control.state.streams))
    engine = node.running.engine
    key, value = transaction_records.encode(TransactionRecord("t", _PREPARED))
    await engine.partition(TRANSACTIONS_TOPIC, 0).append(records.encode_batch([records.Record(-1, 1, key, value)]))
    await engine.partition(GROUPS_TOPIC, 0).append(_group_batch(_GROUP_RECORDS))
    for sequence in range(2):
        for name in ("orders", "secrets", "trashed"):
            batch = one_batch(f"{name} {sequence}".encode(), producer=IDEMPOTENT, sequence=sequence)
            await engine.partition(name, 0).append(batch)
        await engine.uploader.upload_all()
    for name in ("orders", "trashed"):
        await engine.partition(name, 0).append(transactional(TRANSACTIONAL, 2, 0, b"uncommitted"))
    pending = [OffsetRecord("classic", "orders", 0, CommittedOffset(2))]
    producer = {"producer_id": TRANSACTIONAL, "producer_epoch": 2, "base_sequence": 0, "is_transactional": True}
    await engine.partition(GROUPS_TOPIC, 0).append(_group_batch(pending, **producer))
    await engine.uploader.upload_all()
    for command in (
        DeleteTopic(topic_id=uuid.UUID(int=5), now_ms=LoopClock().now_ms()),
        SetConfigs(resource_type=ResourceType.BROKER, resource_name="1", upserts={CORDON_CONFIG: "*"}),
        SetConfigs(resource_type=ResourceType.BROKER, resource_name="", upserts={"log.retention.ms": "5"}),
        keyspaces.SCRAM_CREDENTIALS.command({"alice": "verifier"}),
        keyspaces.ERASED_UNTIL.command({1: 5}),
        keyspaces.FAILOVERS.as_text().command({"1": "{}"}),
    ):
        await cluster.control.submit(command)
    state = cluster.control.state
    objects = {key: cluster.store.data(key) for key in cluster.store.keys(DATA_PREFIX)}
    return objects | {POINT_KEY: point_of(state), HEAD_KEY: build_backup_marker(state.cluster_id)}


def point_of(state, number=4, created_ms=POINT_MS) -> bytes:
    snapshot = list(encode_snapshot(state))
    point = StoredPoint(cluster_id=state.cluster_id, number=number, created_ms=created_ms, snapshot=snapshot)
    return b"".join(finish(encode_point(point)))


@cache
def _backup() -> dict[str, bytes]:
    return run_virtual(in_cluster(_fill))


def backup(*records_to_replay) -> MemoryStore:
    """Return a new copy of the backup, with these metadata records applied to its point."""
    store = MemoryStore()
    for key, data in _backup().items():
        store.plant(key, data)
    state = point_in(store)
    for record in records_to_replay:
        state.replay(record)
    store.plant(POINT_KEY, point_of(state))
    return store


def point_in(store: MemoryStore):
    return decode_point(store.data(POINT_KEY)).state()


def contents(store: MemoryStore) -> dict[str, bytes]:
    return {key: store.data(key) for key in store.keys()}  # noqa: SIM118


def offline(bucket) -> DeadlineBucket:
    return DeadlineBucket(MemoryBucket(bucket) if isinstance(bucket, MemoryStore) else bucket, Random(0), 120)


async def restoring(source, target, /, seed=1, **request):
    """Restore between two stores or buckets."""
    wanted = RestoreRequest(**{"source": "s3://backups", **request})
    now_ms = LoopClock().now_ms()
    return await restore(offline(source), offline(target), wanted, rng=Random(100 + seed), now_ms=now_ms)


async def state_of(store: MemoryStore):
    return (await read_cluster(offline(store), Random(0)))[1]


def in_restored_cluster(work, source=None, **request) -> None:
    """Restore the backup, and call `work` with the new cluster, whose controller runs."""
    source = source or backup()

    async def scenario() -> None:
        cluster = Cluster()
        await restoring(source, cluster.store, **request)
        async with cluster.running():
            await asyncio.wait_for(work(cluster), 600)

    run_virtual(scenario())
