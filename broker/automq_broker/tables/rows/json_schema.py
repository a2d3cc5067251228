"""The columns of a JSON Schema.

Only types are checked, not constraints such as `required` or `minimum`. The objects of a `oneOf` or `anyOf` share one
struct. A value that may have several types becomes text.
"""

import json
from collections.abc import Callable, Sequence
from functools import partial
from itertools import repeat
from operator import is_
from typing import Any, Final, NamedTuple

import pyarrow as pa

from automq_broker.schema_registry.json_shapes import Node, Shape, Shapes
from automq_broker.schema_registry.registry import Schema
from automq_broker.tables import losses, times
from automq_broker.tables.rows import columns, json_scalars, logical_types
from automq_broker.tables.rows.columns import Build, ColumnName, Location
from automq_broker.tables.rows.decimals import PRECISION_MAX, DecimalType
from automq_broker.tables.rows.json_parser import parse_json, parse_with_numbers
from automq_broker.tables.rows.json_scalars import Column, NeedsDigitsError, check_types
from automq_broker.tables.rows.logical_types import LogicalType
from automq_broker.tables.rows.readers import VALUE, Read

PAIR: Final = "pair"
"""The `connect.type` of an object with `key` and `value` that is written as an array of the two."""

_MIXED: Final = ""
"""The kind of a value that may have several types, and so becomes text."""

_EXTRA: Final = "_extra"
"""The field that holds, as JSON text, the properties that have no column or do not fit theirs."""


class _Property(NamedTuple):
    name: str
    column: Column


def json_schema_reader(registered: Schema) -> Read:
    """Return the reader of a schema. The properties of an object become columns."""
    document, references = load_documents(registered)
    try:
        return JsonColumns(Shapes(references, reads_choices=True)).reader(document)
    except (ValueError, RecursionError):  # the options of a choice exceed a limit together; as text they may not
        return JsonColumns(Shapes(references, reads_choices=False)).reader(document)


def load_documents(registered: Schema) -> tuple[Any, dict[str, Any]]:
    """Return a schema and its references, parsed."""
    return json.loads(registered.text), {name: json.loads(text) for name, text in registered.references.items()}


class JsonColumns:
    """Derives the builders of the columns from one schema."""

    def __init__(self, shapes: Shapes) -> None:
        self._shapes = shapes

    def reader(self, schema: Any, select: Callable[[list[Any]], list[Any]] | None = None) -> Read:
        """Return the function that converts payloads of this schema to a struct of columns.

        An object's properties become columns, and any other value becomes the one column `value`. If the schema describes
        only a part of each document, `select` extracts these parts from a list of documents.
        """
        shape = self._shapes.of([Node(schema, schema)])
        kind = self.kind(shape)
        has_fields = kind == "object" and shape.has_fields and self.logical_type(shape) is None
        stays_json_text = not has_fields and kind in (_MIXED, "object")
        if stays_json_text and select is None:
            return self.read_whole
        build = self._column(shape, Location() if has_fields else Location().child(VALUE)).build
        needs_exact_parser = False

        def read(payloads: Sequence[bytes]) -> Any:
            """Use the fast parser until a column needs the exact digits of a float, and the exact one from then on."""
            nonlocal needs_exact_parser
            documents, rounded = parse_with_numbers(payloads, all_exact=needs_exact_parser)
            try:
                array = build(documents if select is None else select(documents))
            except NeedsDigitsError:
                needs_exact_parser = True
                return read(payloads)
            losses.note(at for at, numbers in rounded.items() if not all(each.is_stored for each in numbers))
            return array if has_fields else columns.value_struct(array)

        return read

    def read_whole(self, payloads: Sequence[bytes]) -> Any:
        """Return each document as it is written, and a string without its quotes."""
        documents, texts = parse_json(payloads)
        json_scalars.note_lookalikes(documents)
        pairs = zip(documents, texts, strict=True)
        return columns.value_struct(
            pa.array([each if type(each) is str else text for each, text in pairs], pa.string())
        )

    def kind(self, shape: Shape) -> str:
        """Return the only type besides null that a shape allows, `null` if it allows no other, or an empty string."""
        if shape.types is None or len(shape.types) > 1:
            return _MIXED
        return next(iter(shape.types), "null")

    def logical_type(self, shape: Shape) -> LogicalType | None:
        """Return the logical type that Kafka Connect's converter names in `title`, or that of a string's `format`."""
        found = logical_types.CONNECT.get(str(shape.keywords.get("title")))
        found = found or logical_types.JSON_FORMATS.get(str(shape.keywords.get("format")))
        return found if found and found.underlying == self.kind(shape) else None

    def scalar(self, shape: Shape, kind: str) -> Column:
        """Return the column of a value that is not split into further columns. `kind` is empty for text."""
        keywords = shape.keywords
        if keywords.get("title") == logical_types.CONNECT_DECIMAL:
            return json_scalars.decimals(DecimalType.of_connect(keywords.get("connect.parameters")), is_base64=True)
        if shape.is_decimal:
            return json_scalars.decimals(DecimalType(PRECISION_MAX, shape.scale), is_base64=False)
        if kind == "integer" and shape.is_beyond_int64:
            return json_scalars.decimals(DecimalType(PRECISION_MAX, 0), is_base64=False)
        plain = json_scalars.PLAIN.get(kind, Column(json_scalars.texts))
        return json_scalars.CONNECT.get((kind, str(keywords.get("connect.type"))), plain)

    def _column(self, shape: Shape, at: Location, *, is_field: bool = False) -> Column:
        logical = self.logical_type(shape)
        if logical is None or (logical.has_nanoseconds and not is_field):
            return self._underlying(shape, at)
        if logical.underlying == "integer":
            build = columns.checked(json_scalars.PLAIN["integer"].build, at)
        else:
            build = self._underlying(shape, at).build
        convert = columns.checked(logical.convert, at)
        parse = times.parse_days if logical.convert is times.parse_dates else times.parse_micros
        substitute = partial(json_scalars.substitute_for_text, parse) if logical.underlying == "string" else None
        return Column(lambda values: convert(build(values)), substitute)

    def _underlying(self, shape: Shape, at: Location) -> Column:
        """Return the column of a value without its logical type: a list, a struct, a map or a scalar."""
        kind = self.kind(shape)
        is_container = kind in ("object", "array")
        is_recursive = is_container and shape.identity in at.enclosing
        if is_container and not is_recursive:
            at = at.inside(shape.identity)
            if kind == "array":
                return self._list_column(shape, at)
            if shape.has_fields:
                return self._struct_column(shape, at)
            if shape.is_map:
                return self._map_column(shape, at)
        column = self.scalar(shape, _MIXED if is_container else kind)  # any other container becomes text
        return column._replace(build=columns.checked(column.build, at))

    def _list_column(self, shape: Shape, at: Location) -> Column:
        is_tuple = bool(shape.keywords.get("prefixItems"))
        items = Shape() if is_tuple else self._shapes.keyword(shape, "items")
        element = self._column(items, at.child("element"))
        build = _typed(list, partial(columns.list_array, element=element.build), at)
        return Column(build, element.substitute and partial(_substitute_for_list, element.substitute))

    def _struct_column(self, shape: Shape, at: Location) -> Column:
        build = _typed(dict, self._struct(shape, at), at)
        is_pair = shape.keywords.get("connect.type") == PAIR
        return Column(partial(_pairs, build) if is_pair else build)

    def _map_column(self, shape: Shape, at: Location) -> Column:
        value = self._column(self._shapes.keyword(shape, "additionalProperties"), at.child("value"))
        build = _typed(dict, partial(columns.map_array, key=json_scalars.strings, value=value.build), at)
        return Column(build, value.substitute and partial(_substitute_for_map, value.substitute))

    def _struct(self, shape: Shape, at: Location) -> Build:
        shapes = {name: self._shapes.property(shape, name) for name in shape.names}
        properties = [_Property(name, self._column(of, at.child(name), is_field=True)) for name, of in shapes.items()]
        precise = [name for name, of in shapes.items() if (found := self.logical_type(of)) and found.has_nanoseconds]
        properties += (_Property(name, self._column(shapes[name], at.child(name))) for name in precise)
        names = at.column_names(shapes, [_EXTRA], nanoseconds=precise)
        is_open = shape.keywords.get("additionalProperties") is not False or shape.keywords.get("patternProperties")
        return partial(_structs, properties, [*names, ColumnName(_EXTRA)] if is_open else names, at)


