"""The columns of an Avro schema."""

import math
from collections.abc import Sequence
from functools import partial
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from automq_broker.schemas.avro import INVALID_DECIMAL, AvroSchema, load_avro
from automq_broker.schemas.registry import Schema
from automq_broker.tables.rows import columns
from automq_broker.tables.rows.avro_decoder import compile_decoder, resolve, value_branches
from automq_broker.tables.rows.columns import Build, ColumnName, Location
from automq_broker.tables.rows.readers import VALUE, Read, read_bytes

_PLAIN: Final = {
    "null": pa.string(),
    "boolean": pa.bool_(),
    "int": pa.int32(),
    "long": pa.int64(),
    "float": pa.float32(),
    "double": pa.float64(),
    "bytes": pa.binary(),
    "fixed": pa.binary(),
    "enum": pa.string(),
}
_DAY_S: Final = 86_400
_TIMES: Final = {
    ("int", "time-millis"): (pa.time64("us"), 1000),
    ("long", "time-micros"): (pa.time64("us"), 1_000_000),
    ("long", "timestamp-millis"): (columns.TIMESTAMP, 1000),
    ("long", "timestamp-micros"): (columns.TIMESTAMP, 1_000_000),
    ("long", "local-timestamp-millis"): (pa.timestamp("us"), 1000),
    ("long", "local-timestamp-micros"): (pa.timestamp("us"), 1_000_000),
}
"""The Arrow type and the units per second of each logical type. Nanoseconds stay a long: Iceberg has microseconds."""
_PRECISION_MAX: Final = 38


def avro_reader(registered: Schema) -> Read:
    """Return the reader of a schema. The fields of a record become columns, as do the members of a union."""
    schema = load_avro(registered)
    if schema.is_bytes:
        return read_bytes
    top = resolve(schema, schema.type)
    if top["type"] == "union" and len(value_branches(top)) == 1:
        top = value_branches(top)[0]
    has_fields = _members(top) is not None
    build = _column(schema, top, Location() if has_fields else Location().child(VALUE))
    decode = compile_decoder(schema)

    def read(payloads: Sequence[bytes]) -> Any:
        array = build(list(map(decode, payloads)))
        return array if has_fields else pa.StructArray.from_arrays([array], [VALUE])

    return read


def _members(definition: dict[str, Any]) -> list[tuple[str, Any]] | None:
    """Return the names and types of a record's fields, or of a union's members if it has several besides null."""
    if definition["type"] == "record":
        return [(each["name"], each["type"]) for each in definition["fields"]]
    if definition["type"] == "union" and len(branches := value_branches(definition)) > 1:
        return [(each.get("name", each["type"]).rpartition(".")[2], each) for each in branches]
    return None


def _column(schema: AvroSchema, avro_type: Any, at: Location) -> Build:
    definition = resolve(schema, avro_type)
    kind = definition["type"]
    if kind == "record":
        if definition["name"] in at.enclosing:
            return columns.checked(lambda values: columns.json_array(_json(schema, definition, v) for v in values), at)
        at = at.inside(definition["name"])
    if (members := _members(definition)) is not None:
        builds = [_column(schema, each, at.child(name)) for name, each in members]
        full_names = [each.get("name", name) for name, each in members] if kind == "union" else None
        return partial(_structs, builds, at.column_names([name for name, _ in members], full_names=full_names), at)
    if kind == "union":
        return _column(schema, next(iter(value_branches(definition)), "null"), at)
    if kind == "array":
        return partial(columns.list_array, element=_column(schema, definition["items"], at.child("element")))
    if kind == "map":
        value = _column(schema, definition["values"], at.child("value"))
        return partial(columns.map_array, key=columns.checked(_strings, at), value=value)
    return columns.checked(_scalar(definition), at)


def _structs(builds: list[Build], names: list[ColumnName], at: Location, rows: Sequence[Any]) -> Any:
    mask = columns.null_mask(rows)
    if mask is not None:
        nulls = (None,) * len(builds)
        rows = [each or nulls for each in rows]
    fields = zip(*rows, strict=True) if rows else [()] * len(builds)
    arrays = [build(values) for build, values in zip(builds, fields, strict=True)]
    return columns.struct_array(arrays, names, len(rows), mask, at)


