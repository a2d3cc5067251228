"""The columns of a JSON Schema.

Only types are checked, not constraints such as `required` or `minimum`. A part of the schema that allows several types
becomes JSON text.
"""

import json
from base64 import b64decode
from collections.abc import Sequence
from functools import partial
from itertools import repeat
from types import NoneType
from typing import Any, Final, NamedTuple
from urllib.parse import unquote

import pyarrow as pa
import pyarrow.compute as pc

from automq_broker.schemas.registry import Schema
from automq_broker.tables.rows import columns
from automq_broker.tables.rows.columns import Build, ColumnName, Location
from automq_broker.tables.rows.readers import VALUE, Read, parse_json, read_json_text

_EXTRA: Final = "_extra"
"""The field that holds the properties which the schema does not declare, as JSON text."""
_TYPE_NAMES: Final = {
    str: "string",
    bool: "boolean",
    int: "integer",
    float: "number",
    list: "array",
    dict: "object",
    NoneType: "null",
}
_CONNECT_DECIMAL: Final = "org.apache.kafka.connect.data.Decimal"
_EXACT_MAX: Final = 2**53
"""A double can hold every integer up to this one."""


class _Node(NamedTuple):
    """A subschema, with the document in which its references are resolved."""

    schema: Any
    document: Any

    def child(self, schema: Any) -> "_Node":
        return _Node(schema, self.document)


def json_schema_reader(registered: Schema) -> Read:
    """Return the reader of a schema. The properties of an object become columns."""
    document = json.loads(registered.text)
    deriver = _Deriver({name: json.loads(text) for name, text in registered.references.items()})
    top = _Node(document, document)
    parts = deriver.parts(top, Location())
    has_fields = _type_of(parts) == "object" and _has_fields(parts)
    if not has_fields and _type_of(parts) in ("", "object"):
        return read_json_text
    build = deriver.column(top, Location() if has_fields else Location().child(VALUE))

    def read(payloads: Sequence[bytes]) -> Any:
        array = build(parse_json(payloads))
        return array if has_fields else pa.StructArray.from_arrays([array], [VALUE])

    return read


class _Deriver:
    """Derives the builder of a column from a subschema."""

    def __init__(self, references: dict[str, Any]) -> None:
        self._references = references

    def column(self, node: _Node, at: Location) -> Build:
        """Return the builder for the values of a subschema."""
        parts = self.parts(node, at)
        if _keyword(parts, "title").schema == _CONNECT_DECIMAL:
            scale = int((_keyword(parts, "connect.parameters").schema or {}).get("scale", 0))
            return columns.checked(partial(_connect_decimals, scale), at)
        kind = _type_of(parts)
        # A base type that two levels share does not make them recursive. The same combination of subschemas does.
        identity = frozenset(id(each.schema) for each in parts if each.schema.keys() & _NESTING)
        if kind not in ("object", "array") or identity in at.enclosing:
            return columns.checked(_SCALARS.get(kind, columns.json_array), at)
        at = at.inside(identity)
        if kind == "array":
            items = _keyword(parts, "items")
            element = self.column(_ANY if _keyword(parts, "prefixItems").schema else items, at.child("element"))
            return _typed(list, partial(columns.list_array, element=element), at)
        if _has_fields(parts):
            return _typed(dict, self._struct(parts, at), at)
        values = _keyword(parts, "additionalProperties")
        if isinstance(values.schema, dict) and values.schema and not _keyword(parts, "patternProperties").schema:
            value = self.column(values, at.child("value"))
            return _typed(dict, partial(columns.map_array, key=_strings, value=value), at)
        return columns.checked(columns.json_array, at)

    def _struct(self, parts: list[_Node], at: Location) -> Build:
        declared: dict[str, list[_Node]] = {}
        for part in parts:
            for name, schema in part.schema.get("properties", {}).items():
                declared.setdefault(name, []).append(part.child(schema))
        builds = {name: self.column(_Node(_AllOf(nodes), None), at.child(name)) for name, nodes in declared.items()}
        names = at.column_names(builds, [_EXTRA])
        is_closed = _keyword(parts, "additionalProperties").schema is False
        is_open = not is_closed or bool(_keyword(parts, "patternProperties").schema)
        return partial(_structs, builds, [*names, ColumnName(_EXTRA)] if is_open else names, at)

    def parts(self, node: _Node, at: Location) -> list[_Node]:
        """Return the subschemas that all apply to a value: this one, its reference, and the members of `allOf`.

        The only member of `oneOf` or `anyOf` besides null also applies. That is how optional fields are declared.
        """
        parts: dict[int, _Node] = {}
        pending = [node]
        while pending:
            node = pending.pop(0)
            if isinstance(node.schema, _AllOf):
                pending += node.schema.nodes
            if not isinstance(node.schema, dict) or id(node.schema) in parts:
                continue
            if len(parts) > 3:  # long chains count towards the limit on fields, which bounds the time
                at.count()
            parts[id(node.schema)] = node
            if isinstance(reference := node.schema.get("$ref"), str):
                pending.append(self._target(reference, node.document))
            pending += map(node.child, node.schema.get("allOf", ()))
            for keyword in ("oneOf", "anyOf"):
                members = [each for each in node.schema.get(keyword, ()) if not _is_null(each)]
                pending += map(node.child, members if len(members) == 1 else ())
        return list(parts.values())

    def _target(self, reference: str, document: Any) -> _Node:
        """Return the subschema that a `$ref` names. One that cannot be found allows any value. No URL is fetched."""
        name, _, pointer = reference.partition("#")
        if name:
            same_file = (each for key, each in self._references.items() if key.endswith(f"/{name.removeprefix('./')}"))
            document = self._references.get(name) or next(same_file, None)
        if pointer and not pointer.startswith("/"):
            return _ANY
        schema = document
        for step in pointer.split("/")[1:]:
            key = unquote(step).replace("~1", "/").replace("~0", "~")
            schema = schema.get(key) if isinstance(schema, dict) else None
        return _Node(schema, document)


