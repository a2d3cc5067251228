"""A leader's part in hiding records, and in deleting them at their deadline. `metadata.hidden` tells the protocol."""

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable
from typing import Final

from automq_broker.concurrency.many_tasks import run_each
from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.contract.restore import Hold
from automq_broker.engine.partition import Partition
from automq_broker.engine.partitions.manager import OpenPartitions
from automq_broker.engine.retention.recent_changes import RecentChanges
from automq_broker.kernel.errors import ClientFault, NotMine, Retry
from automq_broker.kernel.ids import Offset
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import hidden, restored
from automq_broker.metadata.commands import CATCH_UP, AdvanceStart
from automq_broker.metadata.keyspaces import HidingStep
from automq_broker.metadata.rows import ResourceType
from automq_broker.ports import Clock, Metadata

log = logging.getLogger("automq.retention")

_PAUSE_S: Final = 1.0
_IDLE_S: Final = 30.0
"""The shortest and the longest time between two rounds, while any records are hidden."""

_EXPIRIES_AT_ONCE: Final = 1000
_PARTITION_COST: Final = 10

_Expiry = tuple[Partition, hidden.ExpireHidden]


class HiddenRecords:
    """Builds the commands that hide records of this broker's partitions, and deletes those records when they are due."""

    def __init__(
        self,
        *,
        metadata: Metadata,
        open_partitions: OpenPartitions,
        changes: RecentChanges,
        keep_producers: Callable[[Partition, Offset], Awaitable[None]],
        clock: Clock,
    ) -> None:
        self._metadata = metadata
        self._open_partitions = open_partitions
        self._changes = changes
        self._keep_producers = keep_producers
        self._clock = clock

    def hiding(self, partition: Partition, start_offset: Offset, until_ms: int) -> AdvanceStart:
        """Return the command that hides the records below an offset."""
        return hidden.HideRecords(
            stream_id=partition.stream_id,
            start_offset=start_offset,
            undeletions=self._undeletions(partition),
            until_ms=until_ms,
            now_ms=self._clock.now_ms(),
        )

    def until_ms(self, partition: Partition) -> int | None:
        """Return until when the records that a client deletes now are kept, or None if they are not."""
        topic = self._metadata.state.stored_topic(partition.topic_id)
        kept_ms = 0 if topic is None else self._changes.kept_ms(topic)
        return self._clock.now_ms() + kept_ms if kept_ms else None

    def deadline_ms(self, step: HidingStep) -> int:
        """Return when a step's records are deleted. The erasure deadline may have been lowered since they were hidden."""
        return min(step.until_ms, step.since_ms + self._changes.kept_ms_max())

    async def run(self) -> None:
        """Delete the hidden records that are due, after each change of them and at an interval, forever."""
        has_changed = self._open_partitions.has_hidden_changed
        while True:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(_IDLE_S if self._open_partitions.with_hidden else None):
                    await has_changed.wait()
            has_changed.clear()
            with contextlib.suppress(Retry):  # the next round tries again
                await self.expire_due()
            await asyncio.sleep(_PAUSE_S)

    async def expire_due(self) -> list[str]:
        """Delete the hidden records that were purged or are past their deadline, and describe the failures."""
        if not await run_sliced(self._expiries()):
            return []
        # SAFETY: a broker that was isolated or paused may have a stale erasure deadline.
        await self._metadata.submit(CATCH_UP)
        due = await run_sliced(self._expiries())
        problems = []
        for first in range(0, len(due), _EXPIRIES_AT_ONCE):
            problems += await run_each(self._expire_one(*each) for each in due[first : first + _EXPIRIES_AT_ONCE])
        return list(filter(None, problems))

    async def expire_below(self, partition: Partition, start_offset: Offset) -> None:
        """Try once to delete the hidden records below an offset before their deadline."""
        command = hidden.ExpireHidden(
            stream_id=partition.stream_id,
            start_offset=start_offset,
            undeletions=self._undeletions(partition),
            now_ms=self._clock.now_ms(),
        )
        await self._expire_one(partition, command)

    def _is_due(self, step: HidingStep) -> bool:
        """SAFETY: what a restore or a rescue has brought back waits for the release of its hold, however old it is."""
        is_held = step.since_ms < restored.held_since_ms(self._metadata.state).get(Hold.RETENTION, 0)
        return step.until_ms == hidden.PURGED or (not is_held and self.deadline_ms(step) <= self._clock.deletion_ms())

    def _expiries(self) -> Steps[list[_Expiry]]:
        found = []
        for partition in list(self._open_partitions.with_hidden.values()):
            state = self._metadata.state
            stream = state.streams.get(partition.stream_id) if partition.is_open else None
            steps = () if stream is None else hidden.steps_of(state, stream)
            # A due step takes the earlier ones with it. They have later deadlines only if the trash's time was lowered.
            if end := max((step.offset for step in steps if self._is_due(step)), default=0):
                command = hidden.ExpireHidden(
                    stream_id=partition.stream_id,
                    start_offset=Offset(end),
                    undeletions=self._undeletions(partition),
                    now_ms=self._clock.now_ms(),
                )
                found.append((partition, command))
            yield _PARTITION_COST + len(steps)
        return found

    async def _expire_one(self, partition: Partition, command: hidden.ExpireHidden) -> str:
        """Return "" on success, or else the problem."""
        try:
            await self._keep_producers(partition, command.start_offset)
            await self._metadata.submit(command)
        except (ClientFault, NotMine, Retry) as refusal:  # deleted, moved or undeleted
            return f"the removed records of {partition.topic}-{partition.index} were not deleted: {refusal}; try again"
        about = {"topic": partition.topic, "partition": partition.index, "start_offset": command.start_offset}
        log.info("removed records can no longer be undeleted", extra=about)
        return ""

    def _undeletions(self, partition: Partition) -> int:
        return hidden.undeletions(self._metadata.state.configs(ResourceType.TOPIC, partition.topic))
