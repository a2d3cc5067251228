"""An in-memory source cluster for tests of links, which works on the virtual-time loop.

A test scripts a `FakeCluster` and gives `FakeSources({"old:9092": cluster})` to the code under test:

    cluster = FakeCluster(brokers=3, rng=Random(seed))
    log = cluster.create_topic("orders", partitions=2).logs[0]
    log.write([b"a", (b"key", b"b")])
    log.write([b"c"], producer_id=7, is_transactional=True)
    log.end_transaction(7, commit=False)
    cluster.failure_rate = 0.1
"""

import asyncio
from bisect import bisect_left
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from random import Random

from automq_broker.link.source import (
    CLUSTER,
    NO_TOPIC_ID,
    Committed,
    ConfigValue,
    Fetched,
    GroupOffsets,
    IncompleteGroupList,
    Listed,
    Position,
    Produced,
    SourceGroup,
    SourceMetadata,
    SourcePartition,
    SourceTopic,
    SourceUnavailable,
    TopicConfigs,
    TopicPartition,
    WrongCluster,
)
from automq_broker.security.acls import AclAuthorizer, Kind, Operation, Resource
from automq_broker.wire import record_filter, records
from automq_broker.wire.batches import BATCH_HEADER_BYTES, HEADER, read_batch_header, stamp, stamp_crc
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.markers import Marker, encode_marker, read_marker
from automq_broker.wire.records import Record

_LIMIT = 1 << 30
_NOTHING = memoryview(b"")


