"""Types that the console's API calls share: common request models, field types and validation messages."""

import json
from typing import Annotated, Any, Final, Literal
from uuid import UUID

from pydantic import Field, ValidationError

from automq_broker.console import kafka
from automq_broker.contract.admin import Question
from automq_broker.contract.capacity import BATCH_BYTES_MIN
from automq_broker.kernel.steps import Steps

Json = dict[str, Any]
"""The response of a call. Only pages of the same release read it, so it is not part of `contract`."""

ROW_COST: Final = kafka.ROW_COST
_ROWS_PER_STEP: Final = 100
_compact_json: Final = json.JSONEncoder(separators=(",", ":")).encode

TopicName = Annotated[str, Field(min_length=1, max_length=249)]
Name = Annotated[str, Field(max_length=8000)]
"""A string that fits a Kafka protocol string even if every character takes four bytes."""
Index = Annotated[int, Field(ge=0, lt=2**31)]
Offset = Annotated[int, Field(ge=0, lt=2**63)]

_VALIDATION_MESSAGES: Final = {
    "less_than": "this number is too large",
    "less_than_equal": "must be at most {le:,.0f}",
    "greater_than_equal": "must be at least {ge:,.0f}",
    "int_type": "must be a whole number",
    "string_pattern_mismatch": "contains a character that is not allowed",
    "string_too_short": "must not be empty",
    "string_too_long": "must have at most {max_length:,} characters",
}
"""Validation messages by pydantic error type.

`less_than` omits its bound, the protocol's integer limit, which is far above the broker's.
"""
_LABELS: Final = {"time_ms": "time", "since_ms": "time", "bytes_per_s": "ingest", "retention_s": "retention"}
"""The forms' names for the fields whose own names have a unit."""


class EmptyRequest(Question):
    """The body of a web console request that takes no arguments."""


class TopicRequest(Question):
    """The body of a web console request about one topic, which it names.

    `expected_id` is the id of the topic that a dialog showed. The call is refused if the name belongs to another topic.
    """

    topic: TopicName
    expected_id: UUID | None = None


class Load(Question):
    """A hypothetical workload whose cost is estimated instead of the cluster's measured load."""

    bytes_per_s: float = Field(ge=1, le=1e13)
    fan_out: float = Field(ge=0, le=1e4)
    retention_s: float = Field(ge=0, le=1e10)
    zones: int = Field(ge=1, le=16)
    batch_bytes: float | None = Field(default=None, ge=BATCH_BYTES_MIN, le=1e9)
    replicated_share: float | None = Field(default=None, ge=0, le=1)


class View(Question):
    """A web console request for cluster-wide data, such as the overview, topic sizes or cost.

    `topic` restricts the sizes view, and `since_s` the throughput history. `link` and `after` select a page of a
    link's topics.
    """

    view: Literal["overview", "sizes", "decisions", "dry-run", "cost", "managed-users", "links", "link", "topic-link"]
    topic: Name = ""
    link: Name = ""
    after: Name = ""
    since_s: Offset = 0
    load: Load | None = None


def validation_message(error: ValidationError) -> str:
    """Return the first validation error as a message for the user who filled in the form."""
    fault = error.errors()[0]
    words = (
        _VALIDATION_MESSAGES[fault["type"]].format(**fault.get("ctx", {}))
        if fault["type"] in _VALIDATION_MESSAGES
        else fault["msg"]
    )
    field = next((part for part in reversed(fault["loc"]) if isinstance(part, str)), "body")
    if field in ("time_ms", "since_ms") and fault["type"] == "greater_than_equal":
        words = "must not be before 1970"
    return f"{_LABELS.get(field, field).replace('_', ' ')}: {words}"


def json_text(value: Any) -> Steps[str]:
    """Encode a response as compact JSON, a few rows of each list at a time. Keys must be strings or integers."""
    parts = []
    if isinstance(value, dict):
        for key, item in list(value.items()):
            text = yield from json_text(item)
            parts.append(f"{_compact_json(str(key))}:{text}")
        return f"{{{','.join(parts)}}}"
    if isinstance(value, list):
        for first in range(0, len(value), _ROWS_PER_STEP):
            rows = value[first : first + _ROWS_PER_STEP]
            parts.append(_compact_json(rows)[1:-1])
            yield len(rows) * ROW_COST
        return f"[{','.join(parts)}]"
    return _compact_json(value)
