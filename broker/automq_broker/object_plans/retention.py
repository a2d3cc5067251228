"""Computes which of a partition's records have passed `retention.ms` or `retention.bytes`.

It applies Kafka's rules to the segments that Kafka would have.

There are no segment files here. Adjacent ranges are grouped until they reach a segment's size or time span, and each
group expires as a whole, oldest first. So new records can keep older records of the same group alive. Retention only
proposes a new start offset. A metadata commit applies it, and the objects are deleted after the grace period.

Source: UnifiedLog.deleteRetentionMsBreachedSegments, deleteRetentionSizeBreachedSegments, LogSegment.shouldRoll.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from typing import Final, NamedTuple, Self

from automq_broker.kernel.ids import Offset

OFF: Final = -1


class Piece(NamedTuple):
    """The end offset, size and newest timestamp of consecutive records that retention deletes as a whole.

    It is a metadata range, a block of its object, or a segment made of these.
    """

    end: Offset
    size_bytes: int
    newest_ms: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """A topic's retention configs, under their Kafka names. -1 disables a retention limit."""

    retention_ms: int
    retention_bytes: int
    segment_ms: int
    segment_bytes: int
    minimum_ms: int = 0
    """The minimum retention of the topic's policies. Younger records stay, whichever limit they exceed."""

    @classmethod
    def of(cls, config: Callable[[str], str]) -> Self:
        """Read the limits from a topic's effective configs. A cleanup policy without `delete` turns them off."""
        deletes = "delete" in config("cleanup.policy").split(",")
        return cls(
            retention_ms=int(config("retention.ms")) if deletes else OFF,
            # SAFETY: any negative size means no limit, as in Kafka. Used as a limit, it would expire every record.
            retention_bytes=max(int(config("retention.bytes")), OFF) if deletes else OFF,
            segment_ms=int(config("segment.ms")),
            segment_bytes=int(config("segment.bytes")),
        )

    @property
    def is_off(self) -> bool:
        """Whether nothing expires."""
        return self.retention_ms == self.retention_bytes == OFF

    def with_minimum(self, minimum_ms: int) -> Self:
        """Return these limits under a minimum retention. 0 means none."""
        if not minimum_ms:
            return self
        retention_ms = OFF if self.retention_ms == OFF else max(self.retention_ms, minimum_ms)
        return replace(self, retention_ms=retention_ms, minimum_ms=minimum_ms)

    def loosened(self, other: Self) -> Self:
        """Return limits that keep whatever these or the other limits keep."""
        ages, sizes = (self.retention_ms, other.retention_ms), (self.retention_bytes, other.retention_bytes)
        return replace(
            self, retention_ms=OFF if OFF in ages else max(ages), retention_bytes=OFF if OFF in sizes else max(sizes)
        )


class PendingRecords(NamedTuple):
    """The size and newest timestamp of a partition's records that are not in S3 yet, for retention checks."""

    size_bytes: int
    newest_ms: int


class RetentionResult(NamedTuple):
    """The result of a retention check: what may be deleted from a partition, and when to check again."""

    start: Offset | None
    """The new start offset, or None if nothing may be deleted."""

    excess_bytes: int
    """The bytes by which the remaining records exceed retention.bytes."""

    due_ms: int | None
    """The earliest time at which another segment can expire; None if age does not matter."""


def judge(
    pieces: Iterable[Piece],
    limits: Limits,
    *,
    now_ms: int,
    excess_bytes: int = 0,
    waiting: PendingRecords | None = None,
) -> RetentionResult:
    """Apply retention to a stream's live records, which are `pieces` in offset order. Consumes no more pieces than needed.

    `excess_bytes` is the stream's size above retention.bytes, including the `waiting` records. Those are never deleted,
    but count towards the last segment while they fit into it. They also age, because a full disk can accept them only
    after that segment is deleted.
    """
    excess = excess_bytes if limits.retention_bytes != OFF else -1
    start: Offset | None = None
    segment: Piece | None = None
    first_ms = 0
    for piece in pieces:
        joined = None if segment is None else _joined(segment, piece, first_ms, limits)
        if joined is None:
            if segment is not None:
                start, excess = segment.end, excess - segment.size_bytes
            joined, first_ms = piece, piece.newest_ms
        segment = joined
        # The segment can only become larger and younger.
        if not _is_expired(segment, limits, now_ms, excess):
            return _stays(segment, start, excess, limits)
    if segment is None:
        return RetentionResult(None, excess, None)
    if waiting and segment.size_bytes + waiting.size_bytes <= limits.segment_bytes:
        written = Piece(segment.end, segment.size_bytes + waiting.size_bytes, max(segment.newest_ms, waiting.newest_ms))
        if not _is_expired(written, limits, now_ms, excess):
            return _stays(segment, start, excess, limits)
    return RetentionResult(segment.end, excess - segment.size_bytes, None)


def _joined(segment: Piece, piece: Piece, first_ms: int, limits: Limits) -> Piece | None:
    """Return the segment with the piece appended, or None if Kafka would have rolled a new segment."""
    size = segment.size_bytes + piece.size_bytes
    if size > limits.segment_bytes or piece.newest_ms - first_ms > limits.segment_ms:
        return None
    return Piece(piece.end, size, max(segment.newest_ms, piece.newest_ms))


def _is_expired(segment: Piece, limits: Limits, now_ms: int, excess_bytes: int) -> bool:
    """Whether a segment is too old, or lies beyond the size limit. A future timestamp does not age, as in Kafka."""
    age_ms = now_ms - segment.newest_ms
    if limits.minimum_ms and age_ms <= limits.minimum_ms:
        return False
    is_old = limits.retention_ms != OFF and age_ms > limits.retention_ms
    return is_old or segment.size_bytes <= excess_bytes


def _stays(segment: Piece, start: Offset | None, excess: int, limits: Limits) -> RetentionResult:
    return RetentionResult(
        start, excess, None if limits.retention_ms == OFF else segment.newest_ms + limits.retention_ms + 1
    )
