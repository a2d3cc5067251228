"""Tells a reader which offsets have no records. Any broker answers, because it needs only the metadata.

One resource says up to where compaction has removed records (`tables.GAPS_PREFIX`), and needs DescribeConfigs on the
topic. The other lists the offsets that were skipped (`contract.offset_gaps`).
"""

from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.contract.config_rows import ConfigRow
from automq_broker.contract.offset_gaps import PREFIX as SKIPPED_PREFIX
from automq_broker.contract.offset_gaps import distance, encode
from automq_broker.contract.tables import GAPS_PREFIX
from automq_broker.handlers.authorization import Operation, check_topic, topic_named
from automq_broker.handlers.configs.trash_resource import read_only_row
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import offset_gaps
from automq_broker.metadata.keyspaces import OFFSET_GAPS
from automq_broker.metadata.state_tables import StateTables
from automq_broker.wire.codes import ErrorCode

_PARTITION_COST = 20


async def entries(resource_name: str, context: RequestContext) -> list[ConfigRow]:
    """Return a resource's entries. Raises ClientFault.

    SAFETY: an answer about compaction covers every pass whose result the client can have read before it asked.
    """
    is_skipped = resource_name.startswith(SKIPPED_PREFIX)
    name = resource_name.removeprefix(SKIPPED_PREFIX if is_skipped else GAPS_PREFIX)
    if is_skipped and not name:
        await context.services.catch_up()
        return await run_sliced(_skipped_in_all_topics(context))
    check_topic(Operation.DESCRIBE if is_skipped else Operation.DESCRIBE_CONFIGS, name, context)
    if not is_skipped:
        await context.services.catch_up()
    state = context.services.metadata.state
    if name not in state.topic_ids:
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{name[:249]}' does not exist.")
    stream_ids = list(map(StreamId, state.stored_topics[state.topic_ids[name]].streams))
    return await run_sliced((_skipped if is_skipped else _compacted)(state, stream_ids))


def _skipped(state: StateTables, stream_ids: list[StreamId]) -> Steps[list[ConfigRow]]:
    rows = []
    for index, stream_id in enumerate(stream_ids):
        if gaps := offset_gaps.of_stream(state, stream_id):
            rows.append(read_only_row(str(index), encode(gaps)))
        yield _PARTITION_COST
    return rows


def _skipped_in_all_topics(context: RequestContext) -> Steps[list[ConfigRow]]:
    rows = []
    state = context.services.metadata.state
    for stream_id, gaps in OFFSET_GAPS.read(state).items():
        stream = state.streams.get(stream_id)
        topic = None if stream is None else state.live_topic(stream.topic_id)
        if stream and topic and context.would_allow(Operation.DESCRIBE, topic_named(topic.name)):
            rows.append(read_only_row(f"{topic.name}:{stream.partition}", encode(gaps)))
        yield _PARTITION_COST
    return rows


def _compacted(state: StateTables, stream_ids: list[StreamId]) -> Steps[list[ConfigRow]]:
    rows = []
    for index, stream_id in enumerate(stream_ids):
        if (stream := state.stream(stream_id)) is not None:
            gaps = offset_gaps.of_stream(state, stream_id)
            ends = (span.end for span in reversed(stream.ranges) if span.records < distance(gaps, span.start, span.end))
            rows.append(read_only_row(str(index), str(next(ends, 0))))
            yield _PARTITION_COST + len(stream.ranges)
    return rows
