"""Admin API models that show brokers, partitions, partition moves, WAL recoveries and the log of automatic decisions."""

from enum import StrEnum
from typing import Final
from uuid import UUID

from pydantic import Field

from automq_broker.contract.admin.call import get
from automq_broker.contract.admin.restore import RestoredFrom
from automq_broker.contract.admin.values import PAGE_ROWS_MAX, Answer
from automq_broker.contract.durability import Durability, WalKind
from automq_broker.contract.release import LAST_WITHOUT_NUMBER

CAPABILITIES: Final = (
    "relay",
    "zone-map",
    "failover-readiness",
    "durability",
    "topic-policies",
    "trash",
    "schema-registry",
    "optional-tls",
    "impact",
)
"""What the operator and the commands of release 0.5.0 look for in a broker's response. The last two came with 0.5.0."""

TOPIC_FOLLOWERS_MAX: Final = 6
"""The most rows in `TopicDurability.followers`."""


class BrokerStatus(StrEnum):
    """A broker's lifecycle state: replaying its WAL, serving clients, fenced, dead and being recovered, or stopped."""

    RECOVERING = "RECOVERING"
    """Registered and replaying its WAL. Not advertised to clients."""
    ACTIVE = "ACTIVE"
    """Serving clients."""
    FENCED = "FENCED"
    """Missed its heartbeats. The next heartbeat at the same epoch unfences it."""
    RESCUING = "RESCUING"
    """Dead or unreachable, and its epoch is revoked. An adopter is recovering its WAL."""
    STOPPED = "STOPPED"
    """Stopped gracefully, or its WAL has been recovered by an adopter."""


class Endpoint(Answer):
    """The advertised address of a broker's listener."""

    listener: str
    host: str
    port: int
    security_protocol: str


class Controller(Answer):
    """The active controller, as far as the responding broker knows."""

    node_id: int | None = Field(description="Broker id of the controller. Null if none is known.")
    endpoint: str = ""
    epoch: int = 0


class Follower(Answer):
    """The broker that holds the second copy of a leader's newest records."""

    leader: int
    leader_zone: str = Field(description="The leader's broker.rack. Empty if it has none.")
    follower: int | None = Field(description="Null while the leader has no follower that serves.")
    follower_zone: str = ""

    @property
    def is_in_other_zone(self) -> bool:
        """Whether the copy survives the loss of the leader's zone."""
        return bool(self.leader_zone) and self.follower_zone not in ("", self.leader_zone)


class TopicDurability(Answer):
    """The durability that a topic is to have, and the one that it has now."""

    wanted: Durability = Field(description="The topic's automq.durability, or else the default that applies to it.")
    effective: Durability = Field(
        description="Regional if the topic is regional or copied, and each of its partitions is on a regional WAL or "
        "has a follower in another zone."
    )
    partitions_pending: int = Field(
        description="Number of partitions that must still move to another broker, or be reopened with a follower."
    )
    copies: int | None = Field(
        default=None,
        description="Number of copies that a newly acknowledged record has, in the partition with the fewest: 1 or 2. "
        "The regional WAL of a regional topic counts as 2. Null from older brokers.",
    )
    followers: tuple[Follower, ...] = Field(
        default=(),
        description=f"The followers of up to {TOPIC_FOLLOWERS_MAX} of its leaders, the least protected first. Empty "
        "unless the topic is copied.",
    )


class ClusterDurability(Answer):
    """The default durability of topics, and the durability of the internal topics."""

    is_enabled: bool = Field(description="Whether topics can choose. Always true.")
    default: Durability = Field(description="The durability of topics that do not set automq.durability.")
    internal: dict[str, TopicDurability] = Field(description="The internal topics that exist, by name.")
    only_zonal: tuple[str, ...] = Field(description="The internal topics that would not survive the loss of a zone.")
    is_regional_needed: bool = Field(
        default=False,
        description="Whether the cluster has both kinds of brokers, and a topic or a default needs the regional ones.",
    )
    copies_across_zones: bool = Field(
        default=False,
        description="Whether topics can be regional without regional brokers: copies are on, and disks are in two zones.",
    )
    followers: tuple[Follower, ...] = Field(
        default=(), description="The follower of each broker that has chosen one since it started, by leader."
    )


