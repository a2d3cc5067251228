"""Counts each topic's leaders by zone, and says how far they are from an even spread.

A zone's share of a topic is its share of the brokers, so that an even spread never conflicts with an even load. A topic
with at least as many partitions as there are zones has a leader in every zone.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable

_Bounds = dict[str, tuple[int, int]]


class ZoneSpread:
    """The number of each topic's leaders in each zone, with the fewest and the most that the zone should have."""

    def __init__(self, broker_zones: Iterable[str], leaders: Iterable[tuple[str, str]]) -> None:
        """`broker_zones` has the zone of each broker, and `leaders` the topic and zone of each partition."""
        self._brokers = Counter(sorted(broker_zones))
        self._counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
        for topic, zone in leaders:
            self._counts[topic][zone] += 1
        by_size = {size: self._bounds_of(size) for size in {counts.total() for counts in self._counts.values()}}
        self._bounds = {topic: by_size[counts.total()] for topic, counts in self._counts.items()}

    def uneven_topics(self) -> list[str]:
        """Return the topics of which some zone leads too few or too many partitions."""
        return [topic for topic in self._counts if self.is_uneven(topic)]

    def is_uneven(self, topic: str) -> bool:
        """Whether some zone leads too few or too many of the topic's partitions."""
        return any(self._distance(topic, zone) for zone in self._brokers)

    def change(self, topic: str, source: str, target: str) -> int:
        """Return by how many leaders a move between two zones makes the topic less even. Negative means more even."""
        if source == target:
            return 0
        after = self._distance(topic, source, -1) + self._distance(topic, target, 1)
        return after - self._distance(topic, source) - self._distance(topic, target)

    def move(self, topic: str, source: str, target: str) -> None:
        """Count the move of one leader."""
        self._counts[topic][source] -= 1
        self._counts[topic][target] += 1

    def describe(self, topic: str) -> str:
        """Return a topic's leaders by zone as text."""
        counts = ", ".join(f"{self._counts[topic][zone]} in {zone or 'no zone'}" for zone in self._brokers)
        return f"the leaders of {topic} are {counts}"

    def _distance(self, topic: str, zone: str, added: int = 0) -> int:
        fewest, most = self._bounds[topic][zone]
        count = self._counts[topic][zone] + added
        return max(fewest - count, count - most, 0)

    def _bounds_of(self, partitions: int) -> _Bounds:
        brokers, least = self._brokers.total(), int(partitions >= len(self._brokers))
        fewest = {zone: max(least, partitions * count // brokers) for zone, count in self._brokers.items()}
        for _ in range(sum(fewest.values()) - partitions):  # the largest zones give up what the smallest need
            fewest[max(fewest, key=fewest.__getitem__)] -= 1
        return {zone: (fewest[zone], -(-partitions * count // brokers)) for zone, count in self._brokers.items()}
