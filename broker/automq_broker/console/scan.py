"""Filters fetched record batches for the web console's record search, within limits on records, bytes and time.

CPU-bound: run it off the event loop.
"""

import copy
import time
from base64 import b64encode
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final, NamedTuple

from automq_broker.console.matching import Substring
from automq_broker.console.values import Json, Name
from automq_broker.contract.admin import Question
from automq_broker.kernel.errors import ClientFault
from automq_broker.wire.batches import BATCH_HEADER_BYTES, read_batch_header
from automq_broker.wire.records import Record, iter_records

MATCHES_MAX: Final = 200
FIELD_BYTES_MAX: Final = 64 << 10
_HEADER_BYTES_MAX: Final = 1 << 10
_HEADERS_MAX: Final = 50
_PARSED_HEADERS_MAX: Final = 10_000
"""COST: an empty header takes 2 bytes in a batch and 70 in memory."""
_SHOWN_BYTES_MAX: Final = 1 << 20
_SCANNED_MAX: Final = 20_000
_SCANNED_BYTES_MAX: Final = 8 << 20
_DECOMPRESSED_BYTES_MAX: Final = 8 << 20
_EXAMINING_S_MAX: Final = 1.0


class Filter(Question):
    """The substrings that a record's key, value and headers must all contain to match a search in the web console.

    A header is matched as `name=value`, and as `name: value`, which a record's dialog shows.
    """

    key: Name = ""
    value: Name = ""
    header: Name = ""


class Decoded(NamedTuple):
    """A key or value decoded to JSON with its schema, or the `error` that prevented decoding."""

    schema: str
    json: bytes | None = None
    error: str = ""


Decode = Callable[[bytes, bytes | None, str], Decoded | None]
"""Decoder of a key or value.

Its arguments are the bytes, the record's schema id header and the subject (`orders-value`).
"""


@dataclass(slots=True)
class _BudgetUsed:
    """The records, bytes and time that a record search has used so far."""

    matches: int = 0
    shown_bytes: int = 0
    scanned: int = 0
    skipped: int = 0
    scanned_bytes: int = 0
    examining_s: float = 0.0
    is_stopped: bool = False