class ServiceAccountLogin(Answer):
    """Whether a broker can verify ServiceAccount tokens, which it tests with its own."""

    is_verified: bool
    problem: str = Field(description="Why it cannot. Empty if it can, and until its first check has ended.")


class RequiredTls(Answer):
    """The TLS settings of an admin listener that refuses plaintext from other machines."""

    ca_file: str | None = Field(description="Path of its truststore on the broker's machine. Null if it has none.")


class Cluster(Answer):
    """A summary of the Kafka cluster: its id, its controller, and its broker, topic and partition counts."""

    # Here and in `Broker`, fields have defaults so that the operator can recognise a broker that is too old for it.
    cluster_id: str
    answered_by: int = Field(description="The responding broker, which used its own copy of the metadata.")
    release: str = Field(default="", description="That of the responding broker. Empty up to 0.5.0.")
    controller: Controller
    brokers: dict[BrokerStatus, int] = Field(description="Number of brokers in each status.")
    brokers_lost: tuple[int, ...] = Field(
        default=(),
        description="Ids of dead brokers whose WAL was recovered and that have not been restarted or forgotten.",
    )
    topics: int
    partitions: int
    partitions_open: int
    partitions_served: int = Field(default=0, description="Number of partitions that are open on an ACTIVE broker.")
    partitions_moving: int
    recoveries: int = Field(description="Number of brokers whose WAL is being recovered.")
    is_takeover_stuck: bool = Field(
        default=False,
        description="Whether the responding broker runs a takeover that has failed, or has not progressed for two minutes.",
    )
    service_account_login: ServiceAccountLogin | None = Field(
        default=None, description="That of the responding broker. Null if no listener accepts such tokens."
    )
    admin_tls: RequiredTls | None = Field(
        default=None, description="That of the responding broker. Null if other machines may call it without TLS."
    )
    features_off: tuple[str, ...] = Field(
        default=(), description="The protections and functions that are off until `features_available` are raised."
    )
    features_available: dict[str, int] = Field(
        default_factory=dict, description="Feature levels that this broker supports above the finalized ones."
    )
    configs: dict[str, str] = Field(default_factory=dict, description="Cluster-wide dynamic configs.")
    managed_configs: tuple[str, ...] | None = Field(
        default=None, description="Those that the operator has set. Null from older brokers."
    )
    capabilities: tuple[str, ...] = Field(default=(), description="A fixed list. Compare `release` instead.")
    durability: ClusterDurability = Field(
        default_factory=lambda: ClusterDurability(
            is_enabled=False, default=Durability.ZONAL, internal={}, only_zonal=()
        )
    )
    restored_from: RestoredFrom | None = Field(default=None, description="Null unless `automq restore` created it.")
    holds: tuple[str, ...] | None = Field(default=None, description="Of a restore or rescue. Null from older brokers.")

    @property
    def release_number(self) -> str:
        """The responding broker's release, or "" if it is older than 0.5.0."""
        if not self.release and self.capabilities == CAPABILITIES:
            return LAST_WITHOUT_NUMBER
        return self.release


class Load(Answer):
    """A broker's throughput, WAL usage and connection count, from its latest heartbeats.

    Rates are averaged over about 15 seconds.
    """

    bytes_in_per_s: float
    bytes_out_per_s: float
    wal_used_bytes: int
    wal_capacity_bytes: int
    connections: int
    silent_ms: int = Field(description="Milliseconds since the last heartbeat.")


class Broker(Answer):
    """One broker as the admin API lists it, with its status, addresses, WAL volume and partition counts."""

    node_id: int
    status: BrokerStatus
    broker_epoch: int
    rack: str
    endpoints: tuple[Endpoint, ...]
    volume_uuid: UUID
    volume_handle: str
    is_clean: bool = Field(description="Whether all records in its WAL are in the bucket.")
    is_cordoned: bool = Field(description="Whether it is being drained and gets no new partitions.")
    cordoned_by: str = Field(default="", description="The program that drains it. Empty for a manual drain or none.")
    is_drain_permanent: bool | None = Field(
        default=None, description="Whether it leaves for good, or has left. Null below durability.version 3."
    )
    copies_held: int = Field(default=0, description="Number of leaders with open partitions whose follower it is.")
    copies_to_move: int = Field(default=0, description="Number of those that its drain will move.")
    partitions_assigned: int = Field(description="Number of partitions assigned to it.")
    partitions_open: int = Field(description="Number of partitions open on it. At 0, nothing depends on its WAL.")
    internal_partitions: dict[str, int] = Field(
        default_factory=dict, description="Number of partitions of each internal topic that it coordinates."
    )
    is_wal_in_bucket: bool = Field(default=False, description="Whether its WAL is in a bucket instead of on a disk.")
    wal_kind: WalKind = Field(default=WalKind.DISK, description="Where its WAL is.")
    durability: Durability = Field(default=Durability.ZONAL, description="Regional if its WAL survives a zone's loss.")
    rescue: UUID | None = Field(default=None, description="Key of the recovery in progress.")
    load: Load | None = Field(default=None, description="Its load. Null unless the controller responds.")


