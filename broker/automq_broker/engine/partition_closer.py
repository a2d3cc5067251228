"""Closes partitions that move to another broker, and all partitions at a graceful stop.

The steps: stop serving -> wait until all WAL writes are durable -> upload -> CloseStream at the log's end, including
appends in flight -> drop the partition. Only then can another node open it at the next epoch, so no ack of the old
epoch follows an ack of the new epoch. After a crash between any two steps, the stream is still open at this node, and a
restart or takeover finds all its records in the WAL.

Partitions close in waves, so many share a few objects and commits. Most of a wave's data is uploaded while it still
serves, so clients wait only for the remainder.

A partition of a trashed topic is uploaded at once, and closed for good when no transaction in it is open.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from itertools import filterfalse

from automq_broker.concurrency.many_tasks import run_each
from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.engine.partition import Partition
from automq_broker.engine.partitions.manager import OpenPartitions
from automq_broker.engine.produce.appender import Appender
from automq_broker.engine.produce.backpressure import WalBackpressure
from automq_broker.engine.produce.validator import Validator
from automq_broker.engine.producer_state.loader import ProducerLoader
from automq_broker.engine.upload.uploader import Uploader
from automq_broker.kernel.errors import Bug, NotMine
from automq_broker.kernel.ids import StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata.commands import CommitRefused

log = logging.getLogger("automq.moves")

REST_BYTES = 4 << 20
"""A wave stops serving when no more than this is left to upload: about a tenth of a second."""

_ROUNDS_WHILE_SERVING = 3
"""The limit for uploads while a wave still serves. More would not help if producers outpace uploads."""

_CLOSE_TRIES = 3

_FOLLOWER_WAIT_S = 0.1
"""How long a wave blocks other uploads while it waits for the follower. Replacing a follower needs an upload too."""

_SETTLING_PAUSE_S = 0.25
"""The time between two looks at withdrawn partitions that wait for a marker or for their producer state."""

_SETTLED_AT_ONCE = 200
"""The size of a wave of withdrawn partitions. Every broker replays its commit in one step."""

_LOADS_AT_ONCE = 200
_WITHDRAWN_COST = 5

Upload = Callable[[Collection[StreamId]], Awaitable[None]]


def _waits_for_follower(partition: Partition) -> bool:
    """Whether a partition whose batches are all in the WAL still has some that are not durable."""
    return partition.is_copied and partition.is_held and partition.log.high_watermark < partition.log.end_offset


class PartitionCloser:
    """Uploads the remaining records of partitions that move to other brokers, and then closes those partitions.

    It works in waves.

    It tolerates topics deleted meanwhile.
    """

    def __init__(
        self,
        *,
        open_partitions: OpenPartitions,
        appender: Appender,
        admission: WalBackpressure,
        producers: ProducerLoader,
        validator: Validator,
        uploader: Uploader,
    ) -> None:
        self._open_partitions = open_partitions
        self._appender = appender
        self._admission = admission
        self._producers = producers
        self._validator = validator
        self._uploader = uploader
        self.closed_total = 0
        self.waves_total = 0
        open_partitions.on_closed(self._refuse_waiting)

    async def run(self) -> None:
        """Hand over the partitions that move, and close the withdrawn ones, forever."""
        settling = asyncio.ensure_future(self._close_withdrawn())
        moving = asyncio.ensure_future(self._hand_over())
        try:
            await asyncio.gather(moving, settling)
        finally:
            moving.cancel()
            settling.cancel()

    async def _close_withdrawn(self) -> None:
        """Upload withdrawn partitions, and close those that are restored or have no open transaction, forever."""
        partitions = self._open_partitions
        while True:
            partitions.has_withdrawn.clear()
            if wave := await run_sliced(self._withdrawn_wave(), Priority.URGENT):
                await self._close_wave(wave, self._can_close_withdrawn)
                continue
            with suppress(TimeoutError):
                async with asyncio.timeout(_SETTLING_PAUSE_S if partitions.withdrawn else None):
                    await partitions.has_withdrawn.wait()

    def _withdrawn_wave(self) -> Steps[list[Partition]]:
        """Return withdrawn partitions that can be closed or have records to upload, and load missing producer state."""
        wave: list[Partition] = []
        loads = 0
        for partition in list(self._open_partitions.withdrawn.values()):
            yield _WITHDRAWN_COST
            if not partition.takes_markers or not partition.is_announced:
                continue
            is_loaded = partition.log.producers.is_complete
            if self._can_close_withdrawn(partition) or (
                is_loaded and self._uploader.waiting_bytes_of(partition.stream_id)
            ):
                wave.append(partition)
                if len(wave) == _SETTLED_AT_ONCE:
                    break
            elif not is_loaded and loads < _LOADS_AT_ONCE:
                self._producers.start_loading(partition)
                loads += 1
        return wave

    def _can_close_withdrawn(self, partition: Partition) -> bool:
        """Whether a withdrawn partition can be closed now: to be settled, or to be opened again after a restore."""
        needs_markers = self._open_partitions.is_trashed(partition) and partition.may_have_open_transaction
        return partition.takes_markers and not needs_markers and self._can_upload_rest(partition)

    async def _hand_over(self) -> None:
        """Close all currently unwanted partitions as one wave, forever. Partitions that a wave skips stay unwanted."""
        while True:
            wave = await self._open_partitions.next_unwanted()
            closed = await self._close_wave(wave, self._can_go)
            if closed:
                log.info("partitions handed over", extra={"count": len(closed)})
            elif any(map(_waits_for_follower, wave)):
                # Such a partition was skipped because it lacks its producer state. The wave had nothing to upload, and so
                # has not waited for anything.
                await asyncio.sleep(_FOLLOWER_WAIT_S)

    def _can_go(self, partition: Partition) -> bool:
        """Whether the partition must still move, and can be closed now."""
        return self._open_partitions.is_unwanted(partition) and self._can_upload_rest(partition)

    def _can_upload_rest(self, partition: Partition) -> bool:
        """Whether the partition's last records can be uploaded, which needs its producer state loaded."""
        is_appending = partition.log.end_offset > partition.log.high_watermark
        has_rest = is_appending or self._uploader.waiting_bytes_of(partition.stream_id) > 0
        return not has_rest or partition.log.producers.is_complete

    async def close_all(self) -> None:
        """Close every partition at its end, whichever broker it is assigned to, and stop opening partitions."""
        self._open_partitions.open_no_more()
        # ORDER: an open that completes after this wave would stay open, or would find the node stopped.
        await self._open_partitions.wait_opened()
        await self._close_wave(list(self._open_partitions.by_stream.values()), lambda _: True)

    async def close_uploaded(self) -> None:
        """Close the fully uploaded partitions. Only for a takeover, where no partition accepts appends."""
        held = self._open_partitions.by_stream.values()
        wave = [partition for partition in held if not self._uploader.waiting_bytes_of(partition.stream_id)]
        await self._close_wave(wave, lambda _: True)

    async def _close_wave(self, wave: Sequence[Partition], is_to_go: Callable[[Partition], bool]) -> list[Partition]:
        """Close a wave and return the closed partitions. A move can be cancelled until its partition stops serving."""
        async with self._uploader.alone() as upload:
            await self._upload_while_serving(upload, [partition.stream_id for partition in wave])
            going = []
            for partition in wave:  # ORDER: stopping one partition may admit waiting batches of the next
                if partition.is_held and is_to_go(partition):
                    self._open_partitions.stop_serving(partition)
                    going.append(partition)
            await self._appender.wait_durable(is_copied=False)
            if any(map(_waits_for_follower, going)):
                await asyncio.wait([self._appender.wait_durable()], timeout=_FOLLOWER_WAIT_S)
            waiting = list(filter(_waits_for_follower, going))
            await self._close(upload, list(filterfalse(_waits_for_follower, going)) if waiting else going)
        if waiting:
            await self._appender.wait_durable()
            async with self._uploader.alone() as upload:
                await self._close(upload, waiting)
        self.waves_total += 1
        self.closed_total += len(going)
        return going

    async def _upload_while_serving(self, upload: Upload, streams: Sequence[StreamId]) -> None:
        """Upload most of the backlog, at least once: during a bucket outage no other broker could take over these
        partitions.
        """
        wanted = frozenset(streams)
        for _ in range(_ROUNDS_WHILE_SERVING):
            if self._uploader.waiting_bytes_of_all(wanted):
                await upload(wanted)
            if self._uploader.waiting_bytes_of_all(wanted) <= REST_BYTES:
                return

    def _refuse_waiting(self, partition: Partition) -> None:
        """Refuse the partition's appends that wait for WAL space, producer state or validation, so that clients refresh
        metadata.
        """
        self._admission.closed(partition.stream_id)
        self._producers.closed(partition)
        self._validator.closed(partition)

    async def _close(self, upload: Upload, going: Sequence[Partition]) -> None:
        """Upload the remainder and close. If a commit had another outcome than this node saw, one more round follows."""
        left = [partition for partition in going if partition.is_held]
        for _ in range(_CLOSE_TRIES):
            wanted = frozenset(partition.stream_id for partition in left)
            while self._uploader.waiting_bytes_of_all(wanted):
                await upload(wanted)
            outcomes = await run_each(map(self._close_one, left), Priority.URGENT)
            left = [partition for partition, is_closed in zip(left, outcomes, strict=True) if not is_closed]
            if not left:
                return
        names = ", ".join(f"{partition.topic}-{partition.index}" for partition in left)
        raise Bug(f"partitions cannot be closed although all their records are uploaded: {names}")

    async def _close_one(self, partition: Partition) -> bool:
        """Close a partition.

        Return True if it is closed or no longer this node's, and False if records are left to upload.
        """
        try:
            await self._open_partitions.close_stream(partition)
        except CommitRefused:
            return False
        except NotMine as gone:
            log.warning(
                "stream not closed: this broker no longer owns it",
                extra={"stream": partition.stream_id, "reason": str(gone)},
            )
        self._open_partitions.closed(partition)
        return True
