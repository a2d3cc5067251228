"""The two ways to tell brokers a client's zone other than `client.rack`: a hint in `client.id`, and a map of CIDR ranges.

Both have AutoMQ's syntax. The operator writes the map with `format_zone_map`, and brokers read it with `parse_zone_map`.
"""

import ipaddress
from bisect import bisect_right
from collections.abc import Iterable, Mapping
from functools import lru_cache
from itertools import pairwise
from typing import Final, NamedTuple
from urllib.parse import unquote_plus

ZONE_MAP_CONFIG: Final = "automq.zone.cidr.blocks"
"""The broker setting that holds the map. It can change at run time, and earlier releases accept and ignore it."""

ZONE_MAP_BYTES_MAX: Final = 32_767
"""The size limit of the map's text, which is the longest string that Kafka clients can read in DescribeConfigs."""

ZONE_HINT_KEY: Final = "automq_az"

Network = ipaddress.IPv4Network | ipaddress.IPv6Network

_ZONE_SEPARATOR = "<>"
_IPV4_BASE = 1 << 128
"""IPv4 addresses are numbered after all IPv6 addresses, so that one sorted list holds both families."""


class _Range(NamedTuple):
    first: int
    last: int
    zone: str
    network: Network


class ZoneMap:
    """An immutable map from IP addresses to zones. Raises ValueError if ranges of two zones overlap."""

    __slots__ = ("_firsts", "_ranges")

    def __init__(self, networks: Mapping[str, Iterable[Network]]) -> None:
        self._ranges = sorted(
            (
                _Range(_number(network.network_address), _number(network.broadcast_address), zone, network)
                for zone, of_zone in networks.items()
                for network in _merged(of_zone)
            ),
            key=lambda each: (each.first, -each.last),
        )
        self._firsts = [each.first for each in self._ranges]
        for outer, inner in pairwise(self._ranges):
            if inner.first <= outer.last:
                raise ValueError(
                    f"{outer.network} of zone {outer.zone!r} overlaps {inner.network} of zone {inner.zone!r}"
                )

    def __len__(self) -> int:
        return len(self._ranges)

    @property
    def zones(self) -> frozenset[str]:
        """The zones that have a range."""
        return frozenset(each.zone for each in self._ranges)

    def zone_of(self, host: str) -> str | None:
        """Return the zone of an IP address, or None if no range has it or `host` is not an IP address."""
        try:
            address = ipaddress.ip_address(host)
        except ValueError:
            return None
        number = _number(getattr(address, "ipv4_mapped", None) or address)
        place = bisect_right(self._firsts, number) - 1
        return self._ranges[place].zone if place >= 0 and number <= self._ranges[place].last else None


@lru_cache(maxsize=4)
def parse_zone_map(text: str) -> ZoneMap:
    """Parse `zone@range,range<>zone@range`. Raises ValueError with a message that names the faulty entry."""
    if (size := len(text.encode(errors="replace"))) > ZONE_MAP_BYTES_MAX:
        raise ValueError(f"the map has {size} bytes, and at most {ZONE_MAP_BYTES_MAX} are allowed; use wider ranges")
    networks: dict[str, list[Network]] = {}
    for entry in filter(None, map(str.strip, text.split(_ZONE_SEPARATOR))):
        zone, _, listed = map(str.strip, entry.partition("@"))
        ranges = list(filter(None, map(str.strip, listed.split(","))))
        if not zone or not ranges:
            raise ValueError(f"{entry[:100]!r} is not of the form zone@range,range")
        networks.setdefault(zone, []).extend(_network(each, zone) for each in ranges)
    return ZoneMap(networks)


def format_zone_map(ranges: Mapping[str, Iterable[str]]) -> str:
    """Return the setting's value for the CIDR ranges of each zone. Raises ValueError if brokers would refuse it.

    Adjacent ranges of a zone are merged, and the result does not depend on the order of the input.
    """
    entries = []
    for zone in sorted(ranges):
        if "@" in zone or _ZONE_SEPARATOR in zone:
            raise ValueError(f"the zone name {zone!r} contains @ or {_ZONE_SEPARATOR}")
        if merged := _merged(_network(each, zone) for each in ranges[zone]):
            entries.append(f"{zone}@{','.join(map(str, merged))}")
    text = _ZONE_SEPARATOR.join(entries)
    parse_zone_map(text)
    return text


def zone_hint(client_id: str) -> str | None:
    """Return the zone that a client id names, or None. The id is read as a URL query: `orders&automq_az=us-east-1a`."""
    for part in client_id.split("&"):
        key, _, value = part.partition("=")
        if key == ZONE_HINT_KEY:
            return unquote_plus(value) or None
    return None


def _network(text: str, zone: str) -> Network:
    where = f"{text[:100]!r} of zone {zone[:100]!r}"
    try:
        interface = ipaddress.ip_interface(text)
    except ValueError:
        hint = f"; separate zones with {_ZONE_SEPARATOR}" if "@" in text else ""
        raise ValueError(f"{where} is not a CIDR range such as 10.0.1.0/24 or 2001:db8::/64{hint}") from None
    if int(interface.ip) != int(interface.network.network_address):
        raise ValueError(f"{where} has host bits set; the range that contains it is {interface.network}")
    return interface.network


def _merged(networks: Iterable[Network]) -> list[Network]:
    given = list(networks)
    return [
        *ipaddress.collapse_addresses(each for each in given if isinstance(each, ipaddress.IPv4Network)),
        *ipaddress.collapse_addresses(each for each in given if isinstance(each, ipaddress.IPv6Network)),
    ]


def _number(address: ipaddress.IPv4Address | ipaddress.IPv6Address) -> int:
    return int(address) + (_IPV4_BASE if address.version == 4 else 0)
