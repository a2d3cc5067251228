"""Decides when a partition needs log compaction, and up to which offset, from Kafka's rules and S3 request costs.

Kafka does not compact the active segment, so a consumer that falls behind usually still gets every value. There are no
segments here. Instead, new records wait until they would have closed one: until they reach `segment.bytes`, or the first
is `segment.ms` old. For erasure, the cleaner can force a pass that these rules would never start.

Source: LogCleanerManager (Kafka).
"""

from bisect import bisect_right
from collections.abc import Mapping
from dataclasses import dataclass, replace
from itertools import takewhile
from typing import Final, NamedTuple

from automq_broker.kernel.ids import ObjectId, Offset
from automq_broker.object_plans.ages import has_aged
from automq_broker.object_plans.compaction_plan import length_of
from automq_broker.object_plans.metadata_views import ObjectView, RangeView, StreamView
from automq_broker.objects.object_types import ObjectKind

MIB: Final = 1 << 20

_SHORT_SEGMENT_MS: Final = 3_600_000
"""A topic with a shorter `segment.ms` wants prompt passes, so they are not postponed."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CleaningConfig:
    """The log cleaner's broker-wide limits and intervals."""

    is_enabled: bool = True
    interval_s: float = 15.0
    """The interval between checks for partitions that are due (log.cleaner.backoff.ms)."""
    map_bytes_max: int = 128 * MIB
    """Memory for the key map, at 16 bytes per key. More keys take more passes (log.cleaner.dedupe.buffer.size)."""
    bytes_per_s: float = float("inf")
    """The maximum read rate (log.cleaner.io.max.bytes.per.second)."""
    piece_bytes: int = 8 * MIB
    """The size of a chunk that is read, filtered and held in memory at once."""
    head_ms: int = 60_000
    """Younger objects are not cleaned, so a consumer that keeps up sees every record."""
    worth_bytes: int = 1 << 62
    """Dirty records of this size are due even if `segment.bytes` is larger. Internal topics set it."""
    split_rest_s_max: float = 900.0
    """After a split that rewrote many bytes of streams that were not due, the next split collects streams for up to this
    long.
    """
    object_age_ms_max: int | None = None
    """An object older than this is rewritten even if nothing in it changed."""

    def is_too_old(self, row: ObjectView, now_ms: int) -> bool:
        """Whether the object is older than `object_age_ms_max`."""
        age_ms = self.object_age_ms_max
        return age_ms is not None and has_aged(row.created_ms, now_ms=now_ms, age_ms=age_ms)


@dataclass(frozen=True, slots=True, kw_only=True)
class InternalCleaningConfig:
    """The thresholds for compacting the coordinators' internal topics."""

    dirty_bytes_max: int = 64 * MIB
    """A partition with this many dirty bytes does not wait for the next round (automq.group.snapshot.bytes)."""
    interval_s: float = 600.0
    """The interval between rounds (automq.group.snapshot.interval.ms)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CleaningPolicy:
    """A topic's log compaction configs, under their Kafka names."""

    min_cleanable_dirty_ratio: float
    min_compaction_lag_ms: int
    max_compaction_lag_ms: int
    delete_retention_ms: int
    segment_ms: int
    segment_bytes: int
    is_deferred: bool = False
    """Whether the topic has recently become compacted, so that only the maximum lag starts a pass."""


class ForcedPass(NamedTuple):
    """A demand to compact a partition up to `end`, whatever its dirty ratio, so that superseded records are erased."""

    end: Offset
    has_tombstones: bool
    """Whether the compacted part may have expired tombstones, which need a pass even without dirty records."""
    is_urgent: bool = False
    """Whether the pass must not wait for new objects to age."""


class CleanableRange(NamedTuple):
    """The offsets [start, end) of a partition that the log cleaner can compact, their size, and whether that is due."""

    start: Offset
    end: Offset
    dirty_bytes: int = 0
    total_bytes: int = 0
    """Dirty and already compacted bytes together."""
    records: int = 0
    """The number of dirty records, which is an upper bound for the number of keys."""
    since_ms: int | None = None
    """The latest time at which the first dirty record may have been uploaded, or its timestamp if that was read."""
    policy: CleaningPolicy | None = None
    is_due: bool = False
    slack_ms: int = 0
    """How long the pass may be postponed: not beyond the maximum lag, and not at all with a short `segment.ms`."""
    is_nearly_due: bool = False
    """Whether a pass would be due if the newest objects were old enough."""
    is_age_put_off: bool = False
    """Whether the first dirty record's timestamp has yet to be read, because the check ran out of time or the bucket was
    slow.
    """

    @property
    def ratio(self) -> float:
        """The dirty ratio, by bytes."""
        return self.dirty_bytes / self.total_bytes if self.total_bytes else 0.0


NOTHING_CLEANABLE: Final = CleanableRange(Offset(0), Offset(0))


