"""The records of `_schemas`. Keys and values are JSON, in the format that Confluent's registry and Karapace also use."""

import hashlib
import json
import sys
from collections.abc import Mapping
from enum import StrEnum
from typing import Any, Final, NamedTuple, TypeVar
from uuid import UUID

from automq_broker.kernel.errors import Corrupt
from automq_broker.schema_registry.store import extras
from automq_broker.schema_registry.store.model import Config, Level, Mode, Reference, Schema, Version

T = TypeVar("T")

Row = tuple[bytes, bytes | None]
"""An encoded key and value. None is a tombstone."""

_ENCODER: Final = json.JSONEncoder(separators=(",", ":"), ensure_ascii=False)


class Kind(StrEnum):
    """The `keytype` of a record."""

    SCHEMA = "SCHEMA"
    CONFIG = "CONFIG"
    MODE = "MODE"
    DELETE_SUBJECT = "DELETE_SUBJECT"
    """Soft-deletes the subject's earlier records, up to a version."""
    NOOP = "NOOP"


class Key(NamedTuple):
    """A decoded key. Registries spell it in several ways, which compaction treats as different keys."""

    kind: Kind
    subject: str | None
    version: int = 0


FLOOR_KEY: Final = Key(Kind.NOOP, "automq.ids")
"""The key of `Floor`. Other registries ignore its type."""


class Floor(NamedTuple):
    """The highest id that may have been issued, and the losses that it accounts for. See `ids`."""

    highest_id: int
    history: str
    wal_losses: int


class Stored(NamedTuple):
    """A version, and the fields of its record that this release does not know."""

    version: Version
    others: Mapping[str, Any] | None = None


Value = Stored | Config | Mode | Floor | int | None
"""An int is the version of DELETE_SUBJECT, and None is a tombstone."""


class Record(NamedTuple):
    """A decoded record. `spelling` is its key as it is stored."""

    key: Key
    spelling: bytes
    value: Value


def is_in_context(subject: str | None) -> bool:
    """Whether a subject belongs to one of Confluent's contexts, each of which has its own ids."""
    return subject is not None and subject.startswith(":.")


def guid_of(schema: Schema, salt: str = "") -> str:
    """Return the GUID that Confluent's registry derives from a schema's text, references, metadata and rules."""
    return _guid(schema, schema.summary.hashed + salt.encode())


def guids_of(version: Version) -> tuple[str, ...]:
    """Return the GUIDs by which records may name a version.

    The GUID of a schema with extras has two formulas: Confluent's, and that of release 0.4.0, which covered their JSON.
    Versions that Confluent wrote, or that were imported, have had both.
    """
    schema = version.schema
    if not schema.extras:
        return (version.guid,)
    both = guid_of(schema), _guid(schema, _utf8(schema.extras))
    return both if version.guid in both else (*both, version.guid)


def _guid(schema: Schema, end: bytes) -> str:
    digest = hashlib.md5(_utf8(schema.text), usedforsecurity=False)
    for name, subject, version in schema.references:
        digest.update(_utf8(name + subject) + version.to_bytes(4, "big", signed=True))
    digest.update(end)
    return str(UUID(bytes=digest.digest()))


def encode_key(key: Key) -> bytes:
    """Return the usual spelling of a key."""
    if key.kind is Kind.SCHEMA:
        return _json({"keytype": "SCHEMA", "subject": key.subject, "version": key.version, "magic": 1})
    return _json({"keytype": key.kind.value, "subject": key.subject, "magic": 0})


