"""Time and size retention: periodically advances the log start offset of partitions that exceed their limits.

Only the metadata changes here (AdvanceStart). `object_gc` deletes an object when its last live range is gone and the
grace period has passed. One upload may write many segments' worth of records, and object compaction merges months of
them, so the object's index is used to expire part of a range.

After a topic's limits were tightened, each partition is checked twice. The former limits delete records, and the present
ones only hide them (`recent_changes`).
"""

import asyncio
import logging
import random
from bisect import bisect_right
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from functools import partial
from itertools import chain, filterfalse
from typing import NamedTuple

from automq_broker.concurrency.time_slicer import TimeSlicer
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.partition import Partition
from automq_broker.engine.partitions.manager import OpenPartitions
from automq_broker.engine.remote.reader import ColdReader
from automq_broker.engine.retention.hidden_records import HiddenRecords
from automq_broker.engine.retention.recent_changes import RecentChanges
from automq_broker.engine.upload.uploader import Uploader
from automq_broker.kernel.errors import ClientFault, Corrupt, NotMine, Refused, Retry
from automq_broker.kernel.ids import ObjectId, Offset, StreamId
from automq_broker.metadata import hidden, topic_policies
from automq_broker.metadata.commands import CATCH_UP, AdvanceStart
from automq_broker.object_plans.metadata_views import RangeView, is_cleaned_out
from automq_broker.object_plans.retention import OFF, Limits, PendingRecords, Piece, RetentionResult, judge
from automq_broker.ports import Clock, Metadata, NotFound

log = logging.getLogger("automq.retention")

_STARTS_AT_ONCE = 1000
"""The number of start offsets advanced together. A commit is a bucket request, so one each would exceed the interval."""

_INDEX_S_MAX = 10.0
"""The timeout for reading an index. A GET may hang forever, and all other partitions wait for the check to end."""

_CHECKED_AT_ONCE = 10
"""The number of partitions checked per event loop iteration. Each costs time for its ranges and its former configs."""


_AGE_READS_MAX = 100
"""The limit for indexes read per check only to find a range's oldest records. After a restart, none of these is known."""

_FAILED_MS = 3_600_000
"""The delay before an unreadable index is read again for the age of its records."""


class _Rule(NamedTuple):
    """Limits that delete records, or that hide them until `hides_until_ms`."""

    limits: Limits
    hides_until_ms: int | None = None

    def key(self, stream_id: StreamId) -> tuple[StreamId, bool]:
        return stream_id, self.hides_until_ms is not None


class _Due(NamedTuple):
    """The records of one partition that have passed a retention limit and are to be deleted.

    They are all below `start`, and perhaps part of the next range, by its object's index.
    """

    partition: Partition
    present: Offset
    start: Offset
    rule: _Rule
    inside: "_PartialRange | None"


class _PartialRange(NamedTuple):
    """An offset range in S3 that may have partly passed retention, so its object's index must be read to find where.

    It is the first range that is not wholly expired, and comes with the pieces after it.
    """

    span: RangeView
    behind: Iterable[Piece]
    excess_bytes: int
    waiting: PendingRecords | None


