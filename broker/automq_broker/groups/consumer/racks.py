"""Rack-aware assignment: swaps partitions so that members with a rack read from leaders in their own rack.

Every member keeps its partition count, because balance takes priority over locality.
"""

from collections import Counter, defaultdict
from collections.abc import Hashable, Mapping, Sequence
from typing import TypeVar
from uuid import UUID

from automq_broker.groups.consumer.assignors import Candidate
from automq_broker.groups.modern.partitions import Partitions, all_of
from automq_broker.kernel.steps import Steps

U = TypeVar("U", bound=Hashable)

Racks = Mapping[UUID, Sequence[str]]
"""The rack of each partition's leader, by topic; empty where a broker has none."""

_Owners = dict[tuple[UUID, int], Candidate]

_PARTITION_COST = 2


def localize(
    assignor: str, targets: Mapping[str, Partitions], candidates: Sequence[Candidate], racks: Racks
) -> Steps[dict[str, Partitions]]:
    """Return an assignor's result after the swaps that preserve that assignor's guarantees."""
    owners = {place: each for each in candidates for place in all_of(targets[each.member_id])}
    yield len(owners)
    traded = yield from (_trade_indexes if assignor == "range" else _trade_partitions)(owners, racks)
    found: dict[str, dict[UUID, set[int]]] = {member_id: {} for member_id in targets}
    for (topic_id, index), owner in traded.items():
        found[owner.member_id].setdefault(topic_id, set()).add(index)
        yield _PARTITION_COST
    return {member_id: {key: frozenset(each) for key, each in its.items()} for member_id, its in found.items()}


def _trade_partitions(owners: _Owners, racks: Racks) -> Steps[_Owners]:
    """Swap any partitions among members with the same subscription."""
    alike: defaultdict[frozenset[UUID], _Owners] = defaultdict(dict)
    leaders = {}
    for place, owner in owners.items():
        topic_id, index = place
        alike[owner.topics][place], leaders[place] = owner, racks[topic_id][index]
        yield _PARTITION_COST
    found: _Owners = {}
    for part in alike.values():
        found |= yield from _trade(part, leaders)
    return found


def _trade_indexes(owners: _Owners, racks: Racks) -> Steps[_Owners]:
    """Swap partition indexes of identically assigned topics together: index N goes to the rack that leads most of them."""
    alike: defaultdict[tuple[str, ...], list[UUID]] = defaultdict(list)
    for topic_id, its in sorted(racks.items(), key=lambda row: row[0].int):
        yield _PARTITION_COST * len(its)
        alike[tuple(owners[topic_id, index].member_id for index in range(len(its)))].append(topic_id)
    found: _Owners = {}
    for layout, topic_ids in alike.items():
        indexes = range(len(layout))
        leaders = {index: Counter(racks[each][index] for each in topic_ids).most_common(1)[0][0] for index in indexes}
        yield len(layout) * len(topic_ids)
        traded = yield from _trade({index: owners[topic_ids[0], index] for index in indexes}, leaders)
        found |= {(topic_id, index): owner for topic_id in topic_ids for index, owner in traded.items()}
    return found


def _trade(owners: Mapping[U, Candidate], leaders: Mapping[U, str]) -> Steps[dict[U, Candidate]]:
    """Swap pairs of remote partitions so that each swap makes at least one of them local."""
    found = dict(owners)
    # By the rack of their owners; dicts as sets with a fixed order.
    remote: defaultdict[str | None, dict[U, None]] = defaultdict(dict)
    for unit, owner in owners.items():
        yield _PARTITION_COST
        if owner.rack_id != leaders[unit]:
            remote[owner.rack_id][unit] = None
    for unit in owners:
        yield _PARTITION_COST
        owner = found[unit]
        if owner.rack_id != leaders[unit] and remote[leaders[unit]]:
            other, _ = remote[leaders[unit]].popitem()
            del remote[owner.rack_id][unit]
            found[unit], found[other] = found[other], owner
            if owner.rack_id != leaders[other]:
                remote[owner.rack_id][other] = None
    return found
