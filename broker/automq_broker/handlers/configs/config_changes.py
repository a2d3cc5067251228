"""Code that AlterConfigs and IncrementalAlterConfigs share: read a resource's configs, validate a change, commit it."""

import logging
from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from operator import attrgetter
from typing import Any

from automq_broker.concurrency.many_tasks import run_each
from automq_broker.concurrency.time_slicer import TimeSlicer
from automq_broker.contract import tables
from automq_broker.contract.durability import TOPIC_CONFIG, Durability
from automq_broker.contract.durability_report import READ_ONLY_ENTRIES
from automq_broker.contract.restore import CLUSTER_HOLD_ENTRY
from automq_broker.contract.trash import HOLD_CONFIG
from automq_broker.handlers.authorization import Operation
from automq_broker.handlers.common.config_audit import changed_fields
from automq_broker.handlers.common.linked_topics import refuse_if_linked
from automq_broker.handlers.common.schema_validation import check_registry_is_on
from automq_broker.handlers.common.table_export import check_may_export
from automq_broker.handlers.configs.describe_configs import BROKER_LOGGER, check_broker_name, check_rights
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault, Refused
from automq_broker.metadata import durability, features, schemas_topic, topic_policies, trash
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.configs import group as group_configs
from automq_broker.metadata.configs import topic as topic_configs
from automq_broker.metadata.configs.topic import is_local_config
from automq_broker.metadata.control.topics import check_name
from automq_broker.metadata.rows import ResourceType, is_hidden_config
from automq_broker.telemetry import subscriptions
from automq_broker.wire.codes import ErrorCode

log = logging.getLogger(__name__)

_KEY = attrgetter("resource_type", "resource_name")
_ROW_COST, _CHANGE_COST = 5, 100


@dataclass(frozen=True, slots=True)
class Change:
    """A change to the configs of one Kafka resource, such as a topic or broker: values to set and keys to delete."""

    resource_type: int
    resource_name: str
    upserts: Mapping[str, str]
    deletes: tuple[str, ...]


async def alter_each(
    request: Any,
    row_class: Callable[..., Any],
    change_of: Callable[[Any, RequestContext], Change],
    reads_configs: Callable[[Any], bool],
    context: RequestContext,
) -> list[Any]:
    """Change each resource of a request independently, and return the response's rows.

    The metadata is refreshed before the first resource whose change `reads_configs` (`Services.catch_up`). The changes
    share commits, unless the request names a broker resource, on whose configs the other changes may depend.
    """

    async def alter(resource: Any, row: Any) -> None:
        try:
            await apply(change_of(resource, context), validate_only=request.validate_only, context=context)
        except ClientFault as fault:
            row.error_code, row.error_message = fault.code, fault.message or None

    counts = Counter(map(_KEY, request.resources))
    is_sequential = any(kind == ResourceType.BROKER for kind, _ in counts)
    is_to_catch_up = not request.validate_only
    rows, concurrent, slicer = [], [], TimeSlicer()
    for resource in request.resources:
        await slicer.spend(_CHANGE_COST if is_sequential else _ROW_COST)
        kind, name = _KEY(resource)
        row = row_class(resource_type=kind, resource_name=name, error_message=None)
        rows.append(row)
        try:
            if counts[kind, name] > 1:
                raise ClientFault(ErrorCode.INVALID_REQUEST, "Each resource must appear at most once.")
            if is_to_catch_up and reads_configs(resource):
                check_rights(Operation.ALTER_CONFIGS, kind, name, context)
                await context.services.catch_up()
                is_to_catch_up = False
        except ClientFault as fault:
            row.error_code, row.error_message = fault.code, fault.message or None
            continue
        if is_sequential:
            await alter(resource, row)
        else:
            concurrent.append((resource, row))
    await run_each(alter(resource, row) for resource, row in concurrent)
    return rows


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
        raise ClientFault(ErrorCode.INVALID_REQUEST, "Only IncrementalAlterConfigs can change a logger.")
    raise ClientFault(ErrorCode.INVALID_REQUEST, f"Unsupported resource type: {resource_type}")


