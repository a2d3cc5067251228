"""Predicts the columns that a schema's records have in an Iceberg table, and which changes halt that table.

Brokers do not have the libraries of `automq_broker.tables`, so this module repeats its rules for column types. A test
compares the two. Where the outcome depends on the records or on the table's history, a column has ANY_TYPE.
"""

from collections.abc import Callable, Hashable, Iterable, Iterator
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from automq_broker.schema_registry.formats.model import ANY_TYPE, Columns
from automq_broker.schema_registry.json_shapes import Node, Shape, Shapes

if TYPE_CHECKING:
    from automq_broker.schema_registry.formats.avro_document import AvroDocument

GROUP: Final = "group"
"""The type of a Protobuf group, which no table can hold."""
NO_COLUMN: Final = "null"

_COLUMNS_MAX: Final = 20_000
_PRECISION_MAX: Final = 38
_FITS: Final = {
    "int": ("long", "float", "double"),
    "long": ("int", "float", "double"),
    "float": ("double",),
    "double": ("float",),
    "map<int>": ("map<long>",),
}
"""The columns of other types that the values of a type fit, or that widen for them."""
_TEXT_AND_TIMES: Final = {"string", "date", "timestamp", "timestamptz"}
"""Except in Avro, a table converts text for a column of times, and times for a column of text."""

_CONNECT, _TIME = "org.apache.kafka.connect.data.", "io.debezium.time."
_CONNECT_DECIMAL: Final = f"{_CONNECT}Decimal"
_CONNECT_TYPES: Final = {
    "integer": {
        **dict.fromkeys((f"{_CONNECT}Date", f"{_TIME}Date"), "date"),
        **dict.fromkeys((f"{_CONNECT}Time", f"{_TIME}Time", f"{_TIME}MicroTime"), "string"),
        **dict.fromkeys((f"{_TIME}Timestamp", f"{_TIME}MicroTimestamp"), "timestamp"),
        **dict.fromkeys((f"{_TIME}NanoTime", f"{_TIME}NanoTimestamp"), ANY_TYPE),
        f"{_CONNECT}Timestamp": "timestamptz",
    },
    "string": {f"{_TIME}ZonedTimestamp": "timestamptz", f"{_TIME}IsoDate": "date", f"{_TIME}IsoTimestamp": "timestamp"},
    "object": {
        **dict.fromkeys(("io.debezium.data.VariableScaleDecimal", f"{_TIME}StructuredTime"), "string"),
        f"{_TIME}StructuredDate": "date",
        f"{_TIME}StructuredTimestamp": "timestamp",
        f"{_TIME}StructuredZonedTimestamp": "timestamptz",
    },
}
"""By the underlying type and the name of a Kafka Connect schema."""
_AVRO_UNDERLYING: Final = {"int": "integer", "long": "integer", "string": "string", "record": "object"}
_AVRO_TYPES: Final = {"bytes": "binary", "fixed": "binary", "enum": "string"}
_AVRO_LOGICAL_TYPES: Final = {
    ("int", "date"): "date",
    **dict.fromkeys((("int", "time-millis"), ("long", "time-micros"), ("bytes", "big-decimal")), "string"),
    **{("long", f"timestamp-{unit}"): "timestamptz" for unit in ("millis", "micros")},
    **{("long", f"local-timestamp-{unit}"): "timestamp" for unit in ("millis", "micros")},
    **dict.fromkeys((("long", "timestamp-nanos"), ("long", "local-timestamp-nanos"), ("fixed", "uuid")), ANY_TYPE),
}
_JSON_TYPES: Final = {"integer": "long", "number": "double", "boolean": "boolean", "null": NO_COLUMN}
_JSON_CONNECT_TYPES: Final = {
    **{("integer", f"int{bits}"): "int" for bits in (8, 16, 32)},
    ("number", "float32"): "float",
    ("string", "bytes"): "binary",
}
_JSON_FORMATS: Final = {"date": "date", "date-time": "timestamptz", "date-time-local": "timestamp"}


class Column(NamedTuple):
    """A column's type, with the names and the schemas of the values inside it. `identity` recognizes a recursive type."""

    type: str
    children: Iterable[tuple[str, Any]] = ()
    identity: Hashable = None


def columns_of(root: Any, describe: Callable[[Any], Column]) -> Columns:
    """Return the columns of a schema, whose parts `describe` understands."""
    found: Columns = {}
    pending: list[tuple[tuple[str, ...], Any, frozenset[Hashable]]] = [((), root, frozenset())]
    while pending and len(found) < _COLUMNS_MAX:
        path, node, enclosing = pending.pop()
        column = describe(node)
        if column.identity is not None and column.identity in enclosing:
            column = Column("string")
        if not path and column.type != "struct":
            path = ("value",)
        if column.type != NO_COLUMN:
            found[path] = column.type
        pending += (((*path, name), child, enclosing | {column.identity}) for name, child in column.children)
    return found


def decimal(precision: object, scale: object) -> Column:
    """Return the column of a decimal, which is text unless Iceberg has such a type."""
    is_valid = type(precision) is int and type(scale) is int and 0 <= scale <= precision <= _PRECISION_MAX
    return Column(f"decimal({scale})" if is_valid and precision else "string")


