"""The bounded tables in which a broker counts record bytes by topic, by prefix and by user."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from automq_broker.contract.admin import OTHER_NAME

SERIES_MAX: Final = 100
"""The number of topics, of prefixes and of users that one metric names."""
_PEAK_KEPT_PER_MINUTE: Final = 0.9
_REPLACING_FACTOR: Final = 2
_WEIGHT_KEPT_PER_MINUTE: Final = 0.5 ** (1 / 1440)


@dataclass(slots=True)
class Traffic:
    """Record bytes. `copied` is the part of `bytes_in` that went to partitions with a second copy."""

    bytes_in: int = 0
    bytes_out: int = 0
    copied: int = 0

    def add(self, bytes_in: int, bytes_out: int, copied: int = 0) -> None:
        """Add bytes."""
        self.bytes_in += bytes_in
        self.bytes_out += bytes_out
        self.copied += copied


class TrafficByName(dict[str, Traffic]):
    """The record bytes of topics, of prefixes or of users. Looking up a new name adds its row."""

    def __missing__(self, name: str) -> Traffic:
        return self.setdefault(name, Traffic())

    def sizes(self) -> dict[str, int]:
        """Return each name's bytes in both directions."""
        return {name: row.bytes_in + row.bytes_out for name, row in self.items()}

    def busiest(self, count: int) -> "TrafficByName":
        """Return the rows with the most bytes."""
        return TrafficByName({name: self[name] for name in largest(self.sizes(), count)})


class NamedCounters:
    """Prometheus counters of record bytes for at most SERIES_MAX names, and for OTHER_NAME.

    Every byte is added to exactly one counter and never moves to another. So no counter decreases, and their rates add up
    to the total. A name that enters starts at 0, and the counter of one that leaves is dropped.
    """

    def __init__(self) -> None:
        self.rows = TrafficByName({OTHER_NAME: Traffic()})
        self._peaks: dict[str, float] = {}
        """Each name's highest bytes per minute, reduced in every minute since, so that a short pause does not remove it."""

    def add(self, name: str, bytes_in: int, bytes_out: int) -> None:
        """Add to the name's counter, or to that of OTHER_NAME if there is no room for it."""
        self.rows[name if name in self.rows or len(self.rows) <= SERIES_MAX else OTHER_NAME].add(bytes_in, bytes_out)

    def end_minute(self, sizes: dict[str, int]) -> None:
        """Replace the quietest names with much busier ones. The margin keeps equally busy names from taking turns."""
        members = [name for name in self.rows if name != OTHER_NAME]
        peaks = {name: max(sizes.get(name, 0), self._peaks.get(name, 0) * _PEAK_KEPT_PER_MINUTE) for name in members}
        newcomers = [name for name in largest(sizes, SERIES_MAX) if name not in self.rows]
        for newcomer, quietest in zip(newcomers, sorted(members, key=peaks.__getitem__), strict=False):
            if sizes[newcomer] > _REPLACING_FACTOR * peaks[quietest]:
                del self.rows[quietest], peaks[quietest]
                self.rows[newcomer], peaks[newcomer] = Traffic(), sizes[newcomer]
        self._peaks = peaks


class Producers:
    """The bytes that each user has produced to one topic, by which its storage is divided. Old bytes lose weight."""

    __slots__ = ("_weights",)

    def __init__(self) -> None:
        self._weights: dict[str, float] = {}

    def __len__(self) -> int:
        return len(self._weights)

    def add(self, user: str, size_bytes: int) -> None:
        """Count produced bytes."""
        self._weights[user] = self._weights.get(user, 0) + size_bytes

    def end_minute(self, users_max: int) -> None:
        """Reduce the weights so that they halve in a day, and give those of the smallest producers to OTHER_NAME."""
        weights = self._weights
        for user in largest(weights, len(weights))[users_max:]:
            weight = weights.pop(user)
            weights[OTHER_NAME] = weights.get(OTHER_NAME, 0) + weight
        self._weights = {user: weight * _WEIGHT_KEPT_PER_MINUTE for user, weight in weights.items()}

    def divided(self, stored_bytes: int) -> Iterable[tuple[str, int]]:
        """Return each user's part of the topic's stored bytes."""
        total = sum(self._weights.values())
        return [(user, round(stored_bytes * (weight / total))) for user, weight in self._weights.items()]


def largest(sizes: Mapping[str, float], count: int) -> list[str]:
    """Return the names with the largest sizes, the largest first."""
    return sorted(sizes, key=sizes.__getitem__, reverse=True)[:count]
