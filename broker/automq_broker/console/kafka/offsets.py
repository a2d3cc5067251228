"""Looks up the offsets of many partitions for the web console, with one ListOffsets request for each leader."""

import asyncio
from collections.abc import Mapping
from typing import Final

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
    asked: dict[Address, dict[str, list[ListOffsetsPartition]]] = {}
    for (topic, index), address in leaders.items():
        row = ListOffsetsPartition(partition_index=index, timestamp=timestamp)
        asked.setdefault(address, {}).setdefault(topic, []).append(row)
    answers = await asyncio.gather(*(_ask(client, address, topics, is_stable) for address, topics in asked.items()))
    return {partition: offset for response in answers for partition, offset in response.items()}


async def _ask(
    client: Client, address: Address, topics: Mapping[str, list[ListOffsetsPartition]], is_stable: bool
) -> Offsets:
    rows = [ListOffsetsTopic(name=name, partitions=partitions) for name, partitions in topics.items()]
    try:
        response = await client.ask(
            ListOffsetsRequest(replica_id=-1, isolation_level=int(is_stable), topics=rows), address
        )
    except Retry:
        return {}
    return {
        TopicPartition(topic.name, row.partition_index): row.offset
        for topic in response.topics
        for row in topic.partitions
        if not row.error_code
    }
