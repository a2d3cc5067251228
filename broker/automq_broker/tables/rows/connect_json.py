"""The values of Kafka Connect's JsonConverter, which have the form `{"schema": ..., "payload": ...}`.

The embedded schema is translated to the JSON Schema that Confluent's converter would register for it. It is usually
much longer than the payload, so it is parsed only when its text is new. Its defaults are ignored: a null stays null.
"""

from functools import lru_cache
from typing import Any, Final

from pydantic_core import to_json

from automq_broker.schema_registry.json_shapes import Shapes
from automq_broker.tables.rows.columns import Location
from automq_broker.tables.rows.json_parser import parse_json
from automq_broker.tables.rows.json_schema import PAIR, JsonColumns
from automq_broker.tables.rows.readers import Reader

_SCHEMAS_MAX: Final = 64
_PAYLOAD: Final = b'"payload":'
_SCALARS: Final = {
    "boolean": {"type": "boolean"},
    "string": {"type": "string"},
    "bytes": {"type": "string", "connect.type": "bytes"},
    "float": {"type": "number", "connect.type": "float32"},
    "double": {"type": "number"},
    **{f"int{bits}": {"type": "integer", "connect.type": f"int{bits}"} for bits in (8, 16, 32, 64)},
}
_NO_ENVELOPE: Final = (
    'the value is not a JSON object with only "schema" and "payload", as JsonConverter writes with schemas.enable=true'
    "; plain JSON needs the value type json_schema"
)


class ConnectReaders:
    """Selects and caches the readers for the values of one topic."""

    def __init__(self) -> None:
        self._by_start = lru_cache(_SCHEMAS_MAX)(self._read_start)
        self._by_schema = lru_cache(_SCHEMAS_MAX)(_reader)
        self._start = b""
        self._last: Reader | str | None = None

    def select(self, value: bytes) -> tuple[Reader | str, bytes]:
        """Return the reader of a value, or the reason why it has none, and the payload to read."""
        if self._last is None or not value.startswith(self._start):
            self._start = value[: value.find(_PAYLOAD) + len(_PAYLOAD)]
            self._last = self._by_start(self._start)
        if self._last is not None:
            return self._last, b"{" + value[len(self._start) - len(_PAYLOAD) :]
        try:
            (envelope,), _ = parse_json([value])
        except ValueError as error:
            return str(error), value
        if not _is_envelope(envelope):
            return _NO_ENVELOPE, value
        return self._by_schema(to_json(envelope["schema"])), value

    def _read_start(self, start: bytes) -> Reader | str | None:
        """Return the reader for values that start with this text, if it has the whole schema and ends at the payload."""
        try:
            (envelope,), _ = parse_json([start + b"0}"])
        except ValueError:
            return None
        is_whole = start.endswith(_PAYLOAD) and _is_envelope(envelope)
        return self._by_schema(to_json(envelope["schema"])) if is_whole else None


def _is_envelope(document: Any) -> bool:
    return isinstance(document, dict) and document.keys() == {"schema", "payload"}


def _reader(text: bytes) -> Reader | str:
    (schema,), _ = parse_json([text])
    try:
        translated = {} if schema is None else _json_schema(schema, Location())
        return Reader(JsonColumns(Shapes({}, reads_choices=False)).reader(translated, _payloads))
    except KeyError as error:
        return f"the value's schema cannot be used: a part of it lacks {error}"
    except (ValueError, TypeError, AttributeError) as error:
        return f"the value's schema cannot be used: {error}"


def _payloads(envelopes: list[Any]) -> list[Any]:
    if not set().union(*envelopes) <= {"schema", "payload"}:
        raise ValueError(_NO_ENVELOPE)
    return [each["payload"] for each in envelopes]


def _json_schema(schema: Any, at: Location) -> dict[str, Any]:
    found: dict[str, Any]
    match schema["type"]:
        case "struct":
            found = _object({each["field"]: each for each in schema["fields"]}, at)
        case "array":
            found = {"type": "array", "items": _json_schema(schema["items"], at.child("element"))}
        case "map" if schema["keys"]["type"] == "string":
            found = {"type": "object", "additionalProperties": _json_schema(schema["values"], at.child("value"))}
        case "map":
            pair = _object({"key": schema["keys"], "value": schema["values"]}, at)
            found = {"type": "array", "items": pair | {"connect.type": PAIR}}
        case kind if kind in _SCALARS:
            found = _SCALARS[kind]
        case kind:
            raise ValueError(f"Kafka Connect has no type {kind!r}")
    return found | {"title": schema.get("name"), "connect.parameters": schema.get("parameters")}


def _object(fields: dict[str, Any], at: Location) -> dict[str, Any]:
    properties = {name: _json_schema(each, at.child(name)) for name, each in fields.items()}
    return {"type": "object", "properties": properties, "additionalProperties": False}
