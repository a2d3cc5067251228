"""Encodes and decodes the records and record batches of the cluster metadata log.

A table of layouts defines the encoding.

A batch holds the records of one commit. Its format (version 1, integers little-endian):

    batch  = u64 sequence, u8 packing (0 none, 1 zlib), u32 length, u32 CRC-32 of all else, packed bytes
    packed = repeated: u8 record kind, the layout's numbers, then strings, lists and arrays in field order

An unknown kind was written by a newer release. It is refused by name, never skipped.
"""

import sys
import zlib
from array import array
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import chain
from struct import Struct
from struct import error as StructError
from typing import Any, Final
from uuid import UUID

from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.metadata.records import (
    BlockLeased,
    BlockRetired,
    ClusterStopping,
    ConfigsChanged,
    CopiedStreamOpened,
    NodeForgotten,
    NodeRegistered,
    NodeStatusChanged,
    NodeTakenOver,
    ObjectAdded,
    ObjectReplacing,
    ObjectsForgotten,
    ObjectsUnpinned,
    PartitionsAdded,
    ProducerIdsLeased,
    Record,
    StartAdvanced,
    StreamClosed,
    StreamOpened,
    StreamsAssigned,
    TopicAdded,
    TopicRemoved,
    TopicRestored,
    TopicTrashed,
    VolumeGivenUp,
    WalConfirmed,
)

_BATCH = Struct("<QBII")
_U32 = Struct("<I")
_PACK_FROM_BYTES: Final = 256
"""The minimum size for compression. Smaller batches would hardly shrink."""
BATCH_BYTES_MAX: Final = 1 << 30
"""The maximum decompressed size of a commit. A larger size means corruption."""

_NUMBERS: Final = "q?d"
"""Field types that go into a record's struct; the others follow it."""

_LAYOUTS: Final[tuple[tuple[int, type, str], ...]] = (
    (1, NodeRegistered, "node_id:q broker_epoch:q wal_epoch_found:q loses_wal:? incarnation:u volume_uuid:u "
                        "volume_handle:s rack:s endpoints:l"),
    (2, WalConfirmed, "node_id:q"),
    (3, NodeStatusChanged, "node_id:q status:q is_clean:?"),
    (4, NodeTakenOver, "node_id:q broker_epoch:q takeover:u"),
    (5, TopicAdded, "first_stream_id:q created_ms:q is_internal:? topic_id:u name:s owners:a"),
    (6, PartitionsAdded, "first_stream_id:q topic_id:u owners:a"),
    (7, TopicRemoved, "since_ms:q topic_id:u"),
    (8, ConfigsChanged, "resource_type:q resource_name:s upserts:l deletes:l"),
    (9, StreamsAssigned, "node_id:q stream_ids:a"),
    (10, StreamOpened, "stream_id:q epoch:q node_id:q broker_epoch:q first_offset:q"),
    (11, StreamClosed, "stream_id:q"),
    (12, BlockLeased, "first:q end:q node_id:q broker_epoch:q issued_ms:q"),
    (13, BlockRetired, "first:q"),
    (14, ObjectAdded, "object_id:q size:q crc:q node_id:q broker_epoch:q kind:q created_ms:q index_position:q "
                      "ranges:a"),
    (15, ObjectReplacing, "object_id:q size:q crc:q node_id:q broker_epoch:q kind:q created_ms:q index_position:q "
                          "since_ms:q ranges:a"),
    (16, StartAdvanced, "stream_id:q start_offset:q since_ms:q"),
    (17, ProducerIdsLeased, "end:q"),
    (18, ObjectsForgotten, "object_ids:a"),
    (19, VolumeGivenUp, "node_id:q broker_epoch:q"),
    (20, NodeForgotten, "node_id:q"),
    (21, ClusterStopping, "until_ms:q"),
    (22, TopicTrashed, "deleted_ms:q purge_ms:q topic_id:u"),
    (23, TopicRestored, "topic_id:u new_topic_id:u name:s"),
    (24, ObjectsUnpinned, "first_point:q last_point:q count:q since_ms:q"),
    (25, CopiedStreamOpened, "stream_id:q epoch:q node_id:q broker_epoch:q first_offset:q"),
)  # fmt: skip
"""Kind, class, fields in the order of their bytes. A kind's layout never changes: a changed record gets a new kind."""


