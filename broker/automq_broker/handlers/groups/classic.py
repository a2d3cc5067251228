"""JoinGroup 0-9, Heartbeat 0-4, LeaveGroup 0-5 and SyncGroup 0-5 (keys 11-14): classic group membership.

Checks: empty group ids (INVALID_GROUP_ID), session timeouts, the protocol type and name from SyncGroup v5, and
everything that the group state machine checks. A heartbeat succeeds while the group is loading, so that a coordinator
that has moved keeps its members. Old versions behave as in Kafka: in JoinGroup v0 the rebalance timeout is the session
timeout, and LeaveGroup v0-2 has one member, whose error is returned at the top level.

Ignored: the client's reason for joining or leaving is passed on but has no effect.

A response that has to wait is a plain future, without a task.
"""

import asyncio
from typing import TYPE_CHECKING

from automq_broker.groups import messages as values
from automq_broker.handlers.authorization import Operation, group_named, topic_named
from automq_broker.kernel.errors import ClientFault
from automq_broker.wire.apis.k11_join_group import JoinGroupRequest, JoinGroupResponse, JoinGroupResponseMember
from automq_broker.wire.apis.k12_heartbeat import HeartbeatRequest, HeartbeatResponse
from automq_broker.wire.apis.k13_leave_group import LeaveGroupRequest, LeaveGroupResponse, MemberResponse
from automq_broker.wire.apis.k14_sync_group import SyncGroupRequest, SyncGroupResponse
from automq_broker.wire.codes import ErrorCode

if TYPE_CHECKING:
    from automq_broker.handlers.context import RequestContext

_MEMBER_ID_FIRST_FROM = 4
_NULL_PROTOCOL_FROM = 7
_SKIP_ASSIGNMENT_FROM = 9
_SYNC_PROTOCOL_FROM = 5
_LEAVE_MANY_FROM = 3


def join_group(
    request: JoinGroupRequest, context: "RequestContext"
) -> "JoinGroupResponse | asyncio.Future[JoinGroupResponse]":
    """Join the group. The response waits until all members have joined or the rebalance timeout has passed."""
    groups, version = context.services.groups, context.api_version
    no_name = None if version >= _NULL_PROTOCOL_FROM else ""
    if code := _refused(request.group_id, context):
        return JoinGroupResponse(error_code=code, member_id=request.member_id, protocol_name=no_name)

    def respond(answer: values.JoinAnswer) -> JoinGroupResponse:
        return JoinGroupResponse(
            error_code=answer.error,
            generation_id=answer.generation,
            protocol_type=answer.protocol_type,
            protocol_name=no_name if answer.protocol_name is None else answer.protocol_name,
            leader=answer.leader,
            skip_assignment=answer.skip_assignment,
            member_id=answer.member_id,
            members=[
                JoinGroupResponseMember(member_id=m.member_id, group_instance_id=m.instance_id, metadata=m.metadata)
                for m in answer.members
            ],
        )

    try:
        return groups.join(_join(request, context, groups.make_id()), respond)
    except ClientFault as fault:
        return JoinGroupResponse(error_code=fault.code, protocol_name=no_name)


def _refused(group_id: str, context: "RequestContext") -> ErrorCode:
    """Return the error that rejects a request before it reaches the coordinator, or NONE."""
    if not context.allows(Operation.READ, group_named(group_id)):
        return ErrorCode.GROUP_AUTHORIZATION_FAILED
    return ErrorCode.NONE if group_id else ErrorCode.INVALID_GROUP_ID


def _join(request: JoinGroupRequest, context: "RequestContext", fresh_id: str) -> values.JoinRequest:
    version = context.api_version
    return values.JoinRequest(
        group_id=request.group_id,
        member_id=request.member_id,
        instance_id=request.group_instance_id,
        client_id=context.client_id,
        client_host=f"/{context.client_host}",  # Java's address format, which tools expect
        session_timeout_ms=request.session_timeout_ms,
        rebalance_timeout_ms=request.rebalance_timeout_ms if version > 0 else request.session_timeout_ms,
        protocol_type=request.protocol_type,
        protocols=tuple(values.Protocol(p.name, bytes(p.metadata)) for p in request.protocols),
        fresh_id=fresh_id,
        requires_known_member_id=version >= _MEMBER_ID_FIRST_FROM,
        can_skip_assignment=version >= _SKIP_ASSIGNMENT_FROM,
        reason=request.reason or "",
        may_see=lambda name: context.would_allow(Operation.DESCRIBE, topic_named(name)),
    )


