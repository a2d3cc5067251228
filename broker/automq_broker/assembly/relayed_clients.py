"""Connects a broker to the relays: registers its own, advertises them to clients, and serves relayed connections."""

import asyncio
from collections.abc import Iterator

from automq_broker.contract import metrics
from automq_broker.contract.metrics import Sample
from automq_broker.contract.relay import ENDPOINT_NAME
from automq_broker.handlers.context import Services
from automq_broker.metadata.rows import Endpoint
from automq_broker.network.connection.context import ConnectionContext
from automq_broker.network.server import Server
from automq_broker.relay.broker_side import RelayWatcher
from automq_broker.relay.handshake import LOOPBACK, Secrets
from automq_broker.settings import Settings

_CHECK_INTERVAL_S = 15.0
_BUSY_BYTES = 1 << 20
"""The traffic in one interval from which a direct connection is worth moving to a relay."""

_WILDCARDS = {"": LOOPBACK, "0.0.0.0": LOOPBACK, "::": "::1"}


def relay_endpoints(settings: Settings, endpoints: tuple[Endpoint, ...]) -> tuple[Endpoint, ...]:
    """Return the endpoint under which a broker registers its relay, or nothing if it has none."""
    if not settings.relay.listeners:
        return ()
    host = next(each.host for each in endpoints if each.listener == settings.inter_broker_listener)
    return (Endpoint(listener=ENDPOINT_NAME, host=host, port=settings.relay.port, security_protocol="PLAINTEXT"),)


class RelayedClients:
    """A broker's relay tasks and their metrics."""

    def __init__(self, settings: Settings, services: Services, server: Server, shared: Secrets) -> None:
        self._services = services
        self._server = server
        bound = next(each.host for each in settings.listeners if each.name == settings.inter_broker_listener)
        self._watcher = RelayWatcher(
            settings.node.node_id,
            _WILDCARDS.get(bound, bound),
            list(settings.relay.first_ports),
            services.metadata,
            shared,
            services.relays,
        )
        self._reconnects = 0

    async def run(self) -> None:
        """Run until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self._watcher.run(self._server.admit_relayed))
            tasks.create_task(self.move_clients_to_relays())

    def samples(self) -> Iterator[Sample]:
        """Yield the broker's relay metrics."""
        yield from self._watcher.samples()
        yield Sample(metrics.RELAY_RECONNECTS, self._reconnects)

    async def move_clients_to_relays(self) -> None:
        """Close busy direct connections that have had a relay for a whole interval.

        The Java client keeps a working connection when a broker's address changes. Without this, it would stay direct
        for good after every restart of a relay.
        """
        before: dict[int, int] = {}
        while True:
            await asyncio.sleep(_CHECK_INTERVAL_S)
            now = {view.connection_id: size for view, size in self._server.traffic() if self._should_be_relayed(view)}
            for connection_id, size in now.items():
                if size - before.get(connection_id, size) >= _BUSY_BYTES:
                    self._reconnects += 1
                    self._server.drain(connection_id)
            before = now

    def _should_be_relayed(self, view: ConnectionContext) -> bool:
        services, client_id = self._services, view.client_id or ""
        if view.is_relayed or not services.relays:
            return False
        zone = services.zones.resolve(None, client_id, view.client_host).name
        return services.relays.address(zone, client_id, view.listener, services.settings.node_id) is not None
