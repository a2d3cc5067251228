"""Finds what the log cleaner needs before a pass: a partition's configs and its dirty offset range."""

import asyncio
import contextlib
import math
from collections.abc import Callable, Container
from itertools import compress

from automq_broker.engine.fetch.reader import Reader
from automq_broker.engine.object_compaction.input_reader import READ_TIMEOUT_S, InputReader, UnreadableObjects
from automq_broker.engine.partition import Partition
from automq_broker.engine.partitions.manager import OpenPartitions
from automq_broker.engine.remote.reader import ColdReader
from automq_broker.kernel.errors import Corrupt, NotMine, Refused, Retry
from automq_broker.kernel.ids import ObjectId, Offset
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.log.checkpoint import EMPTY_BYTES, decode_compacted
from automq_broker.log.partition import Isolation
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.configs.topic import parse
from automq_broker.metadata.rows import OFFSET_MAX, StreamRow
from automq_broker.object_plans.log_cleaning_plan import (
    CleanableRange,
    CleaningConfig,
    CleaningPolicy,
    ForcedPass,
    end_past_min_lag,
    judge,
)
from automq_broker.objects.object_types import ObjectKind
from automq_broker.ports import Clock, Metadata, NotFound
from automq_broker.wire import records

_RANGES_AT_ONCE = 500
"""Ranges scanned per event loop iteration, about 5 ms. A partition that gets records every minute has about 100."""

_NO_LAG_MS = 1 << 62
"""A maximum compaction lag of this value or more means no limit."""

_AGES_S = 10.0
"""The timeout for reading a record's age, and the total time after which a check starts no more such reads.

All passes wait for the check, and thousands of partitions may open at once.
"""


def topic_policy(
    open_partitions: OpenPartitions, partition: Partition, *, is_deferred: bool, minimum_ms: int
) -> CleaningPolicy:
    """Return the cleaning policy from the topic's effective configs. Neither lag is below the minimum retention."""

    def value(name: str) -> str:
        return open_partitions.effective_config(partition, name)

    if "compact" not in value("cleanup.policy").split(","):
        raise NotMine(f"{partition.topic} is not compacted any more")
    if open_partitions.is_on_hold(partition):
        raise NotMine(f"{partition.topic} was restored, and its hold is not released")
    ratio = parse("min.cleanable.dirty.ratio", value("min.cleanable.dirty.ratio"))  # as Java does: 0.5f is valid
    assert isinstance(ratio, float)
    return CleaningPolicy(
        min_cleanable_dirty_ratio=ratio,
        min_compaction_lag_ms=max(int(value("min.compaction.lag.ms")), minimum_ms),
        max_compaction_lag_ms=max(int(value("max.compaction.lag.ms")), minimum_ms),
        delete_retention_ms=int(value("delete.retention.ms")),
        segment_ms=int(value("segment.ms")),
        segment_bytes=int(value("segment.bytes")),
        is_deferred=is_deferred,
    )


def _has_new_deadline(dirt: CleanableRange, last: CleanableRange) -> bool:
    """Whether a maximum lag applies that the last check did not track: after an open, a pass or a config change."""
    if dirt.is_due or dirt.policy is None or (dirt.policy == last.policy and not last.is_age_put_off):
        return False
    return dirt.policy.max_compaction_lag_ms < _NO_LAG_MS


