"""Serves the private inter-broker APIs for transactions (keys 20006 and 20007). A broker also calls itself this way.

OrderMarkers: a coordinator has decided a transaction, and the partitions that are open on this broker write its
markers.

JoinTransactions: a partition has received the first records of a transaction, and the coordinator verifies that the
partition is part of it.
"""

import asyncio
from typing import Final

from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.coordinators.transactions import TransactionCoordinators
from automq_broker.engine.produce.marker_writer import MarkerRequest, MarkerWriter
from automq_broker.kernel.errors import ClientFault, CloseConnection
from automq_broker.kernel.ids import StreamId
from automq_broker.kernel.steps import mapped
from automq_broker.transactions.messages import AddRequest
from automq_broker.transactions.transaction import Identity, TopicPartition
from automq_broker.wire.apis.k20006_order_markers import OrderedMarker, OrderMarkersRequest, OrderMarkersResponse
from automq_broker.wire.apis.k20007_join_transactions import (
    Join,
    JoinAnswer,
    JoinTransactionsRequest,
    JoinTransactionsResponse,
)
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.markers import Marker

_MARKER_COST: Final = 30


class TransactionCalls:
    """Serves other brokers' requests to write transaction markers or to verify that a partition is in a transaction.

    These are the private APIs OrderMarkers and JoinTransactions.

    A request for a partition or coordinator that is not on this broker is rejected cheaply, and the caller looks it up
    again.
    """

    def __init__(self, orders: MarkerWriter, transactions: TransactionCoordinators) -> None:
        self._orders = orders
        self._transactions = transactions

    async def answer(
        self, request: OrderMarkersRequest | JoinTransactionsRequest
    ) -> OrderMarkersResponse | JoinTransactionsResponse:
        """Serve a request. The response has one row for each row of the request."""
        if isinstance(request, OrderMarkersRequest):
            written = await run_sliced(mapped(self._ordered, request.markers, _MARKER_COST), Priority.URGENT)
            return OrderMarkersResponse(error_codes=await asyncio.gather(*written))
        return JoinTransactionsResponse(answers=await asyncio.gather(*map(self._joined, request.joins)))

    def _ordered(self, marker: OrderedMarker) -> "asyncio.Future[int]":
        """Return a future for the error code, which resolves when the marker has taken effect or was rejected."""
        future: asyncio.Future[int] = asyncio.get_running_loop().create_future()

        def on_result(code: ErrorCode) -> None:
            if not future.done():
                future.set_result(code)

        how = Marker(marker.coordinator_epoch, marker.is_commit, marker.has_own_epoch)
        order = MarkerRequest(
            StreamId(marker.stream_id),
            marker.stream_epoch,
            marker.producer_id,
            marker.producer_epoch,
            how,
            marker.number,
        )
        self._orders.take(order, on_result)
        return future

    async def _joined(self, join: Join) -> JoinAnswer:
        request = AddRequest(
            join.transactional_id,
            Identity(join.producer_id, join.producer_epoch),
            frozenset([TopicPartition(join.topic, join.partition)]),
            join.transaction_version,
        )
        # ORDER: read this first, because the transaction may end while the response waits
        done = self._transactions.orders_so_far()
        try:
            code, epoch = await self._transactions.join(request, join.topic_id, join.stream_epoch)
        except ClientFault as fault:
            return JoinAnswer(error_code=fault.code, coordinator_epoch=-1)
        except CloseConnection:  # the coordinator is reloading its partition
            return JoinAnswer(error_code=ErrorCode.NOT_COORDINATOR, coordinator_epoch=-1)
        return JoinAnswer(error_code=code, coordinator_epoch=epoch, orders_done=done)