class Retention:
    """Applies retention.ms and retention.bytes to each of this broker's open partitions."""

    def __init__(
        self,
        *,
        metadata: Metadata,
        open_partitions: OpenPartitions,
        uploader: Uploader,
        changes: RecentChanges,
        hidden_records: HiddenRecords,
        keep_producers: Callable[[Partition, Offset], Awaitable[None]],
        cold: ColdReader,
        config: EngineConfig,
        clock: Clock,
        rng: random.Random,
    ) -> None:
        self._metadata = metadata
        self._open_partitions = open_partitions
        self._uploader = uploader
        self._changes = changes
        self._hidden_records = hidden_records
        self._keep_producers = keep_producers
        self._cold = cold
        self._config = config
        self._clock = clock
        self._rng = rng
        self._read: dict[tuple[StreamId, bool], tuple[ObjectId, Limits, int]] = {}
        """The ranges whose index was read, most recent last, and when (ms) their oldest records expire."""
        self._age_reads: Counter[bool] = Counter()
        """Index reads in this check.

        Small uncompacted ranges are counted apart, so that thousands of them delay no others.
        """

    async def run(self) -> None:
        """Check at every interval, forever. Jitter keeps brokers from checking at the same moment."""
        while True:
            await asyncio.sleep(self._config.retention_interval_s * self._rng.uniform(0.8, 1.2))
            await self.run_once()

    async def run_once(self, is_selected: Callable[[str], bool] = lambda _: True) -> int:
        """Check every open partition of the selected topics once, and return how many start offsets advanced."""
        moved = 0
        due: list[_Due] = []
        self._age_reads.clear()
        self._read = {key: read for key, read in self._read.items() if key[0] in self._open_partitions.by_stream}
        # Busy partitions have a new index at each check, so those whose index was read least recently come first.
        turns = {stream_id: turn for turn, (stream_id, _) in enumerate(self._read)}
        partitions = sorted(self._open_partitions.by_stream.values(), key=lambda each: turns.get(each.stream_id, -1))
        slicer = TimeSlicer(_CHECKED_AT_ONCE)
        for partition in partitions:
            if is_selected(partition.topic):
                due += filter(None, (self._find_expired(partition, rule) for rule in self._rules(partition)))
            if len(due) >= _STARTS_AT_ONCE:
                moved += await self._move(due)
                due = []
            else:
                await slicer.spend()
        return moved + await self._move(due)

    def _find_expired(self, partition: Partition, rule: _Rule) -> _Due | None:
        """Return the partition's records that a rule removes, or None if there are none."""
        state, limits = self._metadata.state, rule.limits
        stream = state.stream(partition.stream_id)
        if stream is None or not stream.ranges:
            return None
        present = stream.start_offset if rule.hides_until_ms is None else hidden.visible_start(state, stream.stream_id)
        first = bisect_right(stream.ranges, present, key=lambda span: span.end)
        stored_bytes = state.streams[stream.stream_id].stored_bytes(first)
        waiting_bytes = self._uploader.waiting_bytes_of(partition.stream_id)
        waiting = (
            PendingRecords(waiting_bytes, self._uploader.newest_waiting_ms(partition.stream_id))
            if waiting_bytes
            else None
        )
        excess_bytes = stored_bytes + waiting_bytes - limits.retention_bytes
        verdict = judge(
            self._pieces(stream.ranges[each] for each in range(first, len(stream.ranges))),
            limits,
            now_ms=self._clock.deletion_ms(),
            excess_bytes=excess_bytes,
            waiting=waiting,
        )
        start = max(verdict.start or present, present)
        place = bisect_right(stream.ranges, start, key=lambda span: span.end)
        while place < len(stream.ranges) and is_cleaned_out(stream.ranges[place]):
            place += 1
        inside = None
        if place < len(stream.ranges) and self._needs_index(partition, stream.ranges[place], rule, verdict):
            behind = self._pieces(stream.ranges[each] for each in range(place + 1, len(stream.ranges)))
            inside = _PartialRange(stream.ranges[place], behind, verdict.excess_bytes, waiting)
        if start <= present and inside is None:
            return None
        return _Due(partition, present, start, rule, inside)

    def _rules(self, partition: Partition) -> list[_Rule]:
        """Return the rules that remove a partition's records. A linked log follows its source's start instead.

        SAFETY: records of internal topics never expire, whatever their configs say.
        """
        if self._open_partitions.is_on_hold(partition):
            return []
        topic = self._metadata.state.topic(partition.topic)
        if topic is None or partition.is_internal or partition.log.link:
            return []
        limits = Limits.of(partial(self._open_partitions.effective_config, partition))
        if limits.is_off:
            return []
        minimum_ms = topic_policies.min_retention_ms(self._metadata.state, topic.name)
        limits = limits.with_minimum(minimum_ms)
        if (tightening := self._changes.tightening(topic)) is None:
            return [_Rule(limits)]
        hiding = _Rule(limits, tightening.until_ms)
        if tightening.former.is_off:
            return [hiding]
        return [_Rule(tightening.former.with_minimum(minimum_ms)), hiding]

    def _needs_index(self, partition: Partition, first: RangeView, rule: _Rule, verdict: RetentionResult) -> bool:
        """Whether the first segments of a range may be expired although the rest is not, so that its index is worth
        reading.
        """
        limits = rule.limits
        if limits.retention_bytes != OFF and min(first.length, verdict.excess_bytes) >= limits.segment_bytes:
            return True
        # The metadata has only a range's newest timestamp. Its index is read once, and again when its oldest records
        # expire.
        if limits.retention_ms == OFF:
            return False
        object_id, known, due_ms = self._read.get(rule.key(first.stream_id), (None, None, 0))
        if (object_id, known) == (first.object_id, limits) and self._clock.deletion_ms() < due_ms:
            return False
        is_small = first.length <= self._config.block_size_bytes and not partition.log.settings.is_compacted
        self._age_reads[is_small] += 1
        return self._age_reads[is_small] <= _AGE_READS_MAX

    async def _move(self, due: Sequence[_Due]) -> int:
        """Advance these start offsets, in one commit unless other commands intervene, and return how many advanced."""
        return sum(await asyncio.gather(*(self._move_one(each) for each in due)))

    async def _move_one(self, due: _Due) -> bool:
        partition = due.partition
        start = due.start if due.inside is None else await self._start_inside(due.inside, due.start, due.rule)
        if start <= due.present:
            return False
        try:
            if due.rule.hides_until_ms is None:
                await self._keep_producers(partition, start)
            await self._metadata.submit(await self._confirmed_command(partition, due.rule, start))
        except (ClientFault, NotMine, Retry) as refusal:  # deleted, moved or reconfigured; see the next check
            self._read.pop(due.rule.key(partition.stream_id), None)  # it assumes that the start offset advanced
            log.debug("retention skipped", extra={"topic": partition.topic, "reason": str(refusal)})
            return False
        log.info("retention", extra={"topic": partition.topic, "partition": partition.index, "start_offset": start})
        return True

    async def _confirmed_command(self, partition: Partition, rule: _Rule, start: Offset) -> AdvanceStart:
        """Return the command that applies a rule. Raises NotMine unless the rule still applies in up-to-date metadata.

        SAFETY: a broker that was isolated or paused may have stale configs, and the controller accepts any start offset
        from any broker.
        """
        await self._metadata.submit(CATCH_UP)
        confirmed = {each.key(partition.stream_id): each for each in self._rules(partition)}
        if (now := confirmed.get(rule.key(partition.stream_id))) is None or now.limits != rule.limits:
            raise NotMine(f"the configs of {partition.topic} changed")
        if now.hides_until_ms is not None:
            return self._hidden_records.hiding(partition, start, now.hides_until_ms)
        return AdvanceStart(stream_id=partition.stream_id, start_offset=start, now_ms=self._clock.now_ms())

    async def _start_inside(self, inside: _PartialRange, start: Offset, rule: _Rule) -> Offset:
        """Return the new start offset within a range, from its object's index.

        If the index is unreadable, the range stays.
        """
        span, now_ms = inside.span, self._clock.deletion_ms()
        key, limits = rule.key(span.stream_id), rule.limits
        self._read.pop(key, None)
        self._read[key] = span.object_id, limits, now_ms + _FAILED_MS
        row = self._metadata.state.objects.get(span.object_id)
        if row is None:
            return start
        try:
            async with asyncio.timeout(_INDEX_S_MAX):
                blocks = await self._cold.entries(row, span.stream_id)
        except (NotFound, Corrupt, Refused, TimeoutError):
            return start
        pieces = [
            Piece(Offset(block.last_offset + 1), block.length, self._newest_ms(block.max_timestamp, row.object_id))
            for block in blocks
            if block.last_offset >= start
            and 0 <= block.position - span.position < span.length
            and not is_cleaned_out(block)
        ]
        gone_bytes = span.length - sum(piece.size_bytes for piece in pieces)
        verdict = judge(
            chain(pieces, inside.behind),
            limits,
            now_ms=now_ms,
            excess_bytes=inside.excess_bytes - gone_bytes,
            waiting=inside.waiting,
        )
        self._read[key] = span.object_id, limits, verdict.due_ms or 0
        return verdict.start or start

    def _pieces(self, spans: Iterable[RangeView]) -> Iterator[Piece]:
        """Yield the ranges to check.

        Emptied ranges, whose object each cleaner pass renews, expire with the records after them.
        """
        for span in filterfalse(is_cleaned_out, spans):
            yield Piece(span.end, span.length, self._newest_ms(span.max_timestamp, span.object_id))

    def _newest_ms(self, max_timestamp: int, object_id: ObjectId) -> int:
        """Return the timestamp, or the object's creation time for records without one, as Kafka uses the segment file's
        time.
        """
        if max_timestamp >= 0:
            return max_timestamp
        row = self._metadata.state.objects.get(object_id)
        return self._clock.now_ms() if row is None else row.created_ms  # replaced meanwhile
