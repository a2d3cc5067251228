"""The rebalance of a classic group: the join phase, the sync phase, and the removal of members that time out."""

from collections.abc import Mapping
from dataclasses import replace

from automq_broker.groups.classic.group import Group
from automq_broker.groups.classic.member import Member
from automq_broker.groups.classic.states import GroupState
from automq_broker.groups.context import EventContext
from automq_broker.groups.messages import JoinAnswer, SyncAnswer
from automq_broker.groups.record_values import GroupValue
from automq_broker.groups.timer_context import TimerKind
from automq_broker.wire.codes import ErrorCode

_JOIN_TIMEOUT_MS_MIN = 1000
"""The minimum interval at which a group that no member rejoins is checked, whatever timeout its clients chose."""


def rebalance_or_complete(context: EventContext, group: Group) -> None:
    """After a membership change, start a rebalance, or try to end the join phase of the running one."""
    if group.can_rebalance:
        prepare(context, group)
    else:
        complete_if_all_joined(context, group)


def prepare(context: EventContext, group: Group) -> None:
    """Start a rebalance. The first rebalance of an empty group is delayed, because more members are expected."""
    if group.state is GroupState.COMPLETING_REBALANCE:
        drop_assignments(context, group, ErrorCode.REBALANCE_IN_PROGRESS)
    group.pending_syncs.clear()
    context.disarm(group, TimerKind.SYNC)
    is_initial = group.state is GroupState.EMPTY
    group.transition(GroupState.PREPARING_REBALANCE, context.now.wall_ms)
    if is_initial:
        delay = context.config.initial_rebalance_delay_ms
        group.has_new_member = False
        group.initial_delay_ms = delay
        group.initial_remaining_ms = max(group.rebalance_timeout_ms - delay, 0)
        context.arm(group, TimerKind.JOIN, delay)
    elif group.has_all_joined:
        complete(context, group)
    else:
        context.arm(group, TimerKind.JOIN, group.rebalance_timeout_ms)


def resume(context: EventContext, group: Group) -> None:
    """Install a classic group in place of a group of another type, and restart its deadlines."""
    context.replace(group)
    # Drop ids whose deadline passed while the other type was in place, or every rebalance would wait for them.
    group.pending_joins = {each for each in group.pending_joins if context.is_armed(group, TimerKind.SESSION, each)}
    for member in group.members.values():
        context.renew_session(group, member)
    if group.state is GroupState.PREPARING_REBALANCE:
        context.arm(group, TimerKind.JOIN, group.rebalance_timeout_ms)
    elif group.state is GroupState.COMPLETING_REBALANCE:
        context.arm(group, TimerKind.SYNC, group.rebalance_timeout_ms)


def dissolve(context: EventContext, group: Group, error: ErrorCode) -> None:
    """Disband the group, and fail its waiting joins and syncs with `error`."""
    for member in group.members.values():
        context.answer_join(group, member, JoinAnswer(error=error, member_id=member.member_id))
        context.answer_sync(member, SyncAnswer(error=error))
    group.disband(context.now.wall_ms)


def complete_if_all_joined(context: EventContext, group: Group) -> None:
    """End the join phase early if no member is missing; the initial delay is always waited for."""
    is_preparing = group.state is GroupState.PREPARING_REBALANCE
    if is_preparing and group.previous_state is not GroupState.EMPTY and group.has_all_joined:
        complete(context, group)


def on_join_deadline(context: EventContext, group: Group) -> None:
    """End the join phase at its deadline, or extend the initial delay if new members have arrived."""
    if group.state is not GroupState.PREPARING_REBALANCE:
        return
    is_initial = group.previous_state is GroupState.EMPTY
    delay = min(context.config.initial_rebalance_delay_ms, group.initial_remaining_ms)
    if is_initial and group.has_new_member and delay > 0:
        group.has_new_member = False
        group.initial_remaining_ms = max(group.initial_remaining_ms - group.initial_delay_ms, 0)
        group.initial_delay_ms = delay
        context.arm(group, TimerKind.JOIN, delay)
    else:
        complete(context, group)


def complete(context: EventContext, group: Group) -> None:
    """End the join phase: remove dynamic members that did not rejoin, and start the next generation."""
    context.disarm(group, TimerKind.JOIN)
    for member in [m for m in group.members.values() if m.join_token is None and not m.is_static]:
        _expel(context, group, TimerKind.JOIN, member)
    if group.members and not group.elect_joined_leader():
        # Only static members remain and none has rejoined. Their session timeouts decide, not this deadline.
        context.arm(group, TimerKind.JOIN, max(group.rebalance_timeout_ms, _JOIN_TIMEOUT_MS_MIN))
        return
    group.next_generation(context.now.wall_ms)
    if group.state is GroupState.EMPTY:
        # No request waits for this record. If the write fails, a reload restores the old generation, which times out.
        context.append_group(group, group.to_value({}))
        return
    renamed = _new_ids(group)
    waiting = set(renamed.values())
    for member in group.members.values():
        if member.member_id not in waiting:
            context.answer_join(group, member, current_generation(group, member))
        context.renew_session(group, member)
        member.is_new = False
        group.pending_syncs.add(member.member_id)
    context.arm(group, TimerKind.SYNC, group.rebalance_timeout_ms)
    if renamed:
        _store_new_ids(context, group, renamed)


