"""Bounded thread pools for blocking bucket calls. A cancelled write keeps its buffers until its thread has finished."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import TypeVar

from automq_broker.adapters.process.scheduling import lower_thread_priority
from automq_broker.bucket_client.bulkhead import Bulkhead
from automq_broker.bucket_client.congestion import WAL_TIMEOUT_S

T = TypeVar("T")

_POLL_S = 0.1
_AGAIN_S = 15.0
"""Seconds after which an object whose GETs all hang gets one more thread.

SAFETY: GETs may keep hanging after the store has recovered. Without a new GET, an intact object would look unreadable,
and the producer state in it would be discarded.
"""
_RESERVE = 80
"""Extra threads that start only when GETs hang. Each hanging object occupies eight: the timeout divided by `_AGAIN_S`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BucketConcurrency:
    """The concurrency limits for a bucket's reads and writes, and the timeout for data transfers."""

    readers: int
    writers: int
    timeout_s: float
    has_low_priority_readers: bool = False


OBJECT_CONCURRENCY = BucketConcurrency(readers=40, writers=12, timeout_s=120)
"""Limits for objects of up to 128 MiB. They leave spare threads for repeated requests while other connections hang."""

BROKER_CONCURRENCY = replace(OBJECT_CONCURRENCY, has_low_priority_readers=True)
"""COST: a dozen GETs that end together would otherwise leave the event loop a thirteenth of its CPU while they copy."""

COMMAND_CONCURRENCY = BucketConcurrency(readers=64, writers=64, timeout_s=OBJECT_CONCURRENCY.timeout_s)
"""Limits for commands. A backup or a restore of small objects needs many writes at once."""

WAL_CONCURRENCY = BucketConcurrency(readers=64, writers=80, timeout_s=WAL_TIMEOUT_S)
"""Limits for WAL segments of up to 8 MiB: 50 in flight, plus spare threads for repeated requests."""


class BucketThreads:
    """A pool of named threads for blocking bucket calls. Calls beyond its size wait in FIFO order."""

    def __init__(self, name: str, size: int) -> None:
        self._pool = ThreadPoolExecutor(max_workers=size, thread_name_prefix=name)
        self._is_closed = False

    async def read(self, work: Callable[[], T]) -> T:
        """Run `work`; when cancelled, return at once and drop the result when it comes."""
        return await asyncio.get_running_loop().run_in_executor(self._pool, work)

    async def write(self, work: Callable[[], T], *, on_cancel: Callable[[], None] = lambda: None) -> T:
        """Run `work` to completion even if cancelled, because its buffers are in use until then.

        The cancellation is raised after the work ends, or once the pool is closed: an unresponsive store must not block
        the process's exit. Work that never started is dropped. `on_cancel` can tell long work to end early.
        """
        future = asyncio.get_running_loop().run_in_executor(self._pool, work)
        try:
            return await asyncio.shield(future)
        except asyncio.CancelledError:
            on_cancel()
            await self._wait_done(future)
            raise
        finally:
            del future  # COST: its error refers to this frame, and that cycle would keep the buffers alive

    def close(self) -> None:
        """Let running calls finish, cancel queued calls, and release the threads without waiting for them."""
        self._pool.shutdown(wait=False, cancel_futures=True)
        self._is_closed = True

    async def _wait_done(self, future: asyncio.Future[T]) -> None:
        future.add_done_callback(_retrieve_exception)
        while not (future.done() or self._is_closed):
            try:
                await asyncio.wait([future], timeout=_POLL_S)
            except asyncio.CancelledError:
                continue  # SAFETY: keep waiting, because the caller may reuse its buffers as soon as we return


class ReaderThreads:
    """A thread pool for S3 GET requests that keeps hanging reads of some objects from blocking reads of others.

    A GET keeps its thread until its timeout, even if it was abandoned or repeated. If hanging GETs fill the pool, a
    reserve gives each other object one GET at a time (`bucket_client.bulkhead`).
    """

    def __init__(self, name: str, size: int, *, is_low_priority: bool = False) -> None:
        self._pool = ThreadPoolExecutor(size + _RESERVE, name, lower_thread_priority if is_low_priority else None)
        self._lane = Bulkhead(size, reserve=_RESERVE, again_s=_AGAIN_S)

    async def read(self, key: str, work: Callable[[], T]) -> T:
        """Run `work`; when cancelled, return at once and drop the result when it comes."""
        loop = asyncio.get_running_loop()
        place = await self._lane.take(key)

        def ended(_: Future[T]) -> None:
            with suppress(RuntimeError):  # the loop closed before this thread ended
                loop.call_soon_threadsafe(self._lane.give_back, place)

        running = self._pool.submit(work)
        running.add_done_callback(ended)
        try:
            return await asyncio.wrap_future(running)
        finally:
            del running  # COST: its error refers to this frame, which would be a reference cycle

    def close(self) -> None:
        """See `BucketThreads.close`."""
        self._lane.cancel_waiting()
        self._pool.shutdown(wait=False, cancel_futures=True)


def _retrieve_exception(future: "asyncio.Future[T]") -> None:
    """Retrieve the future's exception, so that asyncio does not log it as never retrieved."""
    if not future.cancelled():
        future.exception()
