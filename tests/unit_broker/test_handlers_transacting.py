"""Transactions as producers and readers meet them at one broker: asked by the handlers, kept by the engine."""

import asyncio
import dataclasses
import uuid
from typing import Any

import pytest
from automq_broker.assembly.handlers import join_coordinators
from automq_broker.assembly.transactions import Transactions
from automq_broker.coordinators.groups import GroupCoordinatorConfig, GroupCoordinators
from automq_broker.coordinators.transactions import TransactionCoordinatorConfig
from automq_broker.engine.marker_orders import MarkerOrder
from automq_broker.groups.placement import GROUPS_TOPIC
from automq_broker.handlers import (
    api_versions,
    delete_topics,
    describe_producers,
    find_coordinator,
    init_producer_id,
    offsets,
    offsets_in_transactions,
    produce,
    transacting,
    transactions,
    write_txn_markers,
)
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.index import GROUP_TYPES
from automq_broker.kernel.ids import Offset
from automq_broker.log.partition import Isolation
from automq_broker.metadata.commands import CreateTopic, SetConfigs
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.apis import k24_add_partitions_to_txn as adding
from automq_broker.wire.apis import k27_write_txn_markers as ending
from automq_broker.wire.apis import k28_txn_offset_commit as committing
from automq_broker.wire.apis import k61_describe_producers as describing
from automq_broker.wire.apis.k00_produce import PartitionProduceData, ProduceRequest, TopicProduceData
from automq_broker.wire.apis.k09_offset_fetch import (
    OffsetFetchRequest,
    OffsetFetchRequestGroup,
    OffsetFetchRequestTopics,
)
from automq_broker.wire.apis.k10_find_coordinator import FindCoordinatorRequest
from automq_broker.wire.apis.k18_api_versions import ApiVersionsRequest
from automq_broker.wire.apis.k20_delete_topics import DeleteTopicsRequest
from automq_broker.wire.apis.k22_init_producer_id import InitProducerIdRequest
from automq_broker.wire.apis.k25_add_offsets_to_txn import AddOffsetsToTxnRequest
from automq_broker.wire.apis.k26_end_txn import EndTxnRequest
from automq_broker.wire.apis.k65_describe_transactions import DescribeTransactionsRequest
from automq_broker.wire.apis.k66_list_transactions import ListTransactionsRequest
from automq_broker.wire.codes import ErrorCode as E
from twins.engine_world import ENGINE_CONFIG, Life, World
from twins.handler_context import context_of
from twins.transactions import transactional
from twins.virtual_time import LoopClock, run_virtual
from unit_broker.test_engine_cleaner_internal import compact_now
from unit_broker.test_engine_marker_orders import taken
from unit_broker.test_engine_transactions import committed

NAME = "payments"


class Producer:
    """Asks as a client of one of the two versions does."""

    def __init__(self, context: RequestContext, *, has_own_epochs: bool) -> None:
        self.context = context
        self.has_own_epochs = has_own_epochs
        self.id, self.epoch, self.sequence = -1, -1, 0

    def at(self, version: int) -> RequestContext:
        return dataclasses.replace(self.context, api_version=version)

    async def init(self, timeout_ms: int = 60_000) -> E:
        request = InitProducerIdRequest(transactional_id=NAME, transaction_timeout_ms=timeout_ms)
        while (answer := await init_producer_id.handle(request, self.at(5))).error_code == E.CONCURRENT_TRANSACTIONS:
            await asyncio.sleep(0.01)
        self.id, self.epoch, self.sequence = answer.producer_id, answer.producer_epoch, 0
        return E(answer.error_code)

    async def add(self, *indexes: int) -> list[E]:
        request = adding.AddPartitionsToTxnRequest(
            v3_and_below_transactional_id=NAME,
            v3_and_below_producer_id=self.id,
            v3_and_below_producer_epoch=self.epoch,
            v3_and_below_topics=[adding.AddPartitionsToTxnTopic(name="t", partitions=list(indexes))],
        )
        answer = await transacting.add_partitions(request, self.at(3))
        (topic,) = answer.results_by_topic_v3_and_below
        return [E(row.partition_error_code) for row in topic.results_by_partition]

    async def send(self, value: bytes, index: int = 0) -> E:
        batch = transactional(self.id, self.epoch, self.sequence, value)
        data = TopicProduceData(name="t", partition_data=[PartitionProduceData(index=index, records=memoryview(batch))])
        request = ProduceRequest(transactional_id=NAME, acks=-1, timeout_ms=30_000, topic_data=[data])
        answer: Any = produce.handle(request, self.at(12 if self.has_own_epochs else 10))
        if hasattr(answer, "then"):
            told = asyncio.get_running_loop().create_future()
            answer.then(told.set_result)
            answer = await told
        code = E(answer.responses[0].partition_responses[0].error_code)
        self.sequence += code is E.NONE
        return code

    async def add_offsets(self) -> E:
        request = AddOffsetsToTxnRequest(
            transactional_id=NAME, producer_id=self.id, producer_epoch=self.epoch, group_id="g"
        )
        return E((await transacting.add_offsets(request, self.at(3))).error_code)

    async def commit_offset(self, offset: int) -> E:
        row = committing.TxnOffsetCommitRequestPartition(partition_index=0, committed_offset=offset)
        request = committing.TxnOffsetCommitRequest(
            transactional_id=NAME,
            group_id="g",
            producer_id=self.id,
            producer_epoch=self.epoch,
            topics=[committing.TxnOffsetCommitRequestTopic(name="t", partitions=[row])],
        )
        answer = await offsets_in_transactions.handle(request, self.at(5 if self.has_own_epochs else 3))
        return E(answer.topics[0].partitions[0].error_code)

    async def end(self, *, is_commit: bool = True) -> E:
        request = EndTxnRequest(
            transactional_id=NAME, producer_id=self.id, producer_epoch=self.epoch, committed=is_commit
        )
        answer = await transacting.end(request, self.at(5 if self.has_own_epochs else 3))
        if self.has_own_epochs and answer.error_code == E.NONE:
            self.id, self.epoch, self.sequence = answer.producer_id, answer.producer_epoch, 0
        return E(answer.error_code)


