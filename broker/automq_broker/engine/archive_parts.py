"""Writes one broker's producer archive (`producer_archive`) in parts of bounded size; only the open one is in memory.

SAFETY: an entry never moves to another part, where a reader that has listed them already would miss it.
"""

import logging
import math
from collections.abc import Mapping

from automq_broker.engine.store import Store
from automq_broker.kernel.ids import Offset, StreamId
from automq_broker.log.checkpoint_set import Valid, encode_set
from automq_broker.objects import keys
from automq_broker.ports import Clock, Metadata

log = logging.getLogger("automq.producers")

BYTES_MAX = 4 << 20
"""Of one part: about 30 000 producers."""
PARTS_MAX = 32
"""Above twice what a broker holds by default, since a part may be half empty. Then the oldest is written over."""

_REST_S = 600.0
"""So long a part stays as it is after a failed PUT, which may arrive late and would undo a newer one."""
_PARTS_TO_SPARE = 8
"""With so many in use the open one does not rest: a store that keeps failing must not push valid entries out."""


class ArchiveParts:
    """For one writer at a time."""

    def __init__(self, key: str, store: Store, metadata: Metadata, clock: Clock) -> None:
        self._key = key
        self._store = store
        self._metadata = metadata
        self._clock = clock
        self._number = 0
        self._open: dict[StreamId, Valid] = {}
        self._full: dict[int, dict[StreamId, Offset]] = {}
        """What the other parts hold, by number; the oldest first."""
        self._rests_until: dict[int, float] = {}

    async def add(self, entries: Mapping[StreamId, Valid]) -> None:
        """Returns when they are durable."""
        self._full = {number: held for number, held in self._full.items() if self._is_in_use(number, held)}
        if self._is_resting(self._number) and len(self._full) < _PARTS_TO_SPARE:
            self._open_next()
        self._open = {each: entry for each, entry in self._open.items() if self._is_valid(each, entry[0])}
        size = sum(len(data) for _, data in self._open.values())
        for stream_id, (offset, data) in entries.items():
            if any(held.get(stream_id) == offset for held in self._full.values()):
                continue  # a deletion that is tried again and again must not use up the parts
            if stream_id in self._open:
                size -= len(self._open[stream_id][1])
            elif self._open and size + len(data) > BYTES_MAX:
                await self._put()
                self._open_next()
                size = 0
            self._open[stream_id] = offset, data
            size += len(data)
        await self._put()

    async def _put(self) -> None:
        if await self._store.put(keys.producers_part_key(self._key, self._number), encode_set(self._open)) > 0:
            self._rests_until[self._number] = self._clock.monotonic() + _REST_S

    def _open_next(self) -> None:
        """COST: the lowest one that is not in use, since readers get every part that exists."""
        self._full[self._number] = {each: offset for each, (offset, _) in self._open.items()}
        if len(self._full) == PARTS_MAX:
            dropped = self._full.pop(next(iter(self._full)))
            log.warning(
                "the partitions that were emptied first forget their producers", extra={"partitions": len(dropped)}
            )
        self._number, self._open = min(set(range(PARTS_MAX)) - self._full.keys()), {}

    def _is_in_use(self, number: int, held: Mapping[StreamId, Offset]) -> bool:
        return self._is_resting(number) or any(map(self._is_valid, held, held.values()))

    def _is_resting(self, number: int) -> bool:
        return self._clock.monotonic() < self._rests_until.get(number, -math.inf)

    def _is_valid(self, stream_id: StreamId, offset: Offset) -> bool:
        head = self._metadata.state.stream_head(stream_id)
        return head is not None and head.committed_end == offset


__all__ = ["ArchiveParts"]