class Writer:
    """Serializes metadata fields into bytes."""

    __slots__ = ("parts",)

    def __init__(self) -> None:
        self.parts: list[bytes] = []

    def text(self, value: str) -> None:
        """Write a string with its length in bytes."""
        data = value.encode()
        self.parts.append(_U32.pack(len(data)))
        self.parts.append(data)

    def texts(self, values: tuple[str, ...]) -> None:
        """Write a list of strings with its count. COST: no Python code runs per string, because a keyspace can be large."""
        encoded = list(map(str.encode, values))
        self.parts.append(_U32.pack(len(values)))
        self.parts.extend(chain.from_iterable(zip(map(_U32.pack, map(len, encoded)), encoded, strict=True)))

    def uuid(self, value: UUID) -> None:
        """Write a UUID as 16 bytes."""
        self.parts.append(value.bytes)

    def numbers(self, values: "array[int]") -> None:
        """Write an int64 array with its count."""
        self.parts.append(_U32.pack(len(values)))
        self.parts.append(_little(values).tobytes())

    def data(self) -> bytes:
        """Return everything written so far."""
        return b"".join(self.parts)


class Reader:
    """Deserializes metadata fields from bytes. Reading past the end raises Corrupt."""

    __slots__ = ("position", "view")

    def __init__(self, data: bytes | memoryview) -> None:
        self.view = memoryview(data)
        self.position = 0

    def take(self, size: int) -> memoryview:
        """Read `size` bytes as a view."""
        end = self.position + size
        if end > len(self.view):
            raise Corrupt(f"metadata ends at byte {len(self.view)}, but {end} bytes are expected")
        part = self.view[self.position : end]
        self.position = end
        return part

    def unpack(self, form: Struct) -> tuple[Any, ...]:
        """Read fixed-size fields."""
        return form.unpack(self.take(form.size))

    def text(self) -> str:
        """Read a string."""
        (size,) = self.unpack(_U32)
        try:
            return str(self.take(size), "utf-8")
        except UnicodeDecodeError as error:
            raise Corrupt(f"metadata holds a text that is not UTF-8 at byte {self.position}") from error

    def texts(self) -> tuple[str, ...]:
        """Read a list of strings."""
        (count,) = self.unpack(_U32)
        if count > len(self.view):
            raise Corrupt(f"metadata declares {count} texts in {len(self.view)} bytes")
        return tuple(self.text() for _ in range(count))

    def uuid(self) -> UUID:
        """Read a UUID."""
        return UUID(bytes=bytes(self.take(16)))

    def numbers(self) -> "array[int]":
        """Read an int64 array."""
        (count,) = self.unpack(_U32)
        values: array[int] = array("q")
        values.frombytes(self.take(count * 8))
        return _little(values)

    @property
    def is_at_end(self) -> bool:
        """Whether everything was read."""
        return self.position == len(self.view)


def _little(values: "array[int]") -> "array[int]":
    if sys.byteorder == "big":
        values = values[:]
        values.byteswap()
    return values


_PUT: Final[dict[str, Callable[[Writer, Any], None]]] = {
    "u": Writer.uuid,
    "s": Writer.text,
    "l": Writer.texts,
    "a": Writer.numbers,
}
_TAKE: Final[dict[str, Callable[[Reader], Any]]] = {
    "u": Reader.uuid,
    "s": Reader.text,
    "l": Reader.texts,
    "a": Reader.numbers,
}


@dataclass(frozen=True, slots=True)
class Layout:
    """The binary layout of one type of metadata record, command or result."""

    kind: int
    make: type
    form: Struct
    numbers: tuple[str, ...]
    others: tuple[tuple[str, str], ...]


