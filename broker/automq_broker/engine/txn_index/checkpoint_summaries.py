"""Caches where the aborted transactions in S3 objects begin, so read_committed fetches need fewer S3 reads.

With these summaries, a reader skips the checkpoints whose aborts all begin after its response.

COST: this serves the same purpose as `abort_free_ranges` when other producers abort throughout a long transaction. A
summary has a fixed size, however many aborts its checkpoint has.
"""

from typing import NamedTuple

from automq_broker.kernel.ids import ObjectId, Offset
from automq_broker.kernel.lru import LruCache

_KEPT_MAX = 50_000
"""About 15 MB."""

CheckpointKey = tuple[ObjectId, int, int]
"""A checkpoint's object, position and length. The bytes there never change."""


class _Summary(NamedTuple):
    """The last stable offset and the first aborted offset in one saved copy of a partition's producer state."""

    stable_end: Offset
    aborted_from: int


class CheckpointSummaries:
    """Caches the last stable offset and first aborted offset of producer state in S3, for read_committed fetches.

    It is an LRU cache with one entry per producer checkpoint.
    """

    def __init__(self) -> None:
        self._kept: LruCache[CheckpointKey, _Summary] = LruCache(_KEPT_MAX)

    def add(self, key: CheckpointKey, stable_end: Offset, aborted_from: int) -> None:
        """Add a checkpoint's summary. `aborted_from` is the lowest first offset of its aborted transactions."""
        self._kept[key] = _Summary(stable_end, aborted_from)

    def stable_end(self, key: CheckpointKey, end: Offset) -> Offset | None:
        """Return the checkpoint's last stable offset if it is known to have no aborted record below `end`, else None."""
        outline = self._kept.peek(key)
        if outline is None or outline.aborted_from < end:
            return None
        self._kept[key] = outline
        return outline.stable_end