class FakeLog:
    """One partition. `batches` holds raw batches in offset order, and a test may edit it, for example to damage one."""

    def __init__(self, cluster, leader):
        self._cluster = cluster
        self.leader = leader
        self.leader_epoch = 0
        self.batches = []
        self.start = 0
        self.end = 0
        self.hidden = []
        """The batches below `start` that `undelete` brings back."""
        self.stored_start = 0
        self.gaps = ()
        """The ranges of offsets that a source with `is_automq` reports as skipped."""
        self.replicated = None
        """Set this to hold the high watermark below the log end."""
        self.open_transactions = {}
        """The first offset of each open transaction, by producer id."""
        self._next_sequences = Counter()
        self._recent = defaultdict(list)

    @property
    def high_watermark(self):
        return self.end if self.replicated is None else min(self.replicated, self.end)

    @property
    def stable_offset(self):
        return min([self.high_watermark, *self.open_transactions.values()])

    def append(self, batch):
        """Append a raw batch at the log end without any check, and return its base offset."""
        stamped = bytearray(batch)
        stamp(stamped, self.end, self.leader_epoch)
        self.batches.append(bytes(stamped))
        header = self._track(stamped)
        self.end = header.last_offset + 1
        self._cluster.wake()
        return header.base_offset

    def write(self, values, *, timestamp=None, producer_id=-1, producer_epoch=0, **options):
        """Append one batch of values, (key, value) pairs or Records. `options` go to `encode_batch`."""
        at = self._cluster.now_ms if timestamp is None else timestamp
        pairs = [each if isinstance(each, tuple) else (None, each) for each in values]
        rows = [each if isinstance(each, Record) else Record(-1, at, *each) for each in pairs]
        if producer_id >= 0:
            sequence = self._next_sequences[producer_id, producer_epoch]
            options = {"producer_epoch": producer_epoch, "base_sequence": sequence} | options
        return self.append(records.encode_batch(rows, producer_id=producer_id, **options))

    def end_transaction(self, producer_id, *, commit, producer_epoch=0, coordinator_epoch=0):
        """Append a commit or abort marker, and return its offset."""
        marker, now_ms = Marker(coordinator_epoch, commit), self._cluster.now_ms
        return self.append(encode_marker(marker, producer_id=producer_id, producer_epoch=producer_epoch, now_ms=now_ms))

    def write_old_format(self, magic=1):
        """Append one message whose magic byte is that of format v0 or v1."""
        offset = self.write([b"old"])
        self.batches[-1] = self.batches[-1][:16] + bytes([magic]) + self.batches[-1][17:]
        return offset

    def skip(self, count):
        """Leave a gap of `count` offsets before the next batch."""
        self.end += count

    def delete_before(self, offset):
        """Advance the start offset, as retention or DeleteRecords does. It may fall inside a batch."""
        self.hide_before(offset)
        self.purge()

    def hide_before(self, offset):
        """Advance the start offset so that `undelete` can lower it again, as a source with `is_automq` does."""
        self.start, self.end = offset, max(self.end, offset)
        self.hidden += self.batches[: self._index_of(offset)]
        del self.batches[: self._index_of(offset)]
        self._cluster.wake()

    def undelete(self, offset=0):
        """Make the hidden records visible again, from an offset on."""
        self.batches[:0] = self.hidden
        self.hidden = []
        self.hide_before(max(offset, self.stored_start))

    def purge(self):
        """Delete the hidden records for good."""
        self.hidden = []
        self.stored_start = self.start

    def truncate(self, offset):
        """Drop the batches that reach `offset` or beyond and raise the leader epoch, as an unclean election does."""
        index = self._index_of(offset)
        self.end = min([offset, self.end, *(read_batch_header(each).base_offset for each in self.batches[index:])])
        del self.batches[index:]
        for table in (self.open_transactions, self._next_sequences, self._recent):
            table.clear()
        for batch in self.batches:
            self._track(batch)
        self.elect(self.leader)

    def elect(self, leader):
        """Give the partition to a broker (-1 for none) at the next leader epoch."""
        self.leader, self.leader_epoch = leader, self.leader_epoch + 1
        self._cluster.wake()

    def compact(self, *, below=None, drop_tombstones=False, keep_empty=False):
        """Keep only the latest committed record of each key below an offset (default: the last batch's base offset).

        A batch without records is dropped, or with `keep_empty` stays as a header. Markers stay.
        """
        below = min(self.stable_offset, read_batch_header(self.batches[-1]).base_offset if below is None else below)
        index = self._index_of(below)
        latest = {each.key: each for each in self.read(committed=True) if each.offset < below}
        kept = {each.offset for each in latest.values() if each.value is not None or not drop_tombstones}
        cleaned = (_thinned(batch, kept, keep_empty) for batch in self.batches[:index])
        self.batches[:index] = [batch for batch in cleaned if batch]

    def read(self, *, committed=False):
        """Return the records that a consumer reads from the start offset, at either isolation level."""
        found, pending = [], defaultdict(list)
        for batch in self.batches:
            header = read_batch_header(batch)
            if header.is_control:
                ended, marker = pending.pop(header.producer_id, []), read_marker(batch)
                found += ended if marker and marker.is_commit else []
            else:
                target = pending[header.producer_id] if committed and header.is_transactional else found
                target += records.decode_records(batch, limit_bytes=_LIMIT)
        end = self.stable_offset if committed else self.high_watermark
        return sorted(each for each in found if self.start <= each.offset < end)

    def produce(self, batch):
        """Append a producer's batch with Kafka's checks of epoch and sequence. An unknown producer may start anywhere."""
        if not records.crc_is_valid(batch):
            return Produced(ErrorCode.CORRUPT_MESSAGE, -1)
        header = read_batch_header(batch)
        if recent := self._recent.get(header.producer_id):
            for each in recent:
                if (each.producer_epoch, each.base_sequence, each.last_sequence) == (
                    header.producer_epoch,
                    header.base_sequence,
                    header.last_sequence,
                ):
                    return Produced(0, each.base_offset)
            if header.producer_epoch < recent[-1].producer_epoch:
                return Produced(ErrorCode.INVALID_PRODUCER_EPOCH, -1)
            if header.base_sequence != self._next_sequences[header.producer_id, header.producer_epoch]:
                return Produced(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, -1)
        return Produced(0, self.append(batch))

    def bytes_from(self, offset, limit, *, at_least_one):
        """Return the bytes that a fetch gets. As in Kafka, the last batch is cut off at the limit."""
        found = bytearray()
        for index in range(self._index_of(offset), len(self.batches)):
            batch = self.batches[index]
            if read_batch_header(batch).last_offset >= self.high_watermark:
                break
            if at_least_one and not found:
                limit = max(limit, len(batch))
            found += batch
            if len(found) >= limit:
                break
        return memoryview(found)[: max(limit, 0)]

    def offset_at(self, at):
        if isinstance(at, Position):
            ends = {Position.HIGH_WATERMARK: self.high_watermark, Position.STABLE: self.stable_offset}
            return {Position.START: self.start, Position.LOG_END: self.end, **ends}[at]
        return next((each.offset for each in self.read() if each.timestamp >= at), -1)

    def _index_of(self, offset):
        return bisect_left(self.batches, offset, key=lambda batch: read_batch_header(batch).last_offset)

    def _track(self, batch):
        header = read_batch_header(batch)
        if header.is_control:
            self.open_transactions.pop(header.producer_id, None)
        elif header.producer_id >= 0:
            self._next_sequences[header.producer_id, header.producer_epoch] = header.last_sequence + 1
            self._recent[header.producer_id] = [*self._recent[header.producer_id][-4:], header]
            if header.is_transactional:
                self.open_transactions.setdefault(header.producer_id, header.base_offset)
        return header


