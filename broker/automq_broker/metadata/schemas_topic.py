"""The metadata's rules for `_schemas`, the topic of the built-in schema registry.

It is an ordinary topic, because links copy it and another registry may own it. These rules apply only while the registry
is on, which means that at least one broker runs it. So they also hold on the other brokers during a rolling restart.
"""

from collections.abc import Iterable, Mapping
from typing import Final

from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.commands import SetConfigs
from automq_broker.metadata.configs.topic import SCHEMA_VALIDATION, validated_parts
from automq_broker.metadata.internal_topics import INTERNAL_TOPICS
from automq_broker.metadata.keyspaces import SCHEMA_LOSSES, SCHEMA_REGISTRIES
from automq_broker.metadata.records import ConfigsChanged
from automq_broker.metadata.state_tables import StateTables
from automq_broker.metadata.tables import Stream
from automq_broker.wire.codes import ErrorCode

SCHEMAS_TOPIC: Final = "_schemas"
WAL_LOSSES: Final = "wal"
DATA_LOST_MS: Final = "data"


def is_on(state: StateTables) -> bool:
    """Whether a broker of the cluster runs the registry. A broker counts until it is removed or its claim is withdrawn."""
    return any(NodeId(node_id) in state.nodes for node_id in SCHEMA_REGISTRIES.read(state))


def runs_on(state: StateTables, node_id: int) -> bool:
    """Whether this broker has announced that it runs the registry."""
    return node_id in SCHEMA_REGISTRIES.read(state)


def announcing(node_id: int) -> SetConfigs:
    """Return the command that stores that a broker runs the registry."""
    return SCHEMA_REGISTRIES.command({node_id: None})


def is_owned(state: StateTables, name: str) -> bool:
    """Whether the topic with this name belongs to the registry."""
    return name == SCHEMAS_TOPIC and is_on(state)


def refuse_if_owned(state: StateTables, name: str, change: str, code: ErrorCode = ErrorCode.POLICY_VIOLATION) -> None:
    """Raise ClientFault if the topic belongs to the registry. `change` completes "it cannot be"."""
    if is_owned(state, name):
        raise ClientFault(code, f"Topic {name} belongs to the built-in schema registry, so it cannot be {change}.")


def defect(partitions: int, configs: Mapping[str, str]) -> str | None:
    """Return why a topic cannot store the registry, or None. A rescue may leave the policy empty, which deletes nothing."""
    if partitions != 1:
        return f"Topic {SCHEMAS_TOPIC} must have one partition for the schema registry, not {partitions}."
    if {each.strip() for each in configs.get("cleanup.policy", "delete").split(",")} - {"compact", ""}:
        return f"Topic {SCHEMAS_TOPIC} must have cleanup.policy=compact, or retention would delete schemas."
    return None


def check_layout(state: StateTables, name: str, partitions: int, configs: Mapping[str, str]) -> None:
    """Raise ClientFault if the topic belongs to the registry, and could not store it with these partitions and configs."""
    if is_owned(state, name) and (problem := defect(partitions, configs)):
        raise ClientFault(ErrorCode.POLICY_VIOLATION, problem)


def wal_lost(state: StateTables, lost: Iterable[Stream]) -> tuple[ConfigsChanged, ...]:
    """Return the records that count a WAL loss, if the topic is among these streams. They count while the registry is off."""
    topic_id = state.topic_ids.get(SCHEMAS_TOPIC)
    if all(stream.topic_id != topic_id for stream in lost):
        return ()
    return (SCHEMA_LOSSES.record({WAL_LOSSES: (SCHEMA_LOSSES.get(state, WAL_LOSSES) or 0) + 1}),)


def deleted(name: str, now_ms: int) -> tuple[ConfigsChanged, ...]:
    """Return the records that count a topic's deletion as a loss, if it is `_schemas`. Other topics still carry its ids."""
    return (SCHEMA_LOSSES.record({DATA_LOST_MS: now_ms}),) if name == SCHEMAS_TOPIC else ()


def check_validation(topic: str, changed: Mapping[str, str]) -> None:
    """Raise ClientFault INVALID_CONFIG if these new configs turn on schema validation in a topic that the brokers write."""
    if validated_parts(changed) and (topic in INTERNAL_TOPICS or topic == SCHEMAS_TOPIC):
        raise ClientFault(
            ErrorCode.INVALID_CONFIG, f"{SCHEMA_VALIDATION.name} cannot be set on {topic}, which the brokers write"
        )
