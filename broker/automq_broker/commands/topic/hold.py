"""Sets a topic's hold and asks what its release would delete, with the user's Kafka login (`contract.hold_resource`)."""

from typing import Any

from automq_broker.commands.common.kafka_client import Cluster, explain, translating_errors
from automq_broker.contract import hold_resource
from automq_broker.contract.admin.restore import TopicExpiry


def expiry_of(cluster: Cluster, admin: Any, name: str) -> TopicExpiry | None:
    """Return what the release would delete, or None if the topic has no hold or the broker does not tell."""
    from confluent_kafka.admin import ConfigResource, ResourceType  # noqa: PLC0415 - an optional extra

    with translating_errors(cluster):
        (found,) = admin.describe_configs([ConfigResource(ResourceType.TOPIC, hold_resource.PREFIX + name)]).values()
        entry = None if found.exception(cluster.timeout_s()) else found.result().get(hold_resource.EXPIRY)
    return None if entry is None else TopicExpiry.model_validate_json(entry.value)


def set_hold(cluster: Cluster, admin: Any, name: str) -> str:
    """Put a topic on hold. Return "" on success, or else the broker's reason."""
    from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType  # noqa: PLC0415

    entry = ConfigEntry(hold_resource.SET_HOLD, "", incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ResourceType.TOPIC, hold_resource.PREFIX + name, incremental_configs=[entry])
    with translating_errors(cluster):
        (done,) = admin.incremental_alter_configs([resource]).values()
        error = done.exception(cluster.timeout_s())
    return "" if error is None else explain(cluster, error.args[0])