def _thinned(batch, kept_offsets, keep_empty):
    header = read_batch_header(batch)
    if header.is_control:
        return batch
    body = bytes(records.decompress_batch(batch, limit_bytes=_LIMIT)[1])
    kept = [each for each in record_filter.scan(header, body) if header.base_offset + each.offset_delta in kept_offsets]
    if kept:
        return batch if len(kept) == header.records_count else bytes(record_filter.filter_batch(header, body, kept))
    if not keep_empty:
        return None
    emptied = header._replace(batch_length=BATCH_HEADER_BYTES - 12, attributes=header.attributes & ~7, records_count=0)
    empty = bytearray(HEADER.pack(*emptied))
    stamp_crc(empty)
    return bytes(empty)


@dataclass
class FakeTopic:
    topic_id: bytes
    logs: list[FakeLog]
    configs: dict[str, str]
    is_internal: bool = False
    replication_factor: int = 1


@dataclass
class FakeGroup:
    members: int = 0
    topics: set[str] = field(default_factory=set)
    offsets: dict[TopicPartition, Committed] = field(default_factory=dict)
    pending: set[TopicPartition] = field(default_factory=set)
    """The partitions whose commit is part of an open transaction."""
    error: int = 0
    is_simple: bool = False
    """Whether its consumers assign their own partitions."""
    is_connect: bool = False

    def commit(self, topic, partition, offset, metadata=""):
        self.offsets[TopicPartition(topic, partition)] = Committed(offset, metadata)


class FakeCluster:
    """The state of a source cluster, and the faults that its clients meet. All attributes may be changed at any time."""

    def __init__(self, *, brokers=1, cluster_id="source-cluster", rng=None):
        self.cluster_id = cluster_id
        self.is_automq = False
        self.waiting_compactions = set()
        self.is_msk = False
        self.brokers = list(range(1, brokers + 1))
        self.rng = rng or Random(0)
        self.now_ms = 1_700_000_000_000
        """The timestamp of new records and markers."""
        self.topics = {}
        self.topic_defaults = {
            "cleanup.policy": "delete",
            "retention.ms": "604800000",
            "retention.bytes": "-1",
            "delete.retention.ms": "86400000",
            "max.message.bytes": "1048588",
            "message.timestamp.type": "CreateTime",
        }
        self.broker_configs = {}
        self.groups = defaultdict(FakeGroup)
        self.unlisted_groups = set()
        """The groups of a coordinator that answers ListGroups with an error."""
        self.acls = None
        """A list of ACLs, or None for a cluster without an authorizer."""
        self.stale_acls = {}
        """The ACLs of brokers that lag behind, by broker id."""
        self.allows_by_default = True
        self.principal = "User:link"
        """The principal of the clients. Fetch and Produce are checked against the ACLs."""
        self.super_users = set()
        self.scram_users = []
        self.quota_entities = []
        self.remote_read_s = 0.0
        """The time that a read of a topic with remote.storage.enable takes. Such a topic has no local bytes."""
        self.down = set()
        """The ids of unreachable brokers."""
        self.error = None
        """An exception that every call raises."""
        self.latency_s = 0.001
        """Each direction of a call takes a random time up to this."""
        self.failure_rate = 0.0
        """The share of calls that raise SourceUnavailable. Half of those have taken effect."""
        self.calls = Counter()
        self.on_call = lambda name: None
        """Runs when a call arrives, before it takes effect. It may change the cluster or raise."""
        self._waiters = []

    def create_topic(self, name, partitions=1, configs=None):
        """Create a topic. An existing one is replaced by an empty one with a new id."""
        self.topics[name] = FakeTopic(self.rng.randbytes(16), [], dict(configs or {}), name.startswith("__"))
        self.add_partitions(name, partitions)
        return self.topics[name]

    def add_partitions(self, name, count):
        logs = self.topics[name].logs
        for _ in range(count):
            logs.append(FakeLog(self, self.brokers[len(logs) % len(self.brokers)]))
        self.wake()

    def delete_topic(self, name):
        del self.topics[name]
        self.wake()

    def log(self, topic, partition=0):
        """Return a partition's log, or None."""
        logs = self.topics[topic].logs if topic in self.topics else []
        return logs[partition] if partition < len(logs) else None

    def is_tiered(self, topic):
        return self.topics[topic].configs.get("remote.storage.enable") == "true"

    def allows(self, principal, operation, name, kind=Kind.TOPIC):
        """Whether the ACLs allow a principal an operation on a topic, or on another kind of resource."""
        if self.acls is None:
            return True
        stored = {acl.text(): "" for acl in self.acls}
        rules = AclAuthorizer(lambda: stored, frozenset(self.super_users), allows_by_default=self.allows_by_default)
        return rules.allows(principal, "127.0.0.1", operation, Resource(kind, name))

    def wake(self):
        """Make waiting fetches look at their partitions again."""
        while self._waiters:
            if not (waiter := self._waiters.pop()).done():
                waiter.set_result(None)

    async def changed(self, timeout_s):
        self._waiters = [each for each in self._waiters if not each.done()]
        self._waiters.append(waiter := asyncio.get_running_loop().create_future())
        await asyncio.wait([waiter], timeout=timeout_s)
        waiter.cancel()


