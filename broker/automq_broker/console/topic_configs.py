"""The web console's API calls that describe and change a topic's configs."""

from collections.abc import Mapping
from typing import Any, Final

from automq_broker.console.kafka.client import Client
from automq_broker.console.values import Json, Name, TopicRequest
from automq_broker.contract import durability_report, trash_resource
from automq_broker.contract.trash import RETENTION_CONFIG
from automq_broker.kafka_client.connection import checked_topic
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata.configs import table
from automq_broker.metadata.configs.topic import ALL_CONFIGS, DURABILITY
from automq_broker.metadata.configs.values import TopicConfig
from automq_broker.wire.apis.k32_describe_configs import DescribeConfigsRequest, DescribeConfigsResource
from automq_broker.wire.apis.k44_incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    IncrementalAlterConfigsRequest,
)

_TOPIC_RESOURCE: Final = 2
_SET_FOR_TOPIC: Final = 1
_MS_PER: Final = {"minutes": 60_000, "hours": 3_600_000}
_SET, _DELETE = 0, 1
_SETTABLE: Final = {
    name: config for name, config in ALL_CONFIGS.items() if name not in table.TABLE_CONFIGS or config in table.SUPPORTED
}


class Configure(TopicRequest):
    """A web console request to set or reset configs of one topic.

    A value of None resets a config to its default.
    """

    configs: dict[Name, Name | None]


async def configs(client: Client, request: TopicRequest) -> Json:
    """Return each topic config with its value, its description, and the default that applies if the topic does not set it."""
    described = {row.name: _config(row) for row in await config_rows(client, request.topic) if not row.read_only}
    if DURABILITY.name not in described:  # brokers leave it out unless it is chosen or named
        described |= {row.name: _config(row) for row in await config_rows(client, request.topic, [DURABILITY.name])}
    # Brokers describe the configs that Kafka lacks only where they are set, but the user must be able to set them here.
    defaults = {name: config.default for name, config in _SETTABLE.items() if name not in described}
    if RETENTION_CONFIG in defaults:
        defaults |= await _trash_retention(client, request.topic)
    return {"configs": [*described.values(), *(_unset(_SETTABLE[name], value) for name, value in defaults.items())]}


async def _trash_retention(client: Client, topic: str) -> dict[str, str]:
    """Return the entry with the time for which the topic would stay in the trash, or nothing if it cannot be read."""
    try:
        rows = await config_rows(client, trash_resource.PREFIX + topic)
    except ClientFault:
        return {}
    return {row.name: row.value for row in rows if row.name == RETENTION_CONFIG}


async def durability(client: Client, request: TopicRequest) -> Json:
    """Return a topic's durability, or null if the brokers report none. `warning` is about its replication factor."""
    rows = await config_rows(client, request.topic, list(durability_report.ENTRIES))
    found = durability_report.from_entries({row.name: row.value for row in rows})
    if found is None:
        return {"durability": None}
    first = (await client.topic(request.topic)).topics[0].partitions[:1]
    replication_factor = sum(len(each.replica_nodes) for each in first)
    return {
        "durability": found.model_dump(mode="json"),
        "meaning": durability_report.meaning(found),
        "warning": durability_report.warning_for(replication_factor, found),
        "copies": durability_report.copies_text(found),
    }


async def config_rows(client: Client, topic: str, names: list[str] | None = None) -> list[Any]:
    """Return the entries of a topic's DescribeConfigs response: those named, or else all."""
    resource = DescribeConfigsResource(resource_type=_TOPIC_RESOURCE, resource_name=topic, configuration_keys=names)
    response = await client.send_request(
        DescribeConfigsRequest(resources=[resource], include_synonyms=True, include_documentation=True)
    )
    return list(checked_topic(response.results[0], topic).configs)


def _config(row: Any) -> Json:
    is_set = row.config_source == _SET_FOR_TOPIC
    description = row.documentation or ""
    return {
        "name": row.name,
        "value": row.value,
        "is_set": is_set,
        "default": _inherited(row) if is_set else row.value,
        "description": description,
        "has_effect": _has_effect(row.name, description),
    }


def _unset(config: TopicConfig, default: str) -> Json:
    return {
        "name": config.name,
        "value": default,
        "is_set": False,
        "default": default,
        "description": config.doc,
        "has_effect": _has_effect(config.name, config.doc),
    }


def _has_effect(name: str, description: str) -> bool:
    """Brokers accept Kafka's replication, segment file and tiered storage configs only for compatibility."""
    return not (description.startswith("No effect") or name.startswith("remote."))


def _inherited(row: Any) -> str | None:
    """Return a config's inherited value. Synonyms give the broker setting in its own unit and omit some defaults."""
    synonym = next((each for each in row.synonyms if each.source != _SET_FOR_TOPIC and each.value is not None), None)
    if synonym is None:
        return ALL_CONFIGS[row.name].default if row.name in ALL_CONFIGS else None
    factor = _MS_PER.get(synonym.name.rpartition(".")[2])
    return str(max(-1, int(synonym.value) * factor) if factor else synonym.value)


async def configure(client: Client, request: Configure) -> Json:
    """Change the given configs atomically."""
    await alter(client, request.topic, request.configs)
    return {}


async def alter(client: Client, topic: str, values: Mapping[str, str | None]) -> None:
    """Send IncrementalAlterConfigs for one topic resource. A value of None deletes the entry."""
    changes = [
        AlterableConfig(name=name, config_operation=_DELETE if value is None else _SET, value=value)
        for name, value in values.items()
    ]
    resource = AlterConfigsResource(resource_type=_TOPIC_RESOURCE, resource_name=topic, configs=changes)
    response = await client.send_request(IncrementalAlterConfigsRequest(resources=[resource]))
    checked_topic(response.responses[0], topic)
