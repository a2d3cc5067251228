"""Reads record batches for fetches from the in-memory cache, the WAL or S3, without copying or decompressing them.

The log's start and end offsets are read in one event loop step, so a result is consistent. A read ends at the limit of
its isolation level (`PartitionLog.readable_end`), wherever the records are stored, and never above the high watermark,
below which everything is durable. A read_committed result lists the aborted transactions, which the consumer skips.
"""

import asyncio
import logging
from bisect import bisect_left
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, replace
from functools import partial
from itertools import accumulate, takewhile

from automq_broker.cache.batch_run import BatchRun
from automq_broker.cache.tail import TailCache
from automq_broker.engine.partition import Partition
from automq_broker.engine.remote.reader import ColdBlock, ColdReader
from automq_broker.engine.txn_index.index import AbortedTransactions
from automq_broker.engine.wal.reader import WalReader
from automq_broker.kernel.errors import ClientFault, Corrupt, Refused, Retry
from automq_broker.kernel.ids import ObjectId, Offset, StreamId
from automq_broker.log.partition import Isolation, PartitionLog
from automq_broker.log.transactions import Aborted
from automq_broker.objects.encoder import IndexEntry
from automq_broker.ports import NotFound, WalDevice
from automq_broker.wal.format import BATCH_BYTES_MIN
from automq_broker.wal.writer import WalWriter
from automq_broker.wire import records
from automq_broker.wire.codes import ErrorCode

log = logging.getLogger("automq.read")

_RESOLVE_TRIES = 5
"""A 404 or an overwritten WAL position means that the data has moved. Each attempt locates it again."""

BATCHES_PER_READ_MAX = 4096
"""Upper bound on one partition's batches in a read of the WAL."""

_LOG_INTERVAL_S = 5.0


@dataclass(slots=True)  # COST: one for each partition of each fetch, and a frozen one is several times slower to make
class ReadResult:
    """The result of a read: views of whole batches in offset order, and the watermarks at the same moment.

    The last stable offset is -1 while it is unknown. `aborted` is only set for read_committed.
    """

    segments: list[memoryview]
    size_bytes: int
    high_watermark: Offset
    last_stable_offset: Offset
    log_start_offset: Offset
    aborted: Sequence[Aborted] = ()
    has_more: bool = False
    """Readable records follow these batches."""
    end_offset: int = -1
    """The offset after the last batch. Only set if the batches were read from the WAL or the bucket."""
    sources: Collection[ObjectId] = ()
    """The objects that the batches were read from."""

    def copied(self) -> "ReadResult":
        """Return the same result in a buffer of its own size, because views keep everything alive that was read with them."""
        if len(self.segments) == 1 and memoryview(self.segments[0].obj).nbytes == self.size_bytes:
            return self
        return replace(self, segments=[memoryview(b"".join(self.segments))])

    def cut(self, max_bytes: int) -> "ReadResult":
        """Returns the batches that fit `max_bytes`, and at least all up to the first that has records."""
        if self.size_bytes <= max_bytes:
            return self
        (data,), has_records = self.copied().segments, False
        for position, header in records.iter_headers(data):
            if has_records and position + header.size_bytes > max_bytes:
                return replace(self, segments=[data[:position]], size_bytes=position, end_offset=header.base_offset)
            has_records = has_records or header.records_count > 0
        return self


def _answer(
    log: PartitionLog,
    segments: list[memoryview],
    size_bytes: int,
    aborted: Sequence[Aborted] = (),
    has_more: bool = False,
) -> ReadResult:
    stable = log.last_stable_offset if log.is_stability_known else Offset(-1)
    return ReadResult(segments, size_bytes, log.high_watermark, stable, log.start_offset, aborted, has_more)


