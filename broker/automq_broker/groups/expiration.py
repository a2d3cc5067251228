"""Deletes groups, on request of an admin client or when their offsets have expired."""

from functools import partial

from automq_broker.groups import dispatch, offset_manager
from automq_broker.groups.classic.group import Group
from automq_broker.groups.classic.states import DELETE_ANSWERS, GroupState
from automq_broker.groups.context import AnyGroup, Continuation, EventContext, when_all_ended
from automq_broker.groups.messages import Committer, DeleteAnswer
from automq_broker.groups.modern.group import ModernGroup
from automq_broker.groups.modern.offset_validation import keeps_offsets
from automq_broker.groups.timer_context import TimerKind
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.state_machine import Token
from automq_broker.wire.codes import ErrorCode


def delete_if_empty(context: EventContext, group: AnyGroup, token: Token, by: Committer | None) -> None:
    """Delete an empty group and its offsets (DeleteGroups)."""
    if isinstance(group, ModernGroup):
        dispatch.vacate(context, group, partial(_delete_vacated, group, token, by))
        return
    fault = DELETE_ANSWERS[group.state]
    if fault is ErrorCode.NONE and not group.writes.are_settled:
        # ORDER: a group's tombstones must follow all its records in flight, and cover all its keys.
        context.after_appends(
            group, lambda context: delete_if_empty(context, context.present(group), token, by), _refuse_delete(token)
        )
    elif fault is ErrorCode.NONE:
        _delete(context, group, token, by)
    else:
        context.reply(token, DeleteAnswer(fault))


def _delete_vacated(
    group: ModernGroup, token: Token, by: Committer | None, context: EventContext, fault: ClientFault | None
) -> None:
    if fault is None:
        delete_if_empty(context, context.present(group), token, by)
    else:
        context.reply(token, DeleteAnswer(ErrorCode(fault.code)))


def _refuse_delete(token: Token) -> Continuation:
    return lambda context, fault: context.reply(token, DeleteAnswer(fault))


def _delete(context: EventContext, group: Group, token: Token | None, by: Committer | None) -> None:
    """Write the tombstones of an empty group. Until they are durable, the group is DEAD and callers must retry.

    SAFETY: nothing may be added to a group whose tombstone may be in the log, and nothing may be lost if the write
    fails.
    """
    emptied_ms, tombstones = group.state_ms, group.offsets.tombstones()
    moves = context.former.before_deletion(context, group, tombstones, by)

    def stored(context: EventContext, fault: ErrorCode) -> None:
        if fault is ErrorCode.NONE:
            group.offsets.clear()
            context.remove(group)
        elif context.holds(group):
            group.transition(GroupState.EMPTY, emptied_ms)
        if token is not None:
            context.reply(token, DeleteAnswer(fault, moves))

    pieces = offset_manager.in_pieces(tombstones)
    for member_id in group.pending_joins:
        context.disarm(group, TimerKind.SESSION, member_id)
    group.pending_joins.clear()
    group.transition(GroupState.DEAD, context.now.wall_ms)
    if not pieces and group.durable is None:
        stored(context, ErrorCode.NONE)
        return
    ended = when_all_ended(len(pieces) + (group.durable is not None), stored)
    for piece in pieces:
        offset_manager.write(context, group, piece, ended)
    if group.durable is not None:
        context.append_group(group, None, ended)


def expire(context: EventContext, group: AnyGroup) -> None:
    """Delete expired offsets, and delete an empty group together with its last offsets."""
    if isinstance(group, ModernGroup) and (not keeps_offsets(group) or group.inbox.is_busy):
        return  # a paused batch may not have resolved a new member's pattern yet
    if not group.writes.are_settled:
        return  # ORDER: a tombstone must not follow a commit that it has not seen; the next check retries
    records = tuple(offset_manager.expired(group, context.now.deletion_ms, context.config.offsets_retention_ms))
    if group.is_idle and not group.offsets.has_pending and len(records) == len(group.offsets):
        if isinstance(group, ModernGroup):
            dispatch.vacate(
                context, group, lambda context, fault: None if fault else expire(context, context.present(group))
            )
        else:
            _delete(context, group, None, None)
    elif records:
        offset_manager.forget(context, group, records)
