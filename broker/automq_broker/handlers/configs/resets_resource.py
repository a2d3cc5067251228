"""Serves the former offsets of groups through the config APIs, as `contract.resets_resource` defines it.

A client sees the groups and topics that it may describe. An undo needs Read on the group and its topics, as any commit
does, and Delete on the group.
"""

import asyncio
from collections.abc import Sequence
from typing import Final, NamedTuple
from uuid import UUID

from automq_broker.concurrency.time_slicer import TimeSlicer, run_sliced
from automq_broker.contract import resets_resource as resource
from automq_broker.contract.config_rows import ConfigRow
from automq_broker.groups.former_offsets import in_pieces
from automq_broker.groups.messages import CommitAnswer, CommitRequest, OffsetToCommit
from automq_broker.groups.record_values import Change, ChangeKind, Move
from automq_broker.handlers.authorization import Operation, check_topic, group_named, topic_named
from automq_broker.handlers.common.offset_audit import committer_of, log_moves
from automq_broker.handlers.configs.trash_resource import only_entry, read_only_row, require
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.metadata import features, hidden, trash
from automq_broker.wire.apis.k44_incremental_alter_configs import IncrementalAlterConfigsRequest
from automq_broker.wire.codes import ErrorCode

_ROW_COST, _MOVE_COST, _TIME_DIGITS_MAX = 30, 5, 18
_CHANGES_SHOWN: Final = 50


class _Undone(NamedTuple):
    """The undo in one partition, and the first move that it takes back."""

    row: resource.UndoneOffset
    first: Move


async def entries(resource_name: str, context: RequestContext) -> list[ConfigRow]:
    """Return a group's changes and what their undo would do. Raises ClientFault."""
    group_id, changes, chosen = await _read(resource_name, [Operation.DESCRIBE], context)
    times = {each.time_ms for each in chosen}
    newest = list({each.time_ms: each for each in reversed(changes)}.values())[:_CHANGES_SHOWN]
    rows = [
        read_only_row(f"{resource.CHANGE}{number}", _described(each, context, is_chosen=each.time_ms in times))
        for number, each in enumerate(newest)
    ]
    slicer = TimeSlicer()
    for number, (row, _) in enumerate(await run_sliced(_plan(group_id, chosen, context))):
        if context.would_allow(Operation.DESCRIBE, topic_named(row.topic)):
            rows.append(read_only_row(f"{resource.PARTITION}{number}", row.model_dump_json()))
        await slicer.spend(_ROW_COST)
    return rows


async def act(request: IncrementalAlterConfigsRequest, context: RequestContext) -> None:
    """Commit a group's former offsets. Raises ClientFault, after which a large undo may be partly done."""
    only_entry(request, [resource.UNDO])
    rights = [Operation.READ, Operation.DELETE]
    group_id, _, chosen = await _read(request.resources[0].resource_name, rights, context)
    plan = await run_sliced(_plan(group_id, chosen, context))
    if not plan:
        raise ClientFault(ErrorCode.INVALID_REQUEST, "the group has no such change that can be undone")
    names, slicer = {first.topic_id: row.topic for row, first in plan}, TimeSlicer()
    for name in names.values():
        require(Operation.READ, name, context.allows(Operation.READ, topic_named(name)))
        await slicer.spend(_MOVE_COST)
    targets = await run_sliced(mapped(lambda each: each.first._replace(after=each.row.offset), plan, _MOVE_COST))
    by, results = committer_of(context)._replace(kind=ChangeKind.UNDO), []
    for piece in in_pieces(targets):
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
                    jump = resource.Jump(
                        group=group_id, partition=move.partition, start_offset=move.before, end_offset=move.after
                    )
                    rows.append(read_only_row(str(len(rows)), jump.model_dump_json()))
                await slicer.spend(_ROW_COST)
            await slicer.spend(_MOVE_COST)
    return rows