async def joined(life: Life, *, is_of_earlier_release: bool = False) -> RequestContext:
    """A broker with a topic."""
    await life.start()
    if is_of_earlier_release:
        await set_level(life, None)
    engine = life.running.engine
    served = Transactions(life.running, LoopClock(), engine.supervisor, None, TransactionCoordinatorConfig())
    for number, name in enumerate((TRANSACTIONS_TOPIC, "t"), 1):
        await life.control.submit(CreateTopic(name=name, topic_id=uuid.UUID(int=number), partitions=1))
    while len(engine.open_partitions.by_stream) < 2:
        await asyncio.sleep(0.01)
    context = context_of(life, group_types_off=frozenset(GROUP_TYPES))
    context.services.transactions = served.services
    return context


async def with_groups(life: Life, context: RequestContext) -> None:
    """As assembly joins them."""
    engine = life.running.engine
    groups = GroupCoordinators(
        LoopClock(),
        GroupCoordinatorConfig(partitions=1),
        lambda: "id",
        start_task=engine.supervisor.start,
        is_topic=lambda name: name in life.control.state.topic_ids,
    )
    join_coordinators(groups, life.running)
    engine.marker_orders.keeper = context.services.groups = groups
    await life.control.submit(CreateTopic(name=GROUPS_TOPIC, topic_id=uuid.UUID(int=9), partitions=1, is_internal=True))
    while not groups.is_ready(GROUPS_TOPIC, 0):
        await asyncio.sleep(0.01)


async def set_level(life: Life, level: int | None) -> None:
    """None: a cluster that an earlier release made."""
    upserts = {} if level is None else {"transaction.version": str(level)}
    deletes = ("transaction.version", "epoch") if level is None else ()
    await life.control.submit(
        SetConfigs(resource_type=ResourceType.BROKER, resource_name="features", upserts=upserts, deletes=deletes)
    )
    await asyncio.sleep(1)


async def committed_end(life: Life) -> int:
    partition = life.running.engine.partition("t", 0)
    return int(await life.running.engine.reader.readable_end(partition, Isolation.READ_COMMITTED))


def test_until_the_cluster_has_transactions_clients_are_refused_as_ever() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            context = await joined(life, is_of_earlier_release=True)
            producer = Producer(context, has_own_epochs=False)
            assert await producer.init() is E.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            producer.id, producer.epoch = 5, 0
            assert await producer.send(b"x") is E.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            asked: Any = find_coordinator.handle(FindCoordinatorRequest(key_type=1, coordinator_keys=[NAME]), context)
            assert asked.coordinators[0].error_code == E.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            assert api_versions.handle(ApiVersionsRequest(), producer.at(0)).api_keys == []
            assert transactions.list_all(ListTransactionsRequest(), context).transaction_states == []
            assert life.running.engine.partition(TRANSACTIONS_TOPIC, 0).log.end_offset == 0
            await set_level(life, 2)
            assert await producer.init() is E.NONE
            await set_level(life, 0)
            assert await producer.end() is E.TRANSACTIONAL_ID_AUTHORIZATION_FAILED

    run_virtual(scenario())


