"""Builds the report of `automq wal inspect`: the WAL's headers, each partition's records in it, and any damage."""

from array import array
from collections.abc import Callable, Generator, Sequence
from dataclasses import dataclass

from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import Lsn, Offset, StreamEpoch, StreamId
from automq_broker.wal.blocks import BlockRecords, RecoveredRecord
from automq_broker.wal.damage import TornTail, WalDamaged
from automq_broker.wal.format import RecordKind
from automq_broker.wal.recovery import Deliver, recover
from automq_broker.wal.ring import ReadAt
from automq_broker.wal.superblock import (
    SUPERBLOCK_BYTES,
    SUPERBLOCK_POSITIONS,
    Superblock,
    decode_superblock,
    newest_superblock,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class StreamTail:
    """A summary of one partition's records in the WAL, for `automq wal inspect`.

    `gaps` counts the discontinuities in its offsets.
    """

    stream_id: StreamId
    first_offset: Offset
    end_offset: Offset
    stream_epoch: StreamEpoch
    records: int
    size_bytes: int
    first_lsn: Lsn
    gaps: int
    batch_starts: Sequence[int]
    """The base offsets of the batches after the last gap. A partition that moved away and back leaves a gap."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WalReport:
    """What `automq wal inspect` found in a WAL: its headers, each partition's records, and any damage.

    `newest` is the superblock that a start would use.

    If `damage` is set, `streams` covers the data before it, and `end_lsn` is where it begins.
    """

    copies: tuple[Superblock | None, Superblock | None]
    newest: Superblock
    end_lsn: Lsn
    blocks: int | None
    """The number of blocks, or None if the WAL is damaged."""
    records: int
    raw_records: int
    streams: tuple[StreamTail, ...]
    torn: TornTail | None
    damage: WalDamaged | None

    @property
    def used_bytes(self) -> int:
        """Bytes between the trim point and the end of what could be read."""
        return self.end_lsn - self.newest.trim_lsn


class NeverWritten(Refused):
    """Raised when the device or file to inspect was never formatted as a WAL, so it holds no records."""


def inspect(see: Deliver | None = None) -> Generator[ReadAt, memoryview, WalReport]:
    """Scan the WAL like a recovery, without writing. `see` gets every record as it is found.

    If a broker is writing to the WAL, apparent damage is real only if a second inspection finds it at the same LSN.
    Raises NeverWritten for an unformatted device, and Refused for a newer format.
    """
    pages = []
    for position in SUPERBLOCK_POSITIONS:
        pages.append((yield ReadAt(position, SUPERBLOCK_BYTES)))
    newest = newest_superblock(pages[0], pages[1])
    if newest is None:
        raise NeverWritten("this WAL was never formatted")
    found = _Tally(see)
    torn, damage, blocks = None, None, None
    try:
        recovered = yield from recover(newest, found.add)
        end_lsn, torn, blocks = recovered.end_lsn, recovered.torn, recovered.ring.blocks
    except WalDamaged as error:
        end_lsn, damage = error.lsn, error
    return WalReport(
        copies=(decode_superblock(pages[0]), decode_superblock(pages[1])),
        newest=newest,
        end_lsn=end_lsn,
        blocks=blocks,
        records=found.records,
        raw_records=found.raw_records,
        streams=tuple(found.streams[stream_id].frozen() for stream_id in sorted(found.streams)),
        torn=torn,
        damage=damage,
    )


def drive(
    scan: Generator[ReadAt, memoryview, WalReport],
    read: Callable[[int, int], memoryview],
    advance: Callable[[float], None] = lambda _: None,
) -> WalReport:
    """Run a scan, serving its read requests with `read`. `advance` receives the number of bytes read."""
    try:
        wanted = next(scan)
        while True:
            data = read(wanted.position, wanted.length)
            advance(wanted.length)
            wanted = scan.send(data)
    except StopIteration as done:
        report: WalReport = done.value
        return report


class _StreamTailBuilder:
    """Sums up one partition's records while `automq wal inspect` scans the WAL."""

    __slots__ = ("batch_starts", "end_offset", "first", "gaps", "records", "size_bytes", "stream_epoch")

    def __init__(self, first: RecoveredRecord) -> None:
        self.first = first
        self.end_offset = first.header.base_offset
        self.batch_starts = array("q")
        self.stream_epoch = first.header.stream_epoch
        self.records = self.size_bytes = self.gaps = 0

    def add(self, record: RecoveredRecord) -> None:
        about = record.header
        if about.base_offset != self.end_offset:
            self.gaps += 1
            del self.batch_starts[:]
        self.batch_starts.append(about.base_offset)
        self.end_offset = Offset(about.base_offset + about.count)
        self.stream_epoch = about.stream_epoch
        self.records += 1
        self.size_bytes += sum(map(len, record.segments))

    def frozen(self) -> StreamTail:
        about = self.first.header
        return StreamTail(
            stream_id=about.stream_id,
            first_offset=about.base_offset,
            end_offset=self.end_offset,
            stream_epoch=self.stream_epoch,
            records=self.records,
            size_bytes=self.size_bytes,
            first_lsn=self.first.lsn,
            gaps=self.gaps,
            batch_starts=self.batch_starts,
        )


class _Tally:
    """Counts the records in a WAL, in total and per partition, for `automq wal inspect`."""

    def __init__(self, see: Deliver | None) -> None:
        self._see = see
        self.records = 0
        self.raw_records = 0
        self.streams: dict[StreamId, _StreamTailBuilder] = {}

    def add(self, records: BlockRecords) -> None:
        if self._see is not None:
            self._see(records)
        for record in records:
            self.records += 1
            if record.header.kind is not RecordKind.BATCH:
                self.raw_records += 1
                continue
            stream = self.streams.get(record.header.stream_id)
            if stream is None:
                stream = self.streams[record.header.stream_id] = _StreamTailBuilder(record)
            stream.add(record)
