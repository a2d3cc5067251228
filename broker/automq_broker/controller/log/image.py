"""Holds a broker's in-memory copy of the committed cluster metadata, and notifies subscribers of changes.

The copy is called the image, and includes its position in the log.

The active controller adds the batches that it commits, and a follower adds those that it fetches. `seq` is the commit
up to which the state is complete. Commits without records (renewals) advance it too.
"""

import asyncio
import heapq
from collections import deque
from collections.abc import Sequence

from automq_broker.metadata.records import Record
from automq_broker.metadata.serde.record_codec import Batch
from automq_broker.metadata.state import State
from automq_broker.ports import OnRecords, OnReload

WAKES_PER_ITERATION = 64
"""The most senders of commands that continue in one loop iteration. One commit may complete thousands of commands."""


class RecentBatches:
    """Caches the most recent batches of metadata records, so that lagging brokers can catch up from the controller.

    It has all batches above `floor_seq`, oldest first.
    """

    def __init__(self, bytes_max: int, floor_seq: int = 0) -> None:
        self.floor_seq = floor_seq
        self._bytes_max = bytes_max
        self._batches: deque[tuple[int, bytes]] = deque()
        self._size_bytes = 0

    def append(self, seq: int, data: bytes) -> None:
        """Add the next batch, and evict the oldest batches if the cache is full."""
        self._batches.append((seq, data))
        self._size_bytes += len(data)
        while self._size_bytes > self._bytes_max:
            self.floor_seq, dropped = self._batches.popleft()
            self._size_bytes -= len(dropped)

    def after(self, seq: int, bytes_max: int) -> tuple[bytes, int | None]:
        """Return whole batches above `seq` (at least one, if any exists), and the last one's seq if more remain."""
        taken: list[bytes] = []
        size, last = 0, seq
        for number, data in self._batches:
            if number <= seq:
                continue
            if taken and size + len(data) > bytes_max:
                return b"".join(taken), last
            taken.append(data)
            size += len(data)
            last = number
        return b"".join(taken), None

    def since(self, seq: int) -> tuple[int, int]:
        """Return the number and size of the cached batches above `seq`."""
        sizes = [len(data) for number, data in self._batches if number > seq]
        return len(sizes), sum(sizes)


class MetadataImage:
    """A broker's in-memory copy of the committed cluster metadata, which notifies subscribers of changes.

    It is used from one event loop.

    A reload replaces the `state` object, so callers must not keep a reference to it.
    """

    def __init__(self, recent_bytes: int) -> None:
        self.state = State("")
        self.seq = -1
        self.recent = RecentBatches(recent_bytes)
        self._subscribers: list[tuple[OnRecords, OnReload | None]] = []
        self._waiting: list[tuple[int, int, asyncio.Future[None]]] = []
        self._waits = 0
        self._news: asyncio.Future[None] | None = None

    def subscribe(self, on_records: OnRecords, on_reload: OnReload | None) -> None:
        """See Metadata.subscribe."""
        self._subscribers.append((on_records, on_reload))

    def add(self, seq: int, data: bytes, records: Sequence[Record]) -> None:
        """Apply the next confirmed commit and notify subscribers. `data` is the batch as stored."""
        for record in records:
            self.state.replay(record)
        if data:
            self.recent.append(seq, data)
        self.seq = seq
        for on_records, _ in self._subscribers:
            on_records(records)
        self.wake_pollers()  # also without records: the sender of a command waits until its own image has this commit
        self._wake_waiting()

    def add_batch(self, batch: Batch) -> None:
        """Apply a stored batch, unless it is already applied. Raises Corrupt and Refused."""
        if batch.seq > self.seq:
            self.add(batch.seq, bytes(batch.whole), list(batch.records()))

    def advance(self, seq: int) -> None:
        """Advance to `seq`, over commits that had no records."""
        if seq > self.seq:
            self.seq = seq
            self._wake_waiting()

    def replace(self, state: State, seq: int, recent: RecentBatches) -> None:
        """Replace the state with one that was reloaded at `seq`."""
        self.state, self.seq, self.recent = state, seq, recent
        for _, on_reload in self._subscribers:
            if on_reload is not None:
                on_reload(state)
        self.wake_pollers()
        self._wake_waiting()

    async def wait_seq(self, seq: int) -> None:
        """Wait until the state has everything up to `seq`."""
        if self.seq >= seq:
            return
        reached: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._waits += 1
        heapq.heappush(self._waiting, (seq, self._waits, reached))
        await reached

    async def wait_news(self, timeout_s: float) -> None:
        """Wait up to `timeout_s` for the next batch or for `wake_pollers`."""
        if self._news is None:
            self._news = asyncio.get_running_loop().create_future()
        await asyncio.wait([self._news], timeout=timeout_s)

    def wake_pollers(self) -> None:
        """Wake all tasks that wait in `wait_news`."""
        news, self._news = self._news, None
        if news is not None:
            news.set_result(None)

    def _wake_waiting(self) -> None:
        for _ in range(WAKES_PER_ITERATION):
            if not self._waiting or self._waiting[0][0] > self.seq:
                return
            _, _, reached = heapq.heappop(self._waiting)
            if not reached.done():
                reached.set_result(None)
        asyncio.get_running_loop().call_soon(self._wake_waiting)
