"""Reads and changes the resources of the config APIs that stand for something else, such as `removed:NAME`."""

from typing import Any

from automq_broker.commands.common.kafka_client import Cluster, library, translating_errors
from automq_broker.commands.common.retry import with_retries
from automq_broker.kernel.errors import Refused


class NotOffered(Refused):
    """Raised when the broker takes such a resource for a topic with an invalid name."""

    def __init__(self) -> None:
        super().__init__("the broker cannot do this: it is not an AutoMQ broker, or is from an earlier release")


def read_resource(cluster: Cluster, admin: Any, resource_name: str) -> dict[str, str]:
    """Return a resource's entries. Raises Refused."""
    from confluent_kafka.admin import ConfigResource, ResourceType  # noqa: PLC0415 - an optional extra

    def attempt(timeout_s: float) -> Any:
        (found,) = admin.describe_configs([ConfigResource(ResourceType.TOPIC, resource_name)]).values()
        return _result(found, timeout_s)

    return {name: entry.value for name, entry in with_retries(cluster, admin, attempt).items()}


def act_on_resource(cluster: Cluster, admin: Any, resource_name: str, action: str, value: str = "") -> None:
    """Set the entry of an action, once. Raises Refused."""
    from confluent_kafka.admin import AlterConfigOpType, ConfigEntry, ConfigResource, ResourceType  # noqa: PLC0415

    entry = ConfigEntry(action, value, incremental_operation=AlterConfigOpType.SET)
    resource = ConfigResource(ResourceType.TOPIC, resource_name, incremental_configs=[entry])
    with translating_errors(cluster):
        (done,) = admin.incremental_alter_configs([resource]).values()
        _result(done, cluster.timeout_s())


def _result(future: Any, timeout_s: float) -> Any:
    error = future.exception(timeout_s)
    if error is not None and error.args[0].code() == library().KafkaError.TOPIC_EXCEPTION:
        raise NotOffered
    return future.result()
