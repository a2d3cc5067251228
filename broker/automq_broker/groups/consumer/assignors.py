"""The server-side assignors of consumer groups, as pure computations in steps on members and topics.

`uniform` balances partition counts and moves as few partitions as possible. `range` gives each member the same range of
every topic, so that co-partitioned topics are read together. `racks` then improves rack locality.
"""

import heapq
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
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
            found[each.member_id] = {topic_id: frozenset(indexes) for topic_id, indexes in has.items() if indexes}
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
        has_moved = True
        while has_moved:  # a move may have made room for another one
            has_moved = False
            for topic_id in order:
                self._effort += len(self._readers[topic_id])
                if self._effort > _EFFORT_MAX:
                    return
                has_moved |= self._level(topic_id)
                yield TOPIC_COST + len(self._readers[topic_id])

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

    def _level(self, topic_id: UUID) -> bool:
        """Move a topic's partitions from its most to its least loaded subscribers; return whether any moved."""
        readers = sorted(self._readers[topic_id])
        poor = [(self._load[number], number) for number in readers]
        heapq.heapify(poor)
        has_moved = False
        for number in sorted(readers, key=lambda number: -self._load[number]):
            here = self._has[number].get(topic_id, set())
            while here and self._load[number] - poor[0][0] > 1:
                other = poor[0][1]
                self._has[other].setdefault(topic_id, set()).add(here.pop())
                self._load[other] += 1
                self._load[number] -= 1
                heapq.heapreplace(poor, (self._load[other], other))
                has_moved = True
        return has_moved


ASSIGNORS: Mapping[str, Assignor] = {"uniform": assign_uniformly, "range": assign_ranges}
"""The assignors by the names that clients request."""
