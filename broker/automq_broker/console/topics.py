"""The web console's API calls that list, describe, create and delete topics and add partitions."""

from typing import Annotated, Any

from pydantic import Field

from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.console.kafka.client import TIMEOUT_MS, Client, TopicPartition, leaders
from automq_broker.console.kafka.offsets import EARLIEST, LATEST, list_offsets
from automq_broker.console.offset_gaps import gaps_of
from automq_broker.console.rights import denied_on_topic
from automq_broker.console.values import ROW_COST, EmptyRequest, Index, Json, Name, Offset, TopicRequest
from automq_broker.contract.durability import REPLICAS_MAX
from automq_broker.contract.offset_gaps import may_have_gap
from automq_broker.kafka_client.connection import checked, checked_topic
from automq_broker.kernel.steps import mapped
from automq_broker.wire.apis.k19_create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from automq_broker.wire.apis.k20_delete_topics import DeleteTopicsRequest, DeleteTopicState
from automq_broker.wire.apis.k37_create_partitions import CreatePartitionsRequest, CreatePartitionsTopic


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

    replicas: Annotated[int, Field(ge=1, le=REPLICAS_MAX)] | None = None
    """None asks for the cluster's default."""
    configs: dict[Name, Name]


async def listing(client: Client, _: EmptyRequest) -> Json:
    """List the topics that the user may see."""
    topics = (await client.metadata(None)).topics
    return {"topics": await run_sliced(mapped(_summary, topics, ROW_COST))}


def _summary(topic: Any) -> Json:
    return {"name": topic.name, "is_internal": topic.is_internal, "partitions": len(topic.partitions)}


async def partitions(client: Client, request: Partitions) -> Json:
    """Return the leader and offsets of each partition. Offsets are null if no leader reports them.

    A partition that has passed offset gaps has them in `gaps`.
    """
    metadata = await client.topic(request.topic, with_rights=True)
    served = await leaders(metadata)
    starts = await list_offsets(client, served, EARLIEST)
    answering, is_stable = {each: served[each] for each in starts}, request.is_stable
    # ORDER: first, so that records which arrive between the two requests do not count as held back.
    high_watermarks = await list_offsets(client, answering, LATEST)
    ends = await list_offsets(client, answering, LATEST, is_stable=True) if is_stable else high_watermarks
    timed = {} if request.time_ms is None else await list_offsets(client, served, request.time_ms, is_stable=is_stable)
    gaps = await gaps_of(client, [request.topic] if may_have_gap(0, max(ends.values(), default=0)) else [])

    def described(row: Any) -> Json:
        key = TopicPartition(request.topic, row.partition_index)
        return {
            "partition": key.partition,
            "leader": row.leader_id if key in served else None,
            "start": starts.get(key),
            "end": ends.get(key),
            "at_time": ends.get(key) if timed.get(key) == -1 else timed.get(key),
            **({"gaps": gaps[key]} if key in gaps else {}),
        } | ({"held_back": max(0, high_watermarks.get(key, 0) - ends[key])} if is_stable and key in ends else {})

    topic = metadata.topics[0]
    return {
        "topic_id": str(topic.topic_id),
        "denied": denied_on_topic(metadata),
        "partitions": await run_sliced(mapped(described, topic.partitions, ROW_COST)),
    }


async def create(client: Client, request: Create) -> Json:
    """Create a topic."""
    given = [CreatableTopicConfig(name=name, value=value) for name, value in request.configs.items()]
    topic = CreatableTopic(
        name=request.topic, num_partitions=request.partitions, replication_factor=request.replicas or -1, configs=given
    )
    checked((await client.send_request(CreateTopicsRequest(topics=[topic], timeout_ms=TIMEOUT_MS))).topics[0])
    return {}


async def grow(client: Client, request: AddPartitions) -> Json:
    """Add partitions."""
    topic = CreatePartitionsTopic(name=request.topic, count=request.partitions, assignments=None)
    response = await client.send_request(CreatePartitionsRequest(topics=[topic], timeout_ms=TIMEOUT_MS))
    checked_topic(response.results[0], request.topic)
    return {}


async def delete(client: Client, request: TopicRequest) -> Json:
    """Delete a topic with its records. The broker gets `expected_id` instead of the name, so it deletes no other topic."""
    expected_id = request.expected_id
    topic = DeleteTopicState(name=request.topic) if expected_id is None else DeleteTopicState(topic_id=expected_id)
    response = await client.send_request(DeleteTopicsRequest(topics=[topic], timeout_ms=TIMEOUT_MS))
    checked_topic(response.responses[0], request.topic)
    return {}