class _AllOf(NamedTuple):
    """The declarations of one property in several subschemas."""

    nodes: list[_Node]


_ANY: Final = _Node(None, None)
_NESTING: Final = frozenset({"properties", "items", "additionalProperties"})


def _is_null(schema: Any) -> bool:
    return isinstance(schema, dict) and schema.get("type") == "null"


def _keyword(parts: list[_Node], name: str) -> _Node:
    return next((each.child(each.schema[name]) for each in parts if name in each.schema), _ANY)


def _has_fields(parts: list[_Node]) -> bool:
    return any(each.schema.get("properties") for each in parts) or (
        _keyword(parts, "additionalProperties").schema is False
    )


def _type_of(parts: list[_Node]) -> str:
    """Return the only type besides null that the subschemas allow, or an empty string."""
    if (declared := _keyword(parts, "type").schema) is not None:
        types = {declared} if isinstance(declared, str) else set(declared)
    elif (constant := _keyword(parts, "const").schema) is not None:
        types = {_TYPE_NAMES[type(constant)]}
    elif symbols := _keyword(parts, "enum").schema:
        types = {_TYPE_NAMES[type(each)] for each in symbols}
    else:
        types = {"object"} if _keyword(parts, "properties").schema else set()
    types -= {"null", "integer"} if "number" in types else {"null"}
    return types.pop() if len(types) == 1 else ""


def _check_types(values: Sequence[Any], expected: type, *also: type) -> set[type]:
    """Return the types of the values. Arrow would convert others silently, for example 1.5 to 1."""
    found = set(map(type, values))
    if wrong := found.difference((expected, NoneType), also):
        raise ValueError(f"expected {_TYPE_NAMES[expected]}, found {_TYPE_NAMES[wrong.pop()]}")
    return found


def _typed(expected: type, build: Build, at: Location) -> Build:
    check = columns.checked(lambda values: _check_types(values, expected), at)

    def check_and_build(values: Sequence[Any]) -> Any:
        check(values)
        return build(values)

    return check_and_build


def _structs(builds: dict[str, Build], names: list[ColumnName], at: Location, rows: Sequence[Any]) -> Any:
    mask = columns.null_mask(rows)
    if mask is not None:
        rows = [each or {} for each in rows]
    arrays = [build(list(map(dict.get, rows, repeat(name)))) for name, build in builds.items()]
    undeclared = set().union(*rows).difference(builds)
    if len(names) == len(builds):
        if undeclared:
            raise at.error(f"the schema does not allow the property {min(undeclared)!r}")
    elif undeclared:
        extra = ({name: value for name, value in each.items() if name not in builds} or None for each in rows)
        arrays.append(columns.checked(columns.json_array, at)(extra))
    else:
        arrays.append(pa.nulls(len(rows), pa.string()))
    return columns.struct_array(arrays, names, len(rows), mask, at)


def _strings(values: Sequence[Any]) -> Any:
    _check_types(values, str)
    return pa.array(values, pa.string())


def _booleans(values: Sequence[Any]) -> Any:
    _check_types(values, bool)
    return pa.array(values, pa.bool_())


def _integers(values: Sequence[Any]) -> Any:
    if float in _check_types(values, int, float):  # for JSON Schema, 1.0 is an integer
        if any(type(each) is float and not (each.is_integer() and abs(each) < _EXACT_MAX) for each in values):
            raise ValueError("expected integer, found number")
        values = [None if each is None else int(each) for each in values]
    try:
        return pa.array(values, pa.int64())
    except OverflowError:
        raise ValueError("the integer does not fit in 64 bits") from None


def _numbers(values: Sequence[Any]) -> Any:
    if int in _check_types(values, float, int):
        doubles = [None if each is None else float(each) for each in values]
        if doubles != list(values):
            raise ValueError("a double cannot hold the integer exactly")
        values = doubles
    array = pa.array(values, pa.float64())
    if pc.any(pc.is_inf(array)).as_py():
        raise ValueError("the number is too large for a double")
    return array


def _connect_decimals(scale: int, values: Sequence[Any]) -> Any:
    """Return Kafka Connect's decimals as text. It writes a number or base64, whichever type its schema declares."""

    def text(value: str | float) -> str:
        return columns.decimal_text(b64decode(value, validate=True), scale) if isinstance(value, str) else str(value)

    _check_types(values, str, int, float)
    return pa.array([None if each is None else text(each) for each in values], pa.string())


_SCALARS: Final[dict[str, Build]] = {"string": _strings, "boolean": _booleans, "integer": _integers, "number": _numbers}
