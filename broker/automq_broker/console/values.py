"""What the console's calls share: the fields of questions, and the form of answers."""

from typing import Annotated, Any, Final, Literal

from pydantic import Field, ValidationError

from automq_broker.contract.admin import Question
from automq_broker.contract.capacity import BATCH_BYTES_MIN

Json = dict[str, Any]
"""An answer. Only the pages of the same release read it, so it is no part of `contract`."""

TopicName = Annotated[str, Field(min_length=1, max_length=249)]
Name = Annotated[str, Field(max_length=8000)]
"""Fits a string of Kafka's protocol even if every character takes four bytes."""
Index = Annotated[int, Field(ge=0, lt=2**31)]
Offset = Annotated[int, Field(ge=0, lt=2**63)]

_FAULTS: Final = {
    "less_than": "this number is too large",
    "less_than_equal": "must be at most {le:,.0f}",
    "greater_than_equal": "must be at least {ge:,.0f}",
    "int_type": "must be a whole number",
    "string_too_short": "must not be empty",
    "string_too_long": "must have at most {max_length:,} characters",
}
"""By pydantic's error type. `less_than` names no bound: it is that of the protocol's integer, far above the broker's."""


class Nothing(Question):
    """The question of a call without arguments."""


class AboutTopic(Question):
    """A question about one topic."""

    topic: TopicName


class Load(Question):
    """A load to be priced instead of the cluster's own."""

    bytes_per_s: float = Field(ge=1, le=1e13)
    fan_out: float = Field(ge=0, le=1e4)
    retention_s: float = Field(ge=0, le=1e10)
    zones: int = Field(ge=1, le=16)
    batch_bytes: float | None = Field(default=None, ge=BATCH_BYTES_MIN, le=1e9)


class View(Question):
    """One view of the whole cluster; `topic` narrows sizes, `since_s` the history of rates."""

    view: Literal["overview", "sizes", "decisions", "dry-run", "cost"]
    topic: Name = ""
    since_s: Offset = 0
    load: Load | None = None


def in_plain_words(error: ValidationError) -> str:
    """The first fault of a question, for the person who filled in the form."""
    fault = error.errors()[0]
    words = _FAULTS[fault["type"]].format(**fault.get("ctx", {})) if fault["type"] in _FAULTS else fault["msg"]
    field = " ".join(part for part in fault["loc"] if isinstance(part, str))
    return f"{field or 'body'}: {words}"
