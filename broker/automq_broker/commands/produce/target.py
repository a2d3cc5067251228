"""What the configs of a topic mean for the records that `automq produce --format json` copies into it."""

import time
from typing import Any, Final, NamedTuple

from automq_broker.commands.common.kafka_client import TIMEOUT_S, Cluster, library, translating_errors

_MESSAGE_BYTES: Final = range(1000, 1_000_000_001)
"""The values that the client library accepts for message.max.bytes."""


class Target(NamedTuple):
    """The limits of a topic. The defaults stand for a topic whose configs the user may not read."""

    is_known: bool = False
    needs_keys: bool = False
    replaces_timestamps: bool = False
    expired_before_ms: int = 0
    """Retention would soon delete a record with an earlier timestamp."""
    message_bytes_max: int = 1_000_000


def target_of(cluster: Cluster, admin: Any, topic: str) -> Target:
    """Read a topic's configs. Raises Refused."""
    from confluent_kafka.admin import ConfigResource, ResourceType  # noqa: PLC0415 - an optional extra

    with translating_errors(cluster):
        (found,) = admin.describe_configs([ConfigResource(ResourceType.TOPIC, topic)]).values()
        error = found.exception(TIMEOUT_S)
        if error is not None and error.args[0].code() == library().KafkaError.TOPIC_AUTHORIZATION_FAILED:
            return Target()
        values = {name: entry.value for name, entry in found.result().items()}
    policies = {each.strip() for each in values["cleanup.policy"].split(",")}
    retention_ms, replaces_timestamps = int(values["retention.ms"]), values["message.timestamp.type"] == "LogAppendTime"
    expires = "delete" in policies and retention_ms >= 0 and not replaces_timestamps
    return Target(
        is_known=True,
        needs_keys="compact" in policies,
        replaces_timestamps=replaces_timestamps,
        expired_before_ms=round(time.time() * 1000) - retention_ms if expires else 0,
        message_bytes_max=min(max(int(values["max.message.bytes"]), _MESSAGE_BYTES[0]), _MESSAGE_BYTES[-1]),
    )