def _logs_of(cluster, topics):
    present = (name for name in topics if name in cluster.topics)
    return [(TopicPartition(name, i), log) for name in present for i, log in enumerate(cluster.topics[name].logs)]


class FakeSources:
    """Implements `Sources` with clusters by bootstrap address. `opened` has every client, to check that they are closed."""

    def __init__(self, clusters):
        self.clusters = clusters
        self.opened = []

    def open(self, bootstrap, login="", cluster_id=""):
        self.opened.append(FakeSource(lambda: self.clusters.get(bootstrap), login, cluster_id))
        return self.opened[-1]


class FakeSource:
    """Implements `Source` on a FakeCluster."""

    def __init__(self, find_cluster, login="", cluster_id=""):
        self._find_cluster = find_cluster
        self._cluster_id = cluster_id
        self._last_produce = {}
        self._turn = 0
        self.login = login
        self.is_closed = False

    async def _arrive(self, name, broker=None):
        cluster = self._find_cluster()
        if cluster is None:
            raise SourceUnavailable("the source does not respond: connection refused")
        await asyncio.sleep(cluster.rng.uniform(0, cluster.latency_s))
        cluster.calls[name] += 1
        cluster.on_call(name)
        self._check(cluster, broker)
        return cluster

    async def _answer(self, cluster, result, broker=None):
        await asyncio.sleep(cluster.rng.uniform(0, cluster.latency_s))
        self._check(cluster, broker)
        return result

    def _check(self, cluster, broker):
        if cluster.error:
            raise cluster.error
        up = set(cluster.brokers) - cluster.down
        if self.is_closed or not up or (broker is not None and broker not in up):
            raise SourceUnavailable("the source does not respond: connection refused")
        if self._cluster_id and self._cluster_id != cluster.cluster_id:
            raise WrongCluster(f"the source has the cluster id {cluster.cluster_id}, not {self._cluster_id}")
        if cluster.failure_rate and cluster.rng.random() < cluster.failure_rate / 2:
            raise SourceUnavailable("the source does not respond: it closed the connection")

    async def metadata(self, topics=None):
        cluster = await self._arrive("metadata")
        found = {}
        for name in cluster.topics if topics is None else topics:
            if (topic := cluster.topics.get(name)) is None:
                is_denied = not cluster.allows(cluster.principal, Operation.DESCRIBE, name)
                error = ErrorCode.TOPIC_AUTHORIZATION_FAILED if is_denied else ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
                found[name] = SourceTopic(name, NO_TOPIC_ID, (), error=error)
            else:
                partitions = tuple(SourcePartition(log.leader, log.leader_epoch) for log in topic.logs)
                found[name] = SourceTopic(
                    name, topic.topic_id, partitions, topic.is_internal, replication_factor=topic.replication_factor
                )
        brokers = {each: f"source-{each}:9092" for each in cluster.brokers}
        result = SourceMetadata(
            cluster_id=cluster.cluster_id,
            brokers=brokers,
            topics=found,
            is_automq=cluster.is_automq,
            is_msk=cluster.is_msk,
        )
        return await self._answer(cluster, result)

    async def fetch(self, broker, partitions, *, max_bytes, max_wait_ms=0, incremental=False):
        wanted = list(partitions.items())
        if incremental and wanted:
            self._turn += 1
            wanted = wanted[self._turn % len(wanted) :] + wanted[: self._turn % len(wanted)]
        cluster = await self._arrive("fetch", broker)
        loop = asyncio.get_running_loop()
        deadline = loop.time() + max_wait_ms / 1000
        remote = [key for key, at in wanted if _is_remote(cluster, broker, key, at)]
        if remote:  # Kafka reads one partition from its tiered storage, for at most the fetch's wait
            await asyncio.sleep(min(cluster.remote_read_s, max_wait_ms / 1000))
        unread = set(remote[cluster.remote_read_s <= max_wait_ms / 1000 :])
        while True:
            found, left = {}, max_bytes
            for partition, at in wanted:
                if error := _fetch_error(cluster, broker, partition, at):
                    found[partition] = Fetched(error, -1, -1, -1, _NOTHING)
                    continue
                log = cluster.log(*partition)
                data = log.bytes_from(at.offset, min(left, at.max_bytes), at_least_one=left == max_bytes)
                data = _NOTHING if partition in unread else data
                found[partition] = Fetched(0, log.start, log.high_watermark, log.stable_offset, data)
                left -= len(data)
            if loop.time() >= deadline or any(each.error or each.records for each in found.values()):
                return await self._answer(cluster, found, broker)
            await cluster.changed(deadline - loop.time())

    async def list_offsets(self, partitions, at):
        return await self._ask_leaders("list_offsets", partitions, lambda log: log.offset_at(at))

    async def open_transactions(self, partitions):
        return await self._ask_leaders(
            "open_transactions", partitions, lambda log: min(log.open_transactions.values(), default=-1)
        )

    async def _ask_leaders(self, name, partitions, offset_of):
        cluster = await self._arrive(name)
        found = {}
        for partition in partitions:
            if (log := cluster.log(*partition)) is None:
                found[partition] = Listed(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, -1)
            elif log.leader < 0 or log.leader in cluster.down:
                found[partition] = Listed(ErrorCode.LEADER_NOT_AVAILABLE, -1)
            else:
                found[partition] = Listed(0, offset_of(log))
        return await self._answer(cluster, found)

    def produce(self, broker, batches, *, timeout_ms=30_000):
        earlier = self._last_produce.get(broker)
        call = self._produce(broker, dict(batches), None if earlier is None or earlier.done() else earlier)
        self._last_produce[broker] = asyncio.ensure_future(call)
        return asyncio.shield(self._last_produce[broker])

    async def _produce(self, broker, batches, earlier):
        if earlier is not None:
            await earlier  # its failure is that of the connection, so this request fails too
        cluster = await self._arrive("produce", broker)
        found = {}
        for partition, batch in batches.items():
            error = _partition_error(cluster, broker, partition, Operation.WRITE)
            found[partition] = Produced(error, -1) if error else cluster.log(*partition).produce(batch)
        return await self._answer(cluster, found, broker)

    async def topic_configs(self, topics):
        cluster = await self._arrive("topic_configs")
        defaults = {name: ConfigValue(value, False) for name, value in cluster.topic_defaults.items()}
        found = dict.fromkeys(topics, TopicConfigs(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, {}))
        for name in found.keys() & cluster.topics.keys():
            own = {key: ConfigValue(value, True) for key, value in cluster.topics[name].configs.items()}
            found[name] = TopicConfigs(0, defaults | own)
        return await self._answer(cluster, found)

    async def undeletable_starts(self, topics):
        cluster = await self._arrive("undeletable_starts")
        found = {key: log.stored_start for key, log in _logs_of(cluster, topics) if log.stored_start < log.start}
        return await self._answer(cluster, found)

    async def waiting_compactions(self, topics):
        cluster = await self._arrive("waiting_compactions")
        return await self._answer(cluster, cluster.waiting_compactions.intersection(topics))

    async def offset_gaps(self, topics):
        cluster = await self._arrive("offset_gaps")
        return await self._answer(cluster, {key: log.gaps for key, log in _logs_of(cluster, topics) if log.gaps})

    async def broker_configs(self, broker, names):
        cluster = await self._arrive("broker_configs", broker)
        found = {name: value for name, value in cluster.broker_configs.items() if name in names}
        return await self._answer(cluster, found, broker)

    async def partition_sizes(self, partitions):
        cluster = await self._arrive("partition_sizes")
        found = {each: sum(map(len, log.batches)) for each in partitions if (log := cluster.log(*each))}
        found |= {each: 0 for each in found if cluster.is_tiered(each.topic)}
        return await self._answer(cluster, found)

    async def acls(self, broker=None):
        cluster = await self._arrive("acls", broker)
        known = cluster.stale_acls.get(broker, cluster.acls)
        return await self._answer(cluster, None if known is None else list(known), broker)

    async def create_acls(self, acls):
        cluster = await self._arrive("create_acls")
        cluster.acls = list(dict.fromkeys([*cluster.acls, *acls]))
        await self._answer(cluster, None)

    async def delete_acls(self, acls):
        cluster = await self._arrive("delete_acls")
        cluster.acls = [each for each in cluster.acls if each not in acls]
        await self._answer(cluster, None)

    async def rights(self, topics, groups):
        cluster = await self._arrive("rights")
        resources = [CLUSTER, *(Resource(Kind.TOPIC, n) for n in topics), *(Resource(Kind.GROUP, n) for n in groups)]
        found = {
            each: frozenset(op for op in Operation if cluster.allows(cluster.principal, op, each.name, each.kind))
            for each in resources
        }
        return await self._answer(cluster, {key: each for key, each in found.items() if Operation.DESCRIBE in each})

    async def scram_users(self):
        cluster = await self._arrive("scram_users")
        return await self._answer(cluster, sorted(cluster.scram_users))

    async def quota_entities(self):
        cluster = await self._arrive("quota_entities")
        return await self._answer(cluster, list(cluster.quota_entities))

    async def list_groups(self):
        cluster = await self._arrive("list_groups")
        names = sorted(name for name, group in cluster.groups.items() if group.members or group.offsets)
        if cluster.down or cluster.unlisted_groups:
            listed = [name for name in names if name not in cluster.unlisted_groups]
            await self._answer(cluster, None)
            raise IncompleteGroupList("a source broker does not list its groups", listed)
        return await self._answer(cluster, names)

    async def describe_groups(self, groups):
        cluster = await self._arrive("describe_groups")
        found = {}
        for name in groups:
            group = cluster.groups.get(name, FakeGroup())
            topics = frozenset(group.topics if group.members else ())
            found[name] = SourceGroup(group.error, group.members, topics, group.is_simple, group.is_connect)
        return await self._answer(cluster, found)

    async def group_offsets(self, groups, partitions=None):
        cluster = await self._arrive("group_offsets")
        found = {}
        for name in groups:
            group = cluster.groups.get(name, FakeGroup())
            asked = set(group.offsets if partitions is None else partitions)
            stable = {key: value for key, value in group.offsets.items() if key in asked - group.pending}
            found[name] = GroupOffsets(group.error, {} if group.error else stable, frozenset(group.pending & asked))
        return await self._answer(cluster, found)

    async def commit_offsets(self, group, offsets):
        cluster = await self._arrive("commit_offsets")
        if cluster.groups[group].members:
            return await self._answer(cluster, ErrorCode.UNKNOWN_MEMBER_ID)
        cluster.groups[group].offsets.update(offsets)
        return await self._answer(cluster, 0)

    def close(self):
        self.is_closed = True


