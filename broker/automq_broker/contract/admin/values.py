"""Limits, field types and base classes of all admin API requests and responses."""

from typing import Annotated, Final

from pydantic import BaseModel, BeforeValidator, ConfigDict, Field

PREFIX: Final = "/v1/"
"""Path prefix of the API. Status pages and probes are outside it."""

PROBLEM_TYPE: Final = "application/problem+json"
"""Media type of every error response. Source: RFC 9457."""

NODE_ID_MAX: Final = 2**31 - 1
EPOCH_MAX: Final = 2**63 - 1
COUNT_MAX: Final = 2**63 - 1
STOP_SECONDS_MAX: Final = 3600
CONFIGS_MAX: Final = 200
PARTITIONS_MAX: Final = 10_000
"""Maximum number of partitions that one request adds."""
TOPICS_MAX: Final = 500
"""Maximum number of topics that one request creates, changes or deletes."""
BODY_BYTES_MAX: Final = 64 * 1024
"""Maximum size of a request body."""
PAGE_ROWS_MAX: Final = 1000
"""Maximum number of rows in a page, and of moves or decisions in a response."""


def whole_number(value: object) -> object:
    """Convert a whole float such as 1.0 to an int, as JSON Schema treats it as an integer."""
    return int(value) if isinstance(value, float) and value.is_integer() else value


NodeIdField = Annotated[
    int, Field(ge=0, le=NODE_ID_MAX, description="Kafka's broker id (node.id)."), BeforeValidator(whole_number)
]
EpochField = Annotated[
    int,
    Field(ge=0, le=EPOCH_MAX, description="The broker's expected current epoch."),
    BeforeValidator(whole_number),
]
SecondsField = Annotated[int, Field(ge=0, le=STOP_SECONDS_MAX), BeforeValidator(whole_number)]
IterationsField = Annotated[int, Field(ge=4096, le=16384), BeforeValidator(whole_number)]
PartitionsField = Annotated[int, Field(ge=1, le=PARTITIONS_MAX), BeforeValidator(whole_number)]
CountField = Annotated[int, Field(ge=0, le=COUNT_MAX), BeforeValidator(whole_number)]
PositiveField = Annotated[int, Field(ge=1, le=COUNT_MAX), BeforeValidator(whole_number)]


class Answer(BaseModel):
    """Base class of admin API responses.

    Unknown fields are ignored, so older clients can read a newer broker's responses.
    """

    model_config = ConfigDict(frozen=True, extra="ignore", defer_build=True)


class Question(BaseModel):
    """Base class of admin API requests. Unknown fields are rejected, because ignoring one could cause the wrong action."""

    model_config = ConfigDict(frozen=True, extra="forbid", strict=True, defer_build=True)


class Problem(Answer):
    """The JSON body of an admin API error response, with the HTTP status and an explanation.

    Source: RFC 9457.
    """

    type: str = "about:blank"
    title: str
    status: int
    detail: str
    code: str = Field(
        default="",
        description="A fixed word that narrows the status down, or empty: LinkTokenNeeded, NameTaken, "
        "NotInTrash, ReadOnly, TooManyPoints, UnknownBroker, UnknownLink or UnknownPoint.",
    )


def build_models() -> None:
    """Build the validators of all requests and responses now, and those of later subclasses when they are defined.

    Otherwise each is built at its first use, which suits a command that makes one or two calls. A server calls this,
    because a build blocks its event loop for milliseconds and is not thread-safe.
    """
    models: list[type[BaseModel]] = [Answer, Question]
    while models:
        model = models.pop()
        model.model_config["defer_build"] = False
        model.model_rebuild(raise_errors=False)
        models += model.__subclasses__()
