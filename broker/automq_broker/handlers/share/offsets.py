"""DescribeShareGroupOffsets 0-1, AlterShareGroupOffsets 0 and DeleteShareGroupOffsets 0 (keys 90-92).

These APIs read, reset and delete the start offsets of a share group.

Checks: the three APIs need DESCRIBE, READ and DELETE on the group, and DESCRIBE, READ and READ on each topic. A change
needs a group without members, so it is sent to the group coordinator. Altering creates the group if it does not exist.

A change fences the leaders of the share partitions, which then load the new state. The lag is -1 if the partition's
leader does not respond.
"""

import asyncio
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from uuid import UUID

from automq_broker.concurrency.time_slicer import TimeSlicer, run_sliced
from automq_broker.groups.coordinator import Decide
from automq_broker.groups.record_values import Move
from automq_broker.groups.share import describe as describing
from automq_broker.handlers.authorization import Operation, check_topic, topic_named
from automq_broker.handlers.common.offset_audit import log_moves
from automq_broker.handlers.context import RequestContext, ShareServices
from automq_broker.handlers.find_coordinator import create_coordinators_topic
from automq_broker.handlers.share.groups import authorized_shares, permitted_shares, view_of
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import mapped
from automq_broker.metadata import offset_gaps
from automq_broker.metadata.internal_topics import SHARE_STATE_TOPIC
from automq_broker.metadata.rows import TopicRow
from automq_broker.shares.messages import NO_OFFSET, Action, ShareState, StateCall, States, TopicIdPartition
from automq_broker.wire.apis import k90_describe_share_group_offsets as k90
from automq_broker.wire.apis import k91_alter_share_group_offsets as k91
from automq_broker.wire.apis import k92_delete_share_group_offsets as k92
from automq_broker.wire.codes import ErrorCode

_GROUP_COST = 50
_TOPIC_COST = 30
_PARTITION_COST = 5


async def describe(
    request: k90.DescribeShareGroupOffsetsRequest, context: RequestContext
) -> k90.DescribeShareGroupOffsetsResponse:
    """Return the start offsets of the named partitions, or of all partitions that have a state."""
    slicer = TimeSlicer()
    groups = [await _described(each, slicer, context) for each in request.groups]
    return k90.DescribeShareGroupOffsetsResponse(groups=groups)


async def _described(
    requested: k90.DescribeShareGroupOffsetsRequestGroup, slicer: TimeSlicer, context: RequestContext
) -> k90.DescribeShareGroupOffsetsResponseGroup:
    await slicer.spend(_GROUP_COST)
    group = k90.DescribeShareGroupOffsetsResponseGroup(group_id=requested.group_id)
    try:
        shares = permitted_shares(Operation.DESCRIBE, requested.group_id, context)
        states = await _states(requested.group_id, shares, context)
    except ClientFault as fault:
        group.error_code, group.error_message = fault.code, fault.message or None
        return group
    await slicer.spend(_PARTITION_COST * len(states))
    ends = await shares.calls.end_offsets(states) if context.api_version else {}
    named = (
        _visible(states, context)
        if requested.topics is None
        else [(t.topic_name, t.partitions) for t in requested.topics]
    )
    for name, indexes in named:
        group.topics.append(_described_topic(name, indexes, states, ends, context))
        await slicer.spend(_PARTITION_COST * len(indexes))
    return group


def _visible(states: States, context: RequestContext) -> list[tuple[str, list[int]]]:
    topics: dict[str, list[int]] = {}
    for topic_id, index in sorted(states):
        if (topic := context.services.metadata.state.topic_by_id(topic_id)) is not None:
            topics.setdefault(topic.name, []).append(index)
    return [row for row in sorted(topics.items()) if context.would_allow(Operation.DESCRIBE, topic_named(row[0]))]


def _described_topic(
    name: str, indexes: Iterable[int], states: States, ends: dict[TopicIdPartition, int], context: RequestContext
) -> k90.DescribeShareGroupOffsetsResponseTopic:
    rows = [
        k90.DescribeShareGroupOffsetsResponsePartition(partition_index=each, start_offset=NO_OFFSET) for each in indexes
    ]
    answer = k90.DescribeShareGroupOffsetsResponseTopic(topic_name=name, partitions=rows)
    if not context.allows(Operation.DESCRIBE, topic_named(name)):
        for row in rows:
            row.error_code = ErrorCode.TOPIC_AUTHORIZATION_FAILED
    elif (topic := context.services.metadata.state.topic(name)) is not None:
        answer.topic_id = topic.topic_id
        for row in rows:
            key = TopicIdPartition(topic.topic_id, row.partition_index)
            if (state := states.get(key)) is not None and state.start_offset != NO_OFFSET:
                row.start_offset, row.leader_epoch = state.start_offset, max(state.leader_epoch, 0)
                gaps = offset_gaps.of_partition(context.services.metadata.state, name, row.partition_index)
                row.lag = state.lag(ends[key], gaps) if key in ends else -1
    return answer


async def alter(
    request: k91.AlterShareGroupOffsetsRequest, context: RequestContext
) -> k91.AlterShareGroupOffsetsResponse:
    """Reset the partitions to the given start offsets, discarding delivery counts and acknowledgements above them."""
    states: dict[TopicIdPartition, ShareState] = {}
    try:
        shares = permitted_shares(Operation.READ, request.group_id, context)
        async with _kept_empty(request.group_id, shares, context, describing.on_describe_or_create):
            topics = await run_sliced(
                mapped(lambda topic: _altered_topic(topic, states, context), request.topics, _TOPIC_COST)
            )
            if states:
                before = await _states(request.group_id, shares, context)
                if context.services.metadata.state.topic(SHARE_STATE_TOPIC) is None:
                    await create_coordinators_topic(SHARE_STATE_TOPIC, context)
                await shares.calls.call_with_retries(StateCall(Action.RESET, request.group_id, states))
                await _audit("share group offsets altered", request.group_id, before, states, context)
    except ClientFault as fault:
        return k91.AlterShareGroupOffsetsResponse(error_code=fault.code, error_message=fault.message or None)
    return k91.AlterShareGroupOffsetsResponse(responses=topics)


