"""ConsumerGroupHeartbeat 0-1 and ConsumerGroupDescribe 0-1 (keys 68, 69): the consumer group protocol of KIP-848.

Checks:

- Both APIs return UNSUPPORTED_VERSION until the cluster has finalized `group.version`, and while
  `group.coordinator.rebalance.protocols` does not list `consumer`.
- An inconsistent request gets INVALID_REQUEST.
- The client needs permission on the group, and DESCRIBE on every topic that is named. Topics that match a pattern but
  that the client may not describe are omitted.

Unlike in Kafka, a member without a rack gets the zone of its client id or address as its rack.

The group state machine checks everything else. A response waits until the state that it reports is durable.
"""

import asyncio
from collections.abc import Awaitable, Iterable

from automq_broker.groups.consumer.messages import (
    ConsumerGroupView,
    ConsumerHeartbeat,
    ConsumerMemberView,
)
from automq_broker.groups.modern.base_types import JOINS, LEAVES_TEMPORARILY, AssignmentAnswer
from automq_broker.groups.modern.partitions import Partitions
from automq_broker.handlers.authorization import Operation, authorized_operations, group_named, topic_named
from automq_broker.handlers.context import RequestContext, has_group_type
from automq_broker.handlers.groups.group_rows import GROUP_COST, respond_per_group
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps, collected
from automq_broker.metadata.features import GROUP_VERSION
from automq_broker.wire.apis import k68_consumer_group_heartbeat as k68
from automq_broker.wire.apis import k69_consumer_group_describe as k69
from automq_broker.wire.codes import ErrorCode

_TOPIC_COST = 4
_MEMBER_COST = 10
_CLIENT_MEMBER_IDS_FROM = 1
_CLASSIC, _CONSUMER = 0, 1
"""The member types that ConsumerGroupDescribe reports."""


# --- heartbeats -----------------------------------------------------------------------------------------------------


def heartbeat(
    request: k68.ConsumerGroupHeartbeatRequest, context: RequestContext
) -> Steps[k68.ConsumerGroupHeartbeatResponse | asyncio.Future[k68.ConsumerGroupHeartbeatResponse]]:
    """Join the group, continue the membership, or leave."""
    groups = context.services.groups
    try:
        yield from _check_rights(request, context)
        _check(request, context.api_version)
        groups.note_heartbeat(request.group_id, request.member_id, context.principal)
        return groups.beat(_heartbeat(request, context, request.member_id or groups.make_id()), _heartbeat_response)
    except ClientFault as fault:
        return k68.ConsumerGroupHeartbeatResponse(error_code=fault.code, error_message=fault.message or None)


def _check_rights(request: k68.ConsumerGroupHeartbeatRequest, context: RequestContext) -> Steps[None]:
    if not has_group_type(context, GROUP_VERSION):
        raise ClientFault(ErrorCode.UNSUPPORTED_VERSION)
    if not context.allows(Operation.READ, group_named(request.group_id)):
        raise ClientFault(ErrorCode.GROUP_AUTHORIZATION_FAILED)
    if not (yield from _may_describe_all(request.subscribed_topic_names or (), context)):
        raise ClientFault(ErrorCode.TOPIC_AUTHORIZATION_FAILED)


def _may_describe_all(topics: Iterable[str], context: RequestContext) -> Steps[bool]:
    for name in topics:
        if not context.allows(Operation.DESCRIBE, topic_named(name)):
            return False
        yield _TOPIC_COST
    return True


def _check(request: k68.ConsumerGroupHeartbeatRequest, version: int) -> None:
    """Raise ClientFault INVALID_REQUEST for a request that violates the protocol."""
    epoch = request.member_epoch
    faults = {
        "GroupId can't be empty.": not request.group_id.strip(),
        "InstanceId can't be empty.": request.instance_id is not None and not request.instance_id.strip(),
        "RackId can't be empty.": request.rack_id is not None and not request.rack_id.strip(),
        "MemberId can't be empty.": not request.member_id.strip()
        and (epoch != JOINS or version >= _CLIENT_MEMBER_IDS_FROM),
        "RebalanceTimeoutMs must be provided in first request.": epoch == JOINS and request.rebalance_timeout_ms == -1,
        "TopicPartitions must be empty when (re-)joining.": epoch == JOINS and request.topic_partitions != [],
        "Either SubscribedTopicNames or SubscribedTopicRegex must be non-null when (re-)joining.": epoch == JOINS
        and request.subscribed_topic_names is None
        and request.subscribed_topic_regex is None,
        "InstanceId can't be null.": epoch == LEAVES_TEMPORARILY and request.instance_id is None,
        f"MemberEpoch is {epoch}, but must be greater than or equal to -2.": epoch < LEAVES_TEMPORARILY,
    }
    for text, is_wrong in faults.items():
        if is_wrong:
            raise ClientFault(ErrorCode.INVALID_REQUEST, text)


