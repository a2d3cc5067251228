"""ListConfigResources (key 74), versions 0-1: lists the resources that DescribeConfigs accepts (KIP-1142).

Checks: resource types that Kafka does not list (UNSUPPORTED_VERSION). Version 0 lists only client metrics
subscriptions. A group is listed if it has configs of its own.
"""

from collections.abc import Iterable

from automq_broker.handlers.authorization import THE_CLUSTER, Operation
from automq_broker.handlers.common.metadata_view import live_brokers
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.wire.apis.k74_list_config_resources import (
    ConfigResource,
    ListConfigResourcesRequest,
    ListConfigResourcesResponse,
)
from automq_broker.wire.codes import ErrorCode

_TOPIC, _BROKER, _LOGGER, _CLIENT_METRICS, _GROUP = 2, 4, 8, 16, 32
_KNOWN = frozenset({_TOPIC, _BROKER, _LOGGER, _CLIENT_METRICS, _GROUP})


def list_all(request: ListConfigResourcesRequest, context: RequestContext) -> Steps[ListConfigResourcesResponse]:
    """Return the names of all resources of the requested types, or of every type if the request names none."""
    if not context.allows(Operation.DESCRIBE_CONFIGS, THE_CLUSTER):
        return ListConfigResourcesResponse(error_code=ErrorCode.CLUSTER_AUTHORIZATION_FAILED)
    wanted = {_CLIENT_METRICS} if context.api_version == 0 else set(request.resource_types) or _KNOWN
    if not wanted <= _KNOWN:
        return ListConfigResourcesResponse(error_code=ErrorCode.UNSUPPORTED_VERSION)
    found: list[ConfigResource] = []
    if _TOPIC in wanted:
        found += yield from _resources(_TOPIC, sorted(context.services.metadata.state.topic_ids))
    for kind in (_BROKER, _LOGGER):
        if kind in wanted:
            found += yield from _resources(kind, (str(broker.node_id) for broker, _ in live_brokers(context)))
    for kind in (_CLIENT_METRICS, _GROUP):
        if kind in wanted:
            found += yield from _resources(
                kind, (name for its, name in context.services.metadata.state.config_rows if its == kind)
            )
    return ListConfigResourcesResponse(config_resources=found)


def _resources(kind: int, names: Iterable[str]) -> Steps[list[ConfigResource]]:
    return mapped(lambda name: ConfigResource(resource_name=name, resource_type=kind), list(names), cost=1)