async def _read(
    resource_name: str, rights: Sequence[Operation], context: RequestContext
) -> tuple[str, list[Change], list[Change]]:
    """Authorize a request, and return its group id, the group's changes, and those of them that it undoes."""
    since, _, group_id = resource_name.removeprefix(resource.PREFIX).partition(":")
    for operation in rights:
        if not context.allows(operation, group_named(group_id)):
            raise ClientFault(ErrorCode.GROUP_AUTHORIZATION_FAILED, f"{operation.name} on the group is not allowed")
    if since and not (since.isascii() and since.isdecimal() and len(since) <= _TIME_DIGITS_MAX):
        raise ClientFault(ErrorCode.INVALID_REQUEST, "The time must be in milliseconds since the epoch.")
    await context.services.catch_up()
    features.check_has_undo(context.services.metadata.state)
    changes = _unexpired(context.services.groups.former_offsets(group_id).changes(group_id), context)
    deliberate = [each for each in changes if each.kind is not ChangeKind.COMMIT]
    if since:  # a consumer's commit is undone only if the request has its exact time
        since_ms = int(since)
        named = [each for each in changes if each.time_ms == since_ms]
        return group_id, changes, named + [each for each in deliberate if each.time_ms > since_ms]
    if not deliberate or deliberate[-1].kind is ChangeKind.UNDO:  # SAFETY: a repeated command must not move the group
        return group_id, changes, []
    return group_id, changes, [each for each in deliberate if each.time_ms == deliberate[-1].time_ms]


def _unexpired(changes: list[Change], context: RequestContext) -> list[Change]:
    until_ms = context.services.clock.deletion_ms() - trash.cluster_retention_ms(context.services.metadata.state)
    return [each for each in changes if each.time_ms > until_ms]


def _described(change: Change, context: RequestContext, *, is_chosen: bool = False) -> str:
    deadline_ms = change.time_ms + trash.cluster_retention_ms(context.services.metadata.state)
    return resource.SavedChange(
        time_ms=change.time_ms,
        kind=change.kind.name.lower(),
        by=change.by,
        deadline_ms=deadline_ms,
        is_chosen=is_chosen,
    ).model_dump_json()


def _plan(group_id: str, chosen: Sequence[Change], context: RequestContext) -> Steps[list[_Undone]]:
    """Return the undo of these changes in each partition whose topic still exists, perhaps under another name."""
    services, plan = context.services, []
    paths: dict[tuple[UUID | None, int], list[Move]] = {}
    for change in chosen:
        for move in change.moves:
            paths.setdefault((trash.current_id(services.metadata.state, move.topic_id), move.partition), []).append(
                move
            )
        yield _MOVE_COST * len(change.moves)
    for (topic_id, partition), moves in paths.items():
        yield _ROW_COST + len(moves)
        state, former = services.metadata.state, moves[0].before
        if topic_id is None or (topic := state.live_topic(topic_id)) is None or former < 0:
            continue
        offset = max(former, hidden.visible_start(state, topic.streams[partition]))
        group = services.groups.find(group_id)
        value = group.offsets.get(topic.name, partition) if group else None
        current = value.offset if value and value.offset >= 0 else None
        repeated = 0 if current is None else _read_since(moves, offset, current)
        row = resource.UndoneOffset(
            topic=topic.name,
            partition=partition,
            current=current,
            offset=offset,
            expired=offset - former,
            missed=None if repeated is None else max(0, (current or 0) - offset) - repeated,
            repeated=repeated,
        )
        plan.append(_Undone(row, moves[0]._replace(topic_id=topic_id)))
    return plan


def _read_since(moves: Sequence[Move], offset: int, current: int) -> int | None:
    """Count the offsets from `offset` to `current` that the group has read between its moves and after the last.

    Returns None if it has read on without a committed offset, because nothing tells where it began.
    """
    count, ends = 0, [*(each.before for each in moves[1:]), current]
    for start, end in sorted((move.after, min(end, current)) for move, end in zip(moves, ends, strict=True)):
        if end > offset:
            if start < 0:
                return None
            count, offset = count + max(0, end - max(start, offset)), max(offset, end)
    return count
