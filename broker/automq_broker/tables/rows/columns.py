"""Building of Arrow arrays, with the rules for names, sizes and value ranges that the three formats share."""

import json
from collections.abc import Callable, Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from decimal import Decimal
from itertools import accumulate, chain
from typing import Any, Final, NamedTuple

import pyarrow as pa
import pyarrow.compute as pc

from automq_broker.tables import SOURCE_FIELD, losses
from automq_broker.tables.rows.readers import VALUE

Build = Callable[[Any], Any]
"""Converts the values of one column to an Arrow array. Raises ValueError if any value does not fit."""

TIMESTAMP: Final = pa.timestamp("us", "UTC")
SECONDS: Final = range(-62_135_596_800, 253_402_300_800)
"""The years 1 to 9999, in seconds since 1970. Readers and partition transforms fail on some times outside them."""

_RESERVED: Final = ("_kafka", "_error", "_raw")
_FIELDS_MAX: Final = 5000
_LEVELS_MAX: Final = 30
_DECIMAL_BYTES_MAX: Final = 1024
encode_json: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":")).encode


class ColumnName(NamedTuple):
    """The name of a column, and Arrow metadata that identifies its field. A column that no schema declares has none."""

    name: str
    metadata: dict[bytes, str] | None = None


@dataclass(frozen=True, slots=True)
class Location:
    """The position of a column in its schema. It enforces the limits on a schema while the columns are derived.

    `enclosing` identifies the types that contain the column. A type that occurs there again is recursive.
    """

    path: tuple[str, ...] = ()
    enclosing: frozenset[object] = frozenset()
    _fields: list[int] = field(default_factory=lambda: [0])

    def child(self, name: str) -> "Location":
        """Return the location of a field, a list's elements or a map's values."""
        self.count()
        if len(self.path) >= _LEVELS_MAX:
            raise ValueError(f"it is nested more than {_LEVELS_MAX} levels deep")
        return replace(self, path=(*self.path, name))

    def inside(self, identity: object) -> "Location":
        """Return this location with one more enclosing type."""
        return replace(self, enclosing=self.enclosing | {identity})

    def count(self) -> None:
        """Count a field. A short schema that reuses its types can expand to billions of them."""
        self._fields[0] += 1
        if self._fields[0] > _FIELDS_MAX:
            raise ValueError(f"it has more than {_FIELDS_MAX} fields")

    def error(self, problem: object) -> ValueError:
        """Return the error for a value that does not fit this column."""
        return ValueError(f"field {'.'.join(self.path)}: {problem}" if self.path else f"the value: {problem}")

    def column_names(
        self,
        names: Collection[str],
        reserved: Collection[str] = (),
        *,
        full_names: Iterable[str] | None = None,
        nanoseconds: Iterable[str] = (),
    ) -> list[ColumnName]:
        """Return the column names for the fields of a struct at this location.

        Query engines ignore case, and Iceberg separates nested names with dots. So a dot becomes `_`, and `_` is
        appended to a name until it is unique. The result depends on the order of the fields, so a table identifies each
        field by its entry in `full_names`, which defaults to `names`. Each field in `nanoseconds` gets a second
        column after all others.
        """
        taken, result = {"", *reserved, *(() if self.path else _RESERVED)}, []
        fields = [*zip(names, names if full_names is None else full_names, strict=True)]
        for each, full_name in (*fields, *((f"{name}_nanos", f"{name} in nanoseconds") for name in nanoseconds)):
            name = each.encode(errors="backslashreplace").decode().replace(".", "_").replace("\0", "_")
            while name.lower() in taken:
                name += "_"
            taken.add(name.lower())
            result.append(ColumnName(name, {SOURCE_FIELD: json.dumps(full_name)}))
        return result


def checked(build: Build, at: Location) -> Build:
    """Return `build` with errors that name the field."""

    def build_or_name_field(values: Any) -> Any:
        try:
            return build(values)
        except (ValueError, TypeError, LookupError, ArithmeticError, RuntimeError) as error:
            raise at.error(error) from None

    return build_or_name_field


def null_mask(values: Sequence[Any]) -> Any:
    """Return a boolean array that marks the values that are None, or None if there are none."""
    return pa.array([each is None for each in values], pa.bool_()) if None in values else None


def struct_array(arrays: list[Any], names: list[ColumnName], length: int, mask: Any, at: Location) -> Any:
    """Return a struct. Parquet cannot store one without fields, so a nested one gets the field `_empty`.

    A field that can hold only nulls is left out, because a later schema may give it any type.
    """
    if kept := [(name, each) for name, each in zip(names, arrays, strict=True) if not _is_untyped(each.type)]:
        fields = [pa.field(name, each.type, metadata=data) for (name, data), each in kept]
        return pa.StructArray.from_arrays([each for _, each in kept], fields=fields, mask=mask)
    if at.path:
        return pa.StructArray.from_arrays([pa.nulls(length, pa.bool_())], ["_empty"], mask=mask)
    return pa.array([()] * length, pa.struct([]))


def value_struct(array: Any) -> Any:
    """Return the columns of values that have no fields."""
    return struct_array([array], [ColumnName(VALUE)], len(array), None, Location())


def _is_untyped(kind: Any) -> bool:
    while pa.types.is_list(kind) or pa.types.is_map(kind):
        kind = kind.item_type if pa.types.is_map(kind) else kind.value_type
    return bool(pa.types.is_null(kind))


def list_array(values: Sequence[list[Any] | None], element: Build) -> Any:
    """Return a list array whose elements `element` builds."""
    mask = null_mask(values)
    lists: Sequence[Any] = values if mask is None else [each or () for each in values]
    offsets = _offsets(lists)
    with losses.of_elements(offsets.to_pylist):
        return pa.ListArray.from_arrays(offsets, element(list(chain.from_iterable(lists))), mask=mask)


def map_array(values: Sequence[dict[Any, Any] | None], key: Build, value: Build) -> Any:
    """Return a map array whose keys and values `key` and `value` build."""
    maps = [each or {} for each in values]
    keys, items = list(chain.from_iterable(maps)), list(chain.from_iterable(map(dict.values, maps)))
    offsets = _offsets(maps)
    with losses.of_elements(offsets.to_pylist):
        return pa.MapArray.from_arrays(offsets, key(keys), value(items), mask=null_mask(values))


def _offsets(collections: Sequence[Collection[Any]]) -> Any:
    return pa.array(list(accumulate(map(len, collections), initial=0)), pa.int32())


def json_array(values: Iterable[Any]) -> Any:
    """Return the values as JSON text. None stays null."""
    return pa.array([None if each is None else encode_json(each) for each in values], pa.string())


def check_range(numbers: Any, allowed: range, meaning: str) -> None:
    """Raise ValueError if the array has a number outside `allowed`, which `meaning` describes."""
    for extreme in pc.min_max(numbers).as_py().values():
        if extreme is not None and extreme not in allowed:
            raise ValueError(f"{extreme} is not {meaning}")


def decimal_text(unscaled: bytes, scale: int) -> str:
    """Return the exact text of a decimal whose unscaled value is a big-endian two's complement integer."""
    if len(unscaled) > _DECIMAL_BYTES_MAX:
        raise ValueError(f"the decimal is longer than {_DECIMAL_BYTES_MAX} bytes")
    return str(Decimal(f"{int.from_bytes(unscaled, signed=True)}E{-scale}"))
