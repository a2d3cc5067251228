"""Purges trashed topics at their deadlines, and early if the trash is over its limits. Only the active controller acts.

Over a limit, the topics that had existed for the shortest time go first. So an application that creates and deletes
thousands of temporary topics pushes out only its own, whatever their size.
"""

import asyncio
import logging
from collections.abc import Sequence
from contextlib import suppress
from operator import attrgetter
from typing import Final, NamedTuple
from uuid import UUID

from automq_broker.concurrency.many_tasks import run_each
from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.contract.restore import Hold
from automq_broker.engine.config import EngineConfig
from automq_broker.kernel.errors import ClientFault, Retry
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import restored
from automq_broker.metadata.keyspaces import RESTORE_HOLDS
from automq_broker.metadata.records import ConfigsChanged, Record, TopicTrashed, of_kind
from automq_broker.metadata.rows import TrashedTopic
from automq_broker.metadata.trash import PurgeTopic
from automq_broker.ports import Clock, Metadata

log = logging.getLogger("automq.trash")

_PAUSE_S: Final = 1.0
"""The shortest time between two rounds, each of which looks at every trashed topic."""

_IDLE_S: Final = 60.0
"""The longest time between two rounds. The clock may be set, or this broker may become the controller."""

_TOPICS_AT_ONCE: Final = 250
_TOPIC_COST: Final = 3


class _Candidate(NamedTuple):
    """A trashed topic, with the time until its deadline and the time for which it had existed."""

    topic_id: UUID
    trashed: TrashedTopic
    partitions: int
    left_ms: int
    lifetime_ms: int


class TrashPurger:
    """Removes topics from the trash. `purged_early_total` counts those that a limit removed before their deadline."""

    def __init__(self, metadata: Metadata, config: EngineConfig, clock: Clock) -> None:
        self._metadata = metadata
        self._config = config
        self._clock = clock
        self._has_grown = asyncio.Event()
        self._misdated: dict[UUID, float] = {}
        """When each deletion with a time in the future was first seen. Its retention is counted from then."""
        self.purged_early_total = 0
        metadata.subscribe(self._applied, lambda _: self._has_grown.set())

    def _applied(self, records: Sequence[Record]) -> None:
        if of_kind(records, TopicTrashed) or any(map(RESTORE_HOLDS.is_changed_by, of_kind(records, ConfigsChanged))):
            self._has_grown.set()

    async def run(self) -> None:
        """Run a round after each deletion and at each deadline, forever."""
        while True:
            self._has_grown.clear()
            if not self._metadata.state.trash or restored.is_held(self._metadata.state, Hold.RETENTION):
                await self._has_grown.wait()
                continue
            wait_s = await self._run_round() if self._metadata.is_active_controller else _IDLE_S
            await asyncio.sleep(_PAUSE_S)
            with suppress(TimeoutError):
                async with asyncio.timeout(min(wait_s, _IDLE_S) - _PAUSE_S):
                    await self._has_grown.wait()

    async def _run_round(self) -> float:
        """Purge the topics that are due or over a limit, and return the seconds until the next deadline."""
        candidates = await run_sliced(self._candidates())
        leaving = await run_sliced(self._leaving(candidates))
        for first in range(0, len(leaving), _TOPICS_AT_ONCE):
            await run_each(map(self._purge, leaving[first : first + _TOPICS_AT_ONCE]))
        return min(map(attrgetter("left_ms"), candidates), default=0) / 1000

    def _candidates(self) -> Steps[list[_Candidate]]:
        found = []
        seen_at, self._misdated = self._misdated, {}
        for topic_id in list(self._metadata.state.trash):
            yield _TOPIC_COST
            state, now_ms, now = self._metadata.state, self._clock.deletion_ms(), self._clock.monotonic()
            if (trashed := state.trash.get(topic_id)) is None:
                continue
            if trashed.deleted_ms > now_ms:
                self._misdated[topic_id] = seen_at.get(topic_id, now)
                now_ms = trashed.deleted_ms + int((now - self._misdated[topic_id]) * 1000)
            topic = state.stored_topics[topic_id]
            lifetime_ms = trashed.deleted_ms - topic.created_ms
            found.append(_Candidate(topic_id, trashed, len(topic.streams), trashed.purge_ms - now_ms, lifetime_ms))
        return found

    def _leaving(self, candidates: Sequence[_Candidate]) -> Steps[list[_Candidate]]:
        """Return the topics that are due, and those for which the limits leave no room beside longer-lived ones."""
        leaving = []
        topics, partitions = self._config.trash_topics_max, self._config.trash_partitions_max
        for each in sorted(candidates, key=attrgetter("lifetime_ms"), reverse=True):
            if each.left_ms > 0 and topics > 0 and each.partitions <= partitions:
                topics, partitions = topics - 1, partitions - each.partitions
            else:
                leaving.append(each)
            yield 1
        return leaving

    async def _purge(self, each: _Candidate) -> None:
        command = PurgeTopic(topic_id=each.topic_id, now_ms=self._clock.now_ms(), deleted_ms=each.trashed.deleted_ms)
        try:
            await self._metadata.submit(command)
        except ClientFault:
            return  # restored or purged meanwhile
        except Retry:
            self._has_grown.set()
            return
        about = {"topic": each.trashed.name, "topic_id": each.topic_id}
        if each.left_ms > 0:
            self.purged_early_total += 1
            log.warning("topic purged before its deadline, because the trash is full", extra=about)
        else:
            log.info("topic purged at its deadline", extra=about)
