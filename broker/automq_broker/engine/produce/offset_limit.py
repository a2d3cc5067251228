"""Bounds the offsets that a partition has only in the WAL, so that a gap can skip them all. See `metadata.offset_gaps`.

COST: an append only compares its offsets with `PartitionLog.offset_limit`. That limit is half of the bound, and is raised
here when a batch reaches it. If uploads are behind by then, this starts one. So a batch is refused only while the bucket
takes none.
"""

from collections.abc import Callable, Iterator

from automq_broker.contract import offset_gaps
from automq_broker.engine.partition import Partition
from automq_broker.kernel.errors import ClientFault
from automq_broker.ports import Metadata
from automq_broker.wire.batches import empty_batch
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.records import NO_TIMESTAMP

_BATCH_OFFSETS_MAX = (1 << 31) - 1

_WhenDurable = Callable[[Callable[[], None], bool], None]
"""`Appender.when_durable`."""


class OffsetLimits:
    """Raises the offset limits of this broker's partitions. `press()` requests an upload."""

    def __init__(self, metadata: Metadata, press: Callable[[], None]) -> None:
        self._metadata = metadata
        self._press = press

    def lift(
        self, partition: Partition, count: int, write: Callable[[bytes], bool], when_durable: _WhenDurable
    ) -> None:
        """Let the partition's next batch take `count` offsets, after the empty batches of a gap. Raises ClientFault.

        `write` appends an empty batch, and returns False if the WAL has no space for it.
        """
        log, bound = partition.log, offset_gaps.UNCOMMITTED_OFFSETS_MAX
        if count > bound // 2:  # it might never find the other half unused
            raise ClientFault(ErrorCode.RECORD_LIST_TOO_LARGE, f"A batch can have at most {bound // 2} records.")
        stream = self._metadata.state.streams.get(partition.stream_id)
        if stream is None or stream.epoch != partition.stream_epoch:  # SAFETY: a later leader's commits do not count
            raise ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER)
        if log.end_offset < log.gap.stop:
            if not all(map(write, _empty_batches(log.end_offset, log.gap.stop, partition.stream_epoch))):
                raise ClientFault(ErrorCode.REQUEST_TIMED_OUT, "the write-ahead log is full")
            # ORDER: an upload takes only durable batches. The metadata then show that the gap is in the log.
            when_durable(self._press, partition.is_copied)
        known_end, end = max(stream.committed_end, log.gap.stop), log.end_offset + count
        if end > known_end + bound // 2:
            self._press()
        if end > known_end + bound:
            raise ClientFault(
                ErrorCode.REQUEST_TIMED_OUT, f"the partition has {bound} records that are not in the bucket yet"
            )
        log.offset_limit = max(known_end + bound // 2, end)


def _empty_batches(start: int, end: int, epoch: int) -> Iterator[bytes]:
    """They have no timestamp, so they expire with the records after them, and a rescue keeps them."""
    for first in range(start, end, _BATCH_OFFSETS_MAX):
        yield empty_batch(first, min(_BATCH_OFFSETS_MAX, end - first), epoch, NO_TIMESTAMP)
