"""The group coordinator's requests and responses for the classic protocol and for offsets.

All values are immutable. Subscriptions and assignments are opaque copies of bytes, and times are in ms.
"""

import uuid
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from automq_broker.groups.classic.protocol import Protocol
from automq_broker.groups.modern.base_types import ModernAnswer
from automq_broker.groups.record_values import NO_TOPIC_ID, ChangeKind, CommittedOffset, Move, Record
from automq_broker.groups.timeouts import TimedOut
from automq_broker.kernel.state_machine import Append, Reply
from automq_broker.wire.codes import ErrorCode

NO_MEMBER_ID = ""
NO_GENERATION = -1

CONSUMER_PROTOCOL_TYPE = "consumer"
"""The only protocol type whose subscriptions are parsed (for OffsetDelete and expiration). All others are opaque."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinRequest:
    """A JoinGroup request, with which a client joins a classic group or rejoins it for a rebalance.

    `fresh_id` is a random string from the caller, used if a new member id is needed.
    """

    group_id: str
    member_id: str
    instance_id: str | None = None
    client_id: str
    client_host: str
    session_timeout_ms: int
    rebalance_timeout_ms: int
    protocol_type: str
    protocols: tuple[Protocol, ...]
    fresh_id: str
    requires_known_member_id: bool = True
    """Version 4 and later: a dynamic member first receives its id, and joins with it in a second request (KIP-394)."""
    can_skip_assignment: bool = True
    """Version 9 and later: a static leader that returns to a stable group can skip the assignment (KIP-814)."""
    reason: str = ""
    may_see: Callable[[str], bool] = lambda _: True
    """Returns whether the client is authorized to see a topic. As leader, it assigns only those topics."""


@dataclass(frozen=True, slots=True)
class JoinedMember:
    """An entry of the member list in the leader's JoinGroup response."""

    member_id: str
    instance_id: str | None
    metadata: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinAnswer:
    """A JoinGroup response, which tells a member the group's new generation, its leader and the selected protocol.

    Only the leader's has `members`.
    """

    error: ErrorCode = ErrorCode.NONE
    member_id: str = NO_MEMBER_ID
    generation: int = NO_GENERATION
    protocol_type: str | None = None
    protocol_name: str | None = None
    leader: str = NO_MEMBER_ID
    skip_assignment: bool = False
    members: tuple[JoinedMember, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncRequest:
    """A SyncGroup request, with which a member asks for its assignment and the leader submits all assignments.

    Only the leader's has `assignments`, by member id.
    """

    group_id: str
    member_id: str
    generation: int
    instance_id: str | None = None
    protocol_type: str | None = None
    protocol_name: str | None = None
    assignments: tuple[tuple[str, bytes], ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class SyncAnswer:
    """A SyncGroup response with the member's assignment, which is empty if the leader gave it none."""

    error: ErrorCode = ErrorCode.NONE
    protocol_type: str | None = None
    protocol_name: str | None = None
    assignment: bytes = b""


@dataclass(frozen=True, slots=True, kw_only=True)
class HeartbeatRequest:
    """A Heartbeat request, with which a member of a classic group keeps its session alive."""

    group_id: str
    member_id: str
    generation: int
    instance_id: str | None = None


@dataclass(frozen=True, slots=True)
class HeartbeatAnswer:
    """A Heartbeat response, whose error code tells a classic group member whether it must rejoin.

    REBALANCE_IN_PROGRESS asks the member to rejoin.
    """

    error: ErrorCode = ErrorCode.NONE


@dataclass(frozen=True, slots=True)
class LeavingMember:
    """A member to remove in LeaveGroup. An admin client may name a static member by its instance id alone."""

    member_id: str
    instance_id: str | None = None
    reason: str = ""


@dataclass(frozen=True, slots=True)
class LeaveRequest:
    """A LeaveGroup request, which removes one or more members from a group.

    Versions below 3 have exactly one member.
    """

    group_id: str
    members: tuple[LeavingMember, ...]


@dataclass(frozen=True, slots=True)
class LeaveAnswer:
    """A LeaveGroup response, with `member_errors` in request order."""

    error: ErrorCode = ErrorCode.NONE
    member_errors: tuple[ErrorCode, ...] = ()


@dataclass(frozen=True, slots=True)
class OffsetToCommit:
    """The offset that an OffsetCommit or TxnOffsetCommit request stores for one partition."""

    topic: str
    partition: int
    offset: int
    leader_epoch: int = -1
    metadata: str = ""
    topic_id: uuid.UUID = NO_TOPIC_ID
    is_copy: bool = False


class Committer(NamedTuple):
    """A client that changes a group's offsets without being a member. `kind` is set if it is known not to be a consumer."""

    principal: str
    client_id: str
    connection_id: int
    kind: ChangeKind | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class CommitRequest:
    """An OffsetCommit request, which stores a group's position in one or more partitions.

    Admin clients and standalone consumers send generation -1 without member or instance id.
    """

    group_id: str
    offsets: tuple[OffsetToCommit, ...]
    member_id: str = NO_MEMBER_ID
    instance_id: str | None = None
    generation: int = NO_GENERATION
    retention_ms: int = -1
    knows_missing_groups: bool = True
    """Version 9 and later know GROUP_ID_NOT_FOUND; before, a missing group was an ILLEGAL_GENERATION."""
    by: Committer | None = None
    former: Mapping[tuple[str, int], int] | None = None
    """In an undo, the former offsets by topic and partition. Where records are removed, `offsets` has higher ones."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TransactionalCommitRequest:
    """A TxnOffsetCommit request, whose offsets take effect when the transaction of `producer` (id, epoch) commits.

    The member is checked if one is named (KIP-447). The group's state is not, so that a rebalance delays no
    transaction.
    """

    group_id: str
    producer: tuple[int, int]
    offsets: tuple[OffsetToCommit, ...]
    member_id: str = NO_MEMBER_ID
    instance_id: str | None = None
    generation: int = NO_GENERATION
    knows_member_errors: bool = False
    """Version 6 and later know GROUP_ID_NOT_FOUND and STALE_MEMBER_EPOCH; before, both were ILLEGAL_GENERATION."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CopiedOffsets:
    """A link's change of a group's offsets: those to store, and the (topic, partition) pairs whose offsets to delete."""

    group_id: str
    offsets: tuple[OffsetToCommit, ...] = ()
    deleted: tuple[tuple[str, int], ...] = ()


@dataclass(frozen=True, slots=True)
class CommitAnswer:
    """An OffsetCommit response, which tells the client whether each offset was stored.

    `error` applies to all partitions except those whose metadata was `too_large`.
    """

    error: ErrorCode = ErrorCode.NONE
    too_large: frozenset[tuple[str, int]] = frozenset()
    moves: tuple[Move, ...] = ()
    """The offsets that were replaced, if the commit was a reset."""


@dataclass(frozen=True, slots=True)
class FetchRequest:
    """An OffsetFetch request for one group. If `topics` is None, it asks for all committed offsets."""

    group_id: str
    topics: frozenset[str] | None = None
    is_stable_wanted: bool = False
    """Whether to flag offsets that an open transaction may still change."""
    member_id: str | None = None
    epoch: int = -1
    """The epoch of a consumer group member, which gets offsets only while its epoch is current."""


@dataclass(frozen=True, slots=True)
class FetchAnswer:
    """An OffsetFetch response for one group."""

    error: ErrorCode = ErrorCode.NONE
    offsets: Mapping[str, Mapping[int, CommittedOffset]] = field(default_factory=dict)
    """A copy of the offsets in the requested topics, by topic and partition. Topics without offsets are absent."""
    unstable: frozenset[tuple[str, int]] = frozenset()
    """The partitions that an open transaction may still change, if stable offsets were requested."""


@dataclass(frozen=True, slots=True)
class OffsetDeleteRequest:
    """An OffsetDelete request with the (topic, partition) pairs to delete."""

    group_id: str
    partitions: tuple[tuple[str, int], ...]
    by: Committer | None = None


@dataclass(frozen=True, slots=True)
class OffsetDeleteAnswer:
    """An OffsetDelete response. Offsets of the topics in `subscribed` were kept."""

    error: ErrorCode = ErrorCode.NONE
    subscribed: frozenset[str] = frozenset()
    moves: tuple[Move, ...] = ()


@dataclass(frozen=True, slots=True)
class DeleteAnswer:
    """The DeleteGroups response for one group."""

    error: ErrorCode = ErrorCode.NONE
    moves: tuple[Move, ...] = ()


Answer = (
    JoinAnswer
    | SyncAnswer
    | HeartbeatAnswer
    | LeaveAnswer
    | CommitAnswer
    | FetchAnswer
    | OffsetDeleteAnswer
    | DeleteAnswer
    | ModernAnswer
)


@dataclass(frozen=True, slots=True)
class Pause:
    """The effect that interrupts a long computation. The runtime lets other work run, and then passes it to `on_resume`."""

    resume: Callable[[Any], None]
    """Called with the new `EventContext`."""


@dataclass(frozen=True, slots=True)
class MoveDue:
    """Tells the runtime to call `on_move_due` in a later time slice, because many groups may move offsets at once."""

    group_id: str


@dataclass(frozen=True, slots=True)
class RestoredOffsetsReplaced:
    """Tells the broker to log that a client outside the group replaces restored offsets, which are given by partition."""

    group_id: str
    topic: str
    restored_offsets: dict[int, int]


Effect = Reply | Append[Record] | TimedOut | MoveDue | RestoredOffsetsReplaced | Pause
"""An output of handling an event."""


@dataclass(frozen=True, slots=True, kw_only=True)
class DescribedMember:
    """A member as DescribeGroups shows it; `metadata` is empty unless the group is stable."""

    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    metadata: bytes = b""
    assignment: bytes = b""


@dataclass(frozen=True, slots=True, kw_only=True)
class DescribedGroup:
    """A group's state, protocol and members, as DescribeGroups and ListGroups return them. `state` uses Kafka's names."""

    group_id: str
    state: str
    protocol_type: str = ""
    protocol_name: str = ""
    members: tuple[DescribedMember, ...] = field(default=())
    group_type: str = "classic"


__all__ = [
    "CONSUMER_PROTOCOL_TYPE",
    "NO_GENERATION",
    "NO_MEMBER_ID",
    "Answer",
    "CommitAnswer",
    "CommitRequest",
    "DeleteAnswer",
    "DescribedGroup",
    "DescribedMember",
    "Effect",
    "FetchAnswer",
    "FetchRequest",
    "HeartbeatAnswer",
    "HeartbeatRequest",
    "JoinAnswer",
    "JoinRequest",
    "JoinedMember",
    "LeaveAnswer",
    "LeaveRequest",
    "LeavingMember",
    "OffsetDeleteAnswer",
    "OffsetDeleteRequest",
    "OffsetToCommit",
    "Pause",
    "Protocol",
    "SyncAnswer",
    "SyncRequest",
    "TransactionalCommitRequest",
]
