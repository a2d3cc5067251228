"""Adaptation of rows to a table's existing columns, where a compatible schema change would otherwise move a value or halt.

- An Avro field becomes a union: the member that the column holds stays in it. Each other member gets a column beside it.
- A field has one member of a union that the table stores as a struct: the value goes to that member's field.
- A JSON string gains or loses a date format: the value gets the column's type.
"""

import json
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc
from pyiceberg import types
from pyiceberg.io.pyarrow import schema_to_pyarrow
from pyiceberg.schema import Schema
from pyiceberg.types import IcebergType, ListType, MapType, NestedField, StructType

from automq_broker.contract.tables import ERRORS_TOLERANCE
from automq_broker.tables import AVRO_PARENT, AVRO_TYPE, SOURCE_FIELD, losses, times
from automq_broker.tables.errors import UnfitSchemaError
from automq_broker.tables.iceberg.names import source_name
from automq_broker.tables.iceberg.schema import RECORD_COLUMNS, read_doc

_UNION: Final = "union"
_COLLECTIONS: Final = ("array", "map")
"""The members of a union whose column's doc can name a type, which is that of their elements."""
_VALUE: Final = "value"
"""The only column of a schema that has no fields."""
_TIMES: Final = (types.DateType, types.TimestampType, types.TimestamptzType)
_FAMILIES: Final = (pa.types.is_integer, pa.types.is_floating, pa.types.is_decimal, pa.types.is_map)


class _Values(NamedTuple):
    """The values of one field."""

    field: Any
    array: Any

    @classmethod
    def named(cls, name: str, source: str, avro_type: str, array: Any) -> "_Values":
        return cls(pa.field(name, array.type, metadata={SOURCE_FIELD: json.dumps(source), AVRO_TYPE: avro_type}), array)

    @property
    def source(self) -> str:
        return source_name(self.field) or str(self.field.name)

    def tag(self, key: bytes) -> str:
        return str((self.field.metadata or {}).get(key, b"").decode())

    def having(self, array: Any) -> "_Values":
        return _Values(self.field.with_type(array.type), array)


class _Columns:
    """The columns of one struct of the table."""

    def __init__(self, columns: Sequence[NestedField]) -> None:
        self._by_source = {read_doc(each).source or each.name: each for each in columns}
        self._members = {
            _short(name): each
            for name, each in self._by_source.items()
            if name in _COLLECTIONS or not read_doc(each).avro_type
        }

    def of(self, source: str) -> NestedField | None:
        """Return the column of a field."""
        return self._by_source.get(source)

    def of_member(self, type_name: str) -> NestedField | None:
        """Return the column of a union's member. Unlike a field, a member is named like its type, in any namespace."""
        return self._members.get(_short(type_name))

    def overlap(self, member: _Values) -> float:
        """Return the number of a record's fields that have a column, less a little for each that has none."""
        if not pa.types.is_struct(member.array.type):
            return 0
        return sum(1 if self.of(each.source) else -0.01 for each in _children(member.array))


def adapt(rows: pa.Table, schema: Schema) -> pa.Table:
    """Return rows that keep each value in its column, or `rows` itself if they need no change."""
    arrays = (each.chunk(0) if each.num_chunks == 1 else each.combine_chunks() for each in rows.columns)
    given = list(map(_Values, rows.schema, arrays))
    columns = _Columns([each for each in schema.fields if each.name not in RECORD_COLUMNS])
    adapted = _adapt_fields(_adapt_top(given, columns), columns)
    if _is_same(given, adapted):
        return rows
    return pa.Table.from_arrays([each.array for each in adapted], schema=pa.schema(each.field for each in adapted))


