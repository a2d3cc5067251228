"""Decides whether a reader's JSON schema accepts every value that a writer's schema accepts.

Each keyword of the reader must follow from the writer's keywords, and the change is rejected if no rule shows that. So a
property cannot be added to an open object, whose writer may have used that name for anything. Three rules follow Confluent's
registry instead of strict validation: a required property with a default may be missing, a reader's `oneOf` needs one
matching branch, and `format` is an annotation.
"""

import itertools
import math
import re
from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from jsonschema.exceptions import UnknownType
from referencing.exceptions import Unresolvable

from automq_broker.schema_registry.formats import json_text
from automq_broker.schema_registry.formats.json_document import Node
from automq_broker.schema_registry.formats.json_keywords import (
    TYPES,
    dependencies,
    enum_of,
    is_simple,
    item_schemas,
    other_properties,
    property_schemas,
    scalar_problems,
    types_of,
)

Problem = tuple[str, str]
"""The path of a value below the compared schemas, and why the reader may reject it."""
Split = frozenset[int]
"""The ids of the writer's unions from which a branch has been chosen."""

_PROBLEMS_MAX: Final = 100
_ONLY: Final = {name: {"type": name} for name in TYPES}
_UNIONS: Final = ("anyOf", "oneOf")
_UNDECIDED: Final = "compatibility cannot be decided, because"


