"""The periodic copy of the committed offsets of a link's followed groups. A failover continues from these offsets.

A moved group's offsets are still copied in the topics that were linked after its move, until it first uses one here.
"""

import asyncio
import uuid
from collections.abc import Callable, Iterable, Mapping
from itertools import filterfalse
from typing import Final

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.kernel.errors import ClientFault
from automq_broker.link.replication.groups import unnamed
from automq_broker.link.replication.groups.late_commits import note_late_commits
from automq_broker.link.replication.groups.local import GROUP_COST, LocalGroups
from automq_broker.link.replication.groups.mover import GroupMover
from automq_broker.link.rules.groups import (
    NEEDS_MOVE,
    NOT_MOVED_MS,
    Concern,
    CopiedTopics,
    Detail,
    Offsets,
    Stored,
    changes_allowed,
    source_error,
)
from automq_broker.link.source import GroupOffsets, IncompleteGroupList, SourceError, SourceGroup, TopicPartition
from automq_broker.metadata import links
from automq_broker.metadata.commands import CreateTopic
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.wire import codes

_FORGET_AFTER_MS: Final = 3_600_000
"""The minimum age at which a move is forgotten if the group exists in neither cluster."""
_GONE_AFTER_S: Final = 30.0
"""How long the source of a link whose topics are all promoted must fail before it counts as switched off."""
_FAILING_S: Final = 15.0
_SILENT_S: Final = 60.0
"""The age of the last complete round at which the sync counts as stalled: if later ones have failed, and otherwise."""


