"""The registry of keyspaces: every small table of the cluster metadata, with its key, its value and its secrecy.

To add one, declare it here and give its stored form in `tests/unit_broker/metadata/test_keyspaces.py`. A released name
or encoding never changes, because earlier releases read it after a rollback.
"""

import json
from bisect import bisect_right
from collections.abc import Mapping
from dataclasses import dataclass
from functools import lru_cache
from typing import Any, Final, NamedTuple, TypeVar
from uuid import UUID

from automq_broker.contract import offset_gaps
from automq_broker.contract.durability import Durability
from automq_broker.metadata import json_rows
from automq_broker.metadata.keyspace import (
    INTEGER,
    NOTHING,
    TEXT,
    WORDS,
    Codec,
    Keyspace,
    PerOwner,
    is_keyspace,
    json_of,
)
from automq_broker.metadata.link_rows import Gap, LastKnown, Link
from automq_broker.metadata.rows import NO_NODE, ResourceType
from automq_broker.security.acls import Acl, parse_acl

K = TypeVar("K")
V = TypeVar("V")

REGISTRY: Final[dict[str, Keyspace[Any, Any]]] = {}
"""The keyspaces by name."""


def _declare(name: str, *, key: Codec[K], value: Codec[V], is_secret: bool = False) -> Keyspace[K, V]:
    if name in REGISTRY or ":" in name or not is_keyspace(name):
        raise ValueError(f"{name!r} cannot be the name of a new keyspace")
    REGISTRY[name] = keyspace = Keyspace(name, key=key, value=value, is_secret=is_secret)
    return keyspace


def is_secret(resource_type: int, resource_name: str) -> bool:
    """Whether the values of a config resource must be hidden."""
    keyspace = REGISTRY.get(resource_name.partition(":")[0])
    return resource_type == ResourceType.BROKER and keyspace is not None and keyspace.is_secret


# --- keys and values ---


class RegisteredWal(NamedTuple):
    """What a broker stated about its WAL when it registered at `epoch`. A later release may have stored unknown words."""

    epoch: int
    kind: str
    durability: str


@dataclass(frozen=True, slots=True, kw_only=True)
class PodVolume:
    """The Kubernetes volume of a broker's WAL. It counts only while the broker is registered with `uuid` and `handle`."""

    id: str
    """See `contract.pod_volume.volume_id`."""
    uuid: UUID
    handle: str
    own_handle: str
    """The handle that the broker's last node reported, which differs from `handle` after a move."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pairing:
    """The follower of one leader process. It counts only while `broker_epoch` is the leader's confirmed WAL epoch."""

    broker_epoch: int
    number: int
    """It grows with each choice that the leader process makes."""
    follower_id: int = NO_NODE
    follower_epoch: int = 0
    is_granted: bool = False
    """Whether the controller has asked the follower to take over."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TakenStreams:
    """The streams that followers took from a node, and the broker epoch of the last process that lost some."""

    broker_epoch: int
    stream_ids: tuple[int, ...]
    """Sorted."""

    def has(self, stream_id: int) -> bool:
        """Whether the stream is one of them."""
        place = bisect_right(self.stream_ids, stream_id)
        return place > 0 and self.stream_ids[place - 1] == stream_id


@dataclass(frozen=True, slots=True, kw_only=True)
class Outage:
    """Since when and why a broker is out of service. It counts only while the broker is at `broker_epoch`."""

    broker_epoch: int
    began_ms: int
    cause: str
    partitions: int
    """Those that were open on the broker, less those that a follower has taken."""
    has_takeover: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class Failover:
    """A completed takeover of a broker's partitions. `taken_by` is the follower or the survivor, if one ran it."""

    node_id: int
    began_ms: int
    duration_ms: int
    cause: str
    partitions: int
    method: str
    taken_by: int = NO_NODE


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicLimits:
    """The maxima of a topic policy. None sets no limit."""

    partitions: int | None = None
    retention_ms: int | None = None
    retention_bytes: int | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Point:
    """A restore point's row. The point counts only once `is_confirmed` is set."""

    number: int
    request_id: UUID
    created_ms: int
    expires_ms: int
    is_confirmed: bool = False
    next_object_id: int
    unused_ids: tuple[int, ...] = ()
    """The sorted bounds of the half-open ranges of leased ids in which no object was live."""

    def may_contain(self, object_id: int) -> bool:
        """Whether an object that is live now may have been live in the point."""
        return object_id < self.next_object_id and bisect_right(self.unused_ids, object_id) % 2 == 0


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreOrigin:
    """The restore point from which `automq restore` creates a cluster."""

    source: str
    """The URI of the source's bucket, without options."""
    source_cluster_id: str
    point: int
    point_ms: int
    cluster_id: str
    """The id of the new cluster."""
    restored_ms: int
    topics: tuple[str, ...]
    """The selected topics, sorted. Empty if all are restored."""
    links: Mapping[str, bool]
    """The restored links by name, and whether each was paused at the point."""


