"""Handles offset commits, fetches, deletions and expiration for one group.

A change is visible only once its record is durable, and fetches wait for changes in flight. So a client that commits
and then fetches on one connection sees its own commit, as with a broker that handles one request at a time.
"""

from collections.abc import Callable, Iterator
from dataclasses import replace

from automq_broker.groups.classic.group import Group
from automq_broker.groups.classic.states import COMMIT_ANSWERS, DELETE_ANSWERS, GroupState
from automq_broker.groups.context import AnyGroup, Continuation, EventContext, when_all_ended
from automq_broker.groups.messages import (
    CONSUMER_PROTOCOL_TYPE,
    NO_MEMBER_ID,
    CommitAnswer,
    CommitRequest,
    CopiedOffsets,
    FetchAnswer,
    FetchRequest,
    OffsetDeleteAnswer,
    OffsetDeleteRequest,
    OffsetToCommit,
    RestoredOffsetsReplaced,
    TransactionalCommitRequest,
)
from automq_broker.groups.modern import offset_validation
from automq_broker.groups.modern.group import ModernGroup
from automq_broker.groups.modern.reconciling_group import ReconcilingGroup
from automq_broker.groups.record_values import CommittedOffset, OffsetRecord
from automq_broker.kernel.java import utf16_length
from automq_broker.kernel.state_machine import Token
from automq_broker.wire.codes import ErrorCode

_TOMBSTONES_MAX = 500
"""The maximum tombstones per append, which stays below `max.message.bytes` with names of up to 2 kB."""

_INT64_MAX = (1 << 63) - 1
"""The largest storable expiry time. An old client may request a longer retention."""


def on_commit(context: EventContext, group: AnyGroup, request: CommitRequest, token: Token) -> None:
    """Write offsets, and reply when they are durable. A commit also renews a classic member's session."""
    fault = commit_fault(group, request) if isinstance(group, Group) else offset_validation.commit_fault(group, request)
    if fault is not ErrorCode.NONE:
        context.reply(token, CommitAnswer(fault))
        return
    if isinstance(group, Group):
        member = group.members.get(request.member_id)
        if member is not None and group.state in (GroupState.STABLE, GroupState.PREPARING_REBALANCE):
            context.renew_session(group, member)
    limit = context.config.offset_metadata_length_max
    too_large = frozenset((o.topic, o.partition) for o in request.offsets if utf16_length(o.metadata) > limit)
    expire_ms = -1 if request.retention_ms < 0 else min(context.now.wall_ms + request.retention_ms, _INT64_MAX)
    connection_id = None if request.by is None or request.by.kind is not None else request.by.connection_id
    records = tuple(
        OffsetRecord(group.group_id, o.topic, o.partition, _committed(o, context.now.wall_ms, expire_ms, connection_id))
        for o in request.offsets
        if (o.topic, o.partition) not in too_large
    )
    if not records:
        context.reply(token, CommitAnswer(ErrorCode.NONE, too_large))
        return
    _report_if_restored(context, group, request)
    _note_commit(context, group, records[0])
    moves = context.former.before_commit(context, group, records, request.by, request.former)

    def stored(context: EventContext, fault: ErrorCode) -> None:
        context.reply(token, CommitAnswer(fault, too_large, () if fault else moves))

    write(context, group, records, stored)


def _note_commit(context: EventContext, group: AnyGroup, first: OffsetRecord) -> None:
    offsets = group.offsets
    offsets.history.before_commit(context.now.wall_ms, offsets.get(first.topic, first.partition), offsets.snapshot)


def _report_if_restored(
    context: EventContext, group: AnyGroup, request: CommitRequest | TransactionalCommitRequest
) -> None:
    """Report the first commit after a restore unless a member made it. Other clients may have kept old positions."""
    if not group.offsets.restored:
        return
    topics = group.offsets.restored.intersection(each.topic for each in request.offsets)
    group.offsets.restored -= topics
    for topic, offsets in group.offsets.snapshot(topics).items() if request.member_id == NO_MEMBER_ID else ():
        restored = {partition: value.offset for partition, value in offsets.items()}
        context.effects.append(RestoredOffsetsReplaced(group.group_id, topic, restored))


def on_copied(context: EventContext, group: AnyGroup, request: CopiedOffsets, token: Token) -> None:
    """Write a link's offsets and tombstones, and reply when they are durable. No member is checked or renewed."""
    if isinstance(group, Group) and group.state is GroupState.DEAD:
        context.reply(token, CommitAnswer(COMMIT_ANSWERS[group.state]))
    elif isinstance(group, ModernGroup) and not offset_validation.keeps_offsets(group):
        context.reply(token, CommitAnswer(ErrorCode.GROUP_ID_NOT_FOUND))
    else:
        now_ms = context.now.wall_ms
        records = (
            *(OffsetRecord(group.group_id, o.topic, o.partition, _committed(o, now_ms, -1)) for o in request.offsets),
            *(OffsetRecord(group.group_id, topic, partition, None) for topic, partition in request.deleted),
        )
        write(context, group, records, lambda context, fault: context.reply(token, CommitAnswer(fault)))