def compile_layout(kind: int, make: type, text: str, prefix: str = "") -> Layout:
    """Parse fields written as `name:code`. `prefix` is the struct format of what precedes the numbers."""
    fields = [(name, code) for name, code in (part.split(":") for part in text.split())]
    numbers = tuple(name for name, code in fields if code in _NUMBERS)
    form = Struct("<" + prefix + "".join(code for _, code in fields if code in _NUMBERS))
    return Layout(kind, make, form, numbers, tuple((name, code) for name, code in fields if code not in _NUMBERS))


_BY_KIND: Final = {kind: compile_layout(kind, make, text, "B") for kind, make, text in _LAYOUTS}
_BY_CLASS: Final = {layout.make: layout for layout in _BY_KIND.values()}


def encode_records(records: Iterable[Record]) -> bytes:
    """Encode records in sequence, without a header."""
    writer = Writer()
    for record in records:
        layout = _BY_CLASS[type(record)]
        writer.parts.append(layout.form.pack(layout.kind, *[getattr(record, name) for name in layout.numbers]))
        for name, code in layout.others:
            _PUT[code](writer, getattr(record, name))
    return writer.data()


def decode_records(data: bytes | memoryview) -> Iterator[Record]:
    """Yield the records in `data`. Raises Refused for a newer kind, and Corrupt for invalid bytes."""
    reader = Reader(data)
    while not reader.is_at_end:
        kind = reader.view[reader.position]
        layout = _BY_KIND.get(kind)
        if layout is None:
            raise Refused(f"metadata record kind {kind} was written by a newer release; this one cannot read it")
        values = dict(zip(layout.numbers, reader.unpack(layout.form)[1:], strict=True))
        for name, code in layout.others:
            values[name] = _TAKE[code](reader)
        yield layout.make(**values)


def encode_batch(seq: int, records: Iterable[Record]) -> bytes:
    """Encode one commit's records with its sequence number and checksum."""
    data = encode_records(records)
    packing = 0
    if len(data) >= _PACK_FROM_BYTES:
        data = zlib.compress(data, 1)
        packing = 1
    return _BATCH.pack(seq, packing, len(data), _batch_crc(seq, packing, data)) + data


def _batch_crc(seq: int, packing: int, data: bytes | memoryview) -> int:
    """Return the CRC, which covers the header: a wrong sequence number would look like a gap or a commit beyond the head."""
    return zlib.crc32(data, zlib.crc32(_BATCH.pack(seq, packing, len(data), 0)))


@dataclass(frozen=True, slots=True)
class Batch:
    """The metadata records of one controller commit, in encoded form.

    `data` is a view of the body, and `whole` includes the header.
    """

    seq: int
    packing: int
    data: memoryview
    whole: memoryview

    def records(self) -> Iterator[Record]:
        """Unpack and decode; raises Corrupt and Refused."""
        if self.packing == 0:
            return decode_records(self.data)
        if self.packing != 1:
            raise Refused(f"metadata batch {self.seq} is packed in a newer way ({self.packing})")
        return decode_records(inflate(self.data, BATCH_BYTES_MAX))


def inflate(data: bytes | memoryview, size_max: int) -> bytes:
    """Unpack zlib data of at most `size_max` bytes; raises Corrupt."""
    unpacker = zlib.decompressobj()
    try:
        unpacked = unpacker.decompress(data, size_max)
    except zlib.error as error:
        raise Corrupt(f"metadata cannot be unpacked: {error}") from error
    if not unpacker.eof:
        raise Corrupt(f"metadata unpacks to more than {size_max} bytes, or is cut off")
    return unpacked


def split_batches(data: bytes | memoryview) -> Iterator[Batch]:
    """Yield the batches in `data` in order, checking each CRC. Raises Corrupt."""
    reader = Reader(data)
    while not reader.is_at_end:
        begin = reader.position
        try:
            seq, packing, length, crc = reader.unpack(_BATCH)
        except StructError as error:
            raise Corrupt(f"metadata batch at byte {begin} has no header") from error
        body = reader.take(length)
        if _batch_crc(seq, packing, body) != crc:
            raise Corrupt(f"metadata batch {seq} at byte {begin} does not match its CRC")
        yield Batch(seq, packing, body, reader.view[begin : reader.position])
