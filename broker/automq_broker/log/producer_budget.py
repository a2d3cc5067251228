"""A broker-wide limit on producer state: above it, the longest idle producers of any partition are evicted.

The limit holds at every step, also during a replay or a checkpoint restore, so a restart needs no more memory than the
previous process had. Producers with an open transaction are neither counted nor evicted, because their markers are
still to come.

The batches that are kept of evicted producers have their own limit. Above it, the partitions with the most lose their
oldest rows (see `evicted_batches`).

COST: a global LRU order would have to be updated by every batch. Instead, an eviction round estimates from a sample the
cutoff time of the oldest sixteenth, and visits partitions only as space is needed.
"""

from collections.abc import Callable, Collection, Iterable, Iterator
from itertools import chain, count, islice
from typing import Final, Protocol

from crc32c import crc32c

from automq_broker.log.evicted_batches import ROWS_MAX, EvictedBatches
from automq_broker.log.producer import EVICTED_SHARE, Producer

PRODUCER_BYTES: Final = 450
"""The memory of one producer in one partition, including its table entry."""
_ROWS_PER_PRODUCER: Final = 4
"""The limit on the batches of evicted producers, as a multiple of that on producers. They add a quarter to the memory."""
_SAMPLES: Final = 1024


class Table(Protocol):
    """The interface through which the broker-wide limit on producer state evicts one partition's idle producers."""

    @property
    def idle_count(self) -> int:
        """The number of producers without an open transaction."""

    @property
    def evicted_batches(self) -> EvictedBatches:
        """The batches of the partition's evicted producers."""

    def all(self) -> Iterable[Producer]:
        """Return all producers, in no particular order."""

    def push_out(self, until_ms: int) -> None:
        """Evict the idle producers last active at or before `until_ms`, and update the budget."""


class ProducerBudget:
    """Limits the number of producer state entries in all of a broker's partitions, evicting the longest idle first.

    `on_round(until_ms)` is called before producers last active at or before that time are evicted.
    """

    def __init__(self, producers_max: int, on_round: Callable[[int], None]) -> None:
        self.producers_max = producers_max
        self._on_round = on_round
        self._counted: dict[Table, int] = {}
        self._round: dict[Table, None] = {}
        self._until_ms = 0
        self.count = 0
        """Producers without an open transaction, once for each partition that knows them."""
        self.forgotten_total = 0
        """The number of producers evicted by this limit or by a partition's own limit."""
        self._rows_max = max(_ROWS_PER_PRODUCER * producers_max, ROWS_MAX)
        self._rows: dict[Table, int] = {}
        self._largest: list[Table] = []
        self.row_count = 0
        """The batches that all partitions keep of evicted producers."""

    def join(self, table: Table) -> None:
        """Add a newly opened partition, which has no producers yet."""
        self._counted[table] = 0

    def leave(self, table: Table) -> None:
        """Remove a partition. Its later changes are not counted."""
        self.count -= self._counted.pop(table)
        self.row_count -= self._rows.pop(table, 0)
        self._round.pop(table, None)

    def recount(self, table: Table) -> None:
        """Update a partition's count after producers were added or removed, or began or ended a transaction."""
        if (before := self._counted.get(table)) is not None:
            now = self._counted[table] = table.idle_count
            self.count += now - before
            self.row_count -= self._rows.pop(table, 0)
            if rows := table.evicted_batches.row_count:
                self._rows[table] = rows
                self.row_count += rows

    def count_evicted(self, table: Table, producer_ids: Collection[int]) -> None:
        """Update the counts after a partition has evicted these producers."""
        self.forgotten_total += len(producer_ids)
        self.recount(table)

    def make_room(self) -> None:
        """Evict producers until the limit holds."""
        while self.count > self.producers_max and (self._round or self._begin_round()):
            table, _ = self._round.popitem()
            table.push_out(self._until_ms)
        while self.row_count > self._rows_max:
            if not self._largest:
                self._largest = [each for each, rows in self._rows.items() if rows * len(self._rows) >= self.row_count]
            if (table := self._largest.pop()) in self._rows:
                table.evicted_batches.drop_oldest_rows()
                self.recount(table)

    def _begin_round(self) -> bool:
        """Start a round, or return False if no producer is idle.

        The cutoff is an idle producer's time, so at least one is evicted.
        """
        times = sorted(self._sample(self.count // _SAMPLES)) or sorted(self._sample(0))
        if not times:
            return False
        self._until_ms = times[len(times) // EVICTED_SHARE]
        self._round = {table: None for table, idle in self._counted.items() if idle}
        self._on_round(self._until_ms)
        return True

    def _sample(self, gap: int) -> Iterator[int]:
        """Yield the last activity times of idle producers, skipping `gap` entries on average.

        The gaps vary: if all partitions have the same producers, a fixed gap could pick the newest in each.
        """
        gaps = (crc32c(b"%d" % number) % (2 * gap + 1) for number in count(self.forgotten_total))
        producers = chain.from_iterable(table.all() for table in self._counted)
        while (entry := next(islice(producers, next(gaps), None), None)) is not None:
            if not entry.is_open:
                yield entry.active_ms