class HidingStep(NamedTuple):
    """The records of a partition below `offset` and above the step before, hidden from `since_ms` until `until_ms`."""

    offset: int
    since_ms: int
    until_ms: int


@lru_cache(maxsize=16_384)  # COST: each fetch from a replica reads its partition's steps
def _decode_steps(text: str) -> tuple[HidingStep, ...]:
    return tuple(HidingStep(*each) for each in json.loads(text))


def _encode_durability(value: RegisteredWal | Durability) -> str:
    return value.value if isinstance(value, Durability) else ",".join(map(str, value))


@lru_cache(maxsize=4096)  # COST: every placement reads the WAL of each broker
def _decode_durability(text: str) -> RegisteredWal | Durability:
    if "," not in text:
        return Durability(text)
    epoch, kind, durability = text.split(",")[:3]
    return RegisteredWal(int(epoch), kind, durability)


def _decode_partition(text: str) -> tuple[str, int]:
    topic, _, index = text.rpartition(":")
    return topic, int(index)


def _decode_policy_key(text: str) -> tuple[str, str]:
    prefix, _, owner = text.partition(":")
    return prefix, owner


_ACL: Final = Codec[Acl](Acl.text, parse_acl)
_BOOLEAN: Final = Codec[bool](json.dumps, json.loads)
_DURABILITY: Final = Codec[RegisteredWal | Durability](_encode_durability, _decode_durability)
_GAPS: Final = Codec[offset_gaps.Gaps](offset_gaps.encode, lru_cache(maxsize=16_384)(offset_gaps.decode))
_ID_OR_NAME: Final = Codec[int | str](str, lambda text: int(text) if text.isdecimal() else text)
_PARTITION: Final = Codec[tuple[str, int]](lambda each: f"{each[0]}:{each[1]}", _decode_partition)
_POLICY_KEY: Final = Codec[tuple[str, str]](":".join, _decode_policy_key)
_STEPS: Final = Codec[tuple[HidingStep, ...]](json_rows.encode, _decode_steps)
_UUID: Final = Codec[UUID](str, UUID)

# --- the cluster ---

FEATURE_LEVELS: Final = _declare("features", key=TEXT, value=INTEGER)
"""The finalized level of each feature, and under `epoch` the number of changes. See `features`."""

DURABILITY: Final = _declare("durability", key=_ID_OR_NAME, value=_DURABILITY)
"""Each broker's WAL by its id, and under `first.pool` the durability of the cluster's first pool. See `durability`."""

POD_VOLUMES: Final = _declare("pod-volumes", key=INTEGER, value=json_of(PodVolume, cached=16))
"""The Kubernetes volume of each broker's WAL, by node id. See `adapters.wal.pod_volume`."""

ZONAL_VOLUMES: Final = _declare("zonal-volumes", key=INTEGER, value=TEXT)
"""The handle of each WAL that is declared regional, but whose volume cannot leave its zone, by node id."""

PAIRINGS: Final = _declare("pairings", key=INTEGER, value=json_of(Pairing, cached=4096))
"""The follower of each leader, by the leader's node id. See `copies`."""

TAKEN_STREAMS: Final = _declare("taken-streams", key=INTEGER, value=json_of(TakenStreams, cached=64))
"""By node id, the streams of which that node's WAL may have batches that were never acknowledged. See `copies`."""

PERMANENT_DRAINS: Final = _declare("permanent-drains", key=INTEGER, value=_UUID)
"""The incarnation of each broker that leaves for good, by node id. See `permanent_drains`."""

AWAITED_BROKERS: Final = _declare("awaited-brokers", key=TEXT, value=NOTHING)
"""Not empty while the only registered broker knows that more are desired. See `assembly.second_broker`."""

GUESSED_LEVELS: Final = _declare("guessed-levels", key=TEXT, value=NOTHING)
"""The features whose level a rescue has guessed, until a broker starts. See `assembly.rescued_levels`."""

OUTAGES: Final = _declare("outages", key=INTEGER, value=json_of(Outage, cached=256))
"""The current outage of each broker, by node id. See `control.failovers`."""

FAILOVERS: Final = _declare("failovers", key=INTEGER, value=json_of(Failover, cached=64))
"""The last failovers, by a number that grows. See `control.failovers`."""