def judge(
    stream: StreamView,
    objects: Mapping[ObjectId, ObjectView],
    *,
    stored_bytes: int,
    compacted_to: Offset,
    stable_end: int,
    since_ms: int | None,
    now_ms: int,
    policy: CleaningPolicy,
    config: CleaningConfig,
    forced: ForcedPass | None = None,
    doubt_ms: int = 0,
) -> CleanableRange:
    """Return the dirty range of a stream that is compacted below `compacted_to`, and whether a pass is due.

    `stored_bytes` is the size of all its ranges. `since_ms` comes from the previous check, because merges make objects
    younger. `now_ms` may be ahead by `doubt_ms`, which matters only for the minimum lag.
    """
    if policy.is_deferred:
        config = replace(config, object_age_ms_max=None)
        forced = None
    first = bisect_right(stream.ranges, compacted_to, key=lambda span: span.end)
    dirty = [stream.ranges[index] for index in range(first, len(stream.ranges))]

    def has_old_object(end: int) -> bool:
        rows = (objects[span.object_id] for span in stream.ranges if span.end <= end)
        return config.object_age_ms_max is not None and any(config.is_too_old(row, now_ms) for row in rows)

    has_tombstones = forced is not None and forced.has_tombstones
    if not dirty:
        return (
            CleanableRange(compacted_to, compacted_to, policy=policy, is_due=True)
            if has_tombstones or has_old_object(compacted_to)
            else NOTHING_CLEANABLE
        )
    head_ms = 0 if forced and forced.is_urgent else min(config.head_ms, policy.segment_ms, policy.max_compaction_lag_ms)

    def is_cleanable(span: RangeView, min_age_ms: int = head_ms) -> bool:
        row = objects[span.object_id]
        is_old_enough = has_aged(row.created_ms, now_ms=now_ms, age_ms=min_age_ms)
        return span.end <= stable_end and _is_past_min_lag(span, row, now_ms - doubt_ms, policy) and is_old_enough

    cleanable = list(takewhile(is_cleanable, dirty))
    since_ms = min(objects[dirty[0].object_id].created_ms, since_ms or now_ms, now_ms)
    dirty_range = CleanableRange(
        start=compacted_to,
        end=cleanable[-1].end if cleanable else compacted_to,
        dirty_bytes=length_of(cleanable),
        total_bytes=stored_bytes - length_of(dirty[len(cleanable) :]),
        records=sum(span.records for span in cleanable),
        since_ms=since_ms,
        policy=policy,
    )
    # Adjacent records have similar ages, so the records before the dirty range bound the age of its first record.
    before_ms = stream.ranges[max(first - 1, 0)].max_timestamp
    left_ms = (before_ms if 0 <= before_ms < since_ms else since_ms) + policy.max_compaction_lag_ms - now_ms

    def is_due_with(more_bytes: int) -> bool:
        is_worth_it = _is_worth_a_pass(dirty_range, more_bytes, now_ms - since_ms, policy, config)
        return left_ms < 0 or (is_worth_it and not policy.is_deferred)

    is_due = bool(cleanable) and is_due_with(0)
    too_young = list(takewhile(lambda span: is_cleanable(span, 0), dirty[len(cleanable) :]))
    # A forced pass waits for the objects that only need to age, because a second pass would rewrite the log again.
    if forced is not None and (cleanable or has_tombstones) and (dirty_range.end >= forced.end or not too_young):
        return dirty_range._replace(is_due=True)
    return dirty_range._replace(
        is_due=is_due or has_old_object(dirty_range.end),
        is_nearly_due=not is_due and bool(too_young) and is_due_with(length_of(too_young)),
        slack_ms=0 if policy.segment_ms < _SHORT_SEGMENT_MS else max(left_ms, 0),
    )


def _is_past_min_lag(span: RangeView, row: ObjectView, now_ms: int, policy: CleaningPolicy) -> bool:
    newest_ms = row.created_ms if span.max_timestamp < 0 and span.records else span.max_timestamp
    return not policy.min_compaction_lag_ms or newest_ms <= now_ms - policy.min_compaction_lag_ms


def end_past_min_lag(
    stream: StreamView,
    objects: Mapping[ObjectId, ObjectView],
    compacted_to: Offset,
    now_ms: int,
    policy: CleaningPolicy,
) -> Offset:
    """Return the offset up to which `min.compaction.lag.ms` allows a pass."""
    dirty = (span for span in stream.ranges if span.end > compacted_to)
    allowed = takewhile(lambda span: _is_past_min_lag(span, objects[span.object_id], now_ms, policy), dirty)
    return max((span.end for span in allowed), default=compacted_to)


def _is_worth_a_pass(
    dirt: CleanableRange, more_bytes: int, age_ms: int, policy: CleaningPolicy, config: CleaningConfig
) -> bool:
    """Whether the dirty range, plus `more_bytes`, is large or old enough and exceeds the minimum dirty ratio."""
    more = dirt._replace(dirty_bytes=dirt.dirty_bytes + more_bytes, total_bytes=dirt.total_bytes + more_bytes)
    is_large = more.dirty_bytes >= min(policy.segment_bytes, config.worth_bytes)
    is_aged = age_ms >= policy.segment_ms
    return (is_large or is_aged) and more.ratio > policy.min_cleanable_dirty_ratio


def shared_objects(stream: StreamView, objects: Mapping[ObjectId, ObjectView], end: int) -> list[ObjectId]:
    """Return the objects that hold records below `end` together with other ranges.

    A pass can only replace whole objects.
    """
    seen: set[ObjectId] = set()
    shared: dict[ObjectId, None] = {}
    for span in stream.ranges:
        row = objects.get(span.object_id)
        if span.start >= end and span.object_id not in seen:
            continue
        if span.object_id in seen or row is None or row.kind != ObjectKind.STREAM:
            shared[span.object_id] = None
        seen.add(span.object_id)
    return list(shared)
