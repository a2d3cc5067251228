"""Reads the partitions of a topic in step, by the timestamps of their records.

The changes of one row of an upsert table can be spread over partitions: a key moves when partitions are added or its producer
or schema changes, and Debezium sends a new primary key as a delete and an insert. A commit must not hold such a change without
the earlier ones. A deleted key has no row to compare with, so an earlier record in a later commit would bring it back.
"""

import math
import time
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from itertools import groupby
from operator import methodcaller
from typing import Any, Final

from automq_broker.tables.worker.reader import Batch, Reader

IDLE_WAIT_S: Final = 2.0
"""How long a record waits for earlier ones in partitions that are at their end. The producer may still be sending them."""
_AHEAD_MAX_S: Final = 60.0
"""A timestamp further in the future counts as this far ahead, so that one wrong record does not disturb the order for long."""
_HELD_BYTES: Final = 32 << 20
_PARTITION_BYTES_MIN: Final = 2 << 20
_RECORD_OVERHEAD_BYTES: Final = 500


@dataclass(slots=True)
class _Partition:
    next_offset: int
    held: deque[tuple[float, Any]] = field(default_factory=deque)
    """The records that wait, each with the highest timestamp up to it."""
    size: int = 0
    timestamp: float = -math.inf
    complete: float = -math.inf
    """The timestamp up to which it is no longer waited for, because it has reached its end since."""
    is_at_end: bool = False
    end: int | None = None
    """An end that has not been reported yet."""


class OrderedReader:
    """A reader whose batches together hold all records up to some timestamp. It stops fetching partitions that are ahead."""

    def __init__(self, reader: Reader, offsets: Mapping[int, int], now: Callable[[], float]) -> None:
        self._reader = reader
        self._now = now
        self._partitions = {number: _Partition(offset) for number, offset in offsets.items()}
        self._limit = max(_PARTITION_BYTES_MIN, _HELD_BYTES // len(offsets))
        self._paused: set[int] = set()
        self._arrivals: deque[tuple[float, float]] = deque()
        """For each recent batch, when it arrived and the highest timestamp until then."""
        self._waited_for = -math.inf
        """The timestamp up to which partitions at their end are no longer waited for."""

    def read(self) -> Batch:
        """Return the next batch, which is empty if no record can be passed on yet."""
        batch, partitions = self._reader.read(), self._partitions.values()
        self._hold(batch)
        records = self._release()
        while self._arrivals and (
            self._arrivals[0][0] <= self._now() - IDLE_WAIT_S or any(each.size > self._limit for each in partitions)
        ):
            self._waited_for = self._arrivals.popleft()[1]
            records += self._release()
        ends = {}
        for number, each in self._partitions.items():
            if each.end is not None and not each.held:
                ends[number], each.end = each.end, None
        if not batch.error:
            self._pause_those_ahead()
        return replace(batch, records=records, ends=ends)

    def close(self) -> None:
        """Close the reader."""
        self._reader.close()

    def _hold(self, batch: Batch) -> None:
        latest = (time.time() + _AHEAD_MAX_S) * 1000
        for number, run in groupby(batch.records, methodcaller("partition")):
            each, records = self._partitions[number], list(run)
            timestamp = each.timestamp
            for record in records:
                if (own := record.timestamp()[1]) > timestamp:
                    timestamp = own if own < latest else latest
                each.held.append((timestamp, record))
            each.timestamp, each.size = timestamp, each.size + _size(records)
            each.next_offset, each.is_at_end = records[-1].offset() + 1, False
        for number, end in batch.ends.items():
            each = self._partitions[number]
            each.complete = self._waited_for  # busy partitions are rarely all at their ends at once
            each.end, each.is_at_end, each.next_offset = end, end >= each.next_offset, max(end, each.next_offset)
        if batch.records:
            self._arrivals.append((self._now(), max(each.timestamp for each in self._partitions.values())))

    def _release(self) -> list[Any]:
        partitions = self._partitions.values()
        records: list[Any] = []
        # A partition's next record can have the same timestamp as its last.
        complete = min(
            max(each.timestamp - 1, self._waited_for if each.is_at_end else each.complete) for each in partitions
        )
        for each in partitions:
            # A partition whose records all have one timestamp cannot be paused, so its memory is bounded here.
            is_overfull = each.size > _HELD_BYTES and not _is_ahead(each)
            held, first = each.held, len(records)
            while held and (held[0][0] <= complete or is_overfull):
                records.append(held.popleft()[1])
            each.size -= _size(records[first:])
        return records

    def _pause_those_ahead(self) -> None:
        """Change the fetched partitions. That drops the consumer's queue, so the thresholds are far apart."""
        ahead = {number: each.size for number, each in self._partitions.items() if _is_ahead(each)}
        is_full = any(size > self._limit and number not in self._paused for number, size in ahead.items())
        if is_full or any(ahead.get(number, 0) < self._limit / 4 for number in self._paused):
            self._paused = {number for number, size in ahead.items() if size > self._limit / 2}
            for number in self._paused:
                self._partitions[number].is_at_end = False
            self._reader.assign({n: each.next_offset for n, each in self._partitions.items() if n not in self._paused})


def _is_ahead(partition: _Partition) -> bool:
    """Return whether the partition's first held record waits only for other partitions."""
    return bool(partition.held) and partition.held[0][0] < partition.timestamp


def _size(records: list[Any]) -> int:
    return sum(map(len, records)) + len(records) * _RECORD_OVERHEAD_BYTES
