"""Compacts internal topics such as `__consumer_offsets`, so that a new coordinator can load them quickly.

These topics have their own cleaner, so that a long pass over another topic, a throttle or a topic config cannot let
them grow.
"""

import asyncio
from dataclasses import replace
from typing import Final

from automq_broker.engine.cleaner.cleaner import Cleaner
from automq_broker.engine.cleaner.forced_uploads import upload_before_cleaning
from automq_broker.engine.partition import Partition
from automq_broker.engine.retention.delete_records import RecordDeleter
from automq_broker.engine.upload.uploader import Uploader
from automq_broker.metadata import features
from automq_broker.metadata.internal_topics import SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from automq_broker.metadata.state import State
from automq_broker.object_plans.log_cleaning_plan import MIB, CleaningConfig, CleaningPolicy, InternalCleaningConfig
from automq_broker.ports import Clock

_NEVER: Final = 1 << 62

_POLICY: Final = CleaningPolicy(
    min_cleanable_dirty_ratio=0.5,
    min_compaction_lag_ms=0,
    max_compaction_lag_ms=_NEVER,
    delete_retention_ms=60_000,
    segment_ms=_NEVER,
    segment_bytes=_NEVER,
)
"""With Kafka's one-day retention, markers would dominate load time.

Loading does not depend on this retention: see `coordinators.log_reader.read_latest`.
"""

_SHARE_POLICY: Final = replace(_POLICY, segment_bytes=8 * MIB)
"""Share state is cleaned sooner, because acknowledgements time out while their partition loads."""

ROUND: Final = CleaningConfig(head_ms=0, worth_bytes=256 * 1024, split_rest_s_max=0.0, object_age_ms_max=86_400_000)
"""The thresholds of a periodic round.

COST: a pass first rewrites shared objects, so all but the busiest partitions wait for a round, which does that once.
Old objects are rewritten because those that an administrator deletes, archives or expires are rarely new.
"""


def is_coordinator_partition(state: State, partition: Partition) -> bool:
    """Whether a coordinator uses the partition.

    Before its feature was enabled, a topic of that name may have been a user's.
    """
    if partition.topic == SHARE_STATE_TOPIC:
        return features.has_had_share_groups(state)
    if partition.topic == TRANSACTIONS_TOPIC:
        return features.has_had_transactions(state)
    return partition.is_internal


def internal_policy(partition: Partition) -> CleaningPolicy:
    """Return the fixed policy that replaces the topic's configs."""
    return _SHARE_POLICY if partition.topic == SHARE_STATE_TOPIC else _POLICY


class InternalCleaner:
    """Schedules log compaction of the coordinators' internal topics, such as `__consumer_offsets`.

    `cleaner` must be set up for them with the config ROUND.
    """

    def __init__(
        self,
        *,
        cleaner: Cleaner,
        uploader: Uploader,
        trimmer: RecordDeleter,
        config: InternalCleaningConfig,
        clock: Clock,
    ) -> None:
        self.cleaner = cleaner
        self._uploader = uploader
        self._trimmer = trimmer
        self._config = config
        self._clock = clock
        self._round_s = clock.monotonic()

    async def run(self) -> None:
        """Check and clean periodically, forever."""
        while True:
            await asyncio.sleep(min(ROUND.interval_s, self._config.interval_s / 4))
            await self.run_once()

    async def run_once(self) -> int:
        """Compact all due partitions and return the number of passes."""
        await self._upload_busy()
        config = replace(ROUND, worth_bytes=self._config.dirty_bytes_max, object_age_ms_max=None)
        if self._clock.monotonic() - self._round_s >= self._config.interval_s:
            self._round_s = self._clock.monotonic()
            config = replace(ROUND, worth_bytes=min(ROUND.worth_bytes, config.worth_bytes))
        return await self.cleaner.run_once(config)

    async def _upload_busy(self) -> None:
        """Upload partitions with a large backlog: a pass reads only the bucket, and the next upload may be much later."""
        busy = frozenset(
            stream_id
            for stream_id, progress in self.cleaner.progress.items()
            if self._uploader.waiting_bytes_of(stream_id)
            >= min(self._config.dirty_bytes_max, internal_policy(progress.partition).segment_bytes)
        )
        if busy:
            await upload_before_cleaning(self._trimmer, busy)
