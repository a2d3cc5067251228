"""Reads the offsets that partitions have skipped, which the web console leaves out of lags. See `contract.offset_gaps`."""

from collections.abc import Iterable

from automq_broker.concurrency.time_slicer import TimeSlicer
from automq_broker.console.kafka import ROW_COST
from automq_broker.console.kafka.client import Client, TopicPartition
from automq_broker.contract.offset_gaps import PREFIX, Gaps, decode
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.apis.k32_describe_configs import DescribeConfigsRequest, DescribeConfigsResource


async def gaps_of(client: Client, topics: Iterable[str]) -> dict[TopicPartition, Gaps]:
    """Return the gaps of these topics. A topic has none if the broker answers with an error."""
    found, slicer = {}, TimeSlicer()
    for topic in sorted(set(topics)):
        resource = DescribeConfigsResource(resource_type=ResourceType.TOPIC, resource_name=PREFIX + topic)
        (result,) = (await client.send_request(DescribeConfigsRequest(resources=[resource]))).results
        for row in result.configs:
            found[TopicPartition(topic, int(row.name))] = decode(row.value)
            await slicer.spend(ROW_COST)
    return found
