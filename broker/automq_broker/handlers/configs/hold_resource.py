"""Serves a topic's hold through DescribeConfigs and IncrementalAlterConfigs, as `contract.hold_resource` defines it.

The prediction needs DescribeConfigs on the topic, and setting the hold needs AlterConfigs, as its release does.
"""

from typing import Final

from automq_broker.contract.config_rows import ConfigRow
from automq_broker.contract.hold_resource import EXPIRY, PREFIX, SET_HOLD
from automq_broker.contract.trash import HOLD_CONFIG
from automq_broker.handlers.authorization import Operation, check_topic
from automq_broker.handlers.configs.trash_resource import only_entry, read_only_row
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.apis.k44_incremental_alter_configs import IncrementalAlterConfigsRequest
from automq_broker.wire.codes import ErrorCode

_READS_S: Final = 5.0


async def entries(resource_name: str, context: RequestContext) -> list[ConfigRow]:
    """Return what a release would delete. A topic without a hold has no entry. Raises ClientFault."""
    name = resource_name.removeprefix(PREFIX)
    check_topic(Operation.DESCRIBE_CONFIGS, name, context)
    if not _is_held(name, context):
        return []
    found = await context.services.engine.expiry_forecast(_READS_S).of_topics([name])
    return [read_only_row(EXPIRY, each.model_dump_json()) for each in found]


async def act(request: IncrementalAlterConfigsRequest, context: RequestContext) -> None:
    """Set a topic's hold, unless it has one. Raises ClientFault."""
    (resource,) = request.resources
    only_entry(request, [SET_HOLD])
    name = resource.resource_name.removeprefix(PREFIX)
    check_topic(Operation.ALTER_CONFIGS, name, context)
    await context.services.catch_up()
    await set_hold(name, context)


async def set_hold(name: str, context: RequestContext) -> None:
    """Set a topic's hold, unless it has one. The caller has checked the rights and caught up. Raises ClientFault."""
    services = context.services
    if _is_held(name, context):
        return
    if (topic := services.metadata.state.topic(name)) is None or topic.is_internal:
        raise ClientFault(ErrorCode.INVALID_TOPIC_EXCEPTION, f"The internal topic '{name}' cannot have a hold.")
    hold = {HOLD_CONFIG: str(services.clock.now_ms())}
    await services.submit(SetConfigs(resource_type=ResourceType.TOPIC, resource_name=name, upserts=hold))
    context.log_change("hold set", topic=name, topic_id=topic.topic_id)


def _is_held(name: str, context: RequestContext) -> bool:
    """Whether the topic has a hold. Raises ClientFault if it does not exist."""
    state = context.services.metadata.state
    if name not in state.topic_ids:
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{name[:249]}' does not exist.")
    return HOLD_CONFIG in state.configs(ResourceType.TOPIC, name)
