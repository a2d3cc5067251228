"""The fetch purgatory: fetches that wait for data until an append, their deadline or a partition's close wakes them."""

import asyncio
from collections.abc import Sequence
from functools import partial

from automq_broker.engine.partition import Partition


class Wait:
    """A fetch that waits for more records."""

    __slots__ = ("future", "left", "partitions")

    def __init__(self, partitions: Sequence[Partition], left: int, future: "asyncio.Future[None]") -> None:
        self.partitions = partitions
        self.left = left
        self.future = future

    def appended(self, size_bytes: int) -> None:
        """Count bytes that became readable in one of the partitions."""
        self.left -= size_bytes
        if self.left <= 0:
            self.wake()

    def wake(self) -> None:
        """End the wait. COST: it leaves its partitions at once, so that the rest of a WAL write does not visit it."""
        if not self.future.done():
            self.future.set_result(None)
        self.leave()

    def leave(self) -> None:
        """Remove the wait from its partitions."""
        partitions, self.partitions = self.partitions, ()
        for partition in partitions:
            partition.waits.pop(self, None)


class FetchPurgatory:
    """The fetches that wait for new records on one broker. Bytes are counted per fetch, so one with min_bytes wakes once.

    Each partition lists its waits in `Partition.waits`, so an append without waiters costs one test.
    """

    def __init__(self) -> None:
        self._waits: set[Wait] = set()

    def wait(self, partitions: Sequence[Partition], min_bytes: int, deadline: float) -> "asyncio.Future[None]":
        """Resolves after `min_bytes` became readable in these partitions together, or at `deadline` (loop time)."""
        return self.watch(partitions, min_bytes, deadline).future

    def watch(self, partitions: Sequence[Partition], min_bytes: int, deadline: float) -> Wait:
        """Like `wait`, for a fetch that reads afterwards and then counts the bytes that it has found."""
        loop = asyncio.get_running_loop()
        wait = Wait(tuple(partitions), min_bytes if min_bytes > 0 else 1, loop.create_future())
        for partition in partitions:
            partition.waits[wait] = None
        self._waits.add(wait)
        wait.future.add_done_callback(partial(self._forget, wait, loop.call_at(deadline, wait.wake)))
        return wait

    def appended(self, partition: Partition, size_bytes: int) -> None:
        """Report newly readable bytes to the partition's waiting fetches."""
        for wait in list(partition.waits):
            wait.appended(size_bytes)

    def closed(self, partition: Partition) -> None:
        """Wake the waiting fetches of a partition that this broker no longer serves."""
        for wait in list(partition.waits):
            wait.wake()

    @property
    def waiting(self) -> int:
        """Distinct partitions that a fetch waits for."""
        return len({partition for wait in self._waits for partition in wait.partitions})

    def _forget(self, wait: Wait, timer: asyncio.TimerHandle, _future: object) -> None:
        """Remove a finished or cancelled wait and its timer."""
        timer.cancel()
        wait.leave()
        self._waits.remove(wait)
