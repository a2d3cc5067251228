"""Fetches the linked partitions that this broker leads from one link's source, as a consumer does.

A partition is first routed: its leader and topic id are looked up. It is then fetched in one of that source broker's two
`lanes`. Any error sends the partition back to routing. After routing, the source must return the last copied batch again,
which detects a log that was truncated or replaced meanwhile. If the source has deleted the next offsets, routing stores
that gap, and the copy continues at the source's start.
"""

import asyncio
import contextlib
from collections import Counter
from collections.abc import Callable, Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from automq_broker.contract.offset_gaps import Gaps, may_have_gap
from automq_broker.engine.engine import Engine
from automq_broker.kernel.errors import Retry
from automq_broker.link.replication.copier import Copier
from automq_broker.link.replication.follower import NO_BROKER, Follower
from automq_broker.link.replication.lanes import RESPONSE_BYTES_MAX, WAIT_MS, Lane, Lanes, Plan, belongs_in_live_lane
from automq_broker.link.replication.tombstone_check import TombstoneCheck
from automq_broker.link.replication.upkeep import store_gaps, store_unchecked
from automq_broker.link.rules.batches import CopyFailed
from automq_broker.link.source import (
    NO_TOPIC_ID,
    Fetched,
    FetchFrom,
    Listed,
    Position,
    Source,
    SourceError,
    SourceTopic,
    TopicPartition,
)
from automq_broker.metadata.links import EARLIEST, Link, Reason, TopicState, adopted_ms, is_compacted
from automq_broker.wire.batches import BatchHeader
from automq_broker.wire.codes import ErrorCode

_LIMITED_WAIT_S: Final = 0.05
"""How often a loop that waits for the rate limit looks for partitions that are exempt from it."""

_PARTITION_BYTES: Final = 1 << 20
_CHECKS_AT_ONCE: Final = 2
_CHECK_RETRY_S: Final = 10.0

_ROUND_S_PER_PARTITION: Final = 20e-6
"""COST: a fetch takes time for each partition, also an idle one, so small fetches of many partitions are spaced out."""

_ROUND_S_PER_BUSY_PARTITION: Final = 300e-6
_BUSY_ROUND_S_MAX: Final = 0.05
"""A partition with records costs both clusters much more, whatever their size."""

_PARTITIONS_PER_SLICE: Final = 500
_CORRUPT_READS_MAX: Final = 3


@dataclass(slots=True)
class LinkCounters:
    """One broker's totals for a link since the broker started."""

    copied_bytes: int = 0
    forwarded_bytes: int = 0
    source_errors: Counter[str] = field(default_factory=Counter)


def error_name(code: int) -> str:
    """Return the name of a Kafka error code, which a source of another vendor may have extended."""
    try:
        return ErrorCode(code).name
    except ValueError:
        return f"error {code}"


