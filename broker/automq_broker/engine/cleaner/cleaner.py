"""The log cleaner: compacts this broker's partitions by key when they are due, one at a time, dirtiest first.

The partition's leader runs the cleaner. A former leader that has not noticed the move does no harm: each commit names
the objects that it replaces, and a superseded record stays superseded.

For erasure, wall-clock time is divided into periods that are a little shorter than the erasure deadline. When a period
begins, every partition with dirty records or expired tombstones gets one forced pass. All partitions get it at the same
time, so that they share the splits of their objects, and a restart or a move does not postpone it.

An erasure on request (`clean_now`) forces a pass at once. That pass only starts a tombstone's `delete.retention.ms`, so a
second pass removes those that expire within seconds, and the others are reported.
"""

import asyncio
import contextlib
import logging
import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field

from automq_broker.concurrency.backoff import Backoff
from automq_broker.concurrency.time_slicer import TimeSlicer, run_sliced
from automq_broker.engine.cleaner import unerased
from automq_broker.engine.cleaner.cleaning_pass import CleanerPass
from automq_broker.engine.cleaner.dirty_range import DirtyRangeFinder
from automq_broker.engine.cleaner.forced_uploads import CleanerUploads
from automq_broker.engine.cleaner.object_split import ObjectSplitter
from automq_broker.engine.data_store import PutRetriesExhausted
from automq_broker.engine.object_compaction.input_reader import UnreadableObjects
from automq_broker.engine.partition import Partition
from automq_broker.kernel.errors import ClientFault, Corrupt, NotMine, Refused
from automq_broker.kernel.ids import Offset, StreamId
from automq_broker.kernel.steps import mapped
from automq_broker.object_plans.log_cleaning import Cleaning, FilterState
from automq_broker.object_plans.log_cleaning_plan import (
    MIB,
    NOTHING_CLEANABLE,
    CleanableRange,
    CleaningConfig,
    ForcedPass,
)
from automq_broker.ports import Clock, Helper, HelperLost, Helpers, NotFound

log = logging.getLogger("automq.cleaner")

_CHECKED_AT_ONCE = 25
"""The number of partitions checked per event loop iteration."""

_PASS_ERRORS = (UnreadableObjects, NotFound, Corrupt, Refused, TimeoutError)
_FIRST_WAIT_S, _WAIT_S_MAX = 60.0, 3600.0

_STAYING_BYTES_PER_S = MIB
"""COST: a split rewrites the records of the other streams in an object.

With a partition due every minute, each record would be written thirty times. So the next split waits one second per
this many rewritten bytes, and all partitions that become due meanwhile share it.
"""

_URGENT_PAUSES_S = (0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0)
"""The pauses of `clean_now` between rounds that make no progress. They let open transactions end."""

_TOMBSTONE_WAIT_MS_MAX = 10_000
"""The longest time that `clean_now` waits for tombstones to expire."""
_HORIZON_MARGIN_MS = 10


@dataclass(slots=True)
class CleanerState:
    """The log cleaner's state for one partition since this broker opened it. Times are monotonic."""

    partition: Partition
    horizon_ms: int
    """The wall-clock time after which a pass may find an expired tombstone. Until a pass, it is when the partition opened."""
    trail: FilterState | None = None
    """What the last pass left in the log, or None before the first pass."""
    forced: ForcedPass | None = None
    forced_ms: int = 0
    """The wall-clock time at which the cleaner last decided about a forced pass."""
    compacted_to: Offset | None = None
    """The first dirty offset; None until it was read from the bucket."""
    dirt: CleanableRange = NOTHING_CLEANABLE
    due_since: float | None = None
    is_failing: bool = False
    failure: str = ""
    unreadable_below: Offset | None = None
    """The end offset of the unreadable objects in the last failure."""
    not_before: float = 0.0
    backoff: Backoff = field(default_factory=lambda: Backoff(_FIRST_WAIT_S, _WAIT_S_MAX))
    put_off_until: float = -math.inf
    """The time until which a due partition waits for the next split."""

    def drop_needless_force(self) -> None:
        """Cancel the forced pass if its records have been deleted, or turn out to be compacted."""
        if self.forced is not None:
            is_compacted = (self.compacted_to or 0) >= self.forced.end and not self.forced.has_tombstones
            if is_compacted or self.partition.log.start_offset >= self.forced.end:
                self.forced = None

    def is_backing_off(self, now: float, stored_start: Offset) -> bool:
        """Whether the partition is backing off after a failure. Deleting the unreadable records ends the backoff."""
        is_gone = self.unreadable_below is not None and self.unreadable_below <= stored_start
        return now < self.not_before and not is_gone


