"""Deletion protection: a topic cannot be deleted while its config automq.deletion.protection is true."""

from automq_broker.contract.trash import PROTECTION_CONFIG
from automq_broker.kernel.errors import ClientFault
from automq_broker.metadata.configs.topic import parse
from automq_broker.metadata.rows import ResourceType
from automq_broker.metadata.state_tables import StateTables
from automq_broker.wire.codes import ErrorCode


def is_protected(state: StateTables, name: str) -> bool:
    """Whether the topic with this name has deletion protection."""
    value = state.configs(ResourceType.TOPIC, name).get(PROTECTION_CONFIG)
    return value is not None and bool(parse(PROTECTION_CONFIG, value))


def check_deletable(state: StateTables, name: str) -> None:
    """Raise ClientFault TOPIC_DELETION_DISABLED if the topic is protected.

    Before DeleteTopics v5, which librdkafka does not send, clients see only the code. This one names the cause better
    than POLICY_VIOLATION.
    """
    if is_protected(state, name):
        raise ClientFault(
            ErrorCode.TOPIC_DELETION_DISABLED,
            f"Topic '{name}' is protected from deletion. To delete it, first set its config {PROTECTION_CONFIG} to "
            f"false: automq topic configs {name} --set {PROTECTION_CONFIG}=false",
        )
