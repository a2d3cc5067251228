"""ShareFetch (key 78), versions 1-2: acquires records for a member of a share group.

Checks: the share session's epoch and partitions, and READ on the group and on each topic. The group must exist; as in
Kafka, membership is not checked.

`max_records` is exact in acquire mode 1, and otherwise extends to the end of a batch. The first batch may exceed
`max_bytes`, and `max_bytes` 0 acquires nothing. `min_bytes` and `max_wait_ms` control the long poll. The request's
acknowledgements are durable before any record is acquired.

Adjacent records with the same delivery count form one range. In acquire mode 0, a range ends with the batch in which it
reaches `batch_size`.

Differences from Kafka: transaction markers, aborted batches under `read_committed`, and offsets that compaction removed
are archived by the broker and never sent. Records that are delivered again form ranges as new ones do.
"""

import asyncio
from collections.abc import Awaitable
from functools import partial
from uuid import UUID

from automq_broker.engine.shares.sessions import CLOSES, OPENS, Attachment, ShareSession, ShareSessions
from automq_broker.engine.shares.share_fetch import ShareFetch
from automq_broker.handlers.authorization import Operation
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.find_coordinator import create_coordinators_topic
from automq_broker.handlers.share.acknowledge import Pending, ReadablePartitions, acknowledge, confirmed, current_leader
from automq_broker.handlers.share.groups import check_ids, permitted_shares
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata.internal_topics import SHARE_STATE_TOPIC
from automq_broker.shares.acquisition import Acquired, Acquisition
from automq_broker.shares.messages import TopicIdPartition
from automq_broker.wire.apis import k78_share_fetch as k78
from automq_broker.wire.codes import ErrorCode

_BATCH_OPTIMIZED, _RECORD_LIMIT = 0, 1

_REFUSAL_WAIT_S = 0.1
"""Seconds that a partition error waits for other partitions' records, because share consumers retry at once after any
error.
"""

_COPIED_BYTES_MAX = 1 << 20
"""The free response memory, in bytes, at or below which records are copied.

COST: a view keeps the whole buffer of its read alive.
"""

_REPLACED_ERRORS: dict[int, tuple[int, str | None]] = {
    ErrorCode.REQUEST_TIMED_OUT: (ErrorCode.KAFKA_STORAGE_ERROR, None),
    ErrorCode.GROUP_ID_NOT_FOUND: (ErrorCode.UNKNOWN_SERVER_ERROR, "There is no such share group."),
}
"""Errors after which the Java share consumer gives up on a partition, each with a replacement that it retries."""


def handle(request: k78.ShareFetchRequest, context: RequestContext) -> Awaitable[k78.ShareFetchResponse]:
    """Update the session and apply the acknowledgements at once, in arrival order. Then the response waits for records."""
    try:
        sessions = permitted_shares(Operation.READ, request.group_id or "", context).sessions
        _check(request)
        session = _session(request, sessions, context)
    except ClientFault as fault:
        return _refuse(fault, request, context)
    readable = ReadablePartitions(context)
    pending = acknowledge(request, session, readable)
    acquisition = Acquisition(
        member_id=session.member_id,
        config=sessions.around.config_of(session.group_id),
        records_left=request.max_records if request.max_bytes > 0 else 0,
        bytes_left=min(request.max_bytes, context.services.settings.fetch_max_bytes),
        is_exact=request.share_acquire_mode == _RECORD_LIMIT,
        range_size=request.batch_size if request.share_acquire_mode == _BATCH_OPTIMIZED else None,
    )
    fetch = ShareFetch(context.services.engine, sessions.around, session, acquisition, context.peer)
    attachments = []
    if request.share_session_epoch == CLOSES:
        sessions.close(session)
    elif not acquisition.is_full:
        for key in session.wanted:
            try:
                attachments.append(sessions.attach(session, key, readable.partition(key)))
            except ClientFault as fault:
                fetch.refused[key] = fault
    return _fetch(request, fetch, attachments, pending, context)


def _check(request: k78.ShareFetchRequest) -> None:
    check_ids(request.group_id or "", request.member_id or "")
    if request.share_acquire_mode not in (_BATCH_OPTIMIZED, _RECORD_LIMIT):
        raise ClientFault(ErrorCode.INVALID_REQUEST, f"There is no acquire mode {request.share_acquire_mode}.")
    if request.is_renew_ack and any((request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms)):
        raise ClientFault(ErrorCode.INVALID_REQUEST, "A request that renews locks can neither fetch nor wait.")
    rows = (row for topic in request.topics for row in topic.partitions)
    if request.share_session_epoch == OPENS and any(row.acknowledgement_batches for row in rows):
        raise ClientFault(ErrorCode.INVALID_REQUEST, "A request that opens a share session cannot acknowledge.")


