"""Scans the keys of a batch's records and rebuilds the batch without some records, for log compaction.

Values and headers are skipped, and retained records are copied byte for byte. Source: Kafka's DefaultRecord and
MemoryRecords.filterTo; KIP-534.
"""

from collections.abc import Sequence
from typing import Final, NamedTuple

from automq_broker.kernel.errors import ClientFault
from automq_broker.wire import batches, compression
from automq_broker.wire.batches import BATCH_HEADER_BYTES, LOG_OVERHEAD_BYTES, BatchHeader, stamp_crc
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.primitives import write_uvarint

_NULL = 1
"""The length -1 (null) as a zigzag varint."""
_SHIFT_MAX = 63

COPIED: Final = (("copied", b""),)
"""The headers that mark a record as a copy that a coordinator has rewritten.

A copy counts as being as old as its original, so an open transaction overrides it.
"""
COPIED_END: Final = b"\x02\x0ccopied\x00"
"""The last bytes of a record with the COPIED headers."""


class KeyedRecord(NamedTuple):
    """A record's key and deltas, and its byte range in the decompressed batch, for log compaction.

    COST: it is a NamedTuple, because one is created for every record.
    """

    key: bytes | None
    offset_delta: int
    timestamp_delta: int
    has_value: bool
    start: int
    end: int


def scan(header: BatchHeader, body: bytes) -> list[KeyedRecord]:
    """Return all records of a decompressed batch, in order. Raises ClientFault INVALID_RECORD if they are malformed.

    COST: about a microsecond per record, which is most of compaction's time. Most varints have one byte, and those are
    read inline.
    """
    found: list[KeyedRecord] = []
    make = tuple.__new__
    position, previous, highest = 0, -1, header.last_offset_delta << 1
    try:
        for _ in range(header.records_count):
            start = position
            size = body[position]
            position += 1
            if size > 0x7F:
                size, position = _read_on(body, size, position)
            end = position + (size >> 1)
            time = body[position + 1]
            position += 2
            if time > 0x7F:
                time, position = _read_on(body, time, position)
            delta = body[position]
            position += 1
            if delta > 0x7F:
                delta, position = _read_on(body, delta, position)
            length = body[position]
            position += 1
            if length > 0x7F:
                length, position = _read_on(body, length, position)
            key = None
            if not length & 1:
                key = body[position : position + (length >> 1)]
                position += length >> 1
            if (size | delta) & 1 or not position < end <= len(body):
                raise _broken(f"a record of {size >> 1} bytes at {start}")
            if not previous < delta <= highest:  # otherwise the latest value of a key would be ambiguous
                raise _broken(f"offset delta {delta >> 1} is out of order")
            previous = delta
            made = (key, delta >> 1, (time >> 1) ^ -(time & 1), body[position] != _NULL, start, end)
            found.append(make(KeyedRecord, made))
            position = end
    except IndexError:
        raise _broken("a record is cut short") from None
    if position != len(body):
        raise _broken(f"{len(body) - position} bytes after the last record")
    return found


def filter_batch(
    header: BatchHeader, body: bytes, kept: Sequence[KeyedRecord], horizon_ms: int | None = None
) -> bytearray:
    """Rebuild a batch with only the `kept` records. Offsets, timestamps and codec are unchanged, and the checksum is valid.

    `horizon_ms` sets the delete horizon, from which the batch's tombstones may be removed.
    """
    if horizon_ms is None:
        view = memoryview(body)
        payload: bytes | bytearray = b"".join([view[start:end] for _, _, _, _, start, end in kept])
    else:
        payload = bytearray()
        for record in kept:
            _write_shifted(payload, body, record, header.base_timestamp - horizon_ms)
    newest = header.max_timestamp
    if not header.is_log_append_time:
        newest = _int64(header.base_timestamp + max(record.timestamp_delta for record in kept))
    if header.compression:
        payload = compression.compress(header.compression, payload)
    changed = header._replace(
        batch_length=BATCH_HEADER_BYTES - LOG_OVERHEAD_BYTES + len(payload),
        attributes=header.attributes | (0 if horizon_ms is None else batches.DELETE_HORIZON),
        base_timestamp=header.base_timestamp if horizon_ms is None else horizon_ms,
        max_timestamp=newest,
        records_count=len(kept),
    )
    batch = bytearray(batches.HEADER.pack(*changed))
    batch += payload
    stamp_crc(batch)
    return batch


def _write_shifted(out: bytearray, body: bytes, record: KeyedRecord, shift: int) -> None:
    """Write a record with `shift` added to its timestamp delta, for a batch whose base timestamp has moved by -`shift`."""
    position = _behind_varint(body, record.start)
    inner = bytearray(body[position : position + 1])  # the record's attributes
    position = _behind_varint(body, position + 1)
    time = _int64(record.timestamp_delta + shift)
    write_uvarint(inner, time << 1 if time >= 0 else ~(time << 1))
    inner += body[position : record.end]
    write_uvarint(out, len(inner) << 1)
    out += inner


def _int64(value: int) -> int:
    """Wrap a value to int64, because clients add timestamps and deltas with overflow."""
    return (value + (1 << 63)) % (1 << 64) - (1 << 63)


def _behind_varint(body: bytes, position: int) -> int:
    while body[position] > 0x7F:
        position += 1
    return position + 1


def _read_on(body: bytes, byte: int, position: int) -> tuple[int, int]:
    """Read the rest of a multi-byte varint whose first byte is `byte`. Returns (raw value, next position)."""
    second = body[position]
    if second <= 0x7F:  # COST: most sizes and deltas have two bytes
        return byte & 0x7F | second << 7, position + 1
    value, shift = byte & 0x7F, 7
    while byte > 0x7F:
        if shift > _SHIFT_MAX:
            raise _broken("a varint longer than ten bytes")
        byte = body[position]
        position += 1
        value |= (byte & 0x7F) << shift
        shift += 7
    return value, position


def _broken(reason: str) -> ClientFault:
    return ClientFault(ErrorCode.INVALID_RECORD, reason)
