"""Readers and writers for the primitive types of the Kafka protocol.

Readers take a Cursor over the frame, and check every length against the remaining bytes before they slice or allocate.
Fixed-width reads rely on `struct` and indexing, which raise at the end of the frame; `codec` turns those exceptions
into WireError once per message. Source: "Protocol Primitive Types" in the protocol guide.
"""

from collections.abc import Callable, Sequence
from functools import lru_cache
from struct import Struct
from typing import Any
from uuid import UUID

from automq_broker.kernel.errors import AutomqError

Buffer = bytes | bytearray | memoryview
Records = None | Buffer | Sequence[Buffer]
"""A records field. Decoding gives one view; encoding accepts one buffer or several segments, which are never joined."""

MAX_ITEMS = 1_000_000
"""The most array items and tagged fields in one request, in total. Kafka 4.4 allows this many in each array."""

MAX_TAGS = 10_000
"""The most tagged fields in one struct, as in Kafka 4.4."""

MAX_STRING_BYTES = 32_767
"""The longest string that old versions and record keys can hold, and that Java reads in any version."""

_INT16 = Struct(">h")
_INT32 = Struct(">i")


class WireError(AutomqError):
    """Raised when bytes or a value do not match the Kafka protocol's schema.

    The server closes the connection without a response.
    """


class Cursor:
    """The read position in a Kafka message that is being decoded, and the number of array items that it may still have."""

    __slots__ = ("items_left", "position", "view")

    def __init__(self, view: memoryview, position: int = 0, items_left: int = MAX_ITEMS) -> None:
        self.view = view
        self.position = position
        self.items_left = items_left


class Sink:
    """The output buffer into which a Kafka message is encoded, without copying its record batches.

    It holds finished `parts`, followed by a growing `head`.

    Record segments become separate parts, and the bytes between them are joined.
    """

    __slots__ = ("head", "parts", "parts_size")

    def __init__(self) -> None:
        self.head = bytearray()
        self.parts: list[Buffer] = []
        self.parts_size = 0

    def pass_through(self, segments: Sequence[Buffer]) -> None:
        """Append buffers without copying them."""
        self.parts.append(self.head)
        self.parts_size += len(self.head)
        self.head = bytearray()
        self.parts += segments
        self.parts_size += sum(map(len, segments))


Reader = Callable[[Cursor], Any]
Writer = Callable[[Sink, Any], None]

# --- variable-length integers -------------------------------------------------------------------------------------


def read_uvarint(cursor: Cursor) -> int:
    """Read an unsigned varint of at most 5 bytes (32 bits). Raises WireError if it is longer."""
    view, position = cursor.view, cursor.position
    byte = view[position]
    if byte < 0x80:
        cursor.position = position + 1
        return byte
    value = byte & 0x7F
    for shift in (7, 14, 21, 28):
        position += 1
        byte = view[position]
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            cursor.position = position + 1
            if value > 0xFFFFFFFF:
                break
            return value
    raise WireError("varint longer than 32 bits")


def write_uvarint(out: bytearray, value: int) -> None:
    """Append an unsigned varint; `value` is not negative."""
    while value > 0x7F:
        out.append(value & 0x7F | 0x80)
        value >>= 7
    out.append(value)


# --- lengths ------------------------------------------------------------------------------------------------------


def read_int16_length(cursor: Cursor) -> int:
    """Read a string's length in a non-flexible version; negative means null."""
    length: int = _INT16.unpack_from(cursor.view, cursor.position)[0]
    cursor.position += 2
    return length


def read_int32_length(cursor: Cursor) -> int:
    """Read the length of bytes or an array in a non-flexible version; negative means null."""
    length: int = _INT32.unpack_from(cursor.view, cursor.position)[0]
    cursor.position += 4
    return length


def read_compact_length(cursor: Cursor) -> int:
    """Read the length of a string, bytes or an array in a flexible version; -1 means null."""
    return read_uvarint(cursor) - 1


def write_int16_length(out: bytearray, length: int) -> None:
    """Append a string's length (-1 = null); raises struct.error above 32767."""
    out += _INT16.pack(length)


def write_int32_length(out: bytearray, length: int) -> None:
    """Append the length of bytes or of an array (-1 = null)."""
    out += _INT32.pack(length)


def write_compact_length(out: bytearray, length: int) -> None:
    """Append a flexible version's length (-1 = null)."""
    write_uvarint(out, length + 1)


def length_functions(kind: str, is_flexible: bool) -> tuple[Reader, Callable[[bytearray, int], None]]:
    """Return the reader and writer for the length of a "string", of bytes or of an array."""
    if is_flexible:
        return read_compact_length, write_compact_length
    if kind == "string":
        return read_int16_length, write_int16_length
    return read_int32_length, write_int32_length


