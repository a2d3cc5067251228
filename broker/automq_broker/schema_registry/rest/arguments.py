"""Reads and validates the arguments of a request: its path, its query and its JSON body."""

import json
import re
from collections.abc import Mapping, Sequence
from functools import cached_property
from http import HTTPStatus
from typing import Any, Final, NoReturn, TypeVar
from urllib.parse import parse_qs
from uuid import UUID

from automq_broker.schema_registry.rest.messages import HttpError, Request
from automq_broker.schema_registry.store import extras
from automq_broker.schema_registry.store.errors import Code
from automq_broker.schema_registry.store.model import (
    LATEST,
    POLICY,
    Config,
    Format,
    Level,
    Mode,
    Reference,
    Schema,
    Show,
)

T = TypeVar("T")

_INTEGER: Final = re.compile(r"-?[0-9]{1,10}")
_INT_MAX: Final = 2**31 - 1
_STRUCTURE_BYTES_MAX: Final = 64 << 10
"""The most bytes of a body outside its strings. They decide how long parsing blocks the event loop."""
_EXTRAS_BYTES_MAX: Final = 64 << 10
_ALL_CONTEXTS: Final = re.compile(r"\A:[*.]:")
_DEFAULT_CONTEXT: Final = ":.:"
_BASE64: Final = re.compile(r"[A-Za-z0-9+/]+={0,2}")
_POLICIES: Final = ("STRICT", "LENIENT")
_UNSUPPORTED_CONFIGS: Final = (
    "alias",
    "compatibilityGroup",
    "defaultMetadata",
    "defaultRuleSet",
    "overrideMetadata",
    "overrideRuleSet",
    "validateFields",
    "validateRules",
)


