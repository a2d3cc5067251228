"""The web console's API calls that show a topic's removed records, and bring them back."""

from automq_broker.console import topic_configs
from automq_broker.console.kafka.client import Client
from automq_broker.console.values import Json, TopicRequest
from automq_broker.contract.removed_resource import CLIENT_ADVICE, PREFIX, UNDELETE, RemovedRecords, parse


async def read(client: Client, topic: str) -> RemovedRecords:
    """Return a topic's removed records."""
    return parse((row.name, row.value) for row in await topic_configs.config_rows(client, PREFIX + topic))


async def describe(client: Client, request: TopicRequest) -> Json:
    """Return how much can be brought back, and until when."""
    removed = await read(client, request.topic)
    return removed.model_dump(mode="json", exclude={"partitions"})


async def undelete(client: Client, request: TopicRequest) -> Json:
    """Bring the records back, and return what the user must know about the topic's clients."""
    await topic_configs.alter(client, PREFIX + request.topic, {UNDELETE: "0"})
    return {"advice": CLIENT_ADVICE}
