"""The state that a leader keeps for one linked partition."""

from dataclasses import dataclass, field
from typing import Final

from automq_broker.concurrency.backoff import Backoff
from automq_broker.engine.partition import Partition
from automq_broker.link.rules.batches import CopyFailed, abort_marker
from automq_broker.link.rules.progress import UNKNOWN, PartitionProgress
from automq_broker.link.source import TopicPartition
from automq_broker.log.producer import EPOCH_MAX
from automq_broker.metadata.links import NOT_SEALED, UNCHECKED_MS, Link, LinkedTopic, TopicState
from automq_broker.wire.batches import BatchHeader

NO_BROKER: Final = -1
NOTHING_TO_CHECK: Final = -1

FORWARDING_LAG_S_MAX: Final = 10.0
"""A partition that lags more forwards nothing, because the batch would not come back before the producer's timeout."""

_FORWARDING_ERROR_S: Final = 300.0
"""How long a refused batch is reported. Its producer may have given up, so that no later batch clears the error."""

_CURRENT_S: Final = 1.5
"""A copy that was at the source's end this recently has no lag. It is longer than an idle fetch."""

_RATE_WINDOW_S: Final = 5.0


@dataclass(slots=True, eq=False, kw_only=True)
class Follower:
    """One linked partition that this broker leads: its link, its place at the source, and how far it is copied.

    Nothing here is stored. A new leader derives it again from the metadata, its log and the source.
    """

    partition: Partition
    key: TopicPartition
    link: Link
    row: LinkedTopic
    reached_at: float
    """When the source reported the newest end that the copy has reached (monotonic time)."""
    reached_ms: int
    """The same on the wall clock; at first the time from the metadata."""
    is_prepared: bool = False
    """Whether the producer state is loaded and `last` is known."""
    last: BatchHeader | None = None
    """The last batch with records in the copy."""
    broker: int = NO_BROKER
    """The source broker that the partition is fetched from."""
    leader_epoch: int = -1
    generation: int = 0
    """Incremented whenever the source's log may have been replaced. Responses of earlier generations are dropped."""
    expected: BatchHeader | None = None
    """The batch that the source must return before copying continues."""
    is_confirmed: bool = False
    """Whether the source has answered a fetch of this generation without contradicting the copy."""
    is_verified: bool = True
    position: int = 0
    """The next offset to fetch. It is above the log's end while a gap has not been filled."""
    has_range_error: bool = False
    """Whether the source's log may not include the offset to fetch, so that its start and end must be looked up."""
    is_source_automq: bool = False
    """Whether the source is a cluster of this broker, which can hide records and skip offsets."""
    lowest_start: int = 0
    """The offset at which the copy began, or the end of its latest gap. No undeletion reaches below it."""
    gap_end: int = 0
    """The end of the latest gap in the metadata. No offset below it is copied, and the log's start moves there."""
    check_below: int = NOTHING_TO_CHECK
    """The offset below which a compacted copy may have missed a tombstone, until `tombstone_check` has found none."""
    source_start: int = UNKNOWN
    source_end: int = UNKNOWN
    source_stable: int = UNKNOWN
    has_caught_up: bool = False
    """Whether the copy has reached an end of the source under this leader."""
    corrupt_reads: int = 0
    failure: CopyFailed | None = None
    """The reason that stops the topic, until the metadata has it."""
    frozen_attempt: int = -1
    """The attempt in which the leader has decided on the end to seal."""
    error: str = ""
    stalled_at: float | None = None
    """Since when all attempts to copy have failed."""
    forwarding_error: str = ""
    forwarding_failed_at: float = 0.0
    expires_at: float = 0.0
    """An estimate of when the source deletes the next record to copy."""
    served_at: float = 0.0
    """When the partition last had its turn in a backlog lane."""
    seal_waits_for: str = ""
    """Why the last attempt to seal has failed. Fetches that succeed do not clear it."""
    retry_at: float = 0.0
    backoff: Backoff = field(default_factory=lambda: Backoff(0.05, 2.0))
    copied_bytes: int = 0
    _goal: tuple[int, float, int] | None = None
    """A source end that the copy has not reached yet, and the two times at which it was reported."""
    _samples: list[tuple[float, int, int, int]] = field(default_factory=list)
    """Up to two earlier (time, copied bytes, position, source end), for the rates."""

    @property
    def is_frozen(self) -> bool:
        """Whether the log must not grow during the topic's attempt."""
        return self.frozen_attempt == self.row.attempt or self.is_sealed

    @property
    def is_sealed(self) -> bool:
        """Whether the metadata has this partition's cut offset."""
        return self.row.cut_offset(self.partition.index) != NOT_SEALED

    @property
    def may_copy(self) -> bool:
        """Whether batches of the source may be appended now."""
        return (
            self.row.state in (TopicState.FOLLOWING, TopicState.DRAINING)
            and self.partition.is_open
            and self.failure is None
            and not self.link.is_paused
            and not self.is_frozen
        )

    @property
    def fetch_offset(self) -> int:
        """The offset of the next fetch."""
        return self.position if self.expected is None else self.expected.last_offset

    @property
    def caught_up_ms(self) -> int:
        """The time in the metadata at which the copy had reached the source's end, or 0 if it never has."""
        times = self.row.caught_up_ms
        return times[self.partition.index] if self.partition.index < len(times) else 0

    @property
    def has_begun(self) -> bool:
        """Whether the copy has a position in the source's log. Until then it may begin at any offset."""
        return self.next_offset > 0 or self.was_caught_up

    @property
    def was_caught_up(self) -> bool:
        """Whether the copy has reached an end of the source under any leader."""
        return self.has_caught_up or self.caught_up_ms > UNCHECKED_MS

    @property
    def next_offset(self) -> int:
        """The offset at which the copy continues after routing."""
        return max(self.partition.log.end_offset, self.gap_end)

    @property
    def wanted_start(self) -> int:
        """The start offset that the copy should have."""
        return max(self.lowest_start, self.source_start)

    @property
    def has_records_before_gap(self) -> bool:
        """Whether the log still has offsets that the source deleted together with a gap."""
        log = self.partition.log
        return log.start_offset < min(self.gap_end, log.high_watermark)

    @property
    def is_unchecked(self) -> bool:
        """Whether the copy may have missed a tombstone."""
        return self.check_below != NOTHING_TO_CHECK

    @property
    def must_store_unchecked(self) -> bool:
        """Whether the metadata has yet to learn of `is_unchecked`. Until then the copy must not go on."""
        return self.is_unchecked and self.caught_up_ms != UNCHECKED_MS

    def skip_to(self, gap_end: int) -> None:
        """Take note of a gap that the metadata has."""
        self.gap_end = max(self.gap_end, gap_end)
        self.lowest_start = max(self.lowest_start, gap_end)

    def stall(self, error: str, now: float) -> None:
        """Record a failed attempt to copy."""
        self.error = error
        if self.stalled_at is None:
            self.stalled_at = now

    def clear_stall(self) -> None:
        """Record that the copy has made progress."""
        self.error, self.stalled_at = "", None

    def abort_marker(self, producer_id: int, now_ms: int, *, fences: bool) -> tuple[BatchHeader, bytearray]:
        """Return the marker that aborts a producer's open transaction at the log's end, with `fences` at a new epoch."""
        log = self.partition.log
        producer = log.producers.find(producer_id)
        assert producer is not None  # a producer with an open transaction is never evicted
        return abort_marker(
            log.end_offset,
            producer_id=producer_id,
            producer_epoch=min(producer.epoch + fences, EPOCH_MAX),
            coordinator_epoch=producer.coordinator_epoch,
            leader_epoch=log.leader_epoch,
            now_ms=now_ms,
        )

    def open_transactions(self) -> dict[int, int]:
        """Return the first offset of each open transaction, by producer id."""
        producers = self.partition.log.producers
        if not producers.transactions.open_count:
            return {}
        return {key: each.transaction_start for key, each in producers.entries() if each.is_open}

    def observe(self, high_watermark: int, now: float, now_ms: int) -> None:
        """Record the source's end after the batches of a response were appended."""
        self.source_end = high_watermark
        if self.position >= high_watermark:
            self.reached_at, self.reached_ms, self._goal, self.has_caught_up = now, now_ms, None, True
        elif self._goal is None or self.position >= self._goal[0]:
            if self._goal is not None:
                _, self.reached_at, self.reached_ms = self._goal
                self.has_caught_up = True
            self._goal = high_watermark, now, now_ms
        if not self._samples or now - self._samples[-1][0] >= _RATE_WINDOW_S:
            self._samples = [*self._samples[-1:], (now, self.copied_bytes, self.position, high_watermark)]

    def source_offsets_per_s(self, now: float) -> float:
        """Return the recent rate at which the source's log grows."""
        since, _, _, earlier_end = self._samples[0] if self._samples else (now, 0, 0, 0)
        return (self.source_end - earlier_end) / (now - since) if now > since else 0.0

    def lag_s(self, now: float) -> float:
        """Return the age of the newest source end that the copy has reached."""
        age_s = now - self.reached_at
        return 0.0 if self.has_caught_up and self._goal is None and age_s < _CURRENT_S else age_s

    def progress(self, now: float) -> PartitionProgress:
        """Return the report for this partition."""
        since, earlier_bytes, earlier_position, _ = self._samples[0] if self._samples else (now, 0, 0, 0)
        per_s = 1 / (now - since) if now > since else 0.0
        log = self.partition.log
        return PartitionProgress(
            link=self.link.name,
            topic=self.key.topic,
            partition=self.key.partition,
            copied_end=log.high_watermark,
            source_start=self.source_start,
            source_end=self.source_end,
            lag_seconds=self.lag_s(now),
            copied_bytes=self.copied_bytes,
            bytes_per_second=(self.copied_bytes - earlier_bytes) * per_s,
            offsets_per_second=max(0, self.position - earlier_position) * per_s,
            open_transactions=log.producers.transactions.open_count,
            is_verified=self.is_verified,
            error=self.error or self.seal_waits_for,
            stalled_seconds=now - self.stalled_at if self.stalled_at is not None and self.may_copy else 0.0,
            forwarding_error=self.forwarding_error if now - self.forwarding_failed_at < _FORWARDING_ERROR_S else "",
            is_unchecked=self.is_unchecked,
        )
