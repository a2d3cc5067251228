"""Builds the built-in schema registry. Only a broker that enables it imports this module."""

import logging
from collections.abc import Iterable
from dataclasses import replace

from automq_broker.adapters.process.memory_trim import release_freed_memory
from automq_broker.assembly.inter_broker import InterBroker
from automq_broker.assembly.listeners import client_listeners, limits, registry_connections
from automq_broker.handlers.context import Services
from automq_broker.handlers.controller_rpc import READ_SCHEMAS, SUBMIT_SCHEMAS
from automq_broker.kernel.addresses import host_and_port
from automq_broker.metadata.rows import Endpoint
from automq_broker.network.limits.login_scheduler import LoginScheduler
from automq_broker.network.sockets import listen
from automq_broker.schema_registry.formats.checker import Checker
from automq_broker.schema_registry.rest.api import Api
from automq_broker.schema_registry.rest.logins import HttpLogins
from automq_broker.schema_registry.rest.messages import Caller, Request
from automq_broker.schema_registry.rest.rights import Rights
from automq_broker.schema_registry.rest.server import RestServer
from automq_broker.schema_registry.rest.service import RegistryService
from automq_broker.schema_registry.store.registry import Registry
from automq_broker.schema_registry.validation import SubjectIds
from automq_broker.settings import Settings

log = logging.getLogger("automq.schema_registry")

_CONSOLE_HOLD_S = 3.0
"""How long a request of the console waits for a leader."""


class SchemaRegistry:
    """Starts and stops a broker's schema registry.

    Call order: `open`, `serve`, `stop_serving`, `close`.
    """

    def __init__(self, settings: Settings, listener: str) -> None:
        """Bind the port, on the host of the client listener of this name. Raises Refused."""
        followed = next(each for each in client_listeners(settings) if each.name == listener)
        self._listener = replace(followed, port=settings.schema_registry.port)
        self._limits, self._connections_max = limits(settings), registry_connections(settings)
        self._socket = listen(replace(self._listener, name="of the schema registry"), self._limits.backlog)
        self.port: int = self._socket.getsockname()[1]
        self._checker = Checker()
        self._server: RestServer | None = None
        self.registry: Registry
        self.service: RegistryService

    def url(self, advertised: Iterable[Endpoint]) -> str:
        """Return the registry's URL, with the host that its listener advertises."""
        return f"{'https' if self._listener.tls else 'http'}://{host_and_port(self._host(advertised), self.port)}"

    def _host(self, advertised: Iterable[Endpoint]) -> str:
        return next((each.host for each in advertised if each.listener == self._listener.name), "localhost")

    def open(self, services: Services, others: InterBroker | None, scheduler: LoginScheduler) -> None:
        """Create the store and the server, and answer other brokers. Call it before partitions are announced."""
        clock, listener = services.clock, self._listener
        self.registry = registry = Registry(services.engine, self._checker, services.groups, release_freed_memory)
        services.accept_schema_loss = registry.accept_loss
        rights = Rights(services.authorizer, services.denials, clock.monotonic)
        self.service = RegistryService(
            Api(registry, rights, clock.now_ms),
            rights,
            services.settings.node_id,
            lambda: registry.leader,
            others.request if others else None,
        )
        engine = services.engine
        engine.validator.schemas.registry = SubjectIds(self.service.ids_of, clock, engine.supervisor.start)
        if others is not None:
            others.register_handler(self.service.answer_peer, READ_SCHEMAS, SUBMIT_SCHEMAS)
        logins = HttpLogins(services.logins, listener.name, clock.local) if listener.must_log_in else None
        self._server = RestServer(
            listener, self._limits, self._connections_max, scheduler, logins, self.service.request
        )

    def serve(self, advertised: Iterable[Endpoint]) -> None:
        """Accept clients."""
        assert self._server is not None
        self._server.start(self._socket, (self._listener.host, self._host(advertised)))
        listener = self._listener
        log.info("serving the schema registry", extra={"port": self.port, "listener": listener.name})
        if listener.must_log_in and listener.tls is None:
            hint = "set automq.schema.registry.listener to a listener with SASL_SSL"
            log.warning("the schema registry receives passwords without TLS", extra={"hint": hint})

    async def read_as(self, user: str, path: str) -> tuple[int, bytes]:
        """Answer a GET request with the ACLs of a user whom the console has authenticated."""
        request = Request(method="GET", target=path, caller=Caller(f"User:{user}", "127.0.0.1"))
        response = await self.service.request(request, _CONSOLE_HOLD_S)
        return response.status, response.body

    async def stop_serving(self, grace_s: float) -> None:
        """Disconnect the clients, whose requests may take `grace_s` to end."""
        if self._server is not None:
            await self._server.stop(grace_s)
        self._socket.close()

    def close(self) -> None:
        """Stop the store and the process that checks schemas."""
        self.registry.close()
        self._checker.close()
