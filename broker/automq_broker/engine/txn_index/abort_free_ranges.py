"""Caches the offset ranges known to have no aborted transactions, so read_committed fetches need fewer S3 reads.

The checkpoints of such a range have no aborted transaction and no writer-epoch boundary.

COST: each response within a long transaction needs all checkpoints up to its marker. They may be more than a fetch
waits for and more than are cached, so reading them one by one each time would never finish.

SAFETY: only the absence of aborts stays true when objects are replaced, because the log cleaner may remove an abort
marker.
"""

from bisect import bisect_left, bisect_right
from operator import attrgetter
from typing import NamedTuple

from automq_broker.kernel.ids import Offset, StreamId
from automq_broker.kernel.lru import LruCache

_KEPT_MAX = 50_000
"""About 15 MB. Adjacent ranges are merged, so a reader usually adds one range per abort."""
_OF_STREAM_MAX = 1000

_START, _END = attrgetter("start"), attrgetter("end")


class AbortFreeRange(NamedTuple):
    """An offset range known to have no aborted transactions, which read_committed fetches need not check again.

    `end` is exclusive. `stable_end` is the last stable offset of a log that ends there.
    """

    start: Offset
    end: Offset
    stable_end: Offset


class AbortFreeRanges:
    """A broker's cache of offset ranges without aborted transactions.

    The least recently extended stream is evicted first.
    """

    def __init__(self) -> None:
        self._by_stream: LruCache[StreamId, list[AbortFreeRange]] = LruCache(_KEPT_MAX, len)

    def at(self, stream_id: StreamId, offset: Offset) -> AbortFreeRange | None:
        """Return the cached range that contains this offset, if any."""
        known = self._by_stream.peek(stream_id) or []
        place = bisect_right(known, offset, key=_END)
        return known[place] if place < len(known) and known[place].start <= offset else None

    def add(self, stream_id: StreamId, stretch: AbortFreeRange) -> None:
        """Add a range, and merge it with those that it touches."""
        known = self._by_stream.pop(stream_id, None) or []
        first, end = bisect_left(known, stretch.start, key=_END), bisect_right(known, stretch.end, key=_START)
        touching = [stretch, *known[first:end]]
        known[first:end] = [max(touching, key=_END)._replace(start=min(map(_START, touching)))]
        if len(known) > _OF_STREAM_MAX:
            del known[0 if first else -1]
        self._by_stream[stream_id] = known
