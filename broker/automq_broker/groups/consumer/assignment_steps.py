"""Bumps a consumer group's epoch after a change, computes its target assignment, and moves a member towards it."""

from collections.abc import Callable, Iterable
from itertools import compress
from uuid import UUID

from automq_broker.groups.consumer import patterns
from automq_broker.groups.consumer.assignors import ASSIGNORS, Candidate
from automq_broker.groups.consumer.racks import localize
from automq_broker.groups.consumer.record_values import (
    CurrentAssignmentRecord,
    EpochRecord,
    MatchesRecord,
    MemberTargetRecord,
    RegexMatches,
    SubscriberRecord,
    TargetRecord,
)
from automq_broker.groups.consumer.state import ConsumerBatch, config_of
from automq_broker.groups.modern.base_types import CurrentAssignment, GroupEpoch, TargetEpoch
from automq_broker.groups.modern.partitions import Partitions
from automq_broker.groups.modern.reconciliation import Goal, next_holding
from automq_broker.groups.timer_context import TimerKind
from automq_broker.groups.topic_metadata import TOPIC_COST
from automq_broker.kernel.steps import Steps, finish, mapped

_MATCH_INTERVAL_MS = 10_000
"""The minimum interval between regex resolutions, because topics may be created by the thousand."""

_FIRST_EPOCH = 1


def match_patterns(batch: ConsumerBatch, may_see: Callable[[str], bool]) -> Steps[bool]:
    """Resolve new patterns, and all patterns if topics changed; return whether any result changed."""
    if not batch.group.pattern_users:
        return False
    group, topics, now_ms = batch.group, batch.context.topics, batch.context.now.wall_ms
    if abs(now_ms - group.refreshed_ms) >= config_of(batch).regex_refresh_interval_ms:
        group.matched_topics, group.refreshed_ms = -1, now_ms  # ACLs may have changed
    is_due = group.matched_topics != topics.version and abs(now_ms - group.matched_ms) >= _MATCH_INTERVAL_MS
    wanted = (
        list(group.pattern_users) if is_due else [each for each in group.pattern_users if each not in group.matches]
    )
    if not wanted:
        return False
    version, created = topics.version, topics.created_since(group.matched_topics)
    has_changed = False
    for pattern in wanted:
        former = group.matches.get(pattern)
        if former is None or created is None:
            found = yield from patterns.matching_in_steps(pattern, topics.names(), may_see)
        else:
            there = former.topics | (yield from patterns.matching_in_steps(pattern, created, may_see))
            found = frozenset(compress(there, (yield from mapped(topics.find, there, TOPIC_COST))))
        if former is None or found != former.topics:
            batch.write(MatchesRecord(group.group_id, pattern, RegexMatches(found, version, now_ms)))
            has_changed |= former is not None or bool(found)
    if is_due or len(wanted) == len(group.pattern_users):
        group.matched_topics, group.matched_ms = version, now_ms
    return has_changed


def update_epoch(batch: ConsumerBatch, *, is_changed: bool) -> Steps[None]:
    """Bump the group epoch if subscriptions or the metadata of subscribed topics changed."""
    group, topics = batch.group, batch.context.topics
    if is_changed or group.epoch_info is None or group.seen_topics != topics.version:
        group.seen_topics = topics.version
        seen = yield from group.fingerprint.of(group.all_topics(), topics, with_racks=group.rack_users > 0)
        if is_changed or group.epoch_info is None or seen != group.epoch_info.metadata_hash:
            epoch = max(group.epoch, _FIRST_EPOCH) + 1 if is_changed or group.epoch_info else _FIRST_EPOCH
            batch.write(EpochRecord(group.group_id, GroupEpoch(epoch, seen)))


def assign(batch: ConsumerBatch) -> Steps[None]:
    """Compute the target assignment for the current epoch, unless the last one is too recent: more members may be joining."""
    if batch.group.epoch > batch.group.target_epoch and not wait_for_targets_ms(batch):
        yield from _compute_targets(batch)


def wait_for_targets_ms(batch: ConsumerBatch) -> int:
    """Return the time until the next target assignment may be computed."""
    return batch.group.wait_for_targets_ms(batch.context.now.wall_ms, config_of(batch).assignment_interval_ms)