def _adapt_top(fields: list[_Values], columns: _Columns) -> list[_Values]:
    """Adapt a schema that is a union as a whole, or is a member of one. No doc names the type of the top level."""
    own = [each for each in fields if each.tag(AVRO_PARENT)]
    others = [each for each in fields if not each.tag(AVRO_PARENT)]
    if not own:
        return fields
    if (parent := own[0].tag(AVRO_PARENT)) != _UNION:
        column = columns.of_member(parent)
        # A field that is named like its record has a column of that name too.
        if (
            column
            and isinstance(column.field_type, StructType)
            and all(columns.of(each.source) is not column for each in own)
        ):
            return [*others, _Values.named(_short(parent), parent, parent, _struct(own, None))]
        return fields
    new = [each for each in own if not columns.of(each.source)]
    first = max(new, key=columns.overlap, default=None)
    if first is not None and 2 * columns.overlap(first) > max(first.array.type.num_fields - 1, 0):
        return [*others, *_children(first.array), *(each for each in own if each is not first)]
    if (value := columns.of(_VALUE)) and (held := _held(new, value.field_type, None)):
        return [*(each for each in fields if each is not held), _Values(pa.field(_VALUE, held.array.type), held.array)]
    return fields


def _adapt_fields(fields: list[_Values], columns: _Columns) -> list[_Values]:
    """Adapt the fields of one struct, and keep their names unique. Those that no schema declares keep their names."""
    adapted, taken = [], {each.field.name.lower() for each in fields if source_name(each.field) is None}
    for field, array in (new for each in fields for new in _adapt_field(each, columns)):
        name = field.name
        while name.lower() in taken and source_name(field) is not None:
            name += "_"
        taken.add(name.lower())
        adapted.append(_Values(field if name == field.name else field.with_name(name), array))
    return adapted


def _adapt_field(values: _Values, columns: _Columns) -> list[_Values]:
    if (column := columns.of(values.source)) is None:
        return [values]
    array, kind, rebuild = _innermost(values.array, column.field_type)
    type_name = "map" if pa.types.is_map(array.type) else "array" if pa.types.is_list(array.type) else ""
    type_name = values.tag(AVRO_TYPE) and (type_name or values.tag(AVRO_TYPE))
    inner, held_type = _Columns(kind.fields if isinstance(kind, StructType) else ()), read_doc(column).avro_type
    if type_name == _UNION:
        members = _children(array)
        if held_type or not any(inner.of_member(each.source) for each in members):
            return _split(values, members, columns, rebuild)
    elif type_name and columns.of(_sibling_source(values, type_name)):
        return _adapt_field(_sibling(values, type_name, values.tag(AVRO_TYPE), values.array), columns)
    elif type_name not in ("", values.source) and not held_type and inner.of_member(type_name):
        member = _Values.named(_short(type_name), type_name, values.tag(AVRO_TYPE), array)
        wrapped = rebuild(_struct(_adapt_fields([member], inner), array))
        return [_Values.named(values.field.name, values.source, _UNION, wrapped)]
    changed = None
    if pa.types.is_struct(array.type) and isinstance(kind, StructType):
        children = _children(array)
        changed = None if _is_same(children, adapted := _adapt_fields(children, inner)) else _struct(adapted, array)
    elif not type_name and source_name(values.field) is not None:
        changed = _with_time_type(array, kind, values.source)
    return [values if changed is None else values.having(rebuild(changed))]


def _split(union: _Values, members: list[_Values], columns: _Columns, rebuild: Callable[[Any], Any]) -> list[_Values]:
    """Return a field for each member of a union whose column holds only one of them."""
    column = columns.of(union.source)
    assert column is not None
    kind = _innermost(union.array, column.field_type)[1]
    new = [each for each in members if not columns.of(_sibling_source(union, each.source))]
    held = _held(new, kind, read_doc(column).avro_type)
    fields = [
        _Values.named(union.field.name, union.source, each.tag(AVRO_TYPE), rebuild(each.array))
        if each is held
        else _sibling(union, each.source, each.tag(AVRO_TYPE), rebuild(each.array))
        for each in members
    ]
    return [adapted for each in fields for adapted in _adapt_field(each, columns)]


def _held(members: list[_Values], kind: IcebergType, held_type: str | None) -> _Values | None:
    """Return the member that a column holds. Of equally likely ones it is the first, because unions usually grow at the end."""
    best = max(members, key=lambda each: _fit(each, kind, held_type), default=None)
    return best if best is not None and _fit(best, kind, held_type) > 0 else None


