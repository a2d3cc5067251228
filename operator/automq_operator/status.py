"""Data types for the `status` that the operator writes to its custom resources.

Their docstrings become the field descriptions in the CRDs.

`memory` holds the operator's persisted state (persisted_state.Memory), from which the next operator process continues.
All other fields are for users and their tools, and are recomputed on each reconcile.
"""

from datetime import UTC, datetime
from typing import Annotated, Any, Literal

from pydantic import BaseModel, ConfigDict, Field
from pydantic.alias_generators import to_camel


def stamp(at: float) -> str:
    """Format a time as Kubernetes does (RFC 3339)."""
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


class _Part(BaseModel):
    """Base class of the resources' status models: immutable, with camelCase field names, and ignoring unknown fields."""

    model_config = ConfigDict(
        frozen=True, extra="ignore", alias_generator=to_camel, populate_by_name=True, use_attribute_docstrings=True
    )


class ZoneStatus(_Part):
    """A zone and its range of broker ids, which never changes once assigned."""

    name: str
    """Name of the zone. Empty in a cluster without zones."""
    base: int
    """Id of the zone's first broker."""


class BrokerStatus(_Part):
    """The observed state of one broker."""

    id: int
    """The broker's id (node.id)."""
    epoch: int | None = None
    """The broker's current epoch."""
    state: str
    """ACTIVE, RECOVERING, FENCED, RESCUING or STOPPED. Unknown while the operator cannot reach any broker."""
    zone: str = ""
    """The broker's zone."""
    node: str = ""
    """The node on which the broker's pod runs."""
    wal_volume: str = ""
    """Name of the PVC of the broker's WAL."""
    wal_state: Literal["Clean", "InUse", "Recovering", "Dirty", "Unknown"] = "Unknown"
    """State of the WAL. Dirty means that it may hold records that exist nowhere else, and no process is using it."""
    partitions: int | None = None
    """Number of partitions open on the broker. Absent while no broker responds."""
    failover_ready: bool | None = None
    """Whether the broker could fail over unattended right now. Absent until that has been checked."""
    failover_missing: list[str] | None = None
    """What the broker lacks for an unattended failover, as reasons of the FailoverReady condition."""


class BlockedStatus(_Part):
    """An action that the operator has deferred, with the reason."""

    subject: str
    """What the action concerns, such as a broker, the rollout or scaling."""
    gate: str
    """Short identifier of the check that blocks the action."""
    reason: str
    """Human-readable explanation."""


class ScalingStatus(_Part):
    """The cluster's utilisation and the state of autoscaling."""

    desired: int | None = None
    """Desired number of brokers."""
    utilisation_percent: int | None = None
    """The largest of networkPercent, walPercent and processingPercent."""
    limiting_resource: str | None = None
    """The resource with the highest utilisation: Network, WAL or Processing."""
    network_percent: int | None = None
    """Mean network utilisation of the brokers' nodes, in percent of their baseline bandwidth. Absent if that is unknown."""
    wal_percent: int | None = None
    """Mean WAL utilisation of the brokers, in percent of wal.throughput."""
    processing_percent: int | None = None
    """Mean processing utilisation of the brokers in percent, derived from the time that requests wait for the event loop.
    """
    blocked_by: str = ""
    """Why a needed scaling change is not being made."""
    last_scale_time: str | None = None
    """When the desired number of brokers last changed."""


class SecondPoolStatus(_Part):
    """The observed state of the second pool."""

    replicas: int = 0
    """Number of the pool's broker pods, including unscheduled ones."""
    ready_replicas: int = 0
    """Number of the pool's active brokers."""
    zone_spread: str = ""
    """Summary of the number of the pool's brokers in each zone."""
    scaling: ScalingStatus = ScalingStatus()
    """The pool's utilisation and the state of its autoscaling."""


class DurabilityStatus(_Part):
    """What survives the loss of a zone."""

    default: str
    """The durability of topics that do not set automq.durability: zonal or regional."""
    only_zonal: list[str] = []
    """The internal topics that do not survive the loss of a zone. Their groups or transactions stop with it."""


