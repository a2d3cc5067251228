"""Admin API models for restore points: take, list, keep for longer, and delete."""

from typing import Annotated, Final
from uuid import UUID

from pydantic import BeforeValidator, Field

from automq_broker.contract.admin.refusals import Refusal
from automq_broker.contract.admin.values import Answer, CountField, Question, whole_number

DEFAULT_KEEP_MS: Final = 86_400_000
KEEP_MS_MAX: Final = 366 * 86_400_000

KeepField = Annotated[
    int,
    Field(ge=1, le=KEEP_MS_MAX, description="The time from now until the point expires."),
    BeforeValidator(whole_number),
]


class RestorePoint(Answer):
    """A consistent state of the cluster that can be restored or backed up until it expires."""

    number: int
    key: str = Field(description="The key of the point's object, relative to the cluster's prefix.")
    created_ms: int = Field(description="When the point was taken, in ms since the epoch.")
    age_ms: int
    expires_ms: int = Field(description="When the point will be deleted, in ms since the epoch.")
    exclusive_bytes: int = Field(description="The size of the objects that only this point keeps.")


class Points(Answer):
    """All restore points, oldest first."""

    points: tuple[RestorePoint, ...]
    pinned_bytes: int = Field(description="The size of the objects that would be deleted without any point.")


class TakePointRequest(Question):
    """A request to take a restore point. A repeated request returns the progress."""

    request_id: UUID = Field(description="An idempotency key. Use a new one to try again after a failure.")
    keep_ms: KeepField = DEFAULT_KEEP_MS


class PointTaken(Answer):
    """The progress or the result of taking a point. When it is finished, it has either `point` or `failure`."""

    is_finished: bool
    point: RestorePoint | None = None
    failure: Refusal | None = None


class KeepPointRequest(Question):
    """A request to postpone a point's expiry. It never brings the expiry forward."""

    number: CountField
    keep_ms: KeepField


class DeletePointRequest(Question):
    """A request to delete a restore point. Repeating it changes nothing."""

    number: CountField


class PointDeleted(Answer):
    """The response to the deletion of a restore point."""

    is_changed: bool = Field(description="False if the cluster had no such point.")
