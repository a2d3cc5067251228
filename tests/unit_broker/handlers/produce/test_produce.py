"""Tests of Produce: the limits of acks=0 requests, checksums, and the release of request buffers."""

import asyncio
import uuid
from typing import Any

import pytest
from automq_broker.handlers import produce
from automq_broker.kernel.deferred import Deferred
from automq_broker.kernel.errors import CloseConnection
from automq_broker.metadata.commands import CreateTopic
from automq_broker.network.limits.receive_buffers import ReceiveBuffers
from automq_broker.wire import records
from automq_broker.wire.apis.k00_produce import PartitionProduceData, ProduceRequest, TopicProduceData
from automq_broker.wire.records import Record
from fakes.engine.engine_world import Life, World
from fakes.engine.handler_context import context_of
from fakes.engine.producing import NOW, partitions
from fakes.system import needs_buffer_reuse
from fakes.virtual_time import run_virtual

BATCH = records.encode_batch([Record(timestamp=1_700_000_000_000, key=b"k", value=b"v" * (256 << 10))])


async def started(life: Life) -> None:
    await life.start()
    await life.control.submit(CreateTopic(name="t", topic_id=uuid.UUID(int=1), partitions=1))
    while not life.running.engine.open_partitions.by_stream:
        await asyncio.sleep(0.01)


def send(life: Life, topic: str = "t", batch: bytes = BATCH) -> Any:
    data = [PartitionProduceData(index=0, records=memoryview(batch))]
    request = ProduceRequest(acks=0, timeout_ms=30_000, topic_data=[TopicProduceData(name=topic, partition_data=data)])
    return produce.handle(request, context_of(life, api_version=9))


def test_an_acks_0_request_ends_when_its_batches_no_longer_wait() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            await started(life)
            life.bucket.faults.outage = True
            sent = []
            while not life.running.engine.admission.waiting:
                sent.append(send(life))
                await asyncio.sleep(0.01)
            told: list[Any] = []
            for later in sent:
                assert isinstance(later, Deferred)
                later.then(told.append)
            assert told == [None] * (len(sent) - 1), "durable, and nothing to say"
            await asyncio.sleep(31)
            assert told == [None] * len(sent)

    run_virtual(scenario())


def test_a_refused_acks_0_request_closes_the_connection() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            await started(life)
            for asked in (("nobody-made-this", BATCH), ("t", BATCH[:-1] + b"x")):
                with pytest.raises(CloseConnection):
                    send(life, *asked)

    run_virtual(scenario())


def test_bytes_behind_a_batch_do_not_spare_it_the_checksum() -> None:
    async def scenario() -> None:
        async with World().life() as life:
            await started(life)
            assert isinstance(send(life, batch=BATCH + b"rest"), Deferred)
            with pytest.raises(CloseConnection):
                send(life, batch=BATCH[:-1] + b"x" + b"rest")

    run_virtual(scenario())


# A Produce that waits for the log keeps nothing of the buffer in which it came.


def request_of(batch):
    topic = TopicProduceData(name="t", partition_data=[PartitionProduceData(index=0, records=batch)])
    return ProduceRequest(acks=-1, timeout_ms=1000, topic_data=[topic])


@pytest.mark.parametrize("producer", [{}, {"producer_id": 7, "producer_epoch": 0, "base_sequence": 0}])
@needs_buffer_reuse
def test_the_buffer_is_freed_before_the_ack_and_its_reuse_is_not_stored(producer):
    batch = records.encode_batch([records.Record(timestamp=NOW, value=b"v" * 70_000)], **producer)

    async def scenario():
        async with World().life() as life:
            (partition,) = await partitions(life)
            buffers = ReceiveBuffers()
            buffer = buffers.take(len(batch))
            buffer.view[:] = batch
            answer = produce.handle(request_of(buffer.view), context_of(life))
            assert not answer.is_done
            assert buffers.give_back(buffer)
            buffers.take(len(batch)).view[:] = bytes(len(batch))
            answer.then((acked := asyncio.get_running_loop().create_future()).set_result)
            assert (await acked).responses[0].partition_responses[0].error_code == 0
            stored = b"".join((await life.running.engine.reader.read(partition, 0, 1 << 20)).segments)
            assert stored[16:] == batch[16:]

    run_virtual(scenario())