class Comparison:
    """One comparison of two schemas. A writer is a list of schemas that all apply to the same value.

    A lenient comparison ignores additional properties, and so each property that only one of the schemas names.
    """

    def __init__(self, *, is_lenient: bool) -> None:
        self._is_lenient = is_lenient
        self._failed: dict[object, list[Problem]] = {}
        self._assumed: dict[object, None] = {}

    def check(self, reader: Node, writer: Sequence[Node], split: Split = frozenset()) -> list[Problem]:
        """Return why the reader may reject a value of the writer.

        A pair counts as compatible while it is checked, which ends recursion. If it then fails, the results that
        may depend on that assumption are dropped.
        """
        if reader.schema is True:
            return []
        writer = _flattened(writer)
        key = (id(reader.schema), frozenset(id(node.schema) for node in writer), split)
        if key in self._assumed or key in self._failed:
            return self._failed.get(key, [])
        count = len(self._assumed)
        self._assumed[key] = None
        problems = list(dict.fromkeys(itertools.islice(self._problems(reader, writer, split), _PROBLEMS_MAX)))
        if problems:
            self._failed[key] = problems
            while len(self._assumed) > count:
                self._assumed.popitem()
        return problems

    def _problems(self, reader: Node, writer: list[Node], split: Split) -> Iterator[Problem]:
        types = types_of(writer)
        if not types:
            return
        if (rejected := _rejected_values(reader, writer)) is not None:
            if rejected:
                yield "", f"the reader does not allow the writer's values {json_text.dump(rejected)}"
            return
        for part in _parts(reader):
            yield from self.check(part, writer, split)
        problems = list(itertools.islice(self._own_problems(reader, writer, types, split), _PROBLEMS_MAX))
        unions = [(node, node.keywords[name]) for node in writer for name in _UNIONS if name in node.keywords]
        unions = [(node, branches) for node, branches in unions if id(branches) not in split]
        if not problems or not unions:
            yield from problems
            return
        # The reader's keywords may still hold in each branch of a union. One that the reader shares is the most likely.
        node, branches = max(unions, key=lambda union: union[1] in map(reader.keywords.get, _UNIONS))
        for branch in branches:
            if problems := self.check(reader, [*writer, node.child(branch)], split | {id(branches)}):
                yield from problems
                return

    def _own_problems(self, reader: Node, writer: list[Node], types: set[str], split: Split) -> Iterator[Problem]:
        if reader.schema is False:
            yield "", "the writer allows it, but the reader does not"
            return
        allowed = types_of([reader])
        if missing := types - allowed:
            written = "any type" if types == TYPES else _names(missing)
            yield "", f"the writer allows {written}, but the reader only {_names(allowed)}"
        types = types & allowed
        yield from (("", reason) for reason in scalar_problems(reader, writer, types))
        if "object" in types:
            yield from self._properties(reader, writer)
            yield from self._other_properties(reader, writer)
            yield from self._required(reader, writer, split)
        if "array" in types:
            yield from self._items(reader, writer)
        for name in _UNIONS:
            if name in reader.keywords:
                yield from self._union(reader, name, writer, types, split)
        yield from self._conditions(reader, writer, split)

    def _below(self, step: str, readers: Iterable[Node], writer: Sequence[Node]) -> list[Problem]:
        return [(step + path, reason) for reader in readers for path, reason in self.check(reader, writer)]

    def _properties(self, reader: Node, writer: list[Node]) -> Iterator[Problem]:
        declared = dict.fromkeys(name for node in writer for name in node.keywords.get("properties", ()))
        for name in {**declared, **reader.keywords.get("properties", {})}:
            if self._is_lenient and not (name in declared and name in reader.keywords.get("properties", ())):
                continue
            reading = property_schemas(reader, name)
            writing = [schema for node in writer for schema in property_schemas(node, name)]
            if not (problems := self._below(f".{name}", reading, writing)):
                continue
            if name not in declared and all(node.schema in (True, {}) for node in writing):
                yield (
                    f".{name}",
                    "the reader adds this property, but the writer's open content model allows any value for it",
                )
            elif name not in reader.keywords.get("properties", ()) and reading[0].schema is False:
                yield (
                    f".{name}",
                    "the writer has this property, but the reader's closed content model does not allow it",
                )
            else:
                yield from problems

    def _other_properties(self, reader: Node, writer: list[Node]) -> Iterator[Problem]:
        """Check the properties that neither schema names. Two different patterns may match the same name."""
        own = other_properties(reader)
        for pattern, schema in own.items():
            if self._is_lenient and pattern is None:
                continue
            attempts = []
            for others in [other_properties(node) for node in writer] or [{None: reader.child(True)}]:
                if pattern is None:
                    sources = [source for each, source in others.items() if each is None or each not in own]
                else:
                    sources = [others[pattern]] if pattern in others else list(others.values())
                attempts.append([problem for source in sources for problem in self._below(".*", [schema], [source])])
            if all(attempts) and pattern is None and schema.schema is False:
                yield "", "the writer allows additional properties, but the reader's content model is closed"
            elif all(attempts):
                yield from min(attempts, key=len)
        if "propertyNames" in reader.keywords:
            names = [reader.child(_ONLY["string"]), *_subschemas(writer, "propertyNames")]
            yield from self._below(" (property names)", _subschemas([reader], "propertyNames"), names)

    def _required(self, reader: Node, writer: list[Node], split: Split) -> Iterator[Problem]:
        required = {name for node in writer for name in node.keywords.get("required", ())}
        for name in reader.keywords.get("required", ()):
            if name not in required and not _has_default(property_schemas(reader, name)):
                yield f".{name}", "the reader requires this property and has no default, but the writer may omit it"
        for name, needed in dependencies(reader):
            if not types_of(schema for node in writer for schema in property_schemas(node, name)):
                continue
            given = [each for node in writer for key, each in dependencies(node) if key == name]
            if isinstance(needed, Node):
                yield from self.check(needed, [*writer, *(each for each in given if isinstance(each, Node))], split)
            elif missing := set(needed).difference(required, *(each for each in given if isinstance(each, list))):
                yield f".{name}", f"the reader requires {', '.join(sorted(missing))} with it, but the writer does not"

    def _items(self, reader: Node, writer: list[Node]) -> Iterator[Problem]:
        tuples = [item_schemas(node) for node in (reader, *writer)]
        count = max(map(len, tuples))
        for index in range(min([count, *(int(node.keywords.get("maxItems", count)) for node in writer)])):
            reading, *writing = [schemas[min(index, len(schemas) - 1)] for schemas in tuples]
            yield from self._below("[]" if index == count - 1 else f"[{index}]", [reading], writing)

    def _union(self, reader: Node, name: str, writer: list[Node], types: set[str], split: Split) -> Iterator[Problem]:
        branches = [reader.child(branch) for branch in reader.keywords[name]]
        kinds = [types_of(_flattened([branch])) for branch in branches]
        if name == "oneOf" and sum(map(len, kinds)) > len(set().union(*kinds)):
            written = {keyword for node in writer for keyword in _UNIONS if keyword in node.keywords}
            if written == {"anyOf"}:
                yield "", "the writer's anyOf allows a value to match several branches, but the reader's oneOf does not"
        for kind in sorted(types - {"integer"} if "number" in types else types):
            narrowed, attempts = [*writer, reader.child(_ONLY[kind])], []
            for branch, allowed in zip(branches, kinds, strict=True):
                if kind in allowed:
                    attempts.append(self.check(branch, narrowed, split))
                    if not attempts[-1]:
                        break
            if not attempts:
                yield "", f"the writer allows {kind}, but no branch of the reader's {name} does"
            elif all(attempts):
                yield from min(attempts, key=len)

    def _conditions(self, reader: Node, writer: list[Node], split: Split) -> Iterator[Problem]:
        """Check the keywords that are compatible only if the writer has their counterpart."""
        keywords = reader.keywords
        for excluded in _subschemas([reader], "not"):
            is_disjoint = not types_of(_flattened([excluded, *writer]))
            if not is_disjoint and all(self.check(other, [excluded]) for other in _subschemas(writer, "not")):
                yield "", f"{_UNDECIDED} the reader's \"not\" excludes more than the writer's"
        for condition in _subschemas([reader], "if"):
            same = [
                node for node in writer if any(self._is_same(condition, each) for each in _subschemas([node], "if"))
            ]
            for name, known in (("then", [condition]), ("else", [])):
                for outcome in _subschemas([reader], name):
                    problems = self.check(outcome, [*writer, *known, *_subschemas(same, name)], split)
                    yield from ((path, f'{reason} (in the reader\'s "{name}")') for path, reason in problems)
        for wanted in _subschemas([reader], "contains"):
            same = [
                node
                for node in writer
                if keywords.get("minContains", 1) <= node.keywords.get("minContains", 1)
                and keywords.get("maxContains", math.inf) >= node.keywords.get("maxContains", math.inf)
            ]
            if not any(self._is_same(wanted, other) for other in _subschemas(same, "contains")):
                yield "", f"{_UNDECIDED} the reader's \"contains\" differs from the writer's"
        for name in ("unevaluatedProperties", "unevaluatedItems"):
            is_restricted = keywords.get(name, True) not in (True, {})
            if (
                is_restricted
                and not is_simple(reader)
                and not any(node.schema == reader.schema and not self.check(node, [reader]) for node in writer)
            ):
                yield "", f'{_UNDECIDED} a composed schema with "{name}" has changed'

    def _is_same(self, one: Node, other: Node) -> bool:
        return not self.check(one, [other]) and not self.check(other, [one])


