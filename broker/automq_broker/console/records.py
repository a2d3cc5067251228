"""Searches a topic's records for the web console, reading a limited amount in each request.

The browser keeps the positions, so a closed page leaves nothing running. Like a consumer with read_committed, a search
skips aborted records, and its ranges must end at the last stable offset.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import Any, Final
from uuid import UUID

from pydantic import Field

from automq_broker.console.kafka.client import Client, TopicPartition, leaders
from automq_broker.console.kafka.offsets import EARLIEST, list_offsets
from automq_broker.console.scan import Filter, Scan
from automq_broker.console.values import Index, Json, Offset, TopicRequest
from automq_broker.kafka_client.connection import Address, TooLarge, checked
from automq_broker.kernel.errors import Retry
from automq_broker.wire.apis.k01_fetch import FetchPartition, FetchRequest, FetchTopic
from automq_broker.wire.codes import ErrorCode

_FETCH_BYTES: Final = 1 << 20
_PARTITION_BYTES_MIN: Final = 32 << 10
_WAIT_MS: Final = 2_000
_READ_COMMITTED: Final = 1

_Ranges = dict[int, tuple[int, int]]
Decoding = Callable[[Scan, int, memoryview, int, int], Awaitable[int]]
"""Runs `Scan.read` with a decoder: `DecodingProcess.read` for one user."""


class Read(TopicRequest):
    """A web console request to search the next part of a topic's records.

    `ranges` holds (partition, start offset, exclusive end offset) in the topic with the id `topic_id`.
    """

    ranges: list[tuple[Index, Offset, Offset]] = Field(max_length=1000)
    filter: Filter = Filter()
    topic_id: UUID | None = None


async def read(client: Client, requested: Read, decoding: Decoding | None = None) -> Json:
    """Run one step of a search. Return its matches and the `ranges` that remain for the next step.

    If another topic has taken the name, the result has only `is_recreated`.
    """

    def is_recreated(metadata: Any) -> bool:
        return requested.topic_id not in (None, metadata.topics[0].topic_id)

    if is_recreated(metadata := await client.topic(requested.topic)):
        return {"is_recreated": True}
    left = {index: (start, end) for index, start, end in requested.ranges}
    scan = Scan(requested.filter, requested.topic)
    for address, ranges in _by_leader(await leaders(metadata), requested.topic, left).items():
        if scan.is_spent:
            break
        out_of_range: dict[TopicPartition, Address] = {}
        rows = await _fetch_what_fits(client, address, requested.topic, ranges)
        if rows is None:
            index, (start, end) = next(iter(ranges.items()))
            scan.stop(f"offset {start} of partition {index} cannot be shown: its batch is too large to be fetched")
            left[index] = start + 1, end
        for row in rows or ():
            start, end = ranges[row.partition_index]
            if row.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:
                out_of_range[TopicPartition(requested.topic, row.partition_index)] = address
            else:
                left[row.partition_index] = await _scan(scan, row, start, end, decoding), end
        for (_, index), log_start in (await list_offsets(client, out_of_range, EARLIEST)).items():
            left[index] = _skip_deleted(scan, index, *ranges[index], log_start)
    # A fetch names the topic, so its records may be of a topic that was created after the first check.
    if scan.records and requested.topic_id and is_recreated(await client.topic(requested.topic)):
        return {"is_recreated": True}
    return {
        "records": scan.records,
        "scanned": scan.scanned,
        "notes": scan.notes,
        "ranges": [(index, start, end) for index, (start, end) in left.items() if start < end],
    }


def _by_leader(served: Mapping[TopicPartition, Address], topic: str, ranges: _Ranges) -> dict[Address, _Ranges]:
    found: dict[Address, _Ranges] = {}
    for index, offsets in ranges.items():
        address = served.get(TopicPartition(topic, index))
        if address is None:
            raise Retry(f"partition {index} has no leader")
        found.setdefault(address, {})[index] = offsets
    return found


async def _fetch_what_fits(client: Client, address: Address, topic: str, ranges: _Ranges) -> list[Any] | None:
    """Fetch the ranges, or only the first range if the response is too large. Return None if that is too large as well.

    Brokers return at least one whole batch, regardless of the size limit in the request.
    """
    try:
        return await _fetch(client, address, topic, ranges)
    except Retry as error:
        if not isinstance(error.__cause__, TooLarge):
            raise
    first, *others = ranges
    return await _fetch_what_fits(client, address, topic, {first: ranges[first]}) if others else None


async def _fetch(client: Client, address: Address, topic: str, ranges: Mapping[int, tuple[int, int]]) -> list[Any]:
    share = max(_PARTITION_BYTES_MIN, _FETCH_BYTES // len(ranges))
    rows = [
        FetchPartition(partition=i, fetch_offset=start, partition_max_bytes=share) for i, (start, _) in ranges.items()
    ]
    topics = [FetchTopic(topic=topic, partitions=rows)]
    request = FetchRequest(
        max_wait_ms=_WAIT_MS, min_bytes=1, max_bytes=_FETCH_BYTES, isolation_level=_READ_COMMITTED, topics=topics
    )
    return [row for each in checked(await client.send_request(request, address)).responses for row in each.partitions]


def _skip_deleted(scan: Scan, index: int, start: int, end: int, log_start: int) -> tuple[int, int]:
    """Return the part of a range that retention has not deleted.

    The result is empty if the range lies beyond the log end offset, as it can after the topic was recreated.
    """
    position = min(log_start, end) if start < log_start else end
    scan.notes.append(f"partition {index} no longer has offset {start}: skipped to {position}")
    return position, end


async def _scan(scan: Scan, row: Any, start: int, end: int, decoding: Decoding | None) -> int:
    if row.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:
        return start  # the partition has just moved; the next step finds the new leader
    if not checked(row).records or scan.is_spent:
        return start
    scan.aborted = [(each.first_offset, each.producer_id) for each in row.aborted_transactions or ()]
    if decoding is not None:
        return await decoding(scan, row.partition_index, memoryview(row.records), start, end)
    return await asyncio.to_thread(scan.read, row.partition_index, memoryview(row.records), start, end)