def _typed(expected: type, build: Build, at: Location) -> Build:
    check = columns.checked(lambda values: check_types(values, expected), at)

    def check_and_build(values: Sequence[Any]) -> Any:
        check(values)
        return build(values)

    return check_and_build


def _pairs(build: Build, values: Sequence[Any]) -> Any:
    return build([dict(zip(("key", "value"), each, strict=True)) if type(each) is list else each for each in values])


def _substitute_for_list(substitute: Callable[[Any], Any], value: Any) -> Any:
    if type(value) is not list:
        return value
    replaced = list(map(substitute, value))
    return value if all(map(is_, replaced, value)) else replaced


def _substitute_for_map(substitute: Callable[[Any], Any], value: Any) -> Any:
    if type(value) is not dict:
        return value
    replaced = list(map(substitute, value.values()))
    return value if all(map(is_, replaced, value.values())) else dict(zip(value, replaced, strict=True))


def _structs(properties: list[_Property], names: list[ColumnName], at: Location, rows: Sequence[Any]) -> Any:
    mask = columns.null_mask(rows)
    if mask is not None:
        rows = [each or {} for each in rows]
    is_open, arrays = len(names) > len(properties), []
    unfit: set[tuple[int, str]] = set()
    for name, (build, substitute) in properties:
        values = list(map(dict.get, rows, repeat(name)))
        try:
            arrays.append(build(values))
        except ValueError:
            if substitute is None or not is_open:
                raise
            replaced = list(map(substitute, values))
            unfit |= {(index, name) for index, each in enumerate(values) if each is not replaced[index]}
            arrays.append(build(replaced))
    declared = {each.name for each in properties}
    undeclared = set().union(*rows) - declared
    if not is_open:
        if undeclared:
            raise at.error(f"the schema does not allow the property {min(undeclared)!r}")
    elif undeclared or unfit:
        extra = (
            {name: each for name, each in row.items() if name not in declared or (unfit and (index, name) in unfit)}
            for index, row in enumerate(rows)
        )
        arrays.append(columns.checked(columns.json_array, at)(each or None for each in extra))
    else:
        arrays.append(pa.nulls(len(rows), pa.string()))
    return columns.struct_array(arrays, names, len(rows), mask, at)