TAKEOVERS: Final = _declare("takeovers", key=TEXT, value=_BOOLEAN)
"""Written by earlier releases, and no longer read. The name stays taken."""

TRASH_DEFAULTS: Final = _declare("trash", key=TEXT, value=INTEGER)
"""Written by releases 0.4.0 and 0.5.0, and no longer read. The name stays taken."""

FORMER_TOPIC_IDS: Final = _declare("former-topic-ids", key=_UUID, value=_UUID)
"""The current id of each topic that was restored under another name, by each id that it had before."""

HIDDEN_RECORDS: Final = PerOwner(_declare("hidden-records", key=INTEGER, value=_STEPS))
"""The removed records that can be undeleted, by stream id. The owner is the id of the topic's first stream. See `hidden`."""

OFFSET_GAPS: Final = _declare("offset-gaps", key=INTEGER, value=_GAPS)
"""The offsets that a stream skips after a lost WAL or a restore, by stream id. See `offset_gaps`."""

RETENTION_DEFAULTS: Final = _declare("retention-defaults", key=TEXT, value=TEXT)
"""The defaults of retention and the cleanup policy: by node id, and under `cluster` and `former`. See `former_configs`."""

PRODUCER_ID_FLOORS: Final = _declare("producer-id-floors", key=INTEGER, value=INTEGER)
"""The lowest valid producer id, by partition of `__transaction_state`. See `control.producer_id_floors`."""

TOPIC_POLICIES: Final = _declare("topic-policies", key=_POLICY_KEY, value=json_of(TopicLimits, cached=1024))
"""The limits of each topic policy, by prefix and owner. See `topic_policies`."""

MIN_RETENTIONS: Final = _declare("topic-policy-min-retentions", key=_POLICY_KEY, value=INTEGER)
"""The minimum retention.ms of the policies that have one. An entry counts only while `TOPIC_POLICIES` has its key.

It is not a field of `TopicLimits`, because release 0.4.0 refuses a row with an unknown field.
"""

STATIC_TOPIC_DEFAULTS: Final = _declare("static-topic-defaults", key=TEXT, value=TEXT)
"""The brokers' static defaults of the topic configs that the controller needs. A starting broker stores its own: those that
policies limit if the cluster has policies, and `min.insync.replicas` if it differs."""

MANAGED_CONFIGS: Final = _declare("managed-configs", key=TEXT, value=NOTHING)
"""The names of the cluster-wide dynamic configs that the operator has set. They outlive its custom resource."""

ERASED_UNTIL: Final = _declare("erased-until", key=INTEGER, value=INTEGER)
"""By node id, a time in ms: the live objects that the broker wrote hold no record that was deleted earlier."""

LAST_ERASURE: Final = _declare("last-erasure", key=TEXT, value=INTEGER)
"""Under `requested.ms`, the time of the last `automq cluster erase`, which the table worker follows."""

POINTS: Final = _declare("points", key=INTEGER, value=json_of(Point, cached=256))
"""The restore points by number. See `points`."""

POINT_NUMBERS: Final = _declare("point-numbers", key=TEXT, value=INTEGER)
"""Under `last`, the highest number that a restore point has had."""

RESTORE_ORIGIN: Final = _declare("restore-origin", key=TEXT, value=json_of(RestoreOrigin, cached=1))
"""Under `origin`, what a restored cluster was created from. See `restored`."""

RESTORE_HOLDS: Final = _declare("restore-holds", key=TEXT, value=TEXT)
"""The holds that are not released yet. The value is empty for those of a restore, and the time in ms of a rescue."""

SCHEMA_REGISTRIES: Final = _declare("schema-registries", key=INTEGER, value=NOTHING)
"""The ids of the brokers that run the schema registry. See `schemas_topic`."""

OTHER_REGISTRIES: Final = _declare("other-schema-registries", key=INTEGER, value=TEXT)
"""Until the registry is on: by partition of `__consumer_offsets`, the id of another registry's active group, or empty."""

SCHEMA_LOSSES: Final = _declare("schema-losses", key=TEXT, value=INTEGER)
"""Under `wal`, how often `_schemas` lost its WAL. Under `data`, the time in ms of the last rescue, deletion or lost object."""

# --- users ---
# Where a key or value is TEXT, the named class of `security` decodes it. Those classes parse only the entries that have
# changed, and each decides what an unreadable entry of a later release means.

ACLS: Final = _declare("acls", key=_ACL, value=TEXT)
"""The owner of each ACL, or "" if an administrator or a link created it."""