def decimal_of_parameters(precision: object, scale: object) -> Column:
    """Like `decimal`, for numbers that may be texts, and a precision that may be 0 or missing."""
    try:
        return decimal(int(str(precision or 0)) or _PRECISION_MAX, None if scale is None else int(str(scale)))
    except ValueError:
        return Column(ANY_TYPE)


def conflicts(old: Columns, new: Columns, *, is_avro: bool) -> Iterator[str]:
    """Yield why the values of the new columns do not fit the old ones."""
    for path, kind in new.items():
        if kind == GROUP:
            yield f"the field {'.'.join(path)} is a group"
        elif (column := old.get(path, kind)) != kind and ANY_TYPE not in (column, kind):
            is_text_or_time = not is_avro and "string" in (column, kind) and {column, kind} <= _TEXT_AND_TIMES
            if column not in _FITS.get(kind, ()) and not is_text_or_time:
                yield f"the field {'.'.join(path)} has the type {_shown(kind)}, but its column has the type {_shown(column)}"


def _shown(kind: str) -> str:
    return f"decimal with the scale {kind[8:-1]}" if kind.startswith("decimal(") else kind


def of_avro(document: "AvroDocument") -> Columns:
    """Return the columns of an Avro schema."""

    def describe(node: tuple[Any, str]) -> Column:
        form, space = node
        if isinstance(form, list):
            branches = [each for each in form if each != "null"] or ["null"]
            return describe((branches[0], space)) if len(branches) == 1 else Column(ANY_TYPE)
        definition, full = document.definition(form, space)
        if (special := _avro_logical_type(definition, full)) is not None:
            return special
        match definition["type"]:
            case "record" | "error":
                own = full.rpartition(".")[0]
                return Column("struct", [(each["name"], (each["type"], own)) for each in definition["fields"]], full)
            case "array":
                return Column("list", [("element", (definition["items"], space))])
            case "map":
                return Column("map<string>", [("value", (definition["values"], space))])
            case kind:
                return Column(_AVRO_TYPES.get(kind, kind))

    return columns_of((document.form, ""), describe)


def _avro_logical_type(definition: dict[str, Any], full_name: str) -> Column | None:
    kind, logical, name = (
        definition["type"],
        str(definition.get("logicalType")),
        definition.get("connect.name", full_name),
    )
    if (found := _CONNECT_TYPES.get(_AVRO_UNDERLYING.get(kind, ""), {}).get(str(name))) is not None:
        return Column(found)
    if kind in ("bytes", "fixed") and name == _CONNECT_DECIMAL:
        return _connect_decimal(definition, definition.get("scale", 0))
    if kind in ("bytes", "fixed") and logical == "decimal":
        return decimal(definition.get("precision"), definition.get("scale", 0))
    return Column(_AVRO_LOGICAL_TYPES[kind, logical]) if (kind, logical) in _AVRO_LOGICAL_TYPES else None


def _connect_decimal(keywords: dict[str, Any], default_scale: object) -> Column:
    parameters = keywords.get("connect.parameters")
    given = parameters if isinstance(parameters, dict) else {}
    return decimal_of_parameters(given.get("connect.decimal.precision"), given.get("scale", default_scale))


def of_json(document: Any, references: dict[str, Any]) -> Columns:
    """Return the columns of a JSON Schema."""
    shapes = Shapes(references, reads_choices=True)

    def describe(shape: Shape) -> Column:
        keywords = shape.keywords
        kind = "" if shape.types is None or len(shape.types) > 1 else next(iter(shape.types), "null")
        if (found := _CONNECT_TYPES.get(kind, {}).get(str(keywords.get("title")))) is not None:
            return Column(found)
        if kind == "array":
            items = Shape() if keywords.get("prefixItems") else shapes.keyword(shape, "items")
            return Column("list", [("element", items)], shape.identity or None)
        if kind == "object" and shape.has_fields:
            return Column("struct", [(name, shapes.property(shape, name)) for name in shape.names], shape.identity)
        if kind == "object" and shape.is_map and shape is not root:
            return Column("map<string>", [("value", shapes.keyword(shape, "additionalProperties"))], shape.identity)
        return _json_scalar(shape, kind)

    root = shapes.of([Node(document, document)])
    return columns_of(root, describe)


def _json_scalar(shape: Shape, kind: str) -> Column:
    keywords, form = shape.keywords, str(shape.keywords.get("format"))
    if kind == "string" and form in _JSON_FORMATS:
        return Column(_JSON_FORMATS[form])
    if keywords.get("title") == _CONNECT_DECIMAL:
        return _connect_decimal(keywords, 0)
    if shape.is_decimal:
        return decimal(_PRECISION_MAX, shape.scale)
    if kind == "integer" and shape.is_beyond_int64:
        return decimal(_PRECISION_MAX, 0)
    return Column(_JSON_CONNECT_TYPES.get((kind, str(keywords.get("connect.type"))), _JSON_TYPES.get(kind, "string")))