class GroupSync:
    """Copies the offsets of the followed groups that this broker coordinates."""

    def __init__(self, local: LocalGroups, mover: GroupMover) -> None:
        self._local = local
        self._mover = mover
        self._lost: dict[str, set[TopicPartition]] = {}
        """The offsets that the source lacked in the previous round."""
        self._empty: set[str] = set()
        """The groups that had no members at the source in the previous round."""
        self._assigning: set[str] = set()
        """The groups that have committed at the source without a member, and have had none since."""
        self._details: dict[str, Detail] = {}
        self._failures: dict[str, str] = {}
        self.error = ""
        """Why the last round has failed as a whole."""
        self._list_error = ""
        """Why the source's list of groups was incomplete in the last round."""
        self._rested_at = local.clock.monotonic()
        self.synced_at = local.clock.monotonic()
        """When the last round began in which every group was copied."""
        self.is_source_gone = False
        """Whether all topics are promoted and the source no longer answers, so that clients do not wait for it."""
        self._failing_since: float | None = None

    def details(self) -> dict[str, Detail]:
        """Return the copied groups of the last round that this broker coordinates."""
        reason = Concern.NOT_COPIED if self._age_s() > _FAILING_S else ""
        failures = dict.fromkeys(self._details, f"its offsets cannot be copied: {self.error}") if self.error else {}
        found = {each: ("", text) for each, text in failures.items()}
        return self._details | found | {each: (reason, text) for each, text in self._failures.items() if not self.error}

    def stall(self) -> str:
        """Say why no offsets have been copied for some time, or return ""."""
        age_s = self._age_s()
        if self.error and age_s > _FAILING_S:
            return f"no offsets were copied for {age_s:.0f} s: {self.error}"
        if self._list_error and age_s > _FAILING_S:
            return f"some groups may not have been copied for {age_s:.0f} s: {self._list_error}"
        return f"no round of copying has ended for {age_s:.0f} s" if age_s > _SILENT_S and not self._failures else ""

    def _age_s(self) -> float:
        return self._local.clock.monotonic() - max(self.synced_at, self._rested_at)

    async def run_once(self) -> None:
        """Copy all offsets once. Raises SourceError, NotMine, Retry and ClientFault."""
        local, began = self._local, self._local.clock.monotonic()
        await self._mover.release(local.coordinators.group_ids())
        if not self._details:  # after a restart, the status lists these groups even if the source does not answer
            followed = await self._matching(self._has_copies, local.coordinators.group_ids())
            self._details = dict.fromkeys(followed, ("", ""))
        topics = local.topics()
        if not topics.are_all_promoted:
            self._failing_since = None
        self.is_source_gone = topics.has_lost_source or (topics.are_all_promoted and await self._stays_silent())
        if self.is_source_gone:
            await self._forget_vanished(set())
        if self.is_source_gone or local.link.is_paused:
            self._rested_at = local.clock.monotonic()
            return
        await local.note_gaps(local.coordinators.group_ids())
        listed = await self._list_groups()
        if listed and local.metadata.state.topic(GROUPS_TOPIC) is None:
            await self._create_offsets_topic()
        if not self._list_error:
            await self._record_local_groups(listed)
        self._mover.begin_sync()
        served = set(filter(local.coordinators.serves, listed))
        covered = await self._matching(local.covers, served)
        others = await unnamed.copy_offsets(local, served - covered)
        covered |= await self._matching(local.covers, others.details)
        described = await local.source.describe_groups(list(covered))
        await self._copy(described)
        self._details = others.details | self._details
        self._failures = others.failures | self._failures
        if self._list_error:  # SAFETY: the steps below conclude that a group which is not listed does not exist
            return
        if not self._failures:
            self.synced_at = began
        await note_late_commits(local, self._mover, described.keys())
        await self._forget_vanished(listed)

    async def _matching(self, is_wanted: Callable[[str], bool], group_ids: Iterable[str]) -> set[str]:
        """Return the groups that pass a test, which may read all their offsets."""
        found = set()
        slicer = TimeSlicer(priority=Priority.HIGH)
        for group_id in group_ids:
            if is_wanted(group_id):
                found.add(group_id)
            group = self._local.coordinators.find(group_id)
            await slicer.spend(GROUP_COST + (0 if group is None else len(group.offsets)))
        return found

    def _has_copies(self, group_id: str) -> bool:
        local = self._local
        return local.is_followed(group_id) and any(each.is_copy for each in local.offsets(group_id).values())

    async def _list_groups(self) -> set[str]:
        """Return the source's groups but the excluded. If its list is incomplete, include those of the previous round."""
        try:
            names, self._list_error = await self._local.source.list_groups(), ""
        except IncompleteGroupList as error:
            names, self._list_error = [*error.groups, *self._details], str(error)
        return set(filterfalse(self._local.link.excludes_group, names))

    async def _stays_silent(self) -> bool:
        """Ask the source, and return whether every attempt has failed for _GONE_AFTER_S."""
        began = self._local.clock.monotonic()
        try:
            await self._local.source.metadata(())
        except SourceError:
            if self._failing_since is None:
                self._failing_since = began
            return self._local.clock.monotonic() - self._failing_since >= _GONE_AFTER_S
        self._failing_since = None
        return False

    async def _record_local_groups(self, at_source: set[str]) -> None:
        """Record the selected groups that run only here as moved, so that their next start does not need the source."""
        local, own = self._local, set(self._local.own)
        running = [each for each in local.coordinators.group_ids() if each in own or local.has_members(each)]
        await local.record_moved(
            [
                each
                for each in running
                if each not in at_source and local.link.selects_group(each) and not local.is_moved(each)
            ]
        )
        local.own.difference_update(own)

    async def _copy(self, described: Mapping[str, SourceGroup]) -> None:
        """Copy the offsets of the source's groups, and delete the copied offsets that the source no longer has.

        Nothing is deleted while the source's list of groups is incomplete.
        """
        local, topics, slicer = self._local, self._local.topics(), TimeSlicer(priority=Priority.HIGH)
        times, may_delete = {}, not self._list_error
        for group_id in {*described, *local.coordinators.group_ids()}:
            moved_ms = local.moved_ms(group_id)
            await slicer.spend(GROUP_COST)
            if moved_ms is None or moved_ms >= max(topics.newest_ms, 0):
                continue
            if group_id in described or (may_delete and local.lost(group_id, GroupOffsets(0, {}), topics)):
                times[group_id] = moved_ms
        found = await local.source.group_offsets(times)
        failures = {group_id: source_error(answer.error) for group_id, answer in found.items() if answer.error}
        changed, lost, details = {}, {}, {}
        for group_id, moved_ms in times.items():
            answer = found[group_id] = topics.since(found[group_id], moved_ms)
            lost[group_id] = local.lost(group_id, answer, topics) if may_delete else set()
            copies = {key: Stored(*value) for key, value in topics.shared(answer.offsets).items()}
            if lost[group_id] or local.differing(group_id, copies):
                changed[group_id] = answer
            await slicer.spend(GROUP_COST + 2 * len(answer.offsets))
        for group_id, group in described.items():
            offsets = topics.shared(found[group_id].offsets) if group_id in found else {}
            details[group_id] = self._detail(group_id, group, offsets, topics)
            await slicer.spend(GROUP_COST + len(offsets))
        if changed:
            topics = await local.topics_with_ends(changed.values())
        # SAFETY: two rounds, because a topic that was deleted or replaced at the source loses its offsets first.
        deleted = await local.confirmed({each: lost[each] & self._lost.get(each, set()) for each in changed}, topics)

        async def store(group_id: str) -> None:
            await slicer.spend(GROUP_COST + 2 * len(found[group_id].offsets))
            if local.moved_ms(group_id) != times[group_id] or group_id in self._mover.touched:
                return
            offsets = found[group_id].offsets
            is_running = group_id in described and described[group_id].members > 0
            allowed = changes_allowed(
                offsets,
                topics.capped(offsets),
                local.offsets(group_id),
                local.seen.get(group_id, {}),
                may_go_back=is_running and times[group_id] == NOT_MOVED_MS,
            )
            try:
                await local.commit(group_id, local.differing(group_id, allowed), deleted[group_id], topics)
            except ClientFault as fault:
                failures[group_id] = f"its offsets cannot be stored: {codes.message(fault.code)}"

        await asyncio.gather(*map(store, changed))
        for group_id in local.seen.keys() - times.keys():
            del local.seen[group_id]
        for group_id in times.keys() - failures.keys():
            answer, earlier = found[group_id], local.seen.get(group_id, {})
            kept = {key: earlier[key] for key in (*lost[group_id], *answer.pending) if key in earlier}
            local.seen[group_id] = kept | {key: value.offset for key, value in answer.offsets.items()}
            await slicer.spend(len(answer.offsets))
        self._lost, self._details, self._failures = lost, details, failures
        self._empty = {group_id for group_id, group in described.items() if not group.members}
        self._assigning &= self._empty

    def _detail(self, group_id: str, group: SourceGroup, offsets: Offsets, topics: CopiedTopics) -> Detail:
        """Return what the status says about a group with these offsets in linked topics at the source."""
        local = self._local
        if local.is_moved(group_id) or local.has_members(group_id):
            return (Concern.AT_BOTH, "it runs here, and also has members at the source") if group.members else ("", "")
        seen = local.seen.get(group_id, {})
        if group_id in self._empty and any(
            value.offset > seen.get(key, value.offset) for key, value in offsets.items()
        ):
            self._assigning.add(group_id)
        if gap := topics.gap_ahead({key: value.offset for key, value in offsets.items()}):
            return Concern.IN_GAP, gap
        is_assigning = group.is_simple or (group_id in self._assigning and not group.members)
        return (Concern.NEEDS_MOVE, NEEDS_MOVE) if offsets and is_assigning else ("", "")

    async def _create_offsets_topic(self) -> None:
        local = self._local
        command = CreateTopic(
            name=GROUPS_TOPIC,
            topic_id=uuid.uuid4(),
            partitions=local.coordinators.config.partitions,
            configs=INTERNAL_TOPICS[GROUPS_TOPIC],
            is_internal=True,
            created_ms=local.clock.now_ms(),
        )
        await local.metadata.submit(command)

    async def _forget_vanished(self, at_source: set[str]) -> None:
        """Forget old moves of groups that no longer exist, so that groups with random ids do not fill the metadata."""
        local, old_ms = self._local, self._local.clock.deletion_ms() - _FORGET_AFTER_MS
        vanished = [
            group_id
            for group_id, moved_ms in links.moved_groups(local.metadata.state, local.name).items()
            if moved_ms < old_ms and group_id not in at_source
            if local.coordinators.serves(group_id) and local.coordinators.find(group_id) is None
        ]
        await local.forget_moved(vanished)
