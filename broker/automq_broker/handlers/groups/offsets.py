"""OffsetCommit 2-10 and OffsetDelete 0 (keys 8, 47): write and delete a group's committed offsets.

Checks:

- A partition that does not exist fails on its own with UNKNOWN_TOPIC_OR_PARTITION, or with UNKNOWN_TOPIC_ID from v10.
  The other partitions are committed.
- A partition whose metadata exceeds the limit fails on its own with OFFSET_METADATA_TOO_LARGE.
- The group state machine decides who may commit. A member of the consumer protocol must send its current epoch
  (STALE_MEMBER_EPOCH), except for partitions that it has owned since the epoch that it sends.
- OffsetCommit accepts an empty group id, as Kafka does for old data. OffsetDelete does not.

Topic ids are stored with the offsets, so an offset of a deleted topic is not returned for a new topic of the same name.
The offsets that a reset or a deletion replaces are audited and saved (`groups.former_offsets`).

Differences from Kafka: a member's offset is stored without its leader epoch if the partition has not reached that epoch
(`handlers.groups.committed_epochs`).
"""

import asyncio
from itertools import chain
from typing import TYPE_CHECKING

from automq_broker.groups import messages as values
from automq_broker.groups.messages import OffsetToCommit
from automq_broker.handlers.authorization import Operation, group_named, topic_named
from automq_broker.handlers.common.offset_audit import committer_of, log_moves
from automq_broker.handlers.groups.committed_epochs import with_known_epochs
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps, collected
from automq_broker.metadata.rows import TopicRow
from automq_broker.wire.apis.k08_offset_commit import (
    OffsetCommitRequest,
    OffsetCommitRequestPartition,
    OffsetCommitRequestTopic,
    OffsetCommitResponse,
    OffsetCommitResponsePartition,
    OffsetCommitResponseTopic,
)
from automq_broker.wire.apis.k47_offset_delete import (
    OffsetDeleteRequest,
    OffsetDeleteRequestTopic,
    OffsetDeleteResponse,
    OffsetDeleteResponsePartition,
    OffsetDeleteResponseTopic,
)
from automq_broker.wire.codes import ErrorCode

if TYPE_CHECKING:
    from automq_broker.handlers.context import RequestContext
    from automq_broker.wire.apis.k28_txn_offset_commit import (
        TxnOffsetCommitRequestPartition,
        TxnOffsetCommitRequestTopic,
    )

_TOPIC_IDS_FROM = 10
_MISSING_GROUP_FROM = 9
_TOPIC_COST = 8
_PARTITION_COST = 4


def offset_commit(
    request: OffsetCommitRequest, context: "RequestContext"
) -> Steps[OffsetCommitResponse | asyncio.Future[OffsetCommitResponse]]:
    """Commit offsets. The response waits until they are durable."""
    if not context.allows(Operation.READ, group_named(request.group_id)):
        return (yield from _refused(request))
    rows: list[OffsetCommitResponseTopic] = []
    accepted: list[tuple[OffsetToCommit, ...]] = []
    places: list[OffsetCommitResponsePartition] = []
    for topic in request.topics:
        if not topic.partitions:
            continue
        row = OffsetCommitResponseTopic(name=topic.name, topic_id=topic.topic_id)
        rows.append(row)
        if offsets := _validate_topic(topic, row, places, context):
            accepted.append(with_known_epochs(offsets, request.generation_id_or_member_epoch, context))
        yield _TOPIC_COST + _PARTITION_COST * len(topic.partitions)
    response = OffsetCommitResponse(topics=rows)
    if not accepted:
        return response

    def respond(answer: values.CommitAnswer) -> OffsetCommitResponse:
        for requested, place in zip(chain.from_iterable(accepted), places, strict=True):
            is_too_large = (requested.topic, requested.partition) in answer.too_large
            place.error_code = ErrorCode.OFFSET_METADATA_TOO_LARGE if is_too_large else answer.error
        if answer.moves:
            log_moves("group offsets reset", request.group_id, answer.moves, context)
        return response

    # ORDER: a topic that was deleted since its step has lost its offsets, and this commit must not restore them.
    existing = context.services.metadata.state.live_topic
    offsets = tuple(chain.from_iterable(each for each in accepted if existing(each[0].topic_id)))
    try:
        return context.services.groups.commit(_commit(request, offsets, context), respond)
    except ClientFault as fault:
        return respond(values.CommitAnswer(ErrorCode(fault.code)))


def _refused(request: OffsetCommitRequest) -> Steps[OffsetCommitResponse]:
    code = ErrorCode.GROUP_AUTHORIZATION_FAILED
    rows = []
    for topic in request.topics:
        places = [
            OffsetCommitResponsePartition(partition_index=each.partition_index, error_code=code)
            for each in topic.partitions
        ]
        rows.append(OffsetCommitResponseTopic(name=topic.name, topic_id=topic.topic_id, partitions=places))
        yield _PARTITION_COST * len(places)
    return OffsetCommitResponse(topics=rows)