def sync_group(
    request: SyncGroupRequest, context: "RequestContext"
) -> "SyncGroupResponse | asyncio.Future[SyncGroupResponse]":
    """Return the member's assignment. The response waits until the leader's assignment is durable."""
    if code := _refused(request.group_id, context):
        return SyncGroupResponse(error_code=code)
    is_nameless = request.protocol_type is None or request.protocol_name is None
    if context.api_version >= _SYNC_PROTOCOL_FROM and is_nameless:
        return SyncGroupResponse(error_code=ErrorCode.INCONSISTENT_GROUP_PROTOCOL)
    requested = values.SyncRequest(
        group_id=request.group_id,
        member_id=request.member_id,
        generation=request.generation_id,
        instance_id=request.group_instance_id,
        protocol_type=request.protocol_type,
        protocol_name=request.protocol_name,
        assignments=tuple((row.member_id, bytes(row.assignment)) for row in request.assignments),
    )
    try:
        return context.services.groups.sync(requested, _synced)
    except ClientFault as fault:
        return SyncGroupResponse(error_code=fault.code)


def _synced(answer: values.SyncAnswer) -> SyncGroupResponse:
    return SyncGroupResponse(
        error_code=answer.error,
        protocol_type=answer.protocol_type,
        protocol_name=answer.protocol_name,
        assignment=answer.assignment,
    )


def heartbeat(
    request: HeartbeatRequest, context: "RequestContext"
) -> "HeartbeatResponse | asyncio.Future[HeartbeatResponse]":
    """Keep a member's session alive, and report a rebalance in progress so that the member rejoins."""
    if code := _refused(request.group_id, context):
        return HeartbeatResponse(error_code=code)
    requested = values.HeartbeatRequest(
        group_id=request.group_id,
        member_id=request.member_id,
        generation=request.generation_id,
        instance_id=request.group_instance_id,
    )
    try:
        context.services.groups.note_heartbeat(request.group_id, request.member_id, context.principal)
        return context.services.groups.heartbeat(requested, lambda answer: HeartbeatResponse(error_code=answer.error))
    except ClientFault as fault:
        is_loading = fault.code == ErrorCode.COORDINATOR_LOAD_IN_PROGRESS
        return HeartbeatResponse(error_code=ErrorCode.NONE if is_loading else fault.code)


def leave_group(
    request: LeaveGroupRequest, context: "RequestContext"
) -> "LeaveGroupResponse | asyncio.Future[LeaveGroupResponse]":
    """Remove members at once, and start a rebalance of the remaining members."""
    if code := _refused(request.group_id, context):
        return LeaveGroupResponse(error_code=code)
    is_batch = context.api_version >= _LEAVE_MANY_FROM
    if is_batch:
        leaving = tuple(values.LeavingMember(m.member_id, m.group_instance_id, m.reason or "") for m in request.members)
    else:
        leaving = (values.LeavingMember(request.member_id),)

    def respond(answer: values.LeaveAnswer) -> LeaveGroupResponse:
        if not is_batch:
            return LeaveGroupResponse(error_code=answer.error or answer.member_errors[0])
        rows = [
            MemberResponse(member_id=member.member_id, group_instance_id=member.instance_id, error_code=error)
            for member, error in zip(leaving, answer.member_errors, strict=False)
        ]
        return LeaveGroupResponse(error_code=answer.error, members=rows)

    try:
        return context.services.groups.leave(values.LeaveRequest(request.group_id, leaving), respond)
    except ClientFault as fault:
        return LeaveGroupResponse(error_code=fault.code)
