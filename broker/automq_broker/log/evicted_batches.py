"""What a partition keeps of its evicted producers, so that an eviction never lets a retry be appended again.

An evicted producer leaves a row of 26 bytes for each of its last five batches. A retry that has a row gets its original
offsets. Rows are limited too, and the oldest are then dropped. Only their bounds remain: the ranges of their producer
ids, timestamps and sequences. A batch within all these bounds may be a retry, and is refused. New producers have higher
ids and new batches have later timestamps, so this can only hit an old producer that writes old timestamps.

Rows and bounds expire like producers, and are stored in the checkpoint. Its field has, per chunk: CHUNK, then its rows.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from struct import Struct, error
from typing import Final, NamedTuple

from automq_broker.kernel.errors import ClientFault, Corrupt
from automq_broker.log.checkpoint import Buffer
from automq_broker.log.producer import (
    FIELDS,
    WINDOW_FIELDS,
    BatchSeen,
    Producer,
    comes_after,
    first_sequence_of,
    last_sequence_of,
)
from automq_broker.wire.batches import TRANSACTIONAL
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.records import BatchHeader

ROWS_MAX: Final = 50_000
"""The limit for one partition. COST: each of its uploads includes the rows."""

ROW: Final = Struct("<qhiiq")
CHUNK: Final = Struct("<?qqqqiqqI")
"""The fields of `_Bounds`, and the number of rows."""

_CHUNK_ROWS: Final = 128
"""A chunk with this many rows is full."""
_PRODUCERS_AT_ONCE: Final = 32
_MERGED_MS: Final = 3_600_000
"""The bounds of dropped rows are merged per hour of activity, so that their number is limited and old ones expire."""
_AHEAD_MS: Final = 60_000


class _Row(NamedTuple):
    producer_id: int
    epoch: int
    first_sequence: int
    offset_delta: int
    last_offset: int


class _Bounds(NamedTuple):
    """The extremes of some batches."""

    is_ahead: bool
    """Whether their timestamps were in the future. Those stay apart, or the bounds would cover others' new batches."""
    id_min: int
    id_max: int
    timestamp_min: int
    timestamp_max: int
    sequence_max: int
    offset_max: int
    active_ms: int

    def merged(self, other: "_Bounds") -> "_Bounds":
        return _Bounds(
            self.is_ahead,
            min(self.id_min, other.id_min),
            max(self.id_max, other.id_max),
            min(self.timestamp_min, other.timestamp_min),
            max(self.timestamp_max, other.timestamp_max),
            max(self.sequence_max, other.sequence_max),
            max(self.offset_max, other.offset_max),
            max(self.active_ms, other.active_ms),
        )


@dataclass(slots=True, eq=False)
class Chunk:
    """The rows of producers that were evicted one after the other, with their bounds. It has none once they are dropped."""

    bounds: _Bounds
    rows: bytearray

    def rows_of(self, producer_id: int) -> Iterator[_Row]:
        """Yield a producer's rows."""
        key, at = producer_id.to_bytes(8, "little"), -1
        while (at := self.rows.find(key, at + 1)) >= 0:
            if at % ROW.size == 0:
                yield _Row(*ROW.unpack_from(self.rows, at))

    def keeping(self, is_kept: Callable[[_Row], bool]) -> "Chunk | None":
        """Return a copy with some of the rows, or None if it loses all of them."""
        rows = b"".join(ROW.pack(*each) for each in ROW.iter_unpack(self.rows) if is_kept(_Row(*each)))
        return Chunk(self.bounds, bytearray(rows)) if rows or not self.rows else None


