"""One broker's part in taking a restore point: the steps that make its uploads consistent with those of all others.

`cluster_jobs.point_cut` explains the protocol, and runs each step on all brokers before it starts the next.
"""

import asyncio
import logging
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from enum import IntEnum
from typing import Final, Protocol

from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.engine.partition import Partition
from automq_broker.engine.partitions.manager import OpenPartitions
from automq_broker.engine.retention.delete_records import RecordDeleter
from automq_broker.engine.upload.uploader import Uploader
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import Offset, StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS, OFFSETS_TOPIC, SHARE_STATE_TOPIC
from automq_broker.ports import Metadata

log = logging.getLogger("automq.points")

HOLD_S: Final = 2.5
"""The time that every hold may last. After it, the hold ends when a commit is about to miss its transaction's timeout."""

HOLD_S_MAX: Final = 20.0
"""The longest hold. It covers about 15 requests to the bucket in a row, and is shorter than clients' request timeouts.

A hold that ends by itself fails the point, so safety depends on neither value.
"""

FLUSH_S: Final = 20.0
"""The longest wait for the backlog's upload. It is shorter than the timeout of calls between brokers."""

_POLL_S: Final = 0.005
_EXPIRY_CHECK_S: Final = 0.1
_ENDED_IDS_MAX: Final = 100


class CutStep(IntEnum):
    """A step of a cut, in order. The values are sent between brokers."""

    FLUSH = 1
    """Upload the backlog, so that little is left to upload during the hold."""
    HOLD = 2
    """Hold new transaction commits and DeleteRecords, and wait until earlier commits are complete."""
    CUT_OFFSETS = 3
    """Upload nothing that is written to `__consumer_offsets` from now on."""
    CUT_SHARES = 4
    """The same for `__share_group_state`. It follows, because a group refers only to share state that already exists."""
    UPLOAD = 5
    """Upload everything else that is acknowledged."""
    RELEASE = 6
    """End the hold, and confirm that it was never interrupted."""


class Commits(Protocol):
    """The interface through which a restore point holds the commits of this broker's transaction coordinators."""

    def hold_commits(self) -> Callable[[], bool]:
        """Hold new commits. Return a function that says whether the same coordinators still run and no others."""

    def release_commits(self) -> None: ...

    def is_release_due(self) -> bool: ...

    @property
    def is_loaded(self) -> bool: ...

    @property
    def is_committing(self) -> bool: ...


@dataclass(slots=True)
class _Hold:
    """The hold of one cut on this broker."""

    cut_id: int
    partitions: list[Partition]
    """The partitions of internal topics that were open when it began."""
    has_same_coordinators: Callable[[], bool]
    expiry: asyncio.TimerHandle
    has_limits: bool = False


