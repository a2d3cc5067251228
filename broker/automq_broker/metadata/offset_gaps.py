"""Keeps new records off the offsets of lost ones, where consumers that had read the lost ones would skip them.

1. A leader assigns at most UNCOMMITTED_OFFSETS_MAX offsets beyond `known_end` (`engine.produce.offset_limit`). That holds
   for a broker that is cut off too, so the metadata always bound the offsets that clients can have seen.
2. The commit that gives up a WAL stores a gap for each of its streams, from the committed end to beyond that bound. A
   restore, a rescue and an import store gaps too, and so does a link's failover (`control.link_gaps`).
3. The log still ends where the gap begins. So an idle partition shows no lag, and does not end in an empty batch, which
   some clients cannot pass. A fetch at an offset in the gap waits as at the log's end.
4. Before the first batch that it accepts, the leader covers the gap with empty batches of its own leader epoch. So clients
   still detect that the earlier epoch was truncated.
5. Once the bucket has those batches, OffsetFetch serves a commit at the gap's start as its end. A commit inside the gap is
   served as it is, with its leader epoch: that tells the consumer that it has read lost records.

Internal topics get no gap, because only their coordinators use the offsets. Nor do the topics that a link writes, whose
offsets belong to its source.
"""

from collections.abc import Iterable, Mapping
from functools import cache
from uuid import UUID

from automq_broker.contract import offset_gaps
from automq_broker.contract.offset_gaps import Gaps
from automq_broker.metadata import links
from automq_broker.metadata.keyspaces import OFFSET_GAPS
from automq_broker.metadata.records import ConfigsChanged
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import Stream


def of_stream(state: StateTables, stream_id: int) -> Gaps:
    """Return a stream's gaps. Those below its start offset may still be among them."""
    return OFFSET_GAPS.get(state, stream_id) or ()


def of_partition(state: StateTables, topic: str, index: int) -> Gaps:
    """Return the gaps of a partition, which need not exist."""
    streams = state.stored_topics[state.topic_ids[topic]].streams if topic in state.topic_ids else ()
    return of_stream(state, streams[index]) if 0 <= index < len(streams) else ()


def exist(state: StateTables) -> bool:
    """Whether any stream has a gap."""
    return bool(OFFSET_GAPS.read(state))


def passed_gap_end(state: StateTables, topic: str, index: int, offset: int) -> int | None:
    """Return the end of the gap that starts at this offset of a partition, if there is one and the bucket covers it."""
    end = dict(of_partition(state, topic, index)).get(offset)
    if end is None:
        return None
    stream_id = state.stored_topics[state.topic_ids[topic]].streams[index]
    return end if end <= state.streams[stream_id].committed_end else None


def last(state: StateTables, stream_id: int) -> range:
    """Return the offsets of a stream's last gap, or an empty range at 0."""
    gaps = of_stream(state, stream_id)
    return range(*gaps[-1]) if gaps else range(0)


def known_end(state: StateTables, stream: Stream) -> int:
    """Return the end of the stream's committed records or of its last gap, whichever is higher."""
    return max(stream.committed_end, last(state, stream.stream_id).stop)


def first_limit(gap: range, committed_end: int) -> int:
    """Return the offset limit of a log that is opened. It admits no batch before the gap is covered."""
    return committed_end if committed_end < gap.stop else committed_end + offset_gaps.UNCOMMITTED_OFFSETS_MAX // 2


def after_wal_loss(state: StateTables, streams: Iterable[Stream]) -> tuple[ConfigsChanged, ...]:
    """Return the records that store the gaps of streams whose WAL is lost."""
    size = offset_gaps.GAP_OFFSETS
    return added(state, {each.stream_id: (each.committed_end, known_end(state, each) + size) for each in streams})


def added(state: StateTables, wanted: Mapping[int, tuple[int, int]]) -> tuple[ConfigsChanged, ...]:
    """Return the records that add a gap at the end of each of these streams, and drop the gaps of deleted streams."""

    @cache
    def takes_gaps(topic_id: UUID) -> bool:
        topic = state.stored_topics[topic_id]
        return not topic.is_internal and links.unpromoted(state.configs(ResourceType.TOPIC, topic.name)) is None

    stored, changed = OFFSET_GAPS.read(state), {}
    for stream_id, gap in wanted.items():
        if takes_gaps((stream := state.streams[stream_id]).topic_id):
            changed[stream_id] = _joined(stored[stream_id], gap, stream.start_offset) if stream_id in stored else (gap,)
    deleted = sorted(set(stored).difference(state.streams))
    return (OFFSET_GAPS.record(changed, deleted),) if changed or deleted else ()


def _joined(earlier: Gaps, gap: tuple[int, int], start_offset: int) -> Gaps:
    """Return the gaps above the start offset. The new one absorbs those that the log has not passed."""
    start, end = gap
    for low, high in earlier:
        if high >= gap[0]:
            start, end = min(start, low), max(end, high)
    return *(each for each in earlier if start_offset < each[1] < gap[0]), (start, end)
