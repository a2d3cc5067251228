"""The actions of POST /v1/change-link: pause, resume, abort, recopy, drop, move-group and return."""

import asyncio
from collections.abc import Sequence
from dataclasses import replace

from automq_broker.contract.admin import links as api
from automq_broker.contract.restore import RELEASE_COMMAND
from automq_broker.contract.trash import PROTECTION_CONFIG
from automq_broker.link.control import definitions, readers
from automq_broker.link.control.context import Context, Linked, all_groups, problem, source_problem
from automq_broker.link.control.cutover import given_up
from automq_broker.link.control.promotion import note
from automq_broker.link.rules.notes import Notes
from automq_broker.link.source import SourceError
from automq_broker.metadata import links, restored
from automq_broker.metadata.commands import CATCH_UP, DeleteTopic
from automq_broker.metadata.deletion_protection import is_protected
from automq_broker.metadata.links import Link, TopicState


async def change(context: Context, request: api.ChangeLinkRequest) -> api.LinkActed:
    """Carry out one action. Raises Retry or NotMine if the outcome is unknown; the request may then be repeated."""
    await context.metadata.submit(CATCH_UP)
    link = context.link(request.link)
    match request.action:
        case "pause" | "resume":
            acted = await _pause(context, link, request)
        case "abort":
            acted = await _abort(context, link, request)
        case "recopy" | "drop":
            acted = await _delete_copies(context, link, request)
        case "move-group" | "return":
            acted = await _move_groups(context, link, request)
    if acted.is_done:
        note(f"link action {request.action}", link, acted.topics or acted.groups)
    return acted


def _acted(topics: Sequence[Linked], problems: Sequence[api.LinkProblem] = ()) -> api.LinkActed:
    return api.LinkActed(is_done=not problems, topics=tuple(each.name for each in topics), problems=tuple(problems))


async def _pause(context: Context, link: Link, request: api.ChangeLinkRequest) -> api.LinkActed:
    is_paused = request.action == "pause"
    if not is_paused and restored.is_link_held(context.metadata.state, link.name):
        message = f"the cluster was restored, and its links are on hold: run `{RELEASE_COMMAND} --only links`"
        return _acted([], [problem("", "LinkPaused", message)])
    before, after = (TopicState.FOLLOWING, TopicState.PAUSED)[:: 1 if is_paused else -1]
    if request.topics or request.pattern is not None:
        selected, problems = context.select(link.name, request.topics, request.pattern)
        for each in selected:
            if each.row.state not in (before, after) and (is_paused or not links.can_resume(each.row)):
                problems.append(problem(each.name, "NotFollowing", f"it is {each.row.state}"))
        if link.is_paused and not is_paused:
            problems.append(problem("", "LinkPaused", "the whole link is paused: resume it without naming topics"))
    else:
        topics = context.topics(link.name)
        selected = [] if is_paused else [each for each in topics if each.row.state is before]
        message = "its cut-over is running: wait for it, or abort it"
        problems = [
            problem(t.name, "Draining", message) for t in topics if is_paused and t.row.state is TopicState.DRAINING
        ]
        if not problems:
            await definitions.store(context, replace(link, is_paused=is_paused))
    if not problems:
        now_ms = context.clock.now_ms()
        await context.change(
            [each.changed(state=after, since_ms=now_ms) for each in selected if each.row.state is before]
            + [
                t.changed(state=after, since_ms=now_ms, reason="", detail="")
                for t in selected
                if links.can_resume(t.row)
            ]
        )
    return _acted(selected, problems)


async def _abort(context: Context, link: Link, request: api.ChangeLinkRequest) -> api.LinkActed:
    """End the cut-overs that the selected topics belong to, and give demoted topics their writes back."""
    topics = context.topics(link.name)
    selected = topics
    problems: list[api.LinkProblem] = []
    if request.topics or request.pattern is not None:
        selected, problems = context.select(link.name, request.topics, request.pattern)
        for each in selected:
            if each.name in request.topics and each.row.state in (TopicState.PROMOTED, TopicState.FAILING_OVER):
                problems.append(problem(each.name, "TooLate", f"it is {each.row.state}, which cannot be undone"))
    cutovers = {each.row.since_ms for each in selected if each.row.state is TopicState.DRAINING}
    draining = [each for each in topics if each.row.state is TopicState.DRAINING and each.row.since_ms in cutovers]
    demoting = [each for each in selected if each.row.state is TopicState.DEMOTING]
    if not problems:
        now_ms = context.clock.now_ms()
        await context.change(
            [given_up(each, "Aborted", "The cut-over was aborted.", now_ms) for each in draining]
            + [each.changed(state=TopicState.PROMOTED, since_ms=now_ms) for each in demoting]
        )
    return _acted([*draining, *demoting], problems)