class BackupStatus(_Part):
    """The results of the scheduled backups. They start afresh when the target changes."""

    target: str = ""
    """The target's URI. Empty if only restore points are taken."""
    scheduled_since: str
    """When the operator first saw this target."""
    last_success_time: str | None = None
    """When the last successful run ended."""
    last_failure_time: str | None = None
    """When an attempt last failed."""
    last_failure: str | None = None
    """The reason of that failure."""
    last_damage_time: str | None = None
    """When a run last found damage."""


class RestoreStatus(_Part):
    """The progress of a restore, and the origin and holds of the restored cluster."""

    phase: Literal["Restoring", "Failing", "Complete"]
    """Restoring, Failing or Complete. A failing restore is retried; after damage, only with a changed spec."""
    message: str | None = None
    """Why the restore fails, where to follow it, or what it left out."""
    source_cluster_id: str | None = None
    """Id of the cluster that took the restore point."""
    point: int | None = None
    """Number of the restore point."""
    point_time: str | None = None
    """When the restore point was taken."""
    holds: list[str] = []
    """The holds that spec.restore.release has not released yet."""


class StageStatus(_Part):
    """The name and duration of one stage of a failed broker's recovery."""

    name: str
    """Name of the stage."""
    seconds: float
    """Seconds that the stage took, or has taken so far."""


class RecoveryStatus(_Part):
    """The progress of a failed broker's recovery: its current stage, and the time that each stage took."""

    broker: int
    """Id of the failed broker."""
    epoch: int
    """The broker's epoch when it failed."""
    began_at: str
    """When the failure was first observed."""
    stage: str
    """The current stage of the recovery."""
    seconds: float
    """Seconds from the first observation of the failure to the current stage."""
    reason: str = ""
    """Explanation of the current stage."""
    stages: list[StageStatus] = []
    """The stages so far, with their durations."""


class ListenerStatus(_Part):
    """The bootstrap addresses of a listener."""

    name: str
    """Name of the listener."""
    bootstrap: str
    """host:port for the bootstrap.servers of clients inside Kubernetes."""
    external_bootstrap: str | None = None
    """host:port for the bootstrap.servers of clients outside Kubernetes, once it is known."""


class Condition(_Part):
    """A standard Kubernetes status condition."""

    type: Annotated[str, Field(max_length=316)]
    """Type of the condition."""
    status: Literal["True", "False", "Unknown"]
    """Status of the condition."""
    reason: Annotated[str, Field(max_length=1024)]
    """Machine-readable reason, in CamelCase."""
    message: Annotated[str, Field(max_length=32768)] = ""
    """Human-readable explanation."""
    observed_generation: int | None = None
    """Generation of the spec on which the condition is based."""
    last_transition_time: Annotated[str, Field(json_schema_extra={"format": "date-time"})]
    """When the status last changed."""


_Conditions = Annotated[
    list[Condition],
    Field(json_schema_extra={"x-kubernetes-list-type": "map", "x-kubernetes-list-map-keys": ["type"]}),
]