def on_transactional_commit(
    context: EventContext,
    group: AnyGroup,
    request: TransactionalCommitRequest,
    token: Token,
    pending: Callable[[], None],
) -> None:
    """Write offsets as part of a transaction, and reply when they are durable. They take effect when it commits.

    `pending` is called once the group has pending offsets.
    """
    fault = transactional_fault(group, request)
    limit = context.config.offset_metadata_length_max
    too_large = frozenset((o.topic, o.partition) for o in request.offsets if utf16_length(o.metadata) > limit)
    records = tuple(
        OffsetRecord(group.group_id, o.topic, o.partition, _committed(o, context.now.wall_ms, -1))
        for o in request.offsets
        if (o.topic, o.partition) not in too_large
    )
    if fault is not ErrorCode.NONE or not records:
        context.reply(token, CommitAnswer(fault, too_large))
        return

    def stored(context: EventContext, fault: ErrorCode) -> None:
        if fault is ErrorCode.NONE:
            for record in records:
                group.offsets.pend(request.producer[0], record)
            pending()
        context.reply(token, CommitAnswer(fault, too_large))

    _report_if_restored(context, group, request)
    _note_commit(context, group, records[0])
    context.former.before_commit(context, group, records, None)
    context.append(group, records, stored, request.producer)


def transactional_fault(group: AnyGroup, request: TransactionalCommitRequest) -> ErrorCode:
    """Return the error code for a TxnOffsetCommit, or NONE if it is allowed."""
    if isinstance(group, ModernGroup):
        return offset_validation.transactional_fault(group, request)
    if group.state is GroupState.DEAD:
        return COMMIT_ANSWERS[group.state]
    if request.generation < 0 and request.member_id == NO_MEMBER_ID and request.instance_id is None:
        return ErrorCode.NONE
    fault = group.member_fault(request.member_id, request.instance_id)
    if fault is ErrorCode.NONE and request.generation != group.generation:
        return ErrorCode.ILLEGAL_GENERATION
    return fault


def _committed(
    requested: OffsetToCommit, now_ms: int, expire_ms: int, connection_id: int | None = None
) -> CommittedOffset:
    return CommittedOffset(
        requested.offset,
        requested.leader_epoch,
        requested.metadata,
        now_ms,
        expire_ms,
        requested.topic_id,
        requested.is_copy,
        connection_id,
    )


def commit_fault(group: Group, request: CommitRequest) -> ErrorCode:
    """Return the error code for a commit to a classic group, or NONE.

    Only an empty group accepts commits without a generation.
    """
    if group.state is GroupState.DEAD:
        return COMMIT_ANSWERS[group.state]
    if request.generation < 0 and group.state is GroupState.EMPTY:
        return ErrorCode.NONE
    if request.generation < 0 and request.member_id == NO_MEMBER_ID and request.instance_id is None:
        return ErrorCode.UNKNOWN_MEMBER_ID
    fault = group.member_fault(request.member_id, request.instance_id)
    if fault is not ErrorCode.NONE:
        return fault
    if request.generation != group.generation:
        return ErrorCode.ILLEGAL_GENERATION
    return COMMIT_ANSWERS[group.state]


def on_fetch(context: EventContext, group: AnyGroup, request: FetchRequest, token: Token) -> None:
    """Reply with the committed offsets, after the changes in flight have completed."""
    fault = offset_validation.fetch_fault(group, request) if isinstance(group, ModernGroup) else ErrorCode.NONE
    if fault is not ErrorCode.NONE:
        context.reply(token, FetchAnswer(fault))
        return
    context.after_appends(
        group,
        lambda context: context.reply(token, _fetched_now(group, request)),
        lambda context, fault: context.reply(token, FetchAnswer(fault)),
    )


def _fetched_now(group: AnyGroup, request: FetchRequest) -> FetchAnswer:
    unstable = group.offsets.pending_partitions() if request.is_stable_wanted else frozenset()
    return FetchAnswer(ErrorCode.NONE, group.offsets.snapshot(request.topics), unstable)


def on_offset_delete(context: EventContext, group: AnyGroup, request: OffsetDeleteRequest, token: Token) -> None:
    """Delete the offsets of topics that no member consumes, and reply when that is durable."""
    context.after_appends(
        group,
        lambda context: _delete(context, context.present(group), request, token),
        lambda context, fault: context.reply(token, OffsetDeleteAnswer(fault)),
    )


