"""Starts cut-overs, failovers and demotions, after checking that they are safe. `cutover` finishes them."""

import asyncio
import logging
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Final
from uuid import UUID

from automq_broker.contract.admin import links as api
from automq_broker.contract.offset_gaps import CONSUMER_ADVICE, GAP_OFFSETS
from automq_broker.contract.terminal import shell_command
from automq_broker.link.control import definitions, fence, guarantees, health, last_known, readers, source_gaps
from automq_broker.link.control.context import Context, Linked, all_groups, error_name, listed, problem, source_problem
from automq_broker.link.control.discovery import mismatch
from automq_broker.link.control.monitor import Measurement, Monitor
from automq_broker.link.control.topic_sync import link_topics, sync_configs
from automq_broker.link.rules.groups import Concern
from automq_broker.link.source import (
    CLUSTER,
    Position,
    Rights,
    Source,
    SourceDenied,
    SourceError,
    SourceUnsupported,
    lacks,
)
from automq_broker.metadata import features, keyspaces, links
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.links import EARLIEST, Link, NewLinkedTopic, TopicState
from automq_broker.security.acls import AclIndex, Kind, Operation, Resource

audit = logging.getLogger("automq.audit")

LAG_MAX_S: Final = 5.0
"""The largest lag at which a cut-over may begin. Producers wait while the rest is copied."""

_FEW_OFFSETS: Final = 1000
"""A new copy's lag in seconds is small however much remains. This many offsets may remain even then."""


@dataclass(kw_only=True)
class _Plan:
    """What the checks before a cut-over found."""

    problems: list[api.LinkProblem]
    warnings: list[api.LinkProblem] = field(default_factory=list)
    to_fence: set[str] = field(default_factory=set)
    to_open: set[str] = field(default_factory=set)


async def promote(context: Context, monitor: Monitor, request: api.PromoteRequest) -> api.LinkActed:
    """Start the cut-over of the selected topics, unless one of them has a problem."""
    await context.metadata.submit(CATCH_UP)
    link = context.link(request.link)
    selected, problems = context.select(link.name, request.topics, request.pattern)
    plan = _Plan(problems=problems)
    batch = [each for each in selected if each.row.state not in (TopicState.DRAINING, TopicState.PROMOTED)]
    for each in batch:
        if each.row.state is not TopicState.FOLLOWING or link.is_paused:
            state = TopicState.PAUSED if each.row.state is TopicState.FOLLOWING else each.row.state
            problems.append(
                problem(each.name, "NotFollowing", f"it is {state}, and only a following topic is promoted")
            )
    if batch and not problems:
        try:
            async with asyncio.timeout(definitions.SOURCE_TIMEOUT_S):
                await _check(context, monitor, link, batch, request, plan)
        except (SourceError, TimeoutError) as error:
            problems.append(source_problem(error))
    is_done = not problems and not request.dry_run
    if is_done and batch:
        await _begin(context, link, batch, request, plan)
    names = tuple(each.name for each in selected)
    return api.LinkActed(
        is_done=is_done,
        topics=names,
        problems=tuple(problems),
        warnings=tuple(plan.warnings),
        fence_scope=fence.SCOPE if batch and not problems and not request.producers_stopped else "",
    )


