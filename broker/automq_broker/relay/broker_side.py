"""A broker's part in relaying: follows all relays, tells its own relay about the others, and accepts relayed clients.

Relayed clients arrive on a loopback port of their own, after a handshake in which the relay states the client's address.
The client listeners never parse such a statement, so a client cannot forge it.
"""

import asyncio
import socket
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from typing import Final

from automq_broker.contract import metrics
from automq_broker.contract.metrics import Sample
from automq_broker.contract.relay import ENDPOINT_NAME
from automq_broker.metadata.control.topics import is_cordoned
from automq_broker.metadata.records import ConfigsChanged, Record, of_kind
from automq_broker.metadata.rows import NodeRow, NodeStatus, ResourceType
from automq_broker.ports import Metadata
from automq_broker.relay import handshake
from automq_broker.relay.channel import Channel, keep_connected
from automq_broker.relay.core.messages import Directory, Findings, Message, Offers
from automq_broker.relay.handshake import LOOPBACK, Claim
from automq_broker.relay.routes import RelayRoutes

_POLL_S: Final = 0.25
_BACKLOG: Final = 1024
_NO_FINDINGS: Final = Findings((), False)

Admit = Callable[[str, socket.socket, str, int], None]
"""Serves a socket as a connection to the named listener from the given host and port."""


class RelayWatcher:
    """Keeps a broker's `RelayRoutes` current. A relay counts as healthy while its connection to this broker is open.

    `own_host` is where this broker reaches its own relay, and `listeners` are the names of the relayed listeners.
    """

    def __init__(
        self,
        node_id: int,
        own_host: str,
        listeners: Sequence[str],
        metadata: Metadata,
        shared: handshake.Secrets,
        routes: RelayRoutes,
    ) -> None:
        self._node_id = node_id
        self._own_host = own_host
        self._listeners = tuple(listeners)
        self._metadata = metadata
        self._shared = shared
        self._routes = routes
        self._nodes: list[NodeRow] = []
        self._directory = Directory(0, (), ())
        self._subscriptions: dict[int, _Subscription] = {}

    async def run(self, admit: Admit) -> None:
        """Follow the relays and accept relayed clients until cancelled."""
        calls: dict[tuple[int, str, int], asyncio.Task[None]] = {}
        self._metadata.subscribe(self._follow_cordons, lambda _: self.update_routes())
        with socket.create_server((LOOPBACK, 0), backlog=_BACKLOG) as listening:
            listening.setblocking(False)
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(handshake.serve(listening, self._node_id, self._shared, partial(self._accept, admit)))
                while True:
                    if self._read_metadata(listening.getsockname()[1]):
                        wanted = {(node_id, host, port) for node_id, _, host, port in self._directory.relays}
                        for gone in calls.keys() - wanted:
                            calls.pop(gone).cancel()
                        for relay in wanted - calls.keys():
                            calls[relay] = tasks.create_task(self._subscribe(*relay))
                    await asyncio.sleep(_POLL_S)

    @property
    def findings(self) -> Findings:
        """What the own relay has last reported. A relay that is down has found nothing."""
        own = self._subscriptions.get(self._node_id)
        return _NO_FINDINGS if own is None else own.findings

    def samples(self) -> Iterator[Sample]:
        """Yield whether the own relay is connected, and the number of relays that offer ports in each zone."""
        yield Sample(metrics.RELAY_UP, int(self._node_id in self._subscriptions))
        healthy: Counter[str] = Counter()
        for node_id, zone, _, _ in self._directory.relays:
            healthy[zone] += node_id in self._subscriptions and bool(self._subscriptions[node_id].offers.ports)
        for zone, count in healthy.items():
            yield Sample(metrics.RELAYS_HEALTHY, count, (zone,))

    def subscription_opened(self, subscription: "_Subscription") -> None:
        """Register the connection to a relay."""
        self._subscriptions[subscription.node_id] = subscription
        if subscription.node_id == self._node_id:
            subscription.send(self._directory)

    def subscription_lost(self, subscription: "_Subscription") -> None:
        """Stop advertising a relay."""
        if self._subscriptions.get(subscription.node_id) is subscription:
            del self._subscriptions[subscription.node_id]
            self.update_routes()

    def update_routes(self) -> None:
        """Recompute the routes, without the relays of cordoned brokers.

        Such a relay is about to stop with its broker. If it is the only one in its zone, its clients would then know no
        working address, and Java clients before 4.0 do not return to their bootstrap servers.
        """
        state = self._metadata.state
        usable = {node.node_id for node in self._nodes if not is_cordoned(state, node.node_id)}
        offers = {node_id: each.offers for node_id, each in self._subscriptions.items() if node_id in usable}
        self._routes.update(state.nodes.values(), offers)

    def _follow_cordons(self, records: Sequence[Record]) -> None:
        """ORDER: a cordon takes effect before the partition moves that follow it make clients refresh their metadata."""
        if any(each.resource_type == ResourceType.BROKER for each in of_kind(records, ConfigsChanged)):
            self.update_routes()

    def _read_metadata(self, broker_port: int) -> bool:
        """Follow the registered brokers, and return whether they have changed."""
        nodes = [node for node in self._metadata.state.nodes.values() if node.status is not NodeStatus.STOPPED]
        if nodes == self._nodes:
            return False
        self._nodes = nodes
        relays = [
            (int(node.node_id), node.rack, endpoint.host, endpoint.port)
            for node in nodes
            for endpoint in node.endpoints
            if endpoint.listener == ENDPOINT_NAME and node.rack
        ]
        self._directory = Directory(broker_port, self._listeners, relays)
        if (own := self._subscriptions.get(self._node_id)) is not None:
            own.send(self._directory)
        self.update_routes()
        return True

    async def _subscribe(self, node_id: int, host: str, port: int) -> None:
        host = self._own_host if node_id == self._node_id else host
        claim = Claim(handshake.BROKER, self._node_id, node_id)
        await keep_connected(host, port, claim, self._shared, partial(_Subscription, self, node_id))

    async def _accept(self, admit: Admit, sock: socket.socket, claim: Claim) -> None:
        if claim.kind != handshake.CLIENT or claim.listener not in self._listeners:
            raise PermissionError(f"the listener {claim.listener!r} is not relayed")
        admit(claim.listener, sock, claim.host, claim.port)


class _Subscription(Channel):
    """A broker's connection to one relay."""

    def __init__(self, watcher: RelayWatcher, node_id: int) -> None:
        super().__init__()
        self._watcher = watcher
        self.node_id = node_id
        self.offers = Offers(())
        self.findings = _NO_FINDINGS

    def opened(self) -> None:
        self._watcher.subscription_opened(self)

    def received(self, message: Message) -> None:
        if isinstance(message, Offers):
            self.offers = message
            self._watcher.update_routes()
        elif isinstance(message, Findings):
            self.findings = message

    def lost(self) -> None:
        self._watcher.subscription_lost(self)
