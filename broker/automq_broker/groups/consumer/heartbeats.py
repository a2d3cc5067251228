"""Handles ConsumerGroupHeartbeat, with which members join, reconcile their assignment and leave."""

from dataclasses import replace
from functools import partial
from uuid import UUID

from automq_broker.groups.consumer import assignment_steps as advancing
from automq_broker.groups.consumer import patterns
from automq_broker.groups.consumer.messages import ConsumerHeartbeat
from automq_broker.groups.consumer.migration import downgrade_if_classic
from automq_broker.groups.consumer.record_values import (
    CurrentAssignmentRecord,
    MemberTargetRecord,
    Subscriber,
    SubscriberRecord,
)
from automq_broker.groups.consumer.state import ConsumerBatch, ConsumerGroup, config_of
from automq_broker.groups.context import EventContext
from automq_broker.groups.modern import members
from automq_broker.groups.modern.base_types import (
    JOINS,
    LEAVES_TEMPORARILY,
    AssignmentAnswer,
    CurrentAssignment,
    MemberState,
)
from automq_broker.groups.modern.batch import request_event, submit
from automq_broker.groups.modern.partitions import Partitions, plain
from automq_broker.groups.timer_context import TimerKind
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.state_machine import Token
from automq_broker.kernel.steps import Steps
from automq_broker.wire.codes import ErrorCode


def on_beat(context: EventContext, group: ConsumerGroup, beat: ConsumerHeartbeat, token: Token) -> None:
    """Handle a heartbeat, and respond once its changes are durable."""
    submit(context, group, request_event(token, partial(_decide, beat), refusal))


def refusal(fault: ClientFault) -> AssignmentAnswer:
    """Return the heartbeat response for an error."""
    return AssignmentAnswer(error=ErrorCode(fault.code), message=fault.message or None)


def check(beat: ConsumerHeartbeat, assignors: tuple[str, ...]) -> None:
    """Validate the fields that do not depend on the group. Raises ClientFault."""
    if beat.assignor is not None and beat.assignor not in assignors:
        supported = ", ".join(assignors)
        text = f"ServerAssignor {beat.assignor} is not supported. Supported assignors: {supported}."
        raise ClientFault(ErrorCode.UNSUPPORTED_ASSIGNOR, text)
    if beat.pattern:
        patterns.check(beat.pattern)


def _decide(beat: ConsumerHeartbeat, batch: ConsumerBatch) -> Steps[AssignmentAnswer]:
    if beat.epoch < JOINS:
        return _leave(batch, beat)
    group, member_id = batch.group, beat.member_id
    _identify(batch, beat)
    before = group.holding(member_id)
    # As in Kafka, a new member gets the topics of an unresolved pattern only with its second heartbeat.
    is_match_deferred = member_id not in group.subscribers and bool(beat.pattern) and beat.pattern not in group.matches
    is_subscription_new = _subscribe(batch, beat)
    is_changed = not is_match_deferred and (yield from advancing.match_patterns(batch, beat.may_see))
    yield from advancing.update_epoch(batch, is_changed=is_subscription_new or is_changed)
    yield from advancing.assign(batch)
    holding = yield from advancing.reconcile(batch, member_id, beat.owned, is_subscription_new=is_subscription_new)
    if is_match_deferred and (yield from advancing.match_patterns(batch, beat.may_see)):
        yield from advancing.update_epoch(batch, is_changed=True)
    config = config_of(batch)
    batch.context.arm(group, TimerKind.SESSION, config.session_timeout_ms, member_id)
    return AssignmentAnswer(
        member_id=member_id,
        epoch=holding.epoch,
        interval_ms=members.interval_ms(batch, member_id, config.heartbeat_interval_ms),
        assignment=_changed_assignment(beat, before, holding),
    )


def _changed_assignment(
    beat: ConsumerHeartbeat, before: CurrentAssignment[UUID], holding: CurrentAssignment[UUID]
) -> Partitions | None:
    """Return the assignment if the member may not know it, for example after a lost response."""
    if not beat.is_whole and (holding is before or holding.assigned == before.assigned):
        return None
    return plain(holding.assigned)


# --- identity ---


