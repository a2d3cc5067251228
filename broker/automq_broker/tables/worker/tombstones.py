"""Halts an upsert table that may have missed a tombstone, and would then keep the row of a deleted key.

A compacted topic keeps a tombstone for at least `delete.retention.ms`. So a table that had all records at some time misses
none until that much later. After that it still misses none if it finds a record at every offset. Transaction markers and
aborted records also leave offsets without a record, so the table asks a broker whether compaction has removed anything there.
"""

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from typing import Final

from automq_broker.contract.tables import NAME
from automq_broker.contract.terminal import shell_command
from automq_broker.tables import CaughtUp
from automq_broker.tables.errors import HaltedError, UnavailableError
from automq_broker.tables.worker.cluster import Cluster, Offsets
from automq_broker.tables.worker.messages import Job
from automq_broker.tables.worker.reader import Batch

_RENEWALS: Final = 10
"""How often the time is renewed within the retention: in memory, and in an idle table at most once per commit interval."""
_RENEWAL_MS: Final = (250, 60_000)
"""The least and the greatest time between two requests for the end offsets."""


def is_too_old(caught_up: CaughtUp, retention_ms: int | None, now_ms: int) -> bool:
    """Whether later tombstones may be gone. The topic now has `retention_ms`, which is None if it is not compacted.

    Raising the retention brings back no tombstone, so the shorter one counts. A time in the future proves nothing.
    """
    limits = [each for each in (caught_up.retention_ms, retention_ms) if each is not None]
    return bool(limits) and abs(now_ms - caught_up.time_ms) > min(limits)


class TombstoneWatch:
    """Follows how recently one session of an upsert table had all records of its topic."""

    def __init__(self, job: Job, cluster: Cluster, now_ms: Callable[[], int], stored: CaughtUp | None) -> None:
        """`stored` is None for a table that has read nothing yet."""
        self._job = job
        self._cluster = cluster
        self._now_ms = now_ms
        self.caught_up = stored or CaughtUp(now_ms(), job.tombstone_retention_ms)
        """Holds for the offsets that were last passed to `advance`."""
        self._goal: tuple[int, Offsets] | None = None
        """A later time, and the end offsets after it."""
        self._asked_ms = 0

    def advance(self, offsets: Offsets) -> None:
        """Note that the table has the records below these offsets."""
        now_ms, retention_ms = self._now_ms(), self._job.tombstone_retention_ms
        least_ms, greatest_ms = _RENEWAL_MS
        pause_ms = greatest_ms if retention_ms is None else max(least_ms, min(retention_ms // _RENEWALS, greatest_ms))
        if self._goal is None and abs(now_ms - self._asked_ms) >= pause_ms:
            with suppress(UnavailableError):  # the reader reports an outage
                self._goal = now_ms, self._cluster.end_offsets(self._job.topic, offsets.keys(), stable=True)
            self._asked_ms = self._now_ms()
        if self._goal is not None and all(offsets[number] >= end for number, end in self._goal[1].items()):
            self.caught_up, self._goal = CaughtUp(self._goal[0], retention_ms), None

    def is_worth_storing(self, stored: CaughtUp | None) -> bool:
        """Whether an idle table should commit, so that it does not seem to have been behind after a restart."""
        if stored is None:
            return False
        time_ms, retention_ms = self.caught_up
        is_old = retention_ms is not None and abs(time_ms - stored.time_ms) > retention_ms // _RENEWALS
        return is_old or retention_ms != stored.retention_ms

    def missed(self, batch: Batch, offsets: Offsets) -> tuple[int, int] | None:
        """Return a partition and an offset that may have held a tombstone, if a batch that began at `offsets` skips one.

        Raises UnavailableError. ORDER: the broker is asked after the read, so its answer covers the batch.
        """
        is_late = is_too_old(self.caught_up, self._job.tombstone_retention_ms, self._now_ms())
        if not is_late or not (gaps := list(_gaps(batch, offsets))):
            return None
        ends = self._cluster.gap_ends(self._job.topic)
        return next(((number, offset) for number, offset in gaps if number not in ends or offset < ends[number]), None)


def missed_tombstone(topic: str, partition: int, offset: int) -> HaltedError:
    """Return the error for a result of `TombstoneWatch.missed`."""
    return HaltedError(
        f"the table was behind for longer than delete.retention.ms, and compaction may have removed offset {offset} "
        f"of partition {partition}, so the table may keep rows that were deleted. Set another {NAME} to fill a "
        f"new table, or run `{shell_command('automq tables reset', topic)}` to continue with such rows. "
        "If this repeats, raise delete.retention.ms"
    )


def _gaps(batch: Batch, offsets: Mapping[int, int]) -> Iterator[tuple[int, int]]:
    """Yield the partition and the first offset of each run of offsets without a record."""
    expected = dict(offsets)
    for record in batch.records:
        if record.offset() > expected[number := record.partition()]:
            yield number, expected[number]
        expected[number] = record.offset() + 1
    yield from ((number, expected[number]) for number, end in batch.ends.items() if end > expected[number])
