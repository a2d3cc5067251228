"""Tells a broker's zone resolver which zones have brokers."""

from collections.abc import Sequence

from automq_broker.cluster.client_zones import ZoneResolver
from automq_broker.metadata.records import NodeForgotten, NodeRegistered, Record, of_kind
from automq_broker.ports import Metadata


def follow_broker_zones(zones: ZoneResolver, metadata: Metadata) -> None:
    """Keep the resolver's broker zones current. A broker that is down counts until it is removed."""

    def update() -> None:
        zones.use_broker_zones(node.rack for node in metadata.state.nodes.values() if node.rack)

    def applied(records: Sequence[Record]) -> None:
        if of_kind(records, NodeRegistered, NodeForgotten):
            update()

    metadata.subscribe(applied, lambda _: update())
    update()
