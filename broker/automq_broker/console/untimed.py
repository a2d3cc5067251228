"""Checks that a time divides a topic's records, for the console and the commands that delete, skip or undo by time.

ListOffsets finds the first record at or after a time, and passes over records without a timestamp as if they were older
than every time. They are older only if an older record follows them. So the last batch before that offset decides.

COST: the commands import this module, so it imports no pydantic. It reads one batch of each partition, and decodes none.
"""

import asyncio
from collections.abc import Mapping
from itertools import islice
from typing import Any, Final

from automq_broker.console.kafka.client import Client, TopicPartition, leaders
from automq_broker.kafka_client.connection import Address, checked
from automq_broker.kernel.errors import Retry
from automq_broker.wire.apis.k01_fetch import FetchPartition, FetchRequest, FetchTopic
from automq_broker.wire.batches import BATCH_HEADER_BYTES, BatchHeader, read_batch_header
from automq_broker.wire.codes import ErrorCode

_PARTITIONS_PER_FETCH: Final = 64
_PARTITION_BYTES: Final = 64 << 10
"""A larger batch arrives when its partition is the first of a request."""
_WAIT_MS: Final = 2_000
_STALLS_MAX: Final = 5
_BATCHES_BACK_MAX: Final = 1000
"""The most markers and empty batches that are passed. The largest offset gap has fewer."""


async def refusal(client: Client, topic: str, older: Mapping[int, range]) -> str | None:
    """Return why these offsets, by partition, cannot be called older than a time, or None. Raises ClientFault and Retry."""
    served = await leaders(await client.topic(topic))
    by_leader: dict[Address, dict[int, range]] = {}
    for partition, span in older.items():
        if not span:
            continue
        if (address := served.get(TopicPartition(topic, partition))) is None:
            raise Retry(f"partition {partition} has no leader; try again")
        by_leader.setdefault(address, {})[partition] = span
    found = await asyncio.gather(*(_first_untimed(client, key, topic, spans) for key, spans in by_leader.items()))
    partition_found = min((each for each in found if each is not None), default=None)
    if partition_found is None:
        return None
    return (
        f"the records before offset {older[partition_found].stop} of {topic}-{partition_found} have no timestamp, "
        "so they may be newer than that time"
    )


async def _first_untimed(client: Client, address: Address, topic: str, spans: dict[int, range]) -> int | None:
    """Return a partition whose span ends in records without a timestamp, or None. Consumes `spans`."""
    stalls = 0
    steps_back = dict.fromkeys(spans, 0)
    while spans:
        asked = dict(islice(spans.items(), _PARTITIONS_PER_FETCH))
        stalls += 1
        for row in await _fetch_last(client, address, topic, asked):
            partition = row.partition_index
            if row.error_code == ErrorCode.OFFSET_OUT_OF_RANGE:  # retention has removed the span meanwhile
                del spans[partition]
                continue
            if row.error_code == ErrorCode.NOT_LEADER_OR_FOLLOWER:
                raise Retry(f"partition {partition} is moving; try again")
            if len(checked(row).records or b"") < BATCH_HEADER_BYTES:
                continue
            stalls = 0
            span = spans.pop(partition)
            header = read_batch_header(row.records)
            if header.base_offset >= span.stop:  # Kafka's compaction leaves no batch in the place of removed ones
                continue
            if header.records_count and not header.is_control:
                if _lacks_timestamp(header, span.stop):
                    return int(partition)
            elif span.start < header.base_offset and steps_back[partition] < _BATCHES_BACK_MAX:
                steps_back[partition] += 1
                spans[partition] = range(span.start, header.base_offset)
        if stalls > _STALLS_MAX:
            raise Retry(f"the records of {topic} cannot be read at the moment; try again")
    return None


def _lacks_timestamp(header: BatchHeader, end: int) -> bool:
    """Whether a batch's records below `end` show no time. If it has later records, the maximum is one of theirs."""
    if header.last_offset < end or header.is_log_append_time:
        return header.max_timestamp < 0
    return header.base_timestamp < 0


async def _fetch_last(client: Client, address: Address, topic: str, spans: Mapping[int, range]) -> list[Any]:
    rows = [
        FetchPartition(partition=partition, fetch_offset=span.stop - 1, partition_max_bytes=_PARTITION_BYTES)
        for partition, span in spans.items()
    ]
    request = FetchRequest(
        max_wait_ms=_WAIT_MS,
        min_bytes=1,
        max_bytes=_PARTITIONS_PER_FETCH * _PARTITION_BYTES,
        topics=[FetchTopic(topic=topic, partitions=rows)],
    )
    response = checked(await client.send_request(request, address))
    return [row for each in response.responses for row in each.partitions]
