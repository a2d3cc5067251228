"""Selection of the reader for a key or value in Confluent's wire format."""

import json
from collections import Counter
from collections.abc import Callable
from functools import lru_cache
from typing import Final, NamedTuple
from uuid import UUID

from automq_broker.console.scan import Decoded
from automq_broker.kernel.errors import Retry
from automq_broker.schema_registry.framing import unframe
from automq_broker.schema_registry.registry import MALFORMED, Exchange, Registry, RegistryClient, Schema

_SCHEMAS_MAX: Final = 256
_REASON_MAX: Final = 300
_FALSE_GUIDS_MAX: Final = 8
"""Many binary formats start with byte 1.

After this many unknown GUIDs, a subject's payloads are no longer checked for one.
"""


class _Reader(NamedTuple):
    """The function that decodes records of one schema to JSON, with the schema's format, such as Avro or Protobuf."""

    format: str
    read: Callable[[bytes], bytes]


class Decoder:
    """Decodes record keys and values to JSON for the web console, with schemas fetched from a schema registry.

    Caches each lookup, also if the schema does not exist.

    `is_shared` means that the registry's login is not the user's own. Only the schemas of the record's topic are then
    used, because a user who can write a record with any id could otherwise learn the fields of every schema.
    """

    def __init__(self, registry: Registry | Exchange, *, is_shared: bool = False) -> None:
        self._is_shared = is_shared
        self._client = RegistryClient(registry)
        self._reader = lru_cache(_SCHEMAS_MAX)(self._load)
        self._false_guids = Counter[str]()

    def decode(self, data: bytes, header: bytes | None, subject: str = "") -> Decoded | None:
        """Decode a key or value. Return None if it refers to no schema."""
        schema_id, payload = unframe(data, header)
        is_guess = isinstance(schema_id, UUID) and not header
        if not schema_id or (is_guess and self._false_guids[subject] >= _FALSE_GUIDS_MAX):
            return None
        try:
            reader = self._reader(schema_id, subject)
            if isinstance(reader, str) and is_guess:
                self._false_guids[subject] += 1
                return None
            if isinstance(reader, str):
                return Decoded(f"schema {schema_id}", error=reader)
            return Decoded(f"{reader.format}, schema {schema_id}", json=reader.read(payload))
        except Retry as error:
            return Decoded(f"schema {schema_id}", error=str(error))
        except MALFORMED as error:
            return Decoded(f"schema {schema_id}", error=f"the record does not match the schema ({_reason(error)})")

    def _load(self, schema_id: int | UUID, subject: str) -> _Reader | str:
        """Return a reader for the schema, or an error message."""
        try:
            if self._is_shared and _topic_of(subject) not in map(
                _topic_of, self._client.subjects_of(schema_id, subject)
            ):
                return "no subject of this topic has the schema; `automq console` decodes with your own registry login"
            return _reader_of(self._client.schema(schema_id, subject))
        except MALFORMED as error:
            return _reason(error)


def _topic_of(subject: str) -> str:
    """Return the topic in TOPIC-key, TOPIC-value or TOPIC-RECORD, or "" for a record's name, which has no hyphen."""
    return subject.rpartition("-")[0]


def _reader_of(schema: Schema) -> _Reader:
    match schema.type:
        case "AVRO":
            from automq_broker.console.schemas.avro import AvroReader  # noqa: PLC0415 - in the child process only

            return _Reader("Avro", AvroReader(schema))
        case "PROTOBUF":
            from automq_broker.console.schemas.protobuf import ProtobufReader  # noqa: PLC0415

            return _Reader("Protobuf", ProtobufReader(schema))
        case "JSON":
            return _Reader("JSON Schema", _checked_json)
        case _:
            raise ValueError(f"the console does not support schemas of type {schema.type}")


def _checked_json(payload: bytes) -> bytes:
    json.loads(payload)
    return payload


def _reason(error: Exception) -> str:
    return str(error)[:_REASON_MAX] or type(error).__name__