# --- values behind a length ---------------------------------------------------------------------------------------


def take(cursor: Cursor, length: int) -> memoryview:
    """Return the next `length` bytes as a view into the frame. Raises WireError if fewer are left."""
    start = cursor.position
    end = start + length
    if end > len(cursor.view):
        raise WireError(f"length {length} exceeds the {len(cursor.view) - start} bytes left")
    cursor.position = end
    return cursor.view[start:end]


def text(view: memoryview) -> str:
    """Decode UTF-8 as Kafka does: invalid bytes become U+FFFD instead of raising an error."""
    return str(view, "utf-8", "replace")


def fits_string(value: str) -> bool:
    """Whether a string fits MAX_STRING_BYTES, so that every version can encode it.

    Flexible versions can carry longer strings, and decoding can lengthen one, because U+FFFD takes three bytes.
    """
    return len(value.encode(errors="replace")) <= MAX_STRING_BYTES


def string_reader(is_flexible: bool, is_nullable: bool) -> Reader:
    """Return a string reader. A null gives None, or WireError if the schema forbids it."""
    read_length, _ = length_functions("string", is_flexible)

    def read(cursor: Cursor) -> str | None:
        length = read_length(cursor)
        if length < 0:
            check_null(is_nullable)
            return None
        return take(cursor, length).tobytes().decode("utf-8", "replace")  # COST: faster than `text`

    return read


def string_writer(is_flexible: bool, is_nullable: bool) -> Writer:
    """Return a writer for a string or None."""
    _, write_length = length_functions("string", is_flexible)

    def write(sink: Sink, value: str | None) -> None:
        if value is None:
            check_null(is_nullable)
            write_length(sink.head, -1)
            return
        data = value.encode()
        write_length(sink.head, len(data))
        sink.head += data

    return write


def encoded_string(value: str, is_flexible: bool) -> bytes:
    """Return a string with its length. Raises WireError if the length does not fit."""
    data = value.encode()
    if is_flexible:
        length = bytearray()
        write_uvarint(length, len(data) + 1)
        return bytes(length) + data
    if len(data) > MAX_STRING_BYTES:
        raise WireError(f"a string of {len(data)} bytes cannot be encoded")
    return _INT16.pack(len(data)) + data


def bytes_reader(is_flexible: bool, is_nullable: bool) -> Reader:
    """Return a reader for bytes and records, which gives a view into the frame or None."""
    read_length, _ = length_functions("bytes", is_flexible)

    def read(cursor: Cursor) -> memoryview | None:
        length = read_length(cursor)
        if length < 0:
            check_null(is_nullable)
            return None
        return take(cursor, length)

    return read


def bytes_writer(is_flexible: bool, is_nullable: bool) -> Writer:
    """Return a writer for bytes or None, which copies the bytes."""
    _, write_length = length_functions("bytes", is_flexible)

    def write(sink: Sink, value: Buffer | None) -> None:
        if value is None:
            check_null(is_nullable)
            write_length(sink.head, -1)
            return
        write_length(sink.head, len(value))
        sink.head += value

    return write


def records_writer(is_flexible: bool, is_nullable: bool) -> Writer:
    """Return a writer for records or None, which passes the segments through without a copy."""
    _, write_length = length_functions("records", is_flexible)

    def write(sink: Sink, value: Records) -> None:
        if value is None:
            check_null(is_nullable)
            write_length(sink.head, -1)
            return
        segments, size = segments_of(value)
        write_length(sink.head, size)
        if size:
            sink.pass_through(segments)

    return write


def segments_of(records: Buffer | Sequence[Buffer]) -> tuple[Sequence[Buffer], int]:
    """Return (segments, total size) for records that are one buffer or several."""
    if isinstance(records, bytes | bytearray | memoryview):
        return (records,), len(records)
    return records, sum(map(len, records))


@lru_cache(maxsize=16384)
def uuid_of(raw: bytes) -> UUID:
    """Return the UUID for 16 bytes. It is cached, because topic ids recur in every request and a lookup is cheaper."""
    if len(raw) != 16:
        raise WireError("a uuid is cut short")
    return UUID(bytes=raw)


def read_uuid(cursor: Cursor) -> UUID:
    """Read a UUID: sixteen bytes, most significant first."""
    return uuid_of(bytes(take(cursor, 16)))


def write_uuid(sink: Sink, value: UUID) -> None:
    """Write a UUID: sixteen bytes, most significant first."""
    sink.head += value.bytes


def check_null(is_nullable: bool) -> None:
    """Raise WireError for a null that the schema does not allow."""
    if not is_nullable:
        raise WireError("null where the schema allows none")
