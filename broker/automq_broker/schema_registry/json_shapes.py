"""Resolution of a JSON Schema's `$ref`, `allOf`, `oneOf` and `anyOf` into what they say together about a value."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from decimal import Decimal
from functools import cached_property
from types import NoneType
from typing import Any, Final, NamedTuple
from urllib.parse import unquote

_TYPE_NAMES: Final = {
    str: "string", bool: "boolean", int: "integer", float: "number", list: "array", dict: "object", NoneType: "null",
}  # fmt: skip
_NESTING: Final = frozenset({"properties", "items", "additionalProperties"})
_STEPS_MAX: Final = 500_000
"""Bounds the time for a schema whose references multiply."""

Types = frozenset[str] | None
"""The JSON types that a value may have besides null. The two special values have names below."""
_ANY_TYPE: Final = None
_ONLY_NULL: Final[frozenset[str]] = frozenset()


class Node(NamedTuple):
    """A subschema, with the document in which its references are resolved."""

    schema: Any
    document: Any


@dataclass(frozen=True, eq=False)
class Shape:
    """The subschemas of one value. All `parts` apply, and of each choice at least one shape does."""

    parts: tuple[Node, ...] = ()
    choices: tuple[tuple["Shape", ...], ...] = ()

    @cached_property
    def types(self) -> Types:
        """The types that a value may have besides null, or None for any type.

        A part that allows only null does not narrow the others, so the field has the same column as without it.
        """
        constraints = [declared_types(each.schema) for each in self.parts]
        constraints += map(_types_of_any_option, self.choices)
        narrowing = [each for each in constraints if each is not _ANY_TYPE and each != _ONLY_NULL]
        if narrowing:
            return _common_types(narrowing)
        if _ONLY_NULL in constraints:
            return _ONLY_NULL
        declares_properties = any(each.schema.get("properties") for each in self.parts)
        return frozenset({"object"}) if declares_properties else _ANY_TYPE

    @cached_property
    def names(self) -> tuple[str, ...]:
        """The properties that any of the subschemas declares."""
        own = (name for each in self.parts for name in each.schema.get("properties") or ())
        return tuple(dict.fromkeys([*own, *(name for each in self._options() for name in each.names)]))

    @cached_property
    def identity(self) -> frozenset[int]:
        """Identifies a recursive shape. A base type that two levels share does not make them the same."""
        own = frozenset(id(each.schema) for each in self.parts if each.schema.keys() & _NESTING)
        return own.union(*(each.identity for each in self._options()))

    @cached_property
    def keywords(self) -> dict[str, Any]:
        """Each keyword's value in the first part that has it, or else the value on which all options of a choice agree."""
        found: dict[str, Any] = {}
        for first, *others in ([each.keywords for each in options] for options in self.choices):
            found |= {key: value for key, value in first.items() if all(each.get(key) == value for each in others)}
        for each in reversed(self.parts):
            found |= each.schema
        return found

    @property
    def has_fields(self) -> bool:
        """Whether an object of this shape is a struct."""
        return bool(self.names) or self.keywords.get("additionalProperties") is False

    @property
    def is_map(self) -> bool:
        """Whether one schema describes all values of an object that has no fields."""
        values = self.keywords.get("additionalProperties")
        return isinstance(values, dict) and bool(values) and not self.keywords.get("patternProperties")

    @property
    def is_decimal(self) -> bool:
        """Whether the value is a number or a string with the format `decimal`."""
        is_scalar = self.types and self.types <= {"string", "number", "integer"}
        return bool(is_scalar) and self.keywords.get("format") == "decimal"

    @property
    def scale(self) -> int | None:
        """The number of decimal places of `multipleOf`, or None if the schema has none."""
        step = self.keywords.get("multipleOf")
        return max(0, -int(Decimal(str(step)).normalize().as_tuple().exponent)) if type(step) in (int, float) else None

    @property
    def is_beyond_int64(self) -> bool:
        """Whether an integer may need more bits. Schemas that passed through a double have 2**63 as int64's limit."""
        limits = (self.keywords.get(each) for each in ("minimum", "maximum"))
        is_wide = any(type(each) in (int, float) and abs(float(Decimal(each))) > 2**63 for each in limits if each)
        return is_wide or self.keywords.get("format") == "uint64"

    def _options(self) -> Iterator["Shape"]:
        return (each for options in self.choices for each in options)


def _types_of_any_option(options: Iterable[Shape]) -> Types:
    """Return the types that at least one of the options allows."""
    allowed = _ONLY_NULL
    for option in options:
        if option.types is _ANY_TYPE:
            return _ANY_TYPE
        allowed |= option.types
    return allowed