def _session(request: k78.ShareFetchRequest, sessions: ShareSessions, context: RequestContext) -> ShareSession:
    """Open or resume the share session, and apply the request's added and forgotten partitions."""
    group_id, member_id = request.group_id or "", request.member_id or ""
    if request.share_session_epoch == OPENS:
        session = sessions.open(group_id, member_id, context.connection_id)
        context.peer.on_lost = partial(sessions.connection_lost, context.connection_id)
    else:
        session = sessions.resume(group_id, member_id, request.share_session_epoch)
    for key in _named(request):
        sessions.want(session, key)
    for topic in request.forgotten_topics_data:
        for index in topic.partitions:
            session.wanted.pop(TopicIdPartition(topic.topic_id, index), None)
    if len(session.wanted) > (limit := context.services.settings.max_partitions_per_request):
        sessions.close(session)
        raise ClientFault(ErrorCode.INVALID_REQUEST, f"A share session has at most {limit} partitions.")
    return session


def _named(request: k78.ShareFetchRequest) -> list[TopicIdPartition]:
    return [
        TopicIdPartition(topic.topic_id, row.partition_index) for topic in request.topics for row in topic.partitions
    ]


def _wait_s(request: k78.ShareFetchRequest, context: RequestContext) -> float:
    return min(max(request.max_wait_ms, 0), context.services.settings.fetch_max_wait_ms) / 1000


async def _refuse(
    fault: ClientFault, request: k78.ShareFetchRequest, context: RequestContext
) -> k78.ShareFetchResponse:
    if fault.code == ErrorCode.SHARE_SESSION_LIMIT_REACHED:
        await asyncio.sleep(_wait_s(request, context))
    return k78.ShareFetchResponse(error_code=fault.code, error_message=fault.message or None)


async def _fetch(
    request: k78.ShareFetchRequest,
    fetch: ShareFetch,
    attachments: list[Attachment],
    pending: Pending,
    context: RequestContext,
) -> k78.ShareFetchResponse:
    wait_s = _wait_s(request, context)
    deadline = asyncio.get_running_loop().time() + (min(wait_s, _REFUSAL_WAIT_S) if fetch.refused else wait_s)
    if attachments and context.services.metadata.state.topic(SHARE_STATE_TOPIC) is None:
        await create_coordinators_topic(SHARE_STATE_TOPIC, context)
    acknowledged = await confirmed(pending)
    if attachments or fetch.refused:
        await fetch.run(attachments, request.min_bytes, deadline)
    response = k78.ShareFetchResponse(acquisition_lock_timeout_ms=fetch.acquisition.config.lock_duration_ms)
    topics: dict[UUID, list[k78.PartitionData]] = {}
    for key in dict.fromkeys([*_named(request), *fetch.found, *fetch.refused]):
        row = _row(key, fetch.found.get(key) or fetch.refused.get(key), context)
        row.acknowledge_error_code, row.acknowledge_error_message = acknowledged.get(key, (ErrorCode.NONE, None))
        if ErrorCode.NOT_LEADER_OR_FOLLOWER in (row.error_code, row.acknowledge_error_code):
            row.current_leader = current_leader(k78, key, response.node_endpoints, context)
        topics.setdefault(key.topic_id, []).append(row)
    response.responses = _records_last(topics)
    _count_bytes(topics, context)
    return response


def _count_bytes(topics: dict[UUID, list[k78.PartitionData]], context: RequestContext) -> None:
    for topic_id, rows in topics.items():
        if size := sum(sum(map(len, row.records)) for row in rows):
            topic = context.services.metadata.state.live_topic(topic_id)
            context.count_fetched("" if topic is None else topic.name, size)


def _records_last(topics: dict[UUID, list[k78.PartitionData]]) -> list[k78.ShareFetchableTopicResponse]:
    """Sort the response so that partitions with records come last.

    ORDER: if an error follows records, the Java consumer raises it in its next poll and drops the acknowledgements of
    those records.
    """
    for rows in topics.values():
        rows.sort(key=lambda row: bool(row.acquired_records))
    ordered = sorted(topics, key=lambda key: bool(topics[key][-1].acquired_records))
    return [k78.ShareFetchableTopicResponse(topic_id=key, partitions=topics[key]) for key in ordered]


def _row(key: TopicIdPartition, found: Acquired | ClientFault | None, context: RequestContext) -> k78.PartitionData:
    row = k78.PartitionData(partition_index=key.partition, records=[])
    if isinstance(found, ClientFault):
        code, message = _REPLACED_ERRORS.get(found.code, (found.code, None))
        row.error_code, row.error_message = code, found.message or message
    elif found is not None:
        segments = [segment for batch in found.batches for segment in batch.segments]
        row.records = [memoryview(b"".join(segments))] if context.peer.room() <= _COPIED_BYTES_MAX else segments
        row.acquired_records = [
            k78.AcquiredRecords(first_offset=first, last_offset=end - 1, delivery_count=deliveries)
            for first, end, deliveries in found.ranges
        ]
    return row
