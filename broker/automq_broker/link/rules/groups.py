"""The rules for a link's consumer groups: which offsets are stored here, and when a group may move."""

from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Final, NamedTuple, TypeVar
from uuid import UUID

from automq_broker.groups.record_values import CommittedOffset
from automq_broker.link.rules.progress import UNKNOWN, PartitionProgress
from automq_broker.link.source import (
    NO_TOPIC_ID,
    Committed,
    GroupOffsets,
    Listed,
    SourceGroup,
    SourceTopic,
    TopicPartition,
)
from automq_broker.metadata import links
from automq_broker.metadata.links import NOT_SEALED, Link, Reason, TopicState
from automq_broker.metadata.state_tables import StateTables
from automq_broker.wire import codes
from automq_broker.wire.codes import ErrorCode

T = TypeVar("T")

FOLLOWED: Final = "followed"
MOVED: Final = "moved"

NOT_MOVED_MS: Final = -1
"""The move time of a followed group. A link copies a group's offsets in the topics that were linked after its move."""

_OTHER_LOG: Final = (Reason.DIVERGED, Reason.SOURCE_GONE, Reason.SOURCE_REPLACED)
"""The failures after which an offset here may not name the same record at the source."""

Offsets = Mapping[TopicPartition, Committed]


class Stored(NamedTuple):
    """An offset that the link commits here. It is a copy of the source's, or one of this cluster that the link keeps."""

    offset: int
    metadata: str
    is_copy: bool = True


class Concern(StrEnum):
    """What the status says about a group."""

    NOT_COPIED = "GroupsNotCopied"
    """Its offsets cannot be read at the source or stored here."""
    BLOCKED = "GroupBlocked"
    """A consumer that assigns its own partitions waits here, and only `move-group` lets it in."""
    WAITING = "GroupWaiting"
    """A client waits here, and the group moves when its obstacle is gone."""
    NEEDS_MOVE = "NeedsMoveGroup"
    AT_BOTH = "GroupAtBothSides"
    IN_GAP = "GroupMissedRecords"
    LATE_COMMITS = "GroupCommitsAtSource"
    """It has committed at the source since it moved."""


Detail = tuple[str, str]
"""A group's `Concern` and its description, or two empty strings."""

NEEDS_MOVE: Final = "its offsets were committed without a member; stop any consumers at the source and use move-group"


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupStatus:
    """The state of a group that a link covers. `detail` says why it has not moved, or warns about a moved group."""

    name: str
    state: str
    detail: str = ""
    reason: str = ""
    """The `Concern` that `detail` describes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class GroupReport:
    """A link's groups by name, and a sentence for each coordinator that does not copy offsets."""

    groups: Sequence[GroupStatus] = ()
    stalls: Sequence[str] = ()


