"""AlterConfigs (key 33), versions 0-2: replaces all configs of a resource. IncrementalAlterConfigs supersedes it.

Checks: duplicate resources, null values, each value, and the combination of all values. `validate_only` is supported.

`automq.*` configs stay unless the request sets them, because some tools omit the configs that they do not know.
"""

from automq_broker.handlers.configs import config_changes
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.wire.apis.k33_alter_configs import (
    AlterConfigsRequest,
    AlterConfigsResource,
    AlterConfigsResourceResponse,
    AlterConfigsResponse,
)
from automq_broker.wire.codes import ErrorCode


async def handle(request: AlterConfigsRequest, context: RequestContext) -> AlterConfigsResponse:
    """Replace the configs of each resource independently."""
    rows = await config_changes.alter_each(request, AlterConfigsResourceResponse, _change, lambda _: True, context)
    return AlterConfigsResponse(responses=rows)


def _change(resource: AlterConfigsResource, context: RequestContext) -> config_changes.Change:
    current = config_changes.own_configs(resource.resource_type, resource.resource_name, context)
    upserts: dict[str, str] = {}
    for config in resource.configs:
        if config.value is None:
            raise ClientFault(ErrorCode.INVALID_REQUEST, f"Null value not supported for : {config.name}")
        upserts[config.name] = config.value
    deletes = tuple(name for name in current if name not in upserts and not name.startswith("automq."))
    return config_changes.Change(resource.resource_type, resource.resource_name, upserts, deletes)
