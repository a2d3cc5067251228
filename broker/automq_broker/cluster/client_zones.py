"""Finds a client's zone: from `client.rack`, else from the hint in `client.id`, else from its address."""

from collections.abc import Iterable
from enum import StrEnum
from typing import Final, NamedTuple

from automq_broker.contract.zones import ZONE_HINT_KEY, ZoneMap, zone_hint
from automq_broker.kernel.lru import LruCache

_ADDRESSES_MAX = 20_000
_NAME_MAX = 255


class ZoneSource(StrEnum):
    """Where a client's zone was found."""

    RACK = "client.rack"
    CLIENT_ID = "client.id"
    ADDRESS = "address"
    NONE = "none"


class ClientZone(NamedTuple):
    """A client's zone and its source. `name` is None if the zone is unknown."""

    name: str | None
    source: ZoneSource


UNKNOWN_ZONE: Final = ClientZone(None, ZoneSource.NONE)


class ZoneResolver:
    """Finds the zones of clients, with a map of CIDR ranges that can be replaced at run time.

    A zone is known if it has a broker or a range. A source that names another zone applies only if no later source gives
    a known one, so that a wrong name neither hides a correct map nor vanishes from the cost report.
    """

    def __init__(self) -> None:
        self._map = ZoneMap({})
        self._broker_zones: frozenset[str] = frozenset()
        self._known: frozenset[str] = frozenset()
        self._by_address: LruCache[str, ClientZone] = LruCache(_ADDRESSES_MAX)

    def use(self, zone_map: ZoneMap) -> None:
        """Use this map from now on, also for clients that are already connected."""
        if zone_map is not self._map:
            self._map = zone_map
            self._known = self._broker_zones | zone_map.zones
            self._by_address.clear()

    def use_broker_zones(self, zones: Iterable[str]) -> None:
        """Use these values of `broker.rack` from now on."""
        self._broker_zones = frozenset(zones)
        self._known = self._broker_zones | self._map.zones

    def resolve(self, rack: str | None, client_id: str, host: str) -> ClientZone:
        """Return a client's zone. `rack` is its `client.rack`, which is empty or None if the client has sent none."""
        if rack in self._known:
            return ClientZone(rack, ZoneSource.RACK)
        hint = zone_hint(client_id) if ZONE_HINT_KEY in client_id else None
        if hint and (name := self._without_suffix(hint)):
            return ClientZone(name, ZoneSource.CLIENT_ID)
        if (found := self._of_address(host)) is not UNKNOWN_ZONE:
            return found
        if rack:
            return ClientZone(rack[:_NAME_MAX], ZoneSource.RACK)
        return ClientZone(hint[:_NAME_MAX], ZoneSource.CLIENT_ID) if hint else UNKNOWN_ZONE

    def _without_suffix(self, hint: str) -> str | None:
        """Return the longest known zone with which a hint begins. A suffix begins with neither a letter nor a digit."""
        if hint in self._known:
            return hint
        found = (zone for zone in self._known if hint.startswith(zone) and not hint[len(zone)].isalnum())
        return max(found, key=len, default=None)

    def _of_address(self, host: str) -> ClientZone:
        if not self._map:
            return UNKNOWN_ZONE
        found = self._by_address.peek(host)
        if found is None:
            name = self._map.zone_of(host)
            found = UNKNOWN_ZONE if name is None else ClientZone(name, ZoneSource.ADDRESS)
            self._by_address[host] = found
        return found
