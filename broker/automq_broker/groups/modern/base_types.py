"""The base classes and shared value types of the records and responses of consumer, share and streams groups.

All are immutable.
"""

from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, Generic, TypeVar

from automq_broker.groups.modern.partitions import HeldOf, K, Partitions
from automq_broker.wire.codes import ErrorCode

JOINS = 0
LEAVES = -1
LEAVES_TEMPORARILY = -2
"""The special member epochs. A static member that sends -2 keeps its partitions until its session expires."""

V = TypeVar("V")


@dataclass(frozen=True, slots=True)
class KeyedByGroup(Generic[V]):
    """The base class of `__consumer_offsets` records whose key is a group id.

    A value of None is a tombstone.
    """

    group_id: str
    value: V | None


@dataclass(frozen=True, slots=True)
class KeyedByName(Generic[V]):
    """The base class of `__consumer_offsets` records whose key is a group id plus a member id or subscription pattern."""

    group_id: str
    name: str
    value: V | None


ModernRecord = KeyedByGroup[Any] | KeyedByName[Any]


@dataclass(frozen=True, slots=True, kw_only=True)
class ModernAnswer:
    """The base class of responses to consumer, share and streams group requests: an error code and message."""

    error: ErrorCode = ErrorCode.NONE
    message: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class AssignmentAnswer(ModernAnswer):
    """A ConsumerGroupHeartbeat or ShareGroupHeartbeat response, which gives a member its epoch and partitions.

    An `assignment` of None means unchanged.
    """

    member_id: str | None = None
    epoch: int = 0
    interval_ms: int = 0
    assignment: Partitions | None = None


class MemberState(IntEnum):
    """A group member's progress towards its target partition assignment.

    The numbers are stored.
    """

    STABLE = 0
    """The member has the whole target assignment of its epoch."""
    UNREVOKED = 1
    """The member was asked to revoke partitions and has not confirmed that yet."""
    UNRELEASED = 2
    """The member waits for partitions that other members have not revoked yet."""


@dataclass(frozen=True, slots=True)
class GroupEpoch:
    """The group epoch, and a hash of the subscribed topics' metadata when that epoch began."""

    epoch: int
    metadata_hash: int = 0


@dataclass(frozen=True, slots=True)
class TargetEpoch:
    """The group epoch for which the target assignment was computed, and when.

    An empty group has no assignment. Its time is when the last member left, for which Kafka's records have no field.
    """

    epoch: int
    computed_ms: int = 0

    def wait_ms(self, now_ms: int, interval_ms: int) -> int:
        """Return the time until the next target assignment may be computed; 0 if the clock was set back."""
        age_ms = now_ms - self.computed_ms
        return max(interval_ms - age_ms, 0) if age_ms >= 0 else 0


@dataclass(frozen=True, slots=True)
class CurrentAssignment(Generic[K]):
    """The partitions or tasks that a group member currently owns or must still revoke, with its member epoch.

    No other member gets the `revoking` partitions until this member confirms revoking them.
    """

    epoch: int
    previous_epoch: int = -1
    state: MemberState = MemberState.STABLE
    assigned: HeldOf[K] = field(default_factory=dict)
    revoking: HeldOf[K] = field(default_factory=dict)