class DirtyRangeFinder:
    """Finds the offsets of each compacted partition that the log cleaner has yet to compact (the dirty range).

    Methods raise ClientFault or NotMine for a deleted or moved partition, and the errors of bucket reads.
    """

    def __init__(
        self,
        *,
        metadata: Metadata,
        open_partitions: OpenPartitions,
        takes: Callable[[Partition], bool],
        policy_of: Callable[[Partition], CleaningPolicy],
        reader: Reader,
        cold: ColdReader,
        reads: InputReader,
        clock: Clock,
    ) -> None:
        self._metadata = metadata
        self._open_partitions = open_partitions
        self._takes = takes
        self._policy_of = policy_of
        self._reader = reader
        self._cold = cold
        self._reads = reads
        self._clock = clock
        self._silent: set[ObjectId] = set()
        """Objects whose read timed out in this check.

        Thousands of partitions may end in one object, and all others would wait.
        """
        self._late: set[ObjectId] = set()
        """Objects whose age read, which has a shorter timeout, timed out at its second attempt."""
        self._second_try_at: dict[ObjectId, float] = {}
        """When to retry an age read, so that a short outage loses no age.

        With more attempts, hanging objects would use up every check's time for age reads.
        """
        self._ages_s = 0.0
        self._ranges_walked = 0

    def begin(self) -> None:
        """Start a new check, in which every object may be requested again."""
        self._silent.clear()
        self._late.clear()
        live = self._metadata.state.objects
        self._second_try_at = {each: at for each, at in self._second_try_at.items() if each in live}
        self._ages_s = 0.0

    def partitions(self) -> Steps[list[Partition]]:
        """Return the open partitions that this cleaner is responsible for."""
        held = list(self._open_partitions.by_stream.values())
        are_taken = yield from mapped(self._takes, held, 1)
        return [each for each in compress(held, are_taken) if each.is_open]

    def policy(self, partition: Partition) -> CleaningPolicy:
        """Return the partition's current cleaning policy."""
        if not partition.is_open:
            raise NotMine(f"{partition.topic}-{partition.index} is not served here any more")
        return self._policy_of(partition)

    async def catch_up(self) -> bool:
        """Bring the copy of the metadata up to date; False if no controller answers."""
        try:
            await self._metadata.submit(CATCH_UP)
        except Retry:
            return False
        return True

    def start_of(self, partition: Partition) -> Offset:
        """Return the offset from which a pass reads. It is below the log start offset while records are hidden."""
        return self._cold.start_offset(partition.stream_id)

    def end_of(self, partition: Partition, objects: Container[ObjectId]) -> Offset | None:
        """Return the end of the partition's last range in these objects, or None if they hold none of its ranges."""
        stream = self._metadata.state.stream(partition.stream_id)
        return max((span.end for span in (stream.ranges if stream else ()) if span.object_id in objects), default=None)

    async def compacted_to(self, partition: Partition) -> Offset:
        """Return where the last pass of any leader ended, from the newest checkpoint that says.

        Too low a value only costs work.
        """
        for span in reversed(self._stream(partition).ranges):
            row = self._metadata.state.objects.get(span.object_id)
            if span.checkpoint_length <= EMPTY_BYTES or (row is not None and row.kind != ObjectKind.STREAM):
                continue
            with contextlib.suppress(UnreadableObjects, Corrupt, Refused):  # the pass reports it
                if found := decode_compacted(await self._reads.checkpoint_of(span)):
                    return found
        return Offset(0)

    def forced_pass(
        self, partition: Partition, compacted_to: Offset, *, may_have_tombstones: bool, is_urgent: bool
    ) -> ForcedPass | None:
        """Return the pass that erases all that can be erased now, or None if there is nothing."""
        stream, objects = self._stream(partition), self._metadata.state.objects
        end = end_past_min_lag(stream, objects, compacted_to, self._clock.deletion_ms(), self.policy(partition))
        has_tombstones = may_have_tombstones and bool(stream.ranges) and stream.start_offset < compacted_to
        return ForcedPass(end, has_tombstones, is_urgent) if end > compacted_to or has_tombstones else None

    def has_records_from(self, partition: Partition, offset: Offset) -> bool:
        """Whether the bucket has records of the partition at or after this offset."""
        return any(span.records for span in self._stream(partition).ranges if span.end > offset)

    async def dirt(
        self,
        partition: Partition,
        compacted_to: Offset,
        last: CleanableRange,
        config: CleaningConfig,
        forced: ForcedPass | None,
    ) -> CleanableRange:
        """Return the partition's dirty range (see `judge`). `last` is the result of the previous check.

        COST: transactions are looked up in the bucket only if a pass would be due without them.
        """
        since_ms = last.since_ms

        def below(stable_end: int) -> CleanableRange:
            state, stream = self._metadata.state, self._stream(partition)
            self._ranges_walked += len(stream.ranges)
            return judge(
                stream,
                state.objects,
                stored_bytes=state.stored_bytes(partition.stream_id),
                compacted_to=compacted_to,
                stable_end=stable_end,
                since_ms=since_ms,
                now_ms=(now_ms := self._clock.now_ms()),
                doubt_ms=now_ms - self._clock.deletion_ms(),
                policy=self.policy(partition),
                config=config,
                forced=forced,
            )

        if self._ranges_walked >= _RANGES_AT_ONCE:
            self._ranges_walked = 0
            await asyncio.sleep(0)
        dirt = below(OFFSET_MAX)
        if _has_new_deadline(dirt, last) and (object_id := self._object_to_date(partition, compacted_to)) is not None:
            if self._ages_s >= _AGES_S or self._clock.monotonic() < self._second_try_at.get(object_id, -math.inf):
                return dirt._replace(is_age_put_off=True)
            if first_ms := await self._first_dirty_ms(partition, compacted_to, object_id):
                since_ms = min(first_ms, since_ms or first_ms)
                dirt = below(OFFSET_MAX)
            dirt = dirt._replace(is_age_put_off=object_id in self._second_try_at)
        return below(await self._stable_end(partition)) if dirt.is_due else dirt

    def _object_to_date(self, partition: Partition, compacted_to: Offset) -> ObjectId | None:
        """Return the object of the first dirty batch if no earlier range gives its age.

        A merged object is newer than its records.
        """
        spans = self._metadata.state.ranges_from(partition.stream_id, 0, 1)
        if not spans or spans[0].end <= compacted_to or spans[0].object_id in self._late:
            return None
        return spans[0].object_id

    async def _first_dirty_ms(self, partition: Partition, compacted_to: Offset, object_id: ObjectId) -> int | None:
        """Return the timestamp of the first dirty batch, or None if it is unavailable."""
        offset, began = max(compacted_to, partition.log.start_offset), self._clock.monotonic()
        is_second_try = self._second_try_at.pop(object_id, None) is not None
        try:
            async with asyncio.timeout(_AGES_S):
                piece = await self._cold.block(partition.stream_id, offset)
        except TimeoutError:
            if is_second_try:
                self._late.add(object_id)
            else:
                self._second_try_at[object_id] = began + READ_TIMEOUT_S
            return None
        except (NotFound, Corrupt, Refused):  # the pass reports it
            return None
        finally:
            self._ages_s += self._clock.monotonic() - began
        headers = (header for _, header in records.iter_headers(memoryview(piece.block)))
        return next(
            (each.max_timestamp for each in headers if each.last_offset >= offset and each.max_timestamp > 0), None
        )

    async def _stable_end(self, partition: Partition) -> Offset:
        """Return the last stable offset of the data in the bucket.

        SAFETY: a commit marker counts only once it is in the bucket. If it is lost with its WAL volume, the transaction
        may be aborted, and the values that it superseded must still exist.
        """
        last = self._stream(partition).ranges[-1]
        if last.object_id in self._silent and last.checkpoint_length > EMPTY_BYTES:
            raise TimeoutError
        try:
            async with asyncio.timeout(READ_TIMEOUT_S):
                stored = await self._reader.aborted.stable_end_at(last)
        except TimeoutError:
            self._silent.add(last.object_id)
            raise
        except (NotFound, Corrupt) as loss:
            raise UnreadableObjects({last.object_id: str(loss)}) from loss
        return min(stored, await self._reader.readable_end(partition, Isolation.READ_COMMITTED))

    def _stream(self, partition: Partition) -> StreamRow:
        stream = self._metadata.state.stream(partition.stream_id)
        if stream is None:
            raise NotMine(f"{partition.topic} was deleted")
        return stream