class LinkFetcher:
    """Copies one link's partitions on this broker.

    - `source_of(link)` returns the link's client.
    - `on_copied(follower)` is called after each response for a partition.
    - `on_reset(follower)` is called when a partition's generation ends.
    - `on_failed(follower)` is called when `follower.failure` was set.
    """

    def __init__(
        self,
        *,
        link: Link,
        engine: Engine,
        copier: Copier,
        counters: LinkCounters,
        source_of: Callable[[Link], Source],
        on_copied: Callable[[Follower], None],
        on_reset: Callable[[Follower], None],
        on_failed: Callable[[Follower], None],
    ) -> None:
        self.link = link
        self._engine = engine
        self._clock = engine.outside.clock
        self._copier = copier
        self._counters = counters
        self._source_of = source_of
        self._on_copied = on_copied
        self._on_reset = on_reset
        self._on_failed = on_failed
        self.partitions_in_cluster = 1
        """The number of the link's partitions that are copied on all brokers, which share its rate limit."""
        self._unrouted: dict[Follower, None] = {}
        self._lanes = Lanes()
        self._has_unrouted = asyncio.Event()
        self._checking: set[Follower] = set()
        self._check_permits = asyncio.Semaphore(_CHECKS_AT_ONCE)
        self._tasks: set[asyncio.Task[None]] = set()
        self._start_task("routing", self._run_routing())

    def _start_task(self, name: str, work: Coroutine[Any, Any, None]) -> None:
        task = self._engine.supervisor.start(f"link {self.link.name} {name}", work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    def close(self) -> None:
        """Stop all fetches."""
        for task in self._tasks:
            task.cancel()

    def update(self, follower: Follower) -> None:
        """Start or stop fetching a partition, as its state demands."""
        if not (follower.may_copy and follower.is_prepared):
            self.remove(follower)
            if follower.is_prepared:
                follower.stalled_at = None
        elif follower.broker == NO_BROKER and follower not in self._unrouted:
            follower.retry_at = 0.0
            self._unrouted[follower] = None
            self._has_unrouted.set()

    def remove(self, follower: Follower) -> None:
        """Stop fetching a partition, and drop the responses that are under way for it."""
        if follower.broker != NO_BROKER or follower in self._unrouted:
            self._unrouted.pop(follower, None)
            self._lanes.remove(follower)
            follower.broker, follower.is_confirmed, follower.source_stable = NO_BROKER, False, -1
            follower.generation += 1
            self._on_reset(follower)

    def retry(self, follower: Follower, error: str) -> None:
        """Route a partition again after a delay."""
        self.remove(follower)
        follower.stall(error, self._clock.monotonic())
        self.update(follower)
        follower.retry_at = self._clock.monotonic() + follower.backoff.next_s()

    def _fail(self, follower: Follower, failure: CopyFailed) -> None:
        follower.failure = failure
        self.remove(follower)
        self._on_failed(follower)

    def _retry_after_code(self, follower: Follower, code: int) -> None:
        self._counters.source_errors[error_name(code)] += 1
        self.retry(follower, f"the source answers {error_name(code)}")

    def _retry_after_error(self, requested: Sequence[tuple[Follower, int]], error: SourceError) -> None:
        self._counters.source_errors[error.reason] += 1
        for follower, generation in requested:
            if follower.generation == generation:
                self.retry(follower, str(error))

    # --- routing

    async def _run_routing(self) -> None:
        while True:
            self._has_unrouted.clear()
            now = self._clock.monotonic()
            if due := [(each, each.generation) for each in self._unrouted if each.retry_at <= now]:
                try:
                    await self._route(due)
                except SourceError as error:
                    self._retry_after_error([each for each in due if each[0].broker == NO_BROKER], error)
                except Retry as late:
                    for follower, generation in due:
                        if follower.generation == generation and follower.broker == NO_BROKER:
                            self.retry(follower, f"the controller does not answer: {late}")
                continue
            timeout_s = min((each.retry_at - now for each in self._unrouted), default=None)
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(None if timeout_s is None else max(timeout_s, _LIMITED_WAIT_S)):
                    await self._has_unrouted.wait()

    async def _route(self, due: Sequence[tuple[Follower, int]]) -> None:
        source = self._source_of(self.link)
        if unchecked := [each for each, _ in due if each.must_store_unchecked]:
            await store_unchecked(self._engine, unchecked)
        metadata = await source.metadata({each.key.topic for each, _ in due})
        topics = metadata.topics
        unplaced = []
        for follower, generation in due:
            follower.is_source_automq = metadata.is_automq
            if follower.generation == generation and self._has_leader(follower, topics[follower.key.topic]):
                if follower.has_range_error or not follower.has_begun or _needs_gap_check(follower):
                    unplaced.append((follower, generation))
                else:
                    self._continue(follower, topics[follower.key.topic], follower.gap_end)
        if unplaced:
            await self._place(source, unplaced, topics)

    async def _place(
        self, source: Source, unplaced: Sequence[tuple[Follower, int]], topics: Mapping[str, SourceTopic]
    ) -> None:
        """Find where new partitions begin, and where those continue whose fetch was out of range."""
        keys = [each.key for each, _ in unplaced]
        starts = await source.list_offsets(keys, Position.START)
        ends = await source.list_offsets(keys, Position.LOG_END)
        firsts = starts | await self._offsets_from(source, [each for each, _ in unplaced if not each.has_begun])
        gaps = await _gaps_after_copies(source, [each for each, _ in unplaced], ends)
        overtaken = []
        for follower, generation in unplaced:
            start, end, first = starts[follower.key], ends[follower.key], firsts[follower.key]
            topic = topics[follower.key.topic]
            if follower.generation != generation:
                continue
            if code := start.error or end.error or first.error:
                self._retry_after_code(follower, code)
            elif not follower.has_begun:
                follower.lowest_start = max(start.offset, first.offset)
                self._start(follower, topic, follower.lowest_start, None, is_live=follower.lowest_start >= end.offset)
            elif end.offset < follower.next_offset:
                text = f"the source's log ends at offset {end.offset}, but the copy has records up to offset"
                self._fail(follower, CopyFailed(Reason.DIVERGED, f"{text} {follower.next_offset}"))
            elif (gap := _gap_with_records(follower, gaps.get(follower.key, ()))) is not None:
                text = f"the copy has records from offset {gap.start} on, which the source has lost and skipped"
                self._fail(follower, CopyFailed(Reason.DIVERGED, text))
            elif start.offset <= max(follower.next_offset, follower.position):
                self._continue(follower, topic, start.offset)
            elif self._has_own_records(follower):
                text = (
                    f"the source's log begins at offset {start.offset}, so the adopted topic cannot be compared with it"
                )
                self._fail(follower, CopyFailed(Reason.DIVERGED, text))
            else:
                overtaken.append((follower, generation))
        if overtaken:
            await self._skip_deleted(overtaken, starts, topics)

    async def _skip_deleted(
        self,
        overtaken: Sequence[tuple[Follower, int]],
        starts: Mapping[TopicPartition, Listed],
        topics: Mapping[str, SourceTopic],
    ) -> None:
        """Continue at the source's starts, which have passed these copies' ends."""
        await store_gaps(self._engine, self.link, {each: starts[each.key].offset for each, _ in overtaken})
        for follower, generation in overtaken:
            if follower.generation == generation and follower.gap_end < starts[follower.key].offset:
                self.retry(follower, "the partition has another leader")
            elif follower.generation == generation:
                follower.expires_at = 0.0
                self._continue(follower, topics[follower.key.topic], follower.gap_end)

    def _has_own_records(self, follower: Follower) -> bool:
        """Whether the partition was adopted with records, and nothing shows yet that they are the source's.

        SAFETY: a gap deletes all earlier records, and these may exist nowhere else.
        """
        if follower.last is None or follower.was_caught_up or follower.copied_bytes or follower.gap_end:
            return False
        return adopted_ms(self._engine.metadata.state, self.link.name, follower.partition.topic_id) is not None

    async def _offsets_from(self, source: Source, followers: Sequence[Follower]) -> dict[TopicPartition, Listed]:
        """Return the first offsets at or after the link's start time, or the end where there is no such record.

        The result omits compacted topics, because an old record can be the current value of its key.
        """
        from_ms = self.link.from_ms
        keys = [each.key for each in followers if not each.partition.log.is_compacted]
        if from_ms == EARLIEST or not keys:
            return {}
        # SAFETY: the source is asked too, because an adopted topic gets the source's configs only later.
        configs = await source.topic_configs({key.topic for key in keys})
        unknown = {key: Listed(code, -1) for key in keys if (code := configs[key.topic].error)}
        keys = [key for key in keys if key not in unknown and not is_compacted(configs[key.topic].cleanup_policy)]
        # ORDER: the end first, so that no record that arrives between the two lookups is skipped.
        ends = await source.list_offsets(keys, Position.HIGH_WATERMARK)
        found = await source.list_offsets(keys, from_ms)
        return unknown | {key: each if each.error or each.offset >= 0 else ends[key] for key, each in found.items()}

    def _has_leader(self, follower: Follower, topic: SourceTopic) -> bool:
        """Whether the source's topic is the pinned one and has a leader. If not, the partition fails or is retried."""
        pinned, index = follower.row.source_topic_id.bytes, follower.key.partition
        if topic.error:
            self._retry_after_code(follower, topic.error)
        elif NO_TOPIC_ID not in (pinned, topic.topic_id) and pinned != topic.topic_id:
            self._fail(follower, CopyFailed(Reason.SOURCE_REPLACED, "the source's topic was deleted and created again"))
        elif index >= len(topic.partitions):
            self._retry_after_code(follower, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION)
        elif topic.partitions[index].leader < 0:
            self._retry_after_code(follower, ErrorCode.LEADER_NOT_AVAILABLE)
        else:
            return True
        return False

    def _continue(self, follower: Follower, topic: SourceTopic, source_start: int) -> None:
        """Continue a copy that has begun. Its last batch is compared first, unless the source has deleted it."""
        expected = follower.last
        if expected is not None and expected.last_offset < max(source_start, follower.gap_end):
            follower.is_verified, expected = False, None
        self._start(follower, topic, max(follower.next_offset, source_start), expected, is_live=True)

    def _start(
        self, follower: Follower, topic: SourceTopic, position: int, expected: BatchHeader | None, *, is_live: bool
    ) -> None:
        del self._unrouted[follower]
        follower.broker, follower.leader_epoch = topic.partitions[follower.key.partition]
        follower.position, follower.expected, follower.has_range_error = position, expected, False
        self._enter_lane(follower, is_live=is_live)

    def _enter_lane(self, follower: Follower, *, is_live: bool) -> None:
        self._lanes.remove(follower)
        if (lane := self._lanes.running.get((follower.broker, is_live))) is None:
            lane = self._lanes.running[follower.broker, is_live] = Lane(follower.broker, is_live)
            self._start_task("fetch", self._run_lane(lane))
        lane.followers[follower] = None

    # --- fetching

    async def _run_lane(self, lane: Lane) -> None:
        written = self._engine.appender.wait_durable(is_copied=False)
        while lane.followers:
            began = self._clock.monotonic()
            plan = self._lanes.plan(lane, began, self._rate())
            if not plan.followers:
                await asyncio.sleep(min(max(plan.wait_s, 0.001), _LIMITED_WAIT_S))
                continue
            requested = [(each, each.generation) for each in plan.followers]
            try:
                results = await self._fetch(lane, plan)
            except SourceError as error:
                self._retry_after_error(requested, error)
                continue
            await written  # bounds the unwritten bytes, and overlaps a WAL write with the next fetch
            size = busy = 0
            has_more = False
            for number, (follower, generation) in enumerate(requested, 1):
                if follower.generation == generation:
                    fetched = results[follower.key]
                    copied = await self._take(lane, follower, fetched, is_first=number == 1)
                    size, busy = size + copied, busy + (copied > 0)
                    has_more = has_more or follower.position < fetched.high_watermark
                    del fetched
                if not number % _PARTITIONS_PER_SLICE:
                    await asyncio.sleep(0)
            del results
            written = self._engine.appender.wait_durable(is_copied=False)
            self._counters.copied_bytes += size
            round_s = len(lane.followers) * _ROUND_S_PER_PARTITION
            round_s += min(busy * _ROUND_S_PER_BUSY_PARTITION, _BUSY_ROUND_S_MAX)
            taken_s = self._clock.monotonic() - began
            left_s = round_s - taken_s if size < _PARTITION_BYTES else 0.0
            lane.fit_width(busy)
            if has_more:
                lane.round_trip_s = taken_s + max(left_s, 0.0)
            if size and plan.wait_s <= 0 and (rate := self._rate()):
                self._lanes.charge(size / rate, began, is_live=lane.is_live)
            await asyncio.sleep(left_s if left_s > 0.001 else 0)
        del self._lanes.running[lane.broker, lane.is_live]

    def _rate(self) -> float:
        """Return this broker's share of the link's rate limit in bytes per second, or 0 for no limit."""
        return self.link.bytes_per_second * min(1.0, max(1, len(self._lanes)) / self.partitions_in_cluster)

    async def _fetch(self, lane: Lane, plan: Plan) -> dict[TopicPartition, Fetched]:
        # COST: a session sends a partition again when its limit changes, so that limit does not depend on the rate.
        each_bytes = max(_PARTITION_BYTES, RESPONSE_BYTES_MAX // len(plan.followers))
        partitions = {each.key: _fetch_from(each, each.fetch_offset, each_bytes) for each in plan.followers}
        is_hurried = lane.is_live and (
            plan.wait_s > 0 or self._unrouted or not all(each.is_confirmed or each.expected for each in plan.followers)
        )
        return await self._source_of(self.link).fetch(
            lane.broker,
            partitions,
            max_bytes=plan.max_bytes,
            max_wait_ms=int(_LIMITED_WAIT_S * 1000) if is_hurried else lane.wait_ms,
            incremental=lane.is_live,
        )

    async def _take(self, lane: Lane, follower: Follower, fetched: Fetched, *, is_first: bool) -> int:
        """Handle one partition's result, and return the bytes that were copied."""
        if fetched.error == ErrorCode.OFFSET_OUT_OF_RANGE:
            follower.has_range_error = True
            self.retry(follower, f"the source does not have offset {follower.fetch_offset}")
            return 0
        if fetched.error:
            self._retry_after_code(follower, fetched.error)
            return 0
        before, generation, requested = follower.copied_bytes, follower.generation, follower.fetch_offset
        try:
            await self._copier.copy(follower, fetched)
        except CopyFailed as failure:
            follower.corrupt_reads += 1
            if failure.reason is Reason.CORRUPT_BATCH and follower.corrupt_reads < _CORRUPT_READS_MAX:
                self.retry(follower, str(failure))
            else:
                self._fail(follower, failure)
        if follower.generation == generation:
            self._after_copy(follower)
        if follower.generation == generation:
            self._reschedule(lane, follower, requested, fetched.high_watermark, is_first=is_first)
        return follower.copied_bytes - before

    def _after_copy(self, follower: Follower) -> None:
        if follower.has_range_error:
            self.retry(follower, "the source's high watermark is below the end of the copy")
        elif follower.must_store_unchecked:
            self.retry(follower, "the copy lags by more than delete.retention.ms")
        elif follower.is_confirmed:
            self._on_copied(follower)
            if follower.is_unchecked and follower.has_caught_up and follower not in self._checking:
                self._check_if_complete(follower)

    def _reschedule(self, lane: Lane, follower: Follower, requested: int, source_end: int, *, is_first: bool) -> None:
        """Record whether a response has brought progress, and choose the partition's lane and its rank there."""
        now, has_advanced = self._clock.monotonic(), follower.fetch_offset != requested
        if has_advanced or requested >= source_end:
            follower.clear_stall()
            follower.corrupt_reads = 0
            follower.backoff.reset()
            if lane.is_live and follower.fetch_offset >= source_end:
                return  # COST: the usual case
        elif is_first and not lane.is_live:
            follower.stall(f"the source returns no records at offset {requested}, although it has some", now)
            lane.wait_longer()
        elif lane.is_live:
            follower.clear_stall()  # after routing, it only waits for its turn
        is_live = belongs_in_live_lane(follower, source_end, now, is_live=lane.is_live)
        if not is_live and (has_advanced or is_first or lane.is_live):
            follower.served_at, follower.expires_at = now, now + self._copier.seconds_until_expiry(follower)
        if is_live != lane.is_live:
            self._enter_lane(follower, is_live=is_live)

    # --- checking for missed tombstones

    def _check_if_complete(self, follower: Follower) -> None:
        if follower.partition.log.last_stable_offset >= follower.check_below:
            self._checking.add(follower)
            self._start_task("tombstone check", self._check(follower))

    async def _check(self, follower: Follower) -> None:
        try:
            async with self._check_permits:
                await TombstoneCheck(self._engine, follower, self._fetch_again).run()
        except CopyFailed as failure:
            if failure.reason is not Reason.CORRUPT_BATCH and follower.may_copy:
                self._fail(follower, failure)
            else:
                follower.stall(str(failure), self._clock.monotonic())
                await asyncio.sleep(_CHECK_RETRY_S)
        finally:
            self._checking.discard(follower)

    async def _fetch_again(self, follower: Follower, offset: int) -> Fetched | None:
        """Read records that were copied before, within the rate limit. Returns None after an error."""
        is_limited = follower.row.state is not TopicState.DRAINING and self._rate() > 0
        if is_limited:
            await asyncio.sleep(max(0.0, self._lanes.backlog_wait_s(self._clock.monotonic())))
        if follower.broker == NO_BROKER:
            return None
        began, partitions = self._clock.monotonic(), {follower.key: _fetch_from(follower, offset, _PARTITION_BYTES)}
        try:
            results = await self._source_of(self.link).fetch(
                follower.broker, partitions, max_bytes=_PARTITION_BYTES, max_wait_ms=WAIT_MS
            )
        except SourceError as error:
            self._counters.source_errors[error.reason] += 1
            return None
        fetched = results[follower.key]
        if is_limited and (rate := self._rate()):
            self._lanes.charge(len(fetched.records) / rate, began, is_live=False)
        return None if fetched.error else fetched


def _needs_gap_check(follower: Follower) -> bool:
    """Whether a fetch cannot show that the source has skipped the copy's last batch, because compaction looks the same."""
    return follower.is_source_automq and follower.last is not None and follower.partition.log.is_compacted


async def _gaps_after_copies(
    source: Source, followers: Sequence[Follower], ends: Mapping[TopicPartition, Listed]
) -> dict[TopicPartition, Gaps]:
    """Return the source's skipped offsets. COST: it is asked only about topics whose logs end far beyond their copies."""
    topics = {
        each.key.topic
        for each in followers
        if each.is_source_automq
        and each.last is not None
        and may_have_gap(each.last.last_offset, ends[each.key].offset)
    }
    return await source.offset_gaps(topics) if topics else {}


def _gap_with_records(follower: Follower, gaps: Gaps) -> range | None:
    """Return the source's gap in which the copy's last batch ends, if there is one."""
    if follower.last is None:
        return None
    return next((range(*each) for each in gaps if follower.last.last_offset in range(*each)), None)


def _fetch_from(follower: Follower, offset: int, max_bytes: int) -> FetchFrom:
    return FetchFrom(offset, follower.leader_epoch, follower.row.source_topic_id.bytes, max_bytes)