def _validate_topic(
    topic: OffsetCommitRequestTopic,
    row: OffsetCommitResponseTopic,
    places: list[OffsetCommitResponsePartition],
    context: "RequestContext",
) -> tuple[OffsetToCommit, ...]:
    """Fill a topic's `row` and return its valid offsets. Their still undecided response rows are added to `places`."""
    accepted = []
    known, unknown = find_committed_topic(topic, context.api_version >= _TOPIC_IDS_FROM, context)
    for partition in topic.partitions:
        place = OffsetCommitResponsePartition(partition_index=partition.partition_index, error_code=unknown)
        row.partitions.append(place)
        if known is None or not 0 <= partition.partition_index < len(known.partitions):
            continue
        places.append(place)
        accepted.append(to_commit(known, partition))
    return tuple(accepted)


def find_committed_topic(
    topic: "OffsetCommitRequestTopic | TxnOffsetCommitRequestTopic", is_by_id: bool, context: "RequestContext"
) -> tuple[TopicRow | None, ErrorCode]:
    """Return the topic if it exists and the client may read it, and the error for partitions that cannot be committed."""
    state = context.services.metadata.state
    known = state.topic_by_id(topic.topic_id) if is_by_id else state.topic(topic.name)
    if is_by_id and known is None:
        return None, ErrorCode.UNKNOWN_TOPIC_ID
    if not context.allows(Operation.READ, topic_named(topic.name if known is None else known.name)):
        return None, ErrorCode.TOPIC_AUTHORIZATION_FAILED
    return known, ErrorCode.UNKNOWN_TOPIC_OR_PARTITION


def to_commit(
    topic: TopicRow, partition: "OffsetCommitRequestPartition | TxnOffsetCommitRequestPartition"
) -> OffsetToCommit:
    """Convert a request's partition to the coordinator's type."""
    return OffsetToCommit(
        topic.name,
        partition.partition_index,
        partition.committed_offset,
        partition.committed_leader_epoch,
        partition.committed_metadata or "",
        topic.topic_id,
    )


def _commit(
    request: OffsetCommitRequest, offsets: tuple[OffsetToCommit, ...], context: "RequestContext"
) -> values.CommitRequest:
    return values.CommitRequest(
        group_id=request.group_id,
        offsets=offsets,
        member_id=request.member_id,
        instance_id=request.group_instance_id,
        generation=request.generation_id_or_member_epoch,
        retention_ms=request.retention_time_ms,
        knows_missing_groups=context.api_version >= _MISSING_GROUP_FROM,
        by=committer_of(context) if request.generation_id_or_member_epoch < 0 else None,
    )


def offset_delete(
    request: OffsetDeleteRequest, context: "RequestContext"
) -> Steps[OffsetDeleteResponse | asyncio.Future[OffsetDeleteResponse]]:
    """Delete offsets, and respond when that is durable. After a group-level error the response has only the error code."""
    if not context.allows(Operation.DELETE, group_named(request.group_id)):
        return OffsetDeleteResponse(error_code=ErrorCode.GROUP_AUTHORIZATION_FAILED)
    if not request.group_id:
        return OffsetDeleteResponse(error_code=ErrorCode.INVALID_GROUP_ID)
    rows = yield from collected(_validate_deletion(topic, context) for topic in request.topics)
    valid = [(topic.name, row) for topic in rows for row in topic.partitions if not row.error_code]

    def respond(answer: values.OffsetDeleteAnswer) -> OffsetDeleteResponse:
        if answer.error is not ErrorCode.NONE:
            return OffsetDeleteResponse(error_code=answer.error)
        for name, row in valid:
            if name in answer.subscribed:
                row.error_code = ErrorCode.GROUP_SUBSCRIBED_TO_TOPIC
        if any(name not in answer.subscribed for name, _ in valid):
            log_moves("group offsets deleted", request.group_id, answer.moves, context)
        return OffsetDeleteResponse(topics=rows)

    partitions = tuple((name, row.partition_index) for name, row in valid)
    requested = values.OffsetDeleteRequest(request.group_id, partitions, committer_of(context))
    try:
        return context.services.groups.delete_offsets(requested, respond)
    except ClientFault as fault:
        return OffsetDeleteResponse(error_code=fault.code)


def _validate_deletion(topic: OffsetDeleteRequestTopic, context: "RequestContext") -> Steps[OffsetDeleteResponseTopic]:
    """Return a topic's response row, in which the partitions that may be deleted have no error."""
    yield _TOPIC_COST + len(topic.partitions)
    known, code = None, ErrorCode.TOPIC_AUTHORIZATION_FAILED
    if context.allows(Operation.READ, topic_named(topic.name)):
        known, code = context.services.metadata.state.topic(topic.name), ErrorCode.UNKNOWN_TOPIC_OR_PARTITION
    valid = range(0 if known is None else len(known.partitions))
    rows = [
        OffsetDeleteResponsePartition(
            partition_index=each.partition_index, error_code=ErrorCode.NONE if each.partition_index in valid else code
        )
        for each in topic.partitions
    ]
    return OffsetDeleteResponseTopic(name=topic.name, partitions=rows)
