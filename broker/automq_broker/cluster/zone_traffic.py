"""Counts the record bytes that a broker exchanges with clients, by whether they cross a zone, in bounded memory."""

from collections import Counter
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

from automq_broker.cluster.client_zones import ClientZone

ROWS_MAX: Final = 200
"""The number of topics, and of clients, that a period keeps. Totals include all of them."""
_ROWS_OPEN_MAX: Final = 10 * ROWS_MAX
"""The number of rows at which the current period drops its smaller half."""
_NAME_MAX: Final = 255


class Direction(StrEnum):
    """Whether record bytes go to a broker or come from it."""

    PRODUCE = "produce"
    FETCH = "fetch"


class Route(StrEnum):
    """How record bytes travel between a client and a broker."""

    SAME_ZONE = "same_zone"
    CROSS_ZONE = "cross_zone"
    RELAYED = "relayed"
    UNKNOWN_ZONE = "unknown_zone"


class Client(NamedTuple):
    """The connections that count as one client: those with the same client id, principal and zone, in one direction."""

    direction: Direction
    client_id: str
    principal: str
    zone: ClientZone


@dataclass(slots=True)
class ZoneBytes:
    """A broker's record bytes in one period."""

    routes: Counter[tuple[Direction, Route]] = field(default_factory=Counter)
    topics: Counter[tuple[Direction, str]] = field(default_factory=Counter)
    """The bytes that crossed zones."""
    clients: Counter[Client] = field(default_factory=Counter)
    """The bytes that crossed zones, and those of clients whose zone is unknown."""
    addresses: dict[Client, str] = field(default_factory=dict)
    """One address of each client in `clients`."""

    def add(self, other: "ZoneBytes") -> None:
        """Add the bytes of another period."""
        self.routes.update(other.routes)
        self.topics.update(other.topics)
        self.clients.update(other.clients)
        self.addresses.update(other.addresses)

    def keep_largest(self, rows: int) -> None:
        """Keep only this many topics and clients."""
        if len(self.topics) > rows:
            self.topics = Counter(dict(self.topics.most_common(rows)))
        if len(self.clients) > rows:
            self.clients = Counter(dict(self.clients.most_common(rows)))
            self.addresses = {client: self.addresses[client] for client in self.clients}


class ZoneTrafficMeter:
    """Counts the record bytes of a broker in zone `zone`. Request handlers call it once for each topic of a request."""

    def __init__(self, zone: str) -> None:
        self._zone = zone
        self._before: Counter[tuple[Direction, Route]] = Counter()
        self.period = ZoneBytes()
        """The bytes since the last `end_period`."""

    def count(
        self,
        direction: Direction,
        topic: str,
        size_bytes: int,
        zone: ClientZone,
        client_id: str,
        principal: str,
        address: str,
        is_relayed: bool,
    ) -> None:
        """Count the bytes of one topic. An empty `topic` counts for the client and the totals only."""
        period = self.period
        if is_relayed or zone.name == self._zone:
            period.routes[direction, Route.RELAYED if is_relayed else Route.SAME_ZONE] += size_bytes
            return
        if zone.name is None:
            period.routes[direction, Route.UNKNOWN_ZONE] += size_bytes
        else:
            period.routes[direction, Route.CROSS_ZONE] += size_bytes
            if topic:
                period.topics[direction, topic[:_NAME_MAX]] += size_bytes
        client = Client(direction, client_id[:_NAME_MAX], principal[:_NAME_MAX], zone)
        period.clients[client] += size_bytes
        period.addresses[client] = address
        if len(period.clients) > _ROWS_OPEN_MAX or len(period.topics) > _ROWS_OPEN_MAX:
            period.keep_largest(_ROWS_OPEN_MAX // 2)

    def end_period(self) -> ZoneBytes:
        """Return the current period with its largest rows, and start the next."""
        ended, self.period = self.period, ZoneBytes()
        self._before.update(ended.routes)
        ended.keep_largest(ROWS_MAX)
        return ended

    def totals(self) -> Counter[tuple[Direction, Route]]:
        """Return the bytes since the broker started."""
        return self._before + self.period.routes
