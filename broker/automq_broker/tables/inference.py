"""Inference of a JSON Schema from sample documents, for `automq tables infer`."""

import math
import re
from datetime import datetime
from typing import Any, Final

from automq_broker.tables.rows.json_parser import TYPE_NAMES, Number

LEVELS_MAX: Final = 20
"""Deeper values become text. A table has room for 30 levels."""
_PROPERTIES_MAX: Final = 500
"""A nested object with more names than this uses them as data."""
_ID: Final = re.compile(r"-?\d+|[0-9a-f-]{24,}|\d{4}-\d\d-\d\d.*", re.IGNORECASE | re.ASCII)
"""Matches a name that is a number, a UUID, a digest or a date, and so the key of a map."""
_FORMATS: Final = {
    "date": re.compile(r"\d{4}-\d\d-\d\d", re.ASCII),
    "date-time": re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?(Z|[+-]\d\d(:?\d\d)?)", re.ASCII),
    "date-time-local": re.compile(r"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?", re.ASCII),
}


def infer_schema(documents: list[Any]) -> dict[str, Any]:
    """Return a schema that all documents fit. Its objects allow other properties, which a table keeps in `_extra`."""
    schema = _schema(documents, 0)
    if are_change_events(documents):
        # flatten_debezium takes a deleted row from `before` only if that has the same type as `after`.
        rows = [each[name] for each in documents for name in ("after", "before")]
        schema["properties"] |= {"before": {"$ref": "#/properties/after"}, "after": _schema(rows, 1)}
    return schema


def cut_schema(schema: dict[str, Any], levels: int) -> dict[str, Any]:
    """Return an inferred schema with at most `levels` levels of objects and arrays. Deeper ones become JSON text."""
    if not levels and schema.get("type") in ("object", "array"):
        return {}
    cut = dict(schema)
    for name in schema.keys() & {"items", "additionalProperties"}:
        cut[name] = cut_schema(schema[name], levels - 1)
    if "properties" in schema:
        cut["properties"] = {name: cut_schema(each, levels - 1) for name, each in schema["properties"].items()}
    return cut


def are_change_events(documents: list[Any]) -> bool:
    """Return whether the documents are Debezium's change events of a relational database."""
    return bool(documents) and all(
        isinstance(each, dict)
        and each.keys() >= {"before", "after", "source", "op"}
        and all(isinstance(each[name], dict | None) for name in ("before", "after"))
        for each in documents
    )


def _schema(given: list[Any], level: int) -> dict[str, Any]:
    values = [each for each in given if each is not None]
    if all(type(each) in (str, bool) or _is_nan(each) for each in values) and not all(map(_is_nan, values)):
        values = [each for each in values if not _is_nan(each)]  # pandas writes NaN for a missing value
    kinds = {TYPE_NAMES[type(each)] for each in values}
    kinds -= {"integer"} if "number" in kinds else set()
    if level >= LEVELS_MAX:
        return {}
    if len(kinds) != 1:
        return {"type": sorted(kinds) or "null"}
    match kind := kinds.pop():
        case "object":
            more = _object(values, level)
        case "array":
            more = {"items": _schema([item for each in values for item in each], level + 1)}
        case "string":
            more = _string(values)
        case "integer" if not all(-(2**63) <= each < 2**63 for each in values):
            more = {"format": "decimal"} if max(map(abs, values)) >= 10**38 else {"format": "decimal", "multipleOf": 1}
        case "number" if any(type(each) is Number and each.is_rounded for each in values):
            more = {"format": "decimal"}
        case _:
            more = {}
    return {"type": kind, **more}


def _object(objects: list[dict[str, Any]], level: int) -> dict[str, Any]:
    by_name: dict[str, list[Any]] = {}
    for each in objects:
        for name, value in each.items():
            by_name.setdefault(name, []).append(value)
    if not by_name:
        return {"additionalProperties": {"type": "null"}}
    if level and (len(by_name) > _PROPERTIES_MAX or all(map(_ID.fullmatch, by_name))):
        return {"additionalProperties": _schema([value for each in by_name.values() for value in each], level + 1)}
    return {"properties": {name: _schema(values, level + 1) for name, values in by_name.items()}}


def _string(values: list[str]) -> dict[str, Any]:
    filled = {each for each in values if each and not each.startswith("0000-00-00")}
    for name, pattern in _FORMATS.items():
        if filled and all(pattern.fullmatch(each) and _is_time(each) for each in filled):
            return {"format": name}
    return {}


def _is_nan(value: Any) -> bool:
    return type(value) is float and math.isnan(value)


def _is_time(text: str) -> bool:
    try:
        datetime.fromisoformat(text)
    except ValueError:
        return False
    return True