def test_a_producer_that_names_its_partitions_commits_aborts_and_is_replaced() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            context = await joined(life)
            assert [row.api_key for row in api_versions.handle(ApiVersionsRequest(), context_at_0(context)).api_keys] == [
                24, 25, 26, 27, 28, 65,
            ]  # fmt: skip
            old = Producer(context, has_own_epochs=False)
            assert await old.init() is E.NONE
            assert await old.send(b"too early") is E.INVALID_TXN_STATE
            assert await old.add(0, 1) == [E.OPERATION_NOT_ATTEMPTED, E.UNKNOWN_TOPIC_OR_PARTITION]
            assert await old.add(0) == [E.NONE]
            assert await old.send(b"committed") is E.NONE
            assert await committed_end(life) == 0
            assert await old.end() is E.NONE
            await asyncio.sleep(1)
            assert await committed_end(life) == 2
            assert await old.add(0) == [E.NONE]
            assert await old.send(b"aborted") is E.NONE
            assert [row.transaction_state for row in listed(context)] == ["Ongoing"]
            new = Producer(context, has_own_epochs=False)
            assert await new.init() is E.NONE
            assert await committed_end(life) == 4
            assert await old.send(b"late") is E.INVALID_PRODUCER_EPOCH
            assert await old.end() is E.PRODUCER_FENCED
            assert (new.id, new.epoch) == (old.id, old.epoch + 2)

    run_virtual(scenario())


def test_a_producer_whose_records_join_by_themselves_has_a_new_epoch_each_time() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            context = await joined(life)
            producer = Producer(context, has_own_epochs=True)
            assert await producer.init() is E.NONE
            for number in range(3):  # faster than the markers of the last one
                assert await producer.send(b"%d" % number) is E.NONE
                assert await producer.end(is_commit=number != 1) is E.NONE
            await asyncio.sleep(1)
            assert (producer.epoch, await committed_end(life)) == (3, 6)
            partition = life.running.engine.partition("t", 0)
            answer = await life.running.engine.reader.read(
                partition, Offset(0), 1 << 20, isolation=Isolation.READ_COMMITTED
            )
            assert [(row.first_offset, row.marker_offset) for row in answer.aborted] == [(2, 3)]
            described = transactions.describe(DescribeTransactionsRequest(transactional_ids=[NAME, "other"]), context)
            assert [row.transaction_state for row in described.transaction_states] == ["CompleteCommit", ""]
            assert described.transaction_states[1].error_code == E.TRANSACTIONAL_ID_NOT_FOUND

    run_virtual(scenario())


async def open_in(context: RequestContext) -> list[tuple[int, int, int]]:
    """(producer id, coordinator's epoch, first offset of the open transaction), as `kafka-transactions find-hanging` asks."""
    topic = describing.TopicRequest(name="t", partition_indexes=[0])
    answer = await describe_producers.handle(describing.DescribeProducersRequest(topics=[topic]), context)
    rows = answer.topics[0].partitions[0].active_producers
    return [(row.producer_id, row.coordinator_epoch, row.current_txn_start_offset) for row in rows]


def test_a_tool_ends_what_no_coordinator_ends_and_the_coordinators_log_stays() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            context = await joined(life)
            partition = life.running.engine.partition("t", 0)
            await partition.append(transactional(77, 0, 0, b"nobody knows this one"))
            assert await committed_end(life) == 0
            assert await open_in(context) == [(77, -1, 0)]
            topic = ending.WritableTxnMarkerTopic(name="t", partition_indexes=[0, 1])
            marker = ending.WritableTxnMarker(producer_id=77, producer_epoch=0, topics=[topic])
            answer = await write_txn_markers.handle(ending.WriteTxnMarkersRequest(markers=[marker]), context)
            codes = [row.error_code for row in answer.markers[0].topics[0].partitions]
            assert codes == [E.NONE, E.UNKNOWN_TOPIC_OR_PARTITION]
            assert await committed_end(life) == 2
            assert await open_in(context) == [(77, 0, -1)]
            await set_level(life, 0)  # aborted records are still in the log
            asked = DeleteTopicsRequest(topic_names=[TRANSACTIONS_TOPIC], timeout_ms=1000)
            deleted = await delete_topics.handle(asked, dataclasses.replace(context, api_version=5))
            assert deleted.responses[0].error_code == E.TOPIC_DELETION_DISABLED

    run_virtual(scenario())


async def position(context: RequestContext) -> tuple[int, E]:
    """What a consumer gets that wants no position of an open transaction."""
    topics = [OffsetFetchRequestTopics(name="t", partition_indexes=[0])]
    request = OffsetFetchRequest(groups=[OffsetFetchRequestGroup(group_id="g", topics=topics)], require_stable=True)
    answer: Any = offsets.offset_fetch(request, dataclasses.replace(context, api_version=9))
    answer = await answer if hasattr(answer, "__await__") else answer
    row = answer.groups[0].topics[0].partitions[0]
    return row.committed_offset, E(row.error_code)


