"""Admin API models for erasing deleted records now, instead of by the erasure deadline."""

from typing import Annotated
from uuid import UUID

from pydantic import Field

from automq_broker.contract.admin.values import Answer, Question


class EraseRequest(Question):
    """A request to erase all records that were deleted before it. A repeated request returns the progress."""

    erasure: UUID = Field(description="An idempotency key. A new controller starts the erasure again.")
    exclude_topics: tuple[Annotated[str, Field(min_length=1, max_length=1024)], ...] = Field(
        default=(),
        max_length=100,
        description="Patterns of topics whose tombstones, uncompacted values and partly deleted batches are no problem.",
    )


class Erasure(Answer):
    """The progress or the result of an erasure. It has succeeded if it is finished and has no problems."""

    is_finished: bool
    step: str = Field(description="What the cluster is doing now. Empty when the erasure is finished.")
    problems: tuple[str, ...] = Field(description="Where deleted records may remain, and what to do.")
    objects_deleted: int
    trashed_topics: int = Field(description="Topics that were in the trash at the start, and are not erased.")
    trashed_names: tuple[str, ...] = Field(description="The names of the first five.")
    points: tuple[int, ...] = Field(default=(), description="Restore points that may keep deleted records.")
