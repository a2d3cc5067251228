"""The configs `automq.table.topic.*`, as a client sets and reads them."""

import pytest
from automq_broker.handlers.configs import describe_configs, incremental_alter_configs
from automq_broker.handlers.topics import create_topics
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata.configs.topic import TOPIC_CONFIGS, validate
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.apis import k19_create_topics as k19
from automq_broker.wire.apis import k32_describe_configs as k32
from automq_broker.wire.apis import k44_incremental_alter_configs as k44
from automq_broker.wire.codes import ErrorCode
from fakes.engine.engine_world import World
from fakes.engine.handler_context import context_of, received_now, response_of
from fakes.virtual_time import run_virtual

PREFIX = "automq.table.topic."


def beyond_kafkas(rows):
    return {row.name.removeprefix(PREFIX): row.value for row in rows if row.name not in TOPIC_CONFIGS}


def described(context):
    resource = k32.DescribeConfigsResource(resource_type=ResourceType.TOPIC, resource_name="t", configuration_keys=None)
    return beyond_kafkas(
        received_now(describe_configs.handle, k32.DescribeConfigsRequest(resources=[resource]), context)
        .results[0]
        .configs
    )


async def altered(context, name, value):
    change = k44.AlterableConfig(name=PREFIX + name, config_operation=int(value is None), value=value)
    resource = k44.AlterConfigsResource(resource_type=ResourceType.TOPIC, resource_name="t", configs=[change])
    response = await incremental_alter_configs.handle(k44.IncrementalAlterConfigsRequest(resources=[resource]), context)
    return response.responses[0].error_code


def test_a_table_config_is_described_only_while_it_is_set():
    async def scenario():
        async with World().life() as life:
            await life.start()
            context = context_of(life)
            configs = [k19.CreatableTopicConfig(name=f"{PREFIX}enable", value="true")]
            topic = k19.CreatableTopic(name="t", num_partitions=1, replication_factor=1, configs=configs)
            (created,) = (
                await response_of(
                    create_topics.handle(k19.CreateTopicsRequest(topics=[topic], timeout_ms=5000), context)
                )
            ).topics
            assert beyond_kafkas(created.configs) == described(context) == {"enable": "true"}
            assert await altered(context, "namespace", " sales ") == 0
            assert await altered(context, "upsert.enable", "true") == ErrorCode.INVALID_CONFIG
            assert described(context) == {"enable": "true", "namespace": "sales"}
            assert await altered(context, "enable", None) == await altered(context, "namespace", None) == 0
            assert described(context) == {}

    run_virtual(scenario())


@pytest.mark.parametrize(
    ("name", "value", "reason"),
    [
        ("enable", "yes", "Expected value to be either true or false"),
        ("commit.interval.ms", "5s", "Not a number of type LONG"),
        ("commit.interval.ms", "0", "Value must be at least"),
        ("namespace", "../other", "lower-case letters"),
        ("partition.by", "[week(time)]", "week"),
        ("convert.value.type", "avro", "String must be one of: raw, string, json, by_schema_id"),
        ("errors.tolerance", "some", "String must be one of: "),
        ("upsert.enable", "TRUE", "Upserts are not supported"),
        ("cdc.field", "op", "Change data capture is not supported"),
        ("id.columns", "[id]", "Upserts are not supported"),
        ("transform.value.type", "flatten_debezium", "Transforms are not supported"),
        ("convert.key.type", "by_schema_id", "Keys are not decoded"),
        ("schema.type", "schema", "convert.value.type"),
    ],
)
def test_an_invalid_or_unsupported_value_is_refused_with_its_name_and_the_reason(name, value, reason):
    with pytest.raises(ClientFault) as refused:
        validate({PREFIX + name: value})
    start = f"Invalid value {value} for configuration {PREFIX}{name}: "
    assert refused.value.code == ErrorCode.INVALID_CONFIG
    assert refused.value.message.startswith(start)
    assert reason in refused.value.message.removeprefix(start)


def test_an_unsupported_feature_may_be_switched_off():
    off = {"upsert.enable": "False", "cdc.field": "", "id.columns": "[]", "transform.value.type": "none"}
    validate({PREFIX + name: value for name, value in off.items()})
    for name in off:
        with pytest.raises(ClientFault, match="not supported"):
            validate({PREFIX + name: "true"})


def test_a_misspelled_name_gets_a_suggestion():
    with pytest.raises(ClientFault, match=rf"Unknown topic config name: {PREFIX}enabled .*{PREFIX}enable\b"):
        validate({f"{PREFIX}enabled": "true"})
