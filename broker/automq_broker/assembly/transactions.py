"""Sets up Kafka transactions on a broker, so that its coordinators can commit and abort them on any partition."""

from typing import Any

from automq_broker.cluster_jobs.broadcast import to_any_broker
from automq_broker.coordinators.markers import MarkerSender, SendRequest
from automq_broker.coordinators.transactions import TransactionCoordinatorConfig, TransactionCoordinators
from automq_broker.coordinators.txn_verification_client import TxnVerificationClient
from automq_broker.engine.lifecycle.startup import RunningEngine
from automq_broker.engine.partition import Partition
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.engine.txn_verification import (
    TransactionalAppends,
    TransactionalProducer,
    TransactionStart,
    VerificationResult,
)
from automq_broker.handlers import registry as index
from automq_broker.handlers.context import TransactionServices
from automq_broker.handlers.transactions.rpc import TransactionCalls
from automq_broker.kernel.errors import ClientFault, Retry
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata import features
from automq_broker.metadata.control import producer_id_floors
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.metadata.rows import NO_NODE
from automq_broker.ports import Clock
from automq_broker.wire.apis.k20007_join_transactions import Join, JoinTransactionsRequest
from automq_broker.wire.codes import ErrorCode
from automq_broker.wire.schema import Message


class Transactions:
    """Creates a broker's transaction coordinators, and exchanges transaction markers and checks with other brokers.

    `coordinators` serves producers, `answer` serves other brokers, and `send_request` sends a request to any broker, including
    this one.
    """

    def __init__(
        self,
        running: RunningEngine,
        clock: Clock,
        supervisor: Supervisor,
        send_to_peer: SendRequest | None,
        config: TransactionCoordinatorConfig,
    ) -> None:
        """`send_to_peer` is None for a single broker."""
        engine = running.engine
        metadata = engine.metadata
        self._engine = engine
        self.send_request: SendRequest = to_any_broker(engine.node_id, self.answer, send_to_peer)
        self._joins = TxnVerificationClient(self.send_request, supervisor.start)

        def partition_count(name: str) -> int | None:
            topic = metadata.state.topic(name)
            return None if topic is None else len(topic.partitions)

        self.coordinators = TransactionCoordinators(
            clock,
            config,
            MarkerSender(metadata, self.send_request, supervisor.start),
            start_task=supervisor.start,
            take_id=engine.producer_ids.take,
            floor=lambda index: producer_id_floors.floor(metadata.state, index),
            raise_floor=self._raise_floor,
            level=lambda: features.transaction_version(metadata.state),
            has_log=lambda: features.has_had_transactions(metadata.state),
            partition_count=partition_count,
            has_topic=lambda topic_id: metadata.state.topic_by_id(topic_id) is not None,
        )
        self._calls = TransactionCalls(engine.marker_writer, self.coordinators)
        self.appends = TransactionalAppends(engine, clock, self.join, supervisor.start)
        self.services = TransactionServices(
            coordinators=self.coordinators,
            appends=self.appends,
            apis={key: (served.min_version, served.max_version) for key, served in index.TRANSACTIONS.items()},
        )
        metadata.subscribe(lambda _: self.coordinators.level_changed(), lambda _: self.coordinators.level_changed())
        engine.open_partitions.on_opened(self.coordinators.opened)
        engine.open_partitions.on_closed(self.coordinators.closed)

    async def answer(self, request: Any) -> Message:
        """Write markers, or verify partitions, for any broker."""
        return await self._calls.answer(request)

    async def join(
        self, who: TransactionalProducer, entrant: TransactionStart, partition: Partition
    ) -> VerificationResult:
        """Verify with the transaction's coordinator that a partition is in the transaction.

        See `engine.txn_verification`.
        """
        coordinator = self._coordinator_of(who.transactional_id)
        if coordinator == NO_NODE:
            return VerificationResult(ErrorCode.COORDINATOR_NOT_AVAILABLE, -1)
        join = Join(
            transactional_id=who.transactional_id,
            producer_id=entrant.producer_id,
            producer_epoch=entrant.producer_epoch,
            transaction_version=who.version,
            topic=partition.topic,
            partition=partition.index,
            topic_id=partition.topic_id,
            stream_epoch=partition.stream_epoch,
        )
        if coordinator == self._engine.node_id:
            (answer,) = (await self.send_request(coordinator, JoinTransactionsRequest(joins=[join]))).answers
        else:
            answer = await self._joins.join(coordinator, join)
        return VerificationResult(answer.error_code, answer.coordinator_epoch, answer.orders_done)

    async def _raise_floor(self, index: int) -> None:
        metadata = self._engine.metadata
        try:
            await metadata.submit(producer_id_floors.raising(metadata.state, index))
        except Retry as late:
            raise ClientFault(ErrorCode.REQUEST_TIMED_OUT, str(late)) from late

    def _coordinator_of(self, transactional_id: str) -> NodeId:
        topic = self._engine.metadata.state.topic(TRANSACTIONS_TOPIC)
        if topic is None:
            return NO_NODE
        return self._engine.leadership(topic.partitions[self.coordinators.partition_of(transactional_id)]).node_id
