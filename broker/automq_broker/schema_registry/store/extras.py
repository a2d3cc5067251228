"""A schema's `metadata` and `ruleSet`, which `Schema.extras` holds as JSON. Only clients evaluate them.

Serializers send neither. So a request that leaves one out finds a version that has it, and a new version inherits it.
"""

import json
from collections.abc import Iterable, Iterator, Mapping
from typing import Annotated, Any, Final, Literal, TypeVar

from pydantic import AfterValidator, BaseModel, BeforeValidator, ConfigDict, ValidationError, model_validator
from pydantic.alias_generators import to_camel

NAMES: Final = ("metadata", "ruleSet")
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


class _RuleSet(_Model):
    migration_rules: tuple[_Rule, ...] = ()
    domain_rules: tuple[_Rule, ...] = ()
    encoding_rules: tuple[_Rule, ...] = ()
    enable_at: _Text = ""


class _Extras(_Model):
    metadata: _Metadata | None = None
    rule_set: _RuleSet | None = None


def encoded(fields: Mapping[str, Any]) -> str:
    """Return `Schema.extras` for the fields of a request or a record."""
    given = {name: fields[name] for name in NAMES if fields.get(name) is not None}
    return json.dumps(given, separators=(",", ":"), sort_keys=True) if given else ""


def defect(extras: str) -> str:
    """Return why Java clients could not read these extras, or ""."""
    try:
        _Extras.model_validate(json.loads(extras or "{}"))
    except ValidationError as error:
        first = error.errors()[0]
        return f"{'.'.join(map(str, first['loc']))}: {first['msg']}"
    return ""


def _parsed(extras: str) -> _Extras | None:
    try:
        return _Extras.model_validate(json.loads(extras or "{}"))
    except ValidationError:
        return None


def hashed(extras: str) -> bytes:
    """Return what Confluent's registry adds to a schema's GUID for its extras."""
    if not extras or (parsed := _parsed(extras)) is None:
        return extras.encode()
    parts = (each for each in (parsed.metadata, parsed.rule_set) if each is not None)
    return "".join("\1" + "".join(_texts(each)) for each in parts).encode(errors="replace")


def _texts(value: Any) -> Iterator[str]:
    if isinstance(value, str | bool):
        yield value if isinstance(value, str) else "\1" * value
        return
    items: Iterable[Any] = value.items() if isinstance(value, dict) else value
    for item in (each for _, each in value) if isinstance(value, BaseModel) else items:
        yield from _texts(item)


def finds(wanted: str, stored: str, *, inherits: bool) -> bool:
    """Return whether a request's extras mean the stored ones. With `inherits`, a part that it lacks may be anything."""
    if wanted == stored or (inherits and not wanted):
        return True
    if not wanted or (ours := _parsed(wanted)) is None or (theirs := _parsed(stored)) is None:
        return False
    if inherits:
        ours.metadata, ours.rule_set = ours.metadata or theirs.metadata, ours.rule_set or theirs.rule_set
        if ours.metadata and theirs.metadata and _VERSION not in ours.metadata.properties:
            theirs.metadata.properties.pop(_VERSION, None)
    return ours == theirs


def of_new_version(wanted: str, latest: str, number: int, *, adds_number: bool) -> str:
    """Return the extras of a new version: the request's, and the parts that it lacks from the latest version."""
    fields = json.loads(latest or "{}") | json.loads(wanted or "{}")
    metadata = fields.get("metadata") or {}
    properties = (metadata.get("properties") or {}) if isinstance(metadata, dict) else None
    if isinstance(properties, dict) and (adds_number or _VERSION in properties):
        fields["metadata"] = metadata | {"properties": properties | {_VERSION: str(number)}}
    return encoded(fields)


def has_encoding_rules(extras: str) -> bool:
    """Return whether clients encode whole payloads by a rule, for example to encrypt them."""
    parsed = _parsed(extras) if extras else None
    return bool(parsed and parsed.rule_set and any(not each.disabled for each in parsed.rule_set.encoding_rules))
