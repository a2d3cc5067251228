"""The immutable `__consumer_offsets` records of classic group generations and committed offsets. Times are in ms."""

import uuid
from dataclasses import dataclass, field
from enum import IntEnum
from typing import NamedTuple

from automq_broker.groups.modern.base_types import ModernRecord

NO_TOPIC_ID = uuid.UUID(int=0)
NO_OFFSET = -1


@dataclass(frozen=True, slots=True)
class CommittedOffset:
    """A group's committed offset in one partition, with its leader epoch, client metadata and commit time.

    `leader_epoch` and `expire_ms` are -1 when absent; only old clients set an expiry.
    """

    offset: int
    leader_epoch: int = -1
    metadata: str = ""
    commit_ms: int = -1
    expire_ms: int = -1
    topic_id: uuid.UUID = NO_TOPIC_ID
    is_copy: bool = False
    """Whether a link has copied it from its source. It is stored only with a topic id, and not by release 0.3.0."""
    connection_id: int | None = field(default=None, compare=False)
    """The connection of the client outside the group that has committed it. It is not stored."""

    def is_of(self, topic_id: uuid.UUID) -> bool:
        """Whether the offset belongs to this topic, and not to a deleted topic of the same name."""
        return self.topic_id == topic_id or NO_TOPIC_ID in (self.topic_id, topic_id)


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberValue:
    """A member of a classic group as it is stored in `__consumer_offsets`.

    It has the subscription of the selected protocol only.
    """

    member_id: str
    instance_id: str | None
    client_id: str
    client_host: str
    rebalance_timeout_ms: int
    session_timeout_ms: int
    subscription: bytes
    assignment: bytes


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupValue:
    """A classic group's generation, leader and members as stored in `__consumer_offsets` (Kafka's GroupMetadataValue)."""

    protocol_type: str
    generation: int
    protocol_name: str | None
    leader: str | None
    """The leader. None with members marks a downgraded consumer group that has yet to rebalance."""
    state_ms: int
    members: tuple[MemberValue, ...] = ()


@dataclass(frozen=True, slots=True)
class GroupRecord:
    """The `__consumer_offsets` record that stores a classic group's latest generation, leader and members.

    A tombstone deletes the group.
    """

    group_id: str
    value: GroupValue | None


@dataclass(frozen=True, slots=True)
class OffsetRecord:
    """The record of a group's committed offset in one partition. A tombstone deletes the offset."""

    group_id: str
    topic: str
    partition: int
    value: CommittedOffset | None


@dataclass(frozen=True, slots=True)
class SavedOffsetRecord(OffsetRecord):
    """The record of a group's offset in a partition of a trashed topic. `topic` is the topic's id, as text."""


class ChangeKind(IntEnum):
    """Why former offsets were saved; see `former_offsets`. The numbers are stored."""

    RESET = 0
    DELETION = 1
    UNDO = 2
    COMMIT = 3
    JUMP = 4


class Move(NamedTuple):
    """A group's offset in one partition before and after a change, or NO_OFFSET. `metadata` is the former offset's."""

    topic_id: uuid.UUID
    partition: int
    before: int
    after: int
    metadata: str = ""


@dataclass(frozen=True, slots=True)
class Change:
    """A piece of a change of a group's offsets, or the jumps in one partition, whose moves end where the hidden records did."""

    kind: ChangeKind
    time_ms: int
    by: str
    moves: tuple[Move, ...]


@dataclass(frozen=True, slots=True)
class ChangeRecord:
    """The record of former offsets. `name` and `number` are a change's time and piece, or a jump's topic id and partition."""

    group_id: str
    name: str
    number: int
    value: Change | None


Record = GroupRecord | OffsetRecord | ChangeRecord | ModernRecord
"""Any record of `__consumer_offsets`. The last record of a key wins."""
