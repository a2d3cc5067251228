"""Keeps the start offsets of a copy equal to its source's, so that a standby can undelete what its primary can.

A fetch shows only that the source's start has moved. It does not show whether the source still has the records.

1. If the source is a cluster of this broker, the leader hides the records (`metadata.hidden`). Otherwise it deletes them.
2. If the source's start falls again, the leader makes the hidden records visible (`hidden.LowerStarts`).
3. While it has hidden records, the leader asks the source which records it can undelete, and deletes the others. So ordinary
   retention, a purge and an erasure take effect here too.
4. Hidden records also expire at this cluster's own deadline, whether or not the source answers.

Offsets that were never copied are always deleted, so an undeletion never shows a hole. `control.monitor` reports a copy that
begins after its source.
"""

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Final
from uuid import UUID

from automq_broker.concurrency.many_tasks import run_each
from automq_broker.engine.engine import Engine
from automq_broker.kernel.errors import ClientFault, NotMine, Retry
from automq_broker.kernel.ids import Offset
from automq_broker.link.replication.follower import Follower
from automq_broker.link.rules.progress import UNKNOWN
from automq_broker.link.source import Position, Source, SourceError
from automq_broker.metadata import features, hidden
from automq_broker.metadata.links import UNCHECKED_MS, Link

COMPARISON_S: Final = 5.0
"""The interval at which the source is asked which records it can undelete."""

_COMPARISON_TIMEOUT_S: Final = 60.0


async def follow_starts(engine: Engine, followers: Iterable[Follower]) -> bool:
    """Move each partition's start to the source's, and return whether any differed."""
    rising = []
    falling: defaultdict[UUID, list[Follower]] = defaultdict(list)
    for each in followers:
        log = each.partition.log
        if min(each.wanted_start, log.high_watermark) > log.start_offset:
            rising.append(each)
        elif each.wanted_start < log.start_offset and _can_lower(engine, each):
            falling[each.partition.topic_id].append(each)
    await asyncio.gather(
        *(_raise_start(engine, each) for each in rising),
        *(_lower_starts(engine, topic_id, of_topic) for topic_id, of_topic in falling.items()),
    )
    return bool(rising or falling)


async def _raise_start(engine: Engine, follower: Follower) -> None:
    partition = follower.partition
    high_watermark = partition.log.high_watermark
    may_hide = _may_hide(engine, follower)
    with contextlib.suppress(ClientFault, NotMine):
        if may_hide:
            await engine.trimmer.advance_start(partition, Offset(min(follower.lowest_start, high_watermark)))
        start = Offset(min(follower.wanted_start, high_watermark))
        await engine.trimmer.advance_start(partition, start, may_hide=may_hide)


def _may_hide(engine: Engine, follower: Follower) -> bool:
    """SAFETY: until the metadata say that the copy has caught up, it may still begin with offsets that were never copied."""
    has_caught_up = follower.caught_up_ms > UNCHECKED_MS
    return follower.is_source_automq and has_caught_up and features.has_safe_level(engine.metadata.state)


def _can_lower(engine: Engine, follower: Follower) -> bool:
    state = engine.metadata.state
    stream_id = follower.partition.stream_id
    if follower.source_start == UNKNOWN or stream_id not in engine.open_partitions.with_hidden:
        return False
    if (stream := state.streams.get(stream_id)) is None or not features.has_safe_level(state):
        return False
    return hidden.lowered(state, stream, follower.wanted_start) != hidden.steps_of(state, stream)


async def _lower_starts(engine: Engine, topic_id: UUID, followers: Sequence[Follower]) -> None:
    command = hidden.LowerStarts(
        topic_id=topic_id,
        stream_ids=tuple(each.partition.stream_id for each in followers),
        start_offsets=tuple(each.wanted_start for each in followers),
    )
    with contextlib.suppress(ClientFault, NotMine, Retry):
        await engine.metadata.submit(command)


class FinalDeletions:
    """Deletes the hidden records of this broker's linked partitions once their source cannot undelete them."""

    def __init__(self, engine: Engine, followers: Collection[Follower], source_of: Callable[[Link], Source]) -> None:
        self._engine = engine
        self._followers = followers
        self._source_of = source_of
        self._earlier: dict[Follower, int] = {}
        """The offsets below which the source had no records at the last comparison."""

    async def compare(self) -> None:
        """Ask the sources once.

        SAFETY: two comparisons in a row must agree. An undeletion reaches the source's brokers at different times, so one
        comparison can find the records neither hidden nor visible.
        """
        by_link: defaultdict[str, list[Follower]] = defaultdict(list)
        for each in self._followers:
            if (
                each.may_copy
                and each.is_confirmed
                and each.partition.stream_id in self._engine.open_partitions.with_hidden
            ):
                by_link[each.link.name].append(each)
        answers = await asyncio.gather(*map(self._stored_starts, by_link.values()))
        found = {each: start for answer in answers for each, start in answer.items()}
        agreed = {each: min(start, self._earlier[each]) for each, start in found.items() if each in self._earlier}
        self._earlier = found
        await run_each(self._delete_below(each, start) for each, start in agreed.items())

    async def _stored_starts(self, followers: Sequence[Follower]) -> dict[Follower, int]:
        """Return the offset from which the source still has each partition's records. It omits those that are unknown."""
        try:
            async with asyncio.timeout(_COMPARISON_TIMEOUT_S):
                source = self._source_of(followers[0].link)
                undeletable = {}
                if followers[0].is_source_automq:
                    undeletable = await source.undeletable_starts({each.key.topic for each in followers})
                visible = await source.list_offsets([each.key for each in followers], Position.START)
        except (SourceError, TimeoutError):
            return {}
        known = (each for each in followers if not visible[each.key].error)
        return {each: undeletable.get(each.key, visible[each.key].offset) for each in known}

    async def _delete_below(self, follower: Follower, start: int) -> None:
        partition = follower.partition
        offsets = hidden.offsets_of(self._engine.metadata.state, partition.stream_id)
        if follower.may_copy and offsets and start > offsets.start:
            await self._engine.hidden_records.expire_below(partition, Offset(min(start, offsets.stop)))
