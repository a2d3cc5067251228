"""Applies the log cleaner's record filter to the fake partitions that coordinator tests use."""

import uuid

from automq_broker.kernel.ids import BrokerEpoch, NodeId, ObjectId, Offset, StreamEpoch, StreamId
from automq_broker.object_plans.log_cleaning import Cleaning, FilterState, Piece, Rules
from automq_broker.objects import encoder
from automq_broker.wire import records
from automq_broker.wire.markers import read_marker
from fakes.coordinators.group_partition import GroupStream


def compact(stream: GroupStream, *, end: int | None = None, cut_off_at: int | None = None, now_ms: int = 0) -> None:
    """Run one cleaner pass up to `end`, or up to the last stable offset.

    A pass with a later `now_ms` drops the remaining tombstones and markers. With `cut_off_at`, the pass stops as in a
    crash after it has replaced the batches that begin below that offset.
    """
    aborted, stable_end = _transactions(stream)
    rules = Rules(
        now_ms=now_ms, delete_retention_ms=0, aborts_kept_from=1 << 60, unfold_bytes_max=1 << 20, block_bytes=4096,
        has_copied_offsets=True,
    )  # fmt: skip
    cleaning = Cleaning()
    cleaning.begin(range(stable_end if end is None else min(end, stable_end)), stream.end_offset, 1 << 20, rules)
    batches = [batch_of(data) for _, _, data in stream.batches]
    cleaning.learn(piece_of(batches), aborted)
    replaced = [each for each in batches if cut_off_at is None or each.base_offset < cut_off_at]
    piece = piece_of(replaced)
    left = cleaning.clean(piece, aborted, FilterState()).batches(piece)
    data = b"".join(segment for block in left for segment in block.segments)
    stream.removed += sum(each.records_count for each in replaced) - sum(each.records_count for each in left)
    stream.batches[: len(replaced)] = [
        (header.base_offset, header.last_offset + 1, data[at : at + header.size_bytes])
        for at, header in records.iter_headers(data)
    ]


def _transactions(stream: GroupStream) -> tuple[list[tuple[int, int, int]], int]:
    """Return the aborted transactions and the last stable offset."""
    aborted = []
    begun: dict[int, int] = {}
    for offset, _, data in stream.batches:
        header = records.read_batch_header(data)
        if (marker := read_marker(data)) is not None:
            first = begun.pop(header.producer_id, offset)
            if not marker.is_commit:
                aborted.append((header.producer_id, first, offset))
        elif header.is_transactional:
            begun.setdefault(header.producer_id, offset)
    return aborted, min(begun.values(), default=stream.end_offset)


BLOCK_BYTES = 400


def piece_of(batches: list[encoder.Batch]) -> Piece:
    """Return these batches as they are stored in an object."""
    header = encoder.ObjectHeader(
        cluster_id="c", node_id=NodeId(1), broker_epoch=BrokerEpoch(1), object_id=ObjectId(1), created_ms=0,
        kind=encoder.ObjectKind.STREAM,
    )  # fmt: skip
    run = encoder.StreamSlice(
        stream_id=StreamId(1), topic_id=uuid.UUID(int=1), topic="t", partition=0, stream_epoch=StreamEpoch(0),
        batches=batches,
    )  # fmt: skip
    encoded = encoder.encode_object(header, [run], block_bytes=BLOCK_BYTES)
    data = b"".join(encoded.segments)
    return Piece(encoder.decode_index(data[encoded.index_position :]).entries, data[: encoded.index_position], 0)


def batch_of(data: bytes) -> encoder.Batch:
    header = records.read_batch_header(data)
    first, last = Offset(header.base_offset), Offset(header.last_offset)
    return encoder.Batch(first, last, header.records_count, header.max_timestamp, (data,))
