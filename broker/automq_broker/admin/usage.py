"""Records this broker's usage for each minute of the last hour: bytes by topic, prefix, user and zone, and bucket requests."""

import asyncio
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple, TypeVar

from automq_broker.admin.topic_prefixes import TopicPrefixes
from automq_broker.admin.usage_counts import NamedCounters, Producers, Traffic, TrafficByName, largest
from automq_broker.admin.zone_usage import describe_zones, zone_samples
from automq_broker.cluster.user_traffic import UserTraffic
from automq_broker.cluster.zone_traffic import ROWS_MAX, Direction, ZoneBytes, ZoneTrafficMeter
from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.contract import metrics
from automq_broker.contract.admin import OTHER_NAME, Grouping
from automq_broker.contract.metrics import Sample
from automq_broker.engine.partition import Partition
from automq_broker.engine.partitions.manager import OpenPartitions
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.ports import Clock, Metadata
from automq_broker.wire.apis.k20010_describe_usage import (
    DescribeUsageRequest,
    DescribeUsageResponse,
    NamedTraffic,
    TopicTraffic,
)

K = TypeVar("K")

WINDOW_MS: Final = 3_600_000
TOPICS_MAX: Final = 200
"""The number of busiest topics that are kept per minute. Totals and prefixes include all topics."""
_NAMES_MAX: Final = 1000
"""The same number for prefixes and for users, and the number of names of each kind in a response."""
_NAME_LENGTH_MAX: Final = 255
_MINUTE_MS = 60_000
_COUNT_COST = 2
_ADD_COST = 4
_COUNTERS: Final = {
    Grouping.TOPIC: metrics.TOPIC_BYTES,
    Grouping.PREFIX: metrics.PREFIX_BYTES,
    Grouping.USER: metrics.USER_BYTES,
}


class Requests(NamedTuple):
    """The number of S3 PUT and GET requests since the broker started, for the cost estimate.

    Requests are counted by billing class.
    """

    puts: int
    gets: int
    wal_puts: int


@dataclass(slots=True)
class _Minute:
    """A broker's S3 request counts and client traffic in one minute, for the cost estimate."""

    began_at: float
    requests_before: Requests
    total: Traffic = field(default_factory=Traffic)
    named: dict[Grouping, TrafficByName] = field(default_factory=lambda: {each: TrafficByName() for each in Grouping})
    zones: ZoneBytes = field(default_factory=ZoneBytes)
    """Empty until the minute has ended."""