def _heartbeat(
    request: k68.ConsumerGroupHeartbeatRequest, context: RequestContext, member_id: str
) -> ConsumerHeartbeat:
    names, rows = request.subscribed_topic_names, request.topic_partitions
    return ConsumerHeartbeat(
        group_id=request.group_id,
        member_id=member_id,
        epoch=request.member_epoch,
        client_id=context.client_id,
        client_host=f"/{context.client_host}",  # Java's address format, which tools expect
        instance_id=request.instance_id,
        rack_id=request.rack_id,
        zone=context.zone(),
        rebalance_timeout_ms=request.rebalance_timeout_ms,
        topics=None if names is None else frozenset(names),
        pattern=request.subscribed_topic_regex,
        assignor=request.server_assignor,
        owned=None if rows is None else {each.topic_id: frozenset(each.partitions) for each in rows},
        may_see=lambda name: context.would_allow(Operation.DESCRIBE, topic_named(name)),
    )


def _heartbeat_response(answer: AssignmentAnswer) -> k68.ConsumerGroupHeartbeatResponse:
    rows = None if answer.assignment is None else answer.assignment.items()
    return k68.ConsumerGroupHeartbeatResponse(
        error_code=answer.error,
        error_message=answer.message,
        member_id=answer.member_id,
        member_epoch=answer.epoch,
        heartbeat_interval_ms=answer.interval_ms,
        assignment=None
        if rows is None
        else k68.Assignment(
            topic_partitions=[
                k68.ConsumerGroupHeartbeatResponseTopicPartitions(topic_id=topic_id, partitions=sorted(partitions))
                for topic_id, partitions in rows
            ]
        ),
    )


# --- describe -------------------------------------------------------------------------------------------------------


def describe(
    request: k69.ConsumerGroupDescribeRequest, context: RequestContext
) -> Steps[k69.ConsumerGroupDescribeResponse | Awaitable[k69.ConsumerGroupDescribeResponse]]:
    """Return each group's epochs and members, with current and target assignments, in request order."""

    def row(group_id: str, view: ConsumerGroupView) -> Steps[k69.DescribedGroup]:
        group = yield from _group(group_id, view, context)
        if request.include_authorized_operations and group.error_code == ErrorCode.NONE:
            group.authorized_operations = authorized_operations(group_named(group_id), context)
        return group

    return respond_per_group(
        request.group_ids,
        lambda group_id: _submit(group_id, context),
        row,
        lambda rows: k69.ConsumerGroupDescribeResponse(groups=rows),
    )


def _submit(group_id: str, context: RequestContext) -> Steps[ConsumerGroupView | asyncio.Future[ConsumerGroupView]]:
    yield GROUP_COST
    if not has_group_type(context, GROUP_VERSION):
        return ConsumerGroupView(error=ErrorCode.UNSUPPORTED_VERSION)
    if not context.allows(Operation.DESCRIBE, group_named(group_id)):
        return ConsumerGroupView(error=ErrorCode.GROUP_AUTHORIZATION_FAILED)
    if not group_id:
        return ConsumerGroupView(error=ErrorCode.INVALID_GROUP_ID)
    try:
        return context.services.groups.describe_consumers(group_id, lambda view: view)
    except ClientFault as fault:
        return ConsumerGroupView(error=ErrorCode(fault.code), message=fault.message or None)


def _group(group_id: str, view: ConsumerGroupView, context: RequestContext) -> Steps[k69.DescribedGroup]:
    if view.error is not ErrorCode.NONE:
        return k69.DescribedGroup(group_id=group_id, error_code=view.error, error_message=view.message)
    members = yield from collected(_member(member, context) for member in view.members)
    seen: set[str] = set()
    for member in members:
        rows = member.assignment.topic_partitions + member.target_assignment.topic_partitions
        seen.update(member.subscribed_topic_names, [row.topic_name for row in rows])
        yield (len(member.subscribed_topic_names) + len(rows)) // 10
    if not (yield from _may_describe_all(seen, context)):
        text = "The group has described topic(s) that the client is not authorized to describe."
        return k69.DescribedGroup(
            group_id=group_id, error_code=ErrorCode.TOPIC_AUTHORIZATION_FAILED, error_message=text
        )
    return k69.DescribedGroup(
        group_id=group_id,
        group_state=view.state,
        group_epoch=view.epoch,
        assignment_epoch=view.target_epoch,
        assignor_name=view.assignor,
        members=members,
    )


def _member(member: ConsumerMemberView, context: RequestContext) -> Steps[k69.Member]:
    yield _MEMBER_COST
    return k69.Member(
        member_id=member.member_id,
        instance_id=member.instance_id,
        rack_id=member.rack_id,
        member_epoch=member.epoch,
        client_id=member.client_id,
        client_host=member.client_host,
        subscribed_topic_names=list(member.topics),
        subscribed_topic_regex=member.pattern,
        assignment=(yield from _assignment(member.assigned, context)),
        target_assignment=(yield from _assignment(member.target, context)),
        member_type=_CLASSIC if member.is_classic else _CONSUMER,
    )


def _assignment(partitions: Partitions, context: RequestContext) -> Steps[k69.Assignment]:
    rows = []
    for topic_id, indexes in partitions.items():
        yield _TOPIC_COST
        topic = context.services.metadata.state.live_topic(topic_id)
        if topic is not None:
            rows.append(k69.TopicPartitions(topic_id=topic_id, topic_name=topic.name, partitions=sorted(indexes)))
    return k69.Assignment(topic_partitions=rows)
