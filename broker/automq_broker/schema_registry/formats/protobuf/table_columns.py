"""The columns of a Protobuf schema's first message, which serializers write by default. See `formats.table_columns`."""

from typing import Any, Final

from google.protobuf.descriptor import FieldDescriptor as Field

from automq_broker.schema_registry.formats.model import Columns
from automq_broker.schema_registry.formats.protobuf.compiler import Compiled
from automq_broker.schema_registry.formats.table_columns import GROUP, Column, columns_of, decimal_of_parameters
from automq_broker.schema_registry.proto_names import with_valid_parts
from automq_broker.schema_registry.proto_source import confluent_params

_SCALARS: Final = {
    **dict.fromkeys((Field.TYPE_INT32, Field.TYPE_SINT32, Field.TYPE_SFIXED32), "int"),
    **dict.fromkeys((Field.TYPE_INT64, Field.TYPE_SINT64, Field.TYPE_SFIXED64), "long"),
    **dict.fromkeys((Field.TYPE_UINT32, Field.TYPE_FIXED32), "long"),
    **dict.fromkeys((Field.TYPE_UINT64, Field.TYPE_FIXED64), "decimal(0)"),
    **dict.fromkeys((Field.TYPE_STRING, Field.TYPE_ENUM), "string"),
    Field.TYPE_BOOL: "boolean",
    Field.TYPE_FLOAT: "float",
    Field.TYPE_DOUBLE: "double",
    Field.TYPE_BYTES: "binary",
    Field.TYPE_GROUP: GROUP,
}
_WELL_KNOWN: Final = {
    **{f"google.protobuf.{name}": "string" for name in ("Struct", "Value", "ListValue")},
    **{f"google.type.{name}": "string" for name in ("TimeOfDay", "Decimal")},
    "google.protobuf.Timestamp": "timestamptz",
    "google.type.Date": "date",
}
_WRAPPERS: Final = "google/protobuf/wrappers.proto"


def of_protobuf(compiled: Compiled) -> Columns:
    """Return the columns."""
    file = compiled.file
    if not file.message_type:
        return {}
    name = with_valid_parts(f"{file.package}.{file.message_type[0].name}".removeprefix("."))
    return columns_of(_struct(compiled.pool.FindMessageTypeByName(name)), _describe)


def _struct(message: Any) -> Column:
    return Column("struct", [(each.name, each) for each in message.fields], message.full_name)


def _describe(field: Any) -> Column:
    if isinstance(field, Column):
        return field
    if not isinstance(field.default_value, list):  # the library's releases have no common attribute for `repeated`
        return _single(field)
    if field.message_type is not None and field.message_type.GetOptions().map_entry:
        key, value = field.message_type.fields
        return Column(f"map<{_SCALARS[key.type]}>", [("value", value)])
    return Column("list", [("element", _single(field))])


def _single(field: Any) -> Column:
    if field.type in _SCALARS:
        return Column(_SCALARS[field.type])
    message = field.message_type
    if message.full_name == "confluent.type.Decimal":
        params = confluent_params(field.GetOptions())
        return decimal_of_parameters(params.get("precision"), params.get("scale"))
    if message.file.name == _WRAPPERS:
        return _single(message.fields[0])
    if message.name == "VariableScaleDecimal" and set(message.fields_by_name) == {"scale", "value"}:  # Debezium's
        return Column("string")
    return Column(_WELL_KNOWN[message.full_name]) if message.full_name in _WELL_KNOWN else _struct(message)
