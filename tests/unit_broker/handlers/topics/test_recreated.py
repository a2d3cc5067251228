"""What producers and consumers see of a topic that is created again while its name is in the trash, and of a swap."""

from automq_broker.handlers.topics import metadata
from automq_broker.wire.apis import k03_metadata as k03
from fakes.coordinators.group_broker import story
from fakes.engine.handler_context import context_of, received
from unit_broker.handlers.transactions.trash_support import Broker, running


async def auto_created_partitions(broker: Broker, name: str) -> int:
    request = k03.MetadataRequest(topics=[k03.MetadataRequestTopic(name=name)], allow_auto_topic_creation=True)
    (topic,) = (await received(metadata.handle, request, context_of(broker.life, api_version=12))).topics
    return len(topic.partitions)


@story
async def test_an_automatic_creation_takes_the_partition_count_of_the_last_deleted_topic() -> None:
    async with running() as broker:
        for partitions in (3, 6):
            await broker.create("keyed", partitions)
            await broker.delete("keyed")
        assert await auto_created_partitions(broker, "keyed") == 6
        assert await auto_created_partitions(broker, "other") == 1
