"""Looks up the aborted transactions among the records of a read_committed fetch.

Recent aborts are in memory (`log.transactions`). Older aborts are in the producer checkpoints stored with the records:
each has the markers of its range, and the last stable offset at the range's end. So a reader needs the checkpoint of
its range, and later checkpoints only while a transaction was open. No records are read, except where a writer may have
continued without a checkpoint (`marker_scan`).
"""

import asyncio
import itertools
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from automq_broker.bucket_client.checksum_retry import read_intact
from automq_broker.engine.data_store import DataStore
from automq_broker.engine.partition import Partition
from automq_broker.engine.remote.reader import ColdReader
from automq_broker.engine.txn_index.abort_free_ranges import AbortFreeRange, AbortFreeRanges
from automq_broker.engine.txn_index.checkpoint_pages import CheckpointPages
from automq_broker.engine.txn_index.checkpoint_summaries import CheckpointKey, CheckpointSummaries
from automq_broker.engine.txn_index.marker_scan import MarkerScanner
from automq_broker.kernel.errors import Corrupt, Refused
from automq_broker.kernel.ids import Offset, StreamId
from automq_broker.kernel.lru import LruCache
from automq_broker.log.checkpoint import EMPTY_BYTES, decode_transactions
from automq_broker.log.transactions import Aborted
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.metadata.rows import RangeRow
from automq_broker.metadata.state import State
from automq_broker.object_plans.metadata_views import RangeView
from automq_broker.ports import Metadata, NotFound

_KEPT_MAX = 100_000
"""The limit for cached ranges and aborted transactions: about 20 MB."""

_EXTRA_WAIT_S = 0.5
"""Once some records can be delivered, the total time to wait for the checkpoints of further records."""

_LOADS_AT_ONCE = 8
"""The limit for checkpoint prefetches in flight, for all readers together.

A quiet partition's response spans hundreds of objects, and other reads need the bucket's connections too.
"""


class CheckpointTransactions(NamedTuple):
    """The open and aborted transactions and the last stable offset that are stored in S3 with a partition's records.

    They come from one checkpoint, which has the aborts in its range and each open transaction's first offset.
    """

    stable_end: Offset
    aborted: list[Aborted]
    firsts: Mapping[int, int]

    @property
    def size(self) -> int:
        """The entry's weight in the cache."""
        return 1 + len(self.aborted) + len(self.firsts)


def once_each(aborted: Iterable[Aborted]) -> list[Aborted]:
    """Keep one entry per marker, with the earliest first offset.

    SAFETY: librdkafka applies a duplicate to the next transaction.
    """
    by_marker: dict[int, Aborted] = {}
    for each in aborted:
        by_marker[each.marker_offset] = min(each, by_marker.get(each.marker_offset, each))
    return list(by_marker.values())


def has_transactions(state: State) -> bool:
    """Whether any partition may contain transactions, which requires the transaction state topic to exist."""
    return state.topic(TRANSACTIONS_TOPIC) is not None


