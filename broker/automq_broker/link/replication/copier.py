"""Appends the batches that a link has fetched to their partitions, through the WAL and at the source's offsets.

Clients come first: the copier leaves part of the WAL's free space to them, and yields the event loop after each slice of
work.
"""

import asyncio
import math
from functools import partial
from typing import Final

from automq_broker.engine.engine import Engine
from automq_broker.engine.partition import Partition
from automq_broker.engine.produce.appender import RECORD_OVERHEAD_BYTES
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import Offset
from automq_broker.link.replication.follower import Follower
from automq_broker.link.rules.batches import CopyFailed, confirms, fillers, is_skipped_filler, whole_batches
from automq_broker.link.rules.schedule import seconds_until_deleted
from automq_broker.link.source import Fetched
from automq_broker.metadata.links import Reason, is_deleted_by_retention
from automq_broker.ports import Buffer
from automq_broker.wire.batches import BatchHeader, iter_headers

_SLICE_BYTES: Final = 512 << 10
"""The work between two yields, about a millisecond. Each batch also counts with its WAL overhead."""

_ROOM_POLL_S: Final = 0.005
_STALLED_S: Final = 2.0
_READS_AT_ONCE: Final = 16


class _Interrupted(Exception):
    """Raised when a partition may no longer take the response that is being appended."""