def _partition_error(cluster, broker, partition, operation):
    if not cluster.allows(cluster.principal, operation, partition.topic):
        return ErrorCode.TOPIC_AUTHORIZATION_FAILED
    if (log := cluster.log(*partition)) is None:
        return ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    return 0 if log.leader == broker else ErrorCode.NOT_LEADER_OR_FOLLOWER


def _is_remote(cluster, broker, partition, at):
    if not cluster.remote_read_s or _fetch_error(cluster, broker, partition, at):
        return False
    return cluster.is_tiered(partition.topic) and at.offset < cluster.log(*partition).high_watermark


def _fetch_error(cluster, broker, partition, at):
    topic = cluster.topics.get(partition.topic)
    if at.topic_id != NO_TOPIC_ID and (topic is None or topic.topic_id != at.topic_id):
        return ErrorCode.UNKNOWN_TOPIC_ID
    if error := _partition_error(cluster, broker, partition, Operation.READ):
        return error
    log = cluster.log(*partition)
    if at.leader_epoch not in (-1, log.leader_epoch):
        return ErrorCode.FENCED_LEADER_EPOCH if at.leader_epoch < log.leader_epoch else ErrorCode.UNKNOWN_LEADER_EPOCH
    return 0 if log.start <= at.offset <= log.end else ErrorCode.OFFSET_OUT_OF_RANGE
