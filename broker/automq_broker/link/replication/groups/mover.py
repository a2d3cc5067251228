"""Moves a link's groups from the source to this cluster, and back."""

import asyncio
import logging
from collections import Counter
from collections.abc import Collection, Iterator
from contextlib import contextmanager

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.kernel.errors import ClientFault
from automq_broker.link.replication.groups.local import GROUP_COST, LocalGroups
from automq_broker.link.rules.groups import (
    NEEDS_MOVE,
    NOT_MOVED_MS,
    CopiedTopics,
    Stored,
    changes_allowed,
    members_obstacle,
    offsets_obstacle,
    source_error,
)
from automq_broker.link.rules.notes import Notes
from automq_broker.link.source import GroupOffsets, SourceGroup, TopicPartition
from automq_broker.wire import codes

log = logging.getLogger("automq.link")

Obstacles = dict[str, str]
"""Why each group was left where it is."""


class GroupMover:
    """Moves the groups that this broker coordinates. Its methods raise SourceError, NotMine and Retry."""

    def __init__(self, local: LocalGroups) -> None:
        self._local = local
        self._moving: Counter[str] = Counter()
        self.touched: set[str] = set()
        """The groups whose final offsets were committed since `begin_sync`. A sync must not overwrite them."""

    def begin_sync(self) -> None:
        """Note that a sync is about to read the source."""
        self.touched = set(self._moving)

    async def release(self, group_ids: Collection[str], *, is_source_gone: bool = False) -> None:
        """Move the groups that a failover has released, or all if the source is gone. They keep their offsets here."""
        local, topics = self._local, self._local.topics()
        if is_source_gone and topics.are_all_promoted:
            released = [each for each in group_ids if local.moved_ms(each) is not None]
        else:
            released = []
            slicer = TimeSlicer(priority=Priority.HIGH)
            for each in list(group_ids) if topics.has_failed_over else ():
                if local.is_followed(each) and topics.releases(key.topic for key in local.offsets(each)):
                    released.append(each)
                await slicer.spend(GROUP_COST)
        if released:
            await local.record_moved(released)
            log.info("groups moved without the source", extra={"link": local.name, "groups": len(released)})

    async def move(self, group_ids: Collection[str], *, unused_only: Collection[str] = ()) -> Obstacles:
        """Move each group that is empty at the source and whose offsets there the copy has reached.

        A group in `unused_only` moves only if it has no offsets at the source either. A group that has moved already
        gets its final offsets in the topics that were linked since.

        ORDER: the members are read before the offsets, so the offsets include the last member's final commit.
        """
        local, topics = self._local, self._local.topics()
        times = {each: NOT_MOVED_MS if (at := local.moved_ms(each)) is None else at for each in group_ids}
        times = {each: at for each, at in times.items() if at < topics.newest_ms or not local.is_moved(each)}
        described = await local.source.describe_groups(times) if times else {}
        obstacles = {each: members_obstacle(_readers(described[each], topics, at)) for each, at in times.items()}

        def remaining() -> list[str]:
            return [group_id for group_id, obstacle in obstacles.items() if not obstacle]

        if not remaining():
            return obstacles
        found = await local.source.group_offsets(remaining())
        has_offsets = any(each.offsets for each in found.values())
        topics = await local.topics_with_ends(found.values()) if has_offsets else local.topics()
        moved_ms, slicer = local.time_after(topics), TimeSlicer(priority=Priority.HIGH)
        lost = {}
        for group_id in list(found):
            answer = found[group_id] = topics.since(found[group_id], times[group_id])
            read_here = {key.topic for key in local.offsets(group_id) if key.topic in local.metadata.state.topic_ids}
            obstacles[group_id] = offsets_obstacle(answer) or topics.obstacle(answer.offsets, read_here)
            is_explicit = group_id in unused_only and times[group_id] == NOT_MOVED_MS
            if not obstacles[group_id] and is_explicit and topics.shared(answer.offsets):
                obstacles[group_id] = NEEDS_MOVE
            lost[group_id] = local.lost(group_id, answer, topics, is_final=True)
            await slicer.spend(GROUP_COST + len(answer.offsets))
        lost = await local.confirmed(lost, topics)
        # SAFETY: the source shows a partition's pending first commit only if the request names the partition.
        oldest_ms = min((times[each] for each in remaining()), default=moved_ms)
        if partitions := [key for key in topics.partitions() if topics.is_later(key.topic, oldest_ms)]:
            for group_id, named in (await local.source.group_offsets(remaining(), partitions)).items():
                answer = topics.since(named, times[group_id])
                is_same = answer.offsets == topics.shared(found[group_id].offsets)
                obstacles[group_id] = offsets_obstacle(answer) or ("" if is_same else "it still commits at the source")

        async def store(group_id: str) -> None:
            await slicer.spend(GROUP_COST + len(found[group_id].offsets))
            obstacles[group_id] = await self._store(group_id, times[group_id], found[group_id], lost[group_id], topics)

        with self._excluding_sync(remaining()):
            await asyncio.gather(*map(store, remaining()))
            unchanged = [
                each for each in remaining() if local.moved_ms(each) == times[each] or not local.is_moved(each)
            ]
            await local.record_moved(unchanged, moved_ms)
        for group_id in unchanged:
            final = {key: value.offset for key, value in found[group_id].offsets.items()}
            if times[group_id] == NOT_MOVED_MS:
                local.final[group_id] = final
            elif group_id in local.final:
                local.final[group_id] |= final
            log.info("group moved from the source", extra={"link": local.name, "group": group_id})
        await local.note_gaps(unchanged)
        return {group_id: obstacle for group_id, obstacle in obstacles.items() if obstacle}

    async def _store(
        self, group_id: str, moved_ms: int, found: GroupOffsets, lost: set[TopicPartition], topics: CopiedTopics
    ) -> str:
        """Store a group's final offsets, unless it has begun to run here meanwhile. Return the obstacle, or ""."""
        local = self._local
        if local.moved_ms(group_id) != moved_ms:
            is_running = local.coordinators.serves(group_id) and (
                local.is_moved(group_id) or local.has_members(group_id)
            )
            return "" if is_running else "its coordinator is changing"
        offsets = changes_allowed(
            found.offsets,
            topics.capped(found.offsets),
            local.offsets(group_id),
            local.seen.get(group_id, {}),
            may_go_back=moved_ms == NOT_MOVED_MS,
        )
        try:
            await local.commit(group_id, offsets, lost, topics)
        except ClientFault as fault:
            return f"its offsets cannot be stored: {codes.message(fault.code)}"
        return ""

    async def catch_up(self, group_id: str) -> str:
        """Give a moved group the source's offsets where those are higher. Return the obstacle, or ""."""
        local = self._local
        if obstacle := members_obstacle((await local.source.describe_groups([group_id]))[group_id]):
            return obstacle
        found = (await local.source.group_offsets([group_id]))[group_id]
        topics = await local.topics_with_ends([found])
        if obstacle := offsets_obstacle(found) or topics.obstacle(topics.shared(found.offsets), ()):
            return obstacle
        here, capped = local.committed(group_id), topics.capped(found.offsets)
        higher = {
            key: Stored(*value) for key, value in capped.items() if key not in here or value.offset > here[key].offset
        }
        if higher and local.has_members(group_id):
            return "it has members here, which would overwrite the source's offsets"
        with self._excluding_sync([group_id]):
            await local.commit(group_id, higher, (), topics)
            local.final[group_id] = {key: value.offset for key, value in found.offsets.items()}
            await local.forget_notes(Notes.LATE_COMMITS, [group_id])
        return ""

    async def move_back(self, group_id: str) -> str:
        """Commit a moved group's offsets at the source and follow it again. Return the obstacle, or "".

        ORDER: the group is followed only once the source has its offsets, or a later move would bring back old ones.
        """
        local, topics = self._local, self._local.topics()
        if not local.is_moved(group_id):
            return ""
        before, offsets = local.offsets(group_id), local.committed(group_id)
        if local.has_members(group_id):
            return "it has members here"
        described = (await local.source.describe_groups([group_id]))[group_id]
        there = (await local.source.group_offsets([group_id]))[group_id].offsets
        changed = {key: value for key, value in offsets.items() if there.get(key) != value}
        if obstacle := topics.obstacle_to_return(changed) or members_obstacle(described):
            return obstacle
        with self._excluding_sync([group_id]):
            local.final.pop(group_id, None)  # the link's own commit is not a late commit
            if (shared := topics.shared(offsets)) and (error := await local.source.commit_offsets(group_id, shared)):
                return source_error(error)
        if local.has_members(group_id) or local.offsets(group_id) != before:
            return "it still commits here"
        with self._excluding_sync([group_id]):
            if not local.link.selects_group(group_id):  # only copies keep such a group covered
                await local.commit(group_id, {key: Stored(*value) for key, value in shared.items()}, (), topics)
            await local.forget_moved([group_id])
        log.info("group returned to the source", extra={"link": local.name, "group": group_id})
        return ""

    @contextmanager
    def _excluding_sync(self, group_ids: list[str]) -> Iterator[None]:
        self._moving.update(group_ids)
        self.touched.update(group_ids)
        try:
            yield
        finally:
            self._moving -= Counter(group_ids)


def _readers(group: SourceGroup, topics: CopiedTopics, moved_ms: int) -> SourceGroup:
    """Return the group without its members at the source if it has moved, and they read no topic that was linked since."""
    is_elsewhere = group.topics and not any(topics.is_later(name, moved_ms) for name in group.topics)
    return group._replace(members=0) if moved_ms != NOT_MOVED_MS and is_elsewhere else group