@pytest.mark.parametrize("has_own_epochs", [False, True])
def test_offsets_of_a_group_are_committed_with_the_records(has_own_epochs: bool) -> None:
    async def scenario() -> None:
        async with World().life() as life:
            context = await joined(life)
            await with_groups(life, context)
            producer = Producer(context, has_own_epochs=has_own_epochs)
            await producer.init()
            if not has_own_epochs:
                assert await producer.commit_offset(1) is E.INVALID_TXN_STATE
            assert await producer.add_offsets() is E.NONE
            assert await producer.commit_offset(5) is E.NONE
            assert await producer.commit_offset(6) is E.NONE
            assert await position(context) == (-1, E.UNSTABLE_OFFSET_COMMIT)
            assert await producer.end() is E.NONE
            await asyncio.sleep(1)
            assert await position(context) == (6, E.NONE)
            await life.running.engine.uploader.upload_all()
            assert await producer.add_offsets() is E.NONE
            assert await producer.commit_offset(9) is E.NONE
            # Another coordinator of the group finds what is open in the log, also where that was compacted.
            assert await compact_now(life.running.engine) == 2
            assert life.running.engine.partition(GROUPS_TOPIC, 0).removed_records() > 0
            await with_groups_anew(life, context)
            assert await position(context) == (-1, E.UNSTABLE_OFFSET_COMMIT)
            assert await producer.end(is_commit=has_own_epochs) is E.NONE
            await asyncio.sleep(1)
            assert await position(context) == (9 if has_own_epochs else 6, E.NONE)

    run_virtual(scenario())


async def with_groups_anew(life: Life, context: RequestContext) -> None:
    groups = context.services.groups
    partition = life.running.engine.partition(GROUPS_TOPIC, 0)
    groups.closed(partition)
    groups.opened(partition)
    while not groups.is_ready(GROUPS_TOPIC, 0):
        await asyncio.sleep(0.01)


def listed(context: RequestContext) -> Any:
    return transactions.list_all(ListTransactionsRequest(state_filters=["Ongoing"]), context).transaction_states


def context_at_0(context: RequestContext) -> RequestContext:
    return dataclasses.replace(context, api_version=0)


def test_the_log_names_a_transaction_that_took_too_long_and_no_other(caplog: pytest.LogCaptureFixture) -> None:
    async def scenario() -> None:
        async with World().life() as life:
            producer = Producer(await joined(life), has_own_epochs=True)
            await asyncio.sleep(1)
            assert await producer.init(timeout_ms=5000) is E.NONE
            assert [await producer.send(b"x"), await producer.end(is_commit=False)] == [E.NONE, E.NONE]
            assert await producer.send(b"y") is E.NONE
            await asyncio.sleep(60)

    caplog.set_level("INFO")
    run_virtual(scenario())
    told = [(each.transactional_id, each.reason) for each in caplog.records if each.msg == "transaction aborted"]
    assert told == [(NAME, "transaction.timeout.ms (5000) is over")]


@pytest.mark.parametrize("bound", ["the broker's", "the partition's"])
def test_a_late_copy_of_an_order_that_was_forgotten_does_not_end_the_next_transaction(
    monkeypatch: pytest.MonkeyPatch, bound: str
) -> None:
    async def others_come_and_go(life: Life, like: MarkerOrder, first_id: int) -> None:
        for producer_id in range(first_id, first_id + 20):
            await asyncio.sleep(0.01)
            await taken(life, like._replace(producer_id=producer_id))

    async def scenario() -> None:
        config = dataclasses.replace(ENGINE_CONFIG, producers_max=2 if bound == "the broker's" else 1000)
        async with World().life(config=config) as life:
            producer = Producer(await joined(life), has_own_epochs=False)
            partition, orders, copies = life.running.engine.partition("t", 0), life.running.engine.marker_orders, []
            if bound == "the partition's":
                partition.log.producers.producers_max = 2
            take = orders.take
            monkeypatch.setattr(orders, "take", lambda order, told: (copies.append(order), take(order, told)))
            await asyncio.sleep(1)
            assert await producer.init() is E.NONE
            assert [*await producer.add(0), await producer.send(b"committed"), await producer.end()] == [E.NONE] * 3
            await asyncio.sleep(1)
            await others_come_and_go(life, copies[0], 9000)
            assert [*await producer.add(0), await producer.send(b"aborted")] == [E.NONE] * 2
            await others_come_and_go(life, copies[0], 9100)
            assert await taken(life, copies[0]) is E.NONE
            assert await producer.end(is_commit=False) is E.NONE
            await asyncio.sleep(1)
            assert await committed(life.running.engine, partition, 0, 1 << 20) == [b"committed"]
            assert await committed_end(life) == partition.log.high_watermark
            assert len(orders) < 10

    run_virtual(scenario())