async def apply(change: Change, *, validate_only: bool, context: RequestContext) -> None:
    """Validate the change as a whole and commit it.

    Raises ClientFault INVALID_CONFIG (topics, groups) or INVALID_REQUEST.
    """
    current = own_configs(change.resource_type, change.resource_name, context)
    if change.resource_type == ResourceType.TOPIC:
        change = _without_read_only_entries(change, context)
    deletes = tuple(key for key in change.deletes if key in current)
    after = {key: value for key, value in {**current, **change.upserts}.items() if key not in deletes}
    if change.resource_type == ResourceType.TOPIC:
        check_may_export(change.resource_name, current, after, context)
        if not all(map(is_local_config, (*change.upserts, *deletes))):
            refuse_if_linked(change.resource_name, context)
        topic_configs.validate(after, only=change.upserts.keys())
        changed = {key: value for key, value in change.upserts.items() if current.get(key) != value}
        durability.check_configs(context.services.metadata.state, change.resource_type, change.resource_name, changed)
        check_registry_is_on(changed, context.services.broker_configs)
        schemas_topic.check_validation(change.resource_name, changed)
        if validate_only:
            topic_policies.check_config_change(context.services.metadata.state, change.resource_name, after)
    elif change.resource_type == ResourceType.GROUP:
        group_configs.validate(after, change.upserts.keys(), context.services.broker_configs.row)
        features.check_group_configs(context.services.metadata.state, change.upserts)
    elif change.resource_type == ResourceType.CLIENT_METRICS:
        subscriptions.parse(after)
    else:
        _check_broker(change.resource_name, after, context)
    trash.check_configs(change.resource_type, change.resource_name, change.upserts)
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
        fields = changed_fields(current, change.upserts, deletes, lambda key: _is_secret(change, key, context))
        context.log_change("configs changed", **{kind: change.resource_name}, **fields)
        if TOPIC_CONFIG in deletes and durability.parse(current[TOPIC_CONFIG]) is Durability.REGIONAL:
            _warn_if_now_zonal(change.resource_name, context)


def _is_secret(change: Change, key: str, context: RequestContext) -> bool:
    """Only brokers have secret configs. One that the broker does not list, such as a listener's, counts as secret."""
    if change.resource_type != ResourceType.BROKER:
        return False
    row = context.services.broker_configs.row(key)
    return row is None or row.is_sensitive


def _without_read_only_entries(change: Change, context: RequestContext) -> Change:
    """Drop the entries that a tool has read and writes back. Raises ClientFault if the request would change the hold."""
    is_held = HOLD_CONFIG in context.services.metadata.state.configs(ResourceType.TOPIC, change.resource_name)
    wants_hold = change.upserts.get(HOLD_CONFIG, str(is_held)).lower() == "true" and HOLD_CONFIG not in change.deletes
    if wants_hold != is_held:
        message = f"{HOLD_CONFIG} is read-only: a restore or an undo sets it, and `automq topic release` removes it."
        raise ClientFault(ErrorCode.INVALID_CONFIG, message)
    ignored = {*READ_ONLY_ENTRIES, HOLD_CONFIG, CLUSTER_HOLD_ENTRY, *tables.READ_ONLY_ENTRIES}
    return replace(change, upserts={key: new for key, new in change.upserts.items() if key not in ignored})


def _warn_if_now_zonal(topic: str, context: RequestContext) -> None:
    """Log that a topic has lost its guarantee."""
    policy = durability.Policy(context.services.metadata.state)
    if policy.wanted(topic) is Durability.ZONAL and not (policy.copies_across_zones and policy.asks_for_copy(topic)):
        log.warning(
            "topic %s no longer survives the loss of a zone: %s at %s removed its config %s=regional",
            topic, context.principal, context.client_host, TOPIC_CONFIG,
        )  # fmt: skip


def _check_broker(name: str, after: Mapping[str, str], context: RequestContext) -> None:
    state = context.services.metadata.state
    node = str(context.services.settings.node_id)
    cluster = after if not name else state.configs(ResourceType.BROKER, "")
    broker = after if name else state.configs(ResourceType.BROKER, node)
    try:
        context.services.broker_configs.check(cluster, broker)
    except Refused as refused:
        raise ClientFault(ErrorCode.INVALID_REQUEST, str(refused)) from refused
