"""Stores the offsets that a source of this broker skips (`contract.offset_gaps`).

The link's counts leave them out, a promotion takes them over, and a failover continues beyond them.
"""

import math
from collections.abc import Sequence
from typing import Final
from uuid import UUID

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.contract.offset_gaps import Gaps
from automq_broker.link.control.context import Context, Linked
from automq_broker.metadata import keyspaces
from automq_broker.metadata.links import Link, TopicState

_INTERVAL_S: Final = 60.0
_PARTITION_COST: Final = 4


class SourceGapsSync:
    """Reads the gaps of one link's topics at intervals, and when a topic is new."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._read_at = -math.inf
        self._topic_ids: set[UUID] = set()

    async def step(self, link: Link) -> None:
        """Read and store the gaps if that is due. Raises the errors in `TRANSIENT`."""
        topics = [each for each in self._context.topics(link.name) if each.row.state is not TopicState.PROMOTED]
        topic_ids = {each.topic.topic_id for each in topics}
        now = self._context.clock.monotonic()
        if topics and (now - self._read_at >= _INTERVAL_S or not topic_ids <= self._topic_ids):
            await store(self._context, link, topics)
            self._read_at = now
            self._topic_ids = topic_ids


async def store(context: Context, link: Link, topics: Sequence[Linked]) -> None:
    """Ask the source for the gaps of these topics, and commit what has changed. Raises SourceError and Retry."""
    found = await context.leaders.source_of(link).offset_gaps({each.name for each in topics})
    state = context.metadata.state
    keyspace = keyspaces.LINK_SOURCE_GAPS.of(link.name)
    stored = keyspace.read(state)
    if not (found or stored):
        return
    upserts: dict[int, Gaps] = {}
    deletes = [key for key in stored if key not in state.streams]
    slicer = TimeSlicer(priority=Priority.URGENT)
    for each in topics:
        for key, row in zip(each.partitions, each.topic.partitions, strict=True):
            earlier = stored.get(row.stream_id)
            if key in found and found[key] != earlier:
                upserts[row.stream_id] = found[key]
            elif key not in found and earlier is not None:
                deletes.append(row.stream_id)
        await slicer.spend(len(each.topic.partitions) * _PARTITION_COST)
    if upserts or deletes:
        await context.metadata.submit(keyspace.command(upserts, deletes))
