"""Removes trimmed records from the WAL, where a broker with little traffic would otherwise keep them without limit.

On a disk, the free space is overwritten with zeros. The stored format does not change, and nothing records the progress:
after a restart the free space is read once, and only the parts that are not zero are written.

A WAL in the bucket deletes its trimmed segments by itself.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable

from automq_broker.engine.wal.recovery import write_durably
from automq_broker.engine.wal.trimmer import WalTrimmer
from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.ports import Clock, SharedWal, WalDevice
from automq_broker.wal.ring import Ring
from automq_broker.wal.writer import WalWriter

_CHUNK_BYTES = 256 * 1024
"""The size of one read or write. An append waits for at most one such write."""

_PAUSE_FACTOR = 4
"""While records arrive, each chunk is followed by a pause of this many times its duration."""

_BUSY_S = 1.0
_DELETE_S_MAX = 120.0
_CHECK_S_MAX = 60.0
_FIRST_ROUND_S_MAX = 600.0
"""The first round starts early, because the age of what an earlier process trimmed is unknown."""

_ROUNDS_PER_DEADLINE = 4
"""A round erases what was trimmed before the previous round, so a busy WAL has wrapped by then and needs no I/O."""


class WalEraser:
    """Erases trimmed records from the WAL within half of the erasure deadline, or on request."""

    def __init__(
        self,
        *,
        device: WalDevice,
        ring: Ring,
        writer: WalWriter,
        trimmer: WalTrimmer,
        allocate: Callable[[int], memoryview],
        deadline_ms: Callable[[], int],
        clock: Clock,
    ) -> None:
        self._device = device
        self._ring = ring
        self._writer = writer
        self._trimmer = trimmer
        self._allocate = allocate
        self._deadline_ms = deadline_ms
        self._clock = clock
        self._erased_lsn = ring.end_lsn - ring.capacity_bytes
        """All bytes below this LSN are gone. It is negative in the first lap, whose unused space may hold the records of
        an earlier generation.
        """
        self._erased_as_of = clock.monotonic()
        self._one_at_a_time = asyncio.Lock()

    def oldest_ms(self) -> int:
        """Return an upper bound for how long this process has left trimmed records on the disk."""
        if isinstance(self._device, SharedWal) or self._first_unerased() >= self._ring.superblock.trim_lsn:
            return 0
        return round((self._clock.monotonic() - self._erased_as_of) * 1000)

    async def run(self) -> None:
        """Erase periodically, forever. Raises WalWriteFailed."""
        if isinstance(self._device, SharedWal):
            return
        began, start_lsn, trim_lsn = self._clock.monotonic(), self._ring.end_lsn, self._ring.superblock.trim_lsn
        await self._wait_for_round(began, _FIRST_ROUND_S_MAX)
        bytes_per_s = (self._ring.end_lsn - start_lsn) / (self._clock.monotonic() - began)
        if bytes_per_s * self._round_s < self._ring.capacity_bytes:
            await self._erase_below(trim_lsn)
        while True:
            began, trim_lsn = self._clock.monotonic(), self._ring.superblock.trim_lsn
            await self._wait_for_round(began, math.inf)
            await self._erase_below(trim_lsn)
            self._erased_as_of = began

    async def erase_now(self) -> None:
        """Erase all records that are committed to the bucket and precede the oldest uncommitted record.

        Raises Refused if a WAL's bucket does not delete them.
        """
        await self._trimmer.write_trim_point()
        if isinstance(self._device, SharedWal):
            try:
                async with asyncio.timeout(_DELETE_S_MAX):
                    await self._device.wait_deleted()
            except TimeoutError:
                raise Refused("the bucket does not delete the WAL's objects; check its policy and locks") from None
        else:
            await self._erase_below(self._ring.superblock.trim_lsn)

    @property
    def _round_s(self) -> float:
        return self._deadline_ms() / 1000 / _ROUNDS_PER_DEADLINE

    async def _wait_for_round(self, began: float, limit_s: float) -> None:
        """Sleep in steps, because the deadline may change meanwhile."""
        while (left_s := began + min(self._round_s, limit_s) - self._clock.monotonic()) > 0:
            await asyncio.sleep(min(max(left_s, 1.0), _CHECK_S_MAX))

    def _first_unerased(self) -> int:
        """Return the lowest LSN that neither zeros nor the writer's next lap have replaced."""
        return max(self._erased_lsn, self._writer.appended_lsn - self._ring.capacity_bytes)

    async def _erase_below(self, end_lsn: int) -> None:
        """Overwrite the space below `end_lsn`, which must not exceed the trim point of a durable superblock."""
        async with self._one_at_a_time:
            if self._first_unerased() >= end_lsn:
                return
            # SAFETY: recovery uses the older superblock if the newer one is damaged, so both must have this trim point.
            await self._trimmer.write_trim_point()
            zeros = self._allocate(_CHUNK_BYTES)[:_CHUNK_BYTES]
            zeros[:] = bytes(_CHUNK_BYTES)
            appended_lsn, busy_until = self._writer.appended_lsn, -math.inf
            while (lsn := self._first_unerased()) < end_lsn:
                began = self._clock.monotonic()
                await self._erase_chunk(
                    lsn, min(lsn + _CHUNK_BYTES, lsn + self._ring.bytes_to_end(lsn), end_lsn), zeros
                )
                now = self._clock.monotonic()
                if appended_lsn != self._writer.appended_lsn:
                    appended_lsn, busy_until = self._writer.appended_lsn, now + _BUSY_S
                await asyncio.sleep((now - began) * _PAUSE_FACTOR if now < busy_until else 0)

    async def _erase_chunk(self, lsn: int, end_lsn: int, zeros: memoryview) -> None:
        is_zero = False
        with contextlib.suppress(Corrupt):  # unreadable space is overwritten too
            is_zero = bytes(await self._device.read(self._ring.position(lsn), end_lsn - lsn)) == bytes(end_lsn - lsn)
        # SAFETY: the writer may have reused the space during the read, so the check and the write have no await between
        # them. The device writes in order, so a block that is appended later replaces the zeros.
        lsn = self._first_unerased()
        if not is_zero and lsn < end_lsn:
            await write_durably(self._device, self._ring.position(lsn), zeros[: end_lsn - lsn])
        self._erased_lsn = end_lsn
