"""OffsetFetch (key 9), versions 1-10: returns a group's committed offsets.

A request names one group up to v7, and many from v8. If it names no topics, all topics are returned. A partition
without a committed offset gets -1 and no error. Topic ids are stored with the offsets, so an offset of a deleted topic
is not returned for a new topic of the same name. Empty group ids are accepted, as Kafka does for old data. A fetch
always waits for commits that were sent before it.

Checks: with `require_stable`, an offset that an open transaction may still change gets UNSTABLE_OFFSET_COMMIT, and
clients retry. A member of the consumer protocol must send its current epoch (STALE_MEMBER_EPOCH).

While a link follows the group, or its offsets in a named topic, a request that names partitions gets
COORDINATOR_LOAD_IN_PROGRESS, so that no consumer starts from an offset that is not final. Tools, which ask for all
topics, and other clusters' links get the offsets.

Differences from Kafka: versions 2-7 repeat the error in every partition if the coordinator is elsewhere, loading or not
available. Otherwise aiokafka would conclude that nothing is committed. A commit at the start of an offset gap that the log
has passed is served as the gap's end, without a leader epoch.
"""

import asyncio
from collections.abc import Awaitable, Mapping
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from automq_broker.groups import messages
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.groups.record_values import NO_TOPIC_ID, CommittedOffset
from automq_broker.handlers.authorization import Operation, group_named, topic_named
from automq_broker.handlers.groups.group_rows import GROUP_COST, respond_per_group
from automq_broker.handlers.groups.offset_rows import TOPIC_IDS_FROM, OffsetRowEncoder, row_encoder
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.link.source import LINK_CLIENT_ID
from automq_broker.log.epochs import UNDEFINED_EPOCH
from automq_broker.metadata import offset_gaps
from automq_broker.wire.apis.k09_offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
    OffsetFetchResponse,
    OffsetFetchResponseGroup,
)
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.schema import EncodedRows

if TYPE_CHECKING:
    from automq_broker.handlers.context import RequestContext

_MANY_GROUPS_FROM = 8
_TOP_LEVEL_ERROR_FROM = 2
_COORDINATOR_ERRORS = (
    ErrorCode.NOT_COORDINATOR,
    ErrorCode.COORDINATOR_LOAD_IN_PROGRESS,
    ErrorCode.COORDINATOR_NOT_AVAILABLE,
)
_TOPIC_COST = 3
_GAP_COST = 5
_TOPICS_PER_STEP = 64
_ROW_BYTES_PER_COST = 200


class _Refusal(messages.FetchAnswer):
    """The error of a request that did not reach the coordinator. Its topics are neither authorized nor looked up."""


def offset_fetch(
    request: OffsetFetchRequest, context: "RequestContext"
) -> Steps[OffsetFetchResponse | Awaitable[OffsetFetchResponse]]:
    """Return the committed offsets. The response waits only for earlier commits that are not durable yet."""
    is_batch = context.api_version >= _MANY_GROUPS_FROM
    topics: Any = request.topics  # they lack only the topic id, which these versions do not read

    def row(requested: OffsetFetchRequestGroup, answer: messages.FetchAnswer) -> Steps[OffsetFetchResponseGroup]:
        return _group(requested, answer, context)

    def respond(groups: list[OffsetFetchResponseGroup]) -> OffsetFetchResponse:
        if is_batch:
            return OffsetFetchResponse(groups=groups)
        return OffsetFetchResponse(topics=EncodedRows(groups[0].topics), error_code=groups[0].error_code)

    return respond_per_group(
        request.groups if is_batch else [OffsetFetchRequestGroup(group_id=request.group_id, topics=topics)],
        lambda requested: _submit(requested, request.require_stable, context),
        row,
        respond,
    )


