"""Refuses clients' changes to the topics that a link copies, because the link takes those changes from its source."""

from automq_broker.handlers.context import RequestContext
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata import links
from automq_broker.metadata.rows import ResourceType
from automq_broker.wire.codes import ErrorCode


def refuse_if_linked(name: str, context: RequestContext) -> None:
    """Raise ClientFault POLICY_VIOLATION if the topic is linked and not promoted."""
    row = links.unpromoted(context.services.metadata.state.configs(ResourceType.TOPIC, name))
    if row is not None:
        raise ClientFault(
            ErrorCode.POLICY_VIOLATION,
            f"Topic {name} is read-only: link {row.link} copies it. Change it at the source, or promote it first.",
        )


def is_covered(name: str, context: RequestContext) -> bool:
    """Whether a link would copy a topic of this name."""
    return links.link_covering_topic(context.services.metadata.state, name) is not None


def refuse_if_covered(name: str, context: RequestContext) -> None:
    """Raise ClientFault POLICY_VIOLATION if the topic does not exist and a link would copy a topic of this name."""
    state = context.services.metadata.state
    if name not in state.topic_ids and (link := links.link_covering_topic(state, name)) is not None:
        raise ClientFault(
            ErrorCode.POLICY_VIOLATION,
            f"Link {link.name} copies topics with the name {name}. Create the topic at the source, or exclude it from "
            "the link.",
        )
