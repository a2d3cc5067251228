"""Counts the record bytes that each user exchanges with a broker, until the broker's usage meter takes them."""

from collections import defaultdict
from typing import Final

_PAIRS_MAX: Final = 100_000


class UserTraffic:
    """The bytes that request handlers have counted. `admin.usage` removes the entries at least once a minute.

    COST: handlers add to one sum for each topic of a request, not for each batch.
    """

    __slots__ = ("fetched", "produced", "replica_fetched")

    def __init__(self) -> None:
        self.produced: dict[tuple[str, str], int] = {}
        """By principal and topic. Once there are too many pairs, the topic of a new one is empty."""
        self.fetched: defaultdict[str, int] = defaultdict(int)
        """By principal."""
        self.replica_fetched: defaultdict[str, int] = defaultdict(int)
        """By topic, the part of `fetched` that this broker served as a read replica. No partition counts those bytes."""

    def count_produced(self, principal: str, topic: str, size_bytes: int) -> None:
        """Count the bytes of one topic of a Produce request."""
        try:
            self.produced[principal, topic] += size_bytes
        except KeyError:
            pair = principal, topic if len(self.produced) < _PAIRS_MAX else ""
            self.produced[pair] = self.produced.get(pair, 0) + size_bytes
