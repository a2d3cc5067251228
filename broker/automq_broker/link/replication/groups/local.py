"""One link's access to the groups that this broker coordinates, to its source, and to the ends of its copies."""

import asyncio
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.coordinators.groups import GroupCoordinators
from automq_broker.groups.messages import CopiedOffsets, OffsetToCommit
from automq_broker.groups.record_values import CommittedOffset
from automq_broker.kernel.errors import ClientFault, NotMine
from automq_broker.kernel.java import utf16_length
from automq_broker.link.replication.linking import Linking
from automq_broker.link.rules.groups import NOT_MOVED_MS, CopiedTopics, Stored
from automq_broker.link.rules.notes import Notes
from automq_broker.link.source import Committed, GroupOffsets, Position, Source, TopicPartition
from automq_broker.metadata import keyspaces, links
from automq_broker.metadata.links import Link, TopicState
from automq_broker.metadata.rows import ResourceType
from automq_broker.ports import Clock, Metadata

GROUP_COST: Final = 10
"""The cost of looking at a group, besides one unit for each offset; see `kernel.steps`."""

_RENEWALS_PER_RETENTION: Final = 4
"""How often an unchanged offset is committed again within `offsets.retention.minutes`, so that it does not expire."""
_OFFSETS_PER_COMMIT: Final = 200
"""With metadata strings of the largest default size, this many offsets fit into one batch."""