class PointHold:
    """Runs the steps of a cut on this broker. A new hold replaces an older one, whose point then fails."""

    def __init__(
        self,
        *,
        metadata: Metadata,
        open_partitions: OpenPartitions,
        uploader: Uploader,
        deleter: RecordDeleter,
        commits: Commits,
    ) -> None:
        self._metadata = metadata
        self._open_partitions = open_partitions
        self._uploader = uploader
        self._deleter = deleter
        self._commits = commits
        self._hold: _Hold | None = None
        self._ended_ids: deque[int] = deque(maxlen=_ENDED_IDS_MAX)
        """SAFETY: a late request must not start a hold again, which would then pass for uninterrupted."""

    async def run_step(self, cut_id: int, step: CutStep) -> list[Partition]:
        """Run a step. RELEASE returns the internal partitions that were held throughout. Raises Refused with a reason."""
        match step:
            case CutStep.FLUSH:
                await self._flush()
            case CutStep.HOLD:
                await self._begin(cut_id)
            case CutStep.CUT_OFFSETS:
                self._limit_uploads(self._intact(cut_id), OFFSETS_TOPIC)
            case CutStep.CUT_SHARES:
                self._limit_uploads(self._intact(cut_id), SHARE_STATE_TOPIC)
            case CutStep.UPLOAD:
                await self._upload(lambda: self._intact(cut_id))
            case CutStep.RELEASE:
                try:
                    return self._intact(cut_id).partitions
                finally:
                    self._end(cut_id)
        return []

    async def _flush(self) -> None:
        try:
            async with asyncio.timeout(FLUSH_S):
                await self._upload(lambda: None)
        except TimeoutError:
            raise Refused(f"its WAL was not uploaded within {FLUSH_S:g} s; see its log") from None
        self._check_loaded()

    def _check_loaded(self) -> None:
        if not self._commits.is_loaded:
            raise Refused("a transaction coordinator has not loaded its state")

    async def _begin(self, cut_id: int) -> None:
        if cut_id in self._ended_ids:
            raise Refused("its hold has already ended")
        if self._hold is not None and self._hold.cut_id != cut_id:
            self._end(self._hold.cut_id)
        if self._hold is None:
            self._check_loaded()
            self._deleter.pause()
            loop = asyncio.get_running_loop()
            expiry = loop.call_later(HOLD_S, self._check_expiry, loop.time())
            self._hold = _Hold(cut_id, self._internal_partitions(), self._commits.hold_commits(), expiry)
        hold = self._hold
        while self._commits.is_committing:
            await asyncio.sleep(_POLL_S)
            if self._hold is not hold:
                raise Refused("its hold ended before the markers of a committed transaction were written")

    def _internal_partitions(self) -> list[Partition]:
        topics = filter(None, map(self._metadata.state.topic, INTERNAL_TOPICS))
        found = (self._open_partitions.by_stream.get(row.stream_id) for topic in topics for row in topic.partitions)
        return [each for each in found if each is not None and each.is_open and each.is_announced]

    def _limit_uploads(self, hold: _Hold, topic: str) -> None:
        for partition in hold.partitions:
            if partition.topic == topic:
                self._uploader.limits.setdefault(partition.stream_id, partition.log.high_watermark)
                hold.has_limits = True

    def _intact(self, cut_id: int) -> _Hold:
        """Return the cut's hold. Raises Refused if it has ended or was interrupted."""
        hold = self._hold
        if hold is None or hold.cut_id != cut_id:
            raise Refused(
                f"its hold ended, which happens after {HOLD_S_MAX:g} s or before a waiting commit's "
                "transaction.timeout.ms; the bucket or a broker may be slow"
            )
        if moved := next((each for each in hold.partitions if not each.is_open), None):
            raise Refused(f"the coordinator of {moved.topic}-{moved.index} moved")
        if not hold.has_same_coordinators():
            raise Refused("a transaction coordinator moved or was reloaded")
        if hold.has_limits and not self._uploader.limits:
            raise Refused("it had to upload group offsets early, because its WAL is full or it is stopping")
        return hold

    async def _upload(self, check: Callable[[], object]) -> None:
        """Upload all records that are acknowledged now, up to the limits. `check` may raise to end the wait."""
        check()
        ends = await run_sliced(self._behind(dict.fromkeys(self._uploader.waiting_streams())), Priority.URGENT)
        while ends:
            await self._deleter.upload_with_others(*ends)
            check()
            if ends := await run_sliced(self._behind(ends), Priority.URGENT):
                await asyncio.sleep(_POLL_S)

    def _behind(self, ends: "dict[StreamId, Offset | None]") -> "Steps[dict[StreamId, Offset | None]]":
        """Return the streams that are not uploaded to these ends. An end of None becomes the stream's present end."""
        found: dict[StreamId, Offset | None] = {}
        for stream_id, wanted in ends.items():
            partition = self._open_partitions.by_stream.get(stream_id)
            head = self._metadata.state.stream_head(stream_id)
            if partition is not None and head is not None:
                end = self._uploader.limits.get(stream_id, partition.log.high_watermark) if wanted is None else wanted
                if head.committed_end < end:
                    found[stream_id] = end
            yield 3
        return found

    def _check_expiry(self, began: float) -> None:
        loop, hold = asyncio.get_running_loop(), self._hold
        assert hold is not None  # the timer is cancelled with its hold
        held_s = loop.time() - began
        if held_s < HOLD_S_MAX and not self._commits.is_release_due():
            hold.expiry = loop.call_later(_EXPIRY_CHECK_S, self._check_expiry, began)
            return
        log.warning(
            "a restore point took too long, so transaction commits continue", extra={"held_s": round(held_s, 1)}
        )
        self._end(hold.cut_id)

    def _end(self, cut_id: int) -> None:
        self._ended_ids.append(cut_id)
        if self._hold is not None and self._hold.cut_id == cut_id:
            self._hold.expiry.cancel()
            self._hold = None
            self._uploader.limits.clear()
            self._deleter.resume()
            self._commits.release_commits()