async def _delete_copies(context: Context, link: Link, request: api.ChangeLinkRequest) -> api.LinkActed:
    """Delete copies. The controller links a topic again unless its name is left out."""
    state = context.metadata.state
    left_out = links.left_out_topics(state, link.name)
    dropped = [name for name in request.topics if name in left_out and state.topic(name) is None]
    named = [name for name in request.topics if name not in dropped]
    selected, problems = ([], []) if dropped and not named else context.select(link.name, named, request.pattern)
    for each in selected:
        if each.row.state not in (TopicState.FOLLOWING, TopicState.PAUSED, TopicState.FAILED):
            problems.append(problem(each.name, "NotFollowing", f"it is {each.row.state}, so it is not only a copy"))
        elif each.row.has_fenced_source:
            problems.append(problem(each.name, "Fenced", "its fence at the source has not been lifted yet"))
        elif is_protected(state, each.name):
            problems.append(problem(each.name, "Protected", f"it cannot be deleted while {PROTECTION_CONFIG} is true"))
    names = (*dropped, *(each.name for each in selected))
    if request.action == "recopy" and not problems:
        problems += await _missing_at_source(context, link, names)
    if problems:
        return _acted(selected, problems)
    is_dropped = request.action == "drop"
    await context.metadata.submit(links.leaving_out(link.name, *((names, ()) if is_dropped else ((), names))))
    # SAFETY: the change fails if a topic was promoted since it was read, and a paused topic cannot be promoted.
    await context.change(t.changed(state=TopicState.PAUSED) for t in selected if t.row.state is TopicState.FOLLOWING)
    now_ms = context.clock.now_ms()
    deletions = (DeleteTopic(topic_id=each.topic.topic_id, now_ms=now_ms) for each in selected)
    await asyncio.gather(*map(context.metadata.submit, deletions))
    return api.LinkActed(is_done=True, topics=names)


async def _missing_at_source(context: Context, link: Link, names: Sequence[str]) -> list[api.LinkProblem]:
    """Return a problem for each topic that could not be copied again. The local copy may be the only one left."""
    try:
        async with asyncio.timeout(definitions.SOURCE_TIMEOUT_S):
            topics = (await context.leaders.source_of(link).metadata(names)).topics
    except (SourceError, TimeoutError) as error:
        return [source_problem(error)]
    message = "the source lacks it or the link no longer selects it, so the copy is kept: `drop` deletes it"
    return [problem(name, "SourceGone", message) for name in names if topics[name].error or not link.covers_topic(name)]


async def _move_groups(context: Context, link: Link, request: api.ChangeLinkRequest) -> api.LinkActed:
    groups = set(request.groups)
    if request.all_groups and link.copies_groups:
        source = context.leaders.source_of(link)
        topics = {each.name for each in context.topics(link.name)}
        try:
            async with asyncio.timeout(definitions.SOURCE_TIMEOUT_S):
                groups |= await readers.copied(source, link, await all_groups(source), topics)
        except (SourceError, TimeoutError) as error:
            return api.LinkActed(is_done=False, problems=(source_problem(error),))
        if request.action == "move-group":  # only a request that names a group takes its late commits
            groups -= Notes.LATE_COMMITS.of(context.metadata.state, link.name).keys() - set(request.groups)
    if request.action == "return":
        refused = await context.groups.move_back(link.name, sorted(groups))
    else:
        refused = await context.groups.move(link.name, sorted(groups), force=request.force)
    problems = tuple(problem(name, "GroupNotReady", why) for name, why in sorted(refused.items()))
    return api.LinkActed(is_done=not problems, groups=tuple(sorted(groups)), problems=problems)
