"""The registry's prediction of a table's columns agrees with the tables themselves, for every pair of types."""

import itertools
import json

import pyarrow as pa
import pytest
from automq_broker.schema_registry.formats import avro, json_schema, protobuf
from automq_broker.schema_registry.formats.model import ANY_TYPE, SchemaType, Source
from automq_broker.schema_registry.formats.table_columns import conflicts
from automq_broker.schema_registry.protobuf import ProtobufFile
from automq_broker.schema_registry.registry import Schema
from automq_broker.tables import TableVersion
from automq_broker.tables.errors import HaltedError
from automq_broker.tables.iceberg.adaptation import adapt
from automq_broker.tables.iceberg.schema import evolve
from automq_broker.tables.rows import logical_types
from automq_broker.tables.rows.protobuf import protobuf_reader
from automq_broker.tables.rows.schema_readers import schema_reader
from pyiceberg.schema import Schema as TableSchema

DECIMAL = logical_types.CONNECT_DECIMAL
SCALE_AND_VALUE = [{"name": "scale", "type": "int"}, {"name": "value", "type": "bytes"}]
AVRO = [
    *("boolean", "int", "long", "float", "double", "string", "bytes", "null", ["null", "long"], ["int", "string"], ["null", "R"]),
    {"type": "enum", "name": "E", "symbols": ["A"]},
    *({"type": "fixed", "name": "F", "size": 16, **more} for more in ({}, {"logicalType": "uuid"})),
    *({"type": "array", "items": each} for each in ("int", "double")),
    *({"type": "map", "values": each} for each in ("int", "double")),
    *({"type": "record", "name": "I", "fields": [{"name": "a", "type": each}]} for each in ("int", "double")),
    *({"type": kind, "logicalType": name} for kind, name in [*logical_types.AVRO, ("bytes", "big-decimal")]),
    *({"type": "bytes", "logicalType": "decimal", "precision": p, "scale": s} for p, s in ((9, 2), (20, 2), (9, 4), (40, 2))),
    *({"type": "bytes", "connect.name": DECIMAL, "connect.parameters": {"scale": each}} for each in ("2", "-1")),
    *(
        {"integer": {"type": "long"}, "string": {"type": "string"}}.get(
            each.underlying, {"type": "record", "name": "C", "fields": SCALE_AND_VALUE}
        )
        | {"connect.name": name}
        for name, each in logical_types.CONNECT.items()
    ),
]  # fmt: skip
JSON = [
    *({"type": each} for each in ("boolean", "integer", "number", "string", "null", "object", ["integer", "string"])),
    *({"type": "string", "format": each} for each in (*logical_types.JSON_FORMATS, "uuid", "decimal")),
    *({"type": "number", "format": "decimal", "multipleOf": each} for each in (0.01, 1)),
    {"type": "integer", "format": "uint64"}, {"$ref": "#"}, {"oneOf": [{"type": "null"}, {"type": "integer"}]},
    *({"type": kind, "connect.type": name} for kind, name in (("integer", "int8"), ("number", "float32"), ("string", "bytes"))),
    {"type": "number", "title": DECIMAL, "connect.parameters": {"scale": "2"}},
    {"type": "integer", "title": "io.debezium.time.Timestamp"},
    *(
        shape
        for inner in ({"type": "integer"}, {"type": "number"})
        for shape in (
            {"type": "array", "items": inner},
            {"type": "object", "additionalProperties": inner},
            {"type": "object", "properties": {"a": inner}},
        )
    ),
]  # fmt: skip
PROTOBUF = [
    *(f"{each} f = 1" for each in (
        "bool", "int32", "sint64", "uint32", "uint64", "float", "double", "string", "bytes", "E", "M", "A", "B",
        "repeated int32", "repeated string", "repeated A", "map<int32, A>", "map<int64, A>", "map<int32, B>",
        "google.protobuf.Timestamp", "google.protobuf.Int32Value", "google.protobuf.Struct", "google.type.Date",
        "google.type.TimeOfDay", "confluent.type.Decimal",
    )),
    'confluent.type.Decimal f = 1 [(confluent.field_meta) = { params: [{ key: "scale", value: "2" }] }]',
]  # fmt: skip
IMPORTS = ("protobuf/timestamp", "protobuf/wrappers", "protobuf/struct", "type/date", "type/timeofday")


def text_of(kind, field):
    if kind is SchemaType.AVRO:
        return json.dumps({"type": "record", "name": "R", "fields": [{"name": "f", "type": field}]})
    if kind is SchemaType.JSON:
        return json.dumps({"type": "object", "properties": {"f": field}, "additionalProperties": False})
    imports = "".join(f'import "google/{each}.proto"; ' for each in IMPORTS) + 'import "confluent/type/decimal.proto";'
    others = "message A { int32 a = 1; } message B { string a = 1; } enum E { ZERO = 0; }"
    return f'syntax = "proto3"; {imports} message M {{ {field}; }} {others}'


def rows_of(kind, text):
    """Return a table without rows that has the columns of a schema. As in a table, a field without a type has none."""
    if kind is SchemaType.PROTOBUF:
        file = ProtobufFile(Schema(kind, text, {}))
        read = protobuf_reader(file, file.named("M"), TableVersion.V2)
    else:
        read = schema_reader(Schema(kind, text, {}), TableVersion.V2)
    return pa.Table.from_struct_array(read([]))


def halts(old, new):
    table = TableSchema(*evolve(TableSchema(), 0, old.schema))
    try:
        evolve(table, table.highest_field_id, adapt(new, table).schema)
    except HaltedError:
        return True
    return False


@pytest.mark.parametrize(
    ("kind", "module", "fields"),
    [(SchemaType.AVRO, avro, AVRO), (SchemaType.JSON, json_schema, JSON), (SchemaType.PROTOBUF, protobuf, PROTOBUF)],
    ids=["Avro", "JSON", "Protobuf"],
)
def test_a_change_is_predicted_to_halt_a_table_if_it_does(kind, module, fields):
    texts = [text_of(kind, each) for each in fields]
    cases = [(text, module.columns(Source(kind, text)), rows_of(kind, text)) for text in texts]
    wrong = []
    for (old, old_columns, old_rows), (new, new_columns, new_rows) in itertools.product(cases, cases):
        is_predicted = any(conflicts(old_columns, new_columns, is_avro=kind is SchemaType.AVRO))
        is_open = ANY_TYPE in (*old_columns.values(), *new_columns.values())
        if is_predicted != halts(old_rows, new_rows) and (is_predicted or not is_open):
            wrong.append((is_predicted, old[-150:], new[-150:]))
    assert wrong == []
