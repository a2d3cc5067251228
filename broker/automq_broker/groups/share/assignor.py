"""The `simple` share group assignor: gives every partition a member and every member a partition, evenly and with few
changes.

Topics with the same subscribers are assigned together. Each of their partitions gets ceil(members / partitions)
members.

If members have racks, the partitions that are led in a rack go to the members of that rack. A rack with too few members
for that shares its partitions with all members, because balance takes priority over locality.
"""

import heapq
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple
from uuid import UUID

from automq_broker.groups.modern.partitions import Partitions
from automq_broker.groups.topic_metadata import Topic
from automq_broker.kernel.steps import Steps

NAME: Final = "simple"

_RACK_LOAD_MAX: Final = 2
"""A rack's members take its partitions alone if that is at most this many times the mean number per member."""

_PARTITION_COST: Final = 3

_Place = tuple[UUID, int]
_Holders = dict[_Place, set[str]]


class Racks(NamedTuple):
    """The rack of each member that has one, and of each partition's leader by topic."""

    members: Mapping[str, str]
    leaders: Mapping[UUID, Sequence[str]]


_NO_RACKS: Final = Racks({}, {})


def assign(
    subscriptions: Mapping[str, Sequence[Topic]], former: Mapping[str, Partitions], racks: Racks = _NO_RACKS
) -> Steps[dict[str, Partitions]]:
    """Return every member's target assignment, given the subscriptions and the previous targets."""
    subscribers: dict[Topic, list[str]] = {}
    for member_id in sorted(subscriptions):
        yield len(subscriptions[member_id])
        for topic in subscriptions[member_id]:
            subscribers.setdefault(topic, []).append(member_id)
    pools: dict[tuple[str, ...], list[Topic]] = {}
    for topic, member_ids in subscribers.items():
        pools.setdefault(tuple(member_ids), []).append(topic)
    targets: dict[str, dict[UUID, set[int]]] = {member_id: {} for member_id in subscriptions}
    for members, topics in pools.items():
        places = [(topic.topic_id, index) for topic in topics for index in range(topic.partitions)]
        for its_members, its_places in _by_rack(members, places, racks):
            dealt = yield from _deal(its_members, its_places, former)
            for (topic_id, index), holders in dealt.items():
                yield len(holders)
                for member_id in holders:
                    targets[member_id].setdefault(topic_id, set()).add(index)
    return {name: {key: frozenset(indexes) for key, indexes in target.items()} for name, target in targets.items()}


def _by_rack(
    members: Sequence[str], places: Sequence[_Place], racks: Racks
) -> Iterator[tuple[Sequence[str], Sequence[_Place]]]:
    """Yield sets of members, each with the partitions to divide among them. Every member and partition is in one."""
    members_in: dict[str | None, list[str]] = {}
    for member_id in members:
        members_in.setdefault(racks.members.get(member_id), []).append(member_id)
    places_in: dict[str, list[_Place]] = {}
    for topic_id, index in places:
        places_in.setdefault(racks.leaders[topic_id][index] if racks.members else "", []).append((topic_id, index))
    shared: list[_Place] = []
    for rack, led in places_in.items():
        if len(led) * len(members) <= _RACK_LOAD_MAX * len(places) * len(members_in.get(rack, ())):
            yield members_in.pop(rack), led
        else:
            shared += led
    if shared:
        yield members, shared
    elif members_in:  # these members have no leader in their rack
        yield sorted(member_id for rest in members_in.values() for member_id in rest), places


def _deal(members: Sequence[str], places: Sequence[_Place], former: Mapping[str, Partitions]) -> Steps[_Holders]:
    holders: _Holders = {place: set() for place in places}
    topic_ids = dict.fromkeys(topic_id for topic_id, _ in places)
    sharing = -(-len(members) // len(holders))
    quota, extras = divmod(sharing * len(holders), len(members))
    loads = []
    for member_id in members:
        before = former.get(member_id, {})
        had = [(topic_id, index) for topic_id in topic_ids for index in sorted(before.get(topic_id, ()))]
        kept = [each for each in had if each in holders and len(holders[each]) < sharing][: quota + (extras > 0)]
        extras -= len(kept) > quota
        for each in kept:
            holders[each].add(member_id)
        loads.append((len(kept), member_id))
        yield len(topic_ids) + len(had)
    heapq.heapify(loads)
    for present in holders.values():
        _fill(present, sharing, loads)
        yield _PARTITION_COST * sharing
    return holders


def _fill(present: set[str], sharing: int, loads: list[tuple[int, str]]) -> None:
    """Add the least loaded members that do not have this partition."""
    taken = []
    while len(present) < sharing:
        load, member_id = heapq.heappop(loads)
        taken.append((load + (member_id not in present), member_id))
        present.add(member_id)
    for entry in taken:
        heapq.heappush(loads, entry)
