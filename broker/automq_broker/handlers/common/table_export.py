"""The ACL check for the configs that make the table worker copy a topic's records, which it reads with its own rights."""

from collections.abc import Mapping

from automq_broker.contract import tables
from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.security.acls import Kind, Operation, Resource
from automq_broker.wire.codes import ErrorCode


def check_may_export(topic: str, before: Mapping[str, str], after: Mapping[str, str], context: RequestContext) -> None:
    """Raise ClientFault if a client without Read switches a topic's table on, or changes which table it is.

    The destination also counts while the table is off, because whoever switches it on need not notice the change.
    """
    is_switched_on = tables.is_enabled(after) and not tables.is_enabled(before)
    is_redirected = any(
        before.get(key, "").strip() != after.get(key, "").strip() for key in (tables.NAMESPACE, tables.NAME)
    )
    if (is_switched_on or is_redirected) and not context.allows(Operation.READ, Resource(Kind.TOPIC, topic)):
        raise ClientFault(
            ErrorCode.TOPIC_AUTHORIZATION_FAILED,
            "Switching a table on, or changing its namespace or name, needs Read on the topic.",
        )


def check_new_topic_may_export(topic: str, configs: Mapping[str, str], context: RequestContext) -> None:
    """Like `check_may_export`, for a creation. A producer that tries it at every start is still told that the topic exists."""
    try:
        check_may_export(topic, {}, configs, context)
    except ClientFault:
        if topic in context.services.metadata.state.topic_ids:
            raise ClientFault(ErrorCode.TOPIC_ALREADY_EXISTS, f"Topic '{topic}' already exists.") from None
        raise