QUOTAS: Final = _declare("quotas", key=TEXT, value=TEXT)
"""The limit, and its owner if it has one, by quota and entity. See `QuotaTable`."""

SCRAM_CREDENTIALS: Final = _declare("scram-credentials", key=TEXT, value=TEXT, is_secret=True)
"""The verifiers by mechanism and user, and under `decoys` the secret for unknown users. See `Credentials`."""

DELEGATION_TOKENS: Final = _declare("delegation-tokens", key=TEXT, value=TEXT, is_secret=True)
"""Each token with its verifiers, and separately its expiry time, by a digest of its password. See `Tokens`."""

USER_OWNERS: Final = _declare("user-owners", key=TEXT, value=TEXT)
"""The owner of each managed user, by user name. See `UserPlan`."""

OF_USERS: Final[tuple[Keyspace[Any, Any], ...]] = (ACLS, QUOTAS, SCRAM_CREDENTIALS, DELEGATION_TOKENS, USER_OWNERS)
"""The keyspaces that say who may do what. A recovery takes them from the newest metadata that it can find."""

# --- links ---

LINKS: Final = _declare("links", key=TEXT, value=json_of(Link, cached=256))
"""The links by name. The owner of each of the following keyspaces is a link: `LINK_GAPS.of(link.name)`."""

LINK_MOVED_GROUPS: Final = PerOwner(_declare("link-groups", key=TEXT, value=INTEGER))
"""The time in ms of each group's move. The link never changes a moved group's offsets again."""

LINK_ACLS: Final = PerOwner(_declare("link-acls", key=_ACL, value=NOTHING))
"""The local ACLs that the link has created."""

LINK_LEFT_OUT_TOPICS: Final = PerOwner(_declare("link-left-out", key=TEXT, value=NOTHING))
"""The names that the link does not copy again: those of dropped topics and of topics that it has promoted."""

LINK_DROPPED_CONFIGS: Final = PerOwner(_declare("link-dropped-configs", key=TEXT, value=WORDS))
"""The source's configs that the link does not copy, by topic name."""

LINK_GUARANTEES: Final = PerOwner(_declare("link-guarantees", key=TEXT, value=WORDS))
"""The source's configs that a copy gets at its promotion, as NAME=VALUE, by topic name."""

LINK_ADOPTIONS: Final = PerOwner(_declare("link-adopted", key=_UUID, value=INTEGER))
"""The time in ms at which the link adopted a local topic, by topic id. Releases before 0.3.0 do not store it."""

LINK_DEMOTIONS: Final = PerOwner(_declare("link-demoted", key=_UUID, value=INTEGER))
"""The time in ms at which a local topic last began to follow the source, by topic id. Releases before 0.6.0 do not store it."""

LINK_GAPS: Final = PerOwner(_declare("link-gaps", key=_PARTITION, value=json_of(Gap, cached=16_384)))
"""The latest gap, by topic name and partition index."""

LINK_LAST_KNOWN: Final = PerOwner(_declare("link-last-known", key=_UUID, value=json_of(LastKnown, cached=16_384)))
"""The source's offsets of each topic that is behind, by topic id. See `link.control.last_known`."""

LINK_SOURCE_GAPS: Final = PerOwner(_declare("link-source-gaps", key=INTEGER, value=_GAPS))
"""The offsets that the source skips, by the stream id of the copy. See `link.control.source_gaps`."""

LINK_FAILING_STEPS: Final = PerOwner(_declare("link-failing-steps", key=TEXT, value=TEXT))
"""A message about each of the controller's steps that keeps failing, by the reason that the status shows."""

LINK_GROUPS_IN_GAPS: Final = PerOwner(_declare("link-groups-in-gaps", key=TEXT, value=TEXT))
"""A message about each moved group that had not read offsets which the source deleted before they were copied."""

LINK_LATE_COMMITS: Final = PerOwner(_declare("link-late-commits", key=TEXT, value=TEXT))
"""A message about each moved group that has committed at the source since its move."""

LINK_GROUPS_LEFT_OUT: Final = PerOwner(_declare("link-groups-left-out", key=TEXT, value=TEXT))
"""Only releases before 0.6.0 write it. It is deleted with the link."""

LINK_LOCAL_GROUPS: Final = PerOwner(_declare("link-local-groups", key=TEXT, value=NOTHING))
"""Those of `LINK_MOVED_GROUPS` that had no offsets at the source. They are recorded only so that their clients do not wait."""

LINK_GROUPS_DESELECTED: Final = PerOwner(_declare("link-groups-deselected", key=TEXT, value=TEXT))
"""A message about each group that the link followed until a change of its patterns. Its copied offsets are stale."""
