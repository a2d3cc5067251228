"""Encodes and decodes a partition's producer state, which is stored in S3 next to its records (a checkpoint).

Each object stores one such snapshot per stream.

Layout, little endian: magic u32, version u16, producers u32, offset i64; per producer by ascending id: id i64,
epoch i16, last activity i64 (ms), batches u8, then per batch, oldest first, last sequence i32, offset delta i32,
last offset i64, max timestamp i64; at the end the CRC32C of everything before it. Fixed widths, since one pack call
per producer keeps 20 000 producers to a few tens of milliseconds; the size is 19 + 24 bytes per batch remembered.

Version 2 is written only if there are tagged fields. Its producers may have no batches, and the fields follow them:
tag u16, length u32, bytes. A reader ignores an unknown tag below 0x8000, and refuses the checkpoint for any other
unknown tag. The known tags are:
    0x8001  per producer that has or had a transaction: id i64, coordinator epoch i32, first offset of the open one i64
    0x8002  per transaction that was aborted in this range: producer id i64, its first offset i64, its marker's i64
    0x0001  the offset i64 below which the whole log is compacted by key
    0x0002  the batches of evicted producers, as `evicted_batches` encodes them

ORDER: a checkpoint is valid at the end of the range that it is committed with, and omits later batches, although
the log has grown meanwhile. Those batches may still be lost in a crash, and a checkpoint that included them would
answer their retries with offsets that do not exist.
"""

from array import array
from collections.abc import Iterable, Mapping, Sequence
from struct import Struct, error
from typing import Final, NamedTuple

from crc32c import crc32c

from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.kernel.ids import Offset
from automq_broker.log.producer import (
    FIELDS,
    LAST_OFFSET,
    NO_EPOCH,
    NO_TRANSACTION,
    WINDOW_BATCHES,
    WINDOW_FIELDS,
    Producer,
)
from automq_broker.log.transactions import Aborted

Buffer = bytes | bytearray | memoryview

MAGIC: Final = 0x53505141  # "AQPS"
VERSION: Final = 1
VERSION_WITH_FIELDS: Final = 2
FIELD: Final = Struct("<HI")
MUST_BE_KNOWN: Final = 0x8000
"""Tags from this value on mark fields that no reader may ignore, such as an open transaction."""
TRANSACTIONS: Final = 0x8001
TRANSACTION: Final = Struct("<qiq")
ABORTED: Final = 0x8002
ABORTED_ROW: Final = Struct("<qqq")
COMPACTED: Final = 0x0001
COMPACTED_TO: Final = Struct("<q")
EVICTED: Final = 0x0002
HEADER: Final = Struct("<IHIq")
CRC: Final = Struct("<I")
EMPTY_BYTES: Final = HEADER.size + CRC.size
"""The size of a checkpoint without producers."""
PRODUCER: Final = Struct("<qhqB")
WITH_BATCHES: Final = tuple(Struct("<qhqB" + "iiqq" * n) for n in range(WINDOW_BATCHES + 1))
BATCHES: Final = tuple(Struct("<" + "iiqq" * n) for n in range(WINDOW_BATCHES + 1))


class _Read(NamedTuple):
    """A partition's producer state as it was decoded from S3, with the offset at which it is valid.

    `rows` has the encoded bytes of its producers.
    """

    offset: Offset
    producers: dict[int, Producer]
    rows: Buffer
    fields: dict[int, Buffer]


def encode(
    offset: Offset, producers: Mapping[int, Producer], aborted: Sequence[Aborted] = (), evicted: bytes = b""
) -> bytes:
    """Encode a checkpoint that is valid at `offset`. Equal input gives equal bytes, whatever the mapping's order.

    Batches at or above `offset` are omitted, and so are producers that have no others. The checkpoint plus a replay
    from `offset` gives exactly the live state. If a crash lost the last of those batches, each producer still has every
    batch that it can retry, because no client has more than five batches in flight.
    """
    rows: list[bytes] = []
    transactions: list[bytes] = []
    for producer_id in sorted(producers):
        entry = producers[producer_id]
        window = _below(offset, entry)
        batches = len(window) // FIELDS
        start = entry.transaction_start if entry.transaction_start < offset else NO_TRANSACTION
        is_transactional = entry.coordinator_epoch != NO_EPOCH or start != NO_TRANSACTION
        if batches or is_transactional:
            rows.append(WITH_BATCHES[batches].pack(producer_id, entry.epoch, entry.active_ms, batches, *window))
        if is_transactional:
            transactions.append(TRANSACTION.pack(producer_id, entry.coordinator_epoch, start))
    fields = {TRANSACTIONS: b"".join(transactions), ABORTED: _rows(aborted), EVICTED: evicted}
    return _sealed(offset, len(rows), b"".join(rows), fields)


def _rows(aborted: Iterable[Aborted]) -> bytes:
    return b"".join(ABORTED_ROW.pack(*each) for each in aborted)


def _sealed(offset: int, count: int, producers: Buffer, fields: Mapping[int, Buffer]) -> bytes:
    tagged = [part for tag, data in fields.items() if data for part in (FIELD.pack(tag, len(data)), data)]
    version = VERSION_WITH_FIELDS if tagged else VERSION
    body = b"".join((HEADER.pack(MAGIC, version, count, offset), producers, *tagged))
    return body + CRC.pack(crc32c(body))


