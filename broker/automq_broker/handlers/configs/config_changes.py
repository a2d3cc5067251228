"""Code that AlterConfigs and IncrementalAlterConfigs share: read a resource's configs, validate a change, commit it."""

from collections.abc import Mapping
from dataclasses import dataclass

from automq_broker.handlers.authorization import Operation
from automq_broker.handlers.common.linked_topics import refuse_if_linked
from automq_broker.handlers.configs.describe_configs import BROKER_LOGGER, check_broker_name, check_rights
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.configs import group as group_configs
from automq_broker.metadata.configs import topic as topic_configs
from automq_broker.metadata.configs.table import is_table_config
from automq_broker.metadata.control.topics import check_name
from automq_broker.metadata.rows import ResourceType, is_hidden_config
from automq_broker.telemetry import subscriptions
from automq_broker.wire.codes import ErrorCode


@dataclass(frozen=True, slots=True)
class Change:
    """A change to the configs of one Kafka resource, such as a topic or broker: values to set and keys to delete."""

    resource_type: int
    resource_name: str
    upserts: Mapping[str, str]
    deletes: tuple[str, ...]


async def catch_up(resource_type: int, name: str, context: RequestContext) -> None:
    """Authorize the client to alter the resource, then refresh the metadata (`Services.catch_up`). Raises ClientFault."""
    check_rights(Operation.ALTER_CONFIGS, resource_type, name, context)
    await context.services.catch_up()


def own_configs(resource_type: int, name: str, context: RequestContext) -> Mapping[str, str]:
    """Return the configs that are set on the resource itself. Raises ClientFault if the resource cannot be altered."""
    check_rights(Operation.ALTER_CONFIGS, resource_type, name, context)
    state = context.services.metadata.state
    if resource_type == ResourceType.TOPIC:
        if not name:
            raise ClientFault(ErrorCode.INVALID_REQUEST, "Default topic resources are not allowed.")
        check_name(name)
        topic = state.topic(name)
        if topic is None:
            raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{name}' does not exist.")
        return {key: value for key, value in topic.configs.items() if not is_hidden_config(key)}
    if resource_type == ResourceType.BROKER:
        check_broker_name(name, context)
        return state.configs(ResourceType.BROKER, name)
    if resource_type in (ResourceType.GROUP, ResourceType.CLIENT_METRICS):
        if not name:
            raise ClientFault(ErrorCode.INVALID_REQUEST, "Groups and subscriptions have no default resource: name one.")
        return state.configs(resource_type, name)
    if resource_type == BROKER_LOGGER:
        raise ClientFault(ErrorCode.INVALID_REQUEST, "A broker has one log level: set automq.log.level of all brokers.")
    raise ClientFault(ErrorCode.INVALID_REQUEST, f"Unsupported resource type: {resource_type}")


async def apply(change: Change, *, validate_only: bool, context: RequestContext) -> None:
    """Validate the change as a whole and commit it.

    Raises ClientFault INVALID_CONFIG (topics, groups) or INVALID_REQUEST.
    """
    current = own_configs(change.resource_type, change.resource_name, context)
    deletes = tuple(key for key in change.deletes if key in current)
    after = {key: value for key, value in {**current, **change.upserts}.items() if key not in deletes}
    if change.resource_type == ResourceType.TOPIC:
        if not all(map(is_table_config, (*change.upserts, *deletes))):
            refuse_if_linked(change.resource_name, context)
        topic_configs.validate(after, only=change.upserts.keys())
    elif change.resource_type == ResourceType.GROUP:
        group_configs.validate(after, change.upserts.keys(), context.services.broker_configs.row)
    elif change.resource_type == ResourceType.CLIENT_METRICS:
        subscriptions.parse(after)
    else:
        _check_broker(change.resource_name, after, context)
    if not validate_only:
        await context.services.submit(
            SetConfigs(
                resource_type=change.resource_type,
                resource_name=change.resource_name,
                upserts=change.upserts,
                deletes=deletes,
            )
        )
        kind = ResourceType(change.resource_type).name.lower()
        context.log_change(
            "configs changed", **{kind: change.resource_name}, set=list(change.upserts), unset=list(deletes)
        )


def _check_broker(name: str, after: Mapping[str, str], context: RequestContext) -> None:
    state = context.services.metadata.state
    node = str(context.services.settings.node_id)
    cluster = after if not name else state.configs(ResourceType.BROKER, "")
    broker = after if name else state.configs(ResourceType.BROKER, node)
    try:
        context.services.broker_configs.check(cluster, broker)
    except Refused as refused:
        raise ClientFault(ErrorCode.INVALID_REQUEST, str(refused)) from refused