class Brokers(Answer):
    """All brokers, sorted by id."""

    brokers: tuple[Broker, ...]


class Partition(Answer):
    """A partition with the broker that leads it, its leader epoch and its offsets."""

    topic: str
    partition: int
    stream_id: int
    assigned: int = Field(description="The broker that the partition is assigned to.")
    owner: int | None = Field(description="The broker that has the partition open. Null while it is closed.")
    leader_epoch: int
    start_offset: int
    committed_end: int = Field(
        description="End offset of the records in the bucket. Newer records are in the owner's WAL."
    )
    follower: int | None = Field(
        default=None, description="The broker that holds a copy of those newer records. Null if none that serves does."
    )


class Partitions(Answer):
    """A page of partitions, sorted by topic and index."""

    partitions: tuple[Partition, ...]
    next: str | None = Field(default=None, description="Value of `after` for the next page. Null on the last page.")


class MoveStage(StrEnum):
    """How far the move of a partition to another broker has progressed."""

    CLOSING = "CLOSING"
    """The old owner still has to upload and close the partition."""
    OPENING = "OPENING"
    """The new owner still has to open the partition."""


class Move(Answer):
    """A pending move of a partition to another broker, which does not serve it yet.

    The partition is assigned to that broker, but not yet open on it.
    """

    topic: str
    partition: int
    source: int | None = Field(description="The broker that has the partition open. Null once it is closed.")
    target: int
    stage: MoveStage
    reason: str


class Moves(Answer):
    """The response that lists the partitions that are being moved to another broker."""

    moves: tuple[Move, ...]
    total: int = Field(description=f"Number of pending moves. At most {PAGE_ROWS_MAX} are listed.")


class Recovery(Answer):
    """The progress of uploading a dead broker's WAL to S3, so that other brokers can serve its partitions.

    An adopter (`automq adopt`) performs the recovery.
    """

    node_id: int
    broker_epoch: int = Field(description="The epoch granted to the adopter.")
    rescue: UUID
    rack: str
    volume_uuid: UUID
    volume_handle: str
    partitions_left: int = Field(description="Number of the dead broker's partitions that are still open.")


class Recoveries(Answer):
    """The response that lists the dead brokers whose WAL is being recovered (status RESCUING)."""

    recoveries: tuple[Recovery, ...]


class Decision(Answer):
    """A log entry that explains one automatic decision about the cluster, such as a partition move, with its reason.

    Each broker keeps its own decision log.
    """

    at_ms: int
    kind: str
    subject: str
    decision: str
    reason: str


class Decisions(Answer):
    """The response that lists a broker's latest log entries about automatic decisions, such as partition moves.

    The newest entry comes first. They are lost when it restarts.
    """

    decisions: tuple[Decision, ...]


CLUSTER = get("cluster", Cluster, "Get a summary of the cluster.")
BROKERS = get("brokers", Brokers, "List brokers with their status, epoch, volume and partition counts.")
PARTITIONS = get(
    "partitions",
    Partitions,
    "List partitions with their owners and offsets, one page at a time.",
    after={"type": "string", "pattern": "^([a-zA-Z0-9._-]{1,249}/[0-9]{1,9})?$"},
    limit={"type": "integer", "minimum": 1, "maximum": PAGE_ROWS_MAX},
)
MOVES = get("moves", Moves, "List partitions that are not yet open on their assigned broker.")
RECOVERIES = get("recoveries", Recoveries, "List dead brokers whose WAL is being recovered.")
DECISIONS = get("decisions", Decisions, "List this broker's recent decisions and their reasons.")