class UsageMeter:
    """Records a broker's traffic and bucket requests for the cost report.

    It reads the partitions' own counters, and takes what the handlers have counted in `users`. `wal_disk_bytes` is 0 for
    a WAL in a bucket, and `zones` is None for a broker without a rack.
    """

    def __init__(
        self,
        partitions: OpenPartitions,
        requests: Callable[[], Requests],
        wal_disk_bytes: int,
        clock: Clock,
        zones: ZoneTrafficMeter | None = None,
        *,
        users: UserTraffic,
        metadata: Metadata,
    ) -> None:
        self._users = users
        self._metadata = metadata
        self._prefixes = TopicPrefixes(metadata.state)
        self._counters = {each: NamedCounters() for each in Grouping}
        self._producers: defaultdict[str, Producers] = defaultdict(Producers)
        """By topic. A topic is removed when this broker no longer leads any of its partitions."""
        self._zones = zones
        self._partitions = partitions
        self._requests = requests
        self._wal_disk_bytes = wal_disk_bytes
        self._clock = clock
        self._counted: dict[Partition, tuple[int, int]] = {}
        self._minutes = deque([_Minute(clock.monotonic(), requests())], maxlen=WINDOW_MS // _MINUTE_MS + 1)
        partitions.on_closed(self._count)

    async def run(self) -> None:
        """Start a new period every minute, until cancelled."""
        while True:
            await asyncio.sleep(_MINUTE_MS / 1000)
            await run_sliced(self._end_minute(), Priority.URGENT)

    def _end_minute(self) -> Steps[None]:
        yield from self._count_all()
        last = self._minutes[-1]
        if self._zones is not None:
            last.zones = self._zones.end_period()
        self._minutes.append(_Minute(self._clock.monotonic(), self._requests()))
        for grouping, rows in list(last.named.items()):
            self._counters[grouping].end_minute(rows.sizes())
            yield len(rows)
            last.named[grouping] = rows.busiest(TOPICS_MAX if grouping is Grouping.TOPIC else _NAMES_MAX)
            yield len(rows)
        for topic, producers in list(self._producers.items()):
            if topic in self._partitions.by_topic:
                producers.end_minute(_NAMES_MAX)
            else:
                del self._producers[topic]
            yield _COUNT_COST + len(producers)

    async def describe(self, request: DescribeUsageRequest) -> DescribeUsageResponse:
        """Return the totals of as many recent minutes as cover the requested window.

        The work is urgent, because the asking broker reports this one as silent after a few seconds.
        """
        return await run_sliced(self._described(request), Priority.URGENT)

    def _described(self, request: DescribeUsageRequest) -> Steps[DescribeUsageResponse]:
        yield from self._count_all()
        now = self._clock.monotonic()
        total = _Minute(now, self._requests())
        for minute in reversed(self._minutes.copy()):
            yield from _prepend(minute, total)
            if (now - minute.began_at) * 1000 >= request.window_ms:
                break
        after, before = self._requests(), total.requests_before
        response = DescribeUsageResponse(
            window_ms=max(1, round((now - total.began_at) * 1000)),
            bytes_in=total.total.bytes_in,
            bytes_out=total.total.bytes_out,
            copied_bytes=total.total.copied,
            has_named_traffic=True,  # without it, a broker of release 0.5.0 ignores the response
            puts=after.puts - before.puts,
            gets=after.gets - before.gets,
            wal_puts=after.wal_puts - before.wal_puts,
            wal_disk_bytes=self._wal_disk_bytes,
        )
        self._describe_zones(total.began_at, response)
        yield len(topics := total.named[Grouping.TOPIC])
        for name, row in topics.busiest(_NAMES_MAX).items():
            response.topics.append(TopicTraffic(name=name, bytes_in=row.bytes_in, bytes_out=row.bytes_out))
            yield _COUNT_COST
        stored = yield from self._stored_by_user()
        response.named = [
            *(yield from _named(Grouping.PREFIX, total.named[Grouping.PREFIX], Counter())),
            *(yield from _named(Grouping.USER, total.named[Grouping.USER], stored)),
        ]
        return response

    def _stored_by_user(self) -> Steps[Counter[str]]:
        """Divide the stored bytes of the partitions that this broker leads among their topics' producers."""
        stored: Counter[str] = Counter()
        for topic, producers in list(self._producers.items()):
            streams = [each.stream_id for each in self._partitions.by_topic.get(topic, {}).values()]
            size = sum((yield from mapped(self._metadata.state.stored_bytes, streams, _COUNT_COST)))
            for user, part in producers.divided(size):
                stored[user] += part
            yield _COUNT_COST + len(producers)
        del stored[OTHER_NAME]
        return stored

    def named_samples(self) -> Steps[list[Sample]]:
        """Return the counters of bytes by topic, by prefix and by user."""
        yield from self._count_all()
        return [
            Sample(_COUNTERS[grouping], size, (direction, name))
            for grouping, counters in self._counters.items()
            for name, row in counters.rows.items()
            for direction, size in ((Direction.PRODUCE, row.bytes_in), (Direction.FETCH, row.bytes_out))
        ]

    def samples(self) -> Iterator[Sample]:
        """Yield the metrics of traffic between zones. Rates are those of the last full minute and the current one."""
        if self._zones is not None:
            began_at = self._minutes[-min(2, len(self._minutes))].began_at
            recent = DescribeUsageResponse(window_ms=max(1, round((self._clock.monotonic() - began_at) * 1000)))
            self._describe_zones(began_at, recent)
            yield from zone_samples(self._zones, recent)

    def _describe_zones(self, since: float, response: DescribeUsageResponse) -> None:
        if self._zones is None:
            return
        total = ZoneBytes()
        total.add(self._zones.period())
        for minute in self._minutes:
            if minute.began_at >= since:
                total.add(minute.zones)
        total.keep_largest(ROWS_MAX)
        describe_zones(total, response)
        response.is_relay_bucket_versioned = self._zones.is_relay_bucket_versioned

    def _count_all(self) -> Steps[None]:
        """Add the bytes since the last call to the current minute and to the counters. Calls may overlap."""
        self._prefixes = TopicPrefixes(self._metadata.state)
        yield from self._count_users()
        for topic, size in _taken(self._users.replica_fetched):
            self._add_to_topic(topic, 0, size, 0)
            yield _ADD_COST
        by_stream = self._partitions.by_stream
        for stream_id in list(by_stream):
            if (partition := by_stream.get(stream_id)) is not None:
                self._count(partition)
            yield _ADD_COST
        for closed in self._counted.keys() - by_stream.values():
            del self._counted[closed]

    def _count_users(self) -> Steps[None]:
        for (principal, topic), size in _taken(self._users.produced):
            user, partitions = principal[:_NAME_LENGTH_MAX], self._partitions.by_topic.get(topic)
            is_copied = partitions is not None and next(iter(partitions.values())).is_copied
            self._add(Grouping.USER, user, size, 0, size if is_copied else 0)
            self._producers[topic].add(user, size)
            yield _ADD_COST
        for principal, size in _taken(self._users.fetched):
            self._add(Grouping.USER, principal[:_NAME_LENGTH_MAX], 0, size, 0)
            yield _COUNT_COST

    def _count(self, partition: Partition) -> None:
        before_in, before_out = self._counted.get(partition, (0, 0))
        bytes_in, bytes_out = partition.bytes_in - before_in, partition.bytes_out - before_out
        if bytes_in or bytes_out:
            self._counted[partition] = partition.bytes_in, partition.bytes_out
            self._add_to_topic(partition.topic, bytes_in, bytes_out, bytes_in if partition.is_copied else 0)

    def _add_to_topic(self, topic: str, bytes_in: int, bytes_out: int, copied: int) -> None:
        self._minutes[-1].total.add(bytes_in, bytes_out, copied)
        self._add(Grouping.TOPIC, topic, bytes_in, bytes_out, copied)
        self._add(Grouping.PREFIX, self._prefixes.of(topic), bytes_in, bytes_out, copied)

    def _add(self, grouping: Grouping, name: str, bytes_in: int, bytes_out: int, copied: int) -> None:
        self._minutes[-1].named[grouping][name].add(bytes_in, bytes_out, copied)
        self._counters[grouping].add(name, bytes_in, bytes_out)


def _taken(sizes: dict[K, int]) -> Iterator[tuple[K, int]]:
    """Remove and yield the current entries one by one, so that a caller that is cancelled loses none."""
    for key in list(sizes):
        if size := sizes.pop(key, 0):
            yield key, size


def _prepend(minute: _Minute, total: _Minute) -> Steps[None]:
    total.began_at, total.requests_before = minute.began_at, minute.requests_before
    total.total.add(minute.total.bytes_in, minute.total.bytes_out, minute.total.copied)
    for grouping, sums in total.named.items():
        for name, row in list(minute.named[grouping].items()):
            sums[name].add(row.bytes_in, row.bytes_out, row.copied)
            yield 1


def _named(grouping: Grouping, rows: TrafficByName, stored: Counter[str]) -> Steps[list[NamedTraffic]]:
    def message(name: str) -> NamedTraffic:
        row = rows[name]
        return NamedTraffic(
            grouping=grouping,
            name=name,
            bytes_in=row.bytes_in,
            bytes_out=row.bytes_out,
            copied_bytes=row.copied,
            stored_bytes=stored[name],
        )

    return mapped(message, dict.fromkeys([*rows.busiest(_NAMES_MAX), *largest(stored, _NAMES_MAX)]), _COUNT_COST)
