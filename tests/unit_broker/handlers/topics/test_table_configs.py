"""The configs `automq.table.topic.*`, as a client sets and reads them."""

import pytest
from automq_broker.contract.tables import TableConfig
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
            assert await altered(context, "id.columns", "[id]") == ErrorCode.INVALID_CONFIG
            assert described(context) == {"enable": "true", "namespace": "sales"}
            assert await altered(context, "enable", None) == await altered(context, "namespace", None) == 0
            assert described(context) == {}

    run_virtual(scenario())


def test_an_upsert_table_is_told_the_erasure_deadline_and_the_last_erasure():
    async def scenario():
        async with World().life() as life:
            await life.start()
            context, eraser = context_of(life), life.running.engine.object_eraser
            configs = [
                k19.CreatableTopicConfig(name=PREFIX + each, value="true") for each in ("enable", "upsert.enable")
            ]
            topic = k19.CreatableTopic(name="t", num_partitions=1, replication_factor=1, configs=configs)
            await response_of(create_topics.handle(k19.CreateTopicsRequest(topics=[topic], timeout_ms=5000), context))
            assert described(context)["erasure.requested.ms"] == "0"
            eraser.configure(86_400_000)
            await eraser.erase_now(of_all_brokers=True)
            assert await altered(context, "erasure.deadline.ms", "1") == 0  # a tool writes back what it has read
            assert described(context)["erasure.deadline.ms"] == "86400000"
            assert int(described(context)["erasure.requested.ms"]) > 0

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
        ("upsert.enable", "yes", "use one of true, false"),
        ("cdc.field", "op", "transform.value.type=flatten_debezium"),
        ("id.columns", "[id]", "a record's key is its id"),
        ("transform.value.type", "debezium", "use one of none, flatten, flatten_debezium"),
        ("convert.value.json_schema", "schema.json", "this is not JSON"),
        ("convert.value.json_schema", "[]", "a JSON object"),
        pytest.param("convert.value.json_schema", "[" * 30_000, "this is not JSON", id="deep"),
        ("convert.value.by_latest_schema.message.full.name", "shop/Order", "such as shop.v1.Order"),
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
    off = {"cdc.field": "", "id.columns": "[]", "convert.key.type": "RAW"}
    validate({PREFIX + name: value for name, value in off.items()})
    for name in off:
        with pytest.raises(ClientFault, match=r"not (supported|decoded)"):
            validate({PREFIX + name: "true"})


def accepted(configs):
    configs = {PREFIX + name: value for name, value in configs.items()}
    validate(configs)
    return TableConfig.of("t", configs)


@pytest.mark.parametrize(("upsert", "transform"), [("", ""), ("False", "NONE"), ("false", "flatten")])
def test_the_values_that_earlier_releases_accepted_still_ask_for_nothing(upsert, transform):
    assert accepted({"upsert.enable": upsert, "transform.value.type": transform}) == accepted({})


def test_the_worker_reads_what_the_broker_accepts():
    config = accepted(
        {
            "upsert.enable": "TRUE",
            "transform.value.type": "flatten_debezium",
            "convert.value.type": "by_latest_schema",
            "convert.value.by_latest_schema.subject": ":.eu:orders",
            "convert.value.by_latest_schema.message.full.name": ".shop.Order",
        }
    )
    assert (config.is_upsert, config.unwraps_debezium) == (True, True)
    assert (config.subject, config.message_name) == (":.eu:orders", "shop.Order")
    assert (
        accepted({"convert.value.type": "json_schema", "convert.value.json_schema": "\ufeff{}\r\n"}).json_schema == "{}"
    )


@pytest.mark.parametrize(
    ("configs", "fix"),
    [
        ({"convert.value.type": "json_schema"}, "needs a schema"),
        ({"convert.value.type": "json", "convert.value.json_schema": "{}"}, "type=json_schema too"),
        ({"convert.value.type": "json", "transform.value.type": "flatten_debezium"}, "to connect_json"),
        ({"convert.value.type": "json", "transform.value.type": "flatten_debezium"}, "to json_schema"),
    ],
)
def test_configs_that_do_not_fit_together_halt_the_table_with_the_fix(configs, fix):
    with pytest.raises(ValueError, match=fix):
        accepted(configs)


def test_a_misspelled_name_gets_a_suggestion():
    with pytest.raises(ClientFault, match=rf"Unknown topic config name: {PREFIX}enabled .*{PREFIX}enable\b"):
        validate({f"{PREFIX}enabled": "true"})
