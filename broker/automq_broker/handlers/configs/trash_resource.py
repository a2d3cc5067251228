"""Serves the trash through DescribeConfigs and IncrementalAlterConfigs, as `contract.trash_resource` defines it.

A client sees the topics whose old name it may describe. A restore needs Read on the old name and Create on the new.
Another name also needs Delete on the old one, because its owner loses the topic, and a swap needs Delete on the new one.
A purge needs Delete, and the release of a hold AlterConfigs.
"""

from collections.abc import Collection
from typing import Any, TypeVar
from uuid import UUID

from pydantic import ValidationError

from automq_broker.contract.admin import Question
from automq_broker.contract.config_rows import ConfigRow, ConfigSource, ConfigType
from automq_broker.contract.trash import RETENTION_CONFIG
from automq_broker.contract.trash_resource import PREFIX, PURGE, RELEASE, RESTORE, CheckedPurge, CheckedRestore
from automq_broker.handlers.authorization import THE_CLUSTER, Operation, check_topic, may_create_topic, topic_named
from automq_broker.handlers.common.new_topics import wait_served
from automq_broker.handlers.common.trash import TrashActions, described, not_in_trash
from automq_broker.handlers.context import RequestContext
from automq_broker.handlers.timeouts import deadline_of
from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.steps import Steps, mapped
from automq_broker.metadata import trash
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.apis.k44_incremental_alter_configs import IncrementalAlterConfigsRequest
from automq_broker.wire.codes import ErrorCode

Q = TypeVar("Q", bound=Question)

_SET = 0
_LEADERS_TIMEOUT_MS = 5000
_ACL_COST, _ROW_COST = 10, 10


def is_only_for(prefix: str, request: Any) -> bool:
    """Whether a config request has only one resource, a topic whose name begins with a prefix such as `trash:`.

    COST: one listing can have thousands of entries. Beside other resources, `trash:` is only an invalid topic name.
    """
    if len(request.resources) != 1:
        return False
    (resource,) = request.resources
    return bool(resource.resource_type == ResourceType.TOPIC and resource.resource_name.startswith(prefix))


def entries(resource_name: str, context: RequestContext) -> Steps[list[ConfigRow]]:
    """Return the entries of a trash resource. Raises ClientFault if it names a topic that the client may not describe."""
    state, name = context.services.metadata.state, resource_name.removeprefix(PREFIX)
    if name:
        check_topic(Operation.DESCRIBE, name, context)
    visible: list[UUID] = []
    for each in [name] if name else list(state.trash_ids):
        if context.would_allow(Operation.DESCRIBE, topic_named(each)):
            visible += trash.namesakes(state, each)
        yield _ACL_COST
    topics = yield from described(state, visible)
    rows = yield from mapped(
        lambda topic: read_only_row(str(topic.topic_id), topic.model_dump_json()), topics, _ROW_COST
    )
    live = state.stored_topics[state.topic_ids[name]] if name in state.topic_ids else None
    retention_ms = trash.cluster_retention_ms(state) if live is None else trash.retention_ms(state, live)
    return [read_only_row(RETENTION_CONFIG, str(retention_ms)), *rows]


def read_only_row(name: str, value: str, doc: str = "") -> ConfigRow:
    """Return an entry that reports a state. Its source is the default, so MirrorMaker and links do not copy it."""
    return ConfigRow(
        name=name,
        value=value,
        default=value,
        type=ConfigType.STRING,
        source=ConfigSource.DEFAULT,
        origin="",
        is_read_only=True,
        is_sensitive=False,
        doc=doc,
    )


def only_entry(request: IncrementalAlterConfigsRequest, actions: Collection[str]) -> tuple[str, str]:
    """Return the action and the value of a request for a special resource. Raises ClientFault unless it sets just one."""
    (resource,) = request.resources
    entry = resource.configs[0] if len(resource.configs) == 1 else None
    if entry is None or entry.name not in actions or entry.config_operation != _SET or request.validate_only:
        message = f"A request for this resource sets one of {', '.join(actions)}, and does not support validate_only."
        raise ClientFault(ErrorCode.INVALID_REQUEST, message)
    return entry.name, entry.value or ""


