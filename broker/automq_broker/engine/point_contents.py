"""Finds out whether a restore point holds records that have been deleted, so that it delays an erasure.

A point also keeps objects that were only merged or rewritten, so its pinned objects prove nothing. After an erasure's
rewrites, the live objects hold no deleted records. A point therefore holds some in two cases:

- It stores more records of a partition than the live objects do below the same offset. This covers purges, retention,
  DeleteRecords and compaction alike.
- One of its objects has a range that was deleted before the point was taken.

Internal topics are left out, as in the rest of an erasure.
"""

from collections import Counter
from typing import Final, NamedTuple

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.concurrency.time_slicer import SLICE_COST, TimeSlicer, run_sliced
from automq_broker.engine.data_store import DataStore
from automq_broker.engine.object_compaction.input_reader import InputReader, UnreadableObjects
from automq_broker.kernel.errors import Corrupt, NotMine, Refused
from automq_broker.kernel.ids import ObjectId, StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata.keyspaces import Point
from automq_broker.metadata.rows import RangeRow, original_name
from automq_broker.metadata.serde.point import StoredPoint, decode_point
from automq_broker.metadata.serde.snapshots import restore
from automq_broker.metadata.state import State
from automq_broker.metadata.tables import Stream
from automq_broker.object_plans.object_compaction import PlannedRead
from automq_broker.objects import keys
from automq_broker.ports import BucketDenied, BucketUnavailable, Metadata, NotFound
from automq_broker.wire import records

_READ_ATTEMPTS: Final = 3
_READ_ERRORS: Final = (NotFound, Corrupt, Refused, BucketDenied, BucketUnavailable, UnreadableObjects, NotMine)


class DeletedRecords(NamedTuple):
    """The deleted records that a restore point holds."""

    topics: list[str]
    """The topics whose records were deleted after the point."""
    has_earlier: bool = False
    """Whether its objects hold records that were deleted before it. Their topics are unknown."""
    failure: str = ""
    """Why the point could not be compared, in which case it may hold anything."""

    def __bool__(self) -> bool:
        return bool(self.topics or self.has_earlier or self.failure)


class PointContents:
    """Compares restore points with the current metadata. COST: it holds the metadata of one point in memory."""

    def __init__(self, *, metadata: Metadata, store: DataStore, reads: InputReader) -> None:
        self._metadata = metadata
        self._store = store
        self._reads = reads

    async def deleted_records(self, point: Point) -> DeletedRecords:
        """Return the deleted records that a point holds."""
        key = keys.point_key(point.number, point.created_ms)
        try:
            stored = await read_intact(
                lambda: self._store.get_unless_unreadable(key, attempts=_READ_ATTEMPTS, is_hedged=False),
                lambda data: decode_point(memoryview(data)),
            )
            state = await run_sliced(_state_of(stored))
            streams, has_earlier = await run_sliced(self._in_released_objects(state))
            return DeletedRecords(await self._topics_with_fewer_records(state, streams), has_earlier)
        except _READ_ERRORS as error:
            return DeletedRecords([], failure=str(error) or type(error).__name__)

    def _in_released_objects(self, point: State) -> Steps[tuple[list[Stream], bool]]:
        """Return the point's streams with a range in an object that is no longer live, and whether one has a dead range."""
        streams, used_bytes = [], Counter[int]()
        for stream in point.streams.values():
            is_released = False
            for object_id, size in stream.sizes():
                if object_id not in self._metadata.state.object_entries:
                    used_bytes[object_id] += size
                    is_released = True
                yield 1
            if is_released:
                streams.append(stream)
            yield 5
        # An object that was released during the loop above has too low a count, which errs on the safe side.
        for object_id, size in used_bytes.items():
            if size < point.objects[ObjectId(object_id)].index_position:
                return streams, True
            yield 5
        return streams, False

    async def _topics_with_fewer_records(self, point: State, streams: list[Stream]) -> list[str]:
        names: set[str] = set()
        slicer = TimeSlicer()
        for stream in streams:
            topic = point.stored_topics[stream.topic_id]
            name = self._present_name(stream.stream_id) or original_name(topic.name)
            if not topic.is_internal and name not in names:
                stored = sum(span.records for span in stream.rows_from(0, len(stream.ends)))
                if stored > await self._records_below(StreamId(stream.stream_id), stream.committed_end):
                    names.add(name)
            await slicer.spend(10 + 5 * len(stream.ends))
        return sorted(names)

    def _present_name(self, stream_id: int) -> str | None:
        """Return the name by which an erasure selects a stream's topic, which a restore can change, or None if it is purged."""
        state = self._metadata.state
        stream = state.streams.get(stream_id)
        return None if stream is None else original_name(state.stored_topics[stream.topic_id].name)

    async def _records_below(self, stream_id: StreamId, end: int) -> int:
        """Return how many records the live objects store below `end`, which is the end of a batch."""
        stream = self._metadata.state.stream(stream_id)
        count = 0
        for span in stream.ranges if stream else ():
            if span.end > end:
                return count + await self._records_in_range_below(span, end)
            count += span.records
        return count

    async def _records_in_range_below(self, span: RangeRow, end: int) -> int:
        if span.start >= end or span.records == span.end - span.start:
            return max(0, end - span.start)
        entries = [each for each in await self._reads.entries(span) if each.first_offset < end]
        count = sum(each.records for each in entries)
        if not entries or (last := entries[-1]).last_offset < end:
            return count
        data = await self._reads.get(PlannedRead(object_id=span.object_id, position=last.position, length=last.length))
        (block,) = await self._reads.intact(span.object_id, [last], data, last.position)
        headers = records.iter_headers(block.segments[0])
        return count - sum(header.records_count for _, header in headers if header.base_offset >= end)


def _state_of(stored: StoredPoint) -> Steps[State]:
    state = State(stored.cluster_id)
    for _ in restore(state, b"".join(stored.snapshot)):
        yield SLICE_COST
    return state
