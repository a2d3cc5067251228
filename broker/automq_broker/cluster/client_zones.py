"""Finds a client's zone: from `client.rack`, else from the hint in `client.id`, else from its address."""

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
    """Finds the zones of clients, with a map of CIDR ranges that can be replaced at run time."""

    def __init__(self) -> None:
        self._map = ZoneMap({})
        self._by_address: LruCache[str, ClientZone] = LruCache(_ADDRESSES_MAX)

    def use(self, zone_map: ZoneMap) -> None:
        """Use this map from now on, also for clients that are already connected."""
        if zone_map is not self._map:
            self._map = zone_map
            self._by_address.clear()

    def resolve(self, rack: str | None, client_id: str, host: str) -> ClientZone:
        """Return a client's zone. `rack` is its `client.rack`, which is empty or None if the client has sent none."""
        if rack:
            return ClientZone(rack[:_NAME_MAX], ZoneSource.RACK)
        if ZONE_HINT_KEY in client_id and (hint := zone_hint(client_id)):
            return ClientZone(hint[:_NAME_MAX], ZoneSource.CLIENT_ID)
        if not self._map:
            return UNKNOWN_ZONE
        found = self._by_address.peek(host)
        if found is None:
            name = self._map.zone_of(host)
            found = UNKNOWN_ZONE if name is None else ClientZone(name, ZoneSource.ADDRESS)
            self._by_address.put(host, found)
        return found
