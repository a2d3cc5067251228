"""The offset gaps that a linked topic gets or loses when its state changes. `metadata.offset_gaps` explains gaps.

- A failover adds a gap that ends beyond the offsets which the source can have used.
- A promotion takes over the source's gaps. Consumers may be waiting in one that the source's log has not passed yet.
- A demoted topic loses the gap at its end when it begins to follow, because its source now decides about those offsets.
"""

from collections.abc import Iterable

from automq_broker.contract.offset_gaps import Gaps, gap_size
from automq_broker.metadata import features, links, offset_gaps
from automq_broker.metadata.keyspaces import LINK_SOURCE_GAPS, OFFSET_GAPS
from automq_broker.metadata.links import LinkedTopic, TopicChange, TopicState
from automq_broker.metadata.records import ConfigsChanged
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import Stream


def after_changes(state: StateTables, changes: Iterable[TopicChange]) -> list[ConfigsChanged]:
    """Return the records for valid changes, which `state` does not have yet.

    They wait for the feature level, because a leader of release 0.5.0 sees a gap only when it opens the partition.
    """
    if not features.has_safe_level(state):
        return []
    records: list[ConfigsChanged] = []
    wanted: dict[int, Gaps] = {}
    promoted: dict[str, list[int]] = {}
    for change in changes:
        topic = state.stored_topics[change.topic_id]
        row = links.linked(state.configs(ResourceType.TOPIC, topic.name))
        assert row is not None
        streams = (state.streams[each] for each in topic.streams)
        match row.state, change.row.state:
            case TopicState.FAILING_OVER, TopicState.PROMOTED:
                known = links.last_known(state, row.link, topic.topic_id)
                wanted |= {each.stream_id: _after_failover(state, each, row, known) for each in streams}
                promoted.setdefault(row.link, []).extend(topic.streams)
            case TopicState.DRAINING, TopicState.PROMOTED:
                at_source = LINK_SOURCE_GAPS.of(row.link).read(state)
                with_gaps = [each for each in streams if each.stream_id in at_source]
                wanted |= {each.stream_id: _inherited(each, at_source[each.stream_id]) for each in with_gaps}
                promoted.setdefault(row.link, []).extend(topic.streams)
            case TopicState.DEMOTING, TopicState.FOLLOWING:
                wanted |= {each.stream_id: _passed(state, each) for each in streams}
            case _:
                continue
    for name, stream_ids in promoted.items():
        at_source = LINK_SOURCE_GAPS.of(name).read(state)
        if used := [each for each in stream_ids if each in at_source]:
            records.append(LINK_SOURCE_GAPS.of(name).record(deletes=used))
    if changed := {key: gaps for key, gaps in wanted.items() if gaps != offset_gaps.of_stream(state, key)}:
        upserts = {key: gaps for key, gaps in changed.items() if gaps}
        records.append(OFFSET_GAPS.record(upserts, [key for key in changed if key not in upserts]))
    return records


def _after_failover(state: StateTables, stream: Stream, row: LinkedTopic, known: links.LastKnown) -> Gaps:
    at_source = links.source_gaps(state, row.link, stream.stream_id)
    known_end = max(stream.committed_end, known.end(stream.partition), *(end for _, end in at_source))
    gap = stream.committed_end, known_end + gap_size(row.since_ms - known.reached_ms)
    passed = (each for each in at_source or _passed(state, stream) if each[1] <= stream.committed_end)
    return *passed, gap


def _inherited(stream: Stream, at_source: Gaps) -> Gaps:
    cut = stream.committed_end
    return tuple((start, end) for start, end in at_source if stream.start_offset < end <= cut or start == cut)


def _passed(state: StateTables, stream: Stream) -> Gaps:
    return tuple(each for each in offset_gaps.of_stream(state, stream.stream_id) if each[1] <= stream.committed_end)
