"""The server-side assignors of consumer groups, as pure computations in steps on members and topics.

`uniform` balances partition counts and moves as few partitions as possible. `range` gives each member the same range of
every topic, so that co-partitioned topics are read together. `racks` then improves rack locality.
"""

import heapq
from collections.abc import Callable, Iterable, Iterator, KeysView, Mapping, Sequence
from itertools import islice
from operator import attrgetter
from typing import NamedTuple
from uuid import UUID

from automq_broker.groups.modern.partitions import Partitions, count
from automq_broker.groups.topic_metadata import TOPIC_COST
from automq_broker.kernel.steps import Steps

_EFFORT_MAX = 200_000
"""The maximum member visits while balancing different subscriptions. Any imbalance that is left then remains."""


class Candidate(NamedTuple):
    """One consumer group member as input to a partition assignor: its subscribed topics and previous target assignment."""

    member_id: str
    instance_id: str | None
    topics: frozenset[UUID]
    former: Partitions
    rack_id: str | None = None


Sizes = Mapping[UUID, int]
"""The partition count of each topic. Topics that do not exist are in neither subscriptions nor sizes."""

Assignor = Callable[[Sequence[Candidate], Sizes], Steps[dict[str, Partitions]]]


def assign_ranges(candidates: Sequence[Candidate], sizes: Sizes) -> Steps[dict[str, Partitions]]:
    """Assign a range of every topic, ordered by instance id and then member id. The first ranges are the longer ones."""
    in_order = sorted(candidates, key=lambda each: (each.instance_id is None, each.instance_id or each.member_id))
    found: dict[str, dict[UUID, frozenset[int]]] = {each.member_id: {} for each in in_order}
    for topic_id, size in sizes.items():
        readers = [each.member_id for each in in_order if topic_id in each.topics]
        yield TOPIC_COST + len(in_order)
        start = 0
        for rank, member_id in enumerate(readers[:size]):
            end = start + size // len(readers) + (rank < size % len(readers))
            found[member_id][topic_id] = frozenset(range(start, end))
            start = end
    return dict(found)


def assign_uniformly(candidates: Sequence[Candidate], sizes: Sizes) -> Steps[dict[str, Partitions]]:
    """Assign partitions so that the members' counts differ by at most one, where subscriptions allow it."""
    if len({each.topics for each in candidates}) == 1:
        return (yield from _share_alike(candidates, {topic_id: sizes[topic_id] for topic_id in candidates[0].topics}))
    return (yield from _Balance(candidates, sizes).found())


def _share_alike(candidates: Sequence[Candidate], sizes: Sizes) -> Steps[dict[str, Partitions]]:
    """Balance members with identical subscriptions by moving excess partitions to members that have too few."""
    quota, extra = divmod(sum(sizes.values()), len(candidates))
    taken: dict[UUID, set[int]] = {topic_id: set() for topic_id in sizes}
    found: dict[str, dict[UUID, frozenset[int]]] = {}
    wanting: list[tuple[str, int]] = []
    # Members with the most partitions keep the extra one, so that member order alone moves nothing.
    for rank, each in enumerate(sorted(candidates, key=lambda each: -count(each.former))):
        room = quota + (rank < extra)
        kept: dict[UUID, frozenset[int]] = {}
        for topic_id, partitions in each.former.items():
            yield TOPIC_COST
            if topic_id in sizes and room > 0:
                valid = (index for index in sorted(partitions - taken[topic_id]) if index < sizes[topic_id])
                if stays := frozenset(islice(valid, room)):
                    kept[topic_id] = stays
                    taken[topic_id] |= stays
                    room -= len(stays)
        found[each.member_id] = kept
        if room:
            wanting.append((each.member_id, room))
    free = _free(sizes, taken)
    for member_id, room in wanting:
        yield from _give(found[member_id], islice(free, room))
    return dict(found)


def _free(sizes: Sizes, taken: Mapping[UUID, set[int]]) -> Iterator[tuple[UUID, int]]:
    for topic_id in sorted(sizes, key=attrgetter("int")):
        here = taken[topic_id]
        for index in range(sizes[topic_id]):
            if index not in here:
                yield topic_id, index


def _give(to: dict[UUID, frozenset[int]], places: Iterable[tuple[UUID, int]]) -> Steps[None]:
    more: dict[UUID, list[int]] = {}
    for topic_id, index in places:
        more.setdefault(topic_id, []).append(index)
        yield 2
    for topic_id, indexes in more.items():
        to[topic_id] = to.get(topic_id, frozenset()).union(indexes)
        yield TOPIC_COST


