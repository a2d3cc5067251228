"""Serves the resource that `contract.rewind_resource` defines.

A description needs DescribeConfigs on the topic. An action needs Read and Write, and AlterConfigs for the hold.
"""

from typing import Final

from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.contract.config_rows import ConfigRow
from automq_broker.contract.rewind_resource import APPEND, BEGIN, PREFIX, RewindNotice
from automq_broker.handlers.authorization import Operation, check_topic, topic_named
from automq_broker.handlers.configs.hold_resource import set_hold
from automq_broker.handlers.configs.trash_resource import only_entry, read_only_row, require
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import StreamId
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import links
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import Topic
from automq_broker.wire.apis.k44_incremental_alter_configs import IncrementalAlterConfigsRequest
from automq_broker.wire.codes import ErrorCode

_EVENTS: Final = {BEGIN: "topic rewind begun", APPEND: "topic rewind confirmed"}
_PARTITION_COST = 20


async def entries(resource_name: str, context: RequestContext) -> list[ConfigRow]:
    """Return an entry for each partition. Raises ClientFault.

    SAFETY: the answer covers every commit of the log cleaner whose result the client can have read before it asked.
    """
    name = resource_name.removeprefix(PREFIX)
    check_topic(Operation.DESCRIBE_CONFIGS, name, context)
    topic = await _topic(name, context)
    return await run_sliced(_rows(context.services.metadata.state, list(map(StreamId, topic.streams))))


async def act(request: IncrementalAlterConfigsRequest, context: RequestContext) -> None:
    """Put a topic on hold, and write the audit line of its rewind. Raises ClientFault."""
    action, value = only_entry(request, _EVENTS)
    name = request.resources[0].resource_name.removeprefix(PREFIX)
    for operation in (Operation.READ, Operation.WRITE, Operation.ALTER_CONFIGS):
        require(operation, name, context.allows(operation, topic_named(name)))
    try:
        notice = RewindNotice.model_validate_json(value)
    except ValueError as error:
        raise ClientFault(ErrorCode.INVALID_REQUEST, "The value is not a valid RewindNotice.") from error
    topic = await _topic(name, context)
    if links.unpromoted(context.services.metadata.state.configs(ResourceType.TOPIC, name)) is not None:
        raise ClientFault(ErrorCode.POLICY_VIOLATION, f"Topic '{name}' is a link's copy: rewind it at the source.")
    await set_hold(name, context)
    context.log_change(_EVENTS[action], topic=name, topic_id=topic.topic_id, **notice.model_dump(exclude_unset=True))


async def _topic(name: str, context: RequestContext) -> Topic:
    await context.services.catch_up()
    state = context.services.metadata.state
    if name not in state.topic_ids:
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{name[:249]}' does not exist.")
    return state.stored_topics[state.topic_ids[name]]


def _rows(state: StateTables, stream_ids: list[StreamId]) -> Steps[list[ConfigRow]]:
    rows = []
    for index, stream_id in enumerate(stream_ids):
        if (stream := state.stream(stream_id)) is not None:
            spans = [span for span in stream.ranges if span.records < span.end - span.start]
            offsets = sum(span.end - span.start - span.records for span in spans)
            rows.append(read_only_row(str(index), f"{offsets} {spans[-1].end if spans else 0}"))
            yield _PARTITION_COST + len(stream.ranges)
    return rows