async def _check(
    context: Context, monitor: Monitor, link: Link, batch: Sequence[Linked], request: api.PromoteRequest, plan: _Plan
) -> None:
    measured = await monitor.measure(link)
    if measured.source_problem is not None:
        plan.problems.append(measured.source_problem)
        return
    plan.problems += filter(None, (_copy_problem(each, measured) for each in batch))
    for each in batch:
        if (lag := measured.lags.get(each.name)) is not None and lag.open_transactions:
            message = "it has an open transaction, and the cut-over waits for its end: stop transactional producers"
            plan.warnings.append(problem(each.name, "OpenTransaction", message))
        if lag is not None and lag.is_unchecked:
            message = "it lagged by more than delete.retention.ms, and the cut-over waits until its keys are compared"
            plan.warnings.append(problem(each.name, "KeysUnchecked", message))
    plan.warnings += health.stale_offset_warnings(context, link) + health.gap_warnings(context, link, batch)
    source = context.leaders.source_of(link)
    if not plan.problems:
        await _check_starts(context, source, batch, plan, is_whole=link.from_ms == EARLIEST)
    await _check_groups(context, link, measured, {each.name for each in batch}, plan)
    rights = await _check_rights(source, batch, plan)
    if measured.source is not None and measured.source.is_msk and not request.producers_stopped:
        plan.problems.append(_no_fence(fence.NOT_ON_MSK, "revoke kafka-cluster:WriteData in their IAM policies, "))
    elif not request.producers_stopped:
        await _plan_fence(source, batch, rights, plan, may_probe=not request.dry_run and not plan.problems)
    if not request.dry_run and not plan.problems:
        refused = (await sync_configs(context, link, [each.name for each in batch])).refused
        plan.problems += (problem(name, "PolicyViolation", why) for name, why in refused.items())
        if measured.source is not None and measured.source.is_automq:
            await source_gaps.store(context, link, batch)
    plan.problems += guarantees.missing(context, link, batch, is_failover=False)
    plan.warnings += guarantees.hold_warnings(context, batch)


def _copy_problem(linked: Linked, measured: Measurement) -> api.LinkProblem | None:
    assert measured.source is not None
    topic, lag = measured.source.topics.get(linked.name), measured.lags.get(linked.name)
    if topic is None:
        return problem(
            linked.name, "SourceGone", "the source does not list it: it was deleted, or the login lacks an ACL"
        )
    if (found := mismatch(linked, topic)) is not None:
        return problem(linked.name, *found)
    if len(topic.partitions) > len(linked.topic.partitions):
        return problem(linked.name, "Lagging", "its new partitions are not copied yet")
    if lag is None or not lag.is_reported:
        return problem(linked.name, "Lagging", "a leader of its partitions has not reported its progress")
    is_short = lag.gain_per_second > 0 and lag.lag <= lag.gain_per_second * LAG_MAX_S
    if lag.lag_seconds > LAG_MAX_S or (lag.lag > max(lag.copied, _FEW_OFFSETS) and not is_short):
        why = f" ({lag.leader_error})" if lag.leader_error else ""
        return problem(linked.name, "Lagging", f"the copy is {lag.lag} offsets and {lag.lag_seconds:.0f} s behind{why}")
    return None


async def _check_starts(
    context: Context, source: Source, batch: Sequence[Linked], plan: _Plan, *, is_whole: bool
) -> None:
    """Refuse a copy that begins after the source's start, unless the link has a start time and the topic is not compacted.

    A whole copy lacks the records that the source has undeleted, or that a former start time left out. The start time
    shortens a topic that becomes compacted only later, and in release 0.2.0 every topic. Such a copy can lack live keys.
    """
    state = context.metadata.state
    # ORDER: the copy's starts first, because a whole copy follows the source's starts and is never ahead of them.
    starts = {
        key: head.start_offset
        for each in batch
        if is_whole or links.is_compacted(each.topic.configs.get("cleanup.policy"))
        for key in each.partitions
        if (head := state.stream_head(each.topic.partitions[key.partition].stream_id)) and head.start_offset
    }
    found = await source.list_offsets(list(starts), Position.START) if starts else {}
    problems = {}
    for key, start in starts.items():
        if found[key].error:
            message = f"the source answers {error_name(found[key].error)} for its start offset"
            problems[key.topic] = problem(key.topic, "Lagging", message)
        elif found[key].offset < start:
            why = (
                "it lacks the source's oldest records"
                if is_whole
                else "it is compacted, and the start time left out keys"
            )
            message = f"{why}: `automq link recopy` copies it whole"
            problems[key.topic] = problem(key.topic, "Missing", message)
    plan.problems += problems.values()


