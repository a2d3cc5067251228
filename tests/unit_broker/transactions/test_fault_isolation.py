"""One transaction's failure does not affect others, and the coordinators can recover from a lost object."""

import asyncio
import uuid
from typing import Any

import pytest
from automq_broker.assembly.transactions import Transactions
from automq_broker.coordinators.transactions import TransactionCoordinatorConfig
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.topics import delete_records
from automq_broker.metadata.commands import CreateTopic
from automq_broker.metadata.internal_topics import TRANSACTIONS_TOPIC
from automq_broker.objects.keys import data_key
from automq_broker.wire.apis import k21_delete_records as k21
from automq_broker.wire.apis.k20006_order_markers import OrderedMarker, OrderMarkersRequest
from automq_broker.wire.apis.k20007_join_transactions import Join, JoinTransactionsRequest
from automq_broker.wire.codes import ErrorCode as E
from fakes.coordinators.group_broker import story
from fakes.engine.engine_world import Life, World
from fakes.engine.handler_context import context_of, response_of
from fakes.engine.transactions import transactional
from fakes.virtual_time import LoopClock, run_virtual
from unit_broker.handlers.transactions.transacting_support import NAME, Producer, committed_end

AT_ONCE_S = 0.05
"""Answers between two brokers keep their order: all other transactions wait for as long as one takes."""


async def served(life: Life, clock: LoopClock | None = None) -> tuple[Transactions, RequestContext]:
    """A broker whose topic `t` has two partitions; it may have had an earlier life."""
    await life.start()
    engine = life.running.engine
    clock = clock or LoopClock()
    transactions = Transactions(life.running, clock, engine.supervisor, None, TransactionCoordinatorConfig())
    for partition in engine.open_partitions.by_stream.values():
        transactions.coordinators.opened(partition)
    for number, name in enumerate((TRANSACTIONS_TOPIC, "t"), 1):
        if life.control.state.topic(name) is None:
            await life.control.submit(CreateTopic(name=name, topic_id=uuid.UUID(int=number), partitions=number))
    await asyncio.sleep(1)
    context = context_of(life)
    context.services.transactions = transactions.services
    return transactions, context


def withhold(life: Life, index: int) -> None:
    """The object with the producers of one partition of `t`."""
    stream = life.control.state.stream(life.running.engine.partition("t", index).stream_id)
    life.bucket.faults.withheld = frozenset({data_key(stream.ranges[-1].object_id)})


async def with_stored_records(world: World) -> None:
    """Both partitions of `t` have an open transaction, in an object each."""
    async with world.life() as life:
        await served(life)
        for index in range(2):
            await life.running.engine.partition("t", index).append(transactional(7 + index, 0, 0, b"v"))
            await life.running.engine.uploader.upload_all()


@story
async def test_a_marker_that_waits_for_the_bucket_delays_no_other() -> None:
    world = World()
    await with_stored_records(world)
    async with world.life() as life:
        transactions, _ = await served(life)
        withhold(life, 1)
        partitions = [life.running.engine.partition("t", index) for index in range(2)]
        request = OrderMarkersRequest(
            markers=[
                OrderedMarker(
                    stream_id=each.stream_id, stream_epoch=each.stream_epoch, producer_id=7 + each.index, number=1
                )
                for each in partitions
            ]
        )

        async def asked_for_a_while() -> list[int]:
            for _ in range(30):
                answer: Any = await asyncio.wait_for(transactions.answer(request), AT_ONCE_S)
                await asyncio.sleep(0.5)
            return list(answer.error_codes)

        assert await asked_for_a_while() == [E.NONE, E.COORDINATOR_LOAD_IN_PROGRESS]
        life.bucket.faults.withheld = frozenset()
        assert await asked_for_a_while() == [E.NONE, E.NONE]
        assert [each.log.last_stable_offset for each in partitions] == [2, 2], "one marker each"


@pytest.mark.parametrize("set_back_ms", [0, 3_600_000])
def test_a_producer_with_stuck_markers_does_not_block_the_shared_request_queue(set_back_ms: int) -> None:
    run_virtual(joins_behind_stuck_markers(set_back_ms))


async def joins_behind_stuck_markers(set_back_ms: int) -> None:
    world, clock = World(), LoopClock()
    await with_stored_records(world)
    async with world.life() as life:
        transactions, context = await served(life, clock)
        withhold(life, 1)
        producer = Producer(context, has_own_epochs=True)
        assert await producer.init() is E.NONE
        assert await producer.add(1) == [E.NONE]
        assert await producer.end() is E.NONE
        clock.offset_ms -= set_back_ms
        await asyncio.sleep(2)
        join = Join(
            transactional_id=NAME,
            producer_id=producer.id,
            producer_epoch=producer.epoch,
            transaction_version=2,
            topic="t",
        )
        answer: Any = await asyncio.wait_for(transactions.answer(JoinTransactionsRequest(joins=[join])), AT_ONCE_S)
        assert answer.answers[0].error_code == E.CONCURRENT_TRANSACTIONS
        life.bucket.faults.withheld = frozenset()
        await asyncio.sleep(6)
        assert await producer.send(b"next") is E.NONE


async def accept_loss(context: RequestContext) -> int:
    topic = k21.DeleteRecordsTopic(name=TRANSACTIONS_TOPIC, partitions=[k21.DeleteRecordsPartition(offset=-1)])
    answer = await response_of(
        delete_records.handle(k21.DeleteRecordsRequest(timeout_ms=60_000, topics=[topic]), context)
    )
    return answer.topics[0].partitions[0].error_code


@story
async def test_transactions_go_on_once_the_loss_of_an_object_of_their_state_is_accepted() -> None:
    world = World()
    async with world.life() as life:
        _, context = await served(life)
        producer = Producer(context, has_own_epochs=True)
        assert await producer.init() is E.NONE
        await life.running.engine.uploader.upload_all()
        (lost,) = world.store.keys("data/")
        assert await producer.send(b"left open") is E.NONE
        await life.running.engine.uploader.upload_all()
        assert await accept_loss(context) == E.INVALID_TOPIC_EXCEPTION, "nothing is lost"
    del world.store.objects[lost]
    async with world.life() as life:
        transactions, context = await served(life)
        producer = Producer(context, has_own_epochs=True)
        assert await producer.init() is E.COORDINATOR_NOT_AVAILABLE
        assert "accept-loss --transactions" in str(transactions.coordinators.trouble)
        assert await accept_loss(context) == E.NONE
        assert await producer.init() is E.NONE
        assert await committed_end(life) == 2, "the open transaction is aborted"
    async with world.life() as life:
        transactions, _ = await served(life)
        assert transactions.coordinators.trouble is None
