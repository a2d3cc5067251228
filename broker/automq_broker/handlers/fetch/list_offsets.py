"""ListOffsets (key 2), versions 1-11: finds a partition's offset for a timestamp.

Checks: duplicate partitions (one INVALID_REQUEST for both entries) and the leader epoch. The special timestamps are -1
(latest), -2 (earliest), -3 (max timestamp, v7), -4 (earliest local, v8), -5 (latest tiered, v9) and -6 (earliest
pending upload, v11). If the request version is too old for its timestamp, that partition gets UNSUPPORTED_VERSION. "Not
found" is (-1, -1) without an error. For `read_committed`, offsets at or above the last stable offset count as not
found.

Differences from Kafka:

- Clients see no second storage tier, so -4 equals -2, and -5 and -6 find nothing.
- -3 never returns a record below the log start offset; Kafka may return a deleted record.
- A lookup that waits too long for the bucket gets REQUEST_TIMED_OUT, as in Kafka for remote data.

Ignored: replica ids, and `timeout_ms` (v10), because a lookup reads at most one data block.
"""

import asyncio
from collections.abc import Awaitable
from typing import NamedTuple

from automq_broker.concurrency.many_tasks import cancel_all, results_of
from automq_broker.engine.partition import Partition
from automq_broker.handlers.authorization import Operation, check_topic
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.fetch.partition_response import consumer_of
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps
from automq_broker.log import epochs
from automq_broker.log.partition import Isolation
from automq_broker.wire.apis.k02_list_offsets import (
    ListOffsetsPartition,
    ListOffsetsPartitionResponse,
    ListOffsetsRequest,
    ListOffsetsResponse,
    ListOffsetsTopicResponse,
)
from automq_broker.wire.codes import ErrorCode

LATEST, EARLIEST, MAX_TIMESTAMP, EARLIEST_LOCAL, LATEST_TIERED, EARLIEST_PENDING_UPLOAD = -1, -2, -3, -4, -5, -6
_SINCE_VERSION = {MAX_TIMESTAMP: 7, EARLIEST_LOCAL: 8, LATEST_TIERED: 9, EARLIEST_PENDING_UPLOAD: 11}

_TIMEOUT_S = 20.0
"""The lookup timeout in seconds. It is shorter than clients' request timeout, because later responses wait behind it."""

_LOOKUPS_AT_ONCE = 64
_NEXT_LOOKUPS_S = 0.2
"""The next lookups of a request start after this time at the latest, so that unreadable objects do not fail them too."""

_REQUEST_COST, _PARTITION_COST = 20, 8


class _Lookup(NamedTuple):
    """A requested partition and its row in the response."""

    topic: str
    requested: ListOffsetsPartition
    row: ListOffsetsPartitionResponse


def handle(
    request: ListOffsetsRequest, context: RequestContext
) -> Steps[ListOffsetsResponse | Awaitable[ListOffsetsResponse]]:
    """Fill in the offsets that are known, and then look up those that need records or producer state."""
    yield _REQUEST_COST
    isolation = Isolation.of(request.isolation_level)
    counts: dict[tuple[str, int], int] = {}
    for topic in request.topics:
        for requested in topic.partitions:
            counts[topic.name, requested.partition_index] = counts.get((topic.name, requested.partition_index), 0) + 1
        yield len(topic.partitions)
    response, slow = ListOffsetsResponse(), []
    for topic in request.topics:
        rows = []
        for index, requested in {each.partition_index: each for each in topic.partitions}.items():
            row = ListOffsetsPartitionResponse(partition_index=index, timestamp=-1, offset=-1, leader_epoch=-1)
            rows.append(row)
            if counts[topic.name, index] > 1:
                row.error_code = ErrorCode.INVALID_REQUEST
            elif not _fill_now(lookup := _Lookup(topic.name, requested, row), isolation, context):
                slow.append(lookup)
            yield _PARTITION_COST
        if rows:
            response.topics.append(ListOffsetsTopicResponse(name=topic.name, partitions=rows))
    return _look_up_all(slow, response, isolation, context) if slow else response


