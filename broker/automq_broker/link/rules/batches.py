"""Checks the record batches that a link fetches from its source, compares them with the copy, and fills offset gaps.

A log here has no gaps, so each gap of the source becomes empty batches, as after log compaction. The source's own empty
batches count as gaps.
"""

from collections.abc import Iterator
from struct import Struct
from typing import Final

from crc32c import crc32c

from automq_broker.kernel.errors import AutomqError
from automq_broker.metadata.links import Reason
from automq_broker.wire.batches import (
    BATCH_HEADER_BYTES,
    CHECKED_FROM,
    DELETE_HORIZON,
    LOG_OVERHEAD_BYTES,
    MAGIC,
    BatchHeader,
    empty_batch,
    read_batch_header,
    stamp,
)
from automq_broker.wire.markers import Marker, encode_marker
from automq_broker.wire.records import NO_TIMESTAMP

FILLER_OFFSETS_MAX: Final = (1 << 31) - 1
"""The most offsets in one empty batch. The WAL stores a batch's span as an int32."""

GAP_MAX: Final = 1 << 48
"""The largest gap that is filled, which takes 131 072 empty batches."""

_SKIPPED_SEQUENCE: Final = 0
"""The base sequence that marks a filler of skipped offsets. Readers ignore that field in a batch without a producer."""

_START: Final = Struct(">qi4xb")
"""The offset, length and magic byte, which have the same position in all message formats."""


class CopyFailed(AutomqError):
    """Raised when a partition cannot be copied further. The message is a sentence for users."""

    def __init__(self, reason: Reason, message: str) -> None:
        super().__init__(message)
        self.reason = reason


def old_format_advice(*, is_compacted: bool) -> str:
    """Return what a user can do about a message of format v0 or v1."""
    if is_compacted:
        return "a compacted topic is only copied whole, so exclude it and move it with MirrorMaker 2"
    return "raise the topic's message.format.version at the source if it is below 0.11, then begin later with --from"


def whole_batches(records: memoryview, *, is_compacted: bool) -> Iterator[tuple[BatchHeader, memoryview]]:
    """Yield the batches of a fetch response, except a last one that is cut off.

    Raises CopyFailed for a message of format v0 or v1, and for a batch with a wrong size or checksum.
    """
    position, end = 0, len(records)
    while position + _START.size <= end:
        offset, length, magic = _START.unpack_from(records, position)
        size = LOG_OVERHEAD_BYTES + length
        if 0 <= magic < MAGIC:
            raise CopyFailed(
                Reason.OLD_FORMAT,
                f"the source has a message of format v{magic} at offset {offset}, and only format v2 can be copied: "
                + old_format_advice(is_compacted=is_compacted),
            )
        if magic != MAGIC or size < BATCH_HEADER_BYTES:
            raise _corrupt(offset, f"has the magic byte {magic} and {size} bytes")
        if position + size > end:
            return
        header, batch = read_batch_header(records, position), records[position : position + size]
        if header.crc != crc32c(batch[CHECKED_FROM:]):
            raise _corrupt(offset, "has a wrong checksum")
        span = header.last_offset_delta + 1
        if offset < 0 or not 0 <= header.records_count <= span or (header.records_count and span > FILLER_OFFSETS_MAX):
            raise _corrupt(offset, f"has {header.records_count} records at {span} offsets")
        yield header, batch
        position += size


def fillers(start: int, end: int, *, is_skipped: bool = False) -> Iterator[tuple[BatchHeader, bytes]]:
    """Yield the empty batches that cover the offsets [start, end). Raises CopyFailed for a gap above GAP_MAX.

    With `is_skipped`, the source may have records there that the copy lacks. See `is_skipped_filler`.
    """
    if end - start > GAP_MAX:
        raise _corrupt(end, f"follows a gap of more than {GAP_MAX} offsets")
    base_sequence = _SKIPPED_SEQUENCE if is_skipped else -1
    for base_offset in range(start, end, FILLER_OFFSETS_MAX):
        count = min(FILLER_OFFSETS_MAX, end - base_offset)
        batch = empty_batch(base_offset, count, -1, NO_TIMESTAMP, base_sequence=base_sequence)
        yield read_batch_header(batch), batch


def is_skipped_filler(header: BatchHeader) -> bool:
    """Whether a batch stands for offsets that were never copied, rather than for offsets that are empty at the source."""
    return not header.records_count and header.producer_id == -1 and header.base_sequence == _SKIPPED_SEQUENCE


def abort_marker(
    offset: int, *, producer_id: int, producer_epoch: int, coordinator_epoch: int, leader_epoch: int, now_ms: int
) -> tuple[BatchHeader, bytearray]:
    """Return a marker with which the link itself aborts a transaction of the source."""
    marker = Marker(max(coordinator_epoch, 0), is_commit=False)
    batch = bytearray(encode_marker(marker, producer_id=producer_id, producer_epoch=producer_epoch, now_ms=now_ms))
    stamp(batch, offset, leader_epoch)
    return read_batch_header(batch), batch


def confirms(copied: BatchHeader, found: BatchHeader, *, is_compacted: bool) -> bool:
    """Compare the last copied batch with the first batch that the source returns for its last offset.

    Returns False if the source's log cleaner has removed the batch, so that nothing can be compared. Raises CopyFailed if
    the logs differ.
    """
    if is_compacted and (not found.records_count or found.base_offset > copied.last_offset):
        return False
    may_differ = is_compacted and (_is_cleaned(copied) or _is_cleaned(found))
    if _identity(found) != _identity(copied) or (found.crc != copied.crc and not may_differ):
        raise CopyFailed(
            Reason.DIVERGED,
            f"the source has other records at offset {copied.last_offset} than the copy. It may have had an unclean "
            "leader election, or have been restored from a backup",
        )
    return True


def _identity(header: BatchHeader) -> tuple[int, ...]:
    """Return the fields that log compaction never changes."""
    return header.base_offset, header.last_offset, header.producer_id, header.producer_epoch, header.base_sequence


def _is_cleaned(header: BatchHeader) -> bool:
    return header.records_count <= header.last_offset_delta or bool(header.attributes & DELETE_HORIZON)


def _corrupt(offset: int, problem: str) -> CopyFailed:
    return CopyFailed(Reason.CORRUPT_BATCH, f"the source's batch at offset {offset} {problem}")
