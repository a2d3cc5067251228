"""Tests of config changes at a broker whose metadata lag."""

import asyncio
import uuid
from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest
from automq_broker.handlers.configs import alter_configs, incremental_alter_configs
from automq_broker.handlers.context import RequestContext
from automq_broker.metadata.commands import CreateTopic, SetConfigs
from automq_broker.metadata.rows import ResourceType, is_hidden_config
from automq_broker.wire.apis import k33_alter_configs as k33
from automq_broker.wire.apis import k44_incremental_alter_configs as k44
from fakes.engine.engine_world import World
from fakes.engine.handler_context import context_of
from fakes.metadata.cluster_world import ClusterWorld
from fakes.virtual_time import run_virtual

SET, DELETE, APPEND = 0, 1, 2
Ask = Callable[..., Awaitable[list[int]]]


def incremental(operation: int, name: str, value: str | None = None) -> Ask:
    async def ask(context: RequestContext, *topics: str) -> list[int]:
        configs = [k44.AlterableConfig(name=name, config_operation=operation, value=value)]
        resources = [k44.AlterConfigsResource(resource_type=2, resource_name=each, configs=configs) for each in topics]
        request = k44.IncrementalAlterConfigsRequest(resources=resources)
        return [row.error_code for row in (await incremental_alter_configs.handle(request, context)).responses]

    return ask


async def replace_all(context: RequestContext, *topics: str) -> list[int]:
    resources = [k33.AlterConfigsResource(resource_type=2, resource_name=each, configs=[]) for each in topics]
    answer = await alter_configs.handle(k33.AlterConfigsRequest(resources=resources), context)
    return [row.error_code for row in answer.responses]


@pytest.mark.parametrize(
    ("before", "ask", "after"),
    [
        ({"retention.ms": "1000"}, incremental(DELETE, "retention.ms"), {}),
        ({"retention.ms": "1000"}, replace_all, {}),
        (
            {"cleanup.policy": "compact"},
            incremental(APPEND, "cleanup.policy", "compact"),
            {"cleanup.policy": "compact"},
        ),
    ],
    ids=["delete", "replace", "append"],
)
def test_a_change_builds_on_one_that_another_broker_accepted(
    before: dict[str, str], ask: Ask, after: dict[str, str]
) -> None:
    async def scenario() -> None:
        async with World().life() as life:
            await life.start()
            world = ClusterWorld()
            other, behind = await world.cluster(2)
            await behind.node.submit(CreateTopic(name="t", topic_id=uuid.UUID(int=1), partitions=1))
            context = context_of(life)
            context.services = replace(context.services, metadata=behind.node)
            world.network.isolate(behind.endpoint, [other.endpoint])
            await other.node.submit(SetConfigs(resource_type=ResourceType.TOPIC, resource_name="t", upserts=before))
            asyncio.get_running_loop().call_later(1, world.network.heal)
            assert await ask(context, "t") == [0]
            configs = other.node.state.configs(ResourceType.TOPIC, "t")
            assert {name: configs[name] for name in configs if not is_hidden_config(name)} == after

    run_virtual(scenario())


@pytest.mark.parametrize(
    ("ask", "commands"),
    [(incremental(SET, "retention.ms", "1"), 3), (incremental(DELETE, "retention.ms"), 4), (replace_all, 4)],
    ids=["set", "delete", "replace"],
)
def test_catching_up_costs_at_most_one_command_per_request(ask: Ask, commands: int) -> None:
    async def scenario() -> None:
        async with World().life() as life:
            await life.start()
            for number, name in enumerate("abc", 1):
                await life.control.submit(CreateTopic(name=name, topic_id=uuid.UUID(int=number), partitions=1))
            await asyncio.sleep(1)
            before = life.control.statistics().commands
            assert await ask(context_of(life), *"abc") == [0, 0, 0]
            assert life.control.statistics().commands - before == commands

    run_virtual(scenario())