class CopiedTopics:
    """A snapshot of a link's topics, with the ends of their copies if `progress` is given."""

    def __init__(self, state: StateTables, link: Link, progress: Iterable[PartitionProgress] = ()) -> None:
        self._link = link
        self._left_out = links.left_out_topics(state, link.name)
        self._topics = {topic.name: (topic, row) for topic, row in links.linked_topics(state, link.name)}
        self._ends = {TopicPartition(each.topic, each.partition): each.copied_end for each in progress}
        self._state = state
        self.source_ends: Mapping[TopicPartition, Listed] = {}
        """The source's log ends of the partitions that `unreached` names, which were read after the offsets."""
        self._linked_ms = {name: links.linked_ms(state, link.name, self.topic_id(name)) for name in self._topics}
        self.newest_ms = max(self._linked_ms.values(), default=NOT_MOVED_MS)
        """When the newest of the topics was linked."""
        rows = [row for _, row in self._topics.values()]
        self.are_all_promoted = bool(rows) and all(row.state is TopicState.PROMOTED for row in rows)
        self._failed_over = {
            name for name, (_, row) in self._topics.items() if row.has_failed_over and row.state is TopicState.PROMOTED
        }

    @property
    def has_failed_over(self) -> bool:
        """Whether any topic has failed over."""
        return bool(self._failed_over)

    @property
    def has_lost_source(self) -> bool:
        """Whether every topic has failed over, so that the source has nothing more to tell."""
        return bool(self._failed_over) and len(self._failed_over) == len(self._topics)

    def topic_id(self, name: str) -> UUID:
        """Return the id of a linked topic here."""
        return self._topics[name][0].topic_id

    def partitions(self) -> list[TopicPartition]:
        """Return the partitions whose offsets mean the same here and at the source."""
        topics = (topic for topic, _ in self._topics.values())
        keys = (TopicPartition(topic.name, index) for topic in topics for index in range(len(topic.partitions)))
        return [key for key in keys if self._is_shared(key)]

    def shared(self, offsets: Mapping[TopicPartition, T], moved_ms: int = NOT_MOVED_MS) -> dict[TopicPartition, T]:
        """Return the offsets in those partitions, of the topics that were linked after `moved_ms`."""
        return {
            key: value for key, value in offsets.items() if self._is_shared(key) and self.is_later(key.topic, moved_ms)
        }

    def is_later(self, name: str, moved_ms: int) -> bool:
        """Whether a topic was linked after a group's move."""
        return name in self._topics and self._linked_ms[name] > moved_ms

    def since(self, found: GroupOffsets, moved_ms: int) -> GroupOffsets:
        """Return the part of the source's answer that concerns a group which has moved at this time."""
        if moved_ms == NOT_MOVED_MS:
            return found
        pending = frozenset(key for key in found.pending if self.is_later(key.topic, moved_ms))
        return GroupOffsets(found.error, self.shared(found.offsets, moved_ms), pending)

    def unreached(self, offsets: Offsets) -> list[TopicPartition]:
        """Return the partitions that the link selects, and whose copies are missing or end before these offsets."""
        return [
            key
            for key, (offset, _) in offsets.items()
            if (offset > self._end(key) if key.topic in self._topics else self._link.covers_topic(key.topic))
        ]

    def capped(self, offsets: Offsets) -> dict[TopicPartition, Committed]:
        """Return the source's offsets as they are stored here: none beyond the copy's end, and none if that is unknown.

        An offset beyond the source's own end stays as it is, so that a consumer resets it as it would at the source.
        """
        shared = self.shared(offsets).items()
        ends = ((key, it, it.offset if self._is_stale(key, it.offset) else self._end(key)) for key, it in shared)
        return {key: value._replace(offset=min(value.offset, end)) for key, value, end in ends if end != UNKNOWN}

    def releases(self, topics: Iterable[str]) -> bool:
        """Whether a failover has released a group that has offsets in these topics, so that the source is not asked."""
        own = self._topics.keys() & set(topics)
        return bool(own & self._failed_over) if own else bool(self._failed_over) and self.are_all_promoted

    def is_same_topic(self, found: SourceTopic) -> bool:
        """Whether the source still has the topic that was linked under this name, and lets the link see it."""
        if found.name not in self._topics:
            return False
        pinned = self._topics[found.name][1].source_topic_id.bytes
        return not found.error and (pinned == found.topic_id or NO_TOPIC_ID in (pinned, found.topic_id))

    def gap_ahead(self, offsets: Mapping[TopicPartition, int]) -> str:
        """Say which offsets a group has not read that the source deleted before they were copied, or return ""."""
        for key, offset in offsets.items():
            if key.topic in self._topics:
                gap = links.gap_of(self._state, self._link, key.topic, self.topic_id(key.topic), key.partition)
                if gap is not None and offset < gap.end:
                    return (
                        f"it was at offset {offset} of {key.topic}-{key.partition}, where the source deleted the "
                        f"offsets below {gap.end} before all were copied; a waiting consumer can pass the gap without "
                        "an error, and any other follows auto.offset.reset"
                    )
        return ""

    def obstacle(self, offsets: Offsets, read_here: Container[str]) -> str:
        """Say why a group with these offsets at the source cannot continue here yet, or return "".

        `read_here` are the topics in which the group has offsets in this cluster.
        """
        for key, (offset, _) in sorted(offsets.items()):
            name = f"{key.topic}-{key.partition}"
            if self._is_stale(key, offset):
                continue
            if key.topic not in self._topics:
                is_expected = key.topic not in self._left_out and key.topic not in read_here
                if is_expected and self._link.covers_topic(key.topic):
                    return f"it has an offset in {name}, and the link does not copy that topic yet"
                continue
            row = self._topics[key.topic][1]
            if row.state is TopicState.FAILED:
                return f"it has an offset in {name}, whose copy has failed ({row.reason})"
            if row.state in (TopicState.PROMOTED, TopicState.DEMOTING, TopicState.FAILING_OVER):
                continue
            if (end := self._end(key)) == UNKNOWN:
                return f"it has an offset in {name}, whose copy has no leader yet"
            if end < offset:
                return f"it has committed offset {offset} in {name}, and the copy ends at {end}"
        return ""

    def obstacle_to_return(self, offsets: Offsets) -> str:
        """Say why a group with these local offsets cannot continue at the source, or return ""."""
        for key, (offset, _) in sorted(offsets.items()):
            row = self._topics[key.topic][1] if key.topic in self._topics else None
            if row and row.state is TopicState.PROMOTED and offset > max(row.cut_offset(key.partition), 0):
                return f"it has read records of {key.topic}-{key.partition} that the source does not have"
        return ""

    def _is_stale(self, key: TopicPartition, offset: int) -> bool:
        """Whether no copy will reach an offset, because it is beyond the source's own end or its partition is gone."""
        if (end := self.source_ends.get(key)) is None:
            return False
        if end.error:
            return end.error == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION and not self._is_shared(key)
        return offset > end.offset and self._is_shared(key)

    def _is_shared(self, key: TopicPartition) -> bool:
        if key.topic not in self._topics:
            return False
        topic, row = self._topics[key.topic]
        if row.has_failed_over or row.state is TopicState.DEMOTING:
            return False
        if row.state is TopicState.FAILED and row.reason in _OTHER_LOG:
            return False
        if row.state is TopicState.PROMOTED:
            return row.cut_offset(key.partition) != NOT_SEALED
        return key.partition < len(topic.partitions)

    def _end(self, key: TopicPartition) -> int:
        row = self._topics[key.topic][1]
        return row.cut_offset(key.partition) if row.state is TopicState.PROMOTED else self._ends.get(key, UNKNOWN)