def _written(group: Group) -> list[GroupValue]:
    """Return the generations that the next coordinator may load, oldest first. Each write in flight may succeed or fail."""
    return [each for each in (group.durable, *group.writes.generations()) if each is not None]


def _new_ids(group: Group) -> dict[str, str]:
    """Map each outdated static member id that is or may get in the log to the current id."""
    rows = (row for each in _written(group) for row in each.members)
    present = {row.member_id: group.static_members.get(row.instance_id) for row in rows if row.instance_id is not None}
    return {former: now for former, now in present.items() if now is not None and now != former}


def _store_new_ids(context: EventContext, group: Group, renamed: Mapping[str, str]) -> None:
    """Rewrite the last written generation with the new ids, and only then respond to their joins.

    ORDER: the next coordinator fences an id that the log does not have for its instance, which is fatal for a consumer.
    """
    generation, last = group.generation, _written(group)[-1]

    def stored(context: EventContext, fault: ErrorCode) -> None:
        if group.state is not GroupState.COMPLETING_REBALANCE or group.generation != generation:
            return  # a rebalance overtook the write, and responds to these joins
        for member_id in renamed.values():
            member = group.members[member_id]
            answer = current_generation(group, member) if fault is ErrorCode.NONE else JoinAnswer(error=fault)
            if context.answer_join(group, member, answer):
                context.renew_session(group, member)

    members = tuple(replace(row, member_id=renamed.get(row.member_id, row.member_id)) for row in last.members)
    leader = last.leader and renamed.get(last.leader, last.leader)
    context.append_group(group, replace(last, leader=leader, members=members), stored)


def current_generation(group: Group, member: Member, *, skip_assignment: bool = False) -> JoinAnswer:
    """Return the join response for the current generation. Only the leader's has the member list."""
    return JoinAnswer(
        member_id=member.member_id,
        generation=group.generation,
        protocol_type=group.protocol_type,
        protocol_name=group.protocol_name,
        leader=group.leader or "",
        skip_assignment=skip_assignment,
        members=group.joined_members() if group.leader == member.member_id else (),
    )


def on_sync_deadline(context: EventContext, group: Group) -> None:
    """Remove members that joined but never synced, and rebalance without them."""
    if group.state not in (GroupState.COMPLETING_REBALANCE, GroupState.STABLE) or not group.pending_syncs:
        return
    for member_id in sorted(group.pending_syncs):
        _expel(context, group, TimerKind.SYNC, group.members[member_id])
    prepare(context, group)


def hand_out(context: EventContext, group: Group, assignments: Mapping[str, bytes]) -> None:
    """Send the now durable assignment to all waiting members, and keep it for later syncs."""
    for member in group.members.values():
        member.assignment = assignments.get(member.member_id, b"")
        answer = SyncAnswer(
            protocol_type=group.protocol_type, protocol_name=group.protocol_name, assignment=member.assignment
        )
        if context.answer_sync(member, answer):
            context.renew_session(group, member)
    group.transition(GroupState.STABLE, context.now.wall_ms)


def drop_assignments(context: EventContext, group: Group, error: ErrorCode) -> None:
    """Clear the assignments and fail all waiting syncs."""
    for member in group.members.values():
        member.assignment = b""
        if context.answer_sync(member, SyncAnswer(error=error)):
            context.renew_session(group, member)


def forget_member(context: EventContext, group: Group, member: Member) -> None:
    """Remove a member. Its waiting requests get UNKNOWN_MEMBER_ID, so that it joins as new if it is alive."""
    context.disarm(group, TimerKind.SESSION, member.member_id)
    context.answer_join(group, member, JoinAnswer(error=ErrorCode.UNKNOWN_MEMBER_ID))
    context.answer_sync(member, SyncAnswer(error=ErrorCode.UNKNOWN_MEMBER_ID))
    group.remove(member.member_id)
    group.offsets.history.member_left(context.now.wall_ms)


def _expel(context: EventContext, group: Group, missed: TimerKind, member: Member) -> None:
    context.timed_out(group, missed, member.member_id, member)
    forget_member(context, group, member)


def on_session_deadline(context: EventContext, group: Group, member_id: str) -> None:
    """Handle the session timeout of a member or a pending member id."""
    if member_id in group.pending_joins:
        group.remove(member_id)
        if group.state is GroupState.PREPARING_REBALANCE and group.has_all_joined:
            complete(context, group)
        return
    member = group.members.get(member_id)
    if member is None or member.is_awaiting:
        return
    _expel(context, group, TimerKind.SESSION, member)
    if group.state in (GroupState.STABLE, GroupState.COMPLETING_REBALANCE):
        prepare(context, group)
    elif group.state is GroupState.PREPARING_REBALANCE and group.has_all_joined:
        complete(context, group)
