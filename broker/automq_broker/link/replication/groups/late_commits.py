"""Finds the moved groups that commit at the source again, for example after a rollback without `automq link return`."""

from collections.abc import Collection
from typing import Final

from automq_broker.concurrency.time_slicer import Priority, TimeSlicer
from automq_broker.link.replication.groups.local import GROUP_COST, LocalGroups
from automq_broker.link.replication.groups.mover import GroupMover
from automq_broker.link.rules.notes import Notes
from automq_broker.link.source import TopicPartition
from automq_broker.metadata import links

_TEXT: Final = "it has committed at the source since it moved, and those commits are not copied"


async def note_late_commits(local: LocalGroups, mover: GroupMover, at_source: Collection[str]) -> None:
    """Record the moved groups whose offsets at the source have advanced, and forget those that the source has lost.

    A broker that did not make the move compares with the offsets that it first saw. Raises SourceError, NotMine and Retry.
    """
    state, slicer = local.metadata.state, TimeSlicer(priority=Priority.HIGH)
    moved = {
        group_id: moved_ms
        for group_id, moved_ms in links.moved_groups(state, local.name).items()
        if local.coordinators.serves(group_id) and local.covers(group_id)
    }
    for group_id in local.final.keys() - moved.keys() - mover.touched:
        del local.final[group_id]
    for group_id in moved.keys() - at_source:
        local.final.setdefault(group_id, {})
    watched = [each for each in moved if each in at_source]
    found = await local.source.group_offsets(watched) if watched else {}
    topics = local.topics()
    advanced: dict[str, dict[TopicPartition, int]] = {}
    for group_id, answer in found.items():
        await slicer.spend(GROUP_COST + 2 * len(answer.offsets))
        if answer.error or group_id in mover.touched or (answer.pending and group_id not in local.final):
            continue
        now = {key: value.offset for key, value in answer.offsets.items()}
        before = local.final.setdefault(group_id, now)
        own = ((key, at) for key, at in topics.shared(now).items() if not topics.is_later(key.topic, moved[group_id]))
        if higher := {key: offset for key, offset in own if offset > before.get(key, -1)}:
            advanced[group_id] = higher
    noted = Notes.LATE_COMMITS.of(local.metadata.state, local.name)
    new = advanced.keys() - noted.keys()
    if new and (await local.source.metadata(())).is_automq:
        # After a reversal, the source copies this cluster's offsets. Such copies are never ahead of the offsets here.
        new = {each for each in new if _is_ahead(local, each, advanced[each])}
    ended = [each for each in noted if local.coordinators.serves(each) and (each not in moved or each not in at_source)]
    if (new := new - mover.touched) or ended:
        await local.metadata.submit(Notes.LATE_COMMITS.changing(local.name, dict.fromkeys(new, _TEXT), ended))


def _is_ahead(local: LocalGroups, group_id: str, offsets: dict[TopicPartition, int]) -> bool:
    here = local.offsets(group_id)
    return any(key not in here or offset > here[key].offset for key, offset in offsets.items())
