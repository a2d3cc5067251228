"""Finds out and prints a topic's durability for `automq topic`, through the Kafka protocol."""

from collections.abc import Mapping
from typing import Any

from automq_broker.commands.common.kafka_client import Cluster
from automq_broker.commands.common.output import echo
from automq_broker.contract import durability_report
from automq_broker.contract.admin import TopicDurability


def durability_of(cluster: Cluster, admin: Any, name: str, configs: Mapping[str, str | None]) -> TopicDurability | None:
    """Return the durability of a topic with these described configs, or None if it is unknown, as it is at Apache Kafka.

    Brokers add it to the configs only where someone has chosen a durability, and otherwise have a resource for it.
    """
    return durability_report.from_entries(configs) or _of_resource(cluster, admin, name)


def _of_resource(cluster: Cluster, admin: Any, name: str) -> TopicDurability | None:
    from confluent_kafka import KafkaException  # noqa: PLC0415 - an optional extra
    from confluent_kafka.admin import ConfigResource, ResourceType  # noqa: PLC0415

    resource = ConfigResource(ResourceType.TOPIC, durability_report.PREFIX + name)
    try:
        (described,) = admin.describe_configs([resource], request_timeout=cluster.timeout_s()).values()
        return durability_report.from_entries({key: entry.value for key, entry in described.result().items()})
    except KafkaException:
        return None


def show_durability(name: str, durability: TopicDurability | None, replication_factor: int = 1) -> None:
    """Print a topic's durability and copies, and warn if they are less than its replication factor suggests."""
    if durability is None:
        return
    echo(f"Durability: {durability.effective}; {durability_report.meaning(durability)}")
    if copies := durability_report.copies_text(durability):
        echo(f"Copies: {copies}")
    if warning := durability_report.warning_for(replication_factor, durability):
        echo(f"warning: topic {name}: {warning}", err=True)
