"""Reports the traffic between zones: one broker's part in DescribeUsage and in metrics, and the sum over all brokers."""

import heapq
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from itertools import product
from operator import attrgetter
from typing import Final

from automq_broker.cluster.zone_traffic import Direction, Route, ZoneBytes, ZoneTrafficMeter
from automq_broker.contract import admin, metrics
from automq_broker.contract.metrics import Sample
from automq_broker.wire.apis.k20010_describe_usage import (
    ClientCrossing,
    DescribeUsageResponse,
    RouteTraffic,
    TopicCrossing,
)

SERIES_MAX: Final = 20
"""The number of topics, and of clients, in a broker's metrics."""
_ROWS_MAX: Final = 100
"""The number of topics, and of clients, in the cluster's report."""


def describe_zones(counted: ZoneBytes, response: DescribeUsageResponse) -> None:
    """Put a broker's bytes into its response."""
    response.routes = [
        RouteTraffic(direction=direction, route=route, size_bytes=counted.routes[direction, route])
        for direction, route in product(Direction, Route)
    ]
    response.crossing_topics = [
        TopicCrossing(direction=direction, name=name, size_bytes=size)
        for (direction, name), size in counted.topics.items()
    ]
    response.crossing_clients = [
        ClientCrossing(
            direction=client.direction,
            client_id=client.client_id,
            principal=client.principal,
            zone=client.zone.name or "",
            zone_source=client.zone.source,
            address=counted.addresses[client],
            is_limited=client.limited_software is not None,
            software=client.limited_software or "",
            size_bytes=size,
        )
        for client, size in counted.clients.items()
    ]


def zone_samples(meter: ZoneTrafficMeter, recent: DescribeUsageResponse) -> Iterator[Sample]:
    """Yield a broker's totals, and the recent rates of the topics and clients with the most bytes between zones."""
    totals = meter.totals()
    for key in product(Direction, Route):
        yield Sample(metrics.ZONE_BYTES, totals[key], key)
    per_s = 1000 / recent.window_ms
    for topic in heapq.nlargest(SERIES_MAX, recent.crossing_topics, key=attrgetter("size_bytes")):
        yield Sample(metrics.CROSS_ZONE_TOPIC_RATE, topic.size_bytes * per_s, (topic.direction, topic.name))
    clients: defaultdict[tuple[str, ...], float] = defaultdict(float)
    for client in recent.crossing_clients:
        if client.zone:
            clients[client.direction, client.client_id, client.zone] += client.size_bytes * per_s
    for labels in heapq.nlargest(SERIES_MAX, clients, key=clients.__getitem__):
        yield Sample(metrics.CROSS_ZONE_CLIENT_RATE, clients[labels], labels)


def zone_traffic(answers: Collection[DescribeUsageResponse], broker_zones: Iterable[str]) -> admin.ZoneTraffic | None:
    """Return the sum of the brokers' responses, or None if no broker measures traffic between zones."""
    if not any(response.routes for response in answers):
        return None
    return admin.ZoneTraffic(
        broker_zones=tuple(sorted(set(broker_zones))),
        produced=_rates(answers, Direction.PRODUCE),
        consumed=_rates(answers, Direction.FETCH),
        topics=_topics(answers),
        clients=_clients(answers),
        is_relay_bucket_versioned=any(response.is_relay_bucket_versioned for response in answers),
    )


def _rates(answers: Iterable[DescribeUsageResponse], direction: Direction) -> admin.ZoneRates:
    rates: defaultdict[str, float] = defaultdict(float)
    for response in answers:
        per_s = 1000 / response.window_ms
        if not response.routes:  # the broker has no rack
            size = response.bytes_in if direction is Direction.PRODUCE else response.bytes_out
            rates[Route.UNKNOWN_ZONE] += size * per_s
        for row in response.routes:
            if row.direction == direction:
                rates[row.route] += row.size_bytes * per_s
    return admin.ZoneRates(**{route.value: rates[route] for route in Route})


def _topics(answers: Iterable[DescribeUsageResponse]) -> tuple[admin.ZoneTopicUsage, ...]:
    rates: defaultdict[str, defaultdict[str, float]] = defaultdict(lambda: defaultdict(float))
    for response in answers:
        for row in response.crossing_topics:
            rates[row.name][row.direction] += row.size_bytes * 1000 / response.window_ms
    return tuple(
        admin.ZoneTopicUsage(
            topic=name, bytes_in_per_s=rates[name][Direction.PRODUCE], bytes_out_per_s=rates[name][Direction.FETCH]
        )
        for name in heapq.nlargest(_ROWS_MAX, rates, key=lambda name: sum(rates[name].values()))
    )


def _clients(answers: Iterable[DescribeUsageResponse]) -> tuple[admin.ZoneClientUsage, ...]:
    rates: defaultdict[tuple[object, ...], float] = defaultdict(float)
    rows: dict[tuple[object, ...], ClientCrossing] = {}
    for response in answers:
        for row in response.crossing_clients:
            key = row.direction, row.client_id, row.principal, row.zone, row.zone_source, row.is_limited, row.software
            rates[key] += row.size_bytes * 1000 / response.window_ms
            rows[key] = row
    return tuple(
        admin.ZoneClientUsage(
            client_id=rows[key].client_id,
            principal=rows[key].principal,
            address=rows[key].address,
            zone=rows[key].zone or None,
            zone_source=rows[key].zone_source,
            direction=rows[key].direction,
            bytes_per_s=rates[key],
            is_limited=rows[key].is_limited,
            software=rows[key].software,
        )
        for key in heapq.nlargest(_ROWS_MAX, rates, key=rates.__getitem__)
    )
