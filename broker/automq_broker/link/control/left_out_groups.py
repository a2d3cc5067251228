"""Finds the source's groups that have offsets in a link's topics, and that the link neither selects nor excludes.

Such a group would start here without offsets, and skip its unread records. It prevents a promotion and the link's
deletion. The controller also keeps a note of it, so that the status and a failover can name it without the source.
"""

from collections.abc import Collection, Iterable, Sequence
from typing import Final

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.contract.admin.links import LinkProblem
from automq_broker.link.control.context import Context, Linked, all_groups, listed, problem
from automq_broker.link.rules.groups import source_error
from automq_broker.link.rules.notes import Notes
from automq_broker.link.source import Source
from automq_broker.metadata.links import Link, TopicState

CHECK_INTERVAL_S: Final = 60.0
_NOTES_MAX: Final = 100
_NAMES_MAX: Final = 20


async def readers(source: Source, groups: Collection[str], topics: Collection[str]) -> dict[str, str]:
    """Return those of the groups that may have offsets in the topics, each with the reason. Raises SourceError."""
    found, slicer = {}, TimeSlicer(priority=Priority.HIGH)
    for name, answer in (await source.group_offsets(groups) if groups and topics else {}).items():
        if answer.error:
            found[name] = source_error(answer.error)
        elif own := sorted({key.topic for key in (*answer.offsets, *answer.pending) if key.topic in topics}):
            found[name] = f"it has offsets in {listed(own, 3)}"
        await slicer.spend(1 + len(answer.offsets))
    return found


async def find(source: Source, link: Link, groups: Iterable[str], topics: Collection[str]) -> dict[str, str]:
    """Return those of the source's groups that the link leaves out, each with the reason. Raises SourceError."""
    return await readers(source, [each for each in groups if not link.names_group(each)], topics)


def with_source_offsets(topics: Iterable[Linked]) -> set[str]:
    """Return the names of the topics whose offsets at the source are valid here."""
    return {each.name for each in topics if not each.row.has_failed_over and each.row.state is not TopicState.DEMOTING}


async def update_notes(context: Context, link: Link) -> None:
    """Store which groups the link leaves out now. Raises the errors in `TRANSIENT`, and then keeps the earlier notes."""
    found: dict[str, str] = {}
    if topics := with_source_offsets(context.topics(link.name)):
        source = context.leaders.source_of(link)
        found = dict(sorted((await find(source, link, await all_groups(source), topics)).items())[:_NOTES_MAX])
    before = Notes.GROUPS_LEFT_OUT.of(context.metadata.state, link.name)
    if found != before:
        await context.metadata.submit(Notes.GROUPS_LEFT_OUT.changing(link.name, found, before.keys() - found.keys()))


def noted(context: Context, link: Link, topics: Sequence[Linked]) -> list[LinkProblem]:
    """Return the problem of the groups that the last check found, unless the link has named them since."""
    notes = Notes.GROUPS_LEFT_OUT.of(context.metadata.state, link.name)
    groups = [each for each in notes if not link.names_group(each)]
    return problems(groups) if groups and with_source_offsets(topics) else []


def problems(groups: Collection[str]) -> list[LinkProblem]:
    """Return one problem that names these groups, if there are any."""
    message = (
        "these groups would start here without their offsets, and skip unread records. Select them in the link "
        f"(--groups, spec.groups), or exclude them (--exclude-groups, where .* means all others): "
        f"{listed(sorted(groups), _NAMES_MAX)}"
    )
    return [problem("", "GroupsLeftOut", message)] if groups else []
