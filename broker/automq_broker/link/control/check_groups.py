"""The part of a link's check about consumer groups: those that could not move, or would not read the same records."""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import Final

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.link.control.context import listed, problem
from automq_broker.link.control.findings import Findings
from automq_broker.link.rules.groups import Concern, source_error
from automq_broker.link.source import GroupOffsets, Position, Source, SourceMetadata, TopicPartition
from automq_broker.metadata.links import Link

_GROUP_COST: Final = 10
_WARNINGS: Final = {
    "GroupUnknown": "a cut-over is refused while the login cannot describe these groups",
    "GroupReadsOtherTopics": "these groups also have offsets in topics that the link does not select. Link those "
    "topics before the groups move, or before the source expires the offsets",
    Concern.IN_GAP: "the start time leaves out records that these groups have not read",
    Concern.NEEDS_MOVE: "these groups have never had a member. Consumers that assign their own partitions wait here "
    "until you stop them at the source and run `automq link move-group`",
    "StaleOffsets": "these groups have an offset beyond the source's end. It is copied as it is, so "
    "auto.offset.reset applies here as at the source",
}


async def check_groups(
    source: Source,
    link: Link,
    metadata: SourceMetadata,
    findings: Findings,
    *,
    groups: Sequence[str],
    ranges: Mapping[TopicPartition, range],
    shortened: Collection[TopicPartition],
) -> None:
    """Add findings about all the source's `groups`.

    `ranges` has the offsets that the link would copy, and `shortened` the partitions that lose some to the start time.
    """
    described = await findings.look_up("the groups' members", source.describe_groups(groups)) or {}
    offsets = await findings.look_up("the groups' offsets", source.group_offsets(groups)) or {}
    named: dict[str, list[str]] = defaultdict(list)
    refused: dict[int, list[str]] = defaultdict(list)
    ahead: list[tuple[str, TopicPartition, int]] = []
    slicer = TimeSlicer(priority=Priority.HIGH)
    for name, group in described.items():
        found = offsets.get(name, GroupOffsets(0, {}))
        own = {key: value.offset for key, value in found.offsets.items() if key in ranges}
        if error := group.error or found.error:
            (refused[error] if link.selects_group(name) else named["GroupUnknown"]).append(name)
        elif own and not link.excludes_group(name):
            topics = {key.topic for key in found.offsets}
            if others := sorted(each for each in topics if each in metadata.topics and not link.covers_topic(each)):
                named["GroupReadsOtherTopics"].append(f"{name} ({listed(others, 3)})")
            if any(key in shortened and offset < ranges[key].start for key, offset in own.items()):
                named[Concern.IN_GAP].append(name)
            if group.is_simple:
                named[Concern.NEEDS_MOVE].append(name)
            ahead += ((name, key, offset) for key, offset in own.items() if offset > ranges[key].stop)
        await slicer.spend(_GROUP_COST + len(found.offsets))
    if ahead:  # ORDER: the ends are read again, because a group may have read on since `ranges` was measured
        querying = source.list_offsets({key for _, key, _ in ahead}, Position.LOG_END)
        if ends := await findings.look_up("the source's ends", querying):
            named["StaleOffsets"] = [
                *{name for name, key, at in ahead if not ends[key].error and at > ends[key].offset}
            ]
    for error, names in refused.items():
        message = f"the offsets of {listed(sorted(names))} cannot be read: {source_error(error)}"
        findings.problems.append(problem("", "SourceRefused", message))
    for reason, message in _WARNINGS.items():
        findings.warn_about(named[reason], str(reason), message)
