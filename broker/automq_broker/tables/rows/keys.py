"""The identity of a row in an upsert table, which is the key of its record."""

import json
import re
from collections import defaultdict
from contextlib import suppress
from typing import Any, Final

import pyarrow as pa
import pyarrow.compute as pc

from automq_broker.tables import KEY_SEPARATOR, SCHEMA_ID_BYTES, losses
from automq_broker.tables.rows.readers import Reader
from automq_broker.tables.rows.registry_readers import RegistryReaders

_SCHEMA: Final = re.compile(r'\s*\{\s*"schema"\s*:\s*')
_PAYLOAD: Final = re.compile(r'\s*,\s*"payload"\s*:\s*')
_UNDECODABLE: Final = (ValueError, OverflowError)
"""OverflowError is raised for a date outside the years 1 to 9999."""
_decode_prefix: Final = json.JSONDecoder().raw_decode
_TIME_LIMITS: Final = ("0001-01-01 00:00:00", "9999-12-31 23:59:59.999999")


def _text(value: object) -> str:
    """Return the text of a value that JSON has no type for. Raises OverflowError if other keys may have the same."""
    text = str(value)
    if text.startswith(_TIME_LIMITS):  # every timestamp beyond a limit is converted to that limit
        raise OverflowError(text)
    return text


_encode: Final = json.JSONEncoder(ensure_ascii=False, separators=(",", ":"), default=_text).encode


class Keys:
    """Turns the keys of records into values of the column `_key`.

    A key's schema can change while the row stays the same, so it must not count. Of a key in Kafka Connect's JSON envelope,
    only the payload counts. A key with a schema id counts as the JSON of its fields, if `readers` are given and their subject
    exists: a binary number can look like a schema id. If the fields lose something, such as digits below a microsecond, the
    key's bytes count too (`KEY_SEPARATOR`). Any other key counts as it is.
    """

    def __init__(self, readers: RegistryReaders | None) -> None:
        self._readers = readers
        self._has_subject = False
        self._prefix: bytes | None = None
        """The last envelope's bytes before its payload."""

    def identities(self, keys: Any) -> Any:
        """Convert a binary array, in which null stays null. Raises UnavailableError while the registry cannot be used."""
        if self._readers is not None and pc.any(pc.starts_with(keys, "\0")).as_py():
            self._has_subject = self._has_subject or self._readers.has_subject()
            if self._has_subject:
                keys = pa.array(_decoded(self._readers, keys.to_pylist()), pa.binary())
        if not pc.any(pc.match_substring(keys, '"payload"')).as_py():
            return keys
        return pa.array([key and self._identity(key) for key in keys.to_pylist()], pa.binary())

    def _identity(self, key: bytes) -> bytes:
        if self._prefix is None or not key.startswith(self._prefix):
            self._prefix = _envelope_prefix(key)
        if self._prefix is None or not (rest := key[len(self._prefix) :].rstrip()).endswith(b"}"):
            return key
        return rest[:-1].strip()


def _decoded(readers: RegistryReaders, keys: list[bytes | None]) -> list[bytes | None]:
    """Return each key as JSON, or unchanged if it cannot be decoded."""
    readers.forget_missing()
    groups: dict[Reader, dict[bytes, bytes]] = defaultdict(dict)
    for key in set(keys):
        if key and key[0] == 0:
            reader, payload = readers.by_id(key, None)
            if not isinstance(reader, str):
                groups[reader][key] = payload
    texts: dict[bytes, bytes] = {}
    for reader, payloads in groups.items():
        try:
            texts.update(_as_json(reader, payloads))
        except _UNDECODABLE:
            for key, payload in payloads.items():
                with suppress(*_UNDECODABLE):
                    texts.update(_as_json(reader, {key: payload}))
    return [key and texts.get(key, key) for key in keys]


def _as_json(reader: Reader, payloads: dict[bytes, bytes]) -> dict[bytes, bytes]:
    """Return the identity of each key, given the payload of each."""
    with losses.of_keys() as inexact:
        rows = reader.read(list(payloads.values())).to_pylist()
    identities = {}
    for index, (key, fields) in enumerate(zip(payloads, rows, strict=True)):
        identities[key] = _encode(fields).encode()
        if index in inexact:
            identities[key] += KEY_SEPARATOR + key[SCHEMA_ID_BYTES:]
    return identities


def _envelope_prefix(key: bytes) -> bytes | None:
    text = key.decode("latin-1")  # an index into the text is then an index into the bytes
    if (start := _SCHEMA.match(text)) is None:
        return None
    try:
        schema, end = _decode_prefix(text, start.end())
    except (ValueError, RecursionError):
        return None
    payload = _PAYLOAD.match(text, end)
    return key[: payload.end()] if payload and isinstance(schema, dict) and "type" in schema else None
