"""Reconstructs lost partition metadata from the indexes of the S3 objects that hold the records.

Several blocks may cover the same offsets. A block loses to a higher stream epoch that begins at or below its last
offset, because a fenced owner may have left an upload whose offsets its successor reused. Within an epoch all copies of
an offset are equivalent (uploads, compacted objects and their replaced inputs), and the blocks that cover the most
offsets are chosen. A block is used whole or not at all, because cutting it would cut record batches.

Objects do not contain configs, ACLs, credentials, or group and transaction settings. They do not record trims or
deletions either, so trimmed records that are still in an object reappear, and so do topics deleted within the grace
period.
"""

from bisect import bisect_left, bisect_right
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby, pairwise
from uuid import UUID

from automq_broker.kernel.ids import NodeId, ObjectId, Offset, StreamEpoch, StreamId
from automq_broker.object_plans.metadata_views import is_cleaned_out
from automq_broker.object_plans.recreated_topics import present_topics
from automq_broker.objects.keys import parse_data_key
from automq_broker.objects.object_types import IndexEntry, ObjectHeader, ObjectIndex, ObjectRange, SliceIndex

_NO_LIMIT = 1 << 63


@dataclass(frozen=True, slots=True, kw_only=True)
class RescuedRange(ObjectRange):
    """A range with its S3 object, found while rebuilding lost cluster metadata. Checkpoint length 0 means none."""

    object_id: ObjectId


@dataclass(frozen=True, slots=True, kw_only=True)
class RescuedStream:
    """A partition's log as it was reconstructed from S3 objects after the cluster metadata was lost.

    It has `ranges` in offset order, and the `gaps` [start, end) between them.

    `node_id` wrote its newest object. The metadata allows no gaps, so each must be filled with an object of empty
    batches, which a later rescue ignores.
    """

    stream_id: StreamId
    topic_id: UUID
    topic: str
    partition: int
    node_id: NodeId
    created_ms: int
    stream_epoch: StreamEpoch
    ranges: tuple[RescuedRange, ...]
    gaps: tuple[tuple[Offset, Offset], ...]

    @property
    def name(self) -> str:
        """The partition's name, as Kafka's tools write it."""
        return f"{self.topic}-{self.partition}"


@dataclass(frozen=True, slots=True, kw_only=True)
class LeftOut:
    """An S3 object or partition log that was skipped while rebuilding lost cluster metadata, with a one-line reason."""

    subject: str
    reason: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Rescued:
    """All partition logs that were reconstructed from S3 objects after the cluster metadata was lost.

    `objects` are those that ranges refer to; the `next_*` ids are unused.
    """

    cluster_id: str
    streams: tuple[RescuedStream, ...]
    displaced: tuple[RescuedStream, ...]
    """Partitions whose stream id was reused for a later partition, by brokers that ran on old metadata."""
    objects: tuple[ObjectIndex, ...]
    left_out: tuple[LeftOut, ...]
    next_object_id: ObjectId
    next_stream_id: StreamId
    next_epoch: int


@dataclass(frozen=True, slots=True, kw_only=True)
class KnownStreams:
    """Checks partition logs that were reconstructed from S3 against the part of the cluster metadata that survived.

    `names` has the format of `RescuedStream.name`.
    It maps stream ids to partition names.
    """

    names: Mapping[int, str]
    next_stream_id: int

    def confirms(self, stream: RescuedStream) -> bool:
        """Whether the stream's id belongs to this partition name.

        The topic id is ignored: objects keep the old id of a topic recreated in place.
        """
        return self.names.get(stream.stream_id) == stream.name

    def contradicts(self, stream: RescuedStream) -> bool:
        """Whether the stream's id belongs to another partition."""
        return stream.stream_id in self.names and not self.confirms(stream)

    def is_deleted(self, stream: RescuedStream) -> bool:
        """Whether the stream's id was assigned once, and no partition has it now."""
        return stream.stream_id < self.next_stream_id and stream.stream_id not in self.names


NONE_KNOWN = KnownStreams(names={}, next_stream_id=0)


