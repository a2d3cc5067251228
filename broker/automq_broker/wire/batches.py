"""The 61-byte header of a record batch (format v2), which has all that a broker needs without parsing records.

The base offset and the leader epoch are outside the checksum, so a broker can set them without touching the rest.
Source: Kafka's DefaultRecordBatch, and "Record Batch" in the protocol guide.
"""

from collections.abc import Iterator
from struct import Struct
from struct import error as struct_error
from typing import NamedTuple

from crc32c import crc32c

from automq_broker.wire.primitives import Buffer, WireError

BATCH_HEADER_BYTES = 61
LOG_OVERHEAD_BYTES = 12
"""The size of the base offset and the length field, which `batch_length` does not count."""

MAGIC = 2
_MAGIC_AT, _CRC_AT, _MAX_TIMESTAMP_AT, _LEADER_EPOCH_AT = 16, 17, 35, 12
CHECKED_FROM = 21
"""The position from which the CRC covers the rest of the batch."""

COMPRESSION_MASK = 0x07
LOG_APPEND_TIME = 0x08
TRANSACTIONAL = 0x10
CONTROL = 0x20
DELETE_HORIZON = 0x40
"""The bits of a batch's attributes. Only log compaction sets DELETE_HORIZON (KIP-534)."""

_INT32_MAX = 0x7FFFFFFF

HEADER = Struct(">qiibIhiqqqhii")
_INT64 = Struct(">q")
_INT32 = Struct(">i")
_UINT32 = Struct(">I")
_INT16 = Struct(">h")


class BatchHeader(NamedTuple):
    """The fields of a record batch header, in wire order.

    `crc` covers everything from `attributes` to the end of the batch.
    """

    base_offset: int
    batch_length: int
    partition_leader_epoch: int
    magic: int
    crc: int
    attributes: int
    last_offset_delta: int
    base_timestamp: int
    max_timestamp: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    records_count: int

    @property
    def last_offset(self) -> int:
        """The offset of the batch's last record."""
        return self.base_offset + self.last_offset_delta

    @property
    def size_bytes(self) -> int:
        """The size of the whole batch, including this header."""
        return LOG_OVERHEAD_BYTES + self.batch_length

    @property
    def compression(self) -> int:
        """The compression codec: 0 none, 1 gzip, 2 snappy, 3 lz4, 4 zstd. The values 5 to 7 are undefined."""
        return self.attributes & COMPRESSION_MASK

    @property
    def is_log_append_time(self) -> bool:
        """Whether all records have the timestamp `max_timestamp`, which a broker has set."""
        return bool(self.attributes & LOG_APPEND_TIME)

    @property
    def is_transactional(self) -> bool:
        """Whether the batch belongs to a transaction."""
        return bool(self.attributes & TRANSACTIONAL)

    @property
    def is_control(self) -> bool:
        """Whether the batch holds a transaction marker. Only brokers write such batches."""
        return bool(self.attributes & CONTROL)

    @property
    def delete_horizon_ms(self) -> int | None:
        """The time from which the batch's tombstones or its marker may be removed; None if that is not set yet."""
        return self.base_timestamp if self.attributes & DELETE_HORIZON else None

    @property
    def last_sequence(self) -> int:
        """The sequence number of the last record, which wraps from 2147483647 to 0; -1 if the batch has no sequence."""
        if self.base_sequence < 0:
            return -1
        last = self.base_sequence + self.last_offset_delta
        return last if last <= _INT32_MAX else last - _INT32_MAX - 1


def read_batch_header(view: Buffer, position: int = 0) -> BatchHeader:
    """Read the header at `position` without validating it. Raises WireError if it is truncated."""
    try:
        return tuple.__new__(BatchHeader, HEADER.unpack_from(view, position))
    except struct_error as error:
        raise WireError(f"{len(view) - position} bytes are too few for a batch header") from error