def _subschemas(nodes: Iterable[Node], keyword: str) -> list[Node]:
    return [node.child(node.keywords[keyword]) for node in nodes if keyword in node.keywords]


def _parts(node: Node) -> list[Node]:
    """Return the other schemas that apply to the same value."""
    return [*node.targets(), *map(node.child, node.keywords.get("allOf", ()))]


def _flattened(nodes: Iterable[Node]) -> list[Node]:
    """Return the schemas with all their parts."""
    found: dict[int, Node] = {}
    pending = list(nodes)
    for node in pending:
        if node.schema is not True and id(node.schema) not in found:
            found[id(node.schema)] = node
            pending += _parts(node)
    return list(found.values())


def _has_default(nodes: list[Node]) -> bool:
    return any(isinstance(node.schema, dict) and "default" in node.schema for node in _flattened(nodes))


def _rejected_values(reader: Node, writer: list[Node]) -> list[Any] | None:
    """Return the values of the writer's enum that the reader rejects, or None if they cannot be tested."""
    values = next((found for node in writer if (found := enum_of(node)) is not None), None)
    if values is None:
        return None
    strings = {value for value in enum_of(reader) or () if isinstance(value, str)}
    rest = reader.child({key: value for key, value in reader.keywords.items() if key != "enum"}) if strings else reader
    try:
        # The validator searches an enum linearly, so strings are looked up in a set.
        suspects = [
            each for each in values if not (rest if isinstance(each, str) and each in strings else reader).accepts(each)
        ]
        return [value for value in suspects if all(node.accepts(value) for node in writer)]
    except (re.error, Unresolvable, UnknownType):
        return None


def _names(types: set[str]) -> str:
    return " or ".join(sorted(types - {"integer"} if "number" in types else types))
