"""Builds the brokers' map from client addresses to zones, from the nodes' pod ranges and the resource's subnets."""

import ipaddress
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from automq_broker.contract.zones import ZONE_MAP_CONFIG, format_zone_map

from automq_operator import names
from automq_operator.kube import Object
from automq_operator.observe.fields import node_name
from automq_operator.spec import AutoMQClusterSpec, ClientZones

REFRESH_S: Final = 20.0
"""The least time between two maps for one spec, so that many nodes that start together cause few metadata commits."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WantedZoneMap:
    """The value that the brokers' zone map should have: "" for no map, or None to keep the present one."""

    text: str | None = ""
    problem: str = ""
    """Why the map lacks ranges that it should have, as "Reason: message"."""


class ZoneMapBuilder:
    """Builds one cluster's zone map, at once when the spec changes and otherwise every REFRESH_S."""

    def __init__(self) -> None:
        self._last: tuple[float, ClientZones, WantedZoneMap] | None = None

    def wanted(
        self, spec: AutoMQClusterSpec, nodes: Sequence[Object], pods: Sequence[Object], now: float
    ) -> WantedZoneMap:
        """Return the map for these nodes. `pods` are the cluster's own. A map in `brokers.config` takes precedence."""
        if ZONE_MAP_CONFIG in spec.brokers.config:
            return WantedZoneMap()
        given = spec.client_zones or ClientZones()
        if self._last is None or self._last[1] != given or now - self._last[0] >= REFRESH_S:
            self._last = now, given, _build(given, nodes, pods)
        return self._last[2]


def _build(given: ClientZones, nodes: Sequence[Object], pods: Sequence[Object]) -> WantedZoneMap:
    ranges = {each.zone: list(each.cidrs) for each in given.subnets}
    try:
        of_subnets = format_zone_map(ranges)
    except ValueError as error:
        return WantedZoneMap(text=None, problem=f"InvalidSubnets: clientZones.subnets: {error}")
    if not given.pod_ranges or not _are_pod_ranges_used(nodes, pods):
        return WantedZoneMap(text=of_subnets)
    subnets = [ipaddress.ip_network(cidr) for each in given.subnets for cidr in each.cidrs]
    try:
        for node in nodes:
            if zone := (node["metadata"].get("labels") or {}).get(names.TOPOLOGY_ZONE):
                own = (each for each in _pod_ranges(node) if not any(map(each.overlaps, subnets)))
                ranges.setdefault(zone, []).extend(map(str, own))
        return WantedZoneMap(text=format_zone_map(ranges))
    except ValueError as error:
        advice = "List the ranges in clientZones.subnets, or set clientZones.podRanges to false"
        return WantedZoneMap(text=of_subnets, problem=f"PodRangesUnusable: the nodes' pod ranges: {error}. {advice}")


def _pod_ranges(node: Object) -> list[ipaddress.IPv4Network | ipaddress.IPv6Network]:
    return [ipaddress.ip_network(each, strict=False) for each in node.get("spec", {}).get("podCIDRs") or ()]


def _are_pod_ranges_used(nodes: Sequence[Object], pods: Sequence[Object]) -> bool:
    """Whether most of these pods have an address in their node's range.

    Calico and Cilium assign addresses from their own pools, so a pod's address can be in another node's spec.podCIDRs.
    """
    by_name = {each["metadata"]["name"]: each for each in nodes}
    matches = []
    for pod in pods:
        address, ranges = pod.get("status", {}).get("podIP"), _pod_ranges(by_name.get(node_name(pod), {}))
        if address and ranges:
            matches.append(any(ipaddress.ip_address(address) in each for each in ranges))
    return 2 * sum(matches) > len(matches)
