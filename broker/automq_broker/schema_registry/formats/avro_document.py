"""Reads an Avro schema with its references, and gives it one spelling."""

import math
import re
from collections.abc import Iterator
from contextlib import contextmanager
from types import NoneType
from typing import Any, Final, cast

from avro.constants import PRIMITIVE_TYPES
from avro.errors import AvroException
from avro.name import Names
from avro.schema import Field, RecordSchema, Schema, make_avsc_object

from automq_broker.schema_registry.formats import json_text
from automq_broker.schema_registry.formats.model import InvalidSchema, Source

_CONTENTS: Final = {
    "record": "fields", "error": "fields", "enum": "symbols", "fixed": "size", "array": "items", "map": "values",
}  # fmt: skip
"""The attribute that each complex type requires."""
_NAMED: Final = ("record", "error", "enum", "fixed")
_RESERVED: Final = ("aliases", "doc", "fields", "items", "name", "namespace", "size", "symbols", "type", "values")
"""The attributes that Java drops from a type for which Avro does not define them."""
_DOUBLE: Final = re.compile(r"\s*([-+]?(?:\d+\.?\d*|\.\d+)(?:[eE][-+]?\d+)?)[dDfF]?\s*", re.ASCII)
_NOT_FINITE: Final = ("NaN", "Infinity", "-Infinity")
_DEFAULT_TYPES: Final[dict[str, Any]] = {
    "null": NoneType, "boolean": bool, "int": int, "long": int, "float": int | float, "double": int | float,
    "string": str, "bytes": str, "fixed": str, "enum": str, "array": list, "map": dict, "record": dict, "error": dict,
}  # fmt: skip
_INTEGER_BITS: Final = {"int": 31, "long": 63}


