"""The base class of consumer, share and streams groups."""

from abc import ABC, abstractmethod
from collections.abc import Iterator
from enum import StrEnum
from typing import Any, ClassVar, TypeVar

from automq_broker.groups.committed_offsets import CommittedOffsets
from automq_broker.groups.modern.base_types import ModernRecord
from automq_broker.groups.modern.event_queue import EventQueue
from automq_broker.groups.pending_writes import PendingWrites
from automq_broker.groups.timer_context import TimerContext
from automq_broker.groups.topic_metadata import CachedFingerprint

V = TypeVar("V")


class ModernGroup(ABC):
    """The base class of consumer, share and streams groups, in which the coordinator computes the assignment.

    The state is derived from the last record of each key, in any order.

    Offsets and pending writes belong to the group id, so they survive a change of type.
    """

    __slots__ = ("fingerprint", "group_id", "inbox", "offsets", "writes")

    protocol_type: ClassVar[str]
    """The protocol type, which is also the group type in ListGroups and the prefix of the type's group configs."""

    def __init__(
        self, group_id: str, offsets: CommittedOffsets | None = None, writes: PendingWrites | None = None
    ) -> None:
        self.group_id = group_id
        self.offsets = CommittedOffsets(group_id) if offsets is None else offsets
        self.writes = PendingWrites() if writes is None else writes
        self.inbox = EventQueue()
        self.fingerprint = CachedFingerprint()

    @property
    def is_idle(self) -> bool:
        """Whether the group has no members and no events in progress."""
        return not self.size and not self.inbox.is_busy and not self.inbox.events

    @property
    @abstractmethod
    def size(self) -> int:
        """The number of members."""

    @property
    @abstractmethod
    def is_blank(self) -> bool:
        """Whether the group has no records."""

    @property
    @abstractmethod
    def state(self) -> StrEnum:
        """The state as Kafka's tools show it."""

    @abstractmethod
    def apply(self, record: Any) -> ModernRecord:
        """Apply a record, live or during a load, and return the record that undoes it."""

    @abstractmethod
    def records(self) -> Iterator[ModernRecord]:
        """Yield the records that make up the group's state."""

    @abstractmethod
    def weight(self, record: Any) -> int:
        """Estimate the bytes that the lists in a record take."""

    @abstractmethod
    def resume(self, context: TimerContext) -> None:
        """Reset derived state and start missing deadlines, after a load or a failed write."""

    @abstractmethod
    def is_subscribed(self, topic: str) -> bool:
        """Whether any member subscribes to the topic."""

    @abstractmethod
    def check(self) -> None:
        """Check the invariants; raises Bug. Tests and the simulator call this after every step."""


G = TypeVar("G", bound=ModernGroup)


def put(table: dict[str, V], name: str, value: V | None) -> V | None:
    """Set an entry, or remove it if `value` is None, and return the previous value."""
    former = table.get(name)
    if value is None:
        table.pop(name, None)
    else:
        table[name] = value
    return former
