"""Detects at startup that the WAL or the cluster metadata was restored from an older copy, and refuses to start."""

from collections.abc import Mapping

from automq_broker.engine.wal.recovery import WalContents
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.ids import NodeId, Offset, StreamEpoch, StreamId
from automq_broker.metadata import copies
from automq_broker.metadata.control.nodes import describe, older_than_wal
from automq_broker.metadata.queries.epoch_history import Tail, judge_tail
from automq_broker.metadata.rebuild import is_across_rescue
from automq_broker.metadata.state import State
from automq_broker.metadata.tables import Stream
from automq_broker.wal.superblock import LastUpload

_NAMED_MAX = 10


def check_no_rollback(state: State, node_id: NodeId, contents: WalContents) -> None:
    """Raise Refused if the WAL or the metadata was rolled back. `state` must have every commit up to the node's epoch."""
    _check_not_behind(state, node_id, contents.last_ends)
    _check_tails(state, node_id, contents)
    _check_no_gap(state, node_id, contents.starts)
    if (upload := contents.scan.superblock.last_upload) is not None and _lacks(state, upload):
        raise older_than_wal(node_id, f"its last upload, of stream {upload.stream_id}, is missing from the metadata")


def _check_not_behind(state: State, node_id: NodeId, ends: Mapping[StreamId, Offset]) -> None:
    """Refuse a WAL that ends before records that were uploaded from it, which shows that it was rolled back.

    `ends` has the last end offset of each stream in the WAL. Other streams are not checked.
    """
    behind = [
        stream
        for stream in state.open_streams_of(node_id)
        if stream.committed_end
        > max(first_of_epoch(stream), ends.get(StreamId(stream.stream_id), stream.committed_end))
    ]
    if behind:
        raise Refused(
            f"the WAL of node {node_id} was rolled back: it ends before what was uploaded from it: "
            f"{describe(state, behind)}. Bring the newer state back: it may hold records that are nowhere else"
        )


def _check_tails(state: State, node_id: NodeId, contents: WalContents) -> None:
    """Refuse metadata that lacks the leader epoch at which the WAL took records, because a replay would skip them."""
    tails = {
        stream_id: _judge(state, node_id, stream_id, epoch, contents.last_ends[stream_id])
        for stream_id, epoch in sorted(contents.last_epochs.items())
    }
    if ahead := [stream_id for stream_id, tail in tails.items() if tail is Tail.UNKNOWN]:
        named = ", ".join(map(str, ahead[:_NAMED_MAX])) + (", ..." if len(ahead) > _NAMED_MAX else "")
        raise older_than_wal(node_id, f"it has records of stream {named} that are missing from the metadata")
    if short := [state.streams[stream_id] for stream_id, tail in tails.items() if tail is Tail.SHORT]:
        raise Refused(
            f"the WAL of node {node_id} ends a leader epoch earlier than the metadata do: {describe(state, short)}. "
            "If the WAL was rolled back, bring its newer state back. If the metadata were, keep the WAL, stop all "
            "brokers, and run `automq rescue --replace-head` with the logs of all of them"
        )


def _judge(state: State, node_id: NodeId, stream_id: StreamId, epoch: StreamEpoch, end: Offset) -> Tail:
    if copies.is_taken(state, node_id, stream_id):  # the follower's copy has decided where that leader epoch ends
        return Tail.AGREED
    stream = state.streams.get(stream_id)
    if stream is not None:
        return judge_tail(stream, node_id, epoch, end)
    is_deleted = stream_id < state.next_stream_id
    return Tail.AGREED if is_deleted else Tail.UNKNOWN


def _check_no_gap(state: State, node_id: NodeId, starts: Mapping[StreamId, Offset]) -> None:
    """Refuse metadata that lacks an upload whose records were already trimmed from the WAL."""
    short = [
        stream
        for stream in state.open_streams_of(node_id)
        if stream.committed_end < starts.get(StreamId(stream.stream_id), 0)
    ]
    if short:
        raise older_than_wal(
            node_id, f"it continues after uploads that are missing from the metadata: {describe(state, short)}"
        )


def _lacks(state: State, upload: LastUpload) -> bool:
    """Whether the metadata is from before this upload. Nothing else shows that once the WAL is trimmed to its end."""
    stream = state.streams.get(upload.stream_id)
    if stream is None:
        return upload.stream_id >= state.next_stream_id  # otherwise it was deleted
    # A rescue has reported the offsets whose objects it did not find.
    return stream.committed_end < upload.end and not is_across_rescue(upload.stream_epoch, stream.epoch)


def first_of_epoch(stream: Stream) -> int:
    """Return the first offset of the stream's latest leader epoch."""
    return stream.opens[-1] if stream.opens else stream.start_offset
