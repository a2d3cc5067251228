"""ShareAcknowledge (key 79), versions 1-2, and the acknowledgements inside a ShareFetch request.

Checks: the share session epoch, READ on the group and on each topic, and that the member holds the lock of every
offset. A partition's acknowledgements are applied all together or not at all, and are confirmed once they are durable
at the share coordinator.

Differences from Kafka: after REQUEST_TIMED_OUT the acknowledgements stay applied. They become durable when the
coordinator is back, unless this broker stops first.
"""

import asyncio
from collections.abc import Awaitable, Iterable
from types import ModuleType
from typing import Any
from uuid import UUID

from automq_broker.engine.partition import Partition
from automq_broker.engine.shares.sessions import CLOSES, OPENS, ShareSession
from automq_broker.engine.shares.share_partition_leader import Stored
from automq_broker.handlers.authorization import Operation, permitted_topic
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.share.groups import check_ids, permitted_shares
from automq_broker.kernel.errors import ClientFault
from automq_broker.shares.acknowledgements import AcknowledgementBatch, parse
from automq_broker.shares.messages import TopicIdPartition
from automq_broker.wire.apis import k78_share_fetch as k78
from automq_broker.wire.apis import k79_share_acknowledge as k79
from automq_broker.wire.codes import ErrorCode

_STORE_S = 10.0
"""Seconds to wait for durability: longer than a share coordinator move, and shorter than clients' request timeout."""

Pending = dict[TopicIdPartition, Stored | ClientFault]


def handle(
    request: k79.ShareAcknowledgeRequest, context: RequestContext
) -> k79.ShareAcknowledgeResponse | Awaitable[k79.ShareAcknowledgeResponse]:
    """Apply the acknowledgements at once, so that requests take effect in arrival order. Only the response waits."""
    group_id, member_id, epoch = request.group_id or "", request.member_id or "", request.share_session_epoch
    try:
        sessions = permitted_shares(Operation.READ, group_id, context).sessions
        check_ids(group_id, member_id)
        if epoch == OPENS:
            raise ClientFault(ErrorCode.INVALID_SHARE_SESSION_EPOCH)
        session = sessions.resume(group_id, member_id, epoch)
    except ClientFault as fault:
        return k79.ShareAcknowledgeResponse(error_code=fault.code, error_message=fault.message or None)
    pending = acknowledge(request, session, ReadablePartitions(context))
    if epoch == CLOSES:
        sessions.close(session)
    return _respond(pending, sessions.around.config_of(group_id).lock_duration_ms, context)


async def _respond(pending: Pending, lock_ms: int, context: RequestContext) -> k79.ShareAcknowledgeResponse:
    response = k79.ShareAcknowledgeResponse(acquisition_lock_timeout_ms=lock_ms)
    topics: dict[UUID, list[k79.PartitionData]] = {}
    for key, (code, message) in (await confirmed(pending)).items():
        row = k79.PartitionData(partition_index=key.partition, error_code=code, error_message=message)
        if code == ErrorCode.NOT_LEADER_OR_FOLLOWER:
            row.current_leader = current_leader(k79, key, response.node_endpoints, context)
        topics.setdefault(key.topic_id, []).append(row)
    response.responses = [
        k79.ShareAcknowledgeTopicResponse(topic_id=key, partitions=rows) for key, rows in topics.items()
    ]
    return response


class ReadablePartitions:
    """Looks up and authorizes the partitions that one ShareFetch or ShareAcknowledge request reads.

    A granted permission is checked only once per topic.
    """

    def __init__(self, context: RequestContext) -> None:
        self._context = context
        self._names: dict[UUID, str] = {}

    def partition(self, key: TopicIdPartition) -> Partition:
        """Return the open partition. Raises ClientFault if it is unknown, unauthorized or led by another broker."""
        name = self._names.get(key.topic_id)
        if name is None:
            name = self._names[key.topic_id] = permitted_topic(Operation.READ, "", key.topic_id, self._context)
        return self._context.services.engine.partition(name, key.partition)


def acknowledge(
    request: k78.ShareFetchRequest | k79.ShareAcknowledgeRequest, session: ShareSession, readable: ReadablePartitions
) -> Pending:
    """Apply the request's acknowledgements, partition by partition."""
    acknowledgements: dict[TopicIdPartition, list[AcknowledgementBatch]] = {}
    for topic in request.topics:
        for row in topic.partitions:
            if row.acknowledgement_batches or isinstance(row, k79.AcknowledgePartition):
                key = TopicIdPartition(topic.topic_id, row.partition_index)
                acknowledgements.setdefault(key, []).extend(row.acknowledgement_batches)
    return {
        key: _acknowledge(key, each, request.is_renew_ack, session, readable) for key, each in acknowledgements.items()
    }


def _acknowledge(
    key: TopicIdPartition,
    batches: Iterable[AcknowledgementBatch],
    is_renewal: bool,
    session: ShareSession,
    readable: ReadablePartitions,
) -> Stored | ClientFault:
    try:
        readable.partition(key)
        acknowledgements = parse(batches, is_renewal=is_renewal)
        if key not in session.attached:
            raise ClientFault(ErrorCode.INVALID_RECORD_STATE, "This share session holds no locks in the partition.")
        return session.attached[key].leader.acknowledge(session.member_id, acknowledgements)
    except ClientFault as fault:
        return fault


async def confirmed(pending: Pending) -> dict[TopicIdPartition, tuple[int, str | None]]:
    """Wait until the acknowledgements are durable, and return each partition's error code and message."""
    if writes := [each for each in pending.values() if not isinstance(each, ClientFault)]:
        await asyncio.wait(writes, timeout=_STORE_S)
    return {key: _outcome(each) for key, each in pending.items()}


def _outcome(stored: Stored | ClientFault) -> tuple[int, str | None]:
    if isinstance(stored, ClientFault):
        return stored.code, stored.message or None
    if stored.done():
        return stored.result(), None
    return ErrorCode.REQUEST_TIMED_OUT, "The share coordinator has not stored the acknowledgements yet."


def current_leader(api: ModuleType, key: TopicIdPartition, endpoints: list[Any], context: RequestContext) -> Any:
    """Return a partition's current leader as a struct of the module `api`, and add the leader to the response's
    `endpoints`.
    """
    leader = context.leader("", key.topic_id, key.partition)
    if leader is None:
        return api.LeaderIdAndEpoch(leader_id=-1, leader_epoch=-1)
    if all(known.node_id != leader.node_id for known in endpoints):
        endpoints.append(api.NodeEndpoint(node_id=leader.node_id, host=leader.host, port=leader.port, rack=leader.rack))
    return api.LeaderIdAndEpoch(leader_id=leader.node_id, leader_epoch=leader.leader_epoch)
