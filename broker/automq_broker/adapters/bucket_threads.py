"""Blocking bucket calls on a bounded pool of threads, without ever letting go of a buffer too early."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from typing import TypeVar
from weakref import WeakValueDictionary

T = TypeVar("T")

_LOOK_S = 0.1
_SPARES = 8
"""So many threads a key may get beyond its share, and so many more it leaves to others."""
_SPARES_APART_S = 15.0
"""At this pace they last until the timeout of the GETs that hang."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Lanes:
    """How many calls of a kind are under way at most, and when one that moves bytes counts as lost."""

    readers: int
    writers: int
    timeout_s: float


OBJECT_LANES = Lanes(readers=40, writers=12, timeout_s=120)
"""For objects of up to 128 MiB; some of each are for calls that are asked again while silent connections hold the others."""

LOG_LANES = Lanes(readers=64, writers=80, timeout_s=60)
"""For bulks of up to 8 MiB: 50 on their way, and room for those that are asked again beside silent connections."""


class _Share:
    """The threads of one key.

    SAFETY: GETs may go on hanging after the store has recovered. If none could begin beside them, a sound object would look
    withheld, and the producer state in it would be given up.
    """

    def __init__(self, size: int) -> None:
        self._places = asyncio.Semaphore(size)
        self._spares = 0
        self._moved_at = 0.0

    async def take(self) -> None:
        """Wait for a place; a queue that stands still gets a spare one."""
        now = asyncio.get_running_loop().time
        if self._places.locked() and self._spares < _SPARES and now() - self._moved_at >= _SPARES_APART_S:
            self._spares, self._moved_at = self._spares + 1, now()
            self._places.release()
        await self._places.acquire()
        self._moved_at = now()

    def give_back(self, has_failed: bool) -> None:
        """A spare place serves the queue for as long as its GETs succeed."""
        if has_failed and self._spares:
            self._spares -= 1
        else:
            self._places.release()


class BucketThreads:
    """A pool of named threads. Calls beyond its size wait their turn, first come first served."""

    def __init__(self, name: str, size: int) -> None:
        self._pool = ThreadPoolExecutor(max_workers=size, thread_name_prefix=name)
        self._share_size = max(1, size - 2 * _SPARES)
        self._shares: WeakValueDictionary[str, _Share] = WeakValueDictionary()
        self._is_closed = False

    async def read(self, work: Callable[[], T]) -> T:
        """Run `work`; when cancelled, return at once and drop the result when it comes."""
        return await asyncio.get_running_loop().run_in_executor(self._pool, work)

    async def read_object(self, key: str, work: Callable[[], T]) -> T:
        """As `read`, and no key gets all threads.

        The store may say nothing to GETs of one object. Each keeps its thread until its timeout, also those that callers
        have given up or asked again, which no caller counts any more.
        """
        loop = asyncio.get_running_loop()
        share = self._shares.setdefault(key, _Share(self._share_size))

        def ended(call: Future[T]) -> None:
            has_failed = not call.cancelled() and call.exception() is not None
            with suppress(RuntimeError):  # the loop has ended before this thread
                loop.call_soon_threadsafe(share.give_back, has_failed)

        await share.take()
        running = self._pool.submit(work)
        running.add_done_callback(ended)
        try:
            return await asyncio.wrap_future(running)
        finally:
            del running  # COST: with its error, which refers to this frame, it would stay in a cycle

    async def write(self, work: Callable[[], T]) -> T:
        """Run `work` to its end, even when cancelled: only then are its buffers free again.

        A cancellation is raised after the end, or once this is closed: a store that says nothing must not keep a process
        that has to end. Work that never started is dropped.
        """
        future = asyncio.get_running_loop().run_in_executor(self._pool, work)
        try:
            return await asyncio.shield(future)
        except asyncio.CancelledError:
            await self._wait_done(future)
            raise
        finally:
            del future  # COST: with its error, which refers to this frame, it would keep the buffers in a cycle

    def close(self) -> None:
        """Let running calls end, drop those that wait, and free the threads without waiting for them."""
        self._pool.shutdown(wait=False, cancel_futures=True)
        self._is_closed = True

    async def _wait_done(self, future: asyncio.Future[T]) -> None:
        future.add_done_callback(_look_at)
        while not (future.done() or self._is_closed):
            try:
                await asyncio.wait([future], timeout=_LOOK_S)
            except asyncio.CancelledError:
                continue  # SAFETY: the caller may reuse its buffers as soon as we return, so we do not


def _look_at(future: "asyncio.Future[T]") -> None:
    """So that asyncio does not report its error as never retrieved."""
    if not future.cancelled():
        future.exception()


__all__ = ["LOG_LANES", "OBJECT_LANES", "BucketThreads", "Lanes"]