class Arguments:
    """The arguments of one request. Reading an invalid one raises HttpError."""

    def __init__(self, request: Request, path: Mapping[str, str]) -> None:
        """`path` has the decoded values of the route's placeholders."""
        self.caller = request.caller
        self.path = path
        self.query = parse_qs(request.target.partition("?")[2])
        self._body = request.body

    @property
    def subject(self) -> str:
        """The subject in the path."""
        if self.path["subject"] == _DEFAULT_CONTEXT:
            raise HttpError(Code.INVALID_SUBJECT, "The subject is empty")
        return self.path["subject"].removeprefix(_DEFAULT_CONTEXT)

    @property
    def scope(self) -> str | None:
        """The subject of a config or a mode, or None for the global one."""
        return None if self.path.get("subject", _DEFAULT_CONTEXT) == _DEFAULT_CONTEXT else self.subject

    @property
    def version(self) -> int:
        """The version in the path."""
        text = self.path["version"]
        if text.lower() in ("latest", "-1"):
            return LATEST
        if not (_INTEGER.fullmatch(text) and 1 <= int(text) <= _INT_MAX):
            message = f"The specified version '{text}' is not a valid version id; allowed: 1 to {_INT_MAX}, and latest"
            raise HttpError(Code.INVALID_VERSION, message)
        return int(text)

    @property
    def schema_id(self) -> int:
        """The schema id in the path."""
        if not _INTEGER.fullmatch(text := self.path["id"]):
            raise HttpError(Code.SCHEMA_NOT_FOUND, f"Schema {text} not found")
        return int(text)

    def text(self, name: str) -> str:
        """Return a query parameter, or ""."""
        return self.query.get(name, [""])[0]

    def flag(self, name: str) -> bool:
        """Whether a query parameter is true. Confluent's Python client sends `True`."""
        return self.text(name).lower() == "true"

    @property
    def show(self) -> Show:
        """Which versions the query asks for. Confluent's Python client spells it `deleted_only`."""
        if self.flag("deletedOnly") or self.flag("deleted_only"):
            return Show.DELETED
        return Show.ALL if self.flag("deleted") else Show.LIVE

    @property
    def prefix(self) -> str:
        """The prefix of the subjects to list. Tools start it with `:*:` to search all contexts."""
        return _ALL_CONTEXTS.sub("", self.text("subjectPrefix"))

    def page(self, rows: Sequence[T]) -> Sequence[T]:
        """Return the rows that `offset` and `limit` select. A negative limit means all."""
        offset, limit = max(self._number("offset", 0), 0), self._number("limit", -1)
        return rows[offset:] if limit < 0 else rows[offset : offset + limit]

    def _number(self, name: str, default: int) -> int:
        if (text := self.text(name)) and not _INTEGER.fullmatch(text):
            raise HttpError(HTTPStatus.BAD_REQUEST, f"{name} must be an integer")
        return int(text) if text else default

    @cached_property
    def body(self) -> dict[str, Any]:
        """The JSON object in the body."""
        if not self._body.strip():
            raise HttpError(HTTPStatus.UNPROCESSABLE_ENTITY, "The request needs a JSON object as its body")
        if _has_large_structure(self._body):
            message = (
                f"The body has more than {_STRUCTURE_BYTES_MAX} bytes outside strings; send the schema as a string"
            )
            raise HttpError(HTTPStatus.REQUEST_ENTITY_TOO_LARGE, message)
        try:
            found = json.loads(self._body.decode("utf-8-sig"), parse_constant=_reject_constant)
        except (ValueError, RecursionError) as error:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"The body is not JSON in UTF-8: {error}") from None
        if not isinstance(found, dict):
            raise HttpError(HTTPStatus.BAD_REQUEST, "The body must be a JSON object")
        return found

    def schema(self, latest: Schema | None = None) -> Schema:
        """Return the schema in the body. If that has only metadata or rules, they replace those of `latest`."""
        body = self.body
        references = tuple(map(_reference, _field(body, "references", list) or ()))
        encoded = extras.encoded({name: _field(body, name, dict) for name in extras.NAMES})
        if len(encoded) > _EXTRAS_BYTES_MAX:
            raise HttpError(Code.SCHEMA_TOO_LARGE, f"metadata and ruleSet have more than {_EXTRAS_BYTES_MAX} bytes")
        if text := _field(body, "schema", str):
            return Schema(_field(body, "schemaType", str) or "AVRO", text, references, encoded)
        if latest is None or not encoded:
            raise HttpError(Code.INVALID_SCHEMA, 'Empty schema; send it as a string in the field "schema"')
        return latest.with_extras(encoded)

    @property
    def format(self) -> Format:
        """The format in which to return a schema. Clients that send a descriptor cache the response as a descriptor."""
        if (word := self.text("format").lower()) in (Format.RESOLVED, Format.SERIALIZED):
            return Format(word)
        sends_descriptor = self._body and _BASE64.fullmatch(_field(self.body, "schema", str) or "")
        return Format.SERIALIZED if sends_descriptor else Format.DEFAULT

    @property
    def imported_id(self) -> int | None:
        """The `id` in the body, or None. Clients send 0 or -1 for none."""
        number = _field(self.body, "id", int)
        return number if number is not None and number > 0 else None

    @property
    def imported_guid(self) -> str | None:
        """The `guid` in the body, or None."""
        try:
            return str(UUID(text)) if (text := _field(self.body, "guid", str)) else None
        except ValueError:
            raise HttpError(HTTPStatus.BAD_REQUEST, "guid must be a UUID") from None

    @property
    def wanted_version(self) -> int | None:
        """The `version` in the body, which may be LATEST, or None. Clients send 0 for none."""
        number = _field(self.body, "version", int)
        return number if number is not None and (number > 0 or number == LATEST) else None

    def config(self) -> Config:
        """Return the change of a config in the body."""
        for name in _UNSUPPORTED_CONFIGS:
            if self.body.get(name):
                raise HttpError(Code.OPERATION_NOT_PERMITTED, f"This registry does not support the config {name}")
        word = _field(self.body, "compatibility", str) or _field(self.body, "compatibilityLevel", str)
        normalize = _field(self.body, "normalize", bool)
        others = {POLICY: policy.upper()} if (policy := _field(self.body, POLICY, str)) is not None else {}
        if others and others[POLICY] not in _POLICIES:
            raise HttpError(
                Code.INVALID_LEVEL, f"Invalid compatibility policy. Valid values are {', '.join(_POLICIES)}"
            )
        if word is None and (normalize is not None or others):
            return Config(None, normalize, others)
        if (level := Level.__members__.get((word or "").upper())) is None:
            raise HttpError(Code.INVALID_LEVEL, f"Invalid compatibility level. Valid values are {', '.join(Level)}")
        return Config(level, normalize, others)

    def mode(self) -> Mode:
        """Return the mode in the body."""
        if (mode := Mode.__members__.get((_field(self.body, "mode", str) or "").upper())) is None:
            raise HttpError(Code.INVALID_MODE, f"Invalid mode. Valid values are {', '.join(Mode)}")
        return mode


def _has_large_structure(body: bytes) -> bool:
    if len(body) <= _STRUCTURE_BYTES_MAX:
        return False
    unescaped = body.replace(b"\\\\", b"").replace(b'\\"', b"")
    quotes = unescaped.count(b'"')
    return quotes > _STRUCTURE_BYTES_MAX or sum(map(len, unescaped.split(b'"')[::2])) > _STRUCTURE_BYTES_MAX


def _reject_constant(name: str) -> NoReturn:
    raise ValueError(f"{name} is not a number")


_TYPE_NAMES: Final = {str: "a string", int: "an integer", bool: "true or false", list: "an array", dict: "an object"}


def _field(parent: Mapping[str, Any], name: str, kind: type[T]) -> T | None:
    """Return a field of a JSON object, or None if it is missing or null."""
    value = parent.get(name)
    if value is None:
        return None
    if type(value) is not kind:
        raise HttpError(HTTPStatus.BAD_REQUEST, f"{name} must be {_TYPE_NAMES[kind]}")
    if isinstance(value, str):
        try:
            value.encode()
        except UnicodeEncodeError:
            raise HttpError(HTTPStatus.BAD_REQUEST, f"{name} contains half of a surrogate pair") from None
    return value


def _reference(given: object) -> Reference:
    fields = given if isinstance(given, dict) else {}
    name, subject, version = _field(fields, "name", str), _field(fields, "subject", str), _field(fields, "version", int)
    if not name or not subject or version is None:
        raise HttpError(Code.INVALID_SCHEMA, "Each reference needs a name, a subject and a version")
    return Reference(name, subject.removeprefix(_DEFAULT_CONTEXT), version)
