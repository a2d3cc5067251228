"""DescribeProducers (key 61), version 0: lists a partition's known producers and their open transactions (KIP-664)."""

import asyncio

from automq_broker.concurrency.time_slicer import TimeSlicer
from automq_broker.handlers.authorization import Operation, check_topic
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata.control.topics import check_name
from automq_broker.wire.apis.k61_describe_producers import (
    DescribeProducersRequest,
    DescribeProducersResponse,
    PartitionResponse,
    ProducerState,
    TopicResponse,
)
from automq_broker.wire.codes import ErrorCode

_PARTITION_COST = 15
_PRODUCER_COST = 3

_TIMEOUT_S = 20.0
"""Seconds to wait for producer state from the bucket: less than clients' request timeout."""


async def handle(request: DescribeProducersRequest, context: RequestContext) -> DescribeProducersResponse:
    """Return the active producers of each partition.

    Producer state is first loaded from the bucket, so the list is complete.
    """
    engine = context.services.engine
    loop = asyncio.get_running_loop()
    deadline = loop.time() + _TIMEOUT_S
    topics, slicer = [], TimeSlicer()
    for topic in request.topics:
        rows, refusal = [], _refusal(topic.name, context)
        await slicer.spend()
        for index in topic.partition_indexes:
            await slicer.spend(_PARTITION_COST)
            row = PartitionResponse(partition_index=index)
            rows.append(row)
            if refusal is not None:
                row.error_code, row.error_message = refusal.code, refusal.message or None
                continue
            try:
                partition = engine.partition(topic.name, index)
                await engine.producers.load(partition, max(0.0, deadline - loop.time()))
                row.active_producers = [
                    ProducerState(
                        producer_id=producer.producer_id,
                        producer_epoch=producer.producer_epoch,
                        last_sequence=producer.last_sequence,
                        last_timestamp=producer.last_timestamp,
                        coordinator_epoch=producer.coordinator_epoch,
                        current_txn_start_offset=producer.current_txn_start_offset,
                    )
                    for producer in partition.log.producers.active()
                ]
                await slicer.spend(_PRODUCER_COST * len(row.active_producers))
            except ClientFault as fault:
                row.error_code = fault.code
                row.error_message = fault.message or None
        topics.append(TopicResponse(name=topic.name, partitions=rows))
    return DescribeProducersResponse(topics=topics)


def _refusal(name: str, context: RequestContext) -> ClientFault | None:
    """Return the error for all partitions of a topic, if there is one."""
    try:
        check_topic(Operation.READ, name, context)
        check_name(name)
    except ClientFault as fault:
        return fault
    if context.services.metadata.state.topic(name) is None:
        return ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"there is no topic {name!r}")
    return None
