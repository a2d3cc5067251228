"""Where the columns of version 1 tables differ from those of new tables. These rules must never change.

They ignore the logical types of Kafka Connect and Debezium and JSON Schema's formats, use Iceberg's type `time`, give a
field that is always null a string column, and keep JSON's quotes in a column of several types.
"""

from base64 import b64decode
from collections.abc import Sequence
from decimal import Decimal
from functools import partial
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc
from typing_extensions import override

from automq_broker.schema_registry.avro import load_avro
from automq_broker.schema_registry.json_shapes import Shape, Shapes, declared_types
from automq_broker.schema_registry.registry import Schema
from automq_broker.tables.rows import columns, json_scalars, logical_types
from automq_broker.tables.rows.avro import AvroColumns
from automq_broker.tables.rows.columns import Build
from automq_broker.tables.rows.json_parser import Number
from automq_broker.tables.rows.json_scalars import Column
from automq_broker.tables.rows.json_schema import JsonColumns, load_documents
from automq_broker.tables.rows.logical_types import LogicalType
from automq_broker.tables.rows.readers import Read, read_json_text


def avro_reader(registered: Schema) -> Read:
    """Return the reader of an Avro schema."""
    return _AvroColumns(load_avro(registered)).reader()


def json_schema_reader(registered: Schema) -> Read:
    """Return the reader of a JSON Schema."""
    document, references = load_documents(registered)
    return _JsonColumns(Shapes(references, reads_choices=False)).reader(document)


def _times_of_day(per_second: int, numbers: Any) -> Any:
    columns.check_range(numbers, range(86_400 * per_second), "a time of day")
    return pc.multiply(numbers, 1_000_000 // per_second).view(pa.time64("us"))


_AVRO: Final = {key: each for key, each in logical_types.AVRO.items() if not each.has_nanoseconds} | {
    ("int", "time-millis"): LogicalType("integer", partial(_times_of_day, 1000)),
    ("long", "time-micros"): LogicalType("integer", partial(_times_of_day, 1_000_000)),
}


class _AvroColumns(AvroColumns):
    @override
    def logical_type(self, definition: dict[str, Any]) -> LogicalType | None:
        return _AVRO.get((definition["type"], str(definition.get("logicalType"))))

    @override
    def special_scalar(self, definition: dict[str, Any]) -> Build | None:
        return partial(pa.array, type=pa.string()) if definition["type"] == "null" else None

    @override
    def type_metadata(self, avro_type: Any, parent: dict[str, Any] | None) -> dict[bytes, str]:
        return {}


class _JsonColumns(JsonColumns):
    @override
    def read_whole(self, payloads: Sequence[bytes]) -> Any:
        return read_json_text(payloads)

    @override
    def kind(self, shape: Shape) -> str:
        given = {key: each for key, each in shape.keywords.items() if each is not None}
        if (types := declared_types(given)) is None:
            return "object" if given.get("properties") else ""
        types -= {"integer"} if "number" in types else set()
        return next(iter(types)) if len(types) == 1 else ""

    @override
    def logical_type(self, shape: Shape) -> LogicalType | None:
        return None

    @override
    def scalar(self, shape: Shape, kind: str) -> Column:
        if shape.keywords.get("title") == logical_types.CONNECT_DECIMAL:
            return Column(partial(_decimals, int((shape.keywords.get("connect.parameters") or {}).get("scale", 0))))
        return Column(json_scalars.PLAIN[kind].build if kind in json_scalars.PLAIN else columns.json_array)


def _decimals(scale: int, values: Sequence[Any]) -> Any:
    """Return Kafka Connect's decimals as text. A number is spelled like a double unless that would lose digits."""

    def text(value: Any) -> str:
        if isinstance(value, str):
            return columns.decimal_text(b64decode(value, validate=True), scale)
        exact = json_scalars.exact_text(value)
        return str(value) if Decimal(str(value)) == Decimal(exact) else exact

    found = json_scalars.check_types(values, str, int, float, Number)
    if str not in found and json_scalars.short_unscaled(values, scale):
        return pa.array([None if each is None else str(each) for each in values], pa.string())
    return pa.array([None if each is None else text(each) for each in values], pa.string())
