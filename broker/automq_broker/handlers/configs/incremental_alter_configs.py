"""IncrementalAlterConfigs (key 44), versions 0-1: changes individual configs of a resource (KIP-339).

Checks: duplicate resources and keys (INVALID_REQUEST), null values, each value, and the combination of all values. The
operations are 0 (set), 1 (delete), 2 (append) and 3 (subtract); the last two need a key of type LIST (INVALID_CONFIG).
`validate_only` is supported. The broker resource "" holds the defaults of all brokers.

Differences from Kafka: a broker's only logger is `root`. Setting its level sets that broker's dynamic config
`automq.log.level`, which lasts across restarts until it is deleted. TRACE means DEBUG, and FATAL means ERROR.
The topic resource `trash:NAME`, alone in a request, restores or purges a topic, or releases its hold.
`hold:NAME` sets a hold, and `removed:NAME` undeletes or purges records.
"""

from automq_broker.contract.config_rows import ConfigRow, ConfigType
from automq_broker.handlers.authorization import Operation
from automq_broker.handlers.common.config_entries import topic_config_names, topic_row
from automq_broker.handlers.configs import config_changes, special_resources
from automq_broker.handlers.configs.describe_configs import BROKER_LOGGER, LOG_LEVEL, ROOT_LOGGER, check_rights, rows_of
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata.configs.topic import plain
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.apis.k44_incremental_alter_configs import (
    AlterableConfig,
    AlterConfigsResource,
    AlterConfigsResourceResponse,
    IncrementalAlterConfigsRequest,
    IncrementalAlterConfigsResponse,
)
from automq_broker.wire.codes import ErrorCode

_SET, _DELETE, _APPEND, _SUBTRACT = 0, 1, 2, 3
_LIST_OPERATIONS = {_APPEND: "APPEND", _SUBTRACT: "SUBTRACT"}
_LOG_LEVELS = {
    "TRACE": "debug",
    "DEBUG": "debug",
    "INFO": "info",
    "WARN": "warning",
    "ERROR": "error",
    "FATAL": "error",
}


async def handle(request: IncrementalAlterConfigsRequest, context: RequestContext) -> IncrementalAlterConfigsResponse:
    """Change each resource independently: either all of its keys change or none."""
    if action := special_resources.find(special_resources.ALTERED, request):
        return IncrementalAlterConfigsResponse(responses=[await _act(action, request, context)])
    rows = await config_changes.alter_each(request, AlterConfigsResourceResponse, _change, _reads_configs, context)
    return IncrementalAlterConfigsResponse(responses=rows)


async def _act(
    action: special_resources.Action,
    request: IncrementalAlterConfigsRequest,
    context: RequestContext,
) -> AlterConfigsResourceResponse:
    name = request.resources[0].resource_name
    row = AlterConfigsResourceResponse(resource_type=ResourceType.TOPIC, resource_name=name, error_message=None)
    try:
        await action(request, context)
    except ClientFault as fault:
        row.error_code, row.error_message = fault.code, fault.message or None
    return row


def _reads_configs(resource: AlterConfigsResource) -> bool:
    return any(each.config_operation != _SET for each in resource.configs)


def _change(resource: AlterConfigsResource, context: RequestContext) -> config_changes.Change:
    if resource.resource_type == BROKER_LOGGER:
        return _logger_change(resource, context)
    config_changes.own_configs(resource.resource_type, resource.resource_name, context)
    if len({config.name for config in resource.configs}) < len(resource.configs):
        raise ClientFault(ErrorCode.INVALID_REQUEST, "Error due to duplicate config keys")
    upserts: dict[str, str] = {}
    deletes: list[str] = []
    for config in resource.configs:
        if config.config_operation == _DELETE:
            deletes.append(config.name)
        elif config.value is None:
            raise ClientFault(ErrorCode.INVALID_REQUEST, f"Null value not supported for : {config.name}")
        elif config.config_operation == _SET:
            upserts[config.name] = config.value
        elif config.config_operation in _LIST_OPERATIONS:
            upserts[config.name] = _edited_list(resource, config, context)
        else:
            raise ClientFault(
                ErrorCode.INVALID_REQUEST, f"Unknown operation {config.config_operation} for {config.name}"
            )
    return config_changes.Change(resource.resource_type, resource.resource_name, upserts, tuple(deletes))


def _logger_change(resource: AlterConfigsResource, context: RequestContext) -> config_changes.Change:
    """Translate a change of the root logger into a change of the broker's log level."""
    check_rights(Operation.ALTER_CONFIGS, BROKER_LOGGER, resource.resource_name, context)
    if not resource.resource_name:
        raise ClientFault(ErrorCode.INVALID_REQUEST, "Broker id must not be empty.")
    for config in resource.configs:
        if config.config_operation not in (_SET, _DELETE):
            operation = _LIST_OPERATIONS.get(config.config_operation, "This")
            text = f"{operation} operation is not allowed for the BROKER_LOGGER resource"
            raise ClientFault(ErrorCode.INVALID_REQUEST, text)
    upserts = {}
    for config in resource.configs:
        if config.name != ROOT_LOGGER:
            text = f"Logger {config.name} does not exist! The only logger is {ROOT_LOGGER}."
            raise ClientFault(ErrorCode.INVALID_CONFIG, text)
        if config.config_operation == _DELETE:
            text = f"The root logger always has a level. To restore the default, delete the broker config {LOG_LEVEL}."
            raise ClientFault(ErrorCode.INVALID_REQUEST, text)
        if config.value not in _LOG_LEVELS:
            text = f"{config.value} is not a log level. Valid log levels are {', '.join(_LOG_LEVELS)}"
            raise ClientFault(ErrorCode.INVALID_CONFIG, text)
        upserts[LOG_LEVEL] = _LOG_LEVELS[config.value]
    return config_changes.Change(ResourceType.BROKER, resource.resource_name, upserts, ())


def _edited_list(resource: AlterConfigsResource, config: AlterableConfig, context: RequestContext) -> str:
    """Return the effective list value with the given items appended or removed.

    Order is kept and present items are not added.
    """
    verb = _LIST_OPERATIONS[config.config_operation]
    row = _entry(resource, config.name, context)
    if row is not None and row.type is not ConfigType.LIST:
        raise ClientFault(ErrorCode.INVALID_CONFIG, f"Can't {verb} to key {config.name} because its type is not LIST.")
    current = "" if row is None else row.value
    words = [word for word in (current or "").split(",") if word]
    given = [word.strip() for word in str(config.value).split(",") if word.strip()]
    if config.config_operation == _APPEND:
        words += [word for word in given if word not in words]
    else:
        words = [word for word in words if word not in given]
    return ",".join(words)


def _entry(resource: AlterConfigsResource, key: str, context: RequestContext) -> ConfigRow | None:
    kind, name = resource.resource_type, resource.resource_name
    if kind == ResourceType.TOPIC:
        own = {each: plain(each, value) for each, value in config_changes.own_configs(kind, name, context).items()}
        return topic_row(key, own, context) if key in topic_config_names(own) else None
    return next((row for row in rows_of(kind, name, context) if row.name == key), None)
