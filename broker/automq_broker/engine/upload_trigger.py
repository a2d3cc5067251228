"""When the next upload round begins: at a threshold, at the interval, when pressed, or when records come fast.

There are three thresholds: waiting bytes, waiting batches, and the share of the tail cache that they take. The last one
commits records before the cache evicts them, so a lagging consumer finds them in memory or in the bucket.
"""

import asyncio
import contextlib
from collections.abc import Callable

from automq_broker.cache.tail import TailCache
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.upload_pace import UploadPace

_IDLE_LOOK_S = 0.2
_REST_S = 5.0
"""While nothing waits; the first append ends it."""


class UploadTrigger:
    """`is_room_needed`: appends wait for room in the ring. `pressed` asks for a round now; the uploader clears it."""

    def __init__(
        self,
        *,
        cache: TailCache,
        pace: UploadPace,
        config: EngineConfig,
        is_room_needed: Callable[[], bool],
        start_lsn: int,
    ) -> None:
        self._cache = cache
        self._pace = pace
        self._config = config
        self._is_room_needed = is_room_needed
        self._rest: asyncio.Timeout | None = None
        self.pressed = asyncio.Event()
        self.cut_lsn = start_lsn
        """The log below this LSN has been cut for upload. A partition that could not be cut does not hold it back,
        or that partition would start one round after the other."""

    def backlog(self, from_lsn: int) -> float:
        """What waits, as a share of the nearest threshold; the tail cache's share counts from `from_lsn` on."""
        cache, config = self._cache, self._config
        if not cache.uncommitted_bytes:
            return 0.0
        return max(
            cache.uncommitted_bytes / config.upload_threshold_bytes,
            cache.uncommitted_batches / config.upload_threshold_batches,
            cache.bytes_to_hold(from_lsn) / (config.upload_cache_share * cache.budget_bytes),
        )

    def wake(self) -> None:
        """Batches became durable."""
        rest, self._rest = self._rest, None
        if rest is not None and not rest.expired():
            rest.reschedule(asyncio.get_running_loop().time())

    async def wait(self, deadline: float) -> None:
        """Until a round is due; `deadline` is the end of the interval, in the loop's time."""
        loop = asyncio.get_running_loop()
        while not self.pressed.is_set():
            waiting_bytes, left_s = self._cache.uncommitted_bytes, deadline - loop.time()
            is_wave = self._pace.is_fast() and waiting_bytes >= self._config.upload_wave_bytes
            if is_wave or self.backlog(self.cut_lsn) >= 1 or left_s <= 0:
                return
            await self._pause(left_s)
            if self._is_room_needed():  # an append presses once, and those ahead of it may fill the ring again
                return

    async def _pause(self, left_s: float) -> None:
        """Until the next look, or until it is pressed."""
        is_resting = not self._cache.uncommitted_bytes and not self._is_room_needed()
        is_near = self._pace.is_fast() or self._cache.uncommitted_bytes * 4 >= self._config.upload_wave_bytes
        look_s = self._pace.look_s if is_near else _IDLE_LOOK_S
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(min(_REST_S if is_resting else look_s, left_s)) as pause:
                self._rest = pause if is_resting else None
                try:
                    await self.pressed.wait()
                finally:
                    self._rest = None


__all__ = ["UploadTrigger"]