def crc_is_valid(view: Buffer) -> bool:
    """Whether the checksum is correct. `view` must hold exactly one batch; a truncated header gives False."""
    if len(view) < BATCH_HEADER_BYTES:
        return False
    (stated,) = _UINT32.unpack_from(view, _CRC_AT)
    return bool(crc32c(memoryview(view)[CHECKED_FROM:]) == stated)


def stamp(buffer: bytearray | memoryview, base_offset: int, leader_epoch: int) -> None:
    """Write the base offset and the leader epoch in place. The checksum does not cover them."""
    _INT64.pack_into(buffer, 0, base_offset)
    _INT32.pack_into(buffer, _LEADER_EPOCH_AT, leader_epoch)


def stamp_log_append_time(buffer: bytearray | memoryview, timestamp_ms: int) -> None:
    """Set a whole batch to LogAppendTime with `timestamp_ms`, in place, and update its checksum."""
    attributes = _INT16.unpack_from(buffer, CHECKED_FROM)[0] | LOG_APPEND_TIME
    _INT16.pack_into(buffer, CHECKED_FROM, attributes)
    _INT64.pack_into(buffer, _MAX_TIMESTAMP_AT, timestamp_ms)
    stamp_crc(buffer)


def stamp_create_time(buffer: bytearray | memoryview, max_timestamp_ms: int) -> None:
    """Set a whole batch to CreateTime with the given maximum timestamp, in place, and update its checksum."""
    attributes = _INT16.unpack_from(buffer, CHECKED_FROM)[0] & ~LOG_APPEND_TIME
    _INT16.pack_into(buffer, CHECKED_FROM, attributes)
    _INT64.pack_into(buffer, _MAX_TIMESTAMP_AT, max_timestamp_ms)
    stamp_crc(buffer)


def clear_delete_horizon(buffer: bytearray | memoryview) -> None:
    """Clear the delete horizon of a whole batch, in place. Its records keep their timestamps."""
    _INT16.pack_into(buffer, CHECKED_FROM, _INT16.unpack_from(buffer, CHECKED_FROM)[0] & ~DELETE_HORIZON)
    stamp_crc(buffer)


def stamp_crc(buffer: bytearray | memoryview) -> None:
    """Write the checksum of one whole batch in place."""
    view = memoryview(buffer)
    _UINT32.pack_into(view, _CRC_AT, crc32c(view[CHECKED_FROM:]))


def empty_batch(
    base_offset: int, count: int, leader_epoch: int, timestamp_ms: int, *, base_sequence: int = -1
) -> bytes:
    """Build a batch that covers `count` offsets (1 to 2^31) and has no records, like those that Kafka's compaction leaves.

    Clients skip such a batch. Source: Kafka's DefaultRecordBatch.writeEmptyHeader.
    """
    batch = bytearray(
        HEADER.pack(
            *BatchHeader(
                base_offset=base_offset,
                batch_length=BATCH_HEADER_BYTES - LOG_OVERHEAD_BYTES,
                partition_leader_epoch=leader_epoch,
                magic=MAGIC,
                crc=0,
                attributes=0,
                last_offset_delta=count - 1,
                base_timestamp=timestamp_ms,
                max_timestamp=timestamp_ms,
                producer_id=-1,
                producer_epoch=-1,
                base_sequence=base_sequence,
                records_count=0,
            )
        )
    )
    stamp_crc(batch)
    return bytes(batch)


def iter_headers(view: Buffer) -> Iterator[tuple[int, BatchHeader]]:
    """Yield the position and header of each batch in `view`, which holds consecutive whole batches.

    Raises WireError if a batch is truncated or its length is smaller than a header.
    """
    position, end = 0, len(view)
    while position < end:
        header = read_batch_header(view, position)
        size = LOG_OVERHEAD_BYTES + header.batch_length
        if size < BATCH_HEADER_BYTES or size > end - position:
            raise WireError(f"batch of {size} bytes at {position}, {end - position} bytes left")
        yield position, header
        position += size
