"""A producer gives a request up during an outage, hangs up, and sends its records again: librdkafka under a new epoch."""

import asyncio
from copy import copy
from dataclasses import replace

import pytest
from automq_broker.handlers import produce
from automq_broker.wire import records
from automq_broker.wire.apis.k00_produce import PartitionProduceData, ProduceRequest, TopicProduceData
from automq_broker.wire.codes import ErrorCode as E
from twins.engine_world import World
from twins.handler_context import context_of
from twins.producing import NOW, batch, partitions
from twins.virtual_time import run_virtual
from unit_broker.test_handlers_refused_batches import send

WAIT_MS = 120_000


async def send_and_hang_up(context, *batches, acks=-1):
    own = replace(context, connection_id=2, peer=copy(context.peer))
    for each in batches:
        topic = TopicProduceData(name="t", partition_data=[PartitionProduceData(index=0, records=memoryview(each))])
        produce.handle(ProduceRequest(acks=acks, timeout_ms=WAIT_MS, topic_data=[topic]), own)
    await asyncio.sleep(1)
    own.peer.is_closed = True


async def deliver_as_the_outage_ends(life, context, *batches):
    first = asyncio.create_task(send(context, *batches, timeout_ms=WAIT_MS))
    await asyncio.sleep(1)
    life.bucket.faults.outage = False
    errors = await first
    if set(errors) == {E.REQUEST_TIMED_OUT}:
        errors = await send(context, *batches, timeout_ms=WAIT_MS)
    assert set(errors) == {E.NONE}


async def fill_log(life, context):
    life.bucket.faults.outage = True
    for size in (256 << 10, 16 << 10, 1):
        filler = records.encode_batch([records.Record(timestamp=NOW, value=b"v" * size)])
        while await send(context, filler, timeout_ms=30_000) == [E.NONE]:
            pass


def plain(count):
    return records.encode_batch([records.Record(timestamp=NOW, value=b"v")] * count)


@pytest.mark.parametrize(("looks_inside", "count"), [(False, 1), (True, 1), (True, 50)])
@pytest.mark.parametrize("epoch", [None, 0, 1], ids=["not idempotent", "same epoch", "new epoch"])
def test_what_waited_for_a_full_log_is_stored_once(epoch, looks_inside, count):
    def pipeline(at):
        return [plain(count) if epoch is None else batch(first, count=count, epoch=at) for first in (0, count)]

    async def scenario():
        async with World().life() as life:
            (partition,), context = await partitions(life), context_of(life)
            await fill_log(life, context)
            partition.log.looks_inside = looks_inside
            before = partition.log.high_watermark
            await send_and_hang_up(context, *pipeline(0))
            await deliver_as_the_outage_ends(life, context, *pipeline(epoch))
            assert partition.log.high_watermark - before == 2 * count

    run_virtual(scenario())


def test_a_producer_that_wants_no_answer_may_hang_up():
    async def scenario():
        async with World().life() as life:
            (partition,), context = await partitions(life), context_of(life)
            await fill_log(life, context)
            before = partition.log.high_watermark
            await send_and_hang_up(context, plain(2), acks=0)
            await deliver_as_the_outage_ends(life, context, plain(1))
            assert partition.log.high_watermark - before == 3

    run_virtual(scenario())


def test_what_waited_for_producer_state_is_stored_once():
    async def scenario():
        world = World()
        async with world.life() as life:
            await partitions(life)
            await send(context_of(life), batch(0))
            await life.running.engine.uploader.upload_all()
        async with world.life() as life:
            (partition,), context = await partitions(life), context_of(life)
            life.bucket.faults.outage = True
            await send_and_hang_up(context, batch(1), batch(2))
            await deliver_as_the_outage_ends(life, context, batch(0, epoch=1), batch(1, epoch=1))
            assert partition.log.high_watermark == 3

    run_virtual(scenario())
