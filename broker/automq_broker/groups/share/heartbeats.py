"""Handles ShareGroupHeartbeat, with which members join, receive their assignment and leave."""

from functools import partial

from automq_broker.groups.config import ShareGroupConfig
from automq_broker.groups.context import AnyGroup, EventContext
from automq_broker.groups.modern.base_types import JOINS, LEAVES, AssignmentAnswer, GroupEpoch, TargetEpoch
from automq_broker.groups.modern.batch import EventBatch, request_event, submit
from automq_broker.groups.modern.lookup import check_remembered, existing, existing_or_new
from automq_broker.groups.modern.members import removal
from automq_broker.groups.share import assignor
from automq_broker.groups.share.messages import ShareHeartbeat
from automq_broker.groups.share.record_values import (
    Assignment,
    AssignmentRecord,
    EpochRecord,
    Member,
    MemberRecord,
    MemberTargetRecord,
    TargetRecord,
)
from automq_broker.groups.share.state import ShareGroup
from automq_broker.groups.timer_context import TimerKind
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.state_machine import Token
from automq_broker.kernel.steps import Steps, finish
from automq_broker.wire.codes import ErrorCode


def on_heartbeat(context: EventContext, group: AnyGroup | None, beat: ShareHeartbeat, token: Token) -> None:
    """Handle a heartbeat, and respond once its changes are durable. A joining member creates the group."""
    try:
        check_remembered(ShareGroup, group, beat.member_id, beat.epoch)
        if beat.epoch == JOINS:
            group = existing_or_new(context, ShareGroup, group, beat.group_id)
        submit(
            context, existing(ShareGroup, group, beat.group_id), request_event(token, partial(_decide, beat), _refusal)
        )
    except ClientFault as fault:
        context.reply(token, _refusal(fault))


def on_deadline(context: EventContext, group: ShareGroup, kind: TimerKind, member_id: str) -> None:
    """Remove a member whose session expired."""
    submit(context, group, removal(group, kind, member_id, lambda: group.members.get(member_id), _remove))


def _refusal(fault: ClientFault) -> AssignmentAnswer:
    return AssignmentAnswer(error=ErrorCode(fault.code), message=fault.message or None)


def _decide(beat: ShareHeartbeat, batch: EventBatch[ShareGroup]) -> Steps[AssignmentAnswer]:
    group, context, member_id = batch.group, batch.context, beat.member_id
    config = context.configured(group, context.config.share)
    _identify(group, beat, config)
    if beat.epoch == LEAVES:
        _remove(batch, member_id)
        return AssignmentAnswer(member_id=member_id, epoch=LEAVES)
    before = group.assignment(member_id)
    _update_epoch(batch, is_changed=_subscribe(batch, beat))
    yield from _compute_targets(batch, config)
    now = _take_target(batch, member_id) if before.epoch != group.epoch or beat.topics is not None else before
    batch.context.arm(group, TimerKind.SESSION, config.session_timeout_ms, member_id)
    # A lost response may have held the only copy of an assignment.
    may_not_know = beat.topics is not None or beat.epoch != before.epoch or now.partitions != before.partitions
    interval_ms = config.heartbeat_interval_ms
    if now.epoch != group.epoch:
        interval_ms = batch.context.config.interval_while_waiting_ms(interval_ms)
    return AssignmentAnswer(
        member_id=member_id,
        epoch=now.epoch,
        interval_ms=interval_ms,
        assignment=now.partitions if may_not_know else None,
    )


def _identify(group: ShareGroup, beat: ShareHeartbeat, config: ShareGroupConfig) -> None:
    """Raise ClientFault for a member that is unknown, fenced or over the size limit."""
    if beat.member_id not in group.members:
        if beat.epoch != JOINS:
            text = f"Member {beat.member_id} is not a member of group {group.group_id}."
            raise ClientFault(ErrorCode.UNKNOWN_MEMBER_ID, text)
        if group.size >= config.max_size:
            text = f"The share group has reached its maximum capacity of {config.max_size} members."
            raise ClientFault(ErrorCode.GROUP_MAX_SIZE_REACHED, text)
    known = group.assignment(beat.member_id)
    if beat.epoch not in (JOINS, LEAVES, known.epoch, known.previous_epoch):
        text = f"The member's epoch is {known.epoch}, not {beat.epoch}. It must abandon its partitions and rejoin."
        raise ClientFault(ErrorCode.FENCED_MEMBER_EPOCH, text)


