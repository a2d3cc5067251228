"""Finds out and prints a topic's durability for `automq topic`, through the Kafka protocol."""

import re
from collections.abc import Iterable, Mapping
from typing import Any

from automq_broker.commands.common.kafka_client import Cluster
from automq_broker.commands.common.output import echo
from automq_broker.contract import durability_report
from automq_broker.contract.admin import TopicDurability
from automq_broker.contract.durability import WAL_SETTING, Durability

_WAL_SETTING = "s3.wal.path"
_IN_BUCKET = re.compile(r"(-?\d+@)?(s3|(s3|az|gs)://.*)")


def durability_of(
    cluster: Cluster, admin: Any, name: str, configs: Mapping[str, str | None], leaders: Iterable[int]
) -> TopicDurability | None:
    """Return the durability of a topic with these described configs and leaders, or None if it is unknown.

    Brokers add it to the configs only where someone has chosen a durability, and otherwise have a resource for it. With
    older brokers the leaders' WALs decide, which only a user who may describe the cluster's configs can see.
    """
    if (reported := durability_report.from_entries(configs) or _of_resource(cluster, admin, name)) is not None:
        return reported
    found = None
    for leader in sorted({each for each in leaders if each >= 0}):
        if (found := _of_broker(cluster, admin, leader)) is not Durability.REGIONAL:
            break
    return None if found is None else TopicDurability(wanted=found, effective=found, partitions_pending=0)


def _of_resource(cluster: Cluster, admin: Any, name: str) -> TopicDurability | None:
    from confluent_kafka import KafkaException  # noqa: PLC0415 - an optional extra
    from confluent_kafka.admin import ConfigResource, ResourceType  # noqa: PLC0415

    resource = ConfigResource(ResourceType.TOPIC, durability_report.PREFIX + name)
    try:
        (described,) = admin.describe_configs([resource], request_timeout=cluster.timeout_s()).values()
        return durability_report.from_entries({key: entry.value for key, entry in described.result().items()})
    except KafkaException:
        return None


def _of_broker(cluster: Cluster, admin: Any, node_id: int) -> Durability | None:
    from confluent_kafka import KafkaException  # noqa: PLC0415 - an optional extra
    from confluent_kafka.admin import ConfigResource, ResourceType  # noqa: PLC0415

    resource = ConfigResource(ResourceType.BROKER, str(node_id))
    try:
        (described,) = admin.describe_configs([resource], request_timeout=cluster.timeout_s()).values()
        setting, declared = map(described.result().get, (_WAL_SETTING, WAL_SETTING))
    except KafkaException:
        return None
    if setting is None:  # Apache Kafka
        return None
    is_declared = declared is not None and declared.value == Durability.REGIONAL
    return Durability.REGIONAL if is_declared or _IN_BUCKET.fullmatch(setting.value or "") else Durability.ZONAL


def show_durability(name: str, durability: TopicDurability | None, replication_factor: int = 1) -> None:
    """Print a topic's durability and copies, and warn if they are less than its replication factor suggests."""
    if durability is None:
        return
    echo(f"Durability: {durability.effective}; {durability_report.meaning(durability)}")
    if copies := durability_report.copies_text(durability):
        echo(f"Copies: {copies}")
    if warning := durability_report.warning_for(replication_factor, durability):
        echo(f"warning: topic {name}: {warning}", err=True)