def _below(offset: Offset, entry: Producer) -> "array[int]":
    """The producer's last batches below `offset`, five at most."""
    window = entry.window
    end = len(window)
    while end and window[end - FIELDS + LAST_OFFSET] >= offset:
        end -= FIELDS
    return window[max(0, end - WINDOW_FIELDS) : end]


def decode(data: Buffer) -> tuple[Offset, dict[int, Producer]]:
    """Return the offset at which a checkpoint is valid, and its producers.

    Raises Corrupt for invalid bytes, and Refused for a checkpoint that only a newer version can read.
    """
    return decode_with_evicted(data)[:2]


def decode_with_evicted(data: Buffer) -> tuple[Offset, dict[int, Producer], Buffer]:
    """As `decode`, and the encoded batches of evicted producers."""
    read = _read(data)
    producers = {key: entry for key, entry in read.producers.items() if entry.window or entry.is_transactional}
    return read.offset, producers, read.fields.get(EVICTED, b"")


def decode_aborted(data: Buffer) -> tuple[Offset, list[Aborted]]:
    """Return the last stable offset at a range's end, and the transactions aborted in it. Raises as `decode` does."""
    stable_end, aborted, _ = decode_transactions(data)
    return stable_end, aborted


def decode_transactions(data: Buffer) -> tuple[Offset, list[Aborted], dict[int, int]]:
    """As `decode_aborted`, and where each producer's open transaction began."""
    read = _read(data)
    firsts = {key: each.transaction_start for key, each in read.producers.items() if each.is_open}
    aborted = [Aborted(*row) for row in ABORTED_ROW.iter_unpack(read.fields.get(ABORTED, b""))]
    return Offset(min(firsts.values(), default=read.offset)), aborted, firsts


def decode_compacted(data: Buffer) -> Offset:
    """The offset below which the log is compacted, as far as this checkpoint knows. Raises as `decode`."""
    field = _read(data).fields.get(COMPACTED)
    return Offset(0 if field is None else COMPACTED_TO.unpack_from(field)[0])


def rewrite_checkpoint(data: Buffer, aborted: Iterable[Aborted], compacted_to: int) -> bytes:
    """Return the checkpoint for a rewritten or merged range, with these aborted transactions and this compacted offset.

    Raises as `decode` does.
    """
    read = _read(data)
    compacted = COMPACTED_TO.pack(compacted_to) if compacted_to else b""
    fields = {**read.fields, ABORTED: _rows(aborted), COMPACTED: compacted}
    return _sealed(read.offset, len(read.producers), read.rows, fields)


def _read(data: Buffer) -> _Read:
    view = memoryview(data)
    if len(view) < EMPTY_BYTES:
        raise Corrupt(f"producer checkpoint of {len(view)} bytes is too short")
    magic, version, count, offset = HEADER.unpack_from(view)
    if magic != MAGIC:
        raise Corrupt(f"producer checkpoint begins with {magic:#010x}")
    body, end = view[: -CRC.size], len(view) - CRC.size
    if crc32c(body) != CRC.unpack_from(view, end)[0]:
        raise Corrupt(f"producer checkpoint at offset {offset} fails its CRC")
    if version > VERSION_WITH_FIELDS:
        raise Refused(
            f"producer checkpoint has format version {version}; this program reads up to {VERSION_WITH_FIELDS}"
        )
    fields: dict[int, Buffer] = {}
    try:
        producers, position = _producers(body, count, batches_min=1 if version == VERSION else 0)
        rows = body[HEADER.size : position]
        if version > VERSION:
            fields, position = _fields(body, position)
        for producer_id, coordinator_epoch, start in TRANSACTION.iter_unpack(fields.get(TRANSACTIONS, b"")):
            producers[producer_id].coordinator_epoch = coordinator_epoch
            producers[producer_id].transaction_start = start
    except (error, IndexError, KeyError) as problem:
        raise Corrupt(f"producer checkpoint at offset {offset} is malformed") from problem
    if position != end or len(producers) != count:
        raise Corrupt(f"producer checkpoint at offset {offset} does not hold exactly {count} producers")
    return _Read(Offset(offset), producers, rows, fields)


def _fields(body: memoryview, position: int) -> tuple[dict[int, Buffer], int]:
    fields: dict[int, Buffer] = {}
    while position < len(body):
        tag, length = FIELD.unpack_from(body, position)
        if tag >= MUST_BE_KNOWN and tag not in (TRANSACTIONS, ABORTED):
            raise Refused(f"producer checkpoint has a field {tag} of a newer version; this program does not know it")
        position += FIELD.size
        fields[tag] = body[position : position + length]
        position += length
    return fields, position


def _producers(body: memoryview, count: int, *, batches_min: int) -> tuple[dict[int, Producer], int]:
    producers: dict[int, Producer] = {}
    position = HEADER.size
    for _ in range(count):
        producer_id, epoch, active_ms, batches = PRODUCER.unpack_from(body, position)
        position += PRODUCER.size
        if batches < batches_min:
            raise IndexError(batches)
        entry = Producer(epoch, active_ms)
        entry.window = array("q", BATCHES[batches].unpack_from(body, position))
        producers[producer_id] = entry
        position += BATCHES[batches].size
    return producers, position
