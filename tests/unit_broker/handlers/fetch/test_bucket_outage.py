"""During a bucket outage the metadata cannot change.

Clients get timely errors, because their other requests queue behind.
"""

import asyncio
import uuid
from collections.abc import Awaitable
from typing import Any

from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.handlers import find_coordinator
from automq_broker.handlers.cluster import reassignments
from automq_broker.handlers.configs import incremental_alter_configs
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.topics import create_partitions, create_topics, delete_topics, metadata
from automq_broker.metadata.commands import CreateTopic
from automq_broker.wire.apis import k44_incremental_alter_configs as k44
from automq_broker.wire.apis import k45_alter_partition_reassignments as k45
from automq_broker.wire.apis.k03_metadata import MetadataRequest, MetadataRequestTopic
from automq_broker.wire.apis.k10_find_coordinator import FindCoordinatorRequest
from automq_broker.wire.apis.k19_create_topics import CreatableTopic, CreateTopicsRequest
from automq_broker.wire.apis.k20_delete_topics import DeleteTopicsRequest
from automq_broker.wire.apis.k37_create_partitions import CreatePartitionsRequest, CreatePartitionsTopic
from automq_broker.wire.codes import ErrorCode as E
from fakes.engine.engine_world import Life, World
from fakes.engine.handler_context import context_of, received, response_of
from fakes.storage.memory_bucket import Faults
from fakes.virtual_time import run_virtual


async def took(answer: Awaitable[Any]) -> tuple[float, Any]:
    """How long a client waits, and for what; within the two minutes after which every client has given up."""
    loop = asyncio.get_running_loop()
    begun = loop.time()
    found = await asyncio.wait_for(answer, 120)
    return round(loop.time() - begun, 1), found


async def away(life: Life) -> RequestContext:
    """A broker with one topic, whose bucket has just gone away."""
    await life.start()
    await life.control.submit(CreateTopic(name="orders", topic_id=uuid.UUID(int=1), partitions=1))
    life.bucket.faults = Faults(outage=True)
    return context_of(life, api_version=4, offsets_topic_partitions=3)


def test_a_blocked_topic_creation_delays_no_other_response_and_happens_once() -> None:
    async def work() -> None:
        async with World().life() as life:
            context = await away(life)

            async def asked() -> tuple[float, dict[str, int]]:
                wanted = [MetadataRequestTopic(name=name) for name in ("orders", "missing")]
                seconds, answer = await took(
                    received(metadata.handle, MetadataRequest(topics=wanted, allow_auto_topic_creation=True), context)
                )
                return seconds, {row.name: row.error_code for row in answer.topics}

            told = {"orders": E.NONE, "missing": E.LEADER_NOT_AVAILABLE}
            assert await asked() == (1.0, told)
            assert await asked() == (0.0, told)
            await asyncio.sleep(600)
            await asked()
            life.bucket.faults = Faults()
            while life.control.state.topic("missing") is None:
                await asyncio.sleep(0.1)
            assert await asked() == (0.0, {"orders": E.NONE, "missing": E.NONE})

    run_virtual(work())


def test_a_group_asks_again_for_its_coordinator() -> None:
    async def work() -> None:
        async with World().life() as life:
            context = await away(life)
            for seconds in (1.0, 0.0):
                answer: Any = find_coordinator.handle(FindCoordinatorRequest(coordinator_keys=["g"]), context)
                waited, found = await took(answer)
                assert (waited, found.coordinators[0].error_code) == (seconds, E.COORDINATOR_NOT_AVAILABLE)
            life.bucket.faults = Faults()
            while life.control.state.topic(GROUPS_TOPIC) is None:
                await asyncio.sleep(0.1)

    run_virtual(work())


def test_changes_are_answered_by_the_timeout_of_their_request() -> None:
    async def work() -> None:
        async with World().life() as life:
            context = await away(life)
            topic = CreatableTopic(name="new", num_partitions=1, replication_factor=1)
            more = CreatePartitionsTopic(name="orders", count=2, assignments=None)
            seconds, created = await took(
                response_of(create_topics.handle(CreateTopicsRequest(topics=[topic], timeout_ms=2000), context))
            )
            assert (seconds, created.topics[0].error_code) == (2.0, E.REQUEST_TIMED_OUT)
            seconds, grown = await took(
                response_of(create_partitions.handle(CreatePartitionsRequest(topics=[more], timeout_ms=3000), context))
            )
            assert (seconds, grown.results[0].error_code) == (3.0, E.REQUEST_TIMED_OUT)
            seconds, deleted = await took(
                response_of(delete_topics.handle(DeleteTopicsRequest(topic_names=["orders"], timeout_ms=4000), context))
            )
            assert (seconds, deleted.responses[0].error_code) == (4.0, E.REQUEST_TIMED_OUT)
            move = k45.ReassignableTopic(
                name="orders", partitions=[k45.ReassignablePartition(partition_index=0, replicas=[1])]
            )
            seconds, moved = await took(
                reassignments.alter(k45.AlterPartitionReassignmentsRequest(topics=[move], timeout_ms=5000), context)
            )
            assert (seconds, moved.responses[0].partitions[0].error_code) == (5.0, E.REQUEST_TIMED_OUT)

    run_virtual(work())


def test_a_change_of_configs_is_answered_before_its_client_hangs_up() -> None:
    async def work() -> None:
        async with World().life() as life:
            context = await away(life)
            change = k44.AlterableConfig(name="retention.ms", config_operation=0, value="1000")
            resource = k44.AlterConfigsResource(resource_type=2, resource_name="orders", configs=[change])
            request = k44.IncrementalAlterConfigsRequest(resources=[resource])
            seconds, answer = await took(incremental_alter_configs.handle(request, context))
            assert (seconds, answer.responses[0].error_code) == (30.0, E.REQUEST_TIMED_OUT)

    run_virtual(work())