class AutoMQClusterStatus(_Part):
    """The observed state of an AutoMQCluster."""

    observed_generation: int | None = None
    """Generation of the spec that was last reconciled."""
    replicas: int = 0
    """Number of the first pool's broker pods, including unscheduled ones. Autoscalers read this value."""
    ready_replicas: int = 0
    """Number of the first pool's active brokers."""
    selector: str = ""
    """Label selector of the first pool's pods, for autoscalers."""
    version: str = ""
    """Image version that all brokers run or are being updated to."""
    default_version: str = ""
    """The version used while spec.version is unset. Empty if it is set."""
    zones: list[ZoneStatus] = []
    """The zones with their ranges of broker ids."""
    zone_spread: str = ""
    """Summary of the number of brokers in each zone."""
    bootstrap: str = ""
    """Bootstrap address of the first listener."""
    listeners: list[ListenerStatus] = []
    """Bootstrap addresses of all listeners."""
    schema_registry_url: str | None = None
    """URL of the built-in schema registry, if it is enabled."""
    cluster_id: str = ""
    """The Kafka cluster id, recorded once. To discard it, set the annotation automq.io/forget-cluster to this id."""
    recovering: int = 0
    """Number of recoveries in progress."""
    brokers: list[BrokerStatus] = []
    """The state of each broker."""
    scaling: ScalingStatus = ScalingStatus()
    """The cluster's utilisation and the state of autoscaling."""
    second_pool: SecondPoolStatus | None = None
    """The second pool, while it has StatefulSets. zoneSpread and scaling describe the first."""
    durability: DurabilityStatus | None = None
    """What survives the loss of a zone. Absent until durability per topic is in use."""
    backup: BackupStatus | None = None
    """The results of spec.backup."""
    restore: RestoreStatus | None = None
    """Present in a cluster that is being restored or was restored."""
    recoveries: list[RecoveryStatus] = []
    """The recoveries in progress and the last ten finished ones."""
    blocked: list[BlockedStatus] = []
    """Actions that the operator has deferred, with the reasons."""
    memory: Annotated[dict[str, Any], Field(json_schema_extra={"x-kubernetes-preserve-unknown-fields": True})] = {}
    """Internal state that the operator persists across its own restarts."""
    conditions: _Conditions = []
    """Always present: Ready, Progressing, Degraded, WALRecovered, ScalingLimited, ReconciliationPaused and Available.

    Present only while true: ZoneUnreachable, FencingPending, NodeOutOfService, WALUnavailable, WALRetained,
    VolumeDeleted, PodsCannotStart, DisruptionBlocked, RolloutHalted, ConfigNotApplied, SecretRotationPending,
    ServiceAccountLoginFailing, ClusterIdMismatch, PoolBlocked, UpgradePending, PermissionsMissing and
    ReconciliationFailed. A cluster with an external listener also has ListenersReady, and one with spec.tables has
    TablesReady. One with spec.topicPolicies has TopicPoliciesReady, and one with spec.backup has BackupOverdue.
    FailoverReady is present once a broker has a WAL.
    """


class TopicTableStatus(_Part):
    """The state of a topic's Iceberg table, as the table worker reports it."""

    name: str = ""
    """The table as `namespace.name`."""
    state: str
    """starting, running, waiting, halted, no-worker or disabled."""
    reason: str = ""
    """Why the table does not advance, and the fix."""
    bad_rows: int | None = None
    """Number of rows whose record could not be decoded. Their column `_error` has the cause."""


class FollowerStatus(_Part):
    """The broker that holds the second copy of a leader's newest records."""

    leader: int
    """The leader's broker id."""
    leader_zone: str = ""
    """The leader's zone."""
    follower: int | None = None
    """The follower's broker id. Absent while the leader has no follower."""
    follower_zone: str = ""
    """The follower's zone."""


class TopicDurabilityStatus(_Part):
    """Whether a topic's acknowledged records survive the loss of a zone."""

    wanted: str
    """zonal or regional: the topic's `automq.durability`, or else the cluster's default."""
    effective: str
    """The durability that the topic has now. It is regional if the topic is regional or copied, and each partition is on
    a regional WAL or has a follower in another zone.
    """
    partitions_pending: int = 0
    """Number of partitions that must still move to another broker, or be reopened with a follower."""
    copies: int | None = None
    """Number of copies that a new record has until its upload, in the partition with the fewest: 1 or 2."""
    followers: list[FollowerStatus] | None = None
    """The followers of up to six of the topic's leaders, the least protected first. Absent unless the topic is copied."""


class TrashedTopicStatus(_Part):
    """A deleted topic that can be restored."""

    topic_id: str
    """The value for spec.restoreFrom."""
    deleted_at: str
    """When the topic was deleted."""
    purge_at: str
    """The deadline for a restore. A full trash purges the topic earlier."""


class TopicRestoreStatus(_Part):
    """The progress of spec.restoreFrom."""

    topic_id: str
    """The requested topic id."""
    state: Literal["Pending", "Done"]
    """Pending or Done."""
    deleted_at: str | None = None
    """The time of the deletion that a pending request undoes."""


