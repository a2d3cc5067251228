"""OffsetFetch (key 9), versions 1-10: returns a group's committed offsets.

A request names one group up to v7, and many from v8. If it names no topics, all topics are returned. A partition
without a committed offset gets -1 and no error. Topic ids are stored with the offsets, so an offset of a deleted topic
is not returned for a new topic of the same name. Empty group ids are accepted, as Kafka does for old data. A fetch
always waits for commits that were sent before it.

Checks: with `require_stable`, an offset that an open transaction may still change gets UNSTABLE_OFFSET_COMMIT, and
clients retry. A member of the consumer protocol must send its current epoch (STALE_MEMBER_EPOCH).

While a link follows the group, a request that names partitions gets COORDINATOR_LOAD_IN_PROGRESS, so that no consumer
starts from an offset that is not final. Tools, which ask for all topics, and other clusters' links get the offsets.

Differences from Kafka: versions 2-7 repeat the error in every partition if the coordinator is elsewhere, loading or not
available.
"""

import asyncio
from collections.abc import Awaitable
from typing import TYPE_CHECKING, TypeAlias

from automq_broker.groups import messages
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.groups.record_values import NO_TOPIC_ID, CommittedOffset
from automq_broker.handlers.authorization import Operation, group_named, topic_named
from automq_broker.kernel.errors import ClientFault
from automq_broker.source import LINK_CLIENT_ID
from automq_broker.wire.apis.k09_offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
    OffsetFetchResponsePartition,
    OffsetFetchResponsePartitions,
    OffsetFetchResponseTopic,
    OffsetFetchResponseTopics,
)
from automq_broker.wire.codes import ErrorCode

if TYPE_CHECKING:
    from automq_broker.handlers.context import RequestContext

_MANY_GROUPS_FROM = 8
_TOPIC_IDS_FROM = 10
_TOP_LEVEL_ERROR_FROM = 2
_COORDINATOR_ERRORS = (
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
)
_NOTHING = CommittedOffset(-1)
"""The value that is returned for a partition without a committed offset."""

_Waited: TypeAlias = "OffsetFetchResponseGroup | asyncio.Future[OffsetFetchResponseGroup]"


def offset_fetch(
    request: OffsetFetchRequest, context: "RequestContext"
) -> "OffsetFetchResponse | Awaitable[OffsetFetchResponse]":
    """Return the committed offsets. The response waits only for earlier commits that are not durable yet."""
    groups = request.groups if context.api_version >= _MANY_GROUPS_FROM else [_as_group(request)]
    waited = [_group(group, request.require_stable, context) for group in groups]
    ready = [group for group in waited if not isinstance(group, asyncio.Future)]
    if len(ready) == len(waited):
        return _response(request, ready, context.api_version)
    return _later(request, waited, context.api_version)


async def _later(request: OffsetFetchRequest, waited: list[_Waited], version: int) -> OffsetFetchResponse:
    groups = [await group if isinstance(group, asyncio.Future) else group for group in waited]
    return _response(request, groups, version)


def _as_group(request: OffsetFetchRequest) -> OffsetFetchRequestGroup:
    asked = OffsetFetchRequestGroup(group_id=request.group_id, topics=None)
    if request.topics is not None:
        asked.topics = [
            OffsetFetchRequestTopics(name=t.name, partition_indexes=t.partition_indexes) for t in request.topics
        ]
    return asked


def _response(request: OffsetFetchRequest, groups: list[OffsetFetchResponseGroup], version: int) -> OffsetFetchResponse:
    if version >= _MANY_GROUPS_FROM:
        return OffsetFetchResponse(groups=groups)
    return _single(request, groups[0], version)


def _group(asked: OffsetFetchRequestGroup, is_stable_wanted: bool, context: "RequestContext") -> _Waited:
    """Fetch one group's offsets in the format of v8 and later, with the topics in request order."""
    if not context.allows(Operation.DESCRIBE, group_named(asked.group_id)):
        return OffsetFetchResponseGroup(group_id=asked.group_id, error_code=ErrorCode.GROUP_AUTHORIZATION_FAILED)
    names, error_rows = _named(asked, context)

    def respond(answer: messages.FetchAnswer) -> OffsetFetchResponseGroup:
        seen = [each for each in answer.topics if context.would_allow(Operation.DESCRIBE, topic_named(each.name))]
        rows = [row for topic in seen if (row := _topic(topic, answer.unstable, context)) is not None]
        return OffsetFetchResponseGroup(group_id=asked.group_id, error_code=answer.error, topics=rows + error_rows)

    request = messages.FetchRequest(asked.group_id, names, is_stable_wanted, asked.member_id, asked.member_epoch)
    try:
        if names is not None and context.client_id != LINK_CLIENT_ID:
            context.services.groups.admit(asked.group_id, is_join=False)
        return context.services.groups.fetch(request, respond)
    except ClientFault as fault:
        return OffsetFetchResponseGroup(group_id=asked.group_id, error_code=_refusal(fault, asked.group_id, context))


