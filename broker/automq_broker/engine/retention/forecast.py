"""Predicts what retention would delete from a topic once its hold is released. Any broker can answer for any topic.

The prediction follows `enforcer`, with this broker's defaults. It covers the records in the bucket, and errs towards too many.
"""

import asyncio
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial
from itertools import chain, filterfalse
from typing import Final

from automq_broker.concurrency.time_slicer import TimeSlicer
from automq_broker.contract.admin.restore import TopicExpiry
from automq_broker.contract.offset_gaps import distance
from automq_broker.engine.remote.reader import ColdReader
from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.kernel.ids import Offset, StreamId
from automq_broker.metadata import hidden, links, offset_gaps, topic_policies
from automq_broker.metadata.rows import TopicRow
from automq_broker.object_plans.metadata_views import RangeView, is_cleaned_out
from automq_broker.object_plans.retention import Limits, Piece, judge
from automq_broker.ports import Clock, Metadata, NotFound

_READS_AT_ONCE: Final = 16
_COST_AT_ONCE: Final = 300
_STREAM_COST: Final = 10


class ExpiryForecast:
    """One prediction, for one or many topics.

    A range whose index is unreadable, or is not read within `reads_s` seconds from the start, counts as expired.
    """

    def __init__(
        self,
        *,
        metadata: Metadata,
        config_of: Callable[[TopicRow, str], str],
        cold: ColdReader,
        clock: Clock,
        reads_s: float,
    ) -> None:
        self._metadata = metadata
        self._config_of = config_of
        self._cold = cold
        self._now_ms = clock.now_ms()
        self._deadline = asyncio.get_running_loop().time() + reads_s
        self._slicer = TimeSlicer(_COST_AT_ONCE)

    async def of_topics(self, names: Iterable[str]) -> list[TopicExpiry]:
        """Return the predictions for those of the topics that exist and are neither internal nor a link's copy."""
        found: dict[str, TopicExpiry] = {}
        streams: list[tuple[str, StreamId, Limits]] = []
        for name in names:
            topic = self._metadata.state.topic(name)
            await self._slicer.spend(_STREAM_COST + (len(topic.partitions) if topic else 0))
            if topic is None or topic.is_internal or links.unpromoted(topic.configs) is not None:
                continue
            policy = self._config_of(topic, "cleanup.policy").split(",")
            found[name] = TopicExpiry(topic=name, records=0, is_compacted="compact" in policy)
            minimum_ms = topic_policies.min_retention_ms(self._metadata.state, name)
            limits = Limits.of(partial(self._config_of, topic)).with_minimum(minimum_ms)
            if not limits.is_off:
                streams += ((name, each.stream_id, limits) for each in topic.partitions)
        for first in range(0, len(streams), _READS_AT_ONCE):
            some = streams[first : first + _READS_AT_ONCE]
            counts = await asyncio.gather(*(self._expired(stream_id, limits) for _, stream_id, limits in some))
            for (name, _, _), count in zip(some, counts, strict=True):
                if count:
                    found[name] = found[name].model_copy(update={"records": found[name].records + count})
            await self._slicer.spend(_STREAM_COST * len(some))
        return list(found.values())

    async def _expired(self, stream_id: StreamId, limits: Limits) -> int:
        """Return the number of offsets by which the stream's visible start would advance."""
        state = self._metadata.state
        stream = state.stream(stream_id)
        if stream is None or not stream.ranges:
            return 0
        visible, gaps = hidden.visible_start(state, stream_id), offset_gaps.of_stream(state, stream_id)
        ranges: Sequence[RangeView] = list(filterfalse(is_cleaned_out, stream.ranges))
        excess_bytes = state.stored_bytes(stream_id) - limits.retention_bytes
        verdict = judge(self._pieces(ranges), limits, now_ms=self._now_ms, excess_bytes=excess_bytes)
        start = max(verdict.start or stream.start_offset, stream.start_offset)
        place = bisect_right(ranges, start, key=lambda span: span.end)
        if place < len(ranges):  # the metadata has only the newest timestamp of a range, which may span months
            blocks = await self._blocks(ranges[place], start)
            if blocks is None:
                return max(0, distance(gaps, visible, ranges[place].end))
            excess_bytes = verdict.excess_bytes - ranges[place].length + sum(each.size_bytes for each in blocks)
            pieces = chain(blocks, self._pieces(ranges[place + 1 :]))
            start = judge(pieces, limits, now_ms=self._now_ms, excess_bytes=excess_bytes).start or start
        return max(0, distance(gaps, visible, start))

    async def _blocks(self, span: RangeView, start: Offset) -> list[Piece] | None:
        """Return the blocks of a range from `start` on, or None if they are unknown."""
        row = self._metadata.state.objects.get(span.object_id)
        if row is None or asyncio.get_running_loop().time() >= self._deadline:
            return None
        with suppress(NotFound, Corrupt, Refused, TimeoutError):
            async with asyncio.timeout_at(self._deadline):
                blocks = await self._cold.entries(row, span.stream_id)
            return [
                Piece(Offset(each.last_offset + 1), each.length, _newest_ms(each.max_timestamp, row.created_ms))
                for each in filterfalse(is_cleaned_out, blocks)
                if each.last_offset >= start and 0 <= each.position - span.position < span.length
            ]
        return None

    def _pieces(self, spans: Iterable[RangeView]) -> Iterator[Piece]:
        for span in spans:
            row = self._metadata.state.objects.get(span.object_id) if span.max_timestamp < 0 else None
            yield Piece(span.end, span.length, _newest_ms(span.max_timestamp, row.created_ms if row else 0))


def _newest_ms(max_timestamp: int, created_ms: int) -> int:
    return max_timestamp if max_timestamp >= 0 else created_ms