class AutoMQTopicStatus(_Part):
    """The observed state of an AutoMQTopic."""

    observed_generation: int | None = None
    """Generation of the spec that was last reconciled."""
    topic_name: str = ""
    """The topic's name in Kafka."""
    topic_id: str = ""
    """The topic id, as Kafka's tools show it."""
    partitions: int | None = None
    """Current number of partitions."""
    cluster_id: str = ""
    """Id of the Kafka cluster that holds the topic."""
    config: list[str] = []
    """Names of the configs that this resource has set. Each is unset if it is removed from the spec."""
    other_config: list[str] = []
    """Names of the configs that others have set. The operator leaves them alone."""
    durability: TopicDurabilityStatus | None = None
    """The topic's durability."""
    table: TopicTableStatus | None = None
    """The topic's Iceberg table, if it has one. It is refreshed every minute, and does not affect the Ready condition."""
    trash: list[TrashedTopicStatus] | None = None
    """Up to ten deleted topics that this resource managed and that are in the trash, oldest first."""
    restore: TopicRestoreStatus | None = None
    """The progress of spec.restoreFrom."""
    held_since: str | None = None
    """When the topic was restored. Retention and compaction are paused until the hold is released."""
    conditions: _Conditions = []
    """The Ready condition says whether the topic matches the spec, and why if it does not."""


class AutoMQUserStatus(_Part):
    """The observed state of an AutoMQUser."""

    observed_generation: int | None = None
    """Generation of the spec that was last reconciled."""
    username: str = ""
    """The name with which the user authenticates."""
    secret: str = ""
    """Name of the Secret with the client's credentials and settings."""
    conditions: _Conditions = []
    """The Ready condition says whether the user can authenticate and has the ACLs in the spec, and why if not."""


class LinkProblemStatus(_Part):
    """A topic that has failed, or that matches the link's patterns and cannot be copied."""

    topic: str
    """Name of the topic."""
    reason: str
    """Machine-readable reason, such as Diverged."""
    message: str
    """Human-readable explanation."""


class LinkTopicCounts(_Part):
    """The number of the link's topics in each state."""

    following: int = 0
    """Topics that are being copied."""
    paused: int = 0
    """Topics whose copy is paused."""
    draining: int = 0
    """Topics in a cut-over."""
    failing_over: int = 0
    """Topics in a failover."""
    demoting: int = 0
    """Topics of this cluster that are about to become copies, in a reversal or an adoption."""
    promoted: int = 0
    """Topics that have been cut over, and are now ordinary topics."""
    failed: int = 0
    """Topics whose copy has stopped with an error. They stay readable."""


class LinkGroupCounts(_Part):
    """The number of the link's consumer groups in each state."""

    followed: int = 0
    """Groups that run at the source, and whose offsets are copied."""
    moved: int = 0
    """Groups that run in this cluster."""


class AutoMQLinkStatus(_Part):
    """The observed state of an AutoMQLink. The operator refreshes it about every ten seconds."""

    observed_generation: int | None = None
    """Generation of the spec that was last reconciled."""
    applied_generation: int | None = None
    """Generation of the spec that the brokers last accepted."""
    cluster_id: str | None = None
    """Id of the Kafka cluster in which the link was created."""
    source_cluster_id: str | None = None
    """The source's cluster id, recorded when the link was created."""
    topics: LinkTopicCounts | None = None
    groups: LinkGroupCounts | None = None
    copied_percent: int | None = None
    """Percentage of the source's offsets that the copy has, over the topics that are being copied."""
    lag_offsets: int | None = None
    """Offsets that the source has and the copy lacks. While the source is unreachable, the last known lag, or absent."""
    lag_seconds: float | None = None
    """Age of the newest source end offsets that the copy has reached. It grows while the source is unreachable."""
    remaining_seconds: int | None = None
    """Estimated time to catch up. Absent if it is unknown, or if the lag is not shrinking."""
    failed: list[LinkProblemStatus] = []
    """Topics that have failed or cannot be copied, up to 100."""
    promoted: list[str] = []
    """The topics of spec.promote that have been promoted. The operator promotes each topic only once."""
    conditions: _Conditions = []
    """Ready is always present. An existing link also has SourceReachable and CaughtUp.

    Promoted is present if spec.promote names a topic, and StrayWrites only while it is true.
    """