def _partition(lookup: _Lookup, context: RequestContext) -> Partition:
    partition = context.services.engine.partition(lookup.topic, lookup.requested.partition_index)
    epochs.check_current_epoch(lookup.requested.current_leader_epoch, partition.log.leader_epoch)
    return partition


def _fill_now(lookup: _Lookup, isolation: Isolation, context: RequestContext) -> bool:
    """Fill a row with its offset or its error. Returns False if that needs `_look_up`."""
    row, timestamp = lookup.row, lookup.requested.timestamp
    try:
        if context.api_version < _SINCE_VERSION.get(timestamp, 0) or timestamp < EARLIEST_PENDING_UPLOAD:
            raise ClientFault(ErrorCode.UNSUPPORTED_VERSION)
        check_topic(Operation.DESCRIBE, lookup.topic, context)
        partition = _partition(lookup, context)
    except ClientFault as fault:
        row.error_code = fault.code
        return True
    log = partition.log
    rewinds = context.services.engine.rewinds
    if timestamp == LATEST and rewinds.take_reset(partition, context.connection_id, consumer_of(context)):
        timestamp = EARLIEST
    if timestamp == LATEST and (log.is_stability_known or isolation is not Isolation.READ_COMMITTED):
        row.offset, row.leader_epoch = log.readable_end(isolation), log.leader_epoch
        return True
    if timestamp in (EARLIEST, EARLIEST_LOCAL):
        row.offset = log.start_offset
        row.leader_epoch = context.services.engine.epoch_of_offset(partition, log.start_offset)
        return True
    return timestamp in (LATEST_TIERED, EARLIEST_PENDING_UPLOAD)


async def _look_up_all(
    lookups: list[_Lookup], response: ListOffsetsResponse, isolation: Isolation, context: RequestContext
) -> ListOffsetsResponse:
    """Run some lookups at a time. They share one deadline, so that their timeouts do not add up."""
    deadline = asyncio.get_running_loop().time() + _TIMEOUT_S
    tasks: list[asyncio.Task[None]] = []
    try:
        for first in range(0, len(lookups), _LOOKUPS_AT_ONCE):
            if tasks:
                await asyncio.wait(tasks[-_LOOKUPS_AT_ONCE:], timeout=_NEXT_LOOKUPS_S)
            some = lookups[first : first + _LOOKUPS_AT_ONCE]
            tasks += [asyncio.create_task(_look_up(each, isolation, deadline, context)) for each in some]
    except asyncio.CancelledError:
        cancel_all(tasks)
        raise
    await results_of(tasks)
    return response


async def _look_up(lookup: _Lookup, isolation: Isolation, deadline: float, context: RequestContext) -> None:
    row = lookup.row
    try:
        async with asyncio.timeout_at(deadline):
            found = await _find(_partition(lookup, context), lookup.requested.timestamp, isolation, context)
    except ClientFault as fault:
        row.error_code = fault.code
    except TimeoutError:
        row.error_code = ErrorCode.REQUEST_TIMED_OUT
    else:
        if found is not None:
            row.timestamp, row.offset, row.leader_epoch = found


async def _find(
    partition: Partition, timestamp: int, isolation: Isolation, context: RequestContext
) -> tuple[int, int, int] | None:
    """Return (timestamp, offset, leader epoch), or None if no record matches."""
    lookup = context.services.engine.timestamps
    if timestamp == LATEST:
        return -1, await _readable_end(partition, isolation, context), partition.log.leader_epoch
    if timestamp == MAX_TIMESTAMP:
        found = await lookup.newest(partition)
    else:
        found = await lookup.first_at_or_after(partition, timestamp)
    if found is None or found.offset >= await _readable_end(partition, isolation, context):
        return None
    return found.timestamp, found.offset, found.leader_epoch


async def _readable_end(partition: Partition, isolation: Isolation, context: RequestContext) -> int:
    """Return the high watermark or the last stable offset, waiting only briefly for producer state that is not loaded.

    A consumer keeps retrying such a partition, and fetches its other partitions between the attempts.
    """
    engine = context.services.engine
    async with asyncio.timeout(engine.producers.hold_s(partition)):
        return await engine.reader.readable_end(partition, isolation)
