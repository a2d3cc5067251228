"""Chooses the relay that a client is told as the address of a broker in another zone.

The choice depends only on the metadata and on the relays' offers, so all brokers give a client the same address.
"""

from collections.abc import Iterable, Mapping

from automq_broker.contract.relay import OPT_OUT
from automq_broker.metadata.rows import NodeRow
from automq_broker.relay.core.messages import Offers

Address = tuple[str, int]


class RelayRoutes:
    """The relay address of each broker, for each zone and listener. It is empty if the cluster has no relays."""

    def __init__(self) -> None:
        self._addresses: dict[tuple[str, str, int], Address] = {}

    def __bool__(self) -> bool:
        return bool(self._addresses)

    def address(self, zone: str | None, client_id: str, listener: str, node_id: int) -> Address | None:
        """Return the relay address at which a client should reach a broker, or None if it should connect directly."""
        if zone is None or OPT_OUT in client_id:
            return None
        return self._addresses.get((zone, listener, node_id))

    def update(self, nodes: Iterable[NodeRow], offers: Mapping[int, Offers]) -> None:
        """Recompute the addresses from the running brokers and the offers of the healthy relays, by node id.

        A relay has the host that its own broker advertises. The remote brokers are dealt out to a zone's relays in turn.
        """
        candidates: dict[tuple[str, str], dict[int, list[Address]]] = {}
        for node in sorted(nodes, key=lambda each: each.node_id):
            hosts = {endpoint.listener: endpoint.host for endpoint in node.endpoints}
            for listener, target, port in offers.get(node.node_id, Offers(())).ports:
                if listener in hosts:
                    candidates.setdefault((node.rack, listener), {}).setdefault(target, []).append(
                        (hosts[listener], port)
                    )
        self._addresses = {
            (zone, listener, target): addresses[turn % len(addresses)]
            for (zone, listener), by_target in candidates.items()
            for turn, (target, addresses) in enumerate(sorted(by_target.items()))
        }
