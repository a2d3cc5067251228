"""Uploads a leader's copied partitions early, so that its follower holds little and a new follower's copy is complete."""

import asyncio
from collections.abc import Collection, Mapping
from typing import Final

from automq_broker.cache.tail import TailCache
from automq_broker.engine.partition import Partition
from automq_broker.engine.produce.copy_queue import CopyQueue
from automq_broker.engine.upload.uploader import Uploader
from automq_broker.engine.wal.trimmer import WalTrimmer
from automq_broker.kernel.ids import Lsn, Offset, StreamId
from automq_broker.ports import Metadata

_PAUSE_S: Final = 0.05
"""The pause between two uploads. A restore point or missing producer state can keep one from making progress."""


class CopyBacklog:
    """Tracks which copied batches are not in the bucket yet, and uploads them when that is due."""

    def __init__(
        self,
        *,
        metadata: Metadata,
        queue: CopyQueue,
        partitions: Mapping[StreamId, Partition],
        cache: TailCache,
        uploader: Uploader,
        trimmer: WalTrimmer,
        upload_bytes: int,
    ) -> None:
        self._metadata = metadata
        self._queue = queue
        self._partitions = partitions
        self._cache = cache
        self._uploader = uploader
        self._trimmer = trimmer
        self._upload_bytes = upload_bytes
        self._seen_commits = -1
        self._selected = 0
        """The position up to which the last early upload took the batches."""
        self._is_due = asyncio.Event()
        self._threshold_bytes: float = upload_bytes
        self.floors: dict[StreamId, Offset] = {}
        """The newest follower's floors that the bucket has not reached yet."""

    @property
    def is_stuck(self) -> bool:
        """Whether uploads fail or are far behind, so that a new follower's copy would stay incomplete."""
        return self._queue.released - self._queue.stored > 2 * self._threshold_bytes

    def set_floors(self) -> Mapping[StreamId, Offset]:
        """Return the floors for a follower whose copy begins now, and start their upload."""
        backlog = self._partitions.keys() & self._cache.uncommitted_stream_ids()
        self.floors = {stream_id: self._partitions[stream_id].log.high_watermark for stream_id in sorted(backlog)}
        self._is_due.set()
        return self.floors

    def fit(self, memory_bytes: float) -> None:
        """Keep the copy within what the follower would hold in memory. Call this several times a second."""
        self._threshold_bytes = min(self._upload_bytes, memory_bytes / 2)
        self._follow_commits()
        self.check()

    def _follow_commits(self) -> None:
        if self._seen_commits != self._trimmer.commits_total:
            self._seen_commits = self._trimmer.commits_total
            self._queue.stored_below(self._cache.first_uncommitted_lsn(Lsn(1 << 62), self._partitions))
            self.floors = {stream_id: end for stream_id, end in self.floors.items() if self._lacks(stream_id, end)}

    def check(self) -> None:
        """Start an upload if the follower holds too much."""
        if self._is_large():
            self._is_due.set()

    async def run(self) -> None:
        """Upload whenever that is due, forever."""
        while True:
            await self._is_due.wait()
            await self._uploader.upload_streams(self._select)
            self._follow_commits()
            if self.floors or self._is_large():
                await asyncio.sleep(_PAUSE_S)
            else:
                self._is_due.clear()

    def _select(self) -> Collection[StreamId]:
        self._follow_commits()
        if not self._is_large():
            return frozenset(self.floors)
        self._selected = self._queue.released
        return frozenset(self._partitions)

    def _is_large(self) -> bool:
        return self._queue.released - max(self._queue.stored, self._selected) >= self._threshold_bytes

    def _lacks(self, stream_id: StreamId, end: Offset) -> bool:
        stream = self._metadata.state.streams.get(stream_id)
        return stream is not None and stream.committed_end < end
