"""Conversion of Avro to JSON: unions without wrappers, logical types as strings, and bytes in hex.

fastavro converts a value with the function that is registered for its type and logical type. To get other conversions
than the table worker, the console gives the types in its own copy of a schema logical types with the prefix `console-`.
"""

from array import array
from collections.abc import Callable
from decimal import Decimal
from functools import partial
from io import BytesIO
from typing import Any, Final

import fastavro
from fastavro.read import LOGICAL_READERS
from pydantic_core import to_json

from automq_broker.schema_registry.avro import load_avro
from automq_broker.schema_registry.registry import Schema

_PREFIX: Final = "console-"
_FLOAT_DIGITS: Final = range(6, 10)
"""The numbers of significant digits that a 32-bit float may need."""


class AvroReader:
    """Decodes the records of one Avro schema to JSON."""

    def __init__(self, schema: Schema) -> None:
        self._schema = load_avro(schema)
        for each in (self._schema.envelope, *self._schema.named.values()):
            _marked(each)

    def __call__(self, payload: bytes) -> bytes:
        """Decode one datum, which must fill the whole payload."""
        if self._schema.is_bytes:
            return to_json(payload.hex())
        stream = BytesIO(payload)
        datum = fastavro.schemaless_reader(stream, self._schema.envelope, None)["datum"]
        if stream.read(1):
            raise ValueError("the record is longer than its schema says")
        return to_json(datum, bytes_mode="hex", inf_nan_mode="strings")


def _marked(schema: Any) -> Any:
    """Give the types in a parsed schema the console's logical types. A dict is changed in place."""
    match schema:
        case "float" | {"type": "float"}:
            return {"type": "float", "logicalType": _PREFIX}
        case list():
            return [_marked(each) for each in schema]
        case {"type": "record" | "error", "fields": fields}:
            for field in fields:
                field["type"] = _marked(field["type"])
        case {"type": "array"}:
            schema["items"] = _marked(schema["items"])
        case {"type": "map"}:
            schema["values"] = _marked(schema["values"])
        case {"type": kind, "logicalType": name} if f"{kind}-{_PREFIX}{name}" in LOGICAL_READERS:
            schema["logicalType"] = _PREFIX + name
    return schema


def _shortest_float(value: float, *_: Any) -> float:
    """Return the number with the fewest digits that is stored as the same 32-bit float."""
    rounded = (float(f"{value:.{digits}g}") for digits in _FLOAT_DIGITS)
    return next((each for each in rounded if array("f", [each])[0] == value), value)


def _plain_decimal(data: bytes, schema: Any, _: Any) -> str:
    return format(Decimal(f"{int.from_bytes(data, signed=True)}E-{schema.get('scale', 0)}"), "f")


def _converted_or_raw(convert: Callable[..., Any], value: Any, *schemas: Any) -> Any:
    """Return the raw value if the logical type cannot represent it, such as a timestamp after the year 9999."""
    try:
        return convert(value, *schemas)
    except (ValueError, ArithmeticError):
        return value


def _register_readers() -> None:
    readers = LOGICAL_READERS | {
        "float-": _shortest_float,
        "bytes-decimal": _plain_decimal,
        "fixed-decimal": _plain_decimal,
    }
    for key, convert in readers.items():
        LOGICAL_READERS[key.replace("-", f"-{_PREFIX}", 1)] = partial(_converted_or_raw, convert)


_register_readers()
