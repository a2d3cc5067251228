"""Serves the former offsets of groups through the config APIs, as `contract.resets_resource` defines it.

A client sees the groups and topics that it may describe. An undo needs Read on the group and its topics, as any commit
does, and Delete on the group. Only a client that may describe the cluster sees which user made a change.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import dropwhile
from typing import Final, NamedTuple
from uuid import UUID

from automq_broker.concurrency.time_slicer import TimeSlicer, run_sliced
from automq_broker.contract import resets_resource as resource
from automq_broker.contract.config_rows import ConfigRow
from automq_broker.contract.offset_gaps import Gaps, distance
from automq_broker.groups.former_offsets import in_pieces
from automq_broker.groups.messages import CommitAnswer, CommitRequest, OffsetToCommit
from automq_broker.groups.record_values import Change, ChangeKind, Move
from automq_broker.handlers.authorization import THE_CLUSTER, Operation, check_topic, group_named, topic_named
from automq_broker.handlers.common.offset_audit import committer_of, log_moves
from automq_broker.handlers.configs.trash_resource import only_entry, read_only_row
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import features, hidden, offset_gaps, trash
from automq_broker.metadata.tables import Topic
from automq_broker.wire.apis.k44_incremental_alter_configs import IncrementalAlterConfigsRequest
from automq_broker.wire.codes import ErrorCode

_ROW_COST, _MOVE_COST, _TIME_DIGITS_MAX = 30, 5, 18
_CHANGES_SHOWN: Final = 50


class _Undo(NamedTuple):
    """What a request is about: a group's changes, those of them that it undoes, and perhaps only one topic."""

    group_id: str
    changes: list[Change]
    chosen: list[Change]
    topic: str


@dataclass(slots=True)
class _Plan:
    """What an undo does. Its moves lead from the former offset to the one that is committed."""

    undone: list[resource.UndoneOffset] = field(default_factory=list)
    left: list[resource.LeftOffset] = field(default_factory=list)
    moves: list[Move] = field(default_factory=list)
    names: dict[UUID, str] = field(default_factory=dict)
    """The topics of `moves`."""


async def entries(resource_name: str, context: RequestContext) -> list[ConfigRow]:
    """Return a group's changes and what their undo would do. Raises ClientFault."""
    undo = await _read(resource_name, [Operation.DESCRIBE], context)
    times = {each.time_ms for each in undo.chosen}
    newest = list({each.time_ms: each for each in reversed(undo.changes)}.values())[:_CHANGES_SHOWN]
    rows = [
        read_only_row(f"{resource.CHANGE}{number}", _described(each, context, is_chosen=each.time_ms in times))
        for number, each in enumerate(newest)
    ]
    plan = await run_sliced(_plan(undo, context))
    rows += await run_sliced(_visible_rows(resource.PARTITION, plan.undone, context))
    rows += await run_sliced(_visible_rows(resource.LEFT, plan.left, context))
    return rows


def _visible_rows(
    prefix: str, partitions: Sequence[resource.UndoneOffset | resource.LeftOffset], context: RequestContext
) -> Steps[list[ConfigRow]]:
    rows: list[ConfigRow] = []
    for each in partitions:
        if context.would_allow(Operation.DESCRIBE, topic_named(each.topic)):
            rows.append(read_only_row(f"{prefix}{len(rows)}", each.model_dump_json()))
        yield _ROW_COST
    return rows


async def act(request: IncrementalAlterConfigsRequest, context: RequestContext) -> None:
    """Commit a group's former offsets. Raises ClientFault, after which a large undo may be partly done."""
    _, value = only_entry(request, [resource.UNDO])
    undo = await _read(request.resources[0].resource_name, [Operation.READ, Operation.DELETE], context)
    plan = await run_sliced(_plan(undo, context, to_earliest=value == resource.EARLIEST))
    if not plan.moves:
        raise ClientFault(ErrorCode.INVALID_REQUEST, "the group has no such change that can be undone")
    slicer = TimeSlicer()
    for name in plan.names.values():
        _require_read(name, context)
        await slicer.spend(_MOVE_COST)
    await _commit(undo.group_id, plan, context)


def _require_read(topic: str, context: RequestContext) -> None:
    """Raise ClientFault unless the client may read a topic. The message names only a topic that it may describe."""
    if context.allows(Operation.READ, topic_named(topic)):
        return
    is_visible = context.would_allow(Operation.DESCRIBE, topic_named(topic))
    which = f"the topic '{topic}'" if is_visible else "a topic of this change"
    raise ClientFault(ErrorCode.TOPIC_AUTHORIZATION_FAILED, f"READ on {which} is not allowed")


