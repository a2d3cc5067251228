"""The controller's configuration, the identity of this process, and the types that describe the quorum."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum
from typing import NamedTuple
from uuid import UUID

from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.commands import (
    AllocateObjectIds,
    AllocateProducerIds,
    CloseStream,
    CommitObject,
    ConfirmWal,
    NodeRecovered,
    NodeStopped,
    OpenStream,
    RegisterNode,
    ReplaceObjects,
)
from automq_broker.metadata.features import Range
from automq_broker.metadata.serde.head import ActiveController, Head

MIB = 1 << 20

ELECTION_S = 4.0
"""Seconds from the expiry of a dead controller's session until a live broker has changed the head."""

NOT_LOADED = -1
"""The `after_seq` with which a broker reports that it cannot load the metadata from the bucket."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """Identifies a broker process to the controller by its node id, incarnation id, address and WAL disk.

    The process must hold the exclusive lock of the WAL `volume_uuid` while the controller loop runs. `incarnation` is
    new for every process. `wal_cluster_id` comes from the WAL's superblock and is "" for a new WAL. With the node id
    and the volume, it proves that a head written before a crash was this node's own.
    """

    node_id: NodeId
    incarnation: UUID
    endpoint: str
    volume_uuid: UUID
    listener: str = ""
    """The name of the listener behind `endpoint`, which is the same for all brokers."""
    wal_cluster_id: str = ""
    named_cluster_id: str = ""
    """The configured id of the cluster to join, if any."""
    remembered_cluster_id: str = ""
    """The id in the data directory, if nothing else says which cluster the bucket must hold."""
    is_candidate: bool = True
    """Whether the process may become the active controller. An adopter only follows, and never creates a cluster."""

    def as_controller(self) -> ActiveController:
        """Return this process as the head records it."""
        return ActiveController(
            node_id=self.node_id,
            endpoint=self.endpoint,
            volume_uuid=self.volume_uuid,
            incarnation=self.incarnation,
        )

    def is_controller_of(self, head: Head) -> bool:
        """Whether the head's controller is an earlier process of this node, whose session need not expire first."""
        return (
            head.controller.node_id == self.node_id
            and head.controller.volume_uuid == self.volume_uuid
            and head.cluster_id == self.wal_cluster_id
        )


class KnownController(NamedTuple):
    """The node id, endpoint and epoch of an elected controller, as far as this broker knows them."""

    node_id: NodeId
    endpoint: str
    epoch: int

    @classmethod
    def of(cls, head: Head) -> "KnownController":
        """Return the controller that wrote `head`."""
        return cls(head.controller.node_id, head.controller.endpoint, head.epoch)

    def __str__(self) -> str:
        return f"node {self.node_id} at {self.endpoint} holds the head at epoch {self.epoch}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ControllerConfig:
    """Settings for controller election, commits and snapshots. Times are in seconds, sizes in bytes."""

    renew_interval_s: float = 3.0
    """The interval at which an idle controller rewrites the head to show that it is alive; at most `head.RENEW_S_MAX`."""

    session_s: float = 9.0
    """The controller counts as dead if the head is unchanged for this long and for three of its renewal intervals."""

    watch_interval_s: float = 1.0
    """The interval at which a candidate polls the head."""

    backoff_first_s: float = 0.05
    backoff_max_s: float = 5.0
    """Pauses after a failed call of the bucket: doubled each time, half of each is jitter."""

    inline_bytes_max: int = 64 * 1024
    """The maximum size of batches stored inline in the head. Above it, they move to a delta object."""

    snapshot_commits: int = 1_000
    snapshot_bytes: int = 64 * MIB
    """A snapshot is written after this many commits or bytes."""

    queue_max: int = 20_000
    """The maximum number of queued commands. Further commands get Retry."""

    batch_max: int = 5_000
    """The maximum number of commands in one commit."""

    load_concurrency: int = 16
    """The number of delta objects that are read concurrently while loading."""

    stop_grace_s: float = 5.0
    """How long a graceful stop waits for the bucket."""

    recent_bytes: int = 8 * MIB
    """The size of the in-memory cache of batches for followers that lag slightly."""


class Role(Enum):
    """Whether a broker is loading the metadata, is the active controller, follows it, or has stopped.

    The role is LOADING until `start` returns, then ACTIVE or FOLLOWER, and finally ENDED.
    """

    LOADING = "loading"
    FOLLOWER = "follower"
    ACTIVE = "holder"
    ENDED = "ended"


RETRIED_FOREVER = (
    AllocateObjectIds,
    AllocateProducerIds,
    CloseStream,
    CommitObject,
    ConfirmWal,
    NodeRecovered,
    NodeStopped,
    OpenStream,
    RegisterNode,
    ReplaceObjects,
)
"""The commands that a broker sends on its own behalf. It cannot proceed without them, so they have no timeout."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterConfig:
    """Settings for broker sessions and for calls to the controller. Times are in seconds, sizes in bytes."""

    control: ControllerConfig = field(default_factory=ControllerConfig)

    session_s: float = 9.0
    """A broker without a heartbeat for this long is fenced (broker.session.timeout.ms)."""

    recovery_s: float = 900.0
    """A registered broker that does not serve after this long loses its epoch, because it hangs or died unnoticed.

    Its process exits at its next command and may register again, or an adopter drains its WAL.
    """

    return_s: float = 60.0
    """How long the partitions of a stopped broker wait for its return, once another broker serves."""

    survivors_take_over: bool = False
    """Whether survivors take over WALs in a bucket (automq.takeover.enable)."""

    heartbeat_s: float = 2.0
    """The heartbeat interval (broker.heartbeat.interval.ms)."""

    tail_wait_s: float = 2.0
    """How long the controller holds a follower's long poll when there is no new commit."""

    tail_bytes_max: int = 1 << 20
    """The maximum size of the batches in one response to a follower. A single larger batch is sent alone."""

    call_timeout_s: float = 10.0
    """The call timeout. After it, the outcome is unknown and the call is repeated."""

    grace_s: float = 2.0
    """The allowance for network delay on top of a long poll."""

    submit_timeout_s: float = 30.0
    """How long a command may wait for a controller. The commands in `RETRIED_FOREVER` have no timeout."""

    retry_s: float = 0.5
    """The maximum backoff before a command is resent."""

    outbox_commands_max: int = 2_000
    outbox_bytes_max: int = 1 << 20
    """The maximum number and size of the commands in one request."""

    outbox_in_flight: int = 2
    """The maximum number of command requests in flight."""

    remembered_commands: int = 8_192
    """The number of commands per sender that the controller remembers, to detect duplicates."""

    remembered_senders: int = 2_048


@dataclass(frozen=True, slots=True, kw_only=True)
class FollowerProgress:
    """How far one broker has replicated the controller's metadata log, by its last report.

    It had applied commit `seq`, `silent_ms` ago.
    """

    node_id: int
    seq: int
    silent_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Quorum:
    """The state of the metadata quorum: the leader, its epoch and commit, and the followers."""

    leader_id: int
    epoch: int
    seq: int
    followers: tuple[FollowerProgress, ...] = ()
    features: Mapping[int, Mapping[str, Range]] = field(default_factory=dict)
    """The feature levels that each broker reported as supported."""
