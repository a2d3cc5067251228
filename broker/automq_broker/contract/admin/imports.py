"""Admin API models for `automq topic import`, which copies the objects and then reports them with these requests."""

from typing import Annotated, Final, Self
from uuid import UUID

from pydantic import BeforeValidator, Field, model_validator

from automq_broker.contract.admin.values import (
    CONFIGS_MAX,
    COUNT_MAX,
    Answer,
    CountField,
    PartitionsField,
    Question,
    whole_number,
)

ROWS_MAX: Final = 400
"""The maximum number of epochs, start offsets, ranges and gaps in one request. It bounds the size of a commit."""

_Epoch = Annotated[int, Field(ge=0, le=2**31 - 1_000_000), BeforeValidator(whole_number)]
_Crc = Annotated[int, Field(ge=0, lt=2**32), BeforeValidator(whole_number)]
_Replicas = Annotated[int, Field(ge=1, le=99_999), BeforeValidator(whole_number)]
_Time = Annotated[int, Field(ge=-COUNT_MAX - 1, le=COUNT_MAX), BeforeValidator(whole_number)]
_N = CountField


class BeginImportRequest(Question):
    """A request to begin or resume an import."""

    cluster_id: str = Field(description="The cluster whose bucket gets the objects.")
    name: str = Field(min_length=1, max_length=249)
    origin: str = Field(min_length=1, max_length=500, description="Identifies the source, to resume its import.")
    partitions: PartitionsField
    configs: dict[str, str] = Field(default_factory=dict, max_length=CONFIGS_MAX)
    replication_factor: _Replicas = 1
    has_transactions: bool = False
    point: CountField = Field(default=0, description="A restore point of this cluster that must not expire meanwhile.")
    is_dry_run: bool = False


class ImportedObject(Question):
    """An object that is stored in the cluster's bucket."""

    object_id: CountField
    size: CountField
    crc: _Crc
    created_ms: CountField
    index_position: CountField
    ranges: tuple[tuple[_N, _Epoch, _N, _N, _N, _N, _N, _Time, _N, _N], ...] = Field(min_length=1, max_length=ROWS_MAX)


class AddToImportRequest(Question):
    """A request to add leader epochs and start offsets, or objects, or gaps to an unfinished import."""

    topic_id: UUID
    epochs: tuple[tuple[_N, _Epoch, _N], ...] = Field(default=(), description="Stream id, epoch and first offset.")
    starts: tuple[tuple[_N, _N], ...] = Field(default=(), description="Stream id and start offset.")
    objects: tuple[ImportedObject, ...] = ()
    gaps: tuple[tuple[_N, _N, _N], ...] = Field(
        default=(), description="Stream id, and start and end of an offset gap."
    )

    @model_validator(mode="after")
    def _check_size(self) -> Self:
        if sum(map(len, (self.epochs, self.starts, self.gaps, *(each.ranges for each in self.objects)))) > ROWS_MAX:
            raise ValueError(f"one request adds at most {ROWS_MAX} epochs, start offsets, ranges and gaps")
        return self


class FinishImportRequest(Question):
    """A request to serve an imported topic."""

    topic_id: UUID


class ImportState(Answer):
    """The state of an import after a request."""

    is_finished: bool = False
    now_ms: int
    first_object_id: int = 0
    end_object_id: int = Field(default=0, description="The id after the last one that the importer may use.")
