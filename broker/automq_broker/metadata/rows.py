"""The immutable types in which the cluster metadata describes brokers, topics, partition logs and S3 objects."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Final, NamedTuple
from uuid import UUID

from automq_broker.contract.trash import HOLD_CONFIG
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import BrokerEpoch, NodeId, ObjectId, Offset, StreamEpoch, StreamId

NO_NODE = NodeId(-1)
"""The owner of a closed stream, and the assigned broker of a settled stream in the trash."""

UNPLACED = NodeId((1 << 31) - 1)
"""The assigned broker of a restored cluster's streams until the controller places them. No WAL has their records."""

NEVER_OPENED = StreamEpoch(-1)
"""Epoch of a stream before its first open, which grants 0 (Kafka's first leader epoch)."""

NO_OBJECT = ObjectId(-1)
NO_UUID = UUID(int=0)
OFFSET_MAX = Offset((1 << 63) - 1)


REPLICATION_CONFIG: Final = "automq.replication.factor"
"""The hidden config with a topic's requested replication factor, if not 1.

It is stored among the topic's configs because every release preserves those; clients can neither see nor set it.
"""

DEFAULT_MIN_INSYNC_CONFIG: Final = "automq.default.min.insync.replicas"
"""The hidden config with the topic's own default of min.insync.replicas. See `default_replicas`."""

REPLICA_LIST_PREFIX: Final = "automq.replicas."
"""Followed by a partition's index: the broker ids that a client assigned to it. Stored and hidden like REPLICATION_CONFIG."""

LINK_CONFIG: Final = "automq.link"
"""The hidden config with a linked topic's row (`links.LinkedTopic`)."""

RESTORED_EPOCH_CONFIG: Final = "automq.restored.epoch"
"""The hidden config with the lowest leader epoch at which a restored or recreated topic serves clients."""

SKIPPED_EPOCHS_CONFIG: Final = "automq.skipped.epochs"
"""The hidden config with the ranges of leader epochs that a topic has left to other topics with its name."""

REPLACED_CONFIG: Final = "automq.replaced.topics"
"""The hidden config with the time of a restore, and the ids of the topics that had the name meanwhile."""

RENAMED_AT_CONFIG: Final = "automq.renamed.at"
"""The hidden config with the partitions' end offsets when the topic was restored under another name."""

FORMER_CONFIGS_CONFIG: Final = "automq.former.configs"
"""The hidden config with the recent values of a topic's retention and cleanup policy. See `former_configs`."""

UNDELETIONS_CONFIG: Final = "automq.undeletions"
"""The hidden config that counts how often a topic's hidden records were brought back. See `hidden`."""

IMPORT_CONFIG: Final = "automq.import"
"""The hidden config that says where an imported topic comes from. See `imports`."""

_HIDDEN_CONFIGS: Final = (
    IMPORT_CONFIG,
    FORMER_CONFIGS_CONFIG,
    UNDELETIONS_CONFIG,
    REPLICATION_CONFIG,
    DEFAULT_MIN_INSYNC_CONFIG,
    LINK_CONFIG,
    HOLD_CONFIG,
    RESTORED_EPOCH_CONFIG,
    SKIPPED_EPOCHS_CONFIG,
    RENAMED_AT_CONFIG,
    REPLACED_CONFIG,
)
_TRASH_NAME_INFIX: Final = ":deleted:"

CORDON_CONFIG: Final = "cordoned.log.dirs"
"""Kafka's config for a broker that gets no new partitions (KIP-1066). Here it applies to the whole broker."""


def is_portable_config(name: str) -> bool:
    """Whether a topic that is imported from a restore point keeps this key."""
    return name == DEFAULT_MIN_INSYNC_CONFIG or not is_hidden_config(name)


def replication_factor_in(configs: Mapping[str, str]) -> int:
    """Return the replication factor of a topic with these stored configs."""
    stored = configs.get(REPLICATION_CONFIG, "")
    return int(stored) if stored.isdecimal() else 1  # earlier releases stored any text that the admin API was given