def rebuild(
    found: Iterable[tuple[str, ObjectIndex, int]], *, cluster_id: str | None = None, known: KnownStreams = NONE_KNOWN
) -> Rescued:
    """Rebuild streams from (key, index, size in the bucket) of every object with a readable index, in any order.

    Objects of other clusters are left out. Without `cluster_id`, the cluster with the most objects is chosen. The
    result is deterministic. Data blocks are not checked, so run the verifier on the result.
    """
    everything = sorted(found, key=lambda one: one[1].header.object_id)
    cluster = cluster_id if cluster_id is not None else _commonest([index for _, index, _ in everything])
    left_out: list[LeftOut] = []
    objects = _plausible(everything, cluster, left_out)
    holders = [[_rebuild_stream(each) for each in _by_partition(one)] for one in _slices_by_stream(objects)]
    streams = _name_winners(holders, objects, known, left_out)
    displaced = [stream for each in holders for stream in each[:-1]]
    named = {piece.object_id for stream in displaced for piece in stream.ranges}
    used = {piece.object_id for stream in streams for piece in stream.ranges}
    left_out.extend(
        LeftOut(subject=f"object {index.header.object_id}", reason="other objects have the place of all its records")
        for index in objects
        if index.header.object_id not in used and index.header.object_id not in named
    )
    every_slice = [piece for index in objects for piece in index.slices]
    epochs = [index.header.broker_epoch for index in objects] + [piece.stream_epoch for piece in every_slice]
    return Rescued(
        cluster_id=cluster,
        streams=tuple(streams),
        displaced=tuple(displaced),
        objects=tuple(index for index in objects if index.header.object_id in used),
        left_out=tuple(left_out),
        next_object_id=ObjectId(max((index.header.object_id for index in objects), default=-1) + 1),
        next_stream_id=StreamId(max((piece.stream_id for piece in every_slice), default=-1) + 1),
        next_epoch=max(epochs, default=-1) + 1,
    )


def _commonest(indexes: Sequence[ObjectIndex]) -> str:
    counted = Counter(index.header.cluster_id for index in indexes)
    return min(counted, key=lambda name: (-counted[name], name), default="")


def _plausible(
    everything: Iterable[tuple[str, ObjectIndex, int]], cluster: str, left_out: list[LeftOut]
) -> list[ObjectIndex]:
    objects = []
    for key, index, size in everything:
        if index.header.cluster_id != cluster:
            left_out.append(LeftOut(subject=key, reason=f"belongs to cluster {index.header.cluster_id}"))
        elif parse_data_key(key) != index.header.object_id:
            left_out.append(LeftOut(subject=key, reason=f"says that it is object {index.header.object_id}"))
        elif size != index.size:
            left_out.append(LeftOut(subject=key, reason=f"has {size} bytes, its index says {index.size}"))
        else:
            objects.append(index)
    return objects


@dataclass(frozen=True, slots=True)
class _Slice:
    """One partition's part of an S3 object, found while rebuilding lost cluster metadata."""

    header: ObjectHeader
    piece: SliceIndex

    @property
    def object_id(self) -> ObjectId:
        return self.header.object_id


@dataclass(frozen=True, slots=True)
class _Block:
    """A block of record batches in an S3 object, considered while rebuilding lost cluster metadata.

    `owner` is the slice that it belongs to. `place` is its index among the slice's entries.
    """

    owner: _Slice
    entry: IndexEntry
    place: int

    @property
    def end(self) -> int:
        return self.entry.last_offset + 1


def _slices_by_stream(objects: Iterable[ObjectIndex]) -> list[list[_Slice]]:
    by_stream: dict[StreamId, list[_Slice]] = defaultdict(list)
    for index in objects:
        for piece in index.slices:
            by_stream[piece.stream_id].append(_Slice(index.header, piece))
    return [by_stream[stream_id] for stream_id in sorted(by_stream)]


def _by_partition(slices: Iterable[_Slice]) -> list[list[_Slice]]:
    """Group the slices of one stream id by partition, with the most recently written partition last."""
    by_partition: dict[tuple[str, int], list[_Slice]] = defaultdict(list)
    for one in slices:
        by_partition[one.piece.topic, one.piece.partition].append(one)
    return sorted(by_partition.values(), key=lambda each: max(one.header.created_ms for one in each))


def _rebuild_stream(slices: Sequence[_Slice]) -> RescuedStream:
    # The end comes before the id, because a follower may have uploaded earlier records and never committed them.
    last = max(slices, key=lambda one: (one.piece.stream_epoch, one.piece.entries[-1].last_offset, one.object_id))
    newest = last.piece
    ranges = _ranges_of(_fullest_chain(_without_outdated(slices)))
    return RescuedStream(
        stream_id=newest.stream_id,
        topic_id=newest.topic_id,
        topic=newest.topic,
        partition=newest.partition,
        node_id=last.header.node_id,
        created_ms=min(one.header.created_ms for one in slices),
        stream_epoch=newest.stream_epoch,
        ranges=tuple(ranges),
        gaps=tuple((before.end, after.start) for before, after in pairwise(ranges) if before.end < after.start),
    )


def _without_outdated(slices: Iterable[_Slice]) -> list[_Block]:
    """Return the blocks that end before the first offset of any higher epoch, as in a single log.

    Gap fillers are dropped.
    """
    kept: list[_Block] = []
    limit = _NO_LIMIT
    ordered = sorted(slices, key=lambda one: one.piece.stream_epoch, reverse=True)
    for _, group in groupby(ordered, key=lambda one: one.piece.stream_epoch):
        blocks = [_Block(owner, entry, place) for owner in group for place, entry in enumerate(owner.piece.entries)]
        blocks = [block for block in blocks if block.entry.records or is_cleaned_out(block.entry)]
        kept.extend(block for block in blocks if block.end <= limit)
        limit = min([limit, *(block.entry.first_offset for block in blocks)])
    return kept


