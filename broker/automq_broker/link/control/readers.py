"""Finds the source's groups that read a link's topics. The link copies their offsets unless it excludes them."""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.link.control.context import Linked
from automq_broker.link.source import Source
from automq_broker.metadata.links import Link, TopicState


class Readers(NamedTuple):
    """The groups that have offsets in some topics at the source, and those whose offsets the source does not show."""

    known: set[str]
    possible: set[str]


async def among(source: Source, groups: Collection[str], topics: Collection[str]) -> Readers:
    """Return those of the groups that read the topics. Raises SourceError."""
    found = Readers(known=set(), possible=set())
    if not groups or not topics:
        return found
    slicer = TimeSlicer(priority=Priority.HIGH)
    for name, answer in (await source.group_offsets(groups)).items():
        if answer.error:
            found.possible.add(name)
        elif any(key.topic in topics for key in (*answer.offsets, *answer.pending)):
            found.known.add(name)
        await slicer.spend(1 + len(answer.offsets))
    return found


async def unnamed(source: Source, link: Link, groups: Iterable[str], topics: Collection[str]) -> Readers:
    """Return the readers among the groups that the link neither selects nor excludes. Raises SourceError."""
    return await among(source, [each for each in groups if not link.names_group(each)], topics)


async def copied(source: Source, link: Link, groups: Collection[str], topics: Collection[str]) -> set[str]:
    """Return the groups that the link selects, and the others whose offsets it may have to copy. Raises SourceError."""
    others = await unnamed(source, link, groups, topics)
    return {*filter(link.selects_group, groups), *others.known, *others.possible}


def with_source_offsets(topics: Iterable[Linked]) -> set[str]:
    """Return the names of the topics whose offsets at the source are valid here."""
    return {each.name for each in topics if not each.row.has_failed_over and each.row.state is not TopicState.DEMOTING}
