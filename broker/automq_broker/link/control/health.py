"""Lists the parts of a link that make no progress, and what else its user should know."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final

from automq_broker.contract.admin.links import LinkProblem
from automq_broker.contract.terminal import shell_command
from automq_broker.link.control import guarantees
from automq_broker.link.control.acl_sync import NOT_ENFORCED
from automq_broker.link.control.context import Context, Linked, listed, problem
from automq_broker.link.control.monitor import Measurement
from automq_broker.link.rules.groups import Concern
from automq_broker.link.rules.notes import Notes
from automq_broker.metadata import links
from automq_broker.metadata.links import Link, TopicState

_SEALING_MS: Final = 60_000
"""How long the leaders may take to seal in a failover or a demotion, which have no deadline of their own."""

_NAMES_MAX: Final = 20
_GROUP_STALLS: Final = {
    Concern.NOT_COPIED: "the offsets of these groups are not being copied",
    Concern.BLOCKED: "consumers of these groups time out here until you run `automq link move-group`",
}
_GROUP_WARNINGS: Final = {
    Concern.NEEDS_MOVE: "these groups got offsets without a member, from an admin tool or from consumers that assign "
    "their own partitions. Such consumers wait here until you stop them at the source and run `automq link move-group`",
    Concern.IN_GAP: "these groups had not read offsets that the source deleted before they were copied",
    Concern.AT_BOTH: "these groups run here and at the source, so both read the same records",
    Concern.WAITING: "clients of these groups wait here until the groups can move",
}
_LATE_COMMITS: Final = (
    "these groups have committed at the source since they moved, so they read records twice. Stop their consumers in "
    "both clusters and run `automq link move-group`, which takes the higher offsets"
)
_HIDDEN_MISSED: Final = (
    "the source hid records before they were copied, so the copy has deleted all earlier ones. Only the source can "
    "undelete them. Do that and run `automq link recopy`, or purge them at the source"
)
_DESELECTED: Final = (
    "the link now excludes these groups, so any offsets that it copied are stale, and they would read records "
    "twice here. Remove the exclusion before they move"
)


def stalls(context: Context, link: Link, topics: Sequence[Linked], measured: Measurement | None) -> list[LinkProblem]:
    """Return the parts that make no progress. Those that need the source are left out while it has a problem."""
    found: list[LinkProblem] = []
    now_ms = context.clock.now_ms()
    for each in topics:
        is_sealing = each.row.state in (TopicState.FAILING_OVER, TopicState.DEMOTING) and not each.is_sealed
        if is_sealing and now_ms - each.row.since_ms > _SEALING_MS:
            message = f"it is still {each.row.state}: a leader or the bucket is unavailable, or a transaction is open"
            found.append(problem(each.name, "CutoverStalled", message))
    if measured is None or measured.source_problem is not None:
        return found
    steps = Notes.FAILING_STEPS.of(context.metadata.state, link.name)
    found += (problem("", reason, message) for reason, message in sorted(steps.items()))
    found += (problem("", Concern.NOT_COPIED.value, f"group offsets at {text}") for text in measured.groups.stalls)
    found += _about_groups(measured, _GROUP_STALLS)
    for each in () if link.is_paused else topics:
        if each.row.state in (TopicState.FOLLOWING, TopicState.DRAINING) and (lag := measured.lags.get(each.name)):
            if lag.stall:
                found.append(problem(each.name, "CopyStalled", lag.stall))
            if lag.lacking:
                recopy = shell_command("automq link recopy", link.name, each.name)
                message = f"the copy lacks the source's oldest {lag.lacking} offsets. If this lasts, run `{recopy}`"
                found.append(problem(each.name, "StartDiffers", message))
            elif each.name in measured.missed_hidden:
                found.append(problem(each.name, "HiddenRecordsMissed", _HIDDEN_MISSED))
            if lag.forwarding_error:
                found.append(problem(each.name, "ForwardingFailed", lag.forwarding_error))
    return found


def warnings(context: Context, link: Link, topics: Sequence[Linked], measured: Measurement | None) -> list[LinkProblem]:
    """Return what stops nothing, but needs a decision."""
    found = [] if measured is None else list(_about_groups(measured, _GROUP_WARNINGS))
    if link.copies_acls and not context.access.is_enforced:
        found.append(problem("", "NoAuthorizer", f"the copied ACLs have no effect: {NOT_ENFORCED}"))
    found += guarantees.missing(context, link, topics, is_failover=True)
    return found + stale_offset_warnings(context, link) + gap_warnings(context, link, topics)


def stale_offset_warnings(context: Context, link: Link) -> list[LinkProblem]:
    """Return warnings about the groups whose commits at the source are not copied, although they have offsets here."""
    state = context.metadata.state
    late = Notes.LATE_COMMITS.of(state, link.name).keys() & links.moved_groups(state, link.name).keys()
    deselected = Notes.GROUPS_DESELECTED.of(state, link.name)
    found = (
        (Concern.LATE_COMMITS.value, _LATE_COMMITS, sorted(each for each in late if not link.excludes_group(each))),
        ("GroupsDeselected", _DESELECTED, sorted(filter(link.excludes_group, deselected))),
    )
    return [problem("", reason, f"{text}: {listed(names, _NAMES_MAX)}") for reason, text, names in found if names]


def gap_warnings(context: Context, link: Link, topics: Sequence[Linked]) -> list[LinkProblem]:
    """Return a warning for each topic of which the source deleted offsets before they were copied."""
    found = []
    for each in topics:
        if gaps := links.gaps(context.metadata.state, link, each.topic):
            index, latest = max(gaps.items(), key=lambda item: item[1].at_ms)
            message = (
                f"the source deleted {sum(gap.offsets for gap in gaps.values())} offsets before they were copied, "
                f"most recently {latest.start} to {latest.end - 1} of partition {index}"
            )
            found.append(problem(each.name, "RecordsMissed", message))
    return found


def missed_offsets(context: Context, link: Link, linked: Linked) -> int:
    """Return the number of a topic's offsets that the source deleted before they were copied."""
    return sum(gap.offsets for gap in links.gaps(context.metadata.state, link, linked.topic).values())


def _about_groups(measured: Measurement, messages: dict[Concern, str]) -> Iterator[LinkProblem]:
    names = defaultdict(list)
    for each in measured.groups.groups:
        names[each.reason].append(each.name)
    for reason, message in messages.items():
        if names[reason]:
            yield problem("", reason.value, f"{message}: {listed(names[reason], _NAMES_MAX)}")