def _refusal(fault: ClientFault, group_id: str, context: "RequestContext") -> int:
    """Return a fault's error code, with NOT_COORDINATOR replaced by "loading" on the group's next coordinator.

    FindCoordinator names the next coordinator before its partition opens. After NOT_COORDINATOR, librdkafka never
    retries the fetch and never reads those partitions.
    """
    services = context.services
    topic = services.metadata.state.topic(GROUPS_TOPIC)
    if fault.code != ErrorCode.NOT_COORDINATOR or topic is None:
        return fault.code
    is_next = topic.partitions[services.groups.partition_of(group_id)].owner == services.settings.node_id
    return ErrorCode.COORDINATOR_LOAD_IN_PROGRESS if is_next else fault.code


def _named(
    asked: OffsetFetchRequestGroup, context: "RequestContext"
) -> tuple[tuple[messages.TopicToFetch, ...] | None, list[OffsetFetchResponseTopics]]:
    """Return the topics to fetch from the group, and the error rows for unauthorized topics and unknown topic ids."""
    if asked.topics is None:
        return None, []
    state = context.services.metadata.state
    names: list[messages.TopicToFetch] = []
    error_rows: list[OffsetFetchResponseTopics] = []
    for topic in asked.topics:
        is_by_id = context.api_version >= _TOPIC_IDS_FROM
        known = state.topic_by_id(topic.topic_id) if is_by_id else state.topic(topic.name)
        partitions = tuple(topic.partition_indexes)
        name = topic.name if known is None else known.name
        if (known is not None or not is_by_id) and not context.allows(Operation.DESCRIBE, topic_named(name)):
            error_rows.append(_error_row(topic, ErrorCode.TOPIC_AUTHORIZATION_FAILED))
        elif known is not None:
            names.append(messages.TopicToFetch(known.name, partitions, known.topic_id))
        elif is_by_id:
            error_rows.append(_error_row(topic, ErrorCode.UNKNOWN_TOPIC_ID))
        else:
            names.append(messages.TopicToFetch(topic.name, partitions))
    return tuple(names), error_rows


def _error_row(topic: OffsetFetchRequestTopics, code: ErrorCode) -> OffsetFetchResponseTopics:
    rows = [_partition(index, _NOTHING, code) for index in topic.partition_indexes]
    return OffsetFetchResponseTopics(name=topic.name, topic_id=topic.topic_id, partitions=rows)


def _topic(
    topic: messages.FetchedTopic, unstable: frozenset[tuple[str, int]], context: "RequestContext"
) -> OffsetFetchResponseTopics | None:
    """Build a topic's response row.

    Returns None if the version uses topic ids and the topic no longer exists, or if all offsets belong to a deleted
    topic of the same name.
    """
    known = context.services.metadata.state.topic(topic.name)
    topic_id = NO_TOPIC_ID if known is None else known.topic_id
    if context.api_version >= _TOPIC_IDS_FROM and topic_id == NO_TOPIC_ID:
        return None
    rows = [
        _partition(index, _NOTHING, ErrorCode.UNSTABLE_OFFSET_COMMIT)
        if (topic.name, index) in unstable
        else _partition(index, value or _NOTHING, ErrorCode.NONE)
        for index, value in topic.partitions
        if value is None or value.is_of(topic_id)
    ]
    if topic.partitions and not rows:
        return None
    return OffsetFetchResponseTopics(name=topic.name, topic_id=topic_id, partitions=rows)


def _partition(index: int, value: CommittedOffset, error: ErrorCode) -> OffsetFetchResponsePartitions:
    return OffsetFetchResponsePartitions(
        partition_index=index,
        committed_offset=value.offset,
        committed_leader_epoch=value.leader_epoch,
        metadata=value.metadata,
        error_code=error,
    )


def _single(request: OffsetFetchRequest, group: OffsetFetchResponseGroup, version: int) -> OffsetFetchResponse:
    """Convert a group's result to the format of v1-7.

    Version 1 has error fields only in the partitions. aiokafka reads only those fields in later versions too: without
    partition rows, it mistakes a coordinator move for "nothing committed".
    """
    has_top_level = version >= _TOP_LEVEL_ERROR_FROM
    if group.error_code in _COORDINATOR_ERRORS or (group.error_code and not has_top_level):
        topics = [
            OffsetFetchResponseTopic(
                name=topic.name,
                partitions=[
                    OffsetFetchResponsePartition(
                        partition_index=index, committed_offset=-1, metadata="", error_code=group.error_code
                    )
                    for index in topic.partition_indexes
                ],
            )
            for topic in request.topics or []
        ]
        return OffsetFetchResponse(topics=topics, error_code=group.error_code if has_top_level else ErrorCode.NONE)
    topics = [
        OffsetFetchResponseTopic(name=topic.name, partitions=[_old_partition(row) for row in topic.partitions])
        for topic in group.topics
    ]
    return OffsetFetchResponse(topics=topics, error_code=group.error_code)


def _old_partition(row: OffsetFetchResponsePartitions) -> OffsetFetchResponsePartition:
    return OffsetFetchResponsePartition(
        partition_index=row.partition_index,
        committed_offset=row.committed_offset,
        committed_leader_epoch=row.committed_leader_epoch,
        metadata=row.metadata,
        error_code=row.error_code,
    )
