"""The web console's API calls that list, describe, create, configure and delete topics and add partitions."""

from collections.abc import Mapping
from typing import Any, Final

from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.console.kafka.client import TIMEOUT_MS, Client, TopicPartition, leaders
from automq_broker.console.kafka.offsets import EARLIEST, LATEST, list_offsets
from automq_broker.console.values import ROW_COST, EmptyRequest, Index, Json, Name, Offset, TopicRequest
from automq_broker.contract import durability_report
from automq_broker.kafka_client.connection import checked, checked_topic
from automq_broker.kernel.steps import mapped
from automq_broker.metadata.configs import table
from automq_broker.metadata.configs.topic import ALL_CONFIGS, DURABILITY
from automq_broker.metadata.configs.values import TopicConfig
from automq_broker.wire.apis.k19_create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from automq_broker.wire.apis.k20_delete_topics import DeleteTopicsRequest
from automq_broker.wire.apis.k32_describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from automq_broker.wire.apis.k37_create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from automq_broker.wire.apis.k44_incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)

_TOPIC_RESOURCE: Final = 2
_SET_FOR_TOPIC: Final = 1
_MS_PER: Final = {"minutes": 60_000, "hours": 3_600_000}
_SET, _DELETE = 0, 1


class Partitions(TopicRequest):
    """A web console request to describe a topic's partitions.

    With `time_ms`, the result includes each partition's first offset at or after that time. With `is_stable`, a
    partition ends at its last stable offset, and `held_back` counts the offsets after it.
    """

    time_ms: Offset | None = None
    is_stable: bool = False


class AddPartitions(TopicRequest):
    """A request to raise a topic's partition count to `partitions`."""

    partitions: Index


class Create(AddPartitions):
    """A web console request to create a topic with the given partition count and configs."""

    configs: dict[Name, Name]


class Configure(TopicRequest):
    """A web console request to set or reset configs of one topic.

    A value of None resets a config to its default.
    """

    configs: dict[Name, Name | None]


async def listing(client: Client, _: EmptyRequest) -> Json:
    """List the topics that the user may see."""
    topics = (await client.metadata(None)).topics
    return {"topics": await run_sliced(mapped(_summary, topics, ROW_COST))}


def _summary(topic: Any) -> Json:
    return {"name": topic.name, "is_internal": topic.is_internal, "partitions": len(topic.partitions)}


async def partitions(client: Client, request: Partitions) -> Json:
    """Return the leader and offsets of each partition. Offsets are null if no leader reports them."""
    metadata = await client.topic(request.topic)
    served = await leaders(metadata)
    starts = await list_offsets(client, served, EARLIEST)
    answering, is_stable = {each: served[each] for each in starts}, request.is_stable
    # ORDER: first, so that records which arrive between the two requests do not count as held back.
    high_watermarks = await list_offsets(client, answering, LATEST)
    ends = await list_offsets(client, answering, LATEST, is_stable=True) if is_stable else high_watermarks
    timed = {} if request.time_ms is None else await list_offsets(client, served, request.time_ms, is_stable=is_stable)

    def described(row: Any) -> Json:
        key = TopicPartition(request.topic, row.partition_index)
        return {
            "partition": key.partition,
            "leader": row.leader_id if key in served else None,
            "start": starts.get(key),
            "end": ends.get(key),
            "at_time": ends.get(key) if timed.get(key) == -1 else timed.get(key),
        } | ({"held_back": max(0, high_watermarks.get(key, 0) - ends[key])} if is_stable and key in ends else {})

    topic = metadata.topics[0]
    return {
        "topic_id": str(topic.topic_id),
        "partitions": await run_sliced(mapped(described, topic.partitions, ROW_COST)),
    }


async def configs(client: Client, request: TopicRequest) -> Json:
    """Return each topic config with its value, its description, and the default that applies if the topic does not set it."""
    described = {row.name: _config(row) for row in await config_rows(client, request.topic) if not row.read_only}
    if DURABILITY.name not in described:  # brokers leave it out unless it is chosen or named
        described |= {row.name: _config(row) for row in await config_rows(client, request.topic, [DURABILITY.name])}
    # Brokers describe a table config only where it is set, but the user must be able to set it here.
    unset = [_unset(config) for config in table.SUPPORTED if config.name not in described]
    return {"configs": [*described.values(), *unset]}


