"""`__consumer_offsets` is an internal topic however it was created, even by an older release."""

import asyncio
import uuid
from collections.abc import Callable, Coroutine
from typing import Any

import pytest
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.handlers import find_coordinator, produce
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.topics import create_partitions, create_topics, metadata
from automq_broker.kernel.deferred import Deferred
from automq_broker.metadata.commands import CreateTopic, SetConfigs
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire import records
from automq_broker.wire.apis import k37_create_partitions as k37
from automq_broker.wire.apis.k00_produce import PartitionProduceData, ProduceRequest, TopicProduceData
from automq_broker.wire.apis.k03_metadata import MetadataRequest, MetadataRequestTopic
from automq_broker.wire.apis.k10_find_coordinator import FindCoordinatorRequest
from automq_broker.wire.apis.k19_create_topics import CreatableTopic, CreatableTopicConfig, CreateTopicsRequest
from automq_broker.wire.codes import ErrorCode as E
from fakes.engine import handler_context
from fakes.engine.engine_world import Life, World
from fakes.engine.handler_context import received, response_of
from fakes.virtual_time import run_virtual

BATCH = records.encode_batch([records.Record(key=b"k", value=b"garbage")])
PARTITIONS = 7


def context_of(life: Life, client_id: str = "rdkafka") -> RequestContext:
    """An ordinary client of a broker with seven partitions for offsets and one for other topics."""
    return handler_context.context_of(life, client_id, offsets_topic_partitions=PARTITIONS)


async def made_by_metadata(context: RequestContext) -> None:
    asked = MetadataRequest(topics=[MetadataRequestTopic(name=GROUPS_TOPIC)], allow_auto_topic_creation=True)
    (row,) = (await received(metadata.handle, asked, context)).topics
    assert (row.is_internal, len(row.partitions)) == (True, PARTITIONS)


async def made_by_find_coordinator(context: RequestContext) -> None:
    answer: Any = find_coordinator.handle(FindCoordinatorRequest(key="g"), context)
    await answer


async def made_by_hand(context: RequestContext) -> None:
    topic = CreatableTopic(
        name=GROUPS_TOPIC,
        num_partitions=-1,
        replication_factor=-1,
        configs=[CreatableTopicConfig(name="retention.ms", value="1")],
    )
    (row,) = (
        await response_of(create_topics.handle(CreateTopicsRequest(topics=[topic], timeout_ms=5000), context))
    ).topics
    assert (row.error_code, row.num_partitions) == (0, PARTITIONS)


async def written(life: Life, client_id: str) -> int:
    """Return the error code of a produce request to the first partition."""
    while life.running.engine.open_partitions.named(GROUPS_TOPIC, 0) is None:
        await asyncio.sleep(0.01)
    data = [PartitionProduceData(index=0, records=BATCH)]
    request = ProduceRequest(
        acks=-1, timeout_ms=1000, topic_data=[TopicProduceData(name=GROUPS_TOPIC, partition_data=data)]
    )
    answer: Any = produce.handle(request, context_of(life, client_id))
    while isinstance(answer, Deferred) and not answer.is_done:
        await asyncio.sleep(0.01)
    response = answer.response if isinstance(answer, Deferred) else answer
    code: int = response.responses[0].partition_responses[0].error_code
    return code


async def check(life: Life) -> None:
    """Check that only Kafka's admin client can write, and that retention deletes nothing even if configured to."""
    topic = life.control.state.topic(GROUPS_TOPIC)
    assert topic is not None
    assert topic.is_internal
    assert topic.configs["cleanup.policy"] == "compact"
    assert await written(life, "rdkafka") == E.INVALID_TOPIC_EXCEPTION
    assert await written(life, "__admin_client") == E.NONE
    await life.running.engine.uploader.upload_all()
    wish = {"cleanup.policy": "delete", "retention.ms": "1"}
    await life.control.submit(SetConfigs(resource_type=ResourceType.TOPIC, resource_name=GROUPS_TOPIC, upserts=wish))
    await asyncio.sleep(60)
    assert await life.running.engine.retention.run_once() == 0


