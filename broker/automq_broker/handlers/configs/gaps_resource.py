"""Tells a reader up to where compaction has removed records, through the resource that `tables.GAPS_PREFIX` describes.

It needs DescribeConfigs on the topic. Any broker answers, because the metadata counts the records of each offset range.
"""

from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.contract.config_rows import ConfigRow
from automq_broker.contract.tables import GAPS_PREFIX
from automq_broker.handlers.authorization import Operation, check_topic
from automq_broker.handlers.configs.trash_resource import read_only_row
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata.state_tables import StateTables
from automq_broker.wire.codes import ErrorCode

_PARTITION_COST = 20


async def entries(resource_name: str, context: RequestContext) -> list[ConfigRow]:
    """Return an entry for each partition. Raises ClientFault.

    SAFETY: the answer covers every pass of the log cleaner whose result the client can have read before it asked.
    """
    name = resource_name.removeprefix(GAPS_PREFIX)
    check_topic(Operation.DESCRIBE_CONFIGS, name, context)
    await context.services.catch_up()
    state = context.services.metadata.state
    if name not in state.topic_ids:
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{name[:249]}' does not exist.")
    return await run_sliced(_rows(state, list(map(StreamId, state.stored_topics[state.topic_ids[name]].streams))))


def _rows(state: StateTables, stream_ids: list[StreamId]) -> Steps[list[ConfigRow]]:
    rows = []
    for index, stream_id in enumerate(stream_ids):
        if (stream := state.stream(stream_id)) is not None:
            ends = (span.end for span in reversed(stream.ranges) if span.records < span.end - span.start)
            rows.append(read_only_row(str(index), str(next(ends, 0))))
            yield _PARTITION_COST + len(stream.ranges)
    return rows
