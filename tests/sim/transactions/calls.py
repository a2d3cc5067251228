"""The requests of a transactional producer, each with its handler, its version, and the partition whose leader gets it."""

from collections.abc import Callable
from dataclasses import dataclass
from types import SimpleNamespace
from typing import Any, NamedTuple
from uuid import UUID

from automq_broker.handlers import produce
from automq_broker.handlers.groups.offset_fetch import offset_fetch
from automq_broker.handlers.transactions import init_producer_id, producer_apis, txn_offset_commit
from automq_broker.handlers.transactions.admin import describe
from automq_broker.kernel.java import partition_for
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.transactions.transaction import Identity
from automq_broker.wire.apis import k09_offset_fetch as fetching
from automq_broker.wire.apis import k24_add_partitions_to_txn as adding
from automq_broker.wire.apis import k28_txn_offset_commit as committing
from automq_broker.wire.apis.k00_produce import PartitionProduceData, ProduceRequest, TopicProduceData
from automq_broker.wire.apis.k22_init_producer_id import InitProducerIdRequest
from automq_broker.wire.apis.k25_add_offsets_to_txn import AddOffsetsToTxnRequest
from automq_broker.wire.apis.k26_end_txn import EndTxnRequest
from automq_broker.wire.apis.k65_describe_transactions import DescribeTransactionsRequest
from automq_broker.wire.records import Record, encode_batch
from fakes.engine.transactions import NOW

from sim.checks.history import Key
from sim.transactions.ledger import key_of
from sim.workload.admin import GROUPS_PARTITIONS, GROUPS_TOPIC_ID
from sim.workload.clients import TopicModel

STATE = TopicModel(UUID(int=999_998), TRANSACTIONS_TOPIC, 2)
PAYMENTS = TopicModel(UUID(int=999_997), "payments", 3)
TIMEOUT_S = 6.0


class Call(NamedTuple):
    """A request with its handler. `row` selects the part of the response that has the error code."""

    key: Key
    handler: Callable[..., Any]
    request: Any
    version: int
    row: Callable[[Any], Any] = lambda response: response


@dataclass(frozen=True, slots=True)
class Calls:
    """Builds the requests of one transactional id, which is also its group id. `is_v2` selects transaction.version 2."""

    name: str
    is_v2: bool
    topic: TopicModel = PAYMENTS

    def init(self) -> Call:
        request = InitProducerIdRequest(transactional_id=self.name, transaction_timeout_ms=int(TIMEOUT_S * 1000))
        return Call(self._coordinator, init_producer_id.handle, request, 5)

    def add_partition(self, who: Identity, partition: int) -> Call:
        name = self.topic.topic_of(partition).name
        request = adding.AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=self.name,
            v3_and_below_producer_id=who.producer_id,
            v3_and_below_producer_epoch=who.epoch,
            v3_and_below_topics=[adding.AddPartitionsToTxnTopic(name=name, partitions=[partition])],
        )
        return Call(self._coordinator, producer_apis.add_partitions, request, 3, _added)

    def produce(self, who: Identity, partition: int, sequence: int, value: bytes) -> Call:
        batch = encode_batch(
            [Record(timestamp=NOW, key=key_of(value), value=value)],
            producer_id=who.producer_id,
            producer_epoch=who.epoch,
            base_sequence=sequence,
            is_transactional=True,
        )
        data = PartitionProduceData(index=partition, records=memoryview(batch))
        topic = self.topic.topic_of(partition)
        topics = [TopicProduceData(name=topic.name, partition_data=[data])]
        request = ProduceRequest(transactional_id=self.name, acks=-1, timeout_ms=3000, topic_data=topics)
        key, version = (topic.topic_id, partition), 12 if self.is_v2 else 10
        return Call(key, produce.handle, request, version, lambda r: r.responses[0].partition_responses[0])

    def add_offsets(self, who: Identity) -> Call:
        request = AddOffsetsToTxnRequest(**self._named(who), group_id=self.name)
        return Call(self._coordinator, producer_apis.add_offsets, request, 3)

    def commit_offset(self, who: Identity, offset: int) -> Call:
        row = committing.TxnOffsetCommitRequestPartition(partition_index=0, committed_offset=offset)
        topics = [committing.TxnOffsetCommitRequestTopic(name=self.topic.name, partitions=[row])]
        request = committing.TxnOffsetCommitRequest(**self._named(who), group_id=self.name, topics=topics)
        version = 5 if self.is_v2 else 3
        return Call(self._group, txn_offset_commit.handle, request, version, lambda r: r.topics[0].partitions[0])

    def end(self, who: Identity, *, is_commit: bool) -> Call:
        request = EndTxnRequest(**self._named(who), committed=is_commit)
        return Call(self._coordinator, producer_apis.end, request, 5 if self.is_v2 else 3)

    def fetch_offset(self) -> Call:
        topics = [fetching.OffsetFetchRequestTopic(name=self.topic.name, partition_indexes=[0])]
        request = fetching.OffsetFetchRequest(group_id=self.name, topics=topics, require_stable=True)
        return Call(self._group, offset_fetch, request, 7, _fetched)

    def describe(self) -> Call:
        request = DescribeTransactionsRequest(transactional_ids=[self.name])
        return Call(self._coordinator, describe, request, 0, lambda r: r.transaction_states[0])

    @property
    def _coordinator(self) -> Key:
        return STATE.topic_id, partition_for(self.name, STATE.partitions)

    @property
    def _group(self) -> Key:
        return GROUPS_TOPIC_ID, partition_for(self.name, GROUPS_PARTITIONS)

    def _named(self, who: Identity) -> dict[str, Any]:
        return {"transactional_id": self.name, "producer_id": who.producer_id, "producer_epoch": who.epoch}


def _added(response: Any) -> Any:
    return SimpleNamespace(
        error_code=response.results_by_topic_v3_and_below[0].results_by_partition[0].partition_error_code
    )


def _fetched(response: Any) -> Any:
    return response if response.error_code else response.topics[0].partitions[0]