async def _check_groups(context: Context, link: Link, measured: Measurement, topics: set[str], plan: _Plan) -> None:
    """Refuse while a group, linked or not, consumes one of the topics at the source. It would miss all later records.

    Also refuse while a reader of them that the link does not select has no offsets here yet.

    Consumers that assign their own partitions cannot be seen, so their groups only get a warning. So does a Kafka
    Connect cluster, whose workers read their internal topics without a group.
    """
    source, moved = context.leaders.source_of(link), links.moved_groups(context.metadata.state, link.name)
    groups = await source.describe_groups(await all_groups(source))
    noticed = {each.name for each in measured.groups.groups if each.reason in (Concern.NEEDS_MOVE, Concern.BLOCKED)}
    assigning = {name for name, group in groups.items() if group.is_simple or name in noticed} - moved.keys()
    # A classic group shows no topics while it rebalances, so its committed offsets stand in for them.
    requested = assigning | {name for name, group in groups.items() if group.members and not group.topics}
    for name, committed in (await source.group_offsets(requested) if requested else {}).items():
        read = groups[name].topics | {each.topic for each in committed.offsets}
        groups[name] = groups[name]._replace(topics=read)
    for name, group in sorted(groups.items()):
        if group.error:
            message = f"the source answers {error_name(group.error)}, so its members are unknown"
            plan.problems.append(problem(name, "GroupUnknown", message))
        elif group.members and (own := sorted(group.topics & topics)):
            message = f"this group still reads {listed(own)} at the source: restart its consumers against this cluster"
            plan.problems.append(problem(name, "GroupActive", message))
        elif group.members and group.is_connect:
            message = (
                "Kafka Connect workers run at the source, and the link cannot see which topics they use: stop them "
                "before you promote their config, offset and status topics, or topics that their connectors write"
            )
            plan.warnings.append(problem(name, "ConnectActive", message))
        elif name in assigning and name not in links.OWN_GROUPS and group.topics & topics:
            move = shell_command("automq link move-group", link.name, name)
            advice = f"stop them and run `{move}`, or they time out here"
            if link.excludes_group(name):
                advice = "the link excludes it, so remove the exclusion, stop them and run move-group"
            message = (
                "its offsets were committed without a member. If it has consumers that assign their own partitions, "
                f"they get no more records at the source: {advice}"
            )
            plan.warnings.append(problem(name, Concern.NEEDS_MOVE.value, message))
    copied = {each.name for each in measured.groups.groups}
    others = [name for name, group in groups.items() if not group.error and name not in copied]
    found = await readers.unnamed(source, link, others, topics)
    if waiting := sorted(found.known | found.possible):
        plan.problems.append(problem("", "Lagging", f"the offsets of {listed(waiting)} are not copied yet"))


async def _check_rights(source: Source, batch: Sequence[Linked], plan: _Plan) -> Rights:
    """Report the rights on the topics that the cut-over needs and the login lacks, and return the login's rights."""
    try:
        rights = await source.rights([each.name for each in batch], ())
    except (SourceDenied, SourceUnsupported):
        return {}
    for each in batch:
        if lacks(rights, Operation.READ, Resource(Kind.TOPIC, each.name)):
            plan.problems.append(problem(each.name, "SourceRefused", "the login needs Read on this topic"))
        if lacks(rights, Operation.DESCRIBE_CONFIGS, Resource(Kind.TOPIC, each.name)):
            message = "the login lacks DescribeConfigs on it, so it keeps the configs that were last copied"
            plan.warnings.append(problem(each.name, "SourceRefused", message))
    return rights


def _no_fence(why: str, advice: str = "") -> api.LinkProblem:
    message = (
        f"{why}, so writes to it cannot be stopped: make sure that every producer has stopped or uses this cluster, "
        f"{advice}then add --producers-stopped"
    )
    return problem("", "NoFence", message)