def _delete(context: EventContext, group: AnyGroup, request: OffsetDeleteRequest, token: Token) -> None:
    fault = DELETE_ANSWERS[group.state] if isinstance(group, Group) else ErrorCode.NONE
    if isinstance(group, ModernGroup) and not offset_validation.keeps_offsets(group):
        fault = ErrorCode.GROUP_ID_NOT_FOUND
    if fault is ErrorCode.NON_EMPTY_GROUP and group.protocol_type == CONSUMER_PROTOCOL_TYPE:
        fault = ErrorCode.NONE  # the subscriptions are readable, so each topic is decided separately
    if fault is not ErrorCode.NONE:
        context.reply(token, OffsetDeleteAnswer(fault))
        return
    subscribed = frozenset(topic for topic, _ in request.partitions if group.is_subscribed(topic))
    records = tuple(
        OffsetRecord(group.group_id, topic, partition, None)
        for topic, partition in dict.fromkeys(request.partitions)
        if topic not in subscribed
        and (group.offsets.get(topic, partition) is not None or group.offsets.is_pending(topic, partition))
    )
    if not records:
        context.reply(token, OffsetDeleteAnswer(ErrorCode.NONE, subscribed))
        return
    moves = context.former.before_deletion(context, group, records, request.by)
    forget(
        context,
        group,
        records,
        lambda context, fault: context.reply(token, OffsetDeleteAnswer(fault, subscribed, moves)),
    )


def write(
    context: EventContext, group: AnyGroup, records: tuple[OffsetRecord, ...], then: Continuation | None = None
) -> None:
    """Append offset records. Once they are durable, they become visible and `then` runs."""

    def stored(context: EventContext, fault: ErrorCode) -> None:
        if fault is ErrorCode.NONE:
            for record in records:
                group.offsets.apply(record)
        if then is not None:
            then(context, fault)

    context.append(group, records, stored)


def forget(
    context: EventContext, group: AnyGroup, tombstones: tuple[OffsetRecord, ...], then: Continuation | None = None
) -> None:
    """Append tombstones, and call `then` after the last append, with the first error, if any."""
    pieces = in_pieces(tombstones)
    ended = when_all_ended(len(pieces), then) if then is not None else None
    for piece in pieces:
        write(context, group, piece, ended)


def forget_topics(context: EventContext, group: AnyGroup, topics: frozenset[str]) -> None:
    """Delete the offsets of deleted topics, including commits in flight.

    ORDER: at once. A new topic may take the name while earlier appends wait, and a later tombstone would erase its
    commits.
    """
    coming = (each for each in group.writes.commits() if each.topic in topics)
    tombstones = (*group.offsets.tombstones(topics), *(replace(each, value=None) for each in coming))
    forget(context, group, tuple(dict.fromkeys(tombstones)))


def in_pieces(tombstones: tuple[OffsetRecord, ...]) -> list[tuple[OffsetRecord, ...]]:
    """Split tombstones into several appends, because one batch cannot hold those of 10,000 partitions."""
    return [tombstones[first : first + _TOMBSTONES_MAX] for first in range(0, len(tombstones), _TOMBSTONES_MAX)]


def expired(group: AnyGroup, now_ms: int, retention_ms: int) -> Iterator[OffsetRecord]:
    """Yield tombstones for the offsets whose retention time has passed.

    - A classic group with members: only unsubscribed topics, by commit time, and only while it is stable.
    - An empty classic group: from when it became empty.
    - A simple group, which never had members: by commit time.
    - A consumer or streams group: by commit time or from when it became empty, whichever is later. Kafka uses only the
      commit time, and so loses the offsets of idle partitions while an application restarts.
    """
    emptied_ms = group.emptied_ms if isinstance(group, ReconcilingGroup) else 0
    if isinstance(group, ModernGroup) or group.protocol_type is None:
        base_ms = -1
    elif group.state is GroupState.EMPTY:
        base_ms = group.state_ms
    elif group.is_consumer_protocol and group.state is GroupState.STABLE and group.subscribed is not None:
        base_ms = -1
    else:
        return
    for topic, partitions in group.offsets.topics():
        if group.is_subscribed(topic):
            continue
        for partition, value in partitions:
            if group.offsets.has_pending and group.offsets.is_pending(topic, partition):
                continue
            since_ms = max(value.commit_ms, emptied_ms) if base_ms < 0 else base_ms
            has_passed = now_ms >= value.expire_ms if value.expire_ms >= 0 else now_ms - since_ms >= retention_ms
            if has_passed:
                yield OffsetRecord(group.group_id, topic, partition, None)