def _fit(member: _Values, kind: IcebergType, held_type: str | None) -> float:
    """Return how likely it is that a column holds this member, which may have been renamed or widened. 0 means not."""
    if held_type in (member.source, member.tag(AVRO_TYPE)):
        return float("inf")
    if isinstance(kind, StructType):
        return _Columns(kind.fields).overlap(member)
    column, given = _large(schema_to_pyarrow(kind)), _large(member.array.type)
    if isinstance(kind, ListType):
        return float(pa.types.is_list(given))
    if column == given:
        return 3 if member.source.islower() and "." not in member.source else 2  # a string before an enum
    return float(any(test(column) and test(given) for test in _FAMILIES))


def _sibling(values: _Values, type_name: str, avro_type: str, array: Any) -> _Values:
    return _Values.named(
        f"{values.field.name}_{_short(type_name)}", _sibling_source(values, type_name), avro_type, array
    )


def _sibling_source(values: _Values, type_name: str) -> str:
    return f"{values.source} as {type_name}"


def _with_time_type(array: Any, kind: IcebergType, name: str) -> Any:
    """Return text for a column of text, or times for a column of times. Return None if the array needs no change."""
    if pa.types.is_temporal(array.type) and isinstance(kind, types.StringType):
        return pc.replace_substring(pc.replace_substring(array.cast(pa.string()), " ", "T"), ".000000", "")
    if not (pa.types.is_string(array.type) and isinstance(kind, _TIMES)):
        return None
    try:
        return _exact_times(array, kind)
    except ValueError as error:
        raise UnfitSchemaError(
            f"the field {name} has the type string, but its column has the type {kind}, and {error}",
            "Rename the column in the table, and the field gets a new column. "
            f"With {ERRORS_TOLERANCE}=all, records that do not fit become rows with _error and _raw",
        ) from None


def _exact_times(texts: Any, kind: IcebergType) -> Any:
    """Return the times of texts. Raises ValueError for one that would lose something, because its row has no `_raw`."""
    is_date = isinstance(kind, types.DateType)
    with losses.collected() as inexact:
        parsed = times.parse_dates(texts) if is_date else times.parse_timestamps(texts, schema_to_pyarrow(kind))
    if inexact:
        raise ValueError(f"that cannot hold {texts[min(inexact)].as_py()[:50]!r} exactly")
    return parsed


def _innermost(array: Any, kind: IcebergType) -> tuple[Any, IcebergType, Callable[[Any], Any]]:
    """Return the values inside the lists and maps that both have, their column's type, and a function that replaces them."""
    is_map = pa.types.is_map(array.type) and isinstance(kind, MapType)
    if isinstance(kind, MapType) and is_map:
        inner, kind, rebuild = _innermost(array.items, kind.value_type)
    elif isinstance(kind, ListType) and pa.types.is_list(array.type):
        inner, kind, rebuild = _innermost(array.values, kind.element_type)
    else:
        return array, kind, lambda same: same

    def put(new: Any) -> Any:
        offsets, mask = pa.concat_arrays([array.offsets]), array.is_null()  # a mask needs offsets that are no slice
        if is_map:
            return pa.MapArray.from_arrays(offsets, array.keys, rebuild(new), mask=mask)
        return pa.ListArray.from_arrays(offsets, rebuild(new), mask=mask)

    return inner, kind, put


def _children(struct: Any) -> list[_Values]:
    return list(map(_Values, struct.type, struct.flatten()))


def _struct(fields: list[_Values], nulls_of: Any) -> Any:
    mask = None if nulls_of is None else nulls_of.is_null()
    return pa.StructArray.from_arrays(
        [each.array for each in fields], fields=[each.field for each in fields], mask=mask
    )


def _is_same(before: list[_Values], after: list[_Values]) -> bool:
    return len(before) == len(after) and all(old.field is new.field for old, new in zip(before, after, strict=True))


def _large(kind: Any) -> Any:
    return {pa.string(): pa.large_string(), pa.binary(): pa.large_binary()}.get(kind, kind)


def _short(type_name: str) -> str:
    return type_name.rpartition(".")[2]