async def _plan_fence(source: Source, batch: Sequence[Linked], rights: Rights, plan: _Plan, *, may_probe: bool) -> None:
    try:
        found, why = await source.acls(), "the source has no authorizer"
    except (SourceDenied, SourceUnsupported) as refusal:
        found, why = None, f"the link cannot manage the source's ACLs ({refusal})"
    if found is None:
        plan.problems.append(_no_fence(why))
        return
    present, index = set(found), AclIndex(found)
    plan.to_fence = {each.name for each in batch if fence.deny_rule(each.name) not in present}
    creates_acls = plan.to_fence or any(each.row.has_fenced_source for each in batch)
    if creates_acls and lacks(rights, Operation.ALTER, CLUSTER):
        plan.problems.append(_no_fence("the login lacks Alter on the source's cluster"))
        return
    uncovered = {name for name in plan.to_fence if not index.covering(Resource(Kind.TOPIC, name))}
    if not uncovered:
        return
    allows = await fence.allows_by_default(source, may_probe=may_probe)
    if allows:
        plan.to_open = uncovered
    elif allows is None and may_probe:
        message = (
            f"no ACL covers {listed(sorted(uncovered))} at the source, and its default is unknown: after the fence, "
            "only super users can read there"
        )
        plan.warnings.append(problem("", "ReadersLockedOut", message))


async def _begin(
    context: Context, link: Link, batch: Sequence[Linked], request: api.PromoteRequest, plan: _Plan
) -> None:
    taken = {each.row.since_ms for each in context.topics(link.name) if each.row.state is TopicState.DRAINING}
    now_ms = context.clock.now_ms()
    while now_ms in taken:  # the time identifies the topics of one cut-over
        now_ms += 1
    await context.change(
        each.changed(
            state=TopicState.DRAINING,
            since_ms=now_ms,
            deadline_ms=now_ms + 1000 * request.timeout_seconds,
            cutover_topics=len(batch),
            reason="",
            detail="",
            producers_stopped=request.producers_stopped,
            may_seal=request.producers_stopped,
            has_fenced_source=each.row.has_fenced_source or each.name in plan.to_fence,
            has_opened_source=each.row.has_opened_source or each.name in plan.to_open,
        )
        for each in batch
    )
    note("cut-over started", link, [each.name for each in batch])


async def fail_over(context: Context, monitor: Monitor, request: api.FailoverRequest) -> api.LinkActed:
    """Report what a failover of the selected topics would lose, and start it if the request accepts the loss."""
    await context.metadata.submit(CATCH_UP)
    measured = await monitor.measure(context.link(request.link))
    link = context.link(request.link)
    selected, problems = context.select(link.name, request.topics, request.pattern)
    batch = [each for each in selected if each.row.state not in (TopicState.FAILING_OVER, TopicState.PROMOTED)]
    for each in batch:
        if each.row.state is TopicState.DEMOTING:
            problems.append(problem(each.name, "NotFollowing", "it is being demoted: `automq link abort` undoes that"))
    names = tuple(each.name for each in selected)
    others = {t.name for t in context.topics(link.name) if links.unpromoted(t.topic.configs)}.difference(names)
    warnings = [loss for each in batch for loss in _losses(each, measured)]
    warnings += guarantees.missing(context, link, batch, is_failover=True)
    if batch and measured.source_problem is None:
        message = "the source answers, and its producers can still write: `automq link promote` loses nothing"
        warnings.append(problem("", "SourceReachable", message))
    if batch and (link.groups or measured.groups.groups):
        message = "releases their groups at the offsets that were last copied, so consumers can read some records again"
        warnings.append(problem("", "GroupsReleased", message))
    if batch:
        warnings.append(_offsets_warning(context))
    is_done = request.accept_loss and not problems
    if is_done:
        await last_known.store(context, link, measured, {each.name for each in batch})
        now_ms = context.clock.now_ms()
        await context.change(
            each.changed(state=TopicState.FAILING_OVER, since_ms=now_ms, reason="", detail="") for each in batch
        )
        if not others:
            await definitions.store(context, replace(context.link(link.name), is_failed_over=True))
        note("failover started", link, names)
    return api.LinkActed(is_done=is_done, topics=names, problems=tuple(problems), warnings=tuple(warnings))