async def _commit(group_id: str, plan: _Plan, context: RequestContext) -> None:
    names, slicer = plan.names, TimeSlicer()
    by, results = committer_of(context)._replace(kind=ChangeKind.UNDO), []
    for piece in in_pieces(plan.moves):
        existing = context.services.metadata.state.live_topic  # ORDER: as in OffsetCommit, in the step of the commit
        offsets = tuple(
            OffsetToCommit(names[each.topic_id], each.partition, each.after, -1, each.metadata, each.topic_id)
            for each in piece
            if existing(each.topic_id)
        )
        former = {(names[each.topic_id], each.partition): each.before for each in piece}
        try:
            commit = CommitRequest(group_id=group_id, offsets=offsets, by=by, former=former)
            results.append(context.services.groups.commit(commit, lambda answer: answer))
        except ClientFault as fault:
            results.append(CommitAnswer(ErrorCode(fault.code)))
        await slicer.spend(_ROW_COST * len(piece))
    answers = [await each if isinstance(each, asyncio.Future) else each for each in results]
    if done := [move for each in answers for move in each.moves]:
        log_moves("group offset reset undone", group_id, done, context)
    for answer in answers:
        if answer.error is ErrorCode.UNKNOWN_MEMBER_ID:
            raise ClientFault(ErrorCode.NON_EMPTY_GROUP, "the group has members: stop its consumers first")
        if answer.error or answer.too_large:
            raise ClientFault(answer.error or ErrorCode.OFFSET_METADATA_TOO_LARGE)


async def deleted_groups(_: str, context: RequestContext) -> list[ConfigRow]:
    """Return an entry for each loaded group that no longer exists, and whose offsets a client has deleted."""
    groups, rows, slicer = context.services.groups, [], TimeSlicer()
    for former in groups.all_former_offsets():
        for group_id in former.group_ids():
            changes = [] if groups.find(group_id) else _unexpired(former.changes(group_id), context)
            is_deleted = bool(changes) and changes[-1].kind is ChangeKind.DELETION
            if is_deleted and context.would_allow(Operation.DESCRIBE, group_named(group_id)):
                rows.append(read_only_row(group_id, _described(changes[-1], context)))
            await slicer.spend(_ROW_COST + len(changes))
    return rows


async def jumps(resource_name: str, context: RequestContext) -> list[ConfigRow]:
    """Return the jumps of this broker's groups in a topic. Raises ClientFault, also while some groups are not loaded."""
    name, services = resource_name.removeprefix(resource.JUMPS_PREFIX), context.services
    check_topic(Operation.DESCRIBE, name, context)
    if error := next(filter(None, services.groups.load_errors().values()), None):
        raise ClientFault(error)
    rows: list[ConfigRow] = []
    topic_id, slicer = services.metadata.state.topic_ids.get(name), TimeSlicer()
    for former in services.groups.all_former_offsets() if topic_id else ():
        for group_id in former.group_ids():
            is_visible = context.would_allow(Operation.DESCRIBE, group_named(group_id))
            for move in (move for each in former.jumps(group_id) for move in each.moves) if is_visible else ():
                if trash.current_id(services.metadata.state, move.topic_id) == topic_id:
                    start = max(move.before, _first_recoverable(move, context))
                    end = min(move.after, _committed(group_id, name, move.partition, context) or 0)
                    if start < end:
                        jump = resource.Jump(
                            group=group_id, partition=move.partition, start_offset=start, end_offset=end
                        )
                        rows.append(read_only_row(str(len(rows)), jump.model_dump_json()))
                await slicer.spend(_ROW_COST)
            await slicer.spend(_MOVE_COST)
    return rows


def _committed(group_id: str, topic: str, partition: int, context: RequestContext) -> int | None:
    group = context.services.groups.find(group_id)
    value = group.offsets.get(topic, partition) if group else None
    return value.offset if value and value.offset >= 0 else None


def _first_recoverable(jump: Move, context: RequestContext) -> int:
    """Return the first offset that the jump's partition serves, or would serve after an undeletion."""
    state = context.services.metadata.state
    topic_id = trash.current_id(state, jump.topic_id)
    assert topic_id is not None
    stream = state.streams[state.stored_topics[topic_id].streams[jump.partition]]
    purged = hidden.kept_by_undeletion(hidden.steps_of(state, stream), since_ms=0)
    return purged[-1].offset if purged else stream.start_offset


async def _read(resource_name: str, rights: Sequence[Operation], context: RequestContext) -> _Undo:
    """Authorize a request, and return what it is about."""
    scope, _, group_id = resource_name.removeprefix(resource.PREFIX).partition(":")
    since, _, topic = scope.partition("/")
    for operation in rights:
        if not context.allows(operation, group_named(group_id)):
            raise ClientFault(ErrorCode.GROUP_AUTHORIZATION_FAILED, f"{operation.name} on the group is not allowed")
    if since and not (since.isascii() and since.isdecimal() and len(since) <= _TIME_DIGITS_MAX):
        raise ClientFault(ErrorCode.INVALID_REQUEST, "The time must be in milliseconds since the epoch.")
    await context.services.catch_up()
    features.check_has_undo(context.services.metadata.state)
    changes = _unexpired(context.services.groups.former_offsets(group_id).changes(group_id), context)
    return _Undo(group_id, changes, _chosen(changes, int(since) if since else None), topic)