def _common_types(constraints: Iterable[frozenset[str]]) -> Types:
    """Return the types that all constraints allow. `number` includes `integer`. A contradiction allows any type."""
    with_integers = [each | {"integer"} if "number" in each else each for each in constraints]
    common = frozenset.intersection(*with_integers)
    if not common:
        return _ANY_TYPE
    return common - {"integer"} if "number" in common else common


def declared_types(schema: dict[str, Any]) -> Types:
    """Return the types besides null that a subschema's `type`, `const` or `enum` allows, or None if it has none of them."""
    if (declared := schema.get("type")) is not None:
        types = [declared] if isinstance(declared, str) else declared
    elif symbols := [schema["const"]] if "const" in schema else schema.get("enum"):
        types = [_TYPE_NAMES[type(each)] for each in symbols]
    else:
        return _ANY_TYPE
    return frozenset(types) - {"null"}


class Shapes:
    """Finds the shapes in one schema. Without `reads_choices`, a choice between several subschemas allows any value."""

    def __init__(self, references: dict[str, Any], *, reads_choices: bool) -> None:
        self._references = references
        self._reads_choices = reads_choices
        self._steps = 0
        self._options: dict[int, Shape] = {}
        self._known: dict[object, Shape] = {}

    def of(self, nodes: Iterable[Node]) -> Shape:
        """Return the shape of a value to which all the subschemas apply.

        The only member of `oneOf` or `anyOf` besides null also applies. That is how optional fields are declared.
        """
        parts: dict[int, Node] = {}
        choices, pending = [], deque(nodes)
        while pending:
            schema, document = node = pending.popleft()
            self._count()
            if not isinstance(schema, dict) or id(schema) in parts:
                continue
            parts[id(schema)] = node
            if isinstance(reference := schema.get("$ref"), str):
                pending.append(self._target(reference, document))
            pending += (Node(each, document) for each in schema.get("allOf", ()))
            for keyword in ("oneOf", "anyOf"):
                members = [Node(each, document) for each in schema.get(keyword, ()) if not _is_null(each)]
                if len(members) == 1:
                    pending += members
                elif self._reads_choices:
                    choices.append(list(map(self._option, members)))
        return self._shape(parts.values(), choices)

    def property(self, shape: Shape, name: str) -> Shape:
        """Return the shape of an object's property."""
        return self._inner(shape, lambda schema: (schema.get("properties") or {}).get(name))

    def keyword(self, shape: Shape, name: str) -> Shape:
        """Return the shape of `items` or `additionalProperties`. Only the first part that has it counts."""
        first = next((each.schema for each in shape.parts if name in each.schema), None)
        return self._inner(shape, lambda schema: schema.get(name) if first is None or schema is first else None)

    def _inner(self, shape: Shape, select: Callable[[dict[str, Any]], Any]) -> Shape:
        own = self.of(Node(select(each.schema), each.document) for each in shape.parts)
        choices: list[Iterable[Shape]] = list(own.choices)
        for options in shape.choices:
            inner = [self._inner(each, select) for each in options]
            declared = [each for each in inner if each.parts or each.choices]
            if len(declared) == len(inner) or not own.parts:  # otherwise some options allow all that the parts do
                choices.append(declared)
        return self._shape(own.parts, choices)

    def _option(self, node: Node) -> Shape:
        if id(node.schema) not in self._options:
            self._options[id(node.schema)] = Shape()  # an option inside itself allows any value
            self._options[id(node.schema)] = self.of([node])
        return self._options[id(node.schema)]

    def _shape(self, parts: Iterable[Node], choices: Iterable[Iterable[Shape]]) -> Shape:
        """Return one object for equal shapes, so that a choice lists each only once."""
        self._count()
        distinct = (tuple(dict.fromkeys(each for each in options if each.types != _ONLY_NULL)) for options in choices)
        shape = Shape(tuple(parts), tuple(filter(None, distinct)))
        return self._known.setdefault((tuple(id(each.schema) for each in shape.parts), shape.choices), shape)

    def _count(self) -> None:
        self._steps += 1
        if self._steps > _STEPS_MAX:
            raise ValueError("it combines too many subschemas")

    def _target(self, reference: str, document: Any) -> Node:
        """Return the subschema that a `$ref` names. One that cannot be found allows any value. No URL is fetched."""
        name, _, pointer = reference.partition("#")
        if name:
            same_file = (each for key, each in self._references.items() if key.endswith(f"/{name.removeprefix('./')}"))
            document = self._references.get(name) or next(same_file, None)
        if pointer and not pointer.startswith("/"):
            return Node(None, None)
        schema = document
        for step in pointer.split("/")[1:]:
            key = unquote(step).replace("~1", "/").replace("~0", "~")
            schema = schema.get(key) if isinstance(schema, dict) else None
        return Node(schema, document)


def _is_null(schema: Any) -> bool:
    return isinstance(schema, dict) and schema.get("type") == "null"