async def act(request: IncrementalAlterConfigsRequest, context: RequestContext) -> None:
    """Carry out the one action of a request for a trash resource. Raises ClientFault."""
    action, value = only_entry(request, _ACTIONS)
    services = context.services
    actions = TrashActions(
        metadata=services.metadata,
        submit=services.submit,
        clock=services.clock,
        is_deletion_enabled=services.settings.delete_topic_enable,
        broker_configs=services.broker_configs,
        audit=context.log_change,
    )
    await _ACTIONS[action](actions, request.resources[0].resource_name.removeprefix(PREFIX), value, context)


async def _restore(actions: TrashActions, old_name: str, value: str, context: RequestContext) -> None:
    request = _parsed(CheckedRestore, value)
    name = request.name or old_name
    require(Operation.READ, old_name, context.allows(Operation.READ, topic_named(old_name)))
    require(Operation.CREATE, name, may_create_topic(name, context))
    if name != old_name:
        _require_delete(old_name, context)
    if request.swap:
        _require_delete(name, context)
    if partitions := await _partitions_in_trash(request, old_name, context):
        context.charge_mutations(partitions, strict_since=0)
        if request.swapped_id not in (None, context.services.metadata.state.topic_ids.get(name)):
            raise _replaced(name)
    await actions.restore(request.model_copy(update={"name": name}))
    await wait_served(name, deadline_of(_LEADERS_TIMEOUT_MS), context)


async def _purge(actions: TrashActions, name: str, value: str, context: RequestContext) -> None:
    request = _parsed(CheckedPurge, value)
    _require_delete(name, context)
    await _partitions_in_trash(request, name, context)
    await actions.purge(request.topic_id)


async def _release(actions: TrashActions, name: str, expected_id: str, context: RequestContext) -> None:
    require(Operation.ALTER_CONFIGS, name, context.allows(Operation.ALTER_CONFIGS, topic_named(name)))
    await context.services.catch_up()
    topic_id = context.services.metadata.state.topic_ids.get(name)
    if topic_id is None:
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_OR_PARTITION, f"The topic '{name}' does not exist.")
    if expected_id not in ("", str(topic_id)):
        raise _replaced(name)
    await actions.release(topic_id)


def _replaced(name: str) -> ClientFault:
    return ClientFault(ErrorCode.UNKNOWN_TOPIC_ID, f"The topic '{name}' was deleted or replaced meanwhile.")


_ACTIONS = {RESTORE: _restore, PURGE: _purge, RELEASE: _release}


async def _partitions_in_trash(request: CheckedRestore | CheckedPurge, name: str, context: RequestContext) -> int:
    """Bring the metadata up to date, and return the topic's partition count, or 0 if it is not in the trash.

    SAFETY: raises ClientFault if the topic had another name than the one for which the client was authorized, or was
    deleted at another time than the request says. The caller must not await before it acts.
    """
    await context.services.catch_up()
    state = context.services.metadata.state
    if (trashed := state.trash.get(request.topic_id)) is None:
        return 0
    if trashed.name != name:
        raise not_in_trash(request.topic_id)
    if request.deleted_ms not in (None, trashed.deleted_ms):
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_ID, f"The topic '{name}' was restored and deleted again meanwhile.")
    return len(state.stored_topics[request.topic_id].streams)


def require(operation: Operation, name: str, is_allowed: bool) -> None:
    """Raise ClientFault with a message that names the missing permission, unless it `is_allowed`."""
    if not is_allowed:
        raise ClientFault(
            ErrorCode.TOPIC_AUTHORIZATION_FAILED, f"{operation.name} on the topic '{name[:249]}' is not allowed"
        )


def _require_delete(name: str, context: RequestContext) -> None:
    """As in DeleteTopics, Delete on the cluster is enough."""
    on_cluster = context.would_allow(Operation.DELETE, THE_CLUSTER)
    require(Operation.DELETE, name, on_cluster or context.allows(Operation.DELETE, topic_named(name)))


def _parsed(model: type[Q], value: str) -> Q:
    try:
        return model.model_validate_json(value)
    except ValidationError as error:
        raise ClientFault(ErrorCode.INVALID_REQUEST, f"The value is not a valid {model.__name__}.") from error