def _subscribe(batch: EventBatch[ShareGroup], beat: ShareHeartbeat) -> bool:
    """Store the member's metadata; return whether its subscription or rack changed."""
    former = batch.group.members.get(beat.member_id)
    was = former or Member()
    topics = was.topics if beat.topics is None else beat.topics
    member = Member(beat.client_id, beat.client_host, beat.rack_id or was.rack_id or beat.zone, topics)
    if member != former:
        batch.write(MemberRecord(beat.group_id, beat.member_id, member))
    return topics != was.topics or member.rack_id != was.rack_id


def _update_epoch(batch: EventBatch[ShareGroup], *, is_changed: bool) -> None:
    """Bump the group epoch if subscriptions or the metadata of subscribed topics changed."""
    group, topics = batch.group, batch.context.topics
    if is_changed or group.seen_topics != topics.version:
        group.seen_topics = topics.version
        with_racks = any(each.rack_id for each in group.members.values())
        seen = finish(group.fingerprint.of(group.all_topics(), topics, with_racks=with_racks))
        if is_changed or group.epoch_info is None or seen != group.epoch_info.metadata_hash:
            batch.write(EpochRecord(group.group_id, GroupEpoch(group.epoch + 1, seen)))


def _compute_targets(batch: EventBatch[ShareGroup], config: ShareGroupConfig) -> Steps[None]:
    """Compute the target assignment for the current epoch, unless the last one is too recent: more members may be joining."""
    group, context = batch.group, batch.context
    is_young = group.target and group.target.wait_ms(context.now.wall_ms, config.assignment_interval_ms)
    if group.epoch == group.target_epoch or is_young:
        return
    known = {name: topic for name in group.all_topics() if (topic := context.topics.find(name)) is not None}
    members = {member_id: member.rack_id for member_id, member in group.members.items() if member.rack_id}
    leaders = {topic.topic_id: context.topics.racks(name) for name, topic in known.items()} if members else {}
    racks = assignor.Racks(members, leaders)
    subscriptions = {}
    for member_id, member in group.members.items():
        subscriptions[member_id] = [known[name] for name in sorted(member.topics) if name in known]
        yield len(member.topics)
    targets = yield from assignor.assign(subscriptions, group.targets, racks)
    for member_id, partitions in targets.items():
        if partitions != group.targets.get(member_id):
            batch.write(MemberTargetRecord(group.group_id, member_id, partitions))
    batch.write(TargetRecord(group.group_id, TargetEpoch(group.epoch, context.now.wall_ms)))


def _take_target(batch: EventBatch[ShareGroup], member_id: str) -> Assignment:
    """Give a member its target assignment, without topics that were deleted or that it has unsubscribed from."""
    group, name_of = batch.group, batch.context.topics.name_of
    before, topics = group.assignment(member_id), group.members[member_id].topics
    partitions = {key: indexes for key, indexes in group.targets.get(member_id, {}).items() if name_of(key) in topics}
    previous_epoch = before.previous_epoch if before.epoch == group.target_epoch else before.epoch
    now = Assignment(group.target_epoch, previous_epoch, partitions)
    if now != before:
        batch.write(AssignmentRecord(group.group_id, member_id, now))
    return now


def _remove(batch: EventBatch[ShareGroup], member_id: str) -> None:
    group_id = batch.group.group_id
    batch.write(AssignmentRecord(group_id, member_id, None))
    batch.write(MemberTargetRecord(group_id, member_id, None))
    batch.write(MemberRecord(group_id, member_id, None))
    batch.context.disarm_member(batch.group, member_id)
    _update_epoch(batch, is_changed=True)
    if not batch.group.members:
        batch.write(TargetRecord(group_id, TargetEpoch(batch.group.epoch)))