async def durability(client: Client, request: TopicRequest) -> Json:
    """Return a topic's durability, or null if the brokers report none. `warning` is about its replication factor."""
    rows = await config_rows(client, request.topic, list(durability_report.ENTRIES))
    found = durability_report.from_entries({row.name: row.value for row in rows})
    if found is None:
        return {"durability": None}
    first = (await client.topic(request.topic)).topics[0].partitions[:1]
    replication_factor = sum(len(each.replica_nodes) for each in first)
    return {
        "durability": found.model_dump(mode="json"),
        "meaning": durability_report.meaning(found),
        "warning": durability_report.warning_for(replication_factor, found),
        "copies": durability_report.copies_text(found),
    }


async def config_rows(client: Client, topic: str, names: list[str] | None = None) -> list[Any]:
    """Return the entries of a topic's DescribeConfigs response: those named, or else all."""
    resource = DescribeConfigsResource(resource_type=_TOPIC_RESOURCE, resource_name=topic, configuration_keys=names)
    response = await client.send_request(
        DescribeConfigsRequest(resources=[resource], include_synonyms=True, include_documentation=True)
    )
    return list(checked_topic(response.results[0], topic).configs)


def _config(row: Any) -> Json:
    is_set = row.config_source == _SET_FOR_TOPIC
    description = row.documentation or ""
    return {
        "name": row.name,
        "value": row.value,
        "is_set": is_set,
        "default": _inherited(row) if is_set else row.value,
        "description": description,
        # Brokers accept Kafka's replication, segment file and tiered storage configs only for compatibility.
        "has_effect": not (description.startswith("No effect") or row.name.startswith("remote.")),
    }


def _unset(config: TopicConfig) -> Json:
    return {
        "name": config.name,
        "value": config.default,
        "is_set": False,
        "default": config.default,
        "description": config.doc,
        "has_effect": True,
    }


def _inherited(row: Any) -> str | None:
    """Return a config's inherited value. Synonyms give the broker setting in its own unit and omit some defaults."""
    synonym = next((each for each in row.synonyms if each.source != _SET_FOR_TOPIC and each.value is not None), None)
    if synonym is None:
        return ALL_CONFIGS[row.name].default if row.name in ALL_CONFIGS else None
    factor = _MS_PER.get(synonym.name.rpartition(".")[2])
    return str(max(-1, int(synonym.value) * factor) if factor else synonym.value)


async def create(client: Client, request: Create) -> Json:
    """Create a topic."""
    given = [CreatableTopicConfig(name=name, value=value) for name, value in request.configs.items()]
    topic = CreatableTopic(name=request.topic, num_partitions=request.partitions, replication_factor=-1, configs=given)
    checked((await client.send_request(CreateTopicsRequest(topics=[topic], timeout_ms=TIMEOUT_MS))).topics[0])
    return {}


async def grow(client: Client, request: AddPartitions) -> Json:
    """Add partitions."""
    topic = CreatePartitionsTopic(name=request.topic, count=request.partitions, assignments=None)
    response = await client.send_request(CreatePartitionsRequest(topics=[topic], timeout_ms=TIMEOUT_MS))
    checked_topic(response.results[0], request.topic)
    return {}


async def configure(client: Client, request: Configure) -> Json:
    """Change the given configs atomically."""
    await alter(client, request.topic, request.configs)
    return {}


async def alter(client: Client, topic: str, values: Mapping[str, str | None]) -> None:
    """Send IncrementalAlterConfigs for one topic resource. A value of None deletes the entry."""
    changes = [
        AlterableConfig(name=name, config_operation=_DELETE if value is None else _SET, value=value)
        for name, value in values.items()
    ]
    resource = AlterConfigsResource(resource_type=_TOPIC_RESOURCE, resource_name=topic, configs=changes)
    response = await client.send_request(IncrementalAlterConfigsRequest(resources=[resource]))
    checked_topic(response.responses[0], topic)


async def delete(client: Client, request: TopicRequest) -> Json:
    """Delete a topic with its records."""
    response = await client.send_request(DeleteTopicsRequest(topic_names=[request.topic], timeout_ms=TIMEOUT_MS))
    checked_topic(response.responses[0], request.topic)
    return {}
