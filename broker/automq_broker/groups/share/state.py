"""The in-memory state of a share group, built from its records in `__consumer_offsets`.

It is derived from the last record of each key.
"""

from collections.abc import Iterator
from enum import StrEnum

from automq_broker.groups.committed_offsets import CommittedOffsets
from automq_broker.groups.modern.base_types import GroupEpoch, TargetEpoch
from automq_broker.groups.modern.group import ModernGroup, put
from automq_broker.groups.modern.partitions import Partitions, count
from automq_broker.groups.pending_writes import PendingWrites
from automq_broker.groups.share.record_values import (
    Assignment,
    AssignmentRecord,
    EpochRecord,
    Member,
    MemberRecord,
    MemberTargetRecord,
    ShareRecord,
    TargetRecord,
)
from automq_broker.groups.timer_context import TimerContext, TimerKind
from automq_broker.kernel.errors import Bug


class ShareGroupState(StrEnum):
    """Whether a share group has members (Stable) or none (Empty), named as in Kafka's tools."""

    EMPTY = "Empty"
    STABLE = "Stable"


class ShareGroup(ModernGroup):
    """A share group's members and assignments. It commits no offsets and never expires; it stays until it is deleted."""

    __slots__ = ("assignments", "epoch_info", "members", "seen_topics", "target", "targets")

    protocol_type = "share"

    def __init__(
        self, group_id: str, offsets: CommittedOffsets | None = None, writes: PendingWrites | None = None
    ) -> None:
        super().__init__(group_id, offsets, writes)
        self.epoch_info: GroupEpoch | None = None
        self.target: TargetEpoch | None = None
        self.members: dict[str, Member] = {}
        self.targets: dict[str, Partitions] = {}
        self.assignments: dict[str, Assignment] = {}
        self.seen_topics = -1
        """The topic metadata version that the group epoch was last checked against."""

    @property
    def epoch(self) -> int:
        """The group epoch, which starts at 1 and grows with every change of members, subscriptions and subscribed topics."""
        return max(self.target_epoch, 1 if self.epoch_info is None else self.epoch_info.epoch)

    @property
    def target_epoch(self) -> int:
        """The group epoch for which the target assignment was computed."""
        return 1 if self.target is None else self.target.epoch

    @property
    def size(self) -> int:
        """See ModernGroup."""
        return len(self.members)

    @property
    def is_blank(self) -> bool:
        """See ModernGroup."""
        return self.epoch_info is None and not self.members

    @property
    def state(self) -> ShareGroupState:
        """See ModernGroup."""
        return ShareGroupState.STABLE if self.members else ShareGroupState.EMPTY

    def assignment(self, member_id: str) -> Assignment:
        """Return a member's current assignment, which is empty at epoch 0 for a new member."""
        return self.assignments.get(member_id) or Assignment()

    def all_topics(self) -> set[str]:
        """Return the topics that any member subscribes to."""
        return set[str]().union(*(member.topics for member in self.members.values()))

    def is_subscribed(self, topic: str) -> bool:
        """See ModernGroup."""
        return any(topic in member.topics for member in self.members.values())

    def apply(self, record: ShareRecord) -> ShareRecord:
        """See ModernGroup."""
        match record:
            case EpochRecord(group_id, epoch_info):
                former, self.epoch_info = self.epoch_info, epoch_info
                return EpochRecord(group_id, former)
            case TargetRecord(group_id, target):
                before, self.target = self.target, target
                return TargetRecord(group_id, before)
            case MemberRecord(group_id, name, member):
                return MemberRecord(group_id, name, put(self.members, name, member))
            case MemberTargetRecord(group_id, name, partitions):
                return MemberTargetRecord(group_id, name, put(self.targets, name, partitions))
            case AssignmentRecord(group_id, name, assignment):
                return AssignmentRecord(group_id, name, put(self.assignments, name, assignment))

    def records(self) -> Iterator[ShareRecord]:
        """See ModernGroup."""
        if self.epoch_info is not None:
            yield EpochRecord(self.group_id, self.epoch_info)
        if self.target is not None:
            yield TargetRecord(self.group_id, self.target)
        yield from (MemberRecord(self.group_id, *row) for row in self.members.items())
        yield from (MemberTargetRecord(self.group_id, *row) for row in self.targets.items())
        yield from (AssignmentRecord(self.group_id, *row) for row in self.assignments.items())

    def weight(self, record: ShareRecord) -> int:
        """See ModernGroup."""
        match record:
            case MemberRecord(value=Member(topics=topics)):
                return sum(map(len, topics))
            case AssignmentRecord(value=Assignment(partitions=partitions)):
                return _weight(partitions)
            case MemberTargetRecord(value=target) if target:
                return _weight(target)
            case _:
                return 0

    def resume(self, context: TimerContext) -> None:
        """See ModernGroup."""
        self.seen_topics = -1
        timeout_ms = context.configured(self, context.config.share).session_timeout_ms
        for member_id in self.members:
            if not context.is_armed(self, TimerKind.SESSION, member_id):
                context.arm(self, TimerKind.SESSION, timeout_ms, member_id)

    def check(self) -> None:
        """See ModernGroup."""
        if strangers := (self.targets.keys() | self.assignments.keys()) - self.members.keys():
            raise Bug(f"group {self.group_id} keeps partitions for {sorted(strangers)}, which are no members")
        if any(each.epoch > self.target_epoch for each in self.assignments.values()):
            raise Bug(f"epochs of group {self.group_id} are out of order")


def _weight(partitions: Partitions) -> int:
    return 20 * len(partitions) + 4 * count(partitions)
