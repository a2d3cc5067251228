"""Serves removed records through DescribeConfigs and IncrementalAlterConfigs, as `contract.removed_resource` defines it.

A description needs Describe on the topic. A purge needs Delete. An undeletion needs Read and Delete, because the records may
have been removed to erase them, and AlterConfigs, because it may set the hold.
"""

from typing import Final

from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.contract import removed_resource
from automq_broker.contract.config_rows import ConfigRow
from automq_broker.contract.offset_gaps import distance
from automq_broker.contract.removed_resource import PREFIX, PURGE, UNDELETE, RemovedOffsets, RemovedRecords
from automq_broker.handlers.authorization import Operation, check_topic, topic_named
from automq_broker.handlers.common.linked_topics import refuse_if_linked
from automq_broker.handlers.configs.trash_resource import only_entry, read_only_row, require
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.metadata import features, hidden, offset_gaps
from automq_broker.metadata.rows import TopicRow
from automq_broker.wire.apis.k44_incremental_alter_configs import IncrementalAlterConfigsRequest
from automq_broker.wire.codes import ErrorCode

_RIGHTS: Final = {UNDELETE: (Operation.READ, Operation.DELETE, Operation.ALTER_CONFIGS), PURGE: (Operation.DELETE,)}
_TOPIC_COST, _PARTITION_COST, _TIME_DIGITS_MAX = 10, 30, 18


async def entries(resource_name: str, context: RequestContext) -> list[ConfigRow]:
    """Return the entries of the resource. Raises ClientFault."""
    name, _, since = resource_name.removeprefix(PREFIX).partition(":")
    if not name:
        await context.services.catch_up()
        return await run_sliced(_topics(context))
    check_topic(Operation.DESCRIBE, name, context)
    found = await run_sliced(_described(await _topic(name, context), _time_ms(since or "0"), context))
    return await run_sliced(mapped(lambda entry: read_only_row(*entry), removed_resource.entries(found), _TOPIC_COST))


async def act(request: IncrementalAlterConfigsRequest, context: RequestContext) -> None:
    """Undelete or purge a topic's removed records. Raises ClientFault."""
    action, value = only_entry(request, _RIGHTS)
    name, services = request.resources[0].resource_name.removeprefix(PREFIX), context.services
    for operation in _RIGHTS[action]:
        require(operation, name, context.allows(operation, topic_named(name)))
    topic = await _topic(name, context)
    features.check_has_undo(services.metadata.state)
    since_ms = _time_ms(value) if action == UNDELETE else 0
    found, now_ms = await run_sliced(_described(topic, since_ms, context)), services.clock.now_ms()
    about = {
        "topic": name,
        "topic_id": topic.topic_id,
        "partitions": len(found.partitions),
        "offsets": found.records_max,
    }
    if action == PURGE:
        await services.submit(hidden.PurgeHidden(topic_id=topic.topic_id, now_ms=now_ms))
        context.log_change("removed records purged", **about)
    else:
        refuse_if_linked(name, context)
        sets_hold = bool(found.former_configs)  # or the next check of retention would remove the records again
        await services.submit(
            hidden.UndeleteRecords(topic_id=topic.topic_id, since_ms=since_ms, sets_hold=sets_hold, now_ms=now_ms)
        )
        context.log_change("records undeleted", **about, since_ms=since_ms, hold_set=sets_hold)


async def _topic(name: str, context: RequestContext) -> TopicRow:
    await context.services.catch_up()
    if (topic := context.services.metadata.state.topic(name)) is None:
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{name[:249]}' does not exist.")
    return topic


def _time_ms(text: str) -> int:
    if not (text.isascii() and text.isdecimal() and len(text) <= _TIME_DIGITS_MAX):
        raise ClientFault(ErrorCode.INVALID_REQUEST, "The time must be in milliseconds since the epoch.")
    return int(text)


def _topics(context: RequestContext) -> Steps[list[ConfigRow]]:
    rows, state = [], context.services.metadata.state
    for name, topic_id in list(state.topic_ids.items()):
        topic = state.live_topic(topic_id)
        if (
            topic
            and hidden.keyspace_of(topic).read(state)
            and context.would_allow(Operation.DESCRIBE, topic_named(name))
        ):
            rows.append(read_only_row(name, ""))
        yield _TOPIC_COST
    return rows


def _described(topic: TopicRow, since_ms: int, context: RequestContext) -> Steps[RemovedRecords]:
    engine = context.services.engine
    partitions, records_max, size_bytes, removed_ms, deadlines_ms = [], 0, 0, [], []
    for row in topic.partitions:
        yield _PARTITION_COST
        if (stream := engine.metadata.state.streams.get(row.stream_id)) is None:
            continue
        steps = hidden.steps_of(engine.metadata.state, stream)
        kept = hidden.kept_by_undeletion(steps, since_ms)
        if undone := steps[len(kept) :]:
            start, end = kept[-1].offset if kept else stream.start_offset, undone[-1].offset
            partitions.append(RemovedOffsets(partition=row.index, start_offset=start, end_offset=end))
            records_max += distance(offset_gaps.of_stream(engine.metadata.state, row.stream_id), start, end)
            size_bytes += stream.bytes_from(start) - stream.bytes_from(end)
            removed_ms.append(undone[0].since_ms)
            deadlines_ms.append(min(map(engine.hidden_records.deadline_ms, undone)))
    tightening = engine.recent_changes.tightening_anywhere(topic)
    return RemovedRecords(
        topic=topic.name,
        partitions=tuple(partitions),
        records_max=records_max,
        size_bytes=size_bytes,
        removed_ms=min(removed_ms, default=None),
        deadline_ms=min(deadlines_ms, default=None),
        former_configs=dict(tightening.values) if tightening else {},
        is_inherited=tightening is not None and topic.configs.keys().isdisjoint(tightening.values),
        compacted_from_ms=engine.recent_changes.compacted_from_ms(topic),
    )
