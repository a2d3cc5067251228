"""Parses the lines of `automq produce --format json`, which are those that `automq consume --format json` writes."""

import base64
import json
from typing import Any, Final, NamedTuple

_FIELDS: Final = frozenset(
    (
        "key",
        "key_base64",
        "value",
        "value_base64",
        "headers",
        "timestamp",
        "partition",
        "topic",
        "offset",
        "timestamp_type",
    )
)
"""The last three describe the source, and are ignored. Other fields are refused, because they may be misspelt."""
_HEADER_FIELDS: Final = frozenset(("name", "value", "value_base64"))
_JSON: Final = json.JSONDecoder()


class BadLine(ValueError):
    """Raised for a line that is not a record. The message continues "line N"."""


class Record(NamedTuple):
    """A record to send. Without a partition or a timestamp, the producer chooses one."""

    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]
    partition: int | None
    timestamp: int | None


def record_of(line: bytes) -> Record:
    """Parse one line. Raises BadLine."""
    try:
        fields = _JSON.decode(line.decode())
    except json.JSONDecodeError as error:
        raise BadLine(
            f"is not JSON: {error.msg} (column {error.colno}); write one object per line, as `jq -c` does"
        ) from error
    except (ValueError, RecursionError) as error:
        raise BadLine(f"is not JSON: {error}") from error
    if not isinstance(fields, dict):
        raise BadLine('is not a JSON object, such as {"key": "a", "value": "b"}')
    if unknown := fields.keys() - _FIELDS:
        raise BadLine(f"has the unknown field {min(unknown)!r}; use key, value, headers, timestamp and partition")
    if "value" not in fields and "value_base64" not in fields:
        raise BadLine('has no value; a tombstone needs "value": null')
    if (timestamp := _integer(fields, "timestamp", -1, 2**63 - 1)) == 0:
        raise BadLine(
            "has the timestamp 0, which the client library would replace with the current time; omit or change it"
        )
    return Record(
        _data(fields, "key"),
        _data(fields, "value"),
        _headers(fields.get("headers", [])),
        _integer(fields, "partition", 0, 2**31 - 1),
        timestamp,
    )


def _data(fields: dict[str, Any], name: str) -> bytes | None:
    text, encoded = fields.get(name), fields.get(f"{name}_base64")
    if encoded is None:
        return None if text is None else _utf8(text, name)
    if text is not None:
        raise BadLine(f"has both {name} and {name}_base64")
    try:
        return base64.b64decode(encoded, validate=True)
    except (ValueError, TypeError) as error:
        raise BadLine(f"has a {name}_base64 that is not base64") from error


def _utf8(text: Any, what: str) -> bytes:
    if not isinstance(text, str):
        raise BadLine(f"has a {what} that is not a string; jq's `tojson` makes one of an object")
    try:
        return text.encode()
    except UnicodeEncodeError as error:
        raise BadLine(f"has a {what} with an unpaired surrogate") from error


def _integer(fields: dict[str, Any], name: str, lowest: int, highest: int) -> int | None:
    number = fields.get(name)
    if number is not None and (type(number) is not int or not lowest <= number <= highest):
        raise BadLine(f"has a {name} that is not an integer from {lowest} to {highest}")
    return number


def _headers(headers: Any) -> list[tuple[str, bytes | None]]:
    if headers is None:
        raise BadLine('has "headers": null, which stands for a header name that is not UTF-8; [] drops the headers')
    if not isinstance(headers, list) or not all(
        isinstance(each, dict) and each.keys() <= _HEADER_FIELDS for each in headers
    ):
        raise BadLine('has headers that are not like [{"name": "a", "value": "b"}]')
    return [(_utf8(each.get("name"), "header name").decode(), _data(each, "value")) for each in headers]