def encode(key: Key, value: Stored | Config | Mode | Floor | int) -> Row:
    """Return the record that stores a value."""
    fields: dict[str, Any] = {} if key.subject is None else {"subject": key.subject}
    if isinstance(value, Stored):
        fields |= _version_fields(value.version) | dict(value.others or {})
    elif isinstance(value, Config):
        known = {"compatibilityLevel": value.level, "normalize": value.normalize}
        fields |= {**value.others, **{name: each for name, each in known.items() if each is not None}}
    elif isinstance(value, Floor):
        fields = {"highestId": value.highest_id, "history": value.history, "walLosses": value.wal_losses}
    else:
        fields["mode" if isinstance(value, Mode) else "version"] = value
    return encode_key(key), _json(fields)


def decode(spelling: bytes, value: bytes) -> Record | None:
    """Decode a record, whose value is empty for a tombstone. Return None for an unused type. Raises Corrupt."""
    try:
        fields = _typed(json.loads(spelling), dict)
        if fields["keytype"] not in Kind.__members__:
            return None
        kind = Kind(fields["keytype"])
        is_global = kind not in (Kind.SCHEMA, Kind.DELETE_SUBJECT) and fields.get("subject") is None
        subject = None if is_global else sys.intern(_typed(fields["subject"], str))
        key = Key(kind, subject, _typed(fields["version"], int) if kind is Kind.SCHEMA else 0)
        if kind is Kind.NOOP and key != FLOOR_KEY:
            return None
        return Record(key, spelling, _decode_value(key, _typed(json.loads(value), dict)) if value else None)
    except (KeyError, TypeError, ValueError, OverflowError, RecursionError) as error:
        raise Corrupt(f"the record with the key {spelling[:200]!r} is invalid: {error!r}") from error


def _decode_value(key: Key, fields: dict[str, Any]) -> Value:
    fields.pop("subject", None)
    match key.kind:
        case Kind.SCHEMA:
            return _decode_version(key, fields)
        case Kind.CONFIG:
            level, normalize = fields.pop("compatibilityLevel", None), fields.pop("normalize", None)
            return Config(
                None if level is None else Level(level), None if normalize is None else bool(normalize), fields
            )
        case Kind.MODE:
            return Mode(fields["mode"])
        case Kind.DELETE_SUBJECT:
            return _typed(fields["version"], int)
        case Kind.NOOP:
            return Floor(_typed(fields["highestId"], int), fields["history"], fields["walLosses"])


def _decode_version(key: Key, fields: dict[str, Any]) -> Stored:
    take = fields.pop
    take("version", None)
    schema = Schema(
        take("schemaType", None) or "AVRO",
        _typed(take("schema"), str),
        tuple(
            Reference(_typed(each["name"], str), _typed(each["subject"], str), _typed(each["version"], int))
            for each in take("references", None) or ()
        ),
        extras.encoded({name: take(name) for name in extras.NAMES if name in fields}),
    )
    guid = _typed(take("guid", None) or guid_of(schema), str)
    schema_id, is_deleted = _typed(take("id"), int), bool(take("deleted", False))
    version = Version(key.subject or "", key.version, schema_id, schema, is_deleted, take("ts", None), guid)
    return Stored(version, dict(fields) if fields else None)


def _version_fields(version: Version) -> dict[str, Any]:
    schema = version.schema
    fields: dict[str, Any] = {"version": version.version, "id": version.id, "guid": version.guid}
    if schema.type != "AVRO":
        fields["schemaType"] = schema.type
    if schema.references:
        fields["references"] = [each._asdict() for each in schema.references]
    if version.timestamp_ms is not None:
        fields["ts"] = version.timestamp_ms
    return {**fields, **json.loads(schema.extras or "{}"), "schema": schema.text, "deleted": version.is_deleted}


def _typed(value: object, kind: type[T]) -> T:
    if not isinstance(value, kind):
        raise TypeError(f"expected {kind.__name__}, found {type(value).__name__}")
    return value


def _json(fields: Mapping[str, Any]) -> bytes:
    return _utf8(_ENCODER.encode(fields))


def _utf8(text: str) -> bytes:
    """Encode text. A lone surrogate becomes its JSON escape."""
    return text.encode(errors="backslashreplace")