def _submit(
    requested: OffsetFetchRequestGroup, is_stable_wanted: bool, context: "RequestContext"
) -> Steps[messages.FetchAnswer | asyncio.Future[messages.FetchAnswer]]:
    """Ask the coordinator for a copy of a group's offsets, so that all of its rows show the same moment."""
    yield GROUP_COST
    if not context.allows(Operation.DESCRIBE, group_named(requested.group_id)):
        return _Refusal(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    names = None
    if requested.topics is not None and context.api_version >= TOPIC_IDS_FROM:
        yield from mapped(lambda topic: _fill_in_name(topic, context), requested.topics, _TOPIC_COST)
    if requested.topics is not None:
        names = frozenset([topic.name for topic in requested.topics])
    request = messages.FetchRequest(
        requested.group_id, names, is_stable_wanted, requested.member_id, requested.member_epoch
    )
    try:
        if names is not None and context.client_id != LINK_CLIENT_ID:
            context.services.groups.admit(requested.group_id, is_join=False, topics=names)
        return context.services.groups.fetch(request, lambda answer: answer)
    except ClientFault as fault:
        return _Refusal(ErrorCode(_refusal(fault, requested.group_id, context)))


def _fill_in_name(topic: OffsetFetchRequestTopics, context: "RequestContext") -> None:
    """Set the name of a topic that is requested by id. The name of an unknown topic is empty."""
    known = context.services.metadata.state.live_topic(topic.topic_id)
    topic.name = "" if known is None else known.name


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


def _group(
    requested: OffsetFetchRequestGroup, answer: messages.FetchAnswer, context: "RequestContext"
) -> Steps[OffsetFetchResponseGroup]:
    code = answer.error
    encoder, rows = row_encoder(context.api_version), EncodedRows()
    if _is_repeated_in_partitions(code, context.api_version):
        for topic in requested.topics or ():
            partitions = yield from encoder.without_offsets(topic.partition_indexes, code)
            rows.append(encoder.topic(topic.name, NO_TOPIC_ID) + partitions)
    elif requested.topics is None:
        rows += yield from _all_topics(answer, encoder, context)
    elif not isinstance(answer, _Refusal):
        rows += yield from _named_topics(requested.topics, answer, encoder, context)
    return OffsetFetchResponseGroup(group_id=requested.group_id, error_code=code, topics=rows)


def _is_repeated_in_partitions(code: int, version: int) -> bool:
    """Whether every requested partition gets a row with the group's error.

    Version 1 has error fields only in the partitions. aiokafka reads only those fields in later versions too: without
    partition rows, it mistakes a coordinator move for "nothing committed".
    """
    if version < _TOP_LEVEL_ERROR_FROM:
        return code != ErrorCode.NONE
    return version < _MANY_GROUPS_FROM and code in _COORDINATOR_ERRORS


def _named_topics(
    topics: list[OffsetFetchRequestTopics],
    answer: messages.FetchAnswer,
    encoder: OffsetRowEncoder,
    context: "RequestContext",
) -> Steps[list[bytes]]:
    """Return the rows in request order, with those of unauthorized topics and unknown topic ids last."""
    is_by_id, unstable = context.api_version >= TOPIC_IDS_FROM, _unstable_by_topic(answer)
    is_super_user = context.services.authorizer.is_super_user(context.principal)
    errors = {"": ErrorCode.UNKNOWN_TOPIC_ID} if is_by_id else {}
    excepted = {*answer.offsets, *unstable, *errors}
    rows: list[bytes] = []
    error_rows = []
    for first in range(0, len(topics), _TOPICS_PER_STEP):
        some = topics[first : first + _TOPICS_PER_STEP]
        for name in () if is_super_user else [topic.name for topic in some]:
            if name not in errors and not context.allows(Operation.DESCRIBE, topic_named(name)):
                errors[name] = ErrorCode.TOPIC_AUTHORIZATION_FAILED
                excepted.add(name)
        usual = encoder.usual_rows(some, excepted)
        yield sum(map(len, usual)) // _ROW_BYTES_PER_COST + (0 if is_super_user else _TOPIC_COST * len(some))
        if all(usual):
            rows += usual
            continue
        for topic, row in zip(some, usual, strict=True):
            if row:
                rows.append(row)
                continue
            name, indexes = topic.name, topic.partition_indexes
            head = encoder.topic(name, topic.topic_id if is_by_id else NO_TOPIC_ID)
            if name in errors:
                error_rows.append(head + (yield from encoder.without_offsets(indexes, errors[name])))
                continue
            topic_id = topic.topic_id if is_by_id else context.services.metadata.state.topic_ids.get(name, NO_TOPIC_ID)
            offsets = yield from _past_gaps(name, answer.offsets.get(name, {}), context)
            rows.append(head + (yield from encoder.partitions(indexes, offsets, topic_id, unstable.get(name, ()))))
    return error_rows if answer.error else rows + error_rows


def _all_topics(
    answer: messages.FetchAnswer, encoder: OffsetRowEncoder, context: "RequestContext"
) -> Steps[list[bytes]]:
    """Return the rows of the topics that the client may describe.

    A topic is omitted if the version uses topic ids and the topic no longer exists, or if all offsets belong to a
    deleted topic of the same name.
    """
    rows, unstable = [], _unstable_by_topic(answer)
    for name, offsets in answer.offsets.items():
        yield _TOPIC_COST + len(offsets)
        topic_id = context.services.metadata.state.topic_ids.get(name, NO_TOPIC_ID)
        if context.api_version >= TOPIC_IDS_FROM and topic_id == NO_TOPIC_ID:
            continue
        indexes = [index for index, value in offsets.items() if value.is_of(topic_id)]
        if indexes and context.would_allow(Operation.DESCRIBE, topic_named(name)):
            served = yield from _past_gaps(name, offsets, context)
            partitions = yield from encoder.partitions(indexes, served, topic_id, unstable.get(name, ()))
            rows.append(encoder.topic(name, topic_id) + partitions)
    return rows


def _past_gaps(
    topic: str, offsets: Mapping[int, CommittedOffset], context: "RequestContext"
) -> Steps[Mapping[int, CommittedOffset]]:
    """Return a topic's offsets as they are served. The stored ones do not change.

    SAFETY: a moved offset has no leader epoch. The committed epoch ends at the gap's start, so a consumer would take the
    gap for a truncation and go back.
    """
    if not offset_gaps.exist(context.services.metadata.state):
        return offsets
    served = dict(offsets)
    for index, value in offsets.items():
        end = offset_gaps.passed_gap_end(context.services.metadata.state, topic, index, value.offset)
        if end is not None:
            served[index] = replace(value, offset=end, leader_epoch=UNDEFINED_EPOCH)
        yield _GAP_COST
    return served


def _unstable_by_topic(answer: messages.FetchAnswer) -> dict[str, set[int]]:
    unstable: dict[str, set[int]] = {}
    for name, index in answer.unstable:
        unstable.setdefault(name, set()).add(index)
    return unstable