class AvroDocument:
    """An Avro schema. The constructor and `build` raise InvalidSchema.

    `form` is its JSON as Avro's Java library prints it, which is what other registries store: attributes have a fixed order,
    names are relative, and `{"type": "string"}` is `"string"`. `normalize` also sorts aliases and custom attributes.
    """

    def __init__(self, source: Source, *, normalize: bool = False) -> None:
        self._order: Any = sorted if normalize else list
        self._definitions: dict[str, dict[str, Any]] = {}
        self._is_strict = False  # references are stored schemas, and may use each other in any order
        for name, text in source.references.items():
            self._defined_here: set[str] = set()
            self._type(json_text.load(text, f"the reference {name}"), "", f"the reference {name}")
        self._is_strict, self._defined_here = not source.is_stored, set()
        self.form = self._type(json_text.load(source.text), "", "the schema")

    def _type(self, node: Any, space: str, where: str) -> Any:
        """Return the form of a type that occurs in the namespace `space`."""
        if isinstance(node, list):
            return [self._type(branch, space, where) for branch in node]
        kind = node.get("type") if isinstance(node, dict) else node
        if not isinstance(kind, str):
            raise InvalidSchema(f'{where}: a type must be a name, a list, or an object with a name as its "type"')
        if kind in PRIMITIVE_TYPES:
            form = self._with_attributes({"type": kind}, node, *_RESERVED) if isinstance(node, dict) else {}
            return form if len(form) > 1 else kind
        if isinstance(node, str) or kind not in _CONTENTS:
            return _relative(self._resolve(kind, space, where) if self._is_strict else self._find(kind, space), space)
        if _CONTENTS[kind] not in node:
            raise InvalidSchema(f'{where}: the {kind} has no "{_CONTENTS[kind]}"')
        if kind in _NAMED:
            return self._definition(node, space, where)
        return self._with_attributes(
            {"type": kind, _CONTENTS[kind]: self._type(node[_CONTENTS[kind]], space, where)}, node, *_RESERVED
        )

    def _definition(self, node: dict[str, Any], outer: str, where: str) -> dict[str, Any]:
        kind, given, namespace = node["type"], node.get("name"), node.get("namespace")
        if not isinstance(given, str) or not isinstance(namespace, str | None):
            raise InvalidSchema(f'{where}: the "name" and "namespace" of the {kind} must be strings')
        full = _qualified(given, outer if namespace is None else namespace)
        space, _, name = full.rpartition(".")
        self._check_names([name], where)
        if full in self._defined_here or full in PRIMITIVE_TYPES:
            raise InvalidSchema(f"{where}: the type {full} is already defined")
        self._defined_here.add(full)
        form = self._definitions[full] = {"type": kind, "name": name}
        if space != outer:
            form["namespace"] = space
        if isinstance(node.get("doc"), str):
            form["doc"] = node["doc"]
        if kind == "fixed":
            form["size"] = node["size"]
        elif kind == "enum":
            form["symbols"] = self._check_names(_list_of(str, node, "symbols", full), full)
            if self._is_strict and node.get("default") not in (None, *form["symbols"]):
                raise InvalidSchema(f"{full}: the default {node['default']!r} is not one of the symbols")
        else:
            fields = _list_of(dict, node, "fields", full)
            self._check_names([field.get("name") for field in fields], full)
            form["fields"] = [self._field(field, space, f"{full}.{field['name']}") for field in fields]
        lacks_default = kind == "enum" and not isinstance(node.get("default"), str)
        self._with_attributes(form, node, *_RESERVED, *(["default"] if lacks_default else []))
        if aliases := _list_of(str, node, "aliases", full):
            form["aliases"] = self._order(
                dict.fromkeys(_relative(_qualified(alias, space), space) for alias in aliases)
            )
        return form

    def _field(self, node: dict[str, Any], space: str, where: str) -> dict[str, Any]:
        form = {"name": node["name"], "type": self._type(node.get("type"), space, where)}
        if isinstance(node.get("doc"), str):
            form["doc"] = node["doc"]
        if "default" in node:
            form["default"] = self._default(node["default"], form["type"], where)
        if (order := str(node.get("order", "ascending")).lower()) != "ascending":
            form["order"] = order
        if aliases := _list_of(str, node, "aliases", where):
            form["aliases"] = self._order(dict.fromkeys(aliases))
        return self._with_attributes(form, node, "doc", "order", "aliases")

    def _default(self, value: Any, form: Any, where: str) -> Any:
        """Return a field's default. Java reads a string as a number if the field is a float or a double."""
        kind = form["type"] if isinstance(form, dict) else form
        if kind not in ("float", "double") or not isinstance(value, str) or value in _NOT_FINITE:
            return value
        if (found := _DOUBLE.fullmatch(value)) and math.isfinite(float(found[1])):
            return json_text.number(found[1])
        if self._is_strict:
            raise InvalidSchema(f"{where}: the default {value!r} is not a number")
        return value

    def _with_attributes(self, form: dict[str, Any], node: dict[str, Any], *omitted: str) -> dict[str, Any]:
        """Add the node's remaining attributes to the form."""
        form.update({key: node[key] for key in self._order(node) if key not in form and key not in omitted})
        return form

    def _check_names(self, names: list[Any], where: str) -> list[Any]:
        seen = set()
        for name in names:
            if not isinstance(name, str) or (self._is_strict and not name.isidentifier()):
                raise InvalidSchema(f"{where}: {name!r} is not a name of letters, digits and underscores")
            if name in seen:
                raise InvalidSchema(f"{where}: the name {name} occurs twice")
            seen.add(name)
        return names

    def _find(self, name: str, space: str) -> str:
        """Return the full name that `name` means in `space`. As in Java, it may mean a type without a namespace."""
        full = _qualified(name, space)
        return name if full not in self._definitions and name in self._definitions else full

    def _resolve(self, name: str, space: str, where: str) -> str:
        if (full := self._find(name, space)) not in self._definitions:
            raise InvalidSchema(f"{where}: the type {name} is not defined earlier in the schema, or in a reference")
        return full

    def definition(self, form: Any, space: str) -> tuple[Any, str]:
        """Return what a form in the namespace `space` is or names, and the full name of that type, if it has one."""
        if isinstance(form, dict):
            return form, _qualified(form["name"], form.get("namespace", space)) if form["type"] in _NAMED else ""
        if isinstance(form, list) or form in PRIMITIVE_TYPES:
            return (form if isinstance(form, list) else {"type": form}), ""
        full = self._resolve(form, space, "the schema")
        return self._definitions[full], full

    def resolved(self) -> Any:
        """Return the form in which the types of references are defined where they first occur, as Java prints a class's."""
        return self._written_out(self.form, "", set())

    def _written_out(self, form: Any, space: str, defined: set[str]) -> Any:
        if isinstance(form, list):
            return [self._written_out(branch, space, defined) for branch in form]
        definition, full = self.definition(form, space)
        if not full:
            inner = _CONTENTS.get(definition["type"])
            return form if inner is None else form | {inner: self._written_out(form[inner], space, defined)}
        if full in defined:
            return _relative(full, space)
        defined.add(full)
        own = full.rpartition(".")[0]
        result = {
            "type": definition["type"],
            "name": definition["name"],
            **({} if own == space else {"namespace": own}),
        }
        result |= {key: value for key, value in definition.items() if key != "namespace"}
        if "fields" in result:
            result["fields"] = [
                each | {"type": self._written_out(each["type"], own, defined)} for each in result["fields"]
            ]
        return result

    def _is_valid_default(self, value: Any, form: Any, space: str) -> bool:
        """Return whether Java can read a default as a value of this type. Before Avro 1.12, only a first branch counts."""
        if isinstance(form, list):
            return bool(form) and self._is_valid_default(value, form[0], space)
        definition, full = self.definition(form, space)
        kind = definition["type"]
        if not isinstance(value, _DEFAULT_TYPES[kind]) or isinstance(value, bool) != (kind == "boolean"):
            return kind in ("float", "double") and value in _NOT_FINITE
        if kind in ("array", "map"):
            items = value if kind == "array" else value.values()
            return all(self._is_valid_default(item, definition[_CONTENTS[kind]], space) for item in items)
        if kind in ("record", "error"):
            return all(
                (each["name"] in value or "default" in each)
                and self._is_valid_default(
                    value.get(each["name"], each.get("default")), each["type"], full.rpartition(".")[0]
                )
                for each in definition["fields"]
            )
        if kind == "enum":
            return value in definition["symbols"]
        return kind not in _INTEGER_BITS or -(1 << _INTEGER_BITS[kind]) <= value < 1 << _INTEGER_BITS[kind]

    def build(self) -> Schema:
        """Return the library's schema, which validates the rest.

        The named types are declared first, and the records are filled afterwards. So their order does not matter, and
        the library's quadratic search for duplicate fields does not run.
        """
        names = Names(validate_names=False)
        for full, form in self._definitions.items():
            space = full.rpartition(".")[0]
            declared: dict[str, Any] = {key: form[key] for key in ("size", "symbols", "default") if key in form}
            declared |= {"type": "record", "fields": []} if "fields" in form else {"type": form["type"]}
            declared |= {"name": full, "aliases": [_qualified(alias, space) for alias in form.get("aliases", ())]}
            with _located(full):
                make_avsc_object(declared, names, validate_enum_symbols=False, validate_names=False)
        for full, record in names.names.items():
            if isinstance(record, RecordSchema):
                space, fields = full.rpartition(".")[0], self._definitions[full]["fields"]
                record.set_prop(
                    "fields", [self._built(field, space, f"{full}.{field['name']}", names) for field in fields]
                )
        return cast("Schema", self._built({"name": "root", "type": self.form}, "", "the schema", names).type)

    def _built(self, field: dict[str, Any], space: str, where: str, names: Names) -> Field:
        kind, aliases = self._by_name(field["type"], space, where), {"aliases": field.get("aliases", ())}
        has_default = "default" in field and self._is_valid_default(field["default"], field["type"], space)
        with _located(where):
            return Field(
                kind,
                field["name"],
                has_default,
                None,
                field.get("order"),
                names,
                None,
                aliases,
                validate_names=False,
            )

    def _by_name(self, form: Any, space: str, where: str) -> Any:
        """Return a type with full names in place of definitions, and without attributes that resolution ignores."""
        if isinstance(form, list):
            branches = [self._by_name(branch, space, where) for branch in form]
            if len(set(map(str, branches))) < len(branches):
                raise InvalidSchema(f"{where}: the union has the same type twice")
            return branches
        if isinstance(form, str):
            return form if form in PRIMITIVE_TYPES else self._resolve(form, space, where)
        kind = form["type"]
        if kind in _NAMED:
            return _qualified(form["name"], form.get("namespace", space))
        if kind in PRIMITIVE_TYPES:
            return kind
        return {"type": kind, _CONTENTS[kind]: self._by_name(form[_CONTENTS[kind]], space, where)}


@contextmanager
def _located(where: str) -> Iterator[None]:
    try:
        yield
    except AvroException as error:
        raise InvalidSchema(f"{where}: {error}") from None


def _list_of(kind: type, node: dict[str, Any], key: str, where: str) -> list[Any]:
    items = node.get(key, [])
    if not isinstance(items, list) or not all(isinstance(item, kind) for item in items):
        raise InvalidSchema(f'{where}: "{key}" must be a list of {"strings" if kind is str else "objects"}')
    return items


def _qualified(name: str, space: str) -> str:
    return name.removeprefix(".") if "." in name or not space else f"{space}.{name}"


def _relative(full: str, space: str) -> str:
    own, _, name = full.rpartition(".")
    return name if own == space and name not in PRIMITIVE_TYPES else full
