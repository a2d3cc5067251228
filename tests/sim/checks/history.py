"""The clients' history of each partition: batches sent, acknowledged and read. A contradiction ends the run."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from uuid import UUID

from automq_broker.wire import records

Key = tuple[UUID, int]
"""(topic id, partition index)"""


class Violation(Exception):
    """An invariant was violated. The message names the invariant."""


@dataclass(slots=True, eq=False)
class Sent:
    """One batch with fixed bytes. A retry by a non-idempotent producer is a separate batch."""

    key: Key
    data: bytes
    crc: int
    count: int
    sent: int = 0
    """The number of times that the batch was sent to a broker."""
    base_offset: int | None = None
    """The offset in the acknowledgement."""
    producer_id: int = -1
    is_copied: bool = False
    """Whether it was ever sent to a copied partition, which may refuse it for lack of a copy."""


@dataclass(slots=True)
class PartitionHistory:
    """The combined observations of all clients for one partition."""

    sent: dict[int, Sent] = field(default_factory=dict)
    """Batches by CRC, which is unique because each payload is unique."""
    at: dict[int, int] = field(default_factory=dict)
    """base offset -> CRC, from acks and reads."""
    where: dict[int, int] = field(default_factory=dict)
    """CRC -> base offset."""
    acked_end: int = 0
    high_watermark: int = 0
    """The highest value that any client has received."""
    start_offset: int = 0
    start_requested: int = 0
    """The highest offset in any DeleteRecords request."""
    has_retention: bool = False
    may_be_undeleted: bool = False
    may_have_markers: bool = False
    """Whether a transaction in a deleted topic of the same name may end here too, as it does in Kafka."""
    is_deleted: bool = False
    read_end: int = 0
    lost: list[range] = field(default_factory=list)
    """For each accepted loss of a WAL that leaves a gap, the lost offsets that clients had seen."""


@dataclass(frozen=True, slots=True)
class Bounds:
    """The offset bounds of a partition that the clients knew at one moment."""

    acked_end: int
    high_watermark: int
    start_offset: int


class History:
    """The histories of all partitions. The methods raise Violation on a contradiction."""

    def __init__(self) -> None:
        self.partitions: dict[Key, PartitionHistory] = {}
        self.acked_batches = 0
        self.read_batches = 0
        self.unknown_outcomes = 0
        self.forgettings = 0
        self.with_losses: set[Key] = set()
        """Partitions that lost records and their producer state, so that a retry may be appended as a new batch."""

    def of(self, key: Key) -> PartitionHistory:
        """The history of one partition."""
        return self.partitions.setdefault(key, PartitionHistory())

    def sends(self, sent: Sent) -> None:
        """Record that the batch is about to be sent to a broker."""
        sent.sent += 1
        self.of(sent.key).sent[sent.crc] = sent

    def lose_tail(self, key: Key, end: int, *, has_gap: bool) -> None:
        """Forget the batches from this offset on, because the loss of the only WAL that had them was accepted."""
        history = self.of(key)
        seen_end = max(history.acked_end, history.high_watermark)
        if has_gap:
            history.lost.append(range(end, seen_end))
        for offset in [each for each in history.at if each >= end]:
            history.where.pop(history.at.pop(offset), None)
        history.acked_end, history.high_watermark = min(history.acked_end, end), min(history.high_watermark, end)
        self.with_losses.add(key)

    def may_pass_for_new(self, sent: Sent) -> bool:
        """Whether a broker may append a retry of this batch as a new batch."""
        return sent.key in self.with_losses

    def acked(self, sent: Sent, base_offset: int) -> None:
        """Record that the broker acknowledged the batch at this offset."""
        history = self.of(sent.key)
        if sent.base_offset is not None and sent.base_offset != base_offset and not self.may_pass_for_new(sent):
            raise Violation(f"I5: {_name(sent.key)}: one batch acknowledged at {sent.base_offset} and at {base_offset}")
        sent.base_offset = base_offset
        self._place(sent.key, history, base_offset, sent.crc)
        history.acked_end = max(history.acked_end, base_offset + sent.count)
        self.acked_batches += 1

    def read(
        self, key: Key, offset: int, segments: Iterable[memoryview], high_watermark: int, start_offset: int,
        *, since: "Bounds | None",
    ) -> int:  # fmt: skip
        """Check the response to a read from `offset`, and return the next offset.

        `since` holds the bounds that were known when the read was sent. It is None for a broker that was replaced
        without knowing it, whose response is correct but may be stale.
        """
        history = self.of(key)
        if since is not None:
            self.saw_bounds(key, high_watermark, start_offset, since=since)
        data = memoryview(b"".join(segments))
        is_first = True
        for position, header in records.iter_headers(data):
            batch = data[position : position + header.size_bytes]
            if not records.crc_is_valid(batch):
                raise Violation(f"I2: {_name(key)}: a batch with a wrong CRC was read at {header.base_offset}")
            if is_first and not header.base_offset <= offset <= header.last_offset:
                raise Violation(f"I3: {_name(key)}: asked for {offset}, read a batch from {header.base_offset}")
            if not is_first and header.base_offset != offset:
                raise Violation(f"I3: {_name(key)}: a batch from {header.base_offset} follows offset {offset}")
            if header.last_offset >= high_watermark:
                raise Violation(f"I4: {_name(key)}: read {header.last_offset} above the mark {high_watermark}")
            is_gap = history.lost and not header.records_count
            if not is_gap and not (
                header.is_control and history.may_have_markers and header.base_offset not in history.at
            ):
                self._place(key, history, header.base_offset, header.crc)
            is_first = False
            offset = header.last_offset + 1
            self.read_batches += 1
        history.read_end = max(history.read_end, offset)
        return offset

    def found(self, key: Key, base_offset: int, crc: int) -> None:
        """Check a batch of these clients that was read from a log which also has other batches."""
        self._place(key, self.of(key), base_offset, crc)

    def saw_bounds(self, key: Key, high_watermark: int, start_offset: int, *, since: "Bounds | None" = None) -> None:
        """Check the bounds that a broker reported. They must be at least as new as `since` (default: now)."""
        history = self.of(key)
        before = since or self.bounds(key)
        if high_watermark < before.high_watermark:
            raise Violation(f"I3: {_name(key)}: high watermark {before.high_watermark} went back to {high_watermark}")
        if high_watermark < before.acked_end:
            raise Violation(f"I1: {_name(key)}: acknowledged up to {before.acked_end}, it ends at {high_watermark}")
        if start_offset < before.start_offset and not history.may_be_undeleted:
            raise Violation(f"I3: {_name(key)}: start {before.start_offset} went back to {start_offset}")
        if start_offset > history.start_requested and not history.has_retention:
            raise Violation(f"I1: {_name(key)}: starts at {start_offset}, deleted was {history.start_requested}")
        history.high_watermark = max(history.high_watermark, high_watermark)
        history.start_offset = max(history.start_offset, start_offset)

    def bounds(self, key: Key) -> "Bounds":
        """Return the bounds that are known now. A response that was built earlier may have older bounds."""
        history = self.of(key)
        return Bounds(history.acked_end, history.high_watermark, history.start_offset)

    def _place(self, key: Key, history: PartitionHistory, base_offset: int, crc: int) -> None:
        if any(base_offset in each for each in history.lost):
            raise Violation(f"G1: {_name(key)}: offset {base_offset} had a record before a WAL was lost")
        known = history.at.setdefault(base_offset, crc)
        if known != crc:
            raise Violation(f"I2: {_name(key)}: two batches at offset {base_offset}")
        if crc not in history.sent:
            raise Violation(f"I2: {_name(key)}: a batch that nobody sent at offset {base_offset}")
        place = history.where.setdefault(crc, base_offset)
        if place != base_offset and not self.may_pass_for_new(history.sent[crc]):
            raise Violation(f"I5: {_name(key)}: one batch at offsets {place} and {base_offset}")


def _name(key: Key) -> str:
    return f"topic {key[0].int}-{key[1]}"