def is_hidden_config(name: str) -> bool:
    """Whether brokers keep this key among a topic's configs for their own use."""
    return name in _HIDDEN_CONFIGS or name.startswith(REPLICA_LIST_PREFIX)


def trash_name(name: str, topic_id: UUID) -> str:
    """Return the name under which a trashed topic is stored. It is unique, and invalid as the name of a topic."""
    return f"{name}{_TRASH_NAME_INFIX}{topic_id.hex}"


def is_trash_name(name: str) -> bool:
    """Whether this is the stored name of a trashed topic."""
    return _TRASH_NAME_INFIX in name


def original_name(name: str) -> str:
    """Return the name that clients knew, given the stored name of any topic."""
    return name.partition(_TRASH_NAME_INFIX)[0]


def collision_key(name: str) -> str | None:
    """Return the key that two topic names must not share, since metrics turn '.' into '_'; None for names with neither."""
    return name.replace(".", "_") if "." in name or "_" in name else None


class NodeStatus(IntEnum):
    """Whether a broker is recovering, active, fenced, stopped, or dead with its WAL being recovered by another process.

    `control.nodes.LEGAL` has the legal transitions.
    """

    RECOVERING = 1
    """Registered and replaying its WAL. The broker may commit and open streams, but is not advertised to clients."""
    ACTIVE = 2
    """Serving, with a confirmed WAL epoch."""
    FENCED = 3
    """Missed heartbeats. The next heartbeat at the same epoch unfences the broker; its commits wait until then."""
    RESCUING = 4
    """Taken over. Only the adopter with the takeover's epoch may act for the broker, unless the broker itself restarts."""
    STOPPED = 5
    """Stopped, by its own shutdown or after an adopter drained its WAL."""

    @classmethod
    def _missing_(cls, value: object) -> None:
        raise Refused(f"node status {value} was written by a newer release; this one does not know what it allows")


class StreamStatus(IntEnum):
    """Whether a broker has a partition's log open for writing, or the log is closed and completely in S3.

    An OPEN stream has exactly one writer. A CLOSED stream is opened next at epoch + 1.
    """

    CLOSED = 0
    OPEN = 1


class ResourceType(IntEnum):
    """The type of a config resource, with Kafka's numbers (ConfigResource.Type). A newer release's types are preserved."""

    TOPIC = 2
    BROKER = 4
    CLIENT_METRICS = 16
    GROUP = 32


@dataclass(frozen=True, slots=True, kw_only=True)
class Endpoint:
    """The advertised address of one listener of a broker."""

    listener: str
    host: str
    port: int
    security_protocol: str = "PLAINTEXT"


@dataclass(frozen=True, slots=True, kw_only=True)
class Volume:
    """Identifies a broker's WAL disk by the UUID written on it and the cloud volume id.

    The `uuid` is in the superblock, and the `handle` is kept outside the volume's bytes.

    A restored snapshot carries the same uuid and another handle, so only the pair is an identity.
    """

    uuid: UUID
    handle: str