class Copier:
    """Writes to the logs of linked partitions. It is their only writer until promotion."""

    def __init__(self, engine: Engine) -> None:
        self._engine = engine
        self._clock = engine.outside.clock
        unpaced_bytes = int(engine.admission.capacity_bytes * engine.config.ring_soft_fraction)
        self._reserve_bytes = unpaced_bytes // 4
        """The WAL space that stays free for clients."""
        self._batch_bytes_max = unpaced_bytes // 2
        self._slice_left = _SLICE_BYTES
        self._reads = asyncio.Semaphore(_READS_AT_ONCE)

    async def prepare(self, follower: Follower) -> None:
        """Load the partition's producer state, and find where its copy begins and ends. Retries until it closes."""
        while follower.partition.is_open:
            try:
                async with self._reads:
                    await self._engine.producers.load(follower.partition)
                    follower.last = await self._last_batch(follower)
                    if not follower.was_caught_up:
                        await self._find_beginning(follower)
            except ClientFault as fault:
                follower.stall(f"the copy cannot be read: {fault}", self._clock.monotonic())
                await follower.backoff.wait()
            else:
                follower.is_prepared = True
                follower.clear_stall()
                return

    async def _last_batch(self, follower: Follower) -> BatchHeader | None:
        partition = follower.partition
        await self._engine.appender.wait_durable(is_copied=partition.is_copied)
        end = partition.log.high_watermark
        while end > partition.log.start_offset:
            header = await _header_at(partition, Offset(end - 1))
            if header.records_count:
                return header
            end = Offset(header.base_offset)
        return None

    async def _find_beginning(self, follower: Follower) -> None:
        """Set `lowest_start` past the skipped offsets that an earlier leader has filled and not yet deleted.

        SAFETY: the source's start does not show them, because an undeletion may have lowered it since.
        """
        partition = follower.partition
        offset = partition.log.start_offset
        while offset < partition.log.high_watermark:
            header = await _header_at(partition, offset)
            if not is_skipped_filler(header):
                return
            offset = Offset(header.last_offset + 1)
            follower.lowest_start = max(follower.lowest_start, offset)

    async def copy(self, follower: Follower, fetched: Fetched) -> None:
        """Append one partition's part of a fetch response. Raises CopyFailed; the batches before the fault are kept."""
        generation, now, now_ms = follower.generation, self._clock.monotonic(), self._clock.now_ms()
        log = follower.partition.log
        try:
            if fetched.records:
                await self._copy_batches(follower, fetched, generation, now_ms)
            if follower.expected is not None or fetched.high_watermark < log.end_offset:
                # A new leader's high watermark may lag for a moment, so only the source's log end decides.
                follower.has_range_error = not fetched.records and fetched.high_watermark < log.end_offset
                if follower.has_range_error or follower.expected is not None:
                    return
            if log.end_offset < follower.position == fetched.high_watermark:
                await self._fill(follower, follower.position, fetched, generation, now_ms)
        except _Interrupted:
            return
        stable = min(fetched.stable_offset, fetched.high_watermark)  # Kafka reads the high watermark first
        if follower.position >= fetched.high_watermark and log.producers.transactions.open_count:
            _check_markers(follower, min(follower.source_stable, stable))
        follower.is_confirmed = True
        follower.source_start = fetched.log_start
        follower.source_stable = stable if stable > fetched.log_start else -1
        follower.observe(fetched.high_watermark, now, now_ms)

    async def _copy_batches(self, follower: Follower, fetched: Fetched, generation: int, now_ms: int) -> None:
        log, requested = follower.partition.log, follower.fetch_offset
        if not log.end_offset:
            follower.reached_ms = now_ms
        is_late = log.is_compacted and now_ms - follower.reached_ms > self.delete_retention_ms(follower)
        for header, batch in whole_batches(fetched.records, is_compacted=log.is_compacted):
            end = header.base_offset + header.last_offset_delta + 1
            if end <= requested:
                continue
            if (expected := follower.expected) is not None:
                follower.is_verified = confirms(expected, header, is_compacted=log.is_compacted)
                follower.expected = None
                if follower.is_verified:
                    continue
            if log.is_compacted and end <= log.end_offset:
                continue  # our log cleaner has removed this batch before the source's has
            if is_late and (header.base_offset > follower.position or header.records_count <= header.last_offset_delta):
                follower.check_below = max(follower.check_below, fetched.stable_offset, end)
                if follower.must_store_unchecked:
                    raise _Interrupted
            if not header.records_count:
                if header.is_control and header.producer_id in follower.open_transactions():
                    raise _marker_missing(follower, follower.open_transactions()[header.producer_id])
                follower.position = max(follower.position, end)
                continue
            if header.base_offset != log.end_offset:
                _check_place(header, log.end_offset, fetched.high_watermark)
                await self._fill(follower, header.base_offset, fetched, generation, now_ms)
            if not self._try_append(follower, header, batch, now_ms):
                await self._append_later(follower, header, batch, generation, now_ms)
            follower.last, follower.position = header, end
            follower.copied_bytes += len(batch)

    def delete_retention_ms(self, follower: Follower) -> int:
        """Return how long the source keeps a tombstone or a marker that its log cleaner could remove."""
        return int(self._engine.open_partitions.effective_config(follower.partition, "delete.retention.ms"))

    def seconds_until_expiry(self, follower: Follower) -> float:
        """Estimate when the source deletes the next record to copy, or a tombstone. The copy has the source's configs."""
        partition, last, now_ms = follower.partition, follower.last, self._clock.now_ms()
        config = partial(self._engine.open_partitions.effective_config, partition)
        seconds = math.inf
        if partition.log.is_compacted:
            tombstones_s = (follower.reached_ms + self.delete_retention_ms(follower) - now_ms) / 1000
            seconds = tombstones_s if tombstones_s > 0 else math.inf
        if not is_deleted_by_retention(config("cleanup.policy")):
            return seconds
        if last is None:
            return 0.0
        offset_bytes = last.size_bytes / (last.last_offset_delta + 1)
        records_s = seconds_until_deleted(
            retention_ms=int(config("retention.ms")),
            retention_bytes=int(config("retention.bytes")),
            age_ms=now_ms - last.max_timestamp if last.max_timestamp >= 0 else 0,
            backlog_bytes=(follower.source_end - follower.position) * offset_bytes,
            growth_bytes_per_s=follower.source_offsets_per_s(self._clock.monotonic()) * offset_bytes,
        )
        return min(seconds, records_s)

    async def _fill(self, follower: Follower, end: int, fetched: Fetched, generation: int, now_ms: int) -> None:
        """Fill the log up to `end`. In a gap, first abort the open transactions, whose markers may have been there.

        All their records so far are deleted with the gap. If one is still open at the source, its next batch begins it
        again here, and its real marker decides.
        """
        log = follower.partition.log
        room = min(end, follower.gap_end) - log.end_offset
        for producer_id in _likely_ended(follower, fetched)[:room] if room > 0 else ():
            await self._append(follower, *follower.abort_marker(producer_id, now_ms, fences=False), generation, now_ms)
        for header, batch in fillers(log.end_offset, min(end, follower.lowest_start), is_skipped=True):
            await self._append(follower, header, batch, generation, now_ms)
        for header, batch in fillers(log.end_offset, end):
            await self._append(follower, header, batch, generation, now_ms)

    async def _append(
        self, follower: Follower, header: BatchHeader, batch: Buffer, generation: int, now_ms: int
    ) -> None:
        if not self._try_append(follower, header, batch, now_ms):
            await self._append_later(follower, header, batch, generation, now_ms)

    def _try_append(self, follower: Follower, header: BatchHeader, batch: Buffer, now_ms: int) -> bool:
        size = len(batch) + RECORD_OVERHEAD_BYTES
        if self._slice_left <= 0 or size > self._batch_bytes_max:
            return False
        if not self._engine.admission.is_free(size + self._reserve_bytes):
            return False
        if follower.partition.is_copied and self._engine.copy_queue.refusal():
            return False
        self._slice_left -= size
        self._engine.appender.write_copy(follower.partition, batch, header, now_ms)
        return True

    async def _append_later(
        self, follower: Follower, header: BatchHeader, batch: Buffer, generation: int, now_ms: int
    ) -> None:
        """Append after a yield, or once the WAL has space. Raises _Interrupted if the partition has stopped meanwhile."""
        if len(batch) + RECORD_OVERHEAD_BYTES > self._batch_bytes_max:
            raise CopyFailed(
                Reason.BATCH_TOO_LARGE,
                f"the batch at offset {header.base_offset} has {len(batch)} bytes, and this broker's write-ahead log "
                f"takes at most {self._batch_bytes_max - RECORD_OVERHEAD_BYTES} from a link. Raise s3.wal.capacity",
            )
        began = self._clock.monotonic()
        while True:
            if self._slice_left > 0:
                self._engine.uploader.press()
                if self._clock.monotonic() - began > _STALLED_S:
                    refusal = follower.partition.is_copied and self._engine.copy_queue.refusal()
                    follower.stall(refusal or "the write-ahead log has no space for the copy", began)
            await asyncio.sleep(_ROOM_POLL_S if self._slice_left > 0 else 0)
            self._slice_left = _SLICE_BYTES
            if follower.generation != generation:
                raise _Interrupted
            if self._try_append(follower, header, batch, now_ms):
                return