class EvictedBatches:
    """The last batches of one partition's evicted producers. Invariant: `row_count` <= ROWS_MAX."""

    __slots__ = ("chunks", "is_needed", "row_count")

    def __init__(self) -> None:
        self.chunks: list[Chunk] = []
        """Oldest first. All rows of one eviction of a producer are in the same chunk."""
        self.row_count = 0
        self.is_needed = True
        """False in a coordinator's log. It never retries a batch, and numbers those of an unknown producer from 0 again."""

    def add(self, producers: Iterable[tuple[int, Producer]]) -> None:
        """Keep the last batches of producers that are being evicted, which are given with their ids."""
        by_kind: dict[bool, list[tuple[int, Producer]]] = {False: [], True: []}
        for producer_id, producer in producers:
            if producer.window and self.is_needed:
                by_kind[max(_timestamps(producer)) > producer.active_ms + _AHEAD_MS].append((producer_id, producer))
        for is_ahead, found in by_kind.items():
            for start in range(0, len(found), _PRODUCERS_AT_ONCE):
                self._append(_chunk_of(found[start : start + _PRODUCERS_AT_ONCE], is_ahead=is_ahead))
        self._keep_limit()

    def _append(self, new: Chunk) -> None:
        last = next((each for each in reversed(self.chunks) if each.bounds.is_ahead == new.bounds.is_ahead), None)
        if last is not None and 0 < len(last.rows) < _CHUNK_ROWS * ROW.size:
            last.bounds = last.bounds.merged(new.bounds)
            last.rows += new.rows
        else:
            self.chunks.append(new)
        self.row_count += len(new.rows) // ROW.size

    def check(self, header: BatchHeader, *, is_log_append_time: bool) -> BatchSeen | None:
        """Return the original of a retried batch, or None if no evicted producer can have had this batch appended.

        Raises ClientFault: Kafka's errors for an older epoch and for a batch older than the last five, and
        UNKNOWN_SERVER_ERROR if only bounds are left to decide. After any error about sequences, a client would send the
        batch again under a new epoch.
        """
        producer_id, epoch, first = header.producer_id, header.producer_epoch, header.base_sequence
        chunks = [each for each in self.chunks if each.bounds.id_min <= producer_id <= each.bounds.id_max]
        rows = [row for each in chunks for row in each.rows_of(producer_id)]
        newest = max(rows, key=lambda row: row.last_offset, default=None)
        if newest is not None:
            if epoch < newest.epoch:
                text = f"Epoch of producer {producer_id} is {epoch}, which is smaller than the last seen epoch"
                raise ClientFault(ErrorCode.INVALID_PRODUCER_EPOCH, f"{text} {newest.epoch}")
            if epoch > newest.epoch or comes_after(first, last_sequence_of(newest.first_sequence, newest.offset_delta)):
                return None
        for row in rows:
            if (row.epoch, row.first_sequence, row.offset_delta) == (epoch, first, header.last_offset_delta):
                last, timestamp = row.last_offset, -1 if is_log_append_time else header.max_timestamp
                return BatchSeen(
                    first, last_sequence_of(first, row.offset_delta), last - row.offset_delta, last, timestamp
                )
        if any(not each.rows and _may_include(each.bounds, header, is_log_append_time) for each in chunks):
            raise ClientFault(
                ErrorCode.UNKNOWN_SERVER_ERROR,
                f"The batch of producer {producer_id} may be stored already. The partition has had too many other "
                "producers to tell. A restarted producer is not affected.",
            )
        if newest is not None:
            text = f"Out of order sequence number for producer {producer_id}: {first} (incoming seq. number)"
            raise ClientFault(ErrorCode.OUT_OF_ORDER_SEQUENCE_NUMBER, f"{text}, which is older than its last batches")
        return None

    def drop_oldest_rows(self) -> None:
        """Drop the rows of the oldest chunk that has any, and keep its bounds."""
        index, chunk = next((index, each) for index, each in enumerate(self.chunks) if each.rows)
        self.row_count -= len(chunk.rows) // ROW.size
        chunk.rows = bytearray()
        for earlier in self.chunks[:index]:
            if _period(earlier.bounds) == _period(chunk.bounds):
                earlier.bounds = earlier.bounds.merged(chunk.bounds)
                del self.chunks[index]
                return

    def expire(self, until_ms: int) -> None:
        """Forget the chunks whose producers were all last active at or before this time."""
        if self.chunks:
            self._replace([each for each in self.chunks if each.bounds.active_ms > until_ms])

    def forget_ids_below(self, producer_id: int) -> None:
        """Forget the producers of a link's source, whose ids local producers may get too."""
        self._replace(list(self._from_id(producer_id)))

    def put_below(self, older: list[Chunk]) -> None:
        """Add the chunks of a checkpoint."""
        self._replace(older + self.chunks)
        self._keep_limit()

    def encode(self, offset: int, ids_from: int) -> bytes:
        """Return the checkpoint's field, without lower producer ids.

        SAFETY: it has no rows at or above `offset`, because a crash may still lose those batches.
        """
        parts: list[Buffer] = []
        for whole in self._from_id(ids_from):
            chunk = whole if whole.bounds.offset_max < offset else whole.keeping(lambda row: row.last_offset < offset)
            if chunk is not None:
                parts += CHUNK.pack(*chunk.bounds, len(chunk.rows) // ROW.size), chunk.rows
        return b"".join(parts)

    def _from_id(self, lowest: int) -> Iterator[Chunk]:
        for each in self.chunks:
            if each.bounds.id_min >= lowest:
                yield each
            elif each.bounds.id_max >= lowest and (rest := each.keeping(lambda row: row.producer_id >= lowest)):
                yield Chunk(rest.bounds._replace(id_min=lowest), rest.rows)

    def _replace(self, chunks: list[Chunk]) -> None:
        self.chunks = chunks
        self.row_count = sum(len(each.rows) for each in chunks) // ROW.size

    def _keep_limit(self) -> None:
        while self.row_count > ROWS_MAX:
            self.drop_oldest_rows()


def decode_chunks(data: Buffer) -> list[Chunk]:
    """Return the chunks in a checkpoint's field. Raises Corrupt."""
    chunks, position = [], 0
    try:
        while position < len(data):
            *bounds, count = CHUNK.unpack_from(data, position)
            start = position + CHUNK.size
            position = start + count * ROW.size
            chunks.append(Chunk(_Bounds(*bounds), bytearray(data[start:position])))
    except error as problem:
        raise Corrupt("the evicted batches of a producer checkpoint are cut short") from problem
    if position != len(data):
        raise Corrupt("the evicted batches of a producer checkpoint are cut short")
    return chunks


def _chunk_of(producers: Sequence[tuple[int, Producer]], *, is_ahead: bool) -> Chunk:
    """COST: one eviction can have 20 000 producers, so this reads their windows without `Producer.batches`."""
    rows = []
    for producer_id, producer in producers:
        window = producer.window[-WINDOW_FIELDS:]
        for at in range(0, len(window), FIELDS):
            last_sequence, delta, last_offset, _ = window[at : at + FIELDS]
            rows.append((producer_id, producer.epoch, first_sequence_of(last_sequence, delta), delta, last_offset))
    ids, _, sequences, _, offsets = zip(*rows, strict=True)
    times = [each for _, producer in producers for each in _timestamps(producer)]
    active_ms = max(producer.active_ms for _, producer in producers)
    bounds = _Bounds(is_ahead, min(ids), max(ids), min(times), max(times), max(sequences), max(offsets), active_ms)
    return Chunk(bounds, bytearray().join(ROW.pack(*each) for each in rows))


def _timestamps(producer: Producer) -> Sequence[int]:
    return producer.window[-WINDOW_FIELDS:][FIELDS - 1 :: FIELDS]


def _period(bounds: _Bounds) -> tuple[bool, int]:
    return bounds.is_ahead, bounds.active_ms // _MERGED_MS


def _may_include(bounds: _Bounds, header: BatchHeader, is_log_append_time: bool) -> bool:
    """Whether a batch may be one of those with these bounds, also under a new epoch.

    A transaction's batch is not, because its producer is evicted only after the transaction has ended. With
    LogAppendTime the bounds have the broker's times, which are later than the producer's.
    """
    if header.attributes & TRANSACTIONAL or header.base_sequence > bounds.sequence_max:
        return False
    return header.max_timestamp <= bounds.timestamp_max and (
        is_log_append_time or header.max_timestamp >= bounds.timestamp_min
    )
