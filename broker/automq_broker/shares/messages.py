"""The immutable states, calls and responses that share partition leaders and the share coordinator exchange."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum
from typing import Final, NamedTuple
from uuid import UUID

from automq_broker.contract.offset_gaps import Gaps, distance
from automq_broker.wire.codes import ErrorCode

NO_OFFSET: Final = -1
NO_EPOCH: Final = -1


class RecordState(IntEnum):
    """Whether a record is available, acquired, acknowledged or archived for a share group, with Kafka's numbers.

    ACQUIRED is never stored, because locks end with their leader. An ARCHIVING record waits for its dead letter. That
    state needs `share.version` 2; earlier releases read it as AVAILABLE.
    """

    AVAILABLE = 0
    ACQUIRED = 1
    ACKNOWLEDGED = 2
    ARCHIVING = 3
    ARCHIVED = 4


FINISHED: Final = frozenset({RecordState.ACKNOWLEDGED, RecordState.ARCHIVED})


class TopicIdPartition(NamedTuple):
    """A partition identified by topic id, so that a topic that reuses a deleted topic's name starts without its state."""

    topic_id: UUID
    partition: int


class StateBatch(NamedTuple):
    """The stored delivery state and delivery count of a range of offsets in a share partition.

    The range is [first, end).
    """

    first: int
    end: int
    state: RecordState
    deliveries: int


class ShareState(NamedTuple):
    """A share group's stored progress in one partition: its start offset and the delivery states of later records.

    Offsets at or above the start that no batch covers were never delivered.

    `state_epoch` changes when a new leader opens the state and when it is reset. `snapshot_epoch` counts the writes
    since then, starting at 1 if a leader had written the opened state.
    """

    start_offset: int = NO_OFFSET
    batches: tuple[StateBatch, ...] = ()
    leader_epoch: int = NO_EPOCH
    state_epoch: int = 0
    snapshot_epoch: int = 0

    def lag(self, end_offset: int, gaps: Gaps = ()) -> int:
        """Return the number of unfinished offsets below the log end (KIP-1226), without the partition's gaps."""
        reached = max([self.start_offset, *(batch.end for batch in self.batches)])  # a gap below it is finished
        return max(0, reached - self.start_offset - self.finished + distance(gaps, reached, end_offset))

    def below(self, end_offset: int) -> "ShareState":
        """Return the state without `end_offset` and later offsets."""
        batches = tuple(
            each._replace(end=min(each.end, end_offset)) for each in self.batches if each.first < end_offset
        )
        return self._replace(start_offset=min(self.start_offset, end_offset), batches=batches)

    @property
    def finished(self) -> int:
        """How many offsets above the start are acknowledged or archived."""
        return sum(batch.end - batch.first for batch in self.batches if batch.state in FINISHED)


States = Mapping[TopicIdPartition, ShareState]


class Action(IntEnum):
    """What a request asks the share coordinator to do with a group's delivery state, such as write, reset or delete it.

    The numbers are sent between brokers.
    """

    OPEN = 0
    """Return the states to the leader with the given epoch, and fence earlier leaders."""
    WRITE = 1
    RESET = 2
    """Restart at the given start offsets."""
    DELETE = 3
    """Delete the states of the named partitions."""
    DESCRIBE = 4
    """Return all states of the group."""
    FIND_GROUP = 5
    """Sent to the group coordinator, which returns GROUP_ID_NOT_FOUND unless it has this share group."""
    PREPARE = 6
    """Issue the fencing token for the group's next administrative change, and invalidate the previous token."""
    DELETE_GROUP = 7
    """Delete all states of the group."""


NEEDS_TOKEN: Final = frozenset({Action.RESET, Action.DELETE, Action.DELETE_GROUP})
"""The actions that consume a fencing token, because a late duplicate would undo the group's later progress."""


@dataclass(frozen=True, slots=True)
class StateCall:
    """A request to the share coordinator to read or change a share group's delivery state.

    It is safe to retry.
    """

    action: Action
    group_id: str
    states: States = field(default_factory=dict)
    fencing_token: int = 0
    epoch_starts: Sequence[tuple[int, int]] = ()
    """With a leader's OPEN: the latest leader epochs of its partition, ascending, and the offset at which each began."""


@dataclass(frozen=True, slots=True)
class StateAnswer:
    """The share coordinator's response to a request that reads or changes a share group's delivery state.

    OPEN and DESCRIBE get `states`; PREPARE and a group's first OPEN get `fencing_token`.
    """

    error: ErrorCode = ErrorCode.NONE
    states: States = field(default_factory=dict)
    fencing_token: int = 0


class StateRecord(NamedTuple):
    """The `__share_group_state` record that stores one share group's delivery state for one partition.

    A value of None is a tombstone.
    """

    group_id: str
    partition: TopicIdPartition
    value: ShareState | None