class Reader:
    """Reads record batches for Fetch requests from the in-memory cache, the WAL or S3.

    For `when_ownership_confirmed` see Appender, for `load_producers` ProducerLoader.load.
    """

    def __init__(
        self,
        *,
        cache: TailCache,
        cold: ColdReader,
        aborted: AbortedTransactions,
        load_producers: Callable[[Partition], Awaitable[None]],
        writer: WalWriter,
        device: WalDevice,
        when_ownership_confirmed: Callable[[Partition, Callable[[], None]], None],
    ) -> None:
        self._cache = cache
        self._cold = cold
        self.aborted = aborted
        self._load_producers = load_producers
        self._when_ownership_confirmed = when_ownership_confirmed
        self.ring = WalReader(writer, device)
        self._logged: set[str] = set()
        self.tail_bytes_total = 0
        self.storage_errors_total = 0

    def read_now(
        self, partition: Partition, offset: Offset, max_bytes: int, isolation: Isolation = Isolation.READ_UNCOMMITTED
    ) -> ReadResult | None:
        """Read from memory. Return None if the read needs the WAL or the bucket, or the log's end must be confirmed first.

        Raises ClientFault OFFSET_OUT_OF_RANGE below the log start offset.
        """
        log = partition.log
        if offset < log.start_offset:
            raise ClientFault(ErrorCode.OFFSET_OUT_OF_RANGE)
        transactions = log.producers.transactions if isolation is Isolation.READ_COMMITTED else None
        is_unknown = transactions is not None and not log.is_stability_known and max_bytes > 0
        if (offset > log.end_offset and offset > log.gap.stop) or is_unknown:
            return None
        limit = log.readable_end(isolation)
        if offset >= limit or max_bytes <= 0:
            return _answer(log, [], 0)
        if transactions and offset < transactions.aborted_from:
            return None
        if (found := self._cache.views(partition.stream_id, offset, limit, max_bytes)) is None:
            return None
        segments, size, end = found
        if offset in log.gap:  # continue to the first records, as `from_bucket` does
            while end <= log.gap.stop and (more := self._cache.views(partition.stream_id, end, limit, max_bytes)):
                segments, size, end = segments + more[0], size + more[1], more[2]
        self.tail_bytes_total += size
        aborted = () if transactions is None else transactions.aborted_among(offset, end)
        return _answer(log, segments, size, aborted, end < limit)

    def read_pinned(
        self, partition: Partition, offset: Offset, max_bytes: int, reader: str, isolation: Isolation
    ) -> ReadResult | None:
        """Read from the blocks that were read ahead for `reader`. Return None if `read` is needed.

        COST: this saves a task and two lookups for each of the thousands of small ranges that a consumer reads in a second.
        """
        log, stream_id = partition.log, partition.stream_id
        transactions = log.producers.transactions if isolation is Isolation.READ_COMMITTED else None
        if transactions is not None and (not log.is_stability_known or offset < transactions.aborted_from):
            return None
        if not partition.is_open or offset < max(log.start_offset, self._cold.start_offset(stream_id)):
            return None
        limit, sources = log.readable_end(isolation), set[ObjectId]()
        blocks = self._cold.read_pinned(reader, stream_id, offset, max_bytes)
        segments, size, end = _batches_of(blocks, offset, limit, max_bytes, sources)
        if not _has_records(segments):
            return None
        self._cold.planner.delivered(reader, stream_id, offset, end, size)
        aborted = () if transactions is None else transactions.aborted_among(offset, end)
        answer = _answer(log, segments, size, aborted, end < limit)
        answer.end_offset, answer.sources = end, sources
        return answer

    async def readable_end(self, partition: Partition, isolation: Isolation) -> Offset:
        """Return the offset at which a read stops. For read_committed this may wait for transaction state from the bucket.

        Raises ClientFault REQUEST_TIMED_OUT if that state cannot be read, or NOT_LEADER_OR_FOLLOWER.
        """
        log = partition.log
        if isolation is Isolation.READ_COMMITTED and not log.is_stability_known:
            await self._load_producers(partition)
            if not partition.is_open:
                raise ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        return log.readable_end(isolation)

    async def read_once(self, partition: Partition, offset: Offset, max_bytes: int) -> ReadResult:
        """Like `read`, for a coordinator. It keeps what it reads in its own state, so the block cache need not."""
        result = await self.read(partition, offset, max_bytes)
        self._cold.discard(result.sources, partition.stream_id, offset, result.end_offset)
        return result

    async def read(
        self,
        partition: Partition,
        offset: Offset,
        max_bytes: int,
        reader: str = "",
        isolation: Isolation = Isolation.READ_UNCOMMITTED,
    ) -> ReadResult:
        """Read like `read_now`, but wait for the WAL or the bucket if the records are not in memory.

        `reader` identifies the consumer for read-ahead. Raises ClientFault:

        - KAFKA_STORAGE_ERROR if a referenced object is missing or corrupt. The broker keeps running.
        - NOT_LEADER_OR_FOLLOWER if the partition moved meanwhile and the requested records are gone.
        - OFFSET_OUT_OF_RANGE below the log's start, or beyond its end and the gap that follows it.
        """
        if offset > max(partition.log.end_offset, partition.log.gap.stop):
            await self._confirm_end(partition, offset)
        last_error: Exception | None = None
        for _ in range(_RESOLVE_TRIES):
            if (answer := self.read_now(partition, offset, max_bytes, isolation)) is not None:
                return answer
            limit = await self.readable_end(partition, isolation)
            if offset >= limit:
                continue
            tail_start = self._cache.tail_start(partition.stream_id)
            aborted: Sequence[Aborted] = ()
            sources: set[ObjectId] = set()
            try:
                if tail_start is not None and offset >= tail_start:
                    segments, size, end = await self.from_wal(partition, offset, limit, max_bytes)
                else:
                    segments, size, end = await self.from_bucket(
                        partition.stream_id, offset, limit, max_bytes, reader, sources=sources
                    )
                    if isolation is Isolation.READ_COMMITTED:
                        known_from = partition.log.producers.transactions.aborted_from
                        segments, size, end = await self.decided(partition.stream_id, segments, offset, end, known_from)
                if isolation is Isolation.READ_COMMITTED:
                    aborted = await self.aborted.among(partition, offset, end)
                    self.check_sources(sources)
            except (NotFound, Corrupt, Refused, Retry) as error:  # Retry: trimmed from the WAL meanwhile
                if not partition.is_held:  # this broker no longer tracks what the next leader deletes
                    raise ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER, str(error)) from error
                last_error = error
                continue
            answer = _answer(partition.log, segments, size, aborted, end < limit)
            answer.end_offset, answer.sources = end, sources
            return answer
        raise self._storage_error(partition, offset, str(last_error))

    def refreshed(
        self, partition: Partition, offset: Offset, isolation: Isolation, earlier: ReadResult
    ) -> ReadResult | None:
        """Return an earlier result of `read` with the current watermarks, or None if it must be read again.

        Raises ClientFault NOT_LEADER_OR_FOLLOWER or OFFSET_OUT_OF_RANGE if the records may no longer be served.
        """
        log = partition.log
        if not partition.is_open:
            raise ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if offset < log.start_offset:
            raise ClientFault(ErrorCode.OFFSET_OUT_OF_RANGE)
        if not earlier.size_bytes or not self.are_live(earlier.sources):
            return None
        has_more = earlier.has_more or -1 < earlier.end_offset < log.readable_end(isolation)
        return _answer(log, earlier.segments, earlier.size_bytes, earlier.aborted, has_more)

    def _storage_error(self, partition: Partition, offset: Offset, reason: str) -> ClientFault:
        """Count, log and return a storage error.

        COST: each reason is logged once per 5 s; an object may hold thousands of partitions.
        """
        self.storage_errors_total += 1
        if reason not in self._logged:
            self._logged.add(reason)
            asyncio.get_running_loop().call_later(_LOG_INTERVAL_S, self._logged.discard, reason)
            log.error(
                "stored data cannot be read",
                extra={"topic": partition.topic, "partition": partition.index, "offset": offset, "reason": reason},
            )
        return ClientFault(ErrorCode.KAFKA_STORAGE_ERROR, reason)

    async def _confirm_end(self, partition: Partition, offset: Offset) -> None:
        """Confirm that this broker is still the leader, then raise OFFSET_OUT_OF_RANGE if `offset` is beyond the log's end.

        SAFETY: that error makes consumers restart or skip records, and a broker that was replaced without noticing
        lacks the newer records.
        """
        confirmed = asyncio.Event()
        self._when_ownership_confirmed(partition, confirmed.set)
        await confirmed.wait()
        if offset > partition.log.end_offset:
            raise ClientFault(ErrorCode.OFFSET_OUT_OF_RANGE)

    async def from_wal(
        self, partition: Partition, offset: Offset, limit: Offset, max_bytes: int
    ) -> tuple[list[memoryview], int, Offset]:
        """Reads at least one batch that the tail index lists. Raises Retry if it does not list `offset` any more."""
        batches_max = min(BATCHES_PER_READ_MAX, max_bytes // BATCH_BYTES_MIN + 1)
        run = indexed_run(self._cache, partition, offset, self._cache.end_lsn, batches_max=batches_max)
        if not run:
            raise Retry(f"offset {offset} of stream {partition.stream_id} is not in the WAL any more", delay_s=0.0)
        fitting = len(list(takewhile(max_bytes.__ge__, accumulate(run.size))))
        run = run[: max(1, min(fitting, bisect_left(run.base, limit)))]
        evicted = bisect_left(run.lsn, self._cache.held_from)
        cached = b"".join(self._cache.bodies(run.lsn[evicted:], run.size[evicted:]))
        segments = await self.ring.shared(run[:evicted])
        return [*segments, memoryview(cached)] if cached else segments, run.size_bytes, run.end_offset

    async def from_bucket(
        self, stream_id: StreamId, offset: Offset, limit: Offset, max_bytes: int, reader: str, *, sources: set[ObjectId]
    ) -> tuple[list[memoryview], int, Offset]:
        """Read batches from the bucket, and add the objects that were read to `sources`.

        The read continues past batches without records: kafkajs never advances after a response of only empty batches.
        """
        read = partial(self._from_blocks, stream_id, reader=reader, sources=sources)
        segments, size, end = await read(offset, limit, max_bytes)
        more = segments
        while end < limit and not _has_records(more) and self._cold.holds(stream_id, end):
            more, more_size, end = await read(end, limit, max(1, max_bytes - size))
            segments, size = segments + more, size + more_size
        return segments, size, end

    def check_sources(self, sources: set[ObjectId]) -> None:
        """Raise NotFound if a source object was replaced meanwhile. This is the last step of a read_committed read.

        SAFETY: checkpoints that the log cleaner rewrote may omit aborted transactions whose records it removed.
        """
        if not self.are_live(sources):
            raise NotFound(f"one of the objects {sorted(sources)} was replaced meanwhile")

    def are_live(self, sources: Collection[ObjectId]) -> bool:
        """Whether the metadata still lists all these objects."""
        return self._cold.are_live(sources)

    async def decided(
        self, stream_id: StreamId, segments: list[memoryview], offset: Offset, end: Offset, known_from: int
    ) -> tuple[list[memoryview], int, Offset]:
        """Cut a result of `from_bucket` to the prefix whose aborted transactions can be determined now.

        A backlog may have more checkpoints than a fetch can wait for, and an unreadable checkpoint must not block
        earlier records.
        """
        decided_end = await self.aborted.decided_end(stream_id, offset, end, known_from)
        if decided_end < end:
            front, after = _below(segments, decided_end, end)
            if _has_records(front):
                segments, end = front, after
        return segments, sum(map(len, segments)), end

    async def _from_blocks(
        self, stream_id: StreamId, offset: Offset, limit: Offset, max_bytes: int, *, reader: str, sources: set[ObjectId]
    ) -> tuple[list[memoryview], int, Offset]:
        """Read batches below `limit` from cached or fetched blocks.

        The bucket can have more after the partition has moved.
        """
        if offset < self._cold.start_offset(stream_id):
            raise NotFound(f"offset {offset} of stream {stream_id} was deleted meanwhile")
        blocks = await self._cold.read(stream_id, offset, max_bytes)
        segments, size, end = _batches_of(blocks, offset, limit, max_bytes, sources)
        self._cold.planner.delivered(reader, stream_id, offset, end, size)
        if not segments:
            raise NotFound(f"offset {offset} of stream {stream_id} is in no batch of its block")
        return segments, size, end


def _batches_of(
    blocks: Sequence[ColdBlock], offset: Offset, limit: Offset, max_bytes: int, sources: set[ObjectId]
) -> tuple[list[memoryview], int, Offset]:
    """Return the batches in [offset, limit) that fit `max_bytes`, and add their objects to `sources`."""
    segments: list[memoryview] = []
    size, next_offset = 0, offset
    for entry, data, object_id in blocks:
        if entry.first_offset >= limit:
            break
        sources.add(object_id)
        block = memoryview(data)
        begin, end, next_offset = _cut(block, entry, offset, limit, max_bytes - size, is_first=not segments)
        if end > begin:
            segments.append(block[begin:end])
            size += end - begin
        if end < len(block):
            break
    return segments, size, next_offset


def indexed_run(
    cache: TailCache, partition: Partition, offset: Offset, end_lsn: int, *, batches_max: int
) -> BatchRun | None:
    """Returns the durable batches from `offset` on that begin below `end_lsn`; None if the tail index begins later."""
    tail_start = cache.tail_start(partition.stream_id)
    if tail_start is None or offset < tail_start:
        return None
    return cache.run(partition.stream_id, offset, partition.log.high_watermark, end_lsn, batches_max)


def _has_records(segments: Sequence[memoryview]) -> bool:
    return any(header.records_count for segment in segments for _, header in records.iter_headers(segment))


def _below(segments: list[memoryview], limit: Offset, end: Offset) -> tuple[list[memoryview], Offset]:
    """Return the batches that begin below `limit`, and the next offset. The given batches end at `end`."""
    for number, segment in enumerate(segments):
        for position, header in records.iter_headers(segment):
            if header.base_offset >= limit:
                return segments[:number] + ([segment[:position]] if position else []), Offset(header.base_offset)
    return segments, end


def _cut(
    block: memoryview, entry: IndexEntry, offset: Offset, limit: Offset, max_bytes: int, *, is_first: bool
) -> tuple[int, int, Offset]:
    """Return the byte range in a block of the whole batches in [offset, limit) that fit `max_bytes`, and the next offset."""
    after = Offset(entry.last_offset + 1)
    if entry.first_offset >= offset and after <= limit and len(block) <= max_bytes:
        return 0, len(block), after
    begin = end = -1
    for position, header in records.iter_headers(block):
        if header.last_offset < offset:
            continue
        if header.base_offset >= limit:
            return max(begin, 0), max(end, 0), Offset(header.base_offset)
        if begin < 0:
            begin = end = position
        if position + header.size_bytes - begin > max_bytes and not (is_first and end == begin):
            return begin, end, Offset(header.base_offset)
        end = position + header.size_bytes
    return (begin, end, after) if begin >= 0 else (len(block), len(block), after)
