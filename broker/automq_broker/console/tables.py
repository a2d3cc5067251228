"""The web console's API call for the status of a topic's Iceberg table, which the table worker publishes in a group."""

import time

from automq_broker.console import groups, topic_configs
from automq_broker.console.kafka.client import Client, leaders
from automq_broker.console.kafka.offsets import EARLIEST, LATEST, list_offsets
from automq_broker.console.offset_gaps import gaps_of
from automq_broker.console.values import Json, TopicRequest
from automq_broker.contract import tables
from automq_broker.contract.offset_gaps import may_have_gap
from automq_broker.kafka_client.connection import checked
from automq_broker.kernel.errors import ClientFault, Retry
from automq_broker.wire.apis import k09_offset_fetch as k09
from automq_broker.wire.codes import ErrorCode


async def of_topic(client: Client, request: TopicRequest) -> Json:
    """Return the status of a topic's table, or null if it has none. `note` says why the user cannot see the status."""
    rows = await topic_configs.config_rows(client, request.topic)
    configs = {row.name: row.value for row in rows if row.name.startswith(tables.CONFIG_PREFIX)}
    if not configs:
        return {"table": None}
    metadata = await client.topic(request.topic)
    indexes = [row.partition_index for row in metadata.topics[0].partitions]
    try:
        published = await _published(client, request.topic, indexes)
    except ClientFault as fault:
        if fault.code != ErrorCode.GROUP_AUTHORIZATION_FAILED:
            raise Retry(f"the table's status cannot be read at the moment: {fault.message}") from fault
        note = f"this topic has a table, whose status needs the DESCRIBE permission on the group {tables.GROUP}"
        return {"table": None, "note": note if tables.is_enabled(configs) else ""}
    served = await leaders(metadata)
    starts = await list_offsets(client, served, EARLIEST)
    ends = await list_offsets(client, {each: served[each] for each in starts}, LATEST, is_stable=True)
    offsets = {index: row.committed_offset for index, row in published.items()}
    gaps = await gaps_of(client, (each.topic for each, end in ends.items() if may_have_gap(starts[each], end)))
    lags = [
        tables.PartitionOffsets(starts[each], end, offsets.get(each.partition), gaps.get(each, ())).lag
        for each, end in ends.items()
    ]
    lag = sum(lags) if len(lags) == len(indexes) else None
    report = tables.Report.from_metadata(published[0].metadata) if 0 in published else None
    status = tables.table_status(request.topic, configs, report, lag, int(time.time() * 1000))
    return {"table": status and status.model_dump(mode="json"), "partitions": len(indexes)}


async def _published(client: Client, topic: str, indexes: list[int]) -> dict[int, k09.OffsetFetchResponsePartitions]:
    """Return the worker's offset and its metadata for each partition that has one."""
    requested = k09.OffsetFetchRequestGroup(
        group_id=tables.GROUP, topics=[k09.OffsetFetchRequestTopics(name=topic, partition_indexes=indexes)]
    )
    response = await client.send_request(
        k09.OffsetFetchRequest(groups=[requested]), await groups.coordinator_of(client, tables.GROUP)
    )
    rows = (row for each in checked(response.groups[0]).topics for row in each.partitions)
    return {row.partition_index: row for row in rows if row.committed_offset >= 0}