def _identify(batch: ConsumerBatch, beat: ConsumerHeartbeat) -> None:
    """Admit the member, or raise ClientFault."""
    group, member_id = batch.group, beat.member_id
    if beat.epoch != JOINS:
        members.check_known(group, member_id, beat.instance_id)
        members.check_epoch(group, member_id, beat.epoch, beat.owned)
    elif (former_id := members.check_join(group, member_id, beat.instance_id, config_of(batch).max_size)) is not None:
        hand_over(batch, former_id, member_id)


def hand_over(batch: ConsumerBatch, former_id: str, member_id: str) -> None:
    """Transfer a static member's state to its new member id, whose client owns no partitions yet."""
    group, group_id = batch.group, batch.group.group_id
    subscriber, target, holding = group.subscribers[former_id], group.targets.get(former_id), group.holding(former_id)
    advancing.forget(batch, former_id)
    batch.write(SubscriberRecord(group_id, member_id, subscriber))
    if target is not None:
        batch.write(MemberTargetRecord(group_id, member_id, target))
    batch.write(
        CurrentAssignmentRecord(group_id, member_id, CurrentAssignment(0, 0, MemberState.STABLE, holding.assigned))
    )


# --- subscription ---


def _subscribe(batch: ConsumerBatch, beat: ConsumerHeartbeat) -> bool:
    """Store the member's metadata; return whether its subscription, its rack or the group's assignor changed."""
    former = batch.group.subscribers.get(beat.member_id)
    subscriber = _updated_subscriber(beat, former)
    if subscriber == former:
        return False
    choices = config_of(batch).assignors
    is_new_vote = former is not None and subscriber.assignor != former.assignor
    assignor = batch.group.assignor(choices) if is_new_vote else None  # COST: this reads every member
    batch.write(SubscriberRecord(batch.group.group_id, beat.member_id, subscriber))
    advancing.forget_unused_patterns(batch)
    if former is None:
        return bool(subscriber.topics) or subscriber.pattern in batch.group.matches
    if is_new_vote and batch.group.assignor(choices) != assignor:
        return True
    wanted = (former.topics, former.pattern, former.rack_id)
    return (subscriber.topics, subscriber.pattern, subscriber.rack_id) != wanted


def _updated_subscriber(beat: ConsumerHeartbeat, former: Subscriber | None) -> Subscriber:
    was = Subscriber(client_id="", client_host="") if former is None else former
    if beat.epoch == JOINS:  # null means "none" here, not "unchanged": a static member may be back with other settings
        was = replace(was, topics=frozenset(), pattern="", assignor=None, rack_id=beat.zone or was.rack_id)
    return Subscriber(
        client_id=beat.client_id,
        client_host=beat.client_host,
        topics=was.topics if beat.topics is None else beat.topics,
        pattern=was.pattern if beat.pattern is None else beat.pattern,
        instance_id=was.instance_id if beat.instance_id is None else beat.instance_id,
        rack_id=beat.rack_id or was.rack_id or beat.zone,
        rebalance_timeout_ms=was.rebalance_timeout_ms if beat.rebalance_timeout_ms < 0 else beat.rebalance_timeout_ms,
        assignor=was.assignor if beat.assignor is None else beat.assignor,
    )


# --- leaving ---


def _leave(batch: ConsumerBatch, beat: ConsumerHeartbeat) -> AssignmentAnswer:
    group = batch.group
    members.check_known(group, beat.member_id, beat.instance_id)
    if beat.epoch == LEAVES_TEMPORARILY:
        away = members.while_away(group, beat.member_id)
        batch.write(CurrentAssignmentRecord(group.group_id, beat.member_id, away))
        batch.context.disarm(group, TimerKind.REVOCATION, beat.member_id)
    else:
        _remove(batch, beat.member_id)
    return AssignmentAnswer(member_id=beat.member_id, epoch=beat.epoch)


def on_deadline(context: EventContext, group: ConsumerGroup, kind: TimerKind, member_id: str) -> None:
    """See `members.fence`."""
    members.fence(context, group, kind, member_id, _remove)


def _remove(batch: ConsumerBatch, member_id: str) -> None:
    advancing.remove(batch, (member_id,))
    downgrade_if_classic(batch)
