"""DeleteRecords (key 21), versions 0-2: advances the log start offset of partitions (KIP-107).

Checks: offset -1 means the high watermark, and an offset above it gets OFFSET_OUT_OF_RANGE. A topic whose only cleanup
policy is `compact` gets POLICY_VIOLATION, and an internal topic gets INVALID_TOPIC_EXCEPTION.

The response is sent when the new log start offset is durable in the metadata. Records below it that are not in the
bucket yet are uploaded first. A timeout below 5 s counts as 5 s. `automq topic undelete` brings the records back within the
trash's time.

Differences from Kafka: if a lost object prevents a partition of `__consumer_offsets` from loading, this request makes
its groups continue without that object, keeping all state that can still be read (`automq group accept-loss`). The same
applies to `__share_group_state` and `__transaction_state`.
"""

import asyncio
from collections.abc import Awaitable
from itertools import islice

from automq_broker.concurrency.many_tasks import results_of, start_each
from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.engine.partition import Partition
from automq_broker.handlers.authorization import Operation, check_topic
from automq_broker.handlers.common.linked_topics import refuse_if_linked
from automq_broker.handlers.context import RequestContext, Services
from automq_broker.handlers.timeouts import write_timeout_s
from automq_broker.kernel.errors import ClientFault, NotMine
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.metadata import schemas_topic
from automq_broker.metadata.internal_topics import SHARE_STATE_TOPIC, TRANSACTIONS_TOPIC
from automq_broker.wire.apis.k21_delete_records import (
    DeleteRecordsPartition,
    DeleteRecordsPartitionResult,
    DeleteRecordsRequest,
    DeleteRecordsResponse,
    DeleteRecordsTopicResult,
)
from automq_broker.wire.codes import ErrorCode

_HIGH_WATERMARK = -1
_WRITES = 5
"""The most durable writes that one request waits for in sequence.

They are an upload that is already running, this request's upload, its commit, the producer state, and the new log start
offset.
"""

_PARTITIONS_AT_ONCE = 1000
"""The most partitions of a request that run together. They share an upload, a commit and their loop iterations."""


def handle(request: DeleteRecordsRequest, context: RequestContext) -> Steps[Awaitable[DeleteRecordsResponse]]:
    """Advance the log start offset of all partitions, concurrently and independently."""
    timeout_s = write_timeout_s(request.timeout_ms / 1000, writes=_WRITES)
    permits = asyncio.Semaphore(_PARTITIONS_AT_ONCE)
    deletions = (
        _delete(topic.name, want, timeout_s, permits, context) for topic in request.topics for want in topic.partitions
    )
    return _respond(request, (yield from start_each(deletions, _PARTITIONS_AT_ONCE)))


async def _respond(
    request: DeleteRecordsRequest, tasks: list[asyncio.Task[DeleteRecordsPartitionResult]]
) -> DeleteRecordsResponse:
    rows = iter(await results_of(tasks))
    results = mapped(
        lambda topic: DeleteRecordsTopicResult(name=topic.name, partitions=list(islice(rows, len(topic.partitions)))),
        (topic for topic in request.topics if topic.partitions),
        cost=2,
    )
    return DeleteRecordsResponse(topics=await run_sliced(results))


async def _delete(
    topic: str, want: DeleteRecordsPartition, timeout_s: float, permits: asyncio.Semaphore, context: RequestContext
) -> DeleteRecordsPartitionResult:
    row = DeleteRecordsPartitionResult(partition_index=want.partition_index, low_watermark=-1)
    engine = context.services.engine
    try:
        check_topic(Operation.DELETE, topic, context)
        partition = engine.partition(topic, want.partition_index)
        refuse_if_linked(topic, context)
        start = end = partition.log.start_offset
        if partition.is_internal or schemas_topic.is_owned(engine.metadata.state, topic):
            async with asyncio.timeout(timeout_s):
                await _accept_loss(partition, context.services)
        elif engine.open_partitions.effective_config(partition, "cleanup.policy") == "compact":
            raise ClientFault(ErrorCode.POLICY_VIOLATION)
        else:
            end = partition.log.high_watermark if want.offset == _HIGH_WATERMARK else want.offset
            if end < 0:
                raise ClientFault(ErrorCode.OFFSET_OUT_OF_RANGE)
            async with asyncio.timeout(timeout_s), permits:
                if not partition.is_open:
                    raise ClientFault(ErrorCode.NOT_LEADER_OR_FOLLOWER)
                await engine.trimmer.advance_start(partition, end, may_hide=True)
        # The local log of a partition that has moved is not updated
        row.low_watermark = max(end, partition.log.start_offset)
        if row.low_watermark > start:
            context.log_change("records deleted", topic=topic, partition=want.partition_index, before=row.low_watermark)
    except ClientFault as fault:
        row.error_code = fault.code
    except NotMine:  # the partition or the controller moved, so the client must retry
        row.error_code = ErrorCode.NOT_LEADER_OR_FOLLOWER
    except TimeoutError:
        row.error_code = ErrorCode.REQUEST_TIMED_OUT
    return row


async def _accept_loss(partition: Partition, services: Services) -> None:
    if partition.topic == TRANSACTIONS_TOPIC and services.transactions is not None:
        await services.transactions.coordinators.accept_loss(partition)
    elif partition.topic == SHARE_STATE_TOPIC and services.shares is not None:
        await services.shares.coordinators.accept_loss(partition)
    elif partition.topic == schemas_topic.SCHEMAS_TOPIC and services.accept_schema_loss is not None:
        await services.accept_schema_loss(partition)
    else:
        await services.groups.accept_loss(partition)
