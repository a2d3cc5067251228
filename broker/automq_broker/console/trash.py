"""The web console's API calls that list the trash, restore and purge topics, and show and release a topic's hold."""

from typing import Final
from uuid import UUID

from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.console import topic_configs
from automq_broker.console.kafka.client import Client
from automq_broker.console.values import ROW_COST, Json, Offset, TopicName, TopicRequest
from automq_broker.contract import hold_resource, trash_resource
from automq_broker.contract.admin import Question
from automq_broker.contract.admin.restore import TopicExpiry
from automq_broker.contract.trash import HOLD_CONFIG, PROTECTION_CONFIG, RETENTION_CONFIG
from automq_broker.contract.trash_resource import CheckedPurge, CheckedRestore
from automq_broker.kafka_client.connection import checked
from automq_broker.kernel.steps import mapped
from automq_broker.wire.codes import ErrorCode

_RETENTION_CONFIGS: Final = ("cleanup.policy", "retention.ms", "retention.bytes")


class Listing(Question):
    """A web console request for the topics in the trash: those that had the name `topic`, or else all."""

    topic: TopicName | None = None


class Trashed(TopicRequest):
    """A web console request about one topic in the trash. See `CheckedPurge` for `deleted_ms`."""

    topic_id: UUID
    deleted_ms: Offset | None = None


class Restore(Trashed):
    """A web console request to restore a topic under `name`. With `swap`, a topic of that name moves to the trash.

    See `CheckedRestore` for `swapped_id`.
    """

    name: TopicName
    swap: bool = False
    swapped_id: UUID | None = None


async def listing(client: Client, request: Listing) -> Json:
    """List the topics in the trash that the user may describe. `retention_ms` is how long a deleted topic would stay.

    For one name, `existing` describes the topic that has it now, if there is one.
    """
    rows = await topic_configs.config_rows(client, trash_resource.PREFIX + (request.topic or ""))

    def described(name: str, value: str | None) -> Json | None:
        topic = trash_resource.parse_entry(name, value)
        return None if topic is None else topic.model_dump(mode="json")

    found = await run_sliced(mapped(lambda row: described(row.name, row.value), rows, 3 * ROW_COST))
    retention_ms = next(int(row.value) for row in rows if row.name == RETENTION_CONFIG)
    existing = await _existing(client, request.topic) if request.topic else None
    return {"topics": list(filter(None, found)), "retention_ms": retention_ms, "existing": existing}


async def _existing(client: Client, name: str) -> Json | None:
    (topic,) = (await client.metadata([name])).topics
    if topic.error_code == ErrorCode.UNKNOWN_TOPIC_OR_PARTITION:
        return None
    return {"topic_id": str(checked(topic).topic_id), "partitions": len(topic.partitions)}


async def restore(client: Client, request: Restore) -> Json:
    """Restore a topic, and return what the user must do about its clients."""
    wanted = CheckedRestore(**request.model_dump(include=set(CheckedRestore.model_fields)))
    await _act(client, request.topic, trash_resource.RESTORE, wanted.model_dump_json(exclude_none=True))
    return {"advice": trash_resource.client_advice(request.topic, request.name)}


async def purge(client: Client, request: Trashed) -> Json:
    """Remove a topic from the trash."""
    wanted = CheckedPurge(topic_id=request.topic_id, deleted_ms=request.deleted_ms)
    return await _act(client, request.topic, trash_resource.PURGE, wanted.model_dump_json(exclude_none=True))


async def release(client: Client, request: TopicRequest) -> Json:
    """Release a topic's hold."""
    return await _act(client, request.topic, trash_resource.RELEASE, str(request.expected_id or ""))


async def release_effect(client: Client, request: TopicRequest) -> Json:
    """Return what the release of a topic's hold would delete ("" without a hold), and the `configs` that decide it."""
    rows = await topic_configs.config_rows(client, hold_resource.PREFIX + request.topic)
    expiries = [TopicExpiry.model_validate_json(row.value) for row in rows]
    configs = await topic_configs.config_rows(client, request.topic, list(_RETENTION_CONFIGS))
    return {
        "text": " ".join(map(hold_resource.release_effect, expiries)),
        "deletes_records": any(each.records for each in expiries),
        "configs": {row.name: row.value for row in configs},
    }


async def safeguards(client: Client, request: TopicRequest) -> Json:
    """Return whether a topic has a hold, and whether it is protected from deletion."""
    rows = await topic_configs.config_rows(client, request.topic, [HOLD_CONFIG, PROTECTION_CONFIG])
    enabled = {row.name for row in rows if (row.value or "").strip().lower() == "true"}
    return {"is_held": HOLD_CONFIG in enabled, "is_protected": PROTECTION_CONFIG in enabled}


async def _act(client: Client, topic: str, action: str, value: str) -> Json:
    await topic_configs.alter(client, trash_resource.PREFIX + topic, {action: value})
    return {}
