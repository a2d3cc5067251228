"""Reads a JSON schema with its references, and resolves `$ref` among them. It reads no file and no address."""

import re
from collections.abc import Iterator
from typing import Any, Final, NamedTuple

from jsonschema import Draft4Validator, Draft6Validator, Draft7Validator, Draft201909Validator, Draft202012Validator
from jsonschema.exceptions import best_match
from referencing import Registry, Resource
from referencing.exceptions import Unresolvable
from referencing.jsonschema import specification_with

from automq_broker.schema_registry.formats import json_text
from automq_broker.schema_registry.formats.model import InvalidSchema, Source

_DRAFTS: Final = {
    "draft-04": Draft4Validator,
    "draft-06": Draft6Validator,
    "draft-07": Draft7Validator,
    "2019-09": Draft201909Validator,
    "2020-12": Draft202012Validator,
}
_REFERENCES: Final = ("$ref", "$dynamicRef", "$recursiveRef")
_ATOM: Final = re.compile(
    r"\\Q.*?(?:\\E|\Z)|\\[pPx]\{[^}]*+\}|\\.|\[\^?+\]?+(?:\\.|[^\]\\])*+\]|[$^]|\{[\d,]+\}", re.DOTALL
)
_GROUP: Final = re.compile(r"\(\?(?:P?<\w+>|<?[=!]|[>:]|[a-zA-Z-]+:?)")
_SPECIFICATIONS: Final = {draft: specification_with(draft.META_SCHEMA["$schema"]) for draft in _DRAFTS.values()}


class Node(NamedTuple):
    """A subschema, with the resolver of its references and the validator class of its draft."""

    schema: Any
    resolver: Any
    draft: Any

    @property
    def keywords(self) -> dict[str, Any]:
        """The keywords that apply. Before draft 2019-09, `$ref` replaces its siblings."""
        if isinstance(self.schema, bool):
            return {}
        is_replaced = "$ref" in self.schema and self.draft not in (Draft201909Validator, Draft202012Validator)
        return {"$ref": self.schema["$ref"]} if is_replaced else self.schema

    def child(self, schema: Any) -> "Node":
        """Return the node of a schema inside this one."""
        if isinstance(schema, dict) and isinstance(schema.get("$id", schema.get("id")), str):
            return Node(schema, self.resolver.in_subresource(_resource(schema, self.draft)), self.draft)
        return Node(schema, self.resolver, self.draft)

    def targets(self) -> Iterator["Node"]:
        """Yield the schemas that this one refers to. Raises InvalidSchema if one is missing."""
        for keyword in _REFERENCES:
            if (target := self.keywords.get(keyword)) is None:
                continue
            try:
                found = self.resolver.lookup(target)
            except (Unresolvable, ValueError):
                raise InvalidSchema(f"the {keyword} {target} is neither in the schema nor in its references") from None
            if not isinstance(found.contents, dict | bool):
                raise InvalidSchema(f"the {keyword} {target} does not point to a schema")
            yield Node(found.contents, found.resolver, _draft(found.contents, self.draft))

    def accepts(self, value: Any) -> bool:
        """Return whether a value is valid."""
        errors = self.draft({}, registry=Registry()).descend(value, self.schema, resolver=self.resolver)
        return next(errors, None) is None


def root_of(document: Any, source: Source) -> Node:
    """Return the node of a whole schema."""
    draft = _draft(document, Draft7Validator)
    root = _resource(document, draft)
    named = {
        name: _resource(json_text.load(text, f"the reference {name}"), draft)
        for name, text in source.references.items()
    }

    def retrieve(uri: str) -> Resource[Any]:
        """Find a reference with a relative name, which the resolver has joined to an `$id`, or a draft's own schema."""
        for name in sorted(named, key=len, reverse=True):
            if f"/{uri}".endswith("/" + name.lstrip("./")):
                return named[name]
        return {each.META_SCHEMA["$schema"].rstrip("#"): _resource(each.META_SCHEMA, each) for each in _SPECIFICATIONS}[
            uri
        ]

    base = root.id() or ""
    registry = Registry(retrieve=retrieve).with_resources([*named.items(), (base, root)])  # type: ignore[call-arg]
    return Node(document, registry.crawl().with_resource(base, root).crawl().resolver(base), draft)


def validate(document: Any, source: Source) -> None:
    """Raise InvalidSchema unless the schema is valid and all its references can be resolved.

    Many schemas in use mix the keywords of several drafts, so one that is valid in draft 7 or 4 passes too.
    """
    drafts = dict.fromkeys((Draft7Validator, _draft(document, Draft7Validator), Draft4Validator))
    if not any(draft(draft.META_SCHEMA).is_valid(document) for draft in drafts):
        error = best_match(Draft7Validator(Draft7Validator.META_SCHEMA).iter_errors(document))
        raise InvalidSchema(f"#/{'/'.join(map(str, error.absolute_path))}: {error.message}")
    pending, seen = [root_of(document, source)], set()
    while pending:
        node = pending.pop()
        if isinstance(node.schema, dict) and id(node.schema) not in seen:
            seen.add(id(node.schema))
            _check_patterns(node.schema)
            pending += node.targets()
            pending += map(node.child, _SPECIFICATIONS[node.draft].subresources_of(node.schema))


def _check_patterns(schema: dict[str, Any]) -> None:
    """Refuse a pattern that Java cannot compile. Only its structure counts, because Java has more escapes than Python."""
    for pattern in (schema.get("pattern"), *schema.get("patternProperties", ())):
        if isinstance(pattern, str):
            try:
                re.compile(_GROUP.sub("(", _ATOM.sub("x", pattern)))
            except re.error as error:
                raise InvalidSchema(f"the pattern {pattern} is invalid: {error.msg}") from None


def _draft(schema: Any, default: Any) -> Any:
    declared = str(schema.get("$schema")) if isinstance(schema, dict) else ""
    return next((draft for name, draft in _DRAFTS.items() if name in declared), default)


def _resource(schema: Any, default_draft: Any) -> Resource[Any]:
    return _SPECIFICATIONS[_draft(schema, default_draft)].create_resource(schema)