def changes_allowed(
    offsets: Offsets,
    stored: Offsets,
    present: Mapping[TopicPartition, CommittedOffset],
    seen: Mapping[TopicPartition, int],
    *,
    may_go_back: bool,
) -> dict[TopicPartition, Stored]:
    """Return `stored`, the capped form of the source's `offsets`, but keep the local offsets that are higher.

    An offset goes back only with `may_go_back`, or if the source's has gone back: it is lower than when it was last
    `seen`, or than when it was copied. An offset that was committed here shows nothing about the source.

    SAFETY: after a reversal, each cluster may follow the same stopped group. The older copy must not win.
    """
    allowed = {}
    for key, value in stored.items():
        allowed[key] = Stored(*value)
        if (here := present.get(key)) is not None and here.offset > value.offset and not may_go_back:
            earlier = max(seen.get(key, 0), here.offset if here.is_copy else 0)
            if offsets[key].offset >= earlier:
                allowed[key] = Stored(here.offset, here.metadata, here.is_copy)
    return allowed


def members_obstacle(group: SourceGroup) -> str:
    """Say why a group's members at the source keep it from moving, or return ""."""
    if group.error:
        return source_error(group.error)
    return f"it has {group.members} member{'s' * (group.members > 1)} at the source" if group.members else ""


def offsets_obstacle(found: GroupOffsets) -> str:
    """Say why a group's offsets at the source are not final, or return ""."""
    if found.error:
        return source_error(found.error)
    return "an open transaction at the source may still change its offsets" if found.pending else ""


def source_error(code: int) -> str:
    """Describe the error that the source has returned for a group."""
    if code == ErrorCode.GROUP_AUTHORIZATION_FAILED:
        return "the link's login lacks an ACL for the group at the source"
    return f"the source answers: {codes.message(code)}"
