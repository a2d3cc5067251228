"""Chooses which records to keep when a metadata rebuild finds different records at the same offsets of a partition.

It decides which WAL continues each stream in `automq rescue`, and which records are dropped.

Histories diverge when brokers run on old metadata and assign the same offsets twice. A rescue can keep only one
history: the bucket's, followed by one WAL's. Such brokers also reuse stream ids. Objects name their partition, so they
decide which partition an id belongs to; WALs do not name it.
"""

from bisect import bisect_left
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from automq_broker.kernel.ids import NodeId, ObjectId, Offset, StreamId
from automq_broker.metadata import copies
from automq_broker.metadata.queries.epoch_history import Tail, judge_tail
from automq_broker.metadata.state import State
from automq_broker.metadata.tables import Stream
from automq_broker.object_plans.rebuild import NONE_KNOWN, KnownStreams, Rescued, RescuedRange, RescuedStream
from automq_broker.offline.rebuild_plan import WalTail


def choose_tails(
    tails: Iterable[WalTail], rescued: Rescued, older: State | None
) -> tuple[dict[StreamId, WalTail], list[str]]:
    """Return one WAL tail per stream, trimmed to what a broker can replay, and descriptions of the dropped records."""
    by_stream: dict[StreamId, list[WalTail]] = defaultdict(list)
    chosen, losses, displaced_names = {}, [], _displaced_by_writer(rescued, older)
    for tail in tails:
        if name := displaced_names.get((tail.stream_id, tail.node_id)):
            offsets = range(tail.first_offset, tail.end_offset)
            losses.append(_loss(name, offsets, tail.node_id, "another partition has its stream id"))
        elif not _was_taken(tail, older):
            by_stream[tail.stream_id].append(tail)
    found = {stream.stream_id: stream for stream in rescued.streams}
    writers = {index.header.object_id: index.header.node_id for index in rescued.objects}
    for stream_id, rivals in by_stream.items():
        ranges = found[stream_id].ranges if stream_id in found else ()
        names = _names(stream_id, found.get(stream_id), older)
        if len(names) > 1:
            chosen[stream_id], lost = _pass_over(rivals)
            reason = f"both were stream {stream_id}, and a log does not tell whose its records are"
        else:
            chosen[stream_id], lost = _choose(rivals, older.streams.get(stream_id) if older else None, ranges, writers)
            reason = "other records were given such offsets too"
        losses += [_loss(" or ".join(names), offsets, node_id, reason) for node_id, offsets in lost if offsets]
    return chosen, losses


def _was_taken(tail: WalTail, older: State | None) -> bool:
    """Whether a follower ended the tail's leader epoch. What it did not upload was never acknowledged."""
    stream = None if older is None else older.streams.get(tail.stream_id)
    if older is None or stream is None or not copies.is_taken(older, tail.node_id, tail.stream_id):
        return False
    return tail.stream_epoch <= stream.epoch  # otherwise the node has led the stream again since these metadata


def _loss(name: str, offsets: range, node_id: NodeId, reason: str) -> str:
    return f"{name} offsets {offsets[0]}..{offsets[-1]} in the WAL of node {node_id}: {reason}"


def _displaced_by_writer(rescued: Rescued, older: State | None) -> dict[tuple[int, int], str]:
    """Map (stream, node) to the displaced partition that the node wrote under that id, unless it also had the id's current
    partition.
    """
    names: dict[tuple[int, int], str] = {(each.stream_id, each.node_id): each.name for each in rescued.displaced}
    for found in rescued.streams:
        names.pop((found.stream_id, found.node_id), None)
    for known in older.streams.values() if older else ():
        names.pop((known.stream_id, known.owner if known.is_open else known.assigned), None)
    return names


def _choose(
    tails: Sequence[WalTail], stream: Stream | None, ranges: Sequence[RescuedRange], writers: Mapping[ObjectId, NodeId]
) -> tuple[WalTail, list[tuple[NodeId, range]]]:
    """Choose the last owner's tail, and list the lost offsets.

    In a single history, former owners hold only earlier records.
    """
    end = ranges[-1].end if ranges else 0
    *former, last = sorted(tails, key=lambda tail: (tail.end_offset > end, tail.stream_epoch))
    lost = [(tail.node_id, displaced(tail, stream, ranges, writers)) for tail in (*former, last)]
    if in_place := lost[-1][1]:
        last = replace(last, first_offset=Offset(in_place.stop))
    for tail in former:
        lost.append((tail.node_id, range(max(tail.first_offset, last.batch_starts[0], end), tail.end_offset)))
    return last, lost