class Cleaner:
    """The log cleaner: finds the compacted partitions that are due and runs a cleaning pass over each.

    `progress` has the state of each compacted partition that was open at the last check, by stream. `period_ms` returns
    the time between forced passes; None turns them off.
    """

    def __init__(
        self,
        *,
        finder: DirtyRangeFinder,
        uploads: CleanerUploads,
        shared: ObjectSplitter,
        cleaner_pass: CleanerPass,
        helpers: Helpers,
        config: CleaningConfig,
        clock: Clock,
        period_ms: Callable[[], int] | None,
    ) -> None:
        self._period_ms = period_ms
        self._one_round_at_a_time = asyncio.Lock()
        self._finder = finder
        self._uploads = uploads
        self._shared = shared
        self._pass = cleaner_pass
        self._helpers = helpers
        self._config = config
        self._clock = clock
        self.progress: dict[StreamId, CleanerState] = {}
        self._interval_changed = asyncio.Event()
        self._next_split_at = -math.inf
        self.passes_total = 0
        self.seconds_total = 0.0

    def configure(self, config: CleaningConfig) -> None:
        """Apply new settings. A running pass uses the new throttle, and a running pause the new interval."""
        if config.interval_s != self._config.interval_s:
            self._interval_changed.set()
        self._config = self._pass.config = config

    @property
    def bytes_total(self) -> int:
        """The total dirty bytes that passes have read."""
        return self._pass.bytes_total

    def delay_s(self, progress: CleanerState) -> float:
        """Return how long a partition has been due without a completed pass."""
        return 0.0 if progress.due_since is None else self._clock.monotonic() - progress.due_since

    def oldest_ms(self) -> int:
        """Return how long records may have waited for a forced pass that has not finished, or 0 if there is none."""
        waiting = [each.forced_ms for each in self.progress.values() if each.forced]
        if not waiting or self._period_ms is None:
            return 0
        return self._period_ms() + max(0, self._clock.now_ms() - min(waiting))

    async def clean_now(self, is_selected: Callable[[str], bool] = lambda _: True) -> list[str]:
        """Compact the uploaded records of the selected topics, and describe where replaced values or tombstones remain.

        A topic that has recently become compacted is only described, because that change can still be undone.
        """
        async with self._one_round_at_a_time:
            await self._refresh()
            forced: list[tuple[CleanerState, ForcedPass]] = []
            lagging: set[str] = set()
            deferred: set[str] = set()
            slicer = TimeSlicer(_CHECKED_AT_ONCE)
            for progress in list(self.progress.values()):
                await slicer.spend()
                if not is_selected(progress.partition.topic):
                    continue
                if not self._config.is_enabled:
                    return ["compacted topics are not cleaned, because log.cleaner.enable is false"]
                with contextlib.suppress(ClientFault, NotMine):  # deleted or moved meanwhile
                    if self._finder.policy(progress.partition).is_deferred:
                        deferred.add(progress.partition.topic)
                        continue
                    if not await self._force_now(progress):
                        lagging.add(progress.partition.topic)
                    if progress.forced is not None:
                        forced.append((progress, progress.forced))
            failed = await self._finish_forced([each for each, _ in forced])
            failed += await self._remove_expiring([each for each in forced if each[0].forced is None])
            kept = {
                (each.partition.topic, each.partition.index): each.trail
                for each, demand in forced
                if each.trail is not None and each.forced is None and each.partition.log.start_offset < demand.end
            }
            problems = [*map(_why_uncleaned, failed), *unerased.after_passes(kept)]
            problems += map(unerased.within_min_lag, sorted(lagging))
            problems += map(unerased.newly_compacted, sorted(deferred))
            doubt_ms = self._clock.now_ms() - self._clock.deletion_ms()
            if doubt_ms > 0 and (lagging or any(trail.unerased_until_ms for trail in kept.values())):
                problems.append(unerased.late_deletions(doubt_ms))
            return problems

    async def _force_now(self, progress: CleanerState) -> bool:
        """Force an urgent pass if one is needed. Return whether `min.compaction.lag.ms` lets it cover all records."""
        with contextlib.suppress(*_PASS_ERRORS):  # the round reports it
            if progress.compacted_to is None:
                progress.compacted_to = await self._finder.compacted_to(progress.partition)
        trail = progress.trail
        self._force(
            progress, may_have_tombstones=trail is None or trail.has_tombstones or trail.is_blind, is_urgent=True
        )
        end = progress.forced.end if progress.forced else progress.compacted_to or Offset(0)
        return not self._finder.has_records_from(progress.partition, end)

    async def _finish_forced(self, waiting: list[CleanerState]) -> list[CleanerState]:
        """Run rounds until these partitions have had their forced passes. Return those that make no progress."""
        pauses = deque(_URGENT_PAUSES_S)
        while waiting := [each for each in waiting if each.forced and each.partition.is_open]:
            before = [each.compacted_to for each in waiting]
            for progress in waiting:
                progress.not_before = progress.put_off_until = -math.inf
            await self._round(self._config)
            # A partition leaves `progress` if it was closed, or if its topic is no longer compacted.
            is_stuck = before == [each.compacted_to for each in waiting]
            waiting = [each for each in waiting if each.forced and each.partition.stream_id in self.progress]
            if waiting and is_stuck:
                if not pauses:
                    break
                await asyncio.sleep(pauses.popleft())
                await self._uploads.upload(each.partition.stream_id for each in waiting)
        return waiting

    async def _remove_expiring(self, cleaned: list[tuple[CleanerState, ForcedPass]]) -> list[CleanerState]:
        """Repeat the passes that left tombstones which expire within seconds. Return the partitions where that fails."""
        now_ms, wait_ms, again = self._clock.deletion_ms(), 0, []
        for progress, demand in cleaned:
            until_ms = progress.trail.unerased_until_ms if progress.trail else 0
            if until_ms and progress.horizon_ms <= now_ms + _TOMBSTONE_WAIT_MS_MAX:
                wait_ms = max(wait_ms, min(until_ms - now_ms, _TOMBSTONE_WAIT_MS_MAX))
                progress.forced = demand._replace(has_tombstones=True)
                again.append(progress)
        if again:
            await asyncio.sleep((wait_ms + _HORIZON_MARGIN_MS) / 1000)
        return await self._finish_forced(again)

    def _force(self, progress: CleanerState, *, may_have_tombstones: bool, is_urgent: bool) -> None:
        progress.forced_ms = self._clock.now_ms()
        progress.forced = self._finder.forced_pass(
            progress.partition,
            progress.compacted_to or Offset(0),
            may_have_tombstones=may_have_tombstones,
            is_urgent=is_urgent,
        )

    def _force_if_new_period(self, progress: CleanerState) -> None:
        """Force a pass if the partition has dirty records or expired tombstones from before the current period."""
        is_deferred = progress.dirt.policy is not None and progress.dirt.policy.is_deferred
        if self._period_ms is None or progress.forced is not None or is_deferred:
            return
        now_ms = self._clock.now_ms()
        began_ms = now_ms - now_ms % self._period_ms()
        oldest_ms = min(progress.horizon_ms, progress.dirt.since_ms or now_ms)
        if oldest_ms < began_ms and not began_ms <= progress.forced_ms <= now_ms:
            self._force(progress, may_have_tombstones=progress.horizon_ms <= now_ms, is_urgent=False)

    async def run(self) -> None:
        """Check and clean at every interval while the cleaner is enabled."""
        while self._config.is_enabled:
            await self._pause()
            await self._uploads.upload_short_lags()
            await self.run_once()

    async def _pause(self) -> None:
        """Wait one interval. A changed interval restarts the wait, so correcting a mistyped value takes effect at once."""
        with contextlib.suppress(TimeoutError):
            while True:
                self._interval_changed.clear()
                async with asyncio.timeout(self._config.interval_s):
                    await self._interval_changed.wait()

    async def run_once(self, config: CleaningConfig | None = None) -> int:
        """Compact all due partitions and return the number of passes. `config` applies to partitions not yet due."""
        async with self._one_round_at_a_time:
            return await self._round(config or self._config)

    async def _round(self, config: CleaningConfig) -> int:
        before, now = self.passes_total, self._clock.monotonic()
        found = await self._due(config, now)
        # SAFETY: a broker that was isolated or paused may have used stale configs. Each pass compares them with the
        # current metadata.
        if found and not await self._finder.catch_up():
            return 0
        due = deque(sorted(found, key=lambda each: (not each.is_failing, each.dirt.ratio), reverse=True))
        nearly_due = {key for key, each in self.progress.items() if each.dirt.is_nearly_due and not each.is_failing}
        stayed_bytes = await self._shared.split({each.partition.stream_id: each.dirt.end for each in due}, nearly_due)
        if now >= self._next_split_at:  # urgent splits do not extend the delay of postponed splits
            rest_s = min(stayed_bytes // _STAYING_BYTES_PER_S, self._config.split_rest_s_max)
            self._next_split_at = self._clock.monotonic() + rest_s
        self._pass.throttle.begin()
        while due:
            try:
                # COST: all passes share one process, because starting it takes longer than cleaning a small partition.
                async with self._helpers.start(Cleaning) as cleaning:
                    while due:
                        await self._clean(cleaning, due[0])
                        due.popleft()
            except HelperLost as lost:
                self._failed(due.popleft(), lost)
        return self.passes_total - before

    async def _refresh(self) -> None:
        """Make `progress` list the partitions that are open now."""
        known, now_ms = {each.partition: each for each in self.progress.values()}, self._clock.now_ms()
        partitions = await run_sliced(self._finder.partitions())
        states = mapped(lambda each: (each.stream_id, known.get(each) or CleanerState(each, now_ms)), partitions, 2)
        self.progress = dict(await run_sliced(states))

    async def _due(self, config: CleaningConfig, now: float) -> list[CleanerState]:
        """Return the due partitions.

        All use the same `now`: a delay that ended midway would always exclude the same ones.
        """
        await self._refresh()
        self._finder.begin()
        due = []
        slicer = TimeSlicer(_CHECKED_AT_ONCE)
        for progress in self.progress.values():
            is_backing_off = progress.is_backing_off(self._clock.monotonic(), self._finder.start_of(progress.partition))
            if not is_backing_off and await self._is_due(progress, config, now):
                due.append(progress)
            await slicer.spend()
        return due

    async def _is_due(self, progress: CleanerState, config: CleaningConfig, now: float) -> bool:
        partition = progress.partition
        if progress.due_since is not None:
            config = self._config
        try:
            if now < progress.put_off_until and progress.dirt.policy == self._finder.policy(partition):
                return False
            if progress.compacted_to is None:
                progress.compacted_to = await self._finder.compacted_to(partition)
            self._force_if_new_period(progress)
            progress.drop_needless_force()
            progress.dirt = await self._finder.dirt(
                partition, progress.compacted_to, progress.dirt, config, progress.forced
            )
        except (ClientFault, NotMine) as change:  # the next check handles it
            log.debug("compaction by key skipped", extra={**_named(partition), "reason": str(change)})
            return False
        except _PASS_ERRORS as error:
            self._failed(progress, error)
            return False
        if not progress.dirt.is_due:
            progress.due_since, progress.is_failing = None, False
        elif progress.due_since is None:
            progress.due_since = self._clock.monotonic()
        progress.put_off_until = self._next_pass_at(progress, now)
        return progress.dirt.is_due and now >= progress.put_off_until

    def _next_pass_at(self, progress: CleanerState, now: float) -> float:
        dirt, stream_id = progress.dirt, progress.partition.stream_id
        if dirt.is_due and now < self._next_split_at and self._shared.holds(stream_id, dirt.end):
            return min(self._next_split_at, now + dirt.slack_ms / 1000)
        return now

    async def _clean(self, cleaning: Helper[Cleaning], progress: CleanerState) -> None:
        partition, dirt, began = progress.partition, progress.dirt, self._clock.monotonic()
        erasure_end = progress.forced.end if progress.forced and progress.forced.is_urgent else 0
        try:
            with self._shared.reserved(partition.stream_id, dirt.end):
                progress.compacted_to, trail = await self._pass.carry_out(cleaning, partition, dirt, erasure_end)
        except (ClientFault, NotMine) as change:  # the next check handles it
            log.info("compaction by key dropped", extra={**_named(partition), "reason": str(change)})
            return
        except _PASS_ERRORS as error:
            self._failed(progress, error)
            return
        progress.trail, progress.horizon_ms = trail, trail.horizon_ms
        if progress.compacted_to >= dirt.end:
            progress.dirt = NOTHING_CLEANABLE
        if progress.forced is not None:
            progress.forced = progress.forced._replace(has_tombstones=False)
            progress.drop_needless_force()
        progress.due_since, progress.is_failing = None, False
        progress.backoff.reset()
        self.passes_total += 1
        self.seconds_total += self._clock.monotonic() - began
        log.info("compacted by key", extra={**_named(partition), "up_to": progress.compacted_to})

    def _failed(self, progress: CleanerState, error: Exception) -> None:
        """Record a failure and back off. The error is logged once per unreadable position.

        SAFETY: a pass never skips an object. It would drop tombstones for values that return when the object is
        restored.
        """
        partition = progress.partition
        below = self._finder.end_of(partition, error.objects) if isinstance(error, UnreadableObjects) else None
        progress.failure = str(error) or "the bucket did not answer in time"
        if not progress.is_failing or below not in (None, progress.unreadable_below):
            extra = {**_named(partition), "reason": progress.failure}
            extra |= {} if below is None else {"unreadable_below": below}
            log.error("a partition cannot be compacted by key", extra=extra)
        progress.is_failing, progress.unreadable_below = True, below
        progress.not_before = self._clock.monotonic() + progress.backoff.delay_s
        if not isinstance(error, PutRetriesExhausted):  # an outage or a full disk may end at any time
            progress.backoff.next_s()


def _why_uncleaned(progress: CleanerState) -> str:
    reason = (
        progress.failure if progress.is_failing else "a transaction is open, or its objects keep changing; try again"
    )
    return f"{progress.partition.topic}-{progress.partition.index} was not compacted: {reason}"


def _named(partition: Partition) -> dict[str, object]:
    return {"topic": partition.topic, "partition": partition.index}
