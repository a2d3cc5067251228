"""Frees the WAL space of records that were uploaded to S3 and committed to the metadata.

A commit advances the trim point, a superblock records it, and only then is the space reusable.

The trim point follows confirmed commits, never mere uploads. It is the LSN of the oldest batch that the tail index
lists as uncommitted, or that waits for the follower.
"""

import asyncio
from collections.abc import Callable

from automq_broker.cache.tail import TailCache
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.produce.appender import Appender
from automq_broker.engine.produce.backpressure import WalBackpressure
from automq_broker.engine.produce.copy_queue import CopyQueue
from automq_broker.engine.wal.recovery import write_durably
from automq_broker.kernel.errors import Bug
from automq_broker.kernel.ids import Lsn
from automq_broker.ports import WalDevice
from automq_broker.wal.superblock import LastUpload
from automq_broker.wal.writer import WalWriter, Write


class WalTrimmer:
    """Frees WAL space after uploads to S3 are committed, by recording a later start position in the WAL's header.

    That position is the trim point, and the header is the superblock.

    A superblock is written after `superblock_interval_s` or `superblock_bytes`, or at once if producers wait for space.
    """

    def __init__(
        self,
        *,
        writer: WalWriter,
        device: WalDevice,
        cache: TailCache,
        appender: Appender,
        admission: WalBackpressure,
        copies: CopyQueue,
        config: EngineConfig,
        last_upload: Callable[[], LastUpload | None],
    ) -> None:
        self._writer = writer
        self._device = device
        self._cache = cache
        self._appender = appender
        self._admission = admission
        self._copies = copies
        self._config = config
        self._last_upload = last_upload
        self._timer: asyncio.TimerHandle | None = None
        self._ownership_callbacks: list[Callable[[], None]] = []
        self._is_stopped = False
        self.commits_total = 0
        """The calls of `committed`."""

    def committed(self) -> None:
        """Advance the trim point after commits, and schedule a superblock to record it."""
        self.commits_total += 1
        self._writer.trim(self.trim_lsn)
        waiting = self._writer.untrimmed_bytes
        if not waiting or self._is_stopped:
            return
        if waiting >= self._config.superblock_bytes or self._admission.waiting:
            self._write_superblock()
        elif self._timer is None:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(self._config.superblock_interval_s, self._write_superblock)

    def repeat_superblock(self) -> None:
        """Write a superblock only to check that the device responds."""
        if not self._is_stopped:
            self._write_superblock()

    def when_ownership_confirmed(self, notify: Callable[[], None]) -> None:
        """Call `notify` once the device confirms a write that starts after this call, which proves that this process owns the
        WAL.

        Writes already in flight prove nothing: they may have completed before a takeover, with their confirmations
        delayed. If the device refuses the write, `notify` is never called and the process ends.
        """
        self._ownership_callbacks.append(notify)
        self.repeat_superblock()

    async def write_trim_point(self) -> None:
        """Return when a durable superblock has the present trim point."""
        self.committed()
        written = asyncio.Event()
        self.when_ownership_confirmed(written.set)
        await written.wait()

    def stop(self) -> None:
        """Stop writing superblocks, except for the final clean superblock."""
        self._is_stopped = True
        self._stop_timer()

    def halt(self) -> None:
        """Stop all superblock and block writes, because the process is about to close the device."""
        self.stop()
        self._appender.halt()

    async def mark_clean(self) -> None:
        """Write the clean superblock at a graceful stop.

        Everything must be committed, `stop` called and no write in flight.
        """
        self.committed()  # a block without records may have been written since the last commit
        write = self._writer.superblock(zeroed_bytes=self.zeroed_bytes, is_clean=True, last_upload=self._last_upload())
        if write is None:
            raise Bug("another superblock is in flight beside the clean one")
        await write_durably(self._device, write.position, write.data)
        # Report the completion, or the health check would count this write as hanging while the controller is slow.
        self._appender.written(write, None)

    def _stop_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _write_superblock(self) -> None:
        self._stop_timer()
        freed = self._writer.untrimmed_bytes
        write = self._writer.superblock(zeroed_bytes=self.zeroed_bytes, last_upload=self._last_upload())
        if write is None:  # one is in flight, and two concurrent writes could both be torn
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(0.01, self._write_superblock)
            return

        callbacks, self._ownership_callbacks = self._ownership_callbacks, []

        def written(error: BaseException | None, write: Write = write) -> None:
            self._appender.written(write, error)
            if error is None:
                self._admission.drained(freed)
                for notify in callbacks:
                    notify()

        self._device.write(write.position, write.data, written)

    @property
    def zeroed_bytes(self) -> int:
        """The position up to which the device is zero-filled. The rest is filled in the background."""
        return getattr(self._device, "zeroed_bytes", 0)

    @property
    def trim_lsn(self) -> Lsn:
        """The LSN at which a recovery would start if the superblock were up to date."""
        indexed = self._cache.first_uncommitted_lsn(self._appender.durable_lsn)
        return Lsn(min(indexed, self._copies.first_lsn(indexed)))
