"""Advances log start offsets on request (DeleteRecords, or an accepted data loss), batching concurrent requests.

Kafka Streams purges all its repartition topics at once, every 30 seconds. Requests that arrive during an upload share
the next upload and its object. Their start offsets then advance in one commit, because concurrent commands share a
commit.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any

from automq_broker.engine.partition import Partition
from automq_broker.engine.retention.hidden_records import HiddenRecords
from automq_broker.engine.upload.uploader import Uploader
from automq_broker.kernel.errors import ClientFault, Retry
from automq_broker.kernel.ids import Offset, StreamId
from automq_broker.metadata.commands import AdvanceStart
from automq_broker.ports import Clock, Metadata
from automq_broker.wire.codes import ErrorCode

_LATE_S = 10.0
"""After this wait for an upload, the records already in the bucket are deleted first: a full bucket needs that space."""


class RecordDeleter:
    """Deletes a partition's records below an offset, uploading them first if needed.

    A cancelled request affects no others.
    """

    def __init__(
        self,
        *,
        metadata: Metadata,
        uploader: Uploader,
        hidden_records: HiddenRecords,
        keep_producers: Callable[[Partition, Offset], Awaitable[None]],
        clock: Clock,
        start_task: Callable[[str, Coroutine[Any, Any, Any]], asyncio.Task[Any]],
    ) -> None:
        self._metadata = metadata
        self._uploader = uploader
        self._hidden_records = hidden_records
        self._keep_producers = keep_producers
        self._clock = clock
        self._start_task = start_task
        self._wanted: set[StreamId] = set()
        self._next_upload: asyncio.Task[None] | None = None
        """The next upload, not yet started. It will include all streams requested until it starts."""
        self._late_at: float | None = None
        """When the pending uploads count as late. This is kept across requests, which may all time out earlier."""
        self._is_resumed = asyncio.Event()
        self._is_resumed.set()

    def pause(self) -> None:
        """Make new deletions wait until `resume`, while a restore point is taken."""
        self._is_resumed.clear()

    def resume(self) -> None:
        """Let the waiting deletions continue."""
        self._is_resumed.set()

    async def advance_start(
        self, partition: Partition, start_offset: Offset, *, stored_end: Offset | None = None, may_hide: bool = False
    ) -> None:
        """Durably delete all records below `start_offset`. Those above the committed end are uploaded first.

        ORDER: so are the records below `stored_end` (at most the high watermark), if they supersede the deleted
        records.

        With `may_hide`, they are only hidden for the trash's time, unless the topic skips the trash.

        Raises ClientFault: OFFSET_OUT_OF_RANGE beyond the high watermark, REQUEST_TIMED_OUT if the producer state
        cannot be preserved in the bucket or no controller responds, and NOT_LEADER_OR_FOLLOWER if the partition moves
        meanwhile.
        """
        if start_offset > partition.log.high_watermark:
            raise ClientFault(ErrorCode.OFFSET_OUT_OF_RANGE)
        if start_offset <= partition.log.start_offset:
            return
        await self._is_resumed.wait()
        stream_id, needed = partition.stream_id, max(start_offset, stored_end or start_offset)
        timeout_s = _LATE_S if self._late_at is None else max(0.0, self._late_at - self._clock.monotonic())
        while (head := self._metadata.state.stream_head(stream_id)) and head.committed_end < needed:
            if not partition.is_held:
                raise ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER)
            try:
                async with asyncio.timeout(timeout_s if stored_end is None else None):
                    await self.upload_with_others(stream_id)
            except TimeoutError:
                timeout_s = _LATE_S
                await self.advance_start(partition, head.committed_end, may_hide=may_hide)
        if may_hide and (until_ms := self._hidden_records.until_ms(partition)) is not None:
            command = self._hidden_records.hiding(partition, start_offset, until_ms)
        else:
            await self._keep_producers(partition, start_offset)
            command = AdvanceStart(stream_id=stream_id, start_offset=start_offset, now_ms=self._clock.now_ms())
        try:
            await self._metadata.submit(command)
        except Retry as late:
            raise ClientFault(ErrorCode.REQUEST_TIMED_OUT, str(late)) from late

    async def upload_with_others(self, *streams: StreamId) -> None:
        """Upload what these streams have now. A caller that is cancelled does not cut the upload short."""
        self._wanted.update(streams)
        if self._late_at is None:
            self._late_at = self._clock.monotonic() + _LATE_S
        if self._next_upload is None:
            self._next_upload = self._start_task("upload on demand", self._upload())
        await asyncio.shield(self._next_upload)

    async def _upload(self) -> None:
        async with self._uploader.alone() as upload:
            wanted, self._wanted, self._next_upload = frozenset(self._wanted), set(), None
            await upload(wanted)
            self._late_at = None
