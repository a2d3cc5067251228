"""Remembers where each connection fetches and how fast the logs grow, so that a leader can explain a group's lag.

A fetch only stores its request. `collect` reduces each connection's last request to its offsets in this broker's partitions:
every ten seconds, before a question is answered, and whenever the stored requests have grown too large.
"""

import asyncio
from collections import deque
from contextlib import suppress
from typing import Any, Final, NamedTuple

from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.engine.engine import Engine
from automq_broker.engine.partition import Partition
from automq_broker.kernel.ids import StreamId
from automq_broker.kernel.recent_time import RecentTime
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.wire.apis.k01_fetch import FetchRequest

_INTERVAL_S: Final = 10.0
_POSITION_SAMPLES, _END_SAMPLES = 7, 5
_CLOSED_KEPT_S: Final = 60.0
"""A client that is throttled for long reconnects, and does not fetch meanwhile."""
_FETCHED_KEPT: Final = 16
_STORED_ROWS_MAX: Final = 200_000
"""Stored requests are outside the memory limit for requests in flight. So many topics and partitions take about 40 MB."""


class Sample(NamedTuple):
    """An offset for each of some partitions, at a loop time."""

    time: float
    offsets: dict[StreamId, int]


class Fetcher:
    """The recent fetches of one connection."""

    def __init__(self, context: Any) -> None:
        self.client: tuple[str, str, str] = (context.principal, context.client_host, context.client_id)
        self.peer = context.peer
        self.fetched_at = 0.0
        self.isolation_level = 0
        self.fetched: list[tuple[str, int]] = []
        """Some partitions of the last fetch."""
        self.first: dict[StreamId, int] = {}
        self.positions: deque[Sample] = deque(maxlen=_POSITION_SAMPLES)
        """The fetch offsets, each with the time at which they were first seen. All but the last two are an interval apart."""
        self.read_waits = RecentTime()

    def moved(self, offsets: dict[StreamId, int], now: float) -> None:
        """Note the offsets of a fetch. The partitions that it leaves out keep theirs."""
        samples, self.fetched_at, self.first = self.positions, now, offsets | self.first
        if samples and (offsets := samples[-1].offsets | offsets) == samples[-1].offsets:
            return
        if len(samples) > 1 and samples[-1].time - samples[-2].time < _INTERVAL_S * 0.9:
            samples.pop()
        samples.append(Sample(now, offsets))

    def passed_at(self, stream_id: StreamId, offset: int) -> float | None:
        """Return the time since which the connection has fetched beyond an offset, at the latest."""
        since = None
        for time, offsets in reversed(self.positions):
            if offsets.get(stream_id, offset) <= offset:
                break
            since = time
        return since


class FetchActivity:
    """The recent fetches of all connections, and the recent end offsets of all partitions."""

    def __init__(self) -> None:
        self._requests: dict[int, tuple[Any, FetchRequest, float, int]] = {}
        """The context, request, loop time and rows of each connection's last fetch since `collect`."""
        self._rows = 0
        """The sum of the rows in `_requests`."""
        self._is_full = asyncio.Event()
        self.fetchers: dict[int, Fetcher] = {}
        """By connection id."""
        self._ends: deque[Sample] = deque(maxlen=_END_SAMPLES)

    async def run(self, engine: Engine) -> None:
        """Take samples until cancelled."""
        loop = asyncio.get_running_loop()
        while True:
            sample_at = loop.time() + _INTERVAL_S
            while await self._fills_before(sample_at):
                await run_sliced(self.collect(engine), Priority.URGENT)
            await run_sliced(self._sample(engine, loop.time()))

    def store(self, context: Any, request: FetchRequest, partitions: int) -> None:
        """Keep a connection's latest request, which names so many partitions."""
        rows, before = partitions + len(request.topics), self._requests.get(context.connection_id)
        self._requests[context.connection_id] = context, request, asyncio.get_running_loop().time(), rows
        self._rows += rows - (before[3] if before else 0)
        if self._rows > _STORED_ROWS_MAX:
            self._is_full.set()

    async def _fills_before(self, deadline: float) -> bool:
        with suppress(TimeoutError):
            async with asyncio.timeout_at(deadline):
                await self._is_full.wait()
        return asyncio.get_running_loop().time() < deadline and self._is_full.is_set()

    def waited(self, context: Any, since: float) -> None:
        """Note that a fetch has waited for storage from that loop time until now."""
        self._fetcher(context).read_waits.add(since, asyncio.get_running_loop().time())

    def earlier_end(self, partition: Partition) -> tuple[float, int] | None:
        """Return the time and the end offset of a partition's oldest sample."""
        stream_id = partition.stream_id
        return next(((time, ends[stream_id]) for time, ends in self._ends if stream_id in ends), None)

    def collect(self, engine: Engine) -> Steps[None]:
        """Update `fetchers` from the stored requests."""
        requests, self._requests, self._rows = self._requests, {}, 0
        self._is_full.clear()
        while requests:  # each request is freed in its own step
            _, (context, request, time, _) = requests.popitem()
            offsets: dict[StreamId, int] = {}
            fetched: list[tuple[str, int]] = []
            for topic in request.topics:
                known = None if topic.topic else engine.metadata.state.live_topic(topic.topic_id)
                partitions = engine.open_partitions.by_topic.get(known.name if known else topic.topic, {})
                for row in topic.partitions:
                    if (partition := partitions.get(row.partition)) is not None:
                        offsets[partition.stream_id] = row.fetch_offset
                        fetched.append((partition.topic, partition.index))
                    yield 1
                yield 1
            if offsets and time >= (fetcher := self._fetcher(context)).fetched_at:
                fetcher.isolation_level = request.isolation_level
                fetcher.fetched = fetched[:: 1 + len(fetched) // _FETCHED_KEPT]
                fetcher.moved(offsets, time)

    def _fetcher(self, context: Any) -> Fetcher:
        if context.connection_id not in self.fetchers:
            self.fetchers[context.connection_id] = Fetcher(context)
        return self.fetchers[context.connection_id]

    def _sample(self, engine: Engine, now: float) -> Steps[None]:
        yield from self.collect(engine)
        for connection_id, fetcher in list(self.fetchers.items()):
            if fetcher.peer.is_closed and now - fetcher.fetched_at > _CLOSED_KEPT_S:
                del self.fetchers[connection_id]
            yield 1
        ends: dict[StreamId, int] = {}
        partitions = list(engine.open_partitions.by_stream.values())
        yield from mapped(lambda each: ends.setdefault(each.stream_id, each.log.high_watermark), partitions, 1)
        self._ends.append(Sample(now, ends))
