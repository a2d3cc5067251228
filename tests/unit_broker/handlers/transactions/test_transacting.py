"""Tests of transactions at one broker, through the real handlers and engine."""

import asyncio
import dataclasses
from typing import Any

import pytest
from automq_broker.engine.produce.marker_writer import MarkerRequest
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.handlers import find_coordinator
from automq_broker.handlers.cluster import api_versions
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.topics import delete_topics
from automq_broker.handlers.transactions import admin as transactions
from automq_broker.handlers.transactions import describe_producers, write_txn_markers
from automq_broker.kernel.ids import Offset
from automq_broker.kernel.steps import finish
from automq_broker.log.partition import Isolation
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.wire.apis import k27_write_txn_markers as ending
from automq_broker.wire.apis import k61_describe_producers as describing
from automq_broker.wire.apis.k10_find_coordinator import FindCoordinatorRequest
from automq_broker.wire.apis.k18_api_versions import ApiVersionsRequest
from automq_broker.wire.apis.k20_delete_topics import DeleteTopicsRequest
from automq_broker.wire.apis.k65_describe_transactions import DescribeTransactionsRequest
from automq_broker.wire.apis.k66_list_transactions import ListTransactionsRequest
from automq_broker.wire.codes import ErrorCode as E
from automq_broker.wire.markers import Marker
from fakes.engine.engine_world import ENGINE_CONFIG, Life, World
from fakes.engine.handler_context import response_of
from fakes.engine.transactions import transactional
from fakes.virtual_time import run_virtual
from unit_broker.engine.cleaner.internal_support import compact_now
from unit_broker.engine.produce.marker_writer_support import taken
from unit_broker.engine.txn_index.transactions_support import committed
from unit_broker.handlers.transactions.transacting_support import (
    NAME,
    Producer,
    committed_end,
    joined,
    position,
    set_level,
    with_groups,
)


def test_transactions_are_refused_until_the_feature_is_enabled() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            context = await joined(life, is_of_earlier_release=True)
            producer = Producer(context, has_own_epochs=False)
            assert await producer.init() is E.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            producer.id, producer.epoch = 5, 0
            assert await producer.send(b"x") is E.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            asked: Any = finish(
                find_coordinator.handle(FindCoordinatorRequest(key_type=1, coordinator_keys=[NAME]), context)
            )
            assert asked.coordinators[0].error_code == E.TRANSACTIONAL_ID_AUTHORIZATION_FAILED
            assert api_versions.handle(ApiVersionsRequest(), producer.at(0)).api_keys == []
            assert finish(transactions.list_all(ListTransactionsRequest(), context)).transaction_states == []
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


def test_a_producer_with_implicit_partition_adds_gets_a_new_epoch_each_time() -> None:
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
            described = finish(
                transactions.describe(DescribeTransactionsRequest(transactional_ids=[NAME, "other"]), context)
            )
            assert [row.transaction_state for row in described.transaction_states] == ["CompleteCommit", ""]
            assert described.transaction_states[1].error_code == E.TRANSACTIONAL_ID_NOT_FOUND

    run_virtual(scenario())


async def open_in(context: RequestContext) -> list[tuple[int, int, int]]:
    """(producer id, coordinator's epoch, first offset of the open transaction), as `kafka-transactions find-hanging` asks."""
    topic = describing.TopicRequest(name="t", partition_indexes=[0])
    answer = await describe_producers.handle(describing.DescribeProducersRequest(topics=[topic]), context)
    rows = answer.topics[0].partitions[0].active_producers
    return [(row.producer_id, row.coordinator_epoch, row.current_txn_start_offset) for row in rows]


def test_a_tool_can_abort_a_hanging_transaction_and_the_coordinators_log_stays() -> None:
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
            deleted = await response_of(delete_topics.handle(asked, dataclasses.replace(context, api_version=5)))
            assert deleted.responses[0].error_code == E.TOPIC_DELETION_DISABLED

    run_virtual(scenario())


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
    return finish(transactions.list_all(ListTransactionsRequest(state_filters=["Ongoing"]), context)).transaction_states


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
def test_a_late_copy_of_a_forgotten_marker_does_not_end_the_next_transaction(
    monkeypatch: pytest.MonkeyPatch, bound: str
) -> None:
    async def others_come_and_go(life: Life, like: MarkerRequest, first_id: int) -> None:
        for producer_id in range(first_id, first_id + 20):
            await asyncio.sleep(0.01)
            await taken(life, like._replace(producer_id=producer_id))

    async def scenario() -> None:
        config = dataclasses.replace(ENGINE_CONFIG, producers_max=2 if bound == "the broker's" else 1000)
        async with World().life(config=config) as life:
            producer = Producer(await joined(life), has_own_epochs=False)
            partition, orders, copies = life.running.engine.partition("t", 0), life.running.engine.marker_writer, []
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


# A paused broker receives a transaction's offsets and its abort marker at the same moment.


@pytest.mark.parametrize("has_own_epochs", [False, True])
def test_offsets_that_an_abort_overtakes_are_sent_again_and_fenced(has_own_epochs: bool) -> None:
    """Kafka Streams recovers from being fenced, and ends on INVALID_TXN_STATE."""

    async def scenario() -> None:
        async with World().life() as life:
            context = await joined(life)
            await with_groups(life, context)
            partition = life.running.engine.partition(GROUPS_TOPIC, 0)
            producer = Producer(context, has_own_epochs=has_own_epochs)
            assert [await producer.init(), await producer.add_offsets()] == [E.NONE, E.NONE]
            commit = asyncio.create_task(producer.commit_offset(5))
            while not partition.log.producers.entering.has_joined(producer.id, producer.epoch):
                await asyncio.sleep(0)
            abort = Marker(partition.stream_epoch, is_commit=False, has_own_epoch=True)
            order = MarkerRequest(
                partition.stream_id, partition.stream_epoch, producer.id, producer.epoch + 1, abort, 99
            )
            assert await taken(life, order) is E.NONE
            assert await commit is E.COORDINATOR_NOT_AVAILABLE
            assert await producer.commit_offset(5) is E.INVALID_PRODUCER_EPOCH
            assert await position(context) == (-1, E.NONE)

    run_virtual(scenario())
