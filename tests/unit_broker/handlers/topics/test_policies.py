"""How the Kafka APIs report topic policies and deletion protection."""

import pytest
from automq_broker.contract.trash import PROTECTION_CONFIG
from automq_broker.handlers.configs import alter_configs
from automq_broker.handlers.topics import create_partitions, create_topics, delete_topics, metadata
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.keyspaces import TOPIC_POLICIES, TopicLimits
from automq_broker.metadata.rows import ResourceType, is_hidden_config
from automq_broker.wire.apis import k03_metadata as k03
from automq_broker.wire.apis import k19_create_topics as k19
from automq_broker.wire.apis import k20_delete_topics as k20
from automq_broker.wire.apis import k33_alter_configs as k33
from automq_broker.wire.apis import k37_create_partitions as k37
from automq_broker.wire.codes import ErrorCode
from fakes.engine.engine_world import World
from fakes.engine.handler_context import context_of, received
from fakes.virtual_time import run_virtual


def run(scenario):
    """Run `scenario(life)` on a broker whose policy allows 3 partitions and a retention of one minute."""

    async def with_broker():
        async with World().life() as life:
            await life.start()
            await life.control.submit(
                TOPIC_POLICIES.command({("t", ""): TopicLimits(partitions=3, retention_ms=60_000)})
            )
            await scenario(life)

    run_virtual(with_broker())


async def create(life, partitions, configs=None, validate_only=False):
    entries = [k19.CreatableTopicConfig(name=name, value=value) for name, value in (configs or {}).items()]
    topic = k19.CreatableTopic(name="t", num_partitions=partitions, replication_factor=1, configs=entries)
    request = k19.CreateTopicsRequest(topics=[topic], timeout_ms=5000, validate_only=validate_only)
    return (await received(create_topics.handle, request, context_of(life, api_version=7))).topics[0]


async def replace_configs(life, configs, validate_only=False, kind=ResourceType.TOPIC, resource_name="t"):
    entries = [k33.AlterableConfig(name=name, value=value) for name, value in configs.items()]
    resource = k33.AlterConfigsResource(resource_type=kind, resource_name=resource_name, configs=entries)
    request = k33.AlterConfigsRequest(resources=[resource], validate_only=validate_only)
    context = context_of(life, api_version=2)
    context.services.broker_configs.check = lambda cluster, broker: None
    return (await alter_configs.handle(request, context)).responses[0].error_code


async def delete(life, version):
    request = k20.DeleteTopicsRequest(topic_names=["t"], timeout_ms=5000)
    return (
        (await received(delete_topics.handle, request, context_of(life, api_version=version))).responses[0].error_code
    )


@pytest.mark.parametrize("validate_only", [False, True])
def test_a_validation_has_the_result_of_the_change(validate_only):
    async def scenario(life):
        assert (await create(life, 4, validate_only=validate_only)).error_code == ErrorCode.POLICY_VIOLATION
        created = await create(life, 3, validate_only=validate_only)
        assert [each.value for each in created.configs if each.name == "retention.ms"] == ["60000"]
        await create(life, 3)
        grown = k37.CreatePartitionsTopic(name="t", count=4, assignments=None)
        request = k37.CreatePartitionsRequest(topics=[grown], timeout_ms=5000, validate_only=validate_only)
        response = await received(create_partitions.handle, request, context_of(life, api_version=3))
        assert response.results[0].error_code == ErrorCode.POLICY_VIOLATION
        for configs in ({"retention.ms": "60001"}, {"segment.ms": "5"}):
            assert await replace_configs(life, configs, validate_only) == ErrorCode.POLICY_VIOLATION
        assert await replace_configs(life, {"retention.ms": "5"}, validate_only) == ErrorCode.NONE

    run(scenario)


@pytest.mark.parametrize("waits", [False, True])
def test_a_client_learns_that_a_policy_refuses_the_auto_creation(waits):
    async def scenario(life):
        await create(life, 3)
        context = context_of(life, api_version=12, waits_for_created_topics=waits)
        request = k03.MetadataRequest(topics=[k03.MetadataRequestTopic(name="t2")], allow_auto_topic_creation=True)
        assert (await received(metadata.handle, request, context)).topics[0].error_code == ErrorCode.POLICY_VIOLATION

    run(scenario)


@pytest.mark.parametrize(
    ("kind", "name", "kept", "removed"),
    [
        (
            ResourceType.TOPIC,
            "t",
            {"automq.table.topic.enable": "true", "automq.schema.validation": "value"},
            "segment.ms",
        ),
        (ResourceType.BROKER, "", {"automq.trash.retention.ms": "5"}, "log.roll.ms"),
        (ResourceType.BROKER, "1", {"automq.log.level": "debug"}, "log.roll.ms"),
    ],
)
def test_a_tool_that_replaces_all_configs_keeps_those_that_kafka_lacks(kind, name, kept, removed):
    async def scenario(life):
        await create(life, 1)
        await life.control.submit(SetConfigs(resource_type=kind, resource_name=name, upserts=kept | {removed: "7"}))
        given = {"retention.ms": "5"} if kind == ResourceType.TOPIC else {}
        assert await replace_configs(life, given, kind=kind, resource_name=name) == ErrorCode.NONE
        configs = life.control.state.configs(kind, name)
        assert {key: configs[key] for key in configs if not is_hidden_config(key)} == kept | given

    run(scenario)


def test_a_tool_that_replaces_all_configs_removes_the_protection_only_explicitly():
    async def scenario(life):
        await create(life, 1, {PROTECTION_CONFIG: "true"})
        assert await replace_configs(life, {"retention.ms": "5"}) == ErrorCode.NONE
        assert [await delete(life, 2), await delete(life, 3)] == [
            ErrorCode.INVALID_REQUEST,
            ErrorCode.TOPIC_DELETION_DISABLED,
        ]
        assert await replace_configs(life, {"retention.ms": "5", PROTECTION_CONFIG: "false"}) == ErrorCode.NONE
        assert await delete(life, 5) == ErrorCode.NONE

    run(scenario)