@pytest.mark.parametrize("make", [made_by_metadata, made_by_find_coordinator, made_by_hand])
def test_the_offsets_topic_is_internal_however_it_is_made(
    make: Callable[[RequestContext], Coroutine[Any, Any, None]],
) -> None:
    async def work() -> None:
        async with World().life() as life:
            await life.start()
            await make(context_of(life))
            topic = life.control.state.topic(GROUPS_TOPIC)
            assert topic is not None
            assert len(topic.partitions) == PARTITIONS
            await check(life)

    run_virtual(work())


@pytest.mark.parametrize("make", [made_by_metadata, made_by_find_coordinator, made_by_hand])
def test_a_controller_of_an_older_release_gets_the_internal_flag(
    make: Callable[[RequestContext], Coroutine[Any, Any, None]], monkeypatch: pytest.MonkeyPatch
) -> None:
    async def work() -> None:
        async with World().life() as life:
            await life.start()
            submitted: list[CreateTopic] = []
            submit = life.control.submit

            async def noting(command: Any) -> Any:
                submitted.append(command)
                return await submit(command)

            monkeypatch.setattr(life.control, "submit", noting)
            await make(context_of(life))
            (command,) = [each for each in submitted if isinstance(each, CreateTopic)]
            assert command.is_internal
            assert command.configs["cleanup.policy"] == "compact"

    run_virtual(work())


def test_an_ordinary_topic_of_that_name_from_an_older_release_becomes_internal(monkeypatch: pytest.MonkeyPatch) -> None:
    async def work() -> None:
        world = World()
        with monkeypatch.context() as older:
            older.delitem(INTERNAL_TOPICS, GROUPS_TOPIC)
            async with world.life() as life:
                await life.start()
                await life.control.submit(CreateTopic(name=GROUPS_TOPIC, topic_id=uuid.UUID(int=1), partitions=1))
                assert await written(life, "rdkafka") == E.NONE
        async with world.life() as life:
            await life.start()
            await check(life)

    run_virtual(work())


def test_the_partition_count_of_the_offsets_topic_cannot_change() -> None:
    async def work() -> None:
        async with World().life() as life:
            await life.start()
            context = context_of(life)
            await made_by_metadata(context)
            wanted = k37.CreatePartitionsTopic(name=GROUPS_TOPIC, count=PARTITIONS + 1, assignments=None)
            answer = await response_of(
                create_partitions.handle(k37.CreatePartitionsRequest(topics=[wanted], timeout_ms=99), context)
            )
            assert answer.results[0].error_code == E.INVALID_PARTITIONS

    run_virtual(work())


def test_internal_topics_are_marked_before_they_exist() -> None:
    async def work() -> None:
        async with World().life() as life:
            await life.start()
            wanted = [MetadataRequestTopic(name=name) for name in ("__transaction_state", "orders")]
            asked = MetadataRequest(topics=wanted, allow_auto_topic_creation=False)
            rows = (await received(metadata.handle, asked, context_of(life))).topics
            told = [(row.error_code, row.is_internal) for row in rows]
            assert told == [(E.UNKNOWN_TOPIC_OR_PARTITION, True), (E.UNKNOWN_TOPIC_OR_PARTITION, False)]

    run_virtual(work())


def test_the_quorums_log_is_no_topic() -> None:
    async def work() -> None:
        async with World().life() as life:
            await life.start()
            context = context_of(life)
            asked = MetadataRequest(topics=[MetadataRequestTopic(name="__cluster_metadata")])
            assert (await received(metadata.handle, asked, context)).topics[
                0
            ].error_code == E.UNKNOWN_TOPIC_OR_PARTITION
            topic = CreatableTopic(name="__cluster_metadata", num_partitions=1, replication_factor=1)
            (row,) = (
                await response_of(create_topics.handle(CreateTopicsRequest(topics=[topic], timeout_ms=99), context))
            ).topics
            assert (row.error_code, row.error_message) == (
                E.INVALID_REQUEST,
                "Creation of internal topic __cluster_metadata is prohibited.",
            )

    run_virtual(work())