def _chosen(changes: list[Change], since_ms: int | None) -> list[Change]:
    deliberate = [each for each in changes if each.kind is not ChangeKind.COMMIT]
    if since_ms is not None:  # a consumer's commit is undone only if the request has its exact time
        named = [each for each in changes if each.time_ms == since_ms]
        return named + [each for each in deliberate if each.time_ms > since_ms]
    if not deliberate or deliberate[-1].kind is ChangeKind.UNDO:  # SAFETY: a repeated command must not move the group
        return []
    return [each for each in deliberate if each.time_ms == deliberate[-1].time_ms]


def _unexpired(changes: list[Change], context: RequestContext) -> list[Change]:
    until_ms = context.services.clock.deletion_ms() - trash.cluster_retention_ms(context.services.metadata.state)
    return [each for each in changes if each.time_ms > until_ms]


def _described(change: Change, context: RequestContext, *, is_chosen: bool = False) -> str:
    deadline_ms = change.time_ms + trash.cluster_retention_ms(context.services.metadata.state)
    return resource.SavedChange(
        time_ms=change.time_ms,
        kind=change.kind.name.lower(),
        by=change.by if context.would_allow(Operation.DESCRIBE, THE_CLUSTER) else "",
        deadline_ms=deadline_ms,
        is_chosen=is_chosen,
    ).model_dump_json()


def _plan(undo: _Undo, context: RequestContext, *, to_earliest: bool = False) -> Steps[_Plan]:
    """Return the undo in each partition whose topic still exists, perhaps under another name or in the trash."""
    plan = _Plan()
    paths: dict[tuple[UUID | None, int], list[Move]] = {}
    for change in undo.chosen:
        for move in change.moves:
            topic_id = trash.current_id(context.services.metadata.state, move.topic_id)
            paths.setdefault((topic_id, move.partition), []).append(move)
        yield _MOVE_COST * len(change.moves)
    for (topic_id, partition), path in paths.items():
        yield _ROW_COST + len(path)
        state = context.services.metadata.state
        if topic_id is None:
            continue
        if (topic := state.live_topic(topic_id)) and undo.topic in ("", topic.name):
            current = _committed(undo.group_id, topic.name, partition, context)
            start = hidden.visible_start(state, topic.streams[partition])
            gaps = offset_gaps.of_stream(state, topic.streams[partition])
            _add_partition(plan, topic, path, current, start, gaps, to_earliest=to_earliest)
        elif (trashed := state.trash.get(topic_id)) and undo.topic in ("", trashed.name):
            plan.left.append(resource.LeftOffset(topic=trashed.name, partition=partition, why=resource.WhyLeft.TRASHED))
    return plan


def _add_partition(
    plan: _Plan, topic: Topic, path: list[Move], current: int | None, start: int, gaps: Gaps, *, to_earliest: bool
) -> None:
    """Plan the undo of a partition's moves. `current` is its committed offset, and `start` its log start offset."""
    partition = path[0].partition
    from_commit = list(dropwhile(lambda each: each.before < 0, path))
    move = None
    if from_commit:
        move = from_commit[0]._replace(topic_id=topic.topic_id, after=max(from_commit[0].before, start))
        plan.undone.append(_undone(topic.name, move, from_commit, current, gaps))
    offset = current if move is None else move.after
    if path[0].before < 0 and offset is not None and offset > start:
        plan.left.append(
            resource.LeftOffset(
                topic=topic.name,
                partition=partition,
                why=resource.WhyLeft.NO_COMMIT,
                offset=offset,
                earliest=start,
                skipped=distance(gaps, start, offset),
            )
        )
        if to_earliest:
            move = Move(topic.topic_id, partition, 0, start)
    if move is not None:
        plan.moves.append(move)
        plan.names[topic.topic_id] = topic.name


def _undone(topic: str, move: Move, path: Sequence[Move], current: int | None, gaps: Gaps) -> resource.UndoneOffset:
    passed = max(0, distance(gaps, move.after, current or 0))
    repeated = 0 if current is None else _read_since(path, move.after, current, gaps)
    return resource.UndoneOffset(
        topic=topic,
        partition=move.partition,
        current=current,
        offset=move.after,
        expired=distance(gaps, move.before, move.after),
        missed=None if repeated is None else passed - repeated,
        repeated=repeated,
        missed_or_repeated=passed if repeated is None else 0,
    )


def _read_since(moves: Sequence[Move], offset: int, current: int, gaps: Gaps) -> int | None:
    """Count the offsets from `offset` to `current` that the group has read between its moves and after the last.

    Returns None if it has read on without a committed offset, because nothing tells where it began.
    """
    count, ends = 0, [*(each.before for each in moves[1:]), current]
    for start, end in sorted((move.after, min(end, current)) for move, end in zip(moves, ends, strict=True)):
        if end > offset:
            if start < 0:
                return None
            count += max(0, distance(gaps, max(start, offset), end))
            offset = end
    return count
