"""Serves fetches from S3 for a partition that another broker leads.

For such a replica the log ends at its committed end.
"""

from dataclasses import replace

from automq_broker.contract.offset_gaps import distance
from automq_broker.engine.fetch.reader import Reader, ReadResult
from automq_broker.kernel.errors import Corrupt, Refused, Retry
from automq_broker.kernel.ids import ObjectId, Offset, StreamId
from automq_broker.log.partition import Isolation
from automq_broker.metadata import offset_gaps
from automq_broker.metadata.hidden import visible_start
from automq_broker.metadata.state import State
from automq_broker.ports import BucketDenied, BucketUnavailable, NotFound


def lag_bytes(state: State, stream_id: StreamId, offset: int) -> int:
    """Estimate the bytes in the bucket from `offset` on. Returns 0 if the bucket does not have that offset."""
    head = state.stream_head(stream_id)
    if head is None or not visible_start(state, stream_id) <= offset < head.committed_end:
        return 0
    gaps = offset_gaps.of_stream(state, stream_id)
    behind, stored = (distance(gaps, each, head.committed_end) for each in (offset, head.start_offset))
    return max(1, state.stored_bytes(stream_id) * behind // max(1, stored))


async def read_as_replica(
    reader: Reader, state: State, stream_id: StreamId, offset: Offset, max_bytes: int, name: str, isolation: Isolation
) -> ReadResult | None:
    """Read at least one batch from the bucket, or return None, in which case only the leader can serve this offset."""
    head = state.stream_head(stream_id)
    last = [] if head is None else state.ranges_from(stream_id, head.committed_end - 1, 1)
    if head is None or not last or offset < visible_start(state, stream_id):
        return None
    is_committed = isolation is Isolation.READ_COMMITTED
    sources: set[ObjectId] = set()
    try:
        limit = await reader.aborted.stable_end_at(last[0]) if is_committed else head.committed_end
        if offset >= limit:
            return None
        segments, size, end = await reader.from_bucket(stream_id, offset, limit, max_bytes, name, sources=sources)
        aborted = []
        if is_committed:
            segments, size, end = await reader.decided(stream_id, segments, offset, end, head.committed_end)
            aborted = await reader.aborted.in_bucket(stream_id, offset, end, head.committed_end)
            reader.check_sources(sources)
    except (NotFound, BucketDenied, BucketUnavailable, Corrupt, Refused, Retry):
        return None
    stable, start = limit if is_committed else Offset(-1), visible_start(state, stream_id)
    result = ReadResult(segments, size, head.committed_end, stable, start, aborted, sources=sources)
    return result if start <= offset else None


def refreshed_as_replica(
    reader: Reader, state: State, stream_id: StreamId, offset: Offset, earlier: ReadResult
) -> ReadResult | None:
    """Return an earlier result of `read_as_replica` with the current log offsets, or None if it is no longer valid.

    The last stable offset stays: a newer value would need another read, and an older value is safe.
    """
    head, start = state.stream_head(stream_id), visible_start(state, stream_id)
    if head is None or offset < start or not reader.are_live(earlier.sources):
        return None
    return replace(earlier, high_watermark=head.committed_end, log_start_offset=start)