def _offsets_warning(context: Context) -> api.LinkProblem:
    if features.has_safe_level(context.metadata.state):
        message = f"makes new records skip at least {GAP_OFFSETS} offsets, so that consumers miss none of them"
        return problem("", "OffsetsSkipped", f"{message}. {CONSUMER_ADVICE}")
    message = (
        "gives new records the offsets of lost ones, so consumers that store their own offsets can skip them. "
        "`automq cluster finish-upgrade` prevents that, if you run it before the failover"
    )
    return problem("", "OffsetsReused", message)


def _losses(linked: Linked, measured: Measurement) -> list[api.LinkProblem]:
    lag = measured.lags.get(linked.name)
    if lag is None:
        return []
    count = lag.lag + lag.lacking
    late = f"whatever the source accepted in the last {lag.lag_seconds:.0f} s"
    if lag.is_current and measured.source_problem is None:
        message = f"loses {count} offsets, and whatever the source accepts from now on"
    elif count:
        message = f"loses at least {count} offsets, including {late}"
    elif _has_caught_up(linked):
        message = f"loses an unknown number of offsets: {late}"
    else:
        message = "loses an unknown number of offsets: the copy is not known to have reached the source's end"
    losses = [problem(linked.name, "RecordsLost", message)]
    if lag.open_transactions:
        message = f"aborts {lag.open_transactions} open transactions, which other partitions may have committed"
        losses.append(problem(linked.name, "TransactionsAborted", message))
    return losses


def _has_caught_up(linked: Linked) -> bool:
    times = linked.row.caught_up_ms
    return len(times) == len(linked.topic.partitions) and all(times)


async def demote(context: Context, request: api.ReverseRequest) -> api.LinkActed:
    """Stop writes to local topics so that they can follow the link's source. It is done once all of them are sealed."""
    await context.metadata.submit(CATCH_UP)
    link = context.link(request.link)
    async with definitions.connected(context, link) as (_, source):
        state = context.metadata.state
    problems, new, changes = [], [], []
    for name in dict.fromkeys(request.topics):
        local, remote = state.topic(name), source.topics.get(name)
        row = None if local is None else links.linked(local.configs)
        if row is not None and row.state is not TopicState.PROMOTED:
            if row.link != link.name:
                problems.append(problem(name, "OtherLink", f"link {row.link} copies it"))
        elif local is None or remote is None or remote.error:
            problems.append(problem(name, "NotLinked", "it must exist in both clusters"))
        elif not link.is_paused:
            problems.append(problem(name, "NotPaused", f"link {link.name} must be paused while topics are demoted"))
        elif row is not None and row.link == link.name:
            fresh = links.LinkedTopic(
                link=link.name,
                state=TopicState.DEMOTING,
                source_topic_id=UUID(bytes=remote.topic_id),
                since_ms=context.clock.now_ms(),
            )
            changes.append(links.change_of(local, row, fresh))
        else:
            new.append(
                NewLinkedTopic(
                    name=name,
                    topic_id=local.topic_id,
                    partitions=len(local.partitions),
                    source_topic_id=UUID(bytes=remote.topic_id),
                    state=TopicState.DEMOTING,
                )
            )
    if problems:
        return api.LinkActed(is_done=False, topics=request.topics, problems=tuple(problems))
    if new or changes:
        await context.groups.follow_again(link.name)
        await definitions.store(context, replace(link, is_failed_over=False))
    await context.change(changes)
    if new:
        await link_topics(context, link, new)
    if new or changes:
        note("demotion started", link, request.topics)
    rules = keyspaces.ACLS.read(context.metadata.state)
    message = "an ACL of an earlier cut-over denies writes at the old primary: delete it before you reverse again"
    warnings = [problem(name, "Fenced", message) for name in request.topics if fence.deny_rule(name) in rules]
    named = set(request.topics)
    is_done = all(
        t.is_sealed for t in context.topics(link.name) if t.name in named and t.row.state is TopicState.DEMOTING
    )
    return api.LinkActed(is_done=is_done, topics=request.topics, warnings=tuple(warnings))


def note(event: str, link: Link, subjects: Sequence[str]) -> None:
    """Write an action to the audit log."""
    audit.info(event, extra={"link": link.name, "subjects": listed(subjects, 20), "by": "(admin token)"})