def _altered_topic(
    requested: k91.AlterShareGroupOffsetsRequestTopic,
    states: dict[TopicIdPartition, ShareState],
    context: RequestContext,
) -> k91.AlterShareGroupOffsetsResponseTopic:
    """Build a topic's response row, and add the new state of each valid partition to `states`."""
    answer = k91.AlterShareGroupOffsetsResponseTopic(topic_name=requested.topic_name)
    for want in requested.partitions:
        row = k91.AlterShareGroupOffsetsResponsePartition(partition_index=want.partition_index)
        answer.partitions.append(row)
        try:
            topic = _readable(requested.topic_name, context)
            answer.topic_id = topic.topic_id
            if not 0 <= want.partition_index < len(topic.partitions):
                raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "The topic has no such partition.")
            if want.start_offset < NO_OFFSET:
                raise ClientFault(ErrorCode.INVALID_REQUEST, f"There is no offset {want.start_offset}.")
            states[TopicIdPartition(answer.topic_id, want.partition_index)] = ShareState(want.start_offset)
        except ClientFault as fault:
            row.error_code, row.error_message = fault.code, fault.message or None
    return answer


async def delete(
    request: k92.DeleteShareGroupOffsetsRequest, context: RequestContext
) -> k92.DeleteShareGroupOffsetsResponse:
    """Delete the group's state for these topics. If the group reads them again, it starts at share.auto.offset.reset."""
    try:
        shares = permitted_shares(Operation.DELETE, request.group_id, context)
        async with _kept_empty(request.group_id, shares, context):
            states = await _states(request.group_id, shares, context)
            known = {key.topic_id for key in states}
            topics = await run_sliced(
                mapped(lambda topic: _deleted_topic(topic.topic_name, known, context), request.topics, _TOPIC_COST)
            )
            gone = {topic.topic_id for topic in topics if not topic.error_code}
            if deleted := {key: ShareState() for key in states if key.topic_id in gone}:
                await shares.calls.call_with_retries(StateCall(Action.DELETE, request.group_id, deleted))
                await _audit("share group offsets deleted", request.group_id, states, deleted, context)
    except ClientFault as fault:
        return k92.DeleteShareGroupOffsetsResponse(error_code=fault.code, error_message=fault.message or None)
    return k92.DeleteShareGroupOffsetsResponse(responses=topics)


def _deleted_topic(name: str, known: set[UUID], context: RequestContext) -> k92.DeleteShareGroupOffsetsResponseTopic:
    try:
        topic_id = _readable(name, context).topic_id
        if topic_id not in known:
            raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "The group has no offsets in this topic.")
    except ClientFault as fault:
        return k92.DeleteShareGroupOffsetsResponseTopic(
            topic_name=name, error_code=fault.code, error_message=fault.message or None
        )
    return k92.DeleteShareGroupOffsetsResponseTopic(topic_name=name, topic_id=topic_id)


async def delete_group(group_id: str, context: RequestContext) -> int:
    """Delete a share group for DeleteGroups, and return the error code.

    ORDER: the partition states are deleted first, so that a later group with the same id finds none.
    """
    try:
        shares = authorized_shares(Operation.DELETE, group_id, context)
        async with _kept_empty(group_id, shares, context):
            if context.services.metadata.state.topic(SHARE_STATE_TOPIC) is not None:
                await shares.calls.call_with_retries(StateCall(Action.DELETE_GROUP, group_id))
                context.log_change("share group offsets deleted", group=group_id)
            code = context.services.groups.delete(group_id, lambda answer: int(answer.error))
            return await code if isinstance(code, asyncio.Future) else code
    except ClientFault as fault:
        return fault.code


async def _audit(event: str, group_id: str, before: States, after: States, context: RequestContext) -> None:
    def move(key: TopicIdPartition) -> Move:
        return Move(*key, before[key].start_offset if key in before else NO_OFFSET, after[key].start_offset)

    log_moves(event, group_id, await run_sliced(mapped(move, after, _PARTITION_COST)), context)


async def _states(group_id: str, shares: ShareServices, context: RequestContext) -> States:
    if context.services.metadata.state.topic(SHARE_STATE_TOPIC) is None:
        return {}
    return await shares.calls.call_with_retries(StateCall(Action.DESCRIBE, group_id))


@asynccontextmanager
async def _kept_empty(
    group_id: str, shares: ShareServices, context: RequestContext, decide: Decide[str] = describing.on_describe
) -> AsyncIterator[None]:
    """Check that the group has no members, and keep members out while the block runs. Raises ClientFault."""
    async with shares.calls.changing(group_id):
        if (await view_of(group_id, context, decide)).members:
            raise ClientFault(ErrorCode.NON_EMPTY_GROUP, f"Share group {group_id} has members.")
        yield


def _readable(name: str, context: RequestContext) -> TopicRow:
    """Return a topic that exists and that the client may read. Raises ClientFault."""
    check_topic(Operation.READ, name, context)
    topic = context.services.metadata.state.topic(name)
    if topic is None:
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, "There is no such topic.")
    return topic
