"""Logs whose offsets were given a second time, by brokers that ran on old metadata. A rescue can keep only one of the two."""

from collections.abc import Mapping, Sequence

from automq_broker.kernel.ids import NodeId, ObjectId
from automq_broker.metadata.openings import Tail, judge_tail
from automq_broker.metadata.tables import Stream
from automq_broker.objects.rebuild import RescuedRange
from automq_broker.offline.rebuild_plan import WalTail


def is_forked(
    tail: WalTail, stream: Stream, ranges: Sequence[RescuedRange], writers: Mapping[ObjectId, NodeId]
) -> bool:
    """Whether the bucket has another node's records at offsets of `tail`.

    Neither sign is enough alone: other nodes compact what a node uploaded, and old metadata need not have been served from.
    """
    if judge_tail(stream, tail.node_id, tail.stream_epoch, tail.end_offset) is Tail.AGREED:
        return False
    return any(
        piece.start < tail.end_offset and tail.first_offset < piece.end and writers[piece.object_id] != tail.node_id
        for piece in ranges
    )


__all__ = ["is_forked"]
