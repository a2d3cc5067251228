"""Simulated brokers that serve Kafka's protocol, links and erasures, wired as in `assembly.broker`."""

from collections.abc import Callable
from dataclasses import replace
from types import SimpleNamespace
from typing import Any
from uuid import UUID

from automq_broker.assembly.erasure import build_erasure
from automq_broker.assembly.handlers import serve_with
from automq_broker.assembly.link_control import build_link_control
from automq_broker.assembly.linking import build_linked_groups, build_linking
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.handlers import registry
from automq_broker.metadata.rows import Endpoint
from automq_broker.network.connection.context import ConnectionContext
from automq_broker.ports import PeerUnavailable
from automq_broker.settings.live import LiveConfigs
from automq_broker.wire import frames
from automq_broker.wire.apis.k20013_erase_step import EraseStepRequest
from fakes.engine.handler_context import response_of

from sim.transactions.member import TransactionalBroker, TransactionalMember

PORT = 9092
_ERASE_STEP_TIMEOUT_S = 10.0


def host_name(node_id: int) -> str:
    """Return the name of a broker's machine."""
    return f"m{node_id}"


class KafkaBroker(TransactionalBroker):
    """A standalone broker with all request handlers."""

    async def respond(self, request: bytes, view: ConnectionContext) -> bytes:
        """Return the response to a request. Both have their length prefix. Must run inside the process."""
        frame = memoryview(bytearray(request))[4:]
        header, position = frames.decode_request_header(frame)
        message = frames.decode_request(header, frame, position)
        view.principal = "User:ANONYMOUS"
        response = await response_of(self._serve_request(header, message, view))
        return b"".join(frames.encode_response(header, response))

    def _endpoints(self) -> tuple[Endpoint, ...]:
        return super()._endpoints() or (Endpoint(listener="PLAINTEXT", host=host_name(self.node_id), port=PORT),)

    def _start_groups(self, supervisor: Supervisor) -> None:
        super()._start_groups(supervisor)
        services = self._request_context.services
        services.settings = replace(services.settings, node_id=self.node_id, offsets_topic_partitions=2)
        services.broker_configs = LiveConfigs(self._settings, self.control)
        services.advertised = registry.advertised()
        services.clock = self.clock
        services.workers = self.running.engine.outside.workers
        services.rng = self._rng
        services.make_uuid = lambda: UUID(int=self._rng.getrandbits(128))
        services.query_quorum = self.control.quorum
        self._serve_request = serve_with(services)
        self.erasure = build_erasure(self.running, self._others(), None)

    def _others(self) -> Any:
        """Return what `assembly` needs of the calls between brokers, or None without other brokers."""
        return None


class KafkaMember(KafkaBroker, TransactionalMember):
    """A broker with all request handlers in a cluster."""

    _erase_step: Callable[[Any], Any] | None = None

    async def serve(self, request: Any) -> Any:
        """Handle a request from another broker."""
        if not isinstance(request, EraseStepRequest):
            return await super().serve(request)
        if self._erase_step is None:
            raise PeerUnavailable("erasures are not served yet")
        return await self._erase_step(request)

    def _others(self) -> Any:
        def register_handler(handle: Callable[[Any], Any], _key: int) -> None:
            self._erase_step = handle

        return SimpleNamespace(request=self._call_patiently, register_handler=register_handler)

    async def _call_patiently(self, node_id: int, request: Any) -> Any:
        """A step of an erasure holds its response for as long as other calls may take in all."""
        return await self._call(node_id, request, _ERASE_STEP_TIMEOUT_S)


class StandbyBroker(KafkaBroker):
    """A standalone broker that runs links, with the real client of their source."""

    def _start_groups(self, supervisor: Supervisor) -> None:
        super()._start_groups(supervisor)
        services = self._request_context.services
        self.linking = build_linking(self._settings, services, None)
        groups = build_linked_groups(self.linking, services, None)
        self.links = build_link_control(
            self.running.engine, self.control, services.broker_configs, self.linking, groups, None
        )

    async def _close_coordinators(self) -> None:
        await self.linking.stop()
        await super()._close_coordinators()
