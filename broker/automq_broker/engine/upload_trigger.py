"""When the next upload round begins: at the threshold, at the interval, when pressed, or when records come fast."""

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
        self, *, cache: TailCache, pace: UploadPace, config: EngineConfig, is_room_needed: Callable[[], bool]
    ) -> None:
        self._cache = cache
        self._pace = pace
        self._config = config
        self._is_room_needed = is_room_needed
        self._rest: asyncio.Timeout | None = None
        self.pressed = asyncio.Event()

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
            if is_wave or waiting_bytes >= self._config.upload_threshold_bytes or left_s <= 0:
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
