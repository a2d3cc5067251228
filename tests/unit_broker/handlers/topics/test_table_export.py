"""Only a user who may read a topic can have the table worker copy it."""

import pytest
from automq_broker.contract.tables import COMMIT_INTERVAL_MS, ENABLE, NAME, NAMESPACE
from automq_broker.handlers.authorization import EverythingAllowed, Operation
from automq_broker.handlers.configs import alter_configs, incremental_alter_configs
from automq_broker.handlers.topics import auto_create, create_topics
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.apis import k19_create_topics as k19
from automq_broker.wire.apis import k33_alter_configs as k33
from automq_broker.wire.apis import k44_incremental_alter_configs as k44
from automq_broker.wire.codes import ErrorCode
from fakes.engine.engine_world import World
from fakes.engine.handler_context import context_of, response_of
from fakes.virtual_time import run_virtual

ON = {ENABLE: "true", NAME: "first"}
REFUSED = ErrorCode.TOPIC_AUTHORIZATION_FAILED


class AllButRead(EverythingAllowed):
    def allows(self, _principal, _host, operation, _resource):
        return operation != Operation.READ


def topic_with(configs):
    rows = [k19.CreatableTopicConfig(name=name, value=value) for name, value in configs.items()]
    return k19.CreatableTopic(name="t", num_partitions=1, replication_factor=1, configs=rows)


async def create(context, configs):
    request = k19.CreateTopicsRequest(topics=[topic_with(configs)], timeout_ms=5000)
    return (await response_of(create_topics.handle(request, context))).topics[0].error_code


async def create_for_streams(context, configs):
    """The topology of a streams group has the configs of its internal topics."""
    try:
        await auto_create.create_automatically("t", context, topic_with(configs))
    except ClientFault as fault:
        return fault.code
    return 0


async def alter(context, configs):
    rows = [k33.AlterableConfig(name=name, value=value or "") for name, value in configs.items()]
    resource = k33.AlterConfigsResource(resource_type=ResourceType.TOPIC, resource_name="t", configs=rows)
    return (await alter_configs.handle(k33.AlterConfigsRequest(resources=[resource]), context)).responses[0].error_code


async def alter_incrementally(context, configs):
    rows = [k44.AlterableConfig(name=name, config_operation=int(v is None), value=v) for name, v in configs.items()]
    resource = k44.AlterConfigsResource(resource_type=ResourceType.TOPIC, resource_name="t", configs=rows)
    request = k44.IncrementalAlterConfigsRequest(resources=[resource])
    return (await incremental_alter_configs.handle(request, context)).responses[0].error_code


def answers(before, send, configs):
    """Return the error codes of a user without Read and then of one with it."""

    async def scenario():
        async with World().life() as life:
            await life.start()
            owner, tuner = context_of(life), context_of(life)
            tuner.services.authorizer = AllButRead()
            assert before is None or await create(owner, before) == 0
            return await send(tuner, configs), await send(owner, configs)

    return run_virtual(scenario())


@pytest.mark.parametrize("send", [create, create_for_streams])
@pytest.mark.parametrize("configs", [{ENABLE: " TRUE"}, {NAMESPACE: "public"}])
def test_creating_a_topic_with_a_table_needs_read(send, configs):
    assert answers(None, send, configs) == (REFUSED, 0)


def test_a_producer_that_creates_its_topic_at_every_start_needs_no_read():
    assert answers(ON, create, ON) == (ErrorCode.TOPIC_ALREADY_EXISTS,) * 2


@pytest.mark.parametrize("send", [alter, alter_incrementally])
@pytest.mark.parametrize(
    ("before", "configs", "code"),
    [
        ({}, {ENABLE: "true"}, REFUSED),
        ({}, {NAMESPACE: "public"}, REFUSED),
        (ON, ON | {NAME: "second"}, REFUSED),
        (ON, ON | {NAME: None}, REFUSED),
        (ON, ON | {ENABLE: "false"}, 0),
        (ON, ON | {COMMIT_INTERVAL_MS: "1000", "retention.ms": "1000"}, 0),
    ],
)
def test_only_switching_a_table_on_or_redirecting_it_needs_read(send, before, configs, code):
    assert answers(before, send, configs) == (code, 0)
