"""Admin API models for the trash: list deleted topics, restore or purge one, and release a restored topic's hold."""

from uuid import UUID

from pydantic import Field

from automq_broker.contract.admin.values import Answer, Question


class TrashedTopic(Answer):
    """A deleted topic that can be restored until `purge_ms`."""

    topic_id: UUID
    name: str = Field(description="The name that the topic had. Several topics in the trash can have the same.")
    partitions: int
    size_bytes: int = Field(description="Bytes in the bucket. Records that are still only in a WAL are not counted.")
    deleted_ms: int = Field(description="When the topic was deleted, in ms since the epoch.")
    purge_ms: int = Field(description="When the topic will be purged. A full trash purges it earlier.")
    is_name_taken: bool = Field(description="Whether another topic has the name, so a restore needs `name` or `swap`.")
    is_settled: bool = Field(
        description="Whether it is uploaded and has no open transaction. Until then, only its old name can be restored."
    )


class Trash(Answer):
    """A page of the topics in the trash, sorted by topic id."""

    topics: tuple[TrashedTopic, ...]
    next: str | None = Field(default=None, description="Value of `after` for the next page. Null on the last page.")
    retention_ms: int = Field(description="How long a topic stays in the trash by default. 0: the trash is off.")


class RestoreRequest(Question):
    """A request to restore a topic from the trash. Repeating it changes nothing."""

    topic_id: UUID = Field(description="The id that the topic has in the trash.")
    name: str | None = Field(
        default=None,
        min_length=1,
        max_length=249,
        description="Default: the name that the topic had. Under another name it gets a new id.",
    )
    swap: bool = Field(default=False, description="If another topic has the name, move that topic to the trash.")


class Restored(Answer):
    """The name and id of a restored topic."""

    name: str
    topic_id: UUID


class PurgeRequest(Question):
    """A request to remove a topic from the trash, so that it cannot be restored. Repeating it changes nothing."""

    topic_id: UUID


class ReleaseHoldRequest(Question):
    """A request to let retention and compaction run again on a restored topic. Repeating it changes nothing."""

    topic_id: UUID


class TrashChanged(Answer):
    """The response to a purge, or to the release of a hold."""

    is_changed: bool = Field(description="False if the topic was already gone, or had no hold.")
