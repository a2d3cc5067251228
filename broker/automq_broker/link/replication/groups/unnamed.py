"""Copies the offsets of the source's groups that read linked topics, and that the link neither selects nor excludes.

Once such a group has only copied offsets here, the link covers it like a selected one (`LocalGroups.covers`). A group
that has members or commits of its own here is never held back, and gets copies only where it has not committed.
"""

import asyncio
from collections.abc import Collection
from typing import NamedTuple

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.kernel.errors import ClientFault
from automq_broker.link.replication.groups.local import GROUP_COST, LocalGroups
from automq_broker.link.rules.groups import Concern, Detail, Offsets, Stored, changes_allowed, source_error
from automq_broker.link.source import TopicPartition
from automq_broker.wire import codes


class Outcome(NamedTuple):
    """What the status says about each reader that has its copies, and why each of the others lacks them."""

    details: dict[str, Detail]
    failures: dict[str, str]


async def copy_offsets(local: LocalGroups, group_ids: Collection[str]) -> Outcome:
    """Copy the offsets of groups that the link does not cover yet. Raises SourceError, NotMine and Retry."""
    outcome = Outcome(details={}, failures={})
    if not group_ids:
        return outcome
    found = await local.source.group_offsets(group_ids)
    topics = local.topics()
    slicer = TimeSlicer(priority=Priority.HIGH)
    changed = {}
    for group_id, answer in found.items():
        await slicer.spend(GROUP_COST + 3 * len(answer.offsets))
        if answer.error:
            outcome.failures[group_id] = source_error(answer.error)
        elif offsets := topics.shared(answer.offsets):
            outcome.details[group_id] = _detail(local, group_id, offsets)
            if _changes(local, group_id, offsets, offsets):
                changed[group_id] = answer
        elif topics.shared(dict.fromkeys(answer.pending)):
            outcome.details[group_id] = ("", "")
    if changed:
        topics = await local.topics_with_ends(changed.values())

    async def store(group_id: str) -> None:
        offsets = changed[group_id].offsets
        await slicer.spend(GROUP_COST + 3 * len(offsets))
        if local.link.names_group(group_id) or local.covers(group_id):
            return
        try:
            await local.commit(group_id, _changes(local, group_id, offsets, topics.capped(offsets)), (), topics)
        except ClientFault as fault:
            outcome.failures[group_id] = f"its offsets cannot be stored: {codes.message(fault.code)}"

    await asyncio.gather(*map(store, changed))
    return outcome


def _changes(local: LocalGroups, group_id: str, offsets: Offsets, capped: Offsets) -> dict[TopicPartition, Stored]:
    """Return the copies to store now. None of them replaces a commit of the group's own."""
    own = local.own_partitions(group_id)
    free = {key: value for key, value in capped.items() if key not in own}
    allowed = changes_allowed(offsets, free, local.offsets(group_id), {}, may_go_back=False)
    return local.differing(group_id, {key: value for key, value in allowed.items() if value.is_copy})


def _detail(local: LocalGroups, group_id: str, offsets: Offsets) -> Detail:
    """Name a partition in which the group is further at the source than by its own commit here."""
    present = local.offsets(group_id)
    for key in sorted(local.own_partitions(group_id) & offsets.keys() & present.keys()):
        if offsets[key].offset > present[key].offset:
            return Concern.AT_BOTH, (
                f"it has committed in {key.topic}-{key.partition} here, so its higher offset at the source is not "
                "copied unless the link selects it"
            )
    return "", ""