async def _header_at(partition: Partition, offset: Offset) -> BatchHeader:
    segments = await partition.read(offset, 1)
    _, header = next(iter_headers(b"".join(segments)))
    return header


def _likely_ended(follower: Follower, fetched: Fetched) -> list[int]:
    """Return the producers with open transactions. A gap may have too few offsets for all, so the order matters.

    Those that write again after the gap are last, because a later marker of the source will end their transactions.
    """
    firsts = follower.open_transactions()
    batches = whole_batches(fetched.records, is_compacted=follower.partition.log.is_compacted) if firsts else ()
    continuing = {header.producer_id for header, _ in batches}
    return sorted(firsts, key=lambda each: (each in continuing, firsts[each]))


def _check_place(header: BatchHeader, copied_end: int, high_watermark: int) -> None:
    """Raise CopyFailed unless a gap can precede this batch. The checksum does not cover its base offset."""
    if header.base_offset < copied_end:
        raise CopyFailed(
            Reason.DIVERGED,
            f"the source has a batch from offset {header.base_offset} to {header.last_offset}, but the copy has other "
            f"batches up to offset {copied_end}",
        )
    if header.base_offset > high_watermark:
        raise CopyFailed(
            Reason.CORRUPT_BATCH, f"the source returned a batch at offset {header.base_offset}, beyond its log's end"
        )


def _check_markers(follower: Follower, source_stable: int) -> None:
    """Raise CopyFailed if a transaction is open in a complete copy although the source has ended it.

    `source_stable` is the lower stable offset of the last two responses. Kafka does not read that offset and the high
    watermark atomically, so one response alone may be past a transaction that has just begun or ended.
    """
    if follower.partition.log.producers.transactions.first_unstable >= source_stable:
        return
    first = min(follower.open_transactions().values())
    if first < source_stable:
        raise _marker_missing(follower, first)


def _marker_missing(follower: Follower, first: int) -> CopyFailed:
    reason = Reason.TOO_LATE if follower.partition.log.is_compacted else Reason.DIVERGED
    return CopyFailed(reason, f"the source no longer has the marker of the transaction that began at offset {first}")