class Scan:
    """Filters record batches for one search request of the web console, until a limit on records, bytes or time is hit.

    `records` holds the matches, and `notes` describes what could not be read.
    """

    def __init__(self, wanted: Filter, topic: str = "") -> None:
        self._topic = topic
        self._substrings = {
            part: Substring(text) for part, text in (("key", wanted.key), ("value", wanted.value)) if text
        }
        self._header = wanted.header.encode()
        self._spent = _BudgetUsed()
        self.records: list[Json] = []
        self.notes: list[str] = []
        self.aborted: list[tuple[int, int]] = []
        """The first offset and producer id of each aborted transaction in the batches that `read` gets next."""

    @property
    def scanned(self) -> int:
        """The number of records examined."""
        return self._spent.scanned

    @property
    def is_spent(self) -> bool:
        """Whether this step has used up its budget."""
        spent = self._spent
        is_full = spent.matches >= MATCHES_MAX or spent.shown_bytes >= _SHOWN_BYTES_MAX
        is_long = spent.scanned + spent.skipped >= _SCANNED_MAX or spent.scanned_bytes >= _SCANNED_BYTES_MAX
        return is_full or is_long or spent.examining_s >= _EXAMINING_S_MAX or spent.is_stopped

    def stop(self, note: str) -> None:
        """Add a note and end the step. Used after a failure, which may have taken a long time."""
        self.notes.append(note)
        self._spent.is_stopped = True

    def fork(self) -> "Scan":
        """Return a copy for another process, with the filter and the remaining budget but without the results."""
        part = copy.copy(self)
        part.records, part.notes = [], []
        return part

    def join(self, part: "Scan") -> None:
        """Merge the results and the budget usage of a fork into this scan."""
        self._spent = part._spent  # noqa: SLF001
        self.records += part.records
        self.notes += part.notes

    def read(self, partition: int, batches: memoryview, start: int, end: int, decode: Decode | None = None) -> int:
        """Scan the offsets from `start` up to but excluding `end`. Return the offset at which to continue."""
        ahead, aborting = sorted(self.aborted, reverse=True), set[int]()
        while len(batches) >= BATCH_HEADER_BYTES and start < end and not self.is_spent:
            header = read_batch_header(batches)
            if not BATCH_HEADER_BYTES <= header.size_bytes <= len(batches):
                break  # a fetch response may end with a partial batch
            if header.base_offset >= end:
                return end  # compaction removed the rest of the range
            batch, batches = batches[: header.size_bytes], batches[header.size_bytes :]
            while ahead and ahead[-1][0] <= header.last_offset:
                aborting.add(ahead.pop()[1])
            if header.is_control:
                aborting.discard(header.producer_id)
            is_hidden = header.is_control or (header.is_transactional and header.producer_id in aborting)
            try:
                stopped_at = None if is_hidden else self._read_batch(partition, batch, start, end, decode)
            except ClientFault as fault:
                offsets = f"{header.base_offset} to {header.last_offset}"
                self.stop(f"offsets {offsets} of partition {partition} cannot be shown: {fault}")
                stopped_at = None
            behind = header.last_offset + 1
            start = max(start, behind if stopped_at is None else min(stopped_at, behind))
        return min(start, end)

    def _read_batch(self, partition: int, batch: memoryview, start: int, end: int, decode: Decode | None) -> int | None:
        """Scan one batch. Return the first offset that was not examined, or None if the whole batch was read."""
        stopped_at, skipped, skipped_bytes = None, 0, 0
        for record in iter_records(batch, limit_bytes=_DECOMPRESSED_BYTES_MAX, headers_max=_PARSED_HEADERS_MAX):
            if record.offset < start:
                skipped, skipped_bytes = skipped + 1, skipped_bytes + _size(record)
            elif record.offset >= end or self.is_spent:
                stopped_at = record.offset
                break
            else:
                self._examine(partition, record, decode)
        # Skipped records count only after the batch. Otherwise this step, and every later one, could end before it
        # reaches `start`.
        self._spent.skipped += skipped
        self._spent.scanned_bytes += skipped_bytes
        return stopped_at

    def _examine(self, partition: int, record: Record, decode: Decode | None) -> None:
        self._spent.scanned += 1
        self._spent.scanned_bytes += _size(record)
        began = time.monotonic()
        if self._matches(record, decode):
            self._spent.matches += 1
            self.records.append(self._shown(partition, record, decode))
        self._spent.examining_s += time.monotonic() - began

    def _matches(self, record: Record, decode: Decode | None) -> bool:
        headers = (name.encode() + mark + (value or b"") for name, value in record.headers for mark in (b"=", b": "))
        if self._header and not any(self._header in each for each in headers):
            return False
        return all(text.is_in(self._searched(record, part, decode)) for part, text in self._substrings.items())

    def _searched(self, record: Record, part: str, decode: Decode | None) -> bytes:
        """Return the bytes to search: the decoded JSON if there is any, as the page shows it, or else the raw bytes."""
        decoded = self._decoded(record, part, decode)
        return (decoded.json if decoded else None) or getattr(record, part) or b""

    def _decoded(self, record: Record, part: str, decode: Decode | None) -> Decoded | None:
        data = getattr(record, part)
        if decode is None or data is None:
            return None
        decoded = decode(data, dict(record.headers).get(f"__{part}_schema_id"), f"{self._topic}-{part}")
        # Report that decoding failed, or an empty result would be misleading. One note is enough: each record shows its
        # own error.
        if decoded and decoded.error and not self.notes:
            self.notes.append(f"{part}s with {decoded.schema} are shown and searched as bytes: {decoded.error}")
        return decoded

    def _shown(self, partition: int, record: Record, decode: Decode | None) -> Json:
        return {
            "partition": partition,
            "offset": record.offset,
            "timestamp": record.timestamp,
            "key": self._payload(record.key, self._decoded(record, "key", decode)),
            "value": self._payload(record.value, self._decoded(record, "value", decode)),
            "header_count": len(record.headers),
            "headers": [
                [self._field(name.encode(), _HEADER_BYTES_MAX), self._field(value, _HEADER_BYTES_MAX)]
                for name, value in record.headers[:_HEADERS_MAX]
            ],
        }

    def _payload(self, data: bytes | None, decoded: Decoded | None) -> Json | None:
        field = self._field(data, FIELD_BYTES_MAX)
        if field is None or decoded is None:
            return field
        return {**field, **decoded._asdict(), "json": self._field(decoded.json, FIELD_BYTES_MAX)}

    def _field(self, data: bytes | None, limit: int) -> Json | None:
        if data is None:
            return None
        self._spent.shown_bytes += min(len(data), limit)
        return {"size": len(data), "base64": b64encode(data[:limit]).decode()}


def _size(record: Record) -> int:
    headers = sum(2 + len(name) + len(value or b"") for name, value in record.headers)
    return len(record.key or b"") + len(record.value or b"") + headers