class _Balance:
    """Computes the uniform partition assignment for a consumer group whose members subscribe to different topics.

    It keeps valid partitions, gives the rest to the least loaded members, and then balances.
    """

    def __init__(self, candidates: Sequence[Candidate], sizes: Sizes) -> None:
        self._sizes = sizes
        self._candidates = candidates
        self._readers: dict[UUID, list[int]] = {topic_id: [] for topic_id in sizes}
        self._has: list[dict[UUID, set[int]]] = [{} for _ in candidates]
        self._load = [0] * len(candidates)
        self._effort = 0

    def found(self) -> Steps[dict[str, Partitions]]:
        """Balance the assignment and return it."""
        sizes, taken = self._sizes, (yield from self._keep_valid())
        # Topics with the fewest subscribers leave the least choice, so they come first.
        order = sorted(
            (topic_id for topic_id, readers in self._readers.items() if readers),
            key=lambda topic_id: (-sizes[topic_id] / len(self._readers[topic_id]), topic_id.int),
        )
        for topic_id in order:
            free = [index for index in range(sizes[topic_id]) if index not in taken[topic_id]]
            self._deal(topic_id, free)
            yield TOPIC_COST + sizes[topic_id] + (len(self._readers[topic_id]) // 4 if free else 0)
        yield from self._level_all(order)
        found: dict[str, Partitions] = {}
        for each, has in zip(self._candidates, self._has, strict=True):
            found[each.member_id] = {topic_id: frozenset(indexes) for topic_id, indexes in has.items()}
            yield len(has)
        return found

    def _keep_valid(self) -> Steps[dict[UUID, set[int]]]:
        """Find each topic's subscribers, let them keep their former partitions, and return those partitions."""
        taken: dict[UUID, set[int]] = {topic_id: set() for topic_id in self._sizes}
        alike: dict[frozenset[UUID], list[int]] = {}
        for number, each in enumerate(self._candidates):
            alike.setdefault(each.topics, []).append(number)
            for topic_id in filter(each.topics.__contains__, each.former):
                former = each.former[topic_id] - taken[topic_id]
                if stays := {index for index in former if index < self._sizes[topic_id]}:
                    self._has[number][topic_id] = stays
                    self._load[number] += len(stays)
                    taken[topic_id] |= stays
                yield TOPIC_COST
        for topics, numbers in alike.items():
            for topic_id in topics:
                self._readers[topic_id] += numbers
                yield 1 + len(numbers) // 100
        return taken

    def _level_all(self, order: list[UUID]) -> Steps[None]:
        # COST: topics with the same subscribers are balanced together, so their number does not add to the effort.
        pools: dict[tuple[int, ...], dict[UUID, None]] = {}
        for topic_id in order:
            pools.setdefault(tuple(self._readers[topic_id]), {})[topic_id] = None
            yield 1 + len(self._readers[topic_id]) // 100
        has_moved = True
        while has_moved:  # a move may have made room for another one
            has_moved = False
            for readers, topics in pools.items():
                self._effort += len(readers)
                if self._effort > _EFFORT_MAX:
                    return
                has_moved |= yield from self._level(readers, topics.keys())

    def _deal(self, topic_id: UUID, free: list[int]) -> None:
        if not free:
            return
        heap = [(self._load[number], number) for number in self._readers[topic_id]]
        heapq.heapify(heap)
        for index in free:
            load, number = heap[0]
            self._has[number].setdefault(topic_id, set()).add(index)
            self._load[number] = load + 1
            heapq.heapreplace(heap, (load + 1, number))

    def _level(self, readers: Sequence[int], topics: KeysView[UUID]) -> Steps[bool]:
        """Move the topics' partitions from their most to their least loaded subscribers; return whether any moved."""
        # A member either gives or takes, so only one of the two heaps needs its current load.
        takers = sorted((self._load[number], number) for number in readers)
        givers = sorted((-load, number) for load, number in takers)
        yield TOPIC_COST + len(readers)
        held: dict[int, list[UUID]] = {}
        has_moved = False
        while givers and -givers[0][0] - takers[0][0] > 1:
            giver, taker = givers[0][1], takers[0][1]
            has = self._has[giver]
            if giver not in held:
                held[giver] = list(has.keys() & topics)
                yield min(len(has), len(topics))
            if not held[giver]:
                heapq.heappop(givers)
                continue
            topic_id = held[giver][-1]
            self._has[taker].setdefault(topic_id, set()).add(has[topic_id].pop())
            if not has[topic_id]:
                del has[held[giver].pop()]
            self._load[giver] -= 1
            self._load[taker] += 1
            heapq.heapreplace(givers, (-self._load[giver], giver))
            heapq.heapreplace(takers, (self._load[taker], taker))
            has_moved = True
            yield TOPIC_COST
        return has_moved


ASSIGNORS: Mapping[str, Assignor] = {"uniform": assign_uniformly, "range": assign_ranges}
"""The assignors by the names that clients request."""
