"""A schema's `metadata` and `ruleSet`, which `Schema.extras` holds as JSON. Only clients evaluate them.

Serializers send neither. So a request that leaves one out finds a version that has it, and a new version inherits it.
"""

import hashlib
import json
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from typing import Annotated, Any, Final, Literal, NamedTuple, TypeVar

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, Field, ValidationError, model_validator
from pydantic.alias_generators import to_camel

NAMES: Final = ("metadata", "ruleSet")
RULES_MAX: Final = 200
"""The number of rules of each kind."""
_VERSION: Final = "confluent:version"
"""The property in which the registry keeps the number of the version."""
_T = TypeVar("_T")


def _java_order(text: str) -> bytes:
    return text.encode("utf-16-be", errors="surrogatepass")


def _sorted_keys(mapping: dict[str, _T]) -> dict[str, _T]:
    return {key: mapping[key] for key in sorted(mapping, key=_java_order)}


_Text = Annotated[str, BeforeValidator(lambda each: json.dumps(each) if isinstance(each, int | float) else each)]
_Set = Annotated[tuple[_Text, ...], AfterValidator(lambda items: tuple(sorted(set(items), key=_java_order)))]
_Properties = Annotated[dict[str, _Text], AfterValidator(_sorted_keys)]


class _Model(BaseModel):
    """The fields as Confluent's Java classes read them, in the order in which a GUID covers them."""

    model_config = ConfigDict(alias_generator=to_camel, defer_build=True)

    @model_validator(mode="before")
    @classmethod
    def _without_nulls(cls, fields: Any) -> Any:
        return {name: each for name, each in fields.items() if each is not None} if isinstance(fields, dict) else fields


class _Metadata(_Model):
    tags: Annotated[dict[str, _Set], AfterValidator(_sorted_keys)] = {}
    properties: _Properties = {}
    sensitive: _Set = ()


class _Rule(_Model):
    name: _Text = ""
    doc: _Text = ""
    kind: Literal["TRANSFORM", "CONDITION"] = "TRANSFORM"
    mode: Literal["UPGRADE", "DOWNGRADE", "UPDOWN", "WRITE", "READ", "WRITEREAD"] = "WRITEREAD"
    type: _Text = ""
    tags: _Set = ()
    params: _Properties = {}
    expr: _Text = ""
    on_success: _Text = ""
    on_failure: _Text = ""
    disabled: bool = False


_Rules = Annotated[tuple[_Rule, ...], Field(max_length=RULES_MAX, fail_fast=True)]


class _RuleSet(_Model):
    migration_rules: _Rules = ()
    domain_rules: _Rules = ()
    encoding_rules: _Rules = ()
    enable_at: _Text = ""


class _Extras(_Model):
    metadata: _Metadata | None = None
    rule_set: _RuleSet | None = None


def encoded(fields: Mapping[str, Any]) -> str:
    """Return `Schema.extras` for the fields of a request or a record."""
    given = {name: fields[name] for name in NAMES if fields.get(name) is not None}
    return json.dumps(given, separators=(",", ":"), sort_keys=True) if given else ""


class Summary(NamedTuple):
    """What the registry needs to know about some extras. A digest is None for a missing part."""

    defect: str = ""
    """Why Java clients could not read them, or ""."""
    hashed: bytes = b""
    """What Confluent's registry adds to a schema's GUID."""
    metadata: bytes | None = None
    unnumbered_metadata: bytes | None = None
    """The digest of the metadata without the number of the version."""
    rules: bytes | None = None
    has_encoding_rules: bool = False
    """Whether clients encode whole payloads by a rule, for example to encrypt them."""

    def finds(self, stored: "Summary", *, inherits: bool) -> bool:
        """Return whether a request's extras mean the stored ones. With `inherits`, a missing part may be anything."""
        if not inherits:
            return (self.metadata, self.rules) == (stored.metadata, stored.rules)
        return self.metadata in (None, stored.metadata, stored.unnumbered_metadata) and self.rules in (
            None,
            stored.rules,
        )


@lru_cache(maxsize=16)  # COST: the versions of a subject usually share their extras
def summary_of(extras: str) -> Summary:
    """Parse `Schema.extras`."""
    if not extras:
        return Summary()
    try:
        parsed = _Extras.model_validate(json.loads(extras))
    except ValidationError as error:
        first, raw = error.errors()[0], extras.encode()
        return Summary(f"{'.'.join(map(str, first['loc']))}: {first['msg']}", raw, raw, raw, raw)
    metadata, rules = parsed.metadata, parsed.rule_set
    hashed = "".join("\1" + "".join(_texts(each)) for each in (metadata, rules) if each is not None)
    numbered = _digest(metadata)
    if metadata is not None:
        metadata.properties.pop(_VERSION, None)
    encodes = rules is not None and any(not each.disabled for each in rules.encoding_rules)
    return Summary("", hashed.encode(errors="replace"), numbered, _digest(metadata), _digest(rules), encodes)


def _digest(part: BaseModel | None) -> bytes | None:
    return None if part is None else hashlib.sha256(json.dumps(part.model_dump()).encode()).digest()[:16]


def _texts(value: Any) -> Iterator[str]:
    if isinstance(value, str | bool):
        yield value if isinstance(value, str) else "\1" * value
        return
    items: Iterable[Any] = value.items() if isinstance(value, dict) else value
    for item in (each for _, each in value) if isinstance(value, BaseModel) else items:
        yield from _texts(item)


def of_new_version(wanted: str, latest: str, number: int, *, adds_number: bool) -> str:
    """Return the extras of a new version: the request's, and the parts that it lacks from the latest version."""
    fields = json.loads(latest or "{}") | json.loads(wanted or "{}")
    metadata = fields.get("metadata") or {}
    properties = (metadata.get("properties") or {}) if isinstance(metadata, dict) else None
    if isinstance(properties, dict) and (adds_number or _VERSION in properties):
        fields["metadata"] = metadata | {"properties": properties | {_VERSION: str(number)}}
    return encoded(fields)
