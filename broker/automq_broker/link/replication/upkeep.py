"""Commits what a leader learns while it copies: the source's start offsets, gaps, when it was caught up, and failures.

Each step compares the followers with the metadata, so a step that fails is simply repeated.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace
from typing import Final

from automq_broker.engine.engine import Engine
from automq_broker.kernel.errors import NotMine, Retry
from automq_broker.link.replication.copier import Copier
from automq_broker.link.replication.follower import Follower
from automq_broker.link.replication.starts import COMPARISON_S, FinalDeletions, follow_starts
from automq_broker.link.source import Source
from automq_broker.metadata import keyspaces, links
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.links import UNCHECKED_MS, ChangeLinkedTopics, Gap, Link, MarkCaughtUp, TopicState
from automq_broker.metadata.rows import TopicRow

log = logging.getLogger("automq.link")

_CHECK_S: Final = 0.25
_AFTER_DELETION_S: Final = 2.0
"""COST: the pause after start offsets have moved, which may have taken an upload of its own."""

_RENEW_MS_MIN: Final = 60_000
_RETRY_S: Final = 0.5


async def store_gaps(engine: Engine, link: Link, source_starts: Mapping[Follower, int]) -> None:
    """Commit that the source has deleted offsets which these partitions lack, and let them skip those. Raises Retry.

    ORDER: a gap is stored before the log passes it, so that every later leader knows it.
    """
    await engine.metadata.submit(CATCH_UP)
    found, ends = {}, {}
    at_ms = max(engine.outside.clock.now_ms(), link.created_ms)
    for follower, end in source_starts.items():
        if (topic := _topic_if_leader(engine, follower)) is None:
            continue
        earlier = links.gap_of(engine.metadata.state, link, topic.name, topic.topic_id, follower.key.partition)
        start = max(follower.next_offset, follower.position, earlier.end if earlier else 0)
        ends[follower] = max(end, earlier.end if earlier else 0)
        if start < end:
            total = end - start + (earlier.offsets if earlier else 0)
            found[topic.name, follower.key.partition] = Gap(
                topic_id=topic.topic_id, start=start, end=end, offsets=total, at_ms=at_ms
            )
    if found:
        await engine.metadata.submit(keyspaces.LINK_GAPS.of(link.name).command(found))
    for follower, end in ends.items():
        follower.skip_to(end)
    for (name, index), gap in found.items():
        where = {"link": link.name, "topic": name, "partition": index, "offsets": f"{gap.start} to {gap.end - 1}"}
        log.warning("the source deleted records before they were copied", extra=where)


async def store_unchecked(engine: Engine, followers: Iterable[Follower]) -> None:
    """Commit that these partitions may have missed a tombstone. Raises Retry."""
    stream_ids = tuple(each.partition.stream_id for each in followers)
    await engine.metadata.submit(MarkCaughtUp(stream_ids=stream_ids, at_ms=UNCHECKED_MS))


def _topic_if_leader(engine: Engine, follower: Follower) -> TopicRow | None:
    """Return the partition's topic, unless the metadata has another leader. The caller has just submitted CATCH_UP.

    SAFETY: the log of a leader that was replaced without noticing is old, and must not be taken for the copy.
    """
    state, partition = engine.metadata.state, follower.partition
    head = state.stream_head(partition.stream_id)
    is_leader = head is not None and (head.owner, head.epoch) == (engine.node_id, partition.stream_epoch)
    return state.topic(partition.topic) if is_leader else None


class Upkeep:
    """Runs the background commits for this broker's linked partitions."""

    def __init__(
        self, engine: Engine, copier: Copier, followers: Collection[Follower], source_of: Callable[[Link], Source]
    ) -> None:
        self._engine = engine
        self._copier = copier
        self._followers = followers
        self._final_deletions = FinalDeletions(engine, followers, source_of)
        self.has_followers = asyncio.Event()
        self.has_failure = asyncio.Event()

    async def run(self) -> None:
        """Follow the source's start offsets and store when partitions were caught up, forever."""
        while True:
            await self.has_followers.wait()
            await asyncio.sleep(_CHECK_S)
            copying = [each for each in self._followers if each.may_copy and each.is_confirmed]
            with_gaps = [each for each in self._followers if each.has_records_before_gap]
            has_moved = await follow_starts(self._engine, dict.fromkeys([*copying, *with_gaps]))
            if due := [each for each in copying if self._is_mark_due(each)]:
                stream_ids = tuple(each.partition.stream_id for each in due)
                with contextlib.suppress(Retry):
                    at_ms = min(each.reached_ms for each in due)
                    await self._engine.metadata.submit(MarkCaughtUp(stream_ids=stream_ids, at_ms=at_ms))
            if has_moved:
                await asyncio.sleep(_AFTER_DELETION_S)
            if not self._followers:
                self.has_followers.clear()

    async def run_final_deletions(self) -> None:
        """Delete the hidden records that the source cannot undelete, forever."""
        while True:
            await self.has_followers.wait()
            await asyncio.sleep(COMPARISON_S)
            await self._final_deletions.compare()

    def _is_mark_due(self, follower: Follower) -> bool:
        partition = follower.partition
        if not (follower.has_caught_up and partition.is_open) or follower.is_unchecked:
            return False
        if follower.caught_up_ms <= UNCHECKED_MS:
            return partition.log.start_offset >= follower.wanted_start
        age_ms = follower.reached_ms - follower.caught_up_ms
        return (
            partition.log.is_compacted
            and age_ms > _RENEW_MS_MIN
            and age_ms > self._copier.delete_retention_ms(follower) // 4
        )

    async def run_failures(self) -> None:
        """Store the failures of partitions as failures of their topics, forever."""
        while True:
            await self.has_failure.wait()
            self.has_failure.clear()
            try:
                await self._store_failures()
            except (Retry, NotMine):
                await asyncio.sleep(_RETRY_S)
                self.has_failure.set()

    async def _store_failures(self) -> None:
        metadata = self._engine.metadata
        await metadata.submit(CATCH_UP)
        changes = {}
        for follower in self._followers:
            partition, row, failure = follower.partition, follower.row, follower.failure
            if (
                failure is None
                or row.state is TopicState.FAILED
                or TopicState.FAILED not in links.NEXT_STATES[row.state]
            ):
                continue
            if (topic := _topic_if_leader(self._engine, follower)) is None:
                continue
            wanted = replace(
                row,
                state=TopicState.FAILED,
                reason=failure.reason.value,
                detail=f"partition {partition.index}: {failure}",
                since_ms=self._engine.outside.clock.now_ms(),
            )
            changes[topic.name] = links.change_of(topic, row, wanted)
        if changes:
            await metadata.submit(ChangeLinkedTopics(changes=tuple(changes.values())))
        for name, change in changes.items():
            row = change.row
            log.error(
                "linked topic failed", extra={"link": row.link, "topic": name, "reason": f"{row.reason}: {row.detail}"}
            )
