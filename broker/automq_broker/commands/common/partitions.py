"""Asks a running cluster for the partitions of a topic, and for their offsets."""

from collections.abc import Iterable
from typing import Any

from automq_broker.commands.common.kafka_client import Cluster, translating_errors
from automq_broker.commands.common.retry import with_retries
from automq_broker.kernel.errors import Refused


def partitions_of(cluster: Cluster, admin: Any, topic: str) -> dict[int, int]:
    """Return the leader of each partition. Raises Refused if the topic does not exist."""
    return leaders_in(metadata_of(cluster, admin, topic))


def leaders_in(metadata: Any) -> dict[int, int]:
    """Return the leader of each partition in a topic's metadata."""
    return {number: metadata.partitions[number].leader for number in sorted(metadata.partitions)}


def metadata_of(cluster: Cluster, admin: Any, topic: str) -> Any:
    """Return a topic's metadata. Raises Refused if it does not exist."""
    with translating_errors(cluster):
        # SAFETY: list all topics. Requesting an unknown topic by name might auto-create it.
        found = admin.list_topics(timeout=cluster.timeout_s()).topics.get(topic)
    if found is None:
        raise Refused(f"no topic {topic!r}; `automq topic list` shows the existing topics")
    return found


def topic_id_of(cluster: Cluster, admin: Any, topic: str) -> str:
    """Return the id of the topic that has this name now. Raises Refused if there is none."""
    from confluent_kafka import TopicCollection  # noqa: PLC0415 - an optional extra

    metadata_of(cluster, admin, topic)
    with translating_errors(cluster):
        return str(admin.describe_topics(TopicCollection([topic]))[topic].result(cluster.timeout_s()).topic_id)


def offsets_at(cluster: Cluster, admin: Any, topic: str, partitions: Iterable[int], where: str | int) -> dict[int, int]:
    """Return each partition's offset at "earliest", "latest" or a timestamp in ms (the end offset if no record is that
    recent).
    """
    from confluent_kafka import TopicPartition  # noqa: PLC0415 - an optional extra
    from confluent_kafka.admin import OffsetSpec  # noqa: PLC0415

    match where:
        case "earliest":
            spec = OffsetSpec.earliest()
        case "latest":
            spec = OffsetSpec.latest()
        case _:
            spec = OffsetSpec.for_timestamp(int(where))
    numbers = list(partitions)
    wanted = {TopicPartition(topic, number): spec for number in numbers}
    # ORDER: the ends come first. Otherwise a record that arrives between the two requests would count as older.
    ends = {} if where in ("earliest", "latest") else offsets_at(cluster, admin, topic, numbers, "latest")
    found = with_retries(cluster, admin, lambda timeout_s: _listed(admin, wanted, timeout_s))
    return found | {number: end for number, end in ends.items() if found[number] < 0}


def _listed(admin: Any, wanted: dict[Any, Any], timeout_s: float) -> dict[int, int]:
    return {each.partition: waiting.result(timeout_s).offset for each, waiting in admin.list_offsets(wanted).items()}