def _fullest_chain(blocks: list[_Block]) -> list[_Block]:
    """Return the disjoint blocks, in offset order, that cover the most offsets (weighted interval scheduling)."""
    blocks.sort(key=lambda block: block.end)
    ends = [block.end for block in blocks]
    covered = [0]  # covered[n]: the most offsets that the first n blocks can cover

    def covered_with(block: _Block) -> int:
        return covered[bisect_right(ends, block.entry.first_offset)] + block.end - block.entry.first_offset

    for block in blocks:
        covered.append(max(covered[-1], covered_with(block)))
    chain: list[_Block] = []
    left = len(blocks)
    while left:
        first = bisect_left(ends, ends[left - 1])
        if equals := [block for block in blocks[first:left] if covered_with(block) == covered[left]]:
            chain.append(_preferred(equals, chain[-1].owner if chain else None))
            left = bisect_right(ends, chain[-1].entry.first_offset)
        else:
            left = first
    chain.reverse()
    return chain


def _preferred(equals: Iterable[_Block], following: _Slice | None) -> _Block:
    """Among blocks with the same end, choose the one to put before a block of `following`.

    SAFETY: only a range that reaches the end of its slice has a checkpoint, which lists its aborted transactions. Among
    the remaining blocks the later object wins, so that records removed by the log cleaner do not reappear. Object ids
    do not show which is later, because each broker leases its own range of ids.
    """

    def rank(block: _Block) -> tuple[bool, bool, int, int]:
        owner = block.owner
        return owner is following, block.place + 1 == len(owner.piece.entries), owner.header.created_ms, owner.object_id

    return max(equals, key=rank)


def _ranges_of(chain: Iterable[_Block]) -> list[RescuedRange]:
    """Join adjacent blocks of the same slice into ranges."""
    runs: list[list[_Block]] = []
    for block in chain:
        last = runs[-1][-1] if runs else None
        if last is not None and last.owner is block.owner and last.place + 1 == block.place:
            runs[-1].append(block)
        else:
            runs.append([block])
    return [_range_of(run[0].owner, [block.entry for block in run]) for run in runs]


def _range_of(one: _Slice, run: Sequence[IndexEntry]) -> RescuedRange:
    piece = one.piece
    has_checkpoint = run[-1].last_offset == piece.entries[-1].last_offset
    return RescuedRange(
        object_id=one.object_id,
        stream_id=piece.stream_id,
        stream_epoch=piece.stream_epoch,
        start=run[0].first_offset,
        end=Offset(run[-1].last_offset + 1),
        position=run[0].position,
        length=sum(entry.length for entry in run),
        records=sum(entry.records for entry in run),
        max_timestamp=max(entry.max_timestamp for entry in run),
        checkpoint_position=piece.checkpoint_position if has_checkpoint else 0,
        checkpoint_length=piece.checkpoint_length if has_checkpoint else 0,
    )


def _name_winners(
    holders: Sequence[list[RescuedStream]], objects: Sequence[ObjectIndex], known: KnownStreams, left_out: list[LeftOut]
) -> list[RescuedStream]:
    """Choose one topic id per name and one stream per partition. `holders` lists the partitions of each stream id, sorted
    by id.

    Two topic ids with one name mean that a topic was deleted and recreated within the grace period. Objects decide only
    what the metadata leaves open. A deleted stream displaces nothing, and the caller must drop it.
    """
    ordered = [each[-1] for each in holders]
    is_forked = any(len(each) > 1 or known.contradicts(each[-1]) for each in holders)
    live = [stream for stream in ordered if not known.is_deleted(stream)]
    topics = present_topics(((stream.topic, stream.topic_id) for stream in live), objects, is_forked=is_forked)
    partitions = {(stream.topic_id, stream.partition): stream.stream_id for stream in live}
    confirmed = [stream for stream in ordered if known.confirms(stream)]
    in_place = {stream.topic_id for stream in confirmed}
    for stream in confirmed:
        if topics[stream.topic] in in_place:
            partitions.setdefault((topics[stream.topic], stream.partition), stream.stream_id)
    winners = []
    for stream in ordered:
        if known.is_deleted(stream) or partitions.get((topics[stream.topic], stream.partition)) == stream.stream_id:
            winners.append(stream)
        else:
            reason = f"a newer stream has the place of partition {stream.partition} of topic {stream.topic}"
            left_out.append(LeftOut(subject=f"stream {stream.stream_id}", reason=reason))
    return winners