def _pass_over(tails: Sequence[WalTail]) -> tuple[WalTail, list[tuple[NodeId, range]]]:
    """Drop all tails: return an empty tail after all of them, so that no broker replays any."""
    last = max(tails, key=lambda tail: tail.end_offset)
    lost = [(tail.node_id, range(tail.first_offset, tail.end_offset)) for tail in tails]
    return replace(last, first_offset=last.end_offset), lost


def known_streams(older: State | None) -> KnownStreams:
    """Return the partition of each stream id according to the older metadata."""
    if older is None:
        return NONE_KNOWN
    names = {stream_id: _name(stream, older) for stream_id, stream in older.streams.items()}
    return KnownStreams(names=names, next_stream_id=older.next_stream_id)


def _name(stream: Stream, older: State) -> str:
    return f"{older.stored_topics[stream.topic_id].name}-{stream.partition}"


def contested_ids(rescued: Rescued, older: State | None) -> set[StreamId]:
    """Return the stream ids that the metadata and the objects assign to different partitions."""
    known = known_streams(older)
    return {each.stream_id for each in rescued.streams if known.contradicts(each)}


def without_replaced_topics(rescued: Rescued, older: State | None) -> Rescued:
    """Move a topic's streams to `displaced` if it was later recreated under the same name with other stream ids."""
    if older is None:
        return rescued
    contested = contested_ids(rescued, older)
    earlier, in_place = set(), set()
    for stream in rescued.streams:
        known = older.topic_ids.get(stream.topic)
        if stream.stream_id not in contested:
            if stream.stream_id in older.streams:
                in_place.add(stream.topic_id)
        elif (
            known is not None
            and known != stream.topic_id
            and older.stored_topics[known].created_ms >= stream.created_ms
        ):
            earlier.add(stream.topic_id)
    earlier -= in_place
    return replace(
        rescued,
        streams=tuple(each for each in rescued.streams if each.topic_id not in earlier),
        displaced=(*rescued.displaced, *(each for each in rescued.streams if each.topic_id in earlier)),
    )


def _names(stream_id: StreamId, found: RescuedStream | None, older: State | None) -> list[str]:
    """Return the partition names of a stream id.

    Topic ids are ignored: users recreate a missing topic by name, and expect its records there.
    """
    names = set() if found is None else {found.name}
    if older is not None and (stream := older.streams.get(stream_id)) is not None:
        names.add(_name(stream, older))
    return sorted(names) or [f"stream {stream_id}"]


def displaced(
    tail: WalTail, stream: Stream | None, ranges: Sequence[RescuedRange], writers: Mapping[ObjectId, NodeId]
) -> range:
    """Return the offsets of `tail` that conflict with `ranges` and are dropped; empty if both belong to one history.

    `stream` is the stream in the surviving metadata.
    """
    beside = [piece for piece in ranges if piece.start < tail.end_offset and tail.first_offset < piece.end]
    if not beside:
        return range(0)
    resumes = _next_batch(tail, ranges[-1].end)
    foreign = [piece for piece in beside if stream and _is_foreign(piece, writers[piece.object_id], tail, stream)]
    if not foreign and resumes <= ranges[-1].end:
        return range(0)
    return range(max((foreign or beside)[0].start, tail.first_offset), resumes)


def _next_batch(tail: WalTail, offset: Offset) -> int:
    """Return the first batch boundary at or after `offset`. A replay never cuts a batch."""
    index = bisect_left(tail.batch_starts, offset)
    return tail.batch_starts[index] if index < len(tail.batch_starts) else tail.end_offset


def _is_foreign(piece: RescuedRange, writer: NodeId, tail: WalTail, stream: Stream) -> bool:
    """Whether a range belongs to another history.

    A different writer alone does not show that: nodes compact others' commits.
    """
    is_committed = piece.end <= stream.committed_end
    if writer != tail.node_id:
        return not is_committed or judge_tail(stream, tail.node_id, tail.stream_epoch, tail.end_offset) != Tail.AGREED
    is_superseded = piece.stream_epoch < stream.epoch and not is_committed
    return is_superseded and judge_tail(stream, writer, piece.stream_epoch, piece.end) is Tail.UNKNOWN