class AbortedTransactions:
    """Finds the aborted transactions in an offset range of a partition, from memory and S3, for read_committed fetches."""

    def __init__(self, *, store: DataStore, metadata: Metadata, cold: ColdReader) -> None:
        self.forgotten = MarkerScanner(cold=cold, metadata=metadata)
        self._store = store
        self._metadata = metadata
        self._known: LruCache[CheckpointKey, CheckpointTransactions] = LruCache(_KEPT_MAX, lambda each: each.size)
        self._pages = CheckpointPages(store, metadata)
        self._abort_free = AbortFreeRanges()
        self._summaries = CheckpointSummaries()
        self._loading: dict[CheckpointKey, asyncio.Task[CheckpointTransactions]] = {}

    async def among(self, partition: Partition, offset: Offset, end: Offset) -> list[Aborted]:
        """Return the aborted transactions that overlap [offset, end). `end` is at most the last stable offset.

        Raises the errors of a bucket read.
        """
        transactions = partition.log.producers.transactions
        known_from, late = transactions.aborted_from, transactions.aborted_among(offset, end)
        return once_each(await self.in_bucket(partition.stream_id, offset, end, known_from) + late)

    async def in_bucket(self, stream_id: StreamId, offset: Offset, end: Offset, known_from: int) -> list[Aborted]:
        """Return at least those aborted transactions whose markers are below `known_from`, which is at most the committed
        end.

        SAFETY: for a transaction whose marker is above that, the open log may not know the first records.
        """
        found: list[Aborted] = []
        position = offset
        while position < known_from:
            span = self._span_at(stream_id, position)
            if (plain := self._abort_free.at(stream_id, position)) is not None:
                if plain.stable_end >= end:
                    break
                position = plain.end
                continue
            stable_end, aborted, _ = await self._walked(span, end)
            found += [each for each in aborted if position <= each.marker_offset and each.first_offset < end]
            if stable_end >= end:
                break
            if not self._is_known_behind(span, known_from):
                found += await self.forgotten_at(span, end)
            position = span.end
        return once_each(found)

    def _is_known_behind(self, span: RangeView, known_from: int) -> bool:
        """Whether the open log knows the outcome of the transactions that were open at the range's end."""
        return span.end >= known_from and not self.forgotten.was_lost_at(span)

    async def forgotten_at(self, span: RangeView, end: Offset) -> list[Aborted]:
        """Return aborted transactions that began below `end`, were open at the range's end and are missing from the next
        checkpoint.

        Raises as `MarkerScanner.aborted` does.
        """
        if span.checkpoint_length <= EMPTY_BYTES or not self.forgotten.is_epoch_boundary(span):
            return []
        firsts = {each: first for each, first in (await self._transactions_of(span)).firsts.items() if first < end}
        if firsts and (following := self.forgotten.following(span)) is not None:
            summary = await self._transactions_of(following)
            carried_on = {*summary.firsts.values(), *(each.first_offset for each in summary.aborted)}
            firsts = {each: first for each, first in firsts.items() if first not in carried_on}
        return await self.forgotten.aborted(span, firsts)

    async def decided_end(self, stream_id: StreamId, offset: Offset, end: Offset, known_from: int) -> Offset:
        """Return how far `in_bucket` can answer without waiting: `end`, unless later checkpoints are slow or unreadable.

        The result is always above `offset`. If that is impossible, this raises the error of the bucket read.
        """
        decided = position = offset
        ends_at: float | None = None
        while position < known_from and decided < end:
            try:
                span = self._span_at(stream_id, position)
                if (plain := self._abort_free.at(stream_id, position)) is not None:
                    decided, position = max(decided, plain.stable_end), plain.end
                else:
                    self._load_ahead(stream_id, position, end, known_from)
                    async with asyncio.timeout_at(ends_at):
                        decided, position = max(decided, (await self._walked(span, end)).stable_end), span.end
                if decided > offset:
                    ends_at = ends_at or asyncio.get_running_loop().time() + _EXTRA_WAIT_S
                if plain is None and decided < end and not self._is_known_behind(span, known_from):
                    async with asyncio.timeout_at(ends_at):
                        await self.forgotten_at(span, end)
            except (NotFound, Corrupt, Refused, TimeoutError):
                if decided == offset:
                    raise
                return decided
        return end

    def _load_ahead(self, stream_id: StreamId, offset: Offset, end: Offset, known_from: int) -> None:
        """Prefetch checkpoints. An error is ignored here, and raised again for the reader that needs the checkpoint."""
        # COST: prefetch beyond the response only once a transaction extends there; its marker may be hundreds of ranges
        # away.
        until = min(end, known_from) if offset < end else known_from
        for span in self._metadata.state.ranges_from(stream_id, offset, _LOADS_AT_ONCE):
            if len(self._loading) >= _LOADS_AT_ONCE or self._abort_free.at(stream_id, span.start) is not None:
                return
            is_at_hand = _key(span) in self._known or self._summaries.stable_end(_key(span), end) is not None
            if span.start < until and span.checkpoint_length > EMPTY_BYTES and not is_at_hand:
                self._load_once(span)

    def _span_at(self, stream_id: StreamId, offset: Offset) -> RangeRow:
        spans = self._metadata.state.ranges_from(stream_id, offset, 1)
        if not spans or spans[0].start > offset:
            # SAFETY: the records are already read, and without their checkpoint aborted records would appear committed.
            raise NotFound(f"offset {offset} of stream {stream_id} was deleted meanwhile")
        return spans[0]

    async def stable_end_at(self, span: RangeRow) -> Offset:
        """The last stable offset of a log that ends with this range."""
        return (await self._transactions_of(span)).stable_end

    async def _walked(self, span: RangeRow, end: Offset) -> CheckpointTransactions:
        """Return a range's transaction data for a reader up to `end`, and remember abort-free ranges for later lookups.

        The last range is not remembered, because its end may still become an epoch boundary.
        """
        if (stable_end := self._summaries.stable_end(_key(span), end)) is not None:
            return CheckpointTransactions(stable_end, [], {})
        is_inside = self.forgotten.following(span) is not None and not self.forgotten.is_epoch_boundary(span)
        summary = await self._transactions_of(span)
        if is_inside and not summary.aborted:
            self._abort_free.add(span.stream_id, AbortFreeRange(span.start, span.end, summary.stable_end))
        return summary

    async def _transactions_of(self, span: RangeView) -> CheckpointTransactions:
        if span.checkpoint_length <= EMPTY_BYTES:
            return CheckpointTransactions(span.end, [], {})
        return await self._store.with_retries(lambda: self._attempt(span))

    async def _attempt(self, span: RangeView) -> CheckpointTransactions:
        """Load a checkpoint.

        The GET outlives its fetch; otherwise a bucket slower than the fetch timeout would never deliver.
        """
        key = _key(span)
        if (summary := self._known.get(key)) is not None:
            return summary
        return await asyncio.shield(self._load_once(span))

    def _load_once(self, span: RangeView) -> asyncio.Task[CheckpointTransactions]:
        key = _key(span)
        if key not in self._loading:
            self._loading[key] = asyncio.create_task(self._load(span), name=f"checkpoint {span.object_id}")
            self._loading[key].add_done_callback(lambda _: self._loaded(key))
        return self._loading[key]

    async def _load(self, span: RangeView) -> CheckpointTransactions:
        tries = itertools.count()
        return await read_intact(
            lambda: self._pages.read(span, is_repeat=next(tries) > 0),
            lambda data: CheckpointTransactions(*decode_transactions(data)),
        )

    def _loaded(self, key: CheckpointKey) -> None:
        task = self._loading.pop(key)
        if not task.cancelled() and task.exception() is None:
            self._keep(key, task.result())

    def _keep(self, key: CheckpointKey, summary: CheckpointTransactions) -> None:
        if summary.aborted:
            self._summaries.add(key, summary.stable_end, min(each.first_offset for each in summary.aborted))
        self._known[key] = summary


def _key(span: RangeView) -> CheckpointKey:
    """Return a checkpoint's key.

    SAFETY: it includes the length, since a range without one has the next range's position.
    """
    return span.object_id, span.checkpoint_position, span.checkpoint_length