def _scalar(definition: dict[str, Any]) -> Build:
    """Return the builder of a type without members. As Avro specifies, an unknown logical type is ignored."""
    kind, logical = definition["type"], str(definition.get("logicalType"))
    if (kind, logical) in _TIMES:
        return partial(_times, *_TIMES[kind, logical])
    if (kind, logical) == ("int", "date"):
        return _dates
    if _is_decimal(definition):
        scale = definition.get("scale", 0)
        if logical == INVALID_DECIMAL or definition["precision"] > _PRECISION_MAX:
            return partial(_decimal_texts, scale)
        return partial(_decimals, definition["precision"], scale)
    return _strings if kind == "string" else partial(pa.array, type=_PLAIN[kind])


def _strings(values: Sequence[bytes | None]) -> Any:
    return pa.array(values, pa.binary()).cast(pa.string())


def _times(arrow_type: Any, per_second: int, values: Sequence[int | None]) -> Any:
    numbers = pa.array(values, pa.int64())
    is_time = pa.types.is_time(arrow_type)
    seconds, meaning = (range(_DAY_S), "a time of day") if is_time else (columns.SECONDS, "in the years 1 to 9999")
    columns.check_range(numbers, range(seconds.start * per_second, seconds.stop * per_second), meaning)
    return pc.multiply(numbers, 1_000_000 // per_second).view(arrow_type)


def _dates(values: Sequence[int | None]) -> Any:
    days = pa.array(values, pa.int32())
    allowed = range(columns.SECONDS.start // _DAY_S, columns.SECONDS.stop // _DAY_S)
    columns.check_range(days, allowed, "in the years 1 to 9999")
    return days.view(pa.date32())


def _is_decimal(definition: dict[str, Any]) -> bool:
    return (
        definition["type"] in ("bytes", "fixed")
        and definition.get("logicalType") in ("decimal", INVALID_DECIMAL)
        and type(definition.get("scale", 0)) is int
    )


def _decimal_texts(scale: int, values: Sequence[bytes | None]) -> Any:
    return pa.array([None if each is None else columns.decimal_text(each, scale) for each in values], pa.string())


def _decimals(precision: int, scale: int, values: Sequence[bytes | None]) -> Any:
    numbers = [None if each is None else int.from_bytes(each, signed=True) for each in values]
    if max(map(abs, filter(None, numbers)), default=0) >= 10**precision:
        raise ValueError(f"the decimal has more than {precision} digits")
    unscaled = [None if each is None else each.to_bytes(16, "little", signed=True) for each in numbers]
    return pa.array(unscaled, pa.binary(16)).view(pa.decimal128(precision, scale))


def _json(schema: AvroSchema, avro_type: Any, datum: Any) -> Any:
    """Return a datum of a recursive type as JSON data: bytes in hex, decimals as text, and times as numbers."""
    if datum is None:
        return None
    definition = resolve(schema, avro_type)
    kind = definition["type"]
    if (members := _members(definition)) is not None:
        pairs = zip(members, datum, strict=True)
        return {name: _json(schema, of, each) for (name, of), each in pairs if kind == "record" or each is not None}
    if kind == "union":
        return _json(schema, value_branches(definition)[0], datum)
    if kind == "array":
        return [_json(schema, definition["items"], each) for each in datum]
    if kind == "map":
        return {key.decode(): _json(schema, definition["values"], each) for key, each in datum.items()}
    return _json_scalar(definition, datum)


def _json_scalar(definition: dict[str, Any], datum: Any) -> Any:
    if _is_decimal(definition):
        return columns.decimal_text(datum, definition.get("scale", 0))
    if isinstance(datum, bytes):
        return datum.decode() if definition["type"] == "string" else datum.hex()
    return str(datum) if isinstance(datum, float) and not math.isfinite(datum) else datum
