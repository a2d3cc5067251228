"""The long poll of a Fetch: its wait for more records, which a later request on the same connection may end early."""

import asyncio
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

from automq_broker.engine.partition import Partition
from automq_broker.engine.partitions.fetch_purgatory import FetchPurgatory, Wait


@dataclass(slots=True)
class LongPoll:
    """The deadline and wake-up signal of a Fetch request that waits for new records, so that the wait can end early.

    `deadline` is in loop time; `wakeup` is the future that the fetch is waiting on, if any.
    """

    deadline: float
    wakeup: asyncio.Future[None] | None = None

    def end(self) -> None:
        """Make the fetch respond with the records that it has. This has no effect if it has already responded."""
        self.deadline = 0.0
        if self.wakeup is not None and not self.wakeup.done():
            self.wakeup.set_result(None)

    @contextmanager
    def watching(self, waiters: FetchPurgatory, partitions: Sequence[Partition], min_bytes: int) -> Iterator[Wait]:
        """Count new records during the block.

        ORDER: a fetch that reads in slices starts this first. It would otherwise miss records that arrive in a partition
        that it has already read. Records that it does read may be counted twice, which only wakes it early.
        """
        wait = waiters.watch(partitions, min_bytes, self.deadline)
        self.wakeup = wait.future
        try:
            yield wait
        finally:
            wait.wake()

    async def wait(self) -> None:
        """Wait for the wake-up signal or the deadline, which may have become earlier since `watching` began."""
        assert self.wakeup is not None
        await asyncio.wait([self.wakeup], timeout=self.deadline - asyncio.get_running_loop().time())
