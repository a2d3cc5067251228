"""The Kafka and AutoMQ settings that this broker ignores or rejects, each with the reason.

A properties file written for Kafka must work. Only keys that are known by their full name are ignored, because ignoring
a misspelt retention setting would delete records. Keys that an administrator relies on for safety are rejected with
advice.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from functools import cache, lru_cache

from automq_broker.contract.config_rows import ConfigType
from automq_broker.settings.loading.ignored_kafka_keys import (
    CLUSTER_WIDE_KEYS,
    KAFKA_KEYS,
    PER_BROKER_KEYS,
    THROTTLE_KEYS,
)
from automq_broker.settings.loading.other_keys import AUTOMQ_KEYS, PLUGIN_PREFIXES, REMOVED_KEYS, REPORTER_KEYS
from automq_broker.settings.schema.fields import Update


@dataclass(frozen=True, slots=True, kw_only=True)
class ForeignKey:
    """An Apache Kafka broker config that this broker accepts but ignores.

    `default` and `update` are as in Kafka.
    """

    name: str
    kind: ConfigType
    default: str | None
    update: Update
    is_always_shown: bool


@cache
def foreign_keys() -> dict[str, ForeignKey]:
    """Return the Kafka 4.4 broker configs that this broker does not implement, by name."""
    updates = dict.fromkeys(CLUSTER_WIDE_KEYS.split(), Update.CLUSTER_WIDE)
    updates |= dict.fromkeys(PER_BROKER_KEYS.split(), Update.PER_BROKER)
    rows = [_foreign(line, updates) for line in KAFKA_KEYS.strip().splitlines()]
    rows += [_throttle(line) for line in THROTTLE_KEYS.strip().splitlines()]
    return {row.name: row for row in rows}


@cache
def ignorable_keys() -> frozenset[str]:
    """Return all current and former Kafka and AutoMQ keys that are not settings of this broker."""
    return frozenset((*foreign_keys(), *REMOVED_KEYS.split(), *REPORTER_KEYS.split(), *AUTOMQ_KEYS.split()))


def _foreign(line: str, updates: Mapping[str, Update]) -> ForeignKey:
    name, kind, default = [*line.split(" ", 2), ""][:3]
    return ForeignKey(
        name=name,
        kind=ConfigType[kind],
        default=None if default == "null" else default,
        update=updates.get(name, Update.READ_ONLY),
        is_always_shown=True,
    )


def _throttle(line: str) -> ForeignKey:
    return replace(_foreign(line, {}), update=Update.CLUSTER_WIDE, is_always_shown=False)


# Reasons with shell patterns of their keys. The first match applies. A pattern only explains a known key, and never
# makes a key valid.
_REASONS: tuple[tuple[str, str], ...] = (
    (
        "the data directory is set by automq.data.dir or --data, and Kafka's own files are not read",
        "log.dir log.dirs metadata.log.dir",
    ),
    (
        "quotas are set with `automq quota` and refill continuously, so there are no sampling windows",
        "quota.* controller.quota.* client.quota.*",
    ),
    (
        "there is no quorum: the metadata is stored in the bucket",
        "process.roles controller.* metadata.* initial.broker.* early.start.listeners "
        "internal.metadata.* server.max.startup.* unstable.* controlled.shutdown.*",
    ),
    (
        "the inter-broker listener takes its protocol from listener.security.protocol.map",
        "security.inter.broker.protocol",
    ),
    (
        "the log cleaner is one process, which sizes its own buffers",
        "log.cleaner.*",
    ),
    (
        "all records are in the bucket already, there is no second tier",
        "remote.* log.remote.* log.local.* follower.fetch.* rsm.config.* rlmm.config.*",
    ),
    (
        "Kafka itself removed it",
        "log.message.format.version log.message.downconversion.enable log.message.timestamp.difference.max.ms "
        "inter.broker.protocol.version broker.id.generation.enable reserved.broker.max.id control.plane.listener.name "
        "password.encoder.* host.name port advertised.host.name advertised.port auto.include.jmx.reporter "
        "group.coordinator.new.enable group.share.enable group.share.max.groups offsets.commit.required.acks "
        "eligible.leader.replicas.enable",
    ),
    (
        "records are stored in the bucket and the WAL: there are no log directories, segments or index files",
        "log.* alter.log.dirs.* num.recovery.* offsets.topic.segment.bytes transaction.state.log.segment.bytes",
    ),
    (
        "there are no replica fetchers: a leader sends second copies to one follower, also for internal topics",
        "replica.* replication.* leader.replication.* follower.replication.* num.replica* unclean.* "
        "offsets.topic.replication.factor transaction.state.log.replication.factor transaction.state.log.min.isr "
        "share.coordinator.state.topic.replication.factor share.coordinator.state.topic.min.isr",
    ),
    (
        "partitions have one owner and no preferred leader",
        "auto.leader.* leader.imbalance.*",
    ),
    (
        "no transaction outlives its producer's timeout: two-phase commit (KIP-939) is not part of this version",
        "transaction.two.phase.commit.enable",
    ),
    (
        "transaction coordinators need no such intervals and buffers, and always verify partitions",
        "transaction.* add.partitions.to.txn.*",
    ),
    (
        "share groups have one assignor, and their coordinators need no such intervals, buffers and replicas",
        "group.share.* share.*",
    ),
    ("no warm-up tasks are assigned, as in Kafka 4.4", "group.streams.*.warmup.replicas"),
    (
        "one event loop does this work; there are no such threads or queues",
        "num.io.threads num.network.threads background.threads queued.max.requests *.purgatory.* group.coordinator.* "
        "group.*.assignor.offload.enable "
        "offsets.commit.timeout.ms offsets.load.buffer.size offsets.topic.compression.codec request.timeout.ms",
    ),
    (
        "PLAIN users come from listener.name.<name>.plain.sasl.jaas.config, and SCRAM users from the metadata",
        "sasl.jaas.config",
    ),
    (
        "brokers authenticate to each other with automq.inter.broker.secret.file",
        "sasl.mechanism.*",
    ),
    (
        "it configures a kind of authentication that this broker does not support",
        "sasl.*",
    ),
    (
        "Kafka 4 no longer reads it: use delegation.token.secret.key",
        "delegation.token.*",
    ),
    (
        "there is no such limit here",
        "max.connection.creation.rate max.incremental.fetch.* max.request.partition.*",
    ),
    (
        "metrics are served on the admin port in the Prometheus format",
        "metric.reporters metrics.* kafka.metrics.* kafka.csv.* telemetry.*",
    ),
    (
        "it configures Java's TLS implementation or class loading",
        "ssl.allow.* ssl.endpoint.* ssl.keymanager.* ssl.trustmanager.* ssl.protocol ssl.provider ssl.secure.* "
        "ssl.engine.* security.providers principal.builder.class config.providers",
    ),
    (
        "batches are stored as they were sent; only topics whose compression.type names a codec take their level from here",
        "compression.gzip.level compression.lz4.level compression.zstd.level",
    ),
    (
        "this broker opens no Kafka connections of its own",
        "socket.connection.setup.*",
    ),
    (
        "there is no ZooKeeper",
        "zookeeper.*",
    ),
    (
        "the cluster id is stored in the bucket, and the WAL is checked against it",
        "cluster.id",
    ),
    (
        "compaction holds one object in memory at a time, so its outputs end at 512 MiB and it needs no cache",
        "s3.stream.object.compaction.max.size.bytes s3.stream.set.object.compaction.cache.size",
    ),
    (
        "all objects are compacted together, every s3.stream.set.object.compaction.interval.minutes",
        "s3.stream.object.compaction.*",
    ),
    (
        "streams in the bucket are the only storage there is",
        "elasticstream.*",
    ),
    (
        "AutoMQ itself replaced it by s3.data.buckets",
        "s3.endpoint s3.region s3.bucket s3.path.style",
    ),
    (
        "brokers report their load in heartbeats, so the balancer needs no topic or client",
        "autobalancer.*",
    ),
    (
        "this AutoMQ feature is not implemented here",
        "s3.ops.buckets s3.wal.thread s3.network.* s3.telemetry.* s3.controller.* s3.max.* s3.stream.allocator.* "
        "s3.metrics.* s3.failover.* "
        "broker.quota.* cluster.quota.* automq.zonerouter.* automq.table.* "
        "automq.backpressure.* automq.retry.* automq.kafka-go.*",
    ),
)


@lru_cache(maxsize=1024)
def why_ignored(key: str) -> str | None:
    """Return why a Kafka or AutoMQ key has no effect here, or None if the key is unknown."""
    if key not in ignorable_keys() and not key.startswith(PLUGIN_PREFIXES):
        return None
    fitting = (reason for reason, patterns in _REASONS if any(fnmatchcase(key, p) for p in patterns.split()))
    return next(fitting, None)


def _is_controller_only(value: str) -> bool:
    return "broker" not in [role.strip() for role in value.split(",")]


def _is_set(value: str) -> bool:
    return bool(value.strip())


_JAVA_POLICY = "Java policies cannot run here, and ignoring one lifts its limits; use `automq policy` instead"

# Keys that are unsafe to ignore, each with a check of its value and the reason.
_REFUSED: dict[str, tuple[Callable[[str], bool], str]] = {
    "create.topic.policy.class.name": (_is_set, _JAVA_POLICY),
    "alter.config.policy.class.name": (_is_set, _JAVA_POLICY),
    "process.roles": (_is_controller_only, "this program is a broker; there is no separate controller to start"),
    "ssl.engine.factory.class": (_is_set, "Java classes cannot run here; give files in PEM, PKCS12 or JKS instead"),
    "config.providers": (_is_set, "Java classes cannot run here, so ${...} would stay unresolved; write the values"),
}


def why_refused(key: str, value: str) -> str | None:
    """Return why the broker must not start with this key and value, or None."""
    check, reason = _REFUSED.get(key, (None, ""))
    return reason if check is not None and check(value) else None