@dataclass(frozen=True, slots=True, kw_only=True)
class LocalGroups:
    """The groups of the link `name` at this broker. Methods raise NotMine once the link is deleted."""

    name: str
    metadata: Metadata
    clock: Clock
    linking: Linking
    coordinators: GroupCoordinators
    seen: dict[str, dict[TopicPartition, int]] = field(default_factory=dict)
    """The source's offsets of each group in the last sync, with earlier ones that it has lost and this cluster has not."""
    final: dict[str, dict[TopicPartition, int]] = field(default_factory=dict)
    """The source's offsets of each moved group at its move, or when this broker first read them."""
    own: set[str] = field(default_factory=set)
    """The groups that existed here when the link began to cover them, until the next sync has looked for them."""

    @property
    def link(self) -> Link:
        """The link's current settings."""
        if (link := links.link_named(self.metadata.state, self.name)) is None:
            raise NotMine(f"there is no link {self.name}")
        return link

    @property
    def source(self) -> Source:
        """The client of the link's source."""
        return self.linking.source_of(self.link)

    def topics(self) -> CopiedTopics:
        """Return the link's topics without the ends of their copies."""
        return CopiedTopics(self.metadata.state, self.link)

    async def topics_with_ends(self, answers: Iterable[GroupOffsets]) -> CopiedTopics:
        """Return the link's topics with the ends of their copies, and the source's ends where these offsets are higher."""
        before = {topic.name: topic.topic_id for topic, _ in links.linked_topics(self.metadata.state, self.name)}
        progress = await self.linking.cluster_progress(self.name)
        # SAFETY: a topic that is being copied again has not reached the end that its predecessor reported.
        current = (each for each in progress if self.metadata.state.topic_ids.get(each.topic) == before.get(each.topic))
        topics = CopiedTopics(self.metadata.state, self.link, current)
        unreached, slicer = set(), TimeSlicer(priority=Priority.HIGH)
        for answer in answers:
            unreached.update(topics.unreached(answer.offsets))
            await slicer.spend(len(answer.offsets))
        if unreached:
            topics.source_ends = await self.source.list_offsets(unreached, Position.LOG_END)
        return topics

    def is_moved(self, group_id: str) -> bool:
        """Whether the group is recorded as moved."""
        return group_id in links.moved_groups(self.metadata.state, self.name)

    def covers(self, group_id: str) -> bool:
        """Whether the link selects or has moved the group, or the group is only a copy here. An excluded one is neither."""
        link = self.link
        if link.names_group(group_id):
            return link.selects_group(group_id)
        return self.is_moved(group_id) or self._is_only_a_copy(group_id)

    def _is_only_a_copy(self, group_id: str) -> bool:
        """Whether the group has offsets that this link has copied, and neither members nor commits of its own."""
        group = self.coordinators.find(group_id)
        if group is None or group.size or group.offsets.has_pending:
            return False
        has_copies = False
        for topic, partitions in group.offsets.topics():
            since_ms = self._copy_since_ms(topic)
            if any(_is_own(value, since_ms) for _, value in partitions):
                return False
            if since_ms is not None and any(value.is_copy for _, value in partitions):
                has_copies = True
        return has_copies

    def own_partitions(self, group_id: str) -> set[TopicPartition]:
        """Return the partitions in which the group has committed here, or is about to."""
        group = self.coordinators.find(group_id)
        if group is None:
            return set()
        own = {TopicPartition(*key) for key in group.offsets.pending_partitions()}
        own.update(TopicPartition(each.topic, each.partition) for each in group.writes.commits())
        for topic, partitions in group.offsets.topics():
            since_ms = None if group.size else self._copy_since_ms(topic)
            own.update(TopicPartition(topic, index) for index, value in partitions if _is_own(value, since_ms))
        return own

    def _copy_since_ms(self, topic: str) -> int | None:
        """Return when a topic became a copy of this link's source, or None if it is none."""
        state = self.metadata.state
        row = links.linked(state.configs(ResourceType.TOPIC, topic)) if topic in state.topic_ids else None
        if row is None or row.link != self.name or row.state is TopicState.DEMOTING:
            return None
        return links.copy_since_ms(state, self.name, state.topic_ids[topic])

    def is_followed(self, group_id: str) -> bool:
        """Whether this broker coordinates the group, and the link decides its offsets.

        A group with members here is never followed: it was running before the link covered it.
        """
        if not self.coordinators.serves(group_id) or not self.covers(group_id) or self.is_moved(group_id):
            return False
        return not self.has_members(group_id)

    def moved_ms(self, group_id: str) -> int | None:
        """Return the time after which topics must have been linked for the link to decide the group's offsets in them.

        It is NOT_MOVED_MS for a followed group, and None if the link decides nothing at this broker. A group that runs
        here may also have been moved by another link.
        """
        if not self.coordinators.serves(group_id) or not self.covers(group_id):
            return None
        state = self.metadata.state
        if (moved_ms := links.moved_groups(state, self.name).get(group_id)) is not None:
            return moved_ms
        if not self.has_members(group_id):
            return NOT_MOVED_MS
        others = (links.moved_groups(state, each.name).get(group_id) for each in links.all_links(state))
        return max((each for each in others if each is not None), default=None)

    def follows_in(self, group_id: str, topics: Iterable[str]) -> bool:
        """Whether one of these topics was linked after the group moved, so that its offsets there are not final."""
        if (moved_ms := self.moved_ms(group_id)) is None:
            return False
        state = self.metadata.state
        for name in topics:
            if name in state.topic_ids and links.linked_ms(state, self.name, state.topic_ids[name]) > moved_ms:
                row = links.linked(state.configs(ResourceType.TOPIC, name))
                if row and row.link == self.name and not row.has_failed_over and row.state is not TopicState.DEMOTING:
                    return True
        return False

    def has_members(self, group_id: str) -> bool:
        """Whether the group has members at this broker."""
        group = self.coordinators.find(group_id)
        return group is not None and group.size > 0

    def offsets(self, group_id: str) -> dict[TopicPartition, CommittedOffset]:
        """Return the offsets that are committed here."""
        group = self.coordinators.find(group_id)
        topics = () if group is None else group.offsets.topics()
        return {TopicPartition(topic, index): value for topic, partitions in topics for index, value in partitions}

    def committed(self, group_id: str) -> dict[TopicPartition, Committed]:
        """Return those offsets in the form of the source's."""
        return {key: Committed(value.offset, value.metadata) for key, value in self.offsets(group_id).items()}

    def differing(self, group_id: str, offsets: Mapping[TopicPartition, Stored]) -> dict[TopicPartition, Stored]:
        """Return the offsets that differ from those here, or that would otherwise expire here."""
        old_ms = self.clock.now_ms() - self.coordinators.config.groups.offsets_retention_ms // _RENEWALS_PER_RETENTION
        present = {
            key: Stored(value.offset, value.metadata, value.is_copy)
            for key, value in self.offsets(group_id).items()
            if value.commit_ms > old_ms
        }
        return {key: value for key, value in offsets.items() if present.get(key) != value}

    def lost(
        self, group_id: str, found: GroupOffsets, topics: CopiedTopics, *, is_final: bool = False
    ) -> set[TopicPartition]:
        """Return the partitions in which the group has a copied offset here, and none at the source.

        SAFETY: an offset that a consumer has committed here is no copy, and stays. It is a copy if the link has stored it
        as one, or if a sync has seen it at the source. In a move, a group that the source has gets exactly the source's
        offsets.
        """
        moved_ms = self.moved_ms(group_id)
        if moved_ms is None or found.error or group_id in self.own:
            return set()
        present, seen = self.offsets(group_id), self.seen.get(group_id, {})
        is_replaced = moved_ms == NOT_MOVED_MS and is_final and bool(found.offsets)
        return {
            key
            for key, value in topics.shared(present, moved_ms).items()
            if key not in found.offsets and key not in found.pending
            if is_replaced or value.is_copy or value.offset <= seen.get(key, -1)
        }

    async def confirmed(
        self, lost: Mapping[str, set[TopicPartition]], topics: CopiedTopics
    ) -> dict[str, set[TopicPartition]]:
        """Return those of the `lost` offsets whose topics the source still has.

        SAFETY: the source also lacks the offsets of a topic that was deleted there, or that the login may not describe.
        The copy then still needs them.
        """
        names = {key.topic for keys in lost.values() for key in keys}
        found = (await self.source.metadata(names)).topics if names else {}
        present = {name for name in names if topics.is_same_topic(found[name])}
        return {group_id: {key for key in keys if key.topic in present} for group_id, keys in lost.items()}

    async def commit(
        self,
        group_id: str,
        offsets: Mapping[TopicPartition, Stored],
        deleted: Collection[TopicPartition],
        topics: CopiedTopics,
    ) -> None:
        """Commit offsets without a leader epoch, delete others, and return when that is durable. Raises ClientFault.

        ORDER: all offsets enter the coordinator before the first await, so the caller's checks still hold for them.
        """
        limit = self.coordinators.config.groups.offset_metadata_length_max
        rows = tuple(
            OffsetToCommit(
                *key, offset, -1, text if utf16_length(text) <= limit else "", topics.topic_id(key.topic), is_copy
            )
            for key, (offset, text, is_copy) in offsets.items()
        )
        keys, size = tuple(deleted), _OFFSETS_PER_COMMIT
        pending = [
            self.coordinators.commit_copied(
                CopiedOffsets(group_id=group_id, offsets=rows[at : at + size], deleted=keys[at : at + size])
            )
            for at in range(0, max(len(rows), len(keys)), size)
        ]
        for each in pending:
            if error := (await each if isinstance(each, asyncio.Future) else each).error:
                raise ClientFault(error)

    async def record_moved(self, group_ids: Collection[str], moved_ms: int | None = None) -> None:
        """Record groups as moved, which lets their clients in. By default the move covers all current topics."""
        if group_ids:
            moved_ms = self.time_after(self.topics()) if moved_ms is None else moved_ms
            await self._mark_local(group_ids)
            await self.metadata.submit(links.moving_groups(self.link.name, group_ids, moved_ms))

    async def _mark_local(self, group_ids: Collection[str]) -> None:
        """Record which of the groups that are about to move have had no offsets at the source.

        Only a group's coordinator can tell. Any other broker moves only groups that a user has named.
        """
        marked = links.local_groups(self.metadata.state, self.name)
        slicer = TimeSlicer(priority=Priority.HIGH)
        added, removed = [], []
        for group_id in filter(self.coordinators.serves, group_ids):
            offsets = self.offsets(group_id)
            if self.seen.get(group_id) or any(each.is_copy for each in offsets.values()):
                if group_id in marked:
                    removed.append(group_id)
            elif not self.is_moved(group_id):
                added.append(group_id)
            await slicer.spend(GROUP_COST + len(offsets))
        if added or removed:
            await self.metadata.submit(links.marking_local(self.name, added, removed))

    def time_after(self, topics: CopiedTopics) -> int:
        """Return the time of a move that covers these topics, even if the controller's clock is ahead."""
        return max(self.clock.now_ms(), topics.newest_ms)

    async def note_gaps(self, group_ids: Iterable[str]) -> None:
        """Record the moved groups whose offsets are below a gap's end. Their consumers will soon have passed it."""
        if not keyspaces.LINK_GAPS.of(self.name).read(self.metadata.state):
            return
        topics, found, slicer = self.topics(), {}, TimeSlicer(priority=Priority.HIGH)
        for group_id in group_ids:
            is_new = self.is_moved(group_id) and group_id not in Notes.GROUPS_IN_GAPS.of(self.metadata.state, self.name)
            offsets = {key: value.offset for key, value in self.offsets(group_id).items()} if is_new else {}
            if text := topics.gap_ahead(offsets):
                found[group_id] = text
            await slicer.spend(GROUP_COST + len(offsets))
        if found:
            await self.metadata.submit(Notes.GROUPS_IN_GAPS.changing(self.link.name, found))

    async def forget_moved(self, group_ids: Collection[str]) -> None:
        """Make moved groups followed again."""
        if group_ids:
            await self.metadata.submit(links.following_groups(self.name, group_ids))
        if marked := links.local_groups(self.metadata.state, self.name).keys() & set(group_ids):
            await self.metadata.submit(links.marking_local(self.name, removed=marked))
        await self.forget_notes(Notes.GROUPS_IN_GAPS, group_ids)
        await self.forget_notes(Notes.LATE_COMMITS, group_ids)

    async def forget_notes(self, notes: Notes, group_ids: Collection[str]) -> None:
        """Delete the notes of this kind about these groups."""
        if noted := notes.of(self.metadata.state, self.name).keys() & set(group_ids):
            await self.metadata.submit(notes.changing(self.name, {}, noted))


def _is_own(offset: CommittedOffset, copy_since_ms: int | None) -> bool:
    """Whether an offset belongs to a group that runs here.

    A commit from before its topic became a copy does not: the group has continued at the source, with the topic.
    """
    return not offset.is_copy and (copy_since_ms is None or offset.commit_ms >= copy_since_ms)
