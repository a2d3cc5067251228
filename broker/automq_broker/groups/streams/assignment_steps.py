"""Bumps a streams group's epoch after a change, computes its target task assignment, and moves a member towards it."""

from dataclasses import replace
from functools import partial

from automq_broker.groups.modern import members
from automq_broker.groups.modern.base_types import CurrentAssignment, TargetEpoch
from automq_broker.groups.modern.reconciliation import Goal
from automq_broker.groups.streams import assignor
from automq_broker.groups.streams.messages import Status, StatusCode
from automq_broker.groups.streams.record_values import (
    CurrentAssignmentRecord,
    MemberRecord,
    MetadataRecord,
    StreamsGroupEpoch,
    TargetAssignmentRecord,
    TargetEpochRecord,
)
from automq_broker.groups.streams.role_changes import next_tasks
from automq_broker.groups.streams.state import StreamsBatch, config_of
from automq_broker.groups.streams.tasks import TaskKey, Tasks
from automq_broker.groups.timer_context import TimerKind

_FIRST_EPOCH = 1
"""The epoch of a new group, and of its members until the first assignment."""


def update_epoch(batch: StreamsBatch, *, have_members_changed: bool) -> None:
    """Bump the group epoch if any input of the assignment has changed."""
    group, config = batch.group, config_of(batch)
    configured = group.configured(batch.context.topics)
    validated = -1 if group.topology is None or configured.problem else group.topology.epoch
    now = StreamsGroupEpoch(
        group.epoch, configured.metadata_hash, validated, config.num_standby_replicas, config.rack_aware_assignment_tags
    )
    if have_members_changed or now != group.epoch_info:
        batch.write(MetadataRecord(group.group_id, replace(now, epoch=max(group.epoch, _FIRST_EPOCH) + 1)))
    if group.target is None:
        batch.write(TargetEpochRecord(group.group_id, TargetEpoch(_FIRST_EPOCH)))


def assign(batch: StreamsBatch) -> Status | None:
    """Compute the target assignment if it is due; return a status if it is delayed."""
    group, context = batch.group, batch.context
    if group.epoch == group.target_epoch:
        return None
    if context.is_armed(group, TimerKind.JOIN):
        reason = "initial rebalance delay"
    elif group.wait_for_targets_ms(context.now.wall_ms, config_of(batch).assignment_interval_ms):
        reason = "assignment interval"
    else:
        _compute_targets(batch)
        return None
    return Status(StatusCode.ASSIGNMENT_DELAYED, f"Assignment delayed due to the configured {reason}.")


def _compute_targets(batch: StreamsBatch) -> None:
    group = batch.group
    targets = assignor.assign(
        [
            assignor.Candidate(
                member_id, member.process_id, group.targets.get(member_id, {}), group.task_offsets.get(member_id, {})
            )
            for member_id, member in group.subscribers.items()
        ],
        sizes=group.configured(batch.context.topics).tasks,
        stateful={each.subtopology_id for each in group.subtopologies if each.changelogs},
        standbys=config_of(batch).num_standby_replicas,
    )
    for member_id, tasks in targets.items():
        if tasks != group.targets.get(member_id):
            batch.write(TargetAssignmentRecord(group.group_id, member_id, tasks))
    batch.write(TargetEpochRecord(group.group_id, TargetEpoch(group.epoch, batch.context.now.wall_ms)))


def reconcile(batch: StreamsBatch, member_id: str, owned: Tasks | None) -> CurrentAssignment[TaskKey]:
    """Move a member one step towards its target, and return its new current assignment."""
    group = batch.group
    now = group.holding(member_id)
    wanted = group.targets.get(member_id, {})
    goal = Goal(epoch=group.target_epoch, wanted=wanted, owned=owned, is_free=partial(group.is_free, member_id))
    found = next_tasks(now, goal)
    if found is not now:
        batch.write(CurrentAssignmentRecord(group.group_id, member_id, found))
        group.time_revocation(batch.context, member_id)
    return found


def remove(batch: StreamsBatch, member_id: str) -> None:
    """Remove a member, which frees its tasks and makes a new target assignment due."""
    group = batch.group
    _forget(batch, member_id)
    group.offsets.history.member_left(batch.context.now.wall_ms)
    group.reset_if_stopped(batch.context)
    update_epoch(batch, have_members_changed=True)
    if not group.subscribers:  # starts the retention period of the group's offsets
        batch.write(TargetEpochRecord(group.group_id, TargetEpoch(group.epoch, batch.context.now.wall_ms)))


def leave_temporarily(batch: StreamsBatch, member_id: str) -> None:
    """Reserve a static member's tasks until it returns or its session expires."""
    group = batch.group
    batch.write(CurrentAssignmentRecord(group.group_id, member_id, members.while_away(group, member_id)))
    group.time_revocation(batch.context, member_id)
    group.reset_if_stopped(batch.context)


def hand_over(batch: StreamsBatch, former_id: str, member_id: str) -> None:
    """Transfer a restarted static member's metadata and target assignment to its new member id.

    SAFETY: the current assignment is dropped, and `reconcile` returns the tasks in the same heartbeat if they are free.
    The member may be back in another process, in which another thread has a copy of one of them.
    """
    group = batch.group
    member, target = group.subscribers[former_id], group.targets.get(former_id)
    _forget(batch, former_id)
    batch.write(MemberRecord(group.group_id, member_id, member))
    if target is not None:
        batch.write(TargetAssignmentRecord(group.group_id, member_id, target))


def _forget(batch: StreamsBatch, member_id: str) -> None:
    for record in (CurrentAssignmentRecord, TargetAssignmentRecord, MemberRecord):
        batch.write(record(batch.group.group_id, member_id, None))
    batch.context.disarm_member(batch.group, member_id)
