"""Admin API models for erasing deleted records now, instead of by the erasure deadline."""

from typing import Annotated
from uuid import UUID

from pydantic import Field

from automq_broker.contract.admin.values import Answer, Question

_Patterns = Annotated[tuple[Annotated[str, Field(min_length=1, max_length=1024)], ...], Field(max_length=100)]


class EraseRequest(Question):
    """A request to erase the records that were deleted before it. A repeated request returns the progress."""

    erasure: UUID = Field(description="An idempotency key. A new controller starts the erasure again.")
    topics: _Patterns = Field(default=(), description="Patterns of the topics to erase. Empty means all.")
    exclude_topics: _Patterns = Field(default=(), description="Patterns of topics to leave as they are.")


class Erasure(Answer):
    """The progress or the result of an erasure. It has succeeded if it is finished and has no problems."""

    is_finished: bool
    step: str = Field(description="What the cluster is doing now. Empty when the erasure is finished.")
    problems: tuple[str, ...] = Field(description="Where deleted records may remain, and what to do.")
    objects_deleted: int
    trashed_topics: int = Field(description="Selected topics that were in the trash at the start, and are not erased.")
    trashed_names: tuple[str, ...] = Field(description="The names of the first five.")
    points: tuple[int, ...] = Field(default=(), description="Restore points that may keep deleted records.")
    unpurged_topics: tuple[str, ...] = Field(default=(), description="Topics whose removed records are not purged.")
    table_topics: tuple[str, ...] = Field(default=(), description="Topics with a table, which is not checked.")
    unmatched_patterns: tuple[str, ...] = Field(default=(), description="Patterns of `topics` that match no topic.")