NO_VOLUME: Final = Volume(uuid=NO_UUID, handle="")
"""The volume of a node whose volume was declared lost, until it starts on another."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeRow:
    """A broker's entry in the cluster metadata: its status, epochs, listeners and WAL volume.

    `granted_epochs` are the broker epochs granted since the WAL epoch was last confirmed.
    """

    node_id: NodeId
    status: NodeStatus
    broker_epoch: BrokerEpoch
    confirmed_epoch: BrokerEpoch
    granted_epochs: tuple[BrokerEpoch, ...]
    incarnation: UUID
    incarnation_epoch: BrokerEpoch
    volume: Volume
    refused_volumes: tuple[Volume, ...] = ()
    rack: str = ""
    endpoints: tuple[Endpoint, ...] = ()
    is_clean: bool = False
    takeover: UUID = NO_UUID
    """Key of the takeover that was granted the present epoch, while RESCUING."""

    @property
    def is_lost(self) -> bool:
        """Whether the broker stopped at an epoch that was not its own: it died and has not restarted since."""
        return self.status is NodeStatus.STOPPED and self.broker_epoch != self.incarnation_epoch

    @property
    def is_member(self) -> bool:
        """Whether the broker counts in a majority. Only one that has stopped by itself does not."""
        return self.status is not NodeStatus.STOPPED or self.is_lost

    @property
    def is_wal_confirmed(self) -> bool:
        """Whether the present broker epoch is known to be in the superblock of the WAL."""
        return self.confirmed_epoch == self.broker_epoch

    def address(self, listener: str) -> str | None:
        """Return `host:port` of the named listener, or None."""
        return next((f"{each.host}:{each.port}" for each in self.endpoints if each.listener == listener), None)


@dataclass(frozen=True, slots=True, kw_only=True)
class PartitionRow:
    """A partition's entry in the cluster metadata: its index, the id of its log and its assigned broker.

    The log (stream) shows whether that broker has opened it yet.
    """

    index: int
    stream_id: StreamId
    owner: NodeId


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicRow:
    """A topic's entry in the cluster metadata, with its partitions in index order and the configs set for it."""

    topic_id: UUID
    name: str
    is_internal: bool
    created_ms: int
    partitions: tuple[PartitionRow, ...]
    configs: Mapping[str, str] = field(default_factory=dict)

    @property
    def replication_factor(self) -> int:
        """The requested replication factor. `durability.Policy` says whether the topic gets a second copy."""
        return replication_factor_in(self.configs)


@dataclass(frozen=True, slots=True, kw_only=True)
class TrashedTopic:
    """The trash's entry for a deleted topic: the name that it had, and the times of its deletion and of its purge."""

    name: str
    deleted_ms: int
    purge_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class RangeRow:
    """Locates a range of one partition's offsets in an S3 object.

    It covers the offsets [start, end), and says where their bytes and their checkpoint lie.

    `object_id` is filled in by the metadata; inside an ObjectRow it is that object's.
    """

    stream_id: StreamId
    stream_epoch: StreamEpoch
    start: Offset
    end: Offset
    position: int
    length: int
    records: int
    max_timestamp: int
    checkpoint_position: int = 0
    checkpoint_length: int = 0
    object_id: ObjectId = NO_OBJECT


@dataclass(frozen=True, slots=True, kw_only=True)
class ObjectRow:
    """The cluster metadata's entry for an S3 object that holds record batches.

    Commands include its `ranges`; rows read from a state do not, since ranges are stored by stream.
    """

    object_id: ObjectId
    size: int
    crc: int
    node_id: NodeId
    kind: int
    created_ms: int
    index_position: int
    ranges: tuple[RangeRow, ...] = ()


class StreamHead(NamedTuple):
    """A partition's leader, leader epoch and offsets, as a short summary for leader lookups.

    It omits the stream's possibly long epoch history and ranges.
    """

    topic_id: UUID
    epoch: StreamEpoch
    is_open: bool
    owner: NodeId
    start_offset: Offset
    committed_end: Offset
    assigned: NodeId
    """The assigned broker, which opens the stream once it is closed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StreamRow:
    """A partition's log in the cluster metadata: its leader, leader epochs, offsets and locations in S3.

    `owner` is the broker that has it open, or NO_NODE.

    `opens` is the leader epoch history as ascending (epoch, first offset) pairs. As in Kafka's cache, an epoch without
    records is dropped once a later epoch begins at the same offset.
    """

    stream_id: StreamId
    topic_id: UUID
    partition: int
    epoch: StreamEpoch
    status: StreamStatus
    owner: NodeId
    start_offset: Offset
    committed_end: Offset
    opens: Sequence[tuple[StreamEpoch, Offset]]
    ranges: Sequence[RangeRow]


@dataclass(frozen=True, slots=True, kw_only=True)
class BlockRow:
    """The cluster metadata's entry for a range of S3 object ids that is reserved for one broker process.

    The range is [first, end).
    """

    first: ObjectId
    end: ObjectId
    node_id: NodeId
    broker_epoch: BrokerEpoch
    issued_ms: int