def _compute_targets(batch: ConsumerBatch) -> Steps[None]:
    group, topics = batch.group, batch.context.topics
    known, sizes, racks = {}, {}, {}
    for name in sorted(group.all_topics()):
        if (topic := topics.find(name)) is not None:
            known[name], sizes[topic.topic_id] = topic, topic.partitions
            racks[topic.topic_id] = topics.racks(name) if group.rack_users else ()
        yield TOPIC_COST
    ids: dict[frozenset[str], frozenset[UUID]] = {}
    candidates = []
    for member_id, subscriber in group.subscribers.items():
        names = group.topics_of(subscriber)
        if names not in ids:
            ids[names] = frozenset(known[name].topic_id for name in names if name in known)
            yield len(names)
        yield TOPIC_COST + len(subscriber.topics) // 10
        former = group.targets.get(member_id, {})
        candidates.append(Candidate(member_id, subscriber.instance_id, ids[names], former, subscriber.rack_id))
    # Among members with equal shares, the last give up a partition. Sort so that those are the next to send a
    # heartbeat.
    candidates.sort(
        key=lambda each: -(batch.context.timers.get((group.group_id, TimerKind.SESSION, each.member_id)) or 0)
    )
    assignor = group.assignor(config_of(batch).assignors)
    targets = yield from ASSIGNORS[assignor](candidates, sizes)
    if group.rack_users:
        targets = yield from localize(assignor, targets, candidates, racks)
    for member_id, partitions in targets.items():
        yield TOPIC_COST + len(partitions)
        if partitions != group.targets.get(member_id):
            batch.write(MemberTargetRecord(group.group_id, member_id, partitions))
    # The first epoch assigns nothing, so it does not start the assignment interval.
    computed_ms = batch.context.now.wall_ms if group.epoch > _FIRST_EPOCH else 0
    batch.write(TargetRecord(group.group_id, TargetEpoch(group.epoch, computed_ms)))


def reconcile(
    batch: ConsumerBatch, member_id: str, owned: Partitions | None, *, is_subscription_new: bool = False
) -> Steps[CurrentAssignment[UUID]]:
    """Move a member one step towards its target, and return its new current assignment."""
    group, topics = batch.group, batch.context.topics
    now = group.holding(member_id)
    if group.is_at_target(member_id) and not is_subscription_new:
        return now
    subscribed, wanted = group.topics_of(group.subscribers[member_id]), {}
    for topic_id, partitions in group.targets.get(member_id, {}).items():
        if topics.name_of(topic_id) in subscribed:
            wanted[topic_id] = partitions
        yield TOPIC_COST
    goal = Goal(
        epoch=group.target_epoch,
        wanted=wanted,
        owned=owned,
        is_free=group.is_free_for(member_id),
        is_subscription_new=is_subscription_new,
    )
    found = next_holding(now, goal)
    yield TOPIC_COST * (len(wanted) + len(now.assigned))
    if found is not now:
        batch.write(CurrentAssignmentRecord(group.group_id, member_id, found))
        group.time_revocation(batch.context, member_id)
    return found


def remove(batch: ConsumerBatch, member_ids: Iterable[str]) -> None:
    """Remove members, which frees their partitions and makes a new target assignment due."""
    group = batch.group
    for member_id in member_ids:
        forget(batch, member_id)
        group.offsets.history.member_left(batch.context.now.wall_ms)
    forget_unused_patterns(batch)
    finish(update_epoch(batch, is_changed=True))
    if not group.subscribers:  # starts the retention period of the group's offsets
        batch.write(TargetRecord(group.group_id, TargetEpoch(group.epoch, batch.context.now.wall_ms)))


def forget_unused_patterns(batch: ConsumerBatch) -> None:
    """Delete the results of patterns without subscribers. They are not kept current, so they must not be reused."""
    group = batch.group
    for pattern in [each for each in group.matches if each not in group.pattern_users]:
        batch.write(MatchesRecord(group.group_id, pattern, None))


def forget(batch: ConsumerBatch, member_id: str) -> None:
    """Delete a member's records and deadlines."""
    group_id = batch.group.group_id
    batch.write(CurrentAssignmentRecord(group_id, member_id, None))
    batch.write(MemberTargetRecord(group_id, member_id, None))
    batch.write(SubscriberRecord(group_id, member_id, None))
    batch.context.disarm_member(batch.group, member_id)
