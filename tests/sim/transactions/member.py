"""A simulated broker with transaction coordinators, called through the Kafka API handlers."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from typing import Any

from automq_broker.assembly.transactions import Transactions
from automq_broker.coordinators.markers import SendRequest
from automq_broker.coordinators.transactions import TransactionCoordinatorConfig
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.kernel.ids import NodeId
from automq_broker.ports import PeerUnavailable
from automq_broker.wire.apis.k09_offset_fetch import OffsetFetchRequest
from automq_broker.wire.apis.k20006_order_markers import OrderMarkersRequest
from automq_broker.wire.apis.k20007_join_transactions import JoinTransactionsRequest
from fakes.engine.handler_context import context_of, received, response_of

from sim.cluster.member import Member
from sim.environment.process import BrokerProcess

_CALL_TIMEOUT_S = 5.0
_LATE_COPIES = 0.2
"""The fraction of calls that are duplicated late. Network faults alone rarely hit the short next transaction."""


class TransactionalBroker(BrokerProcess):
    """A standalone broker with transaction coordinators, wired as in `assembly.broker`."""

    transactions: Transactions | None = None
    _ask: SendRequest | None = None

    async def handle(self, handler: Callable[..., Any], request: Any, version: int) -> Any:
        """Handle a client request. Must run inside the process."""
        context = replace(self._request_context, api_version=version)
        if isinstance(request, OffsetFetchRequest):  # its handler returns encoded rows
            return await received(handler, request, context)
        return await response_of(handler(request, context))

    def begin(self, handler: Callable[..., Any], request: Any, version: int) -> Any:
        """Like `handle`, but return what the handler returns, so that requests keep the order of their connection."""
        return handler(request, replace(self._request_context, api_version=version))

    def _start_groups(self, supervisor: Supervisor) -> None:
        super()._start_groups(supervisor)
        config = TransactionCoordinatorConfig()
        self.transactions = Transactions(self.running, self.clock, supervisor, self._ask, config)
        self._request_context = context_of(self)
        self._request_context.services.transactions = self.transactions.services
        self._request_context.services.groups = self.running.engine.marker_writer.keeper = self.groups

    async def _close_coordinators(self) -> None:
        await super()._close_coordinators()
        self.transactions.coordinators.close()


class TransactionalMember(TransactionalBroker, Member):
    """A broker with transaction coordinators in a cluster. Its requests to other brokers may be duplicated late."""

    async def serve(self, request: Any) -> Any:
        """Handle a request from another broker."""
        if not isinstance(request, OrderMarkersRequest | JoinTransactionsRequest):
            return await super().serve(request)
        if self.transactions is None:
            raise PeerUnavailable("transactions are not served yet")
        return await self.transactions.answer(request)

    async def _ask(self, node_id: NodeId, request: Any) -> Any:
        if self._rng.random() < _LATE_COPIES:
            self.running.engine.supervisor.start("a late copy", self._repeat(node_id, request))
        return await self._call(node_id, request)

    async def _repeat(self, node_id: NodeId, request: Any) -> None:
        await asyncio.sleep(self._rng.expovariate(2.0))
        with suppress(PeerUnavailable):
            await self._call(node_id, request)

    async def _call(self, node_id: NodeId, request: Any, timeout_s: float = _CALL_TIMEOUT_S) -> Any:
        """Call any listening process of the node, which may be a replaced one."""
        endpoints = [endpoint for endpoint, each in self._network.processes.items() if each.node_id == node_id]
        if not endpoints:
            raise PeerUnavailable("connection refused (twin)")
        return await self._network.peers(self.endpoint).call(self._rng.choice(endpoints), request, timeout_s)
