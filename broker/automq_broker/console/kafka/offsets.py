"""Looks up the offsets of many partitions for the web console, with one ListOffsets request for each leader."""

import asyncio
from collections.abc import Mapping
from itertools import chain
from typing import Any, Final

from automq_broker.concurrency.time_slicer import TimeSlicer
from automq_broker.console.kafka import ROW_COST
from automq_broker.console.kafka.client import Client, TopicPartition
from automq_broker.kafka_client.connection import Address
from automq_broker.kernel.errors import Retry
from automq_broker.wire.apis.k02_list_offsets import ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic

LATEST: Final = -1
EARLIEST: Final = -2

Offsets = dict[TopicPartition, int]


async def list_offsets(
    client: Client, leaders: Mapping[TopicPartition, Address], timestamp: int, *, is_stable: bool = False
) -> Offsets:
    """Return each partition's first offset at or after `timestamp`, or -1 if there is none.

    Partitions are omitted if their leader does not respond or returns an error. With `is_stable`, a partition ends at
    its last stable offset.
    """
    requested: dict[Address, dict[str, ListOffsetsTopic]] = {}
    slicer = TimeSlicer()
    for (name, index), address in leaders.items():
        topics = requested.setdefault(address, {})
        if name not in topics:
            topics[name] = ListOffsetsTopic(name=name, partitions=[])
        topics[name].partitions.append(ListOffsetsPartition(partition_index=index, timestamp=timestamp))
        await slicer.spend(ROW_COST)
    answers = await asyncio.gather(
        *(_list_at(client, address, topics, is_stable) for address, topics in requested.items())
    )
    offsets = {}
    for topic in chain.from_iterable(answers):
        for row in topic.partitions:
            if not row.error_code:
                offsets[TopicPartition(topic.name, row.partition_index)] = row.offset
            await slicer.spend(ROW_COST)
    return offsets


async def _list_at(client: Client, address: Address, topics: Mapping[str, ListOffsetsTopic], is_stable: bool) -> Any:
    request = ListOffsetsRequest(replica_id=-1, isolation_level=int(is_stable), topics=list(topics.values()))
    try:
        return (await client.send_request(request, address)).topics
    except Retry:
        return []
