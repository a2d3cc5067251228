"""A blocking client that fetches schemas and their references from the configured schema registry.

SAFETY: the only part of a request that comes from a record is a number or a UUID. Redirects are not followed.
"""

import contextlib
import http.client
import json
import re
import time
from base64 import b64encode
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final, NamedTuple
from urllib.parse import quote
from uuid import UUID

from automq_broker.adapters.http_get import http_get
from automq_broker.contract.text import read_text
from automq_broker.kafka_client.tls import tls_context
from automq_broker.kernel.errors import Retry

_TIMEOUT_S: Final = 4.0
_PAUSE_S: Final = 5.0
_ANSWER_BYTES_MAX: Final = 4 << 20
_CONTEXTS_MAX: Final = 8
_REFERENCES_MAX: Final = 100
_UNAVAILABLE: Final = (408, 429, 502, 503, 504)
"""HTTP statuses that mean the registry is unavailable. A 500 may concern a single schema and must not block the others."""
_SCHEMA_NOT_FOUND: Final = 40403
_CONTEXT: Final = re.compile(r"^:\.[^:]+:")
"""Matches the start of a subject that is outside the default context, as in `:.east:orders-value`."""
MALFORMED: Final = (ValueError, TypeError, LookupError, EOFError, ArithmeticError, RecursionError, MemoryError)
"""Exceptions that the libraries raise for a malformed schema or payload."""

Exchange = Callable[[str], tuple[int, bytes]]
"""Requests a path of a registry's REST API, as `Registry.get` does."""


@dataclass(frozen=True, slots=True)
class Registry:
    """Connection settings of a schema registry. `credentials_file` holds `user:password`, or `Bearer TOKEN`.

    `user_info` (user:password) and `tls` (librdkafka's `ssl.` properties) apply where no file is given.
    """

    url: str
    credentials_file: str | None = None
    ca_file: str | None = None
    user_info: str = field(default="", repr=False)
    tls: Mapping[str, str] = field(default_factory=dict, repr=False, hash=False)

    def get(self, path: str) -> tuple[int, bytes]:
        """Return the status and the body for a path. Raises OSError and HTTPException."""
        url, ca_file = self.url.rstrip("/") + path, self.ca_file
        tls = tls_context(self.tls) if self.tls and not ca_file else None
        with http_get(url, ca_file=ca_file, timeout_s=_TIMEOUT_S, headers=self._headers(), tls=tls) as response:
            return response.status, response.read(_ANSWER_BYTES_MAX + 1)

    def _headers(self) -> dict[str, str]:
        headers = {"Accept": "application/vnd.schemaregistry.v1+json, application/json"}
        if self.credentials_file:
            credentials = read_text(Path(self.credentials_file)).encode().strip()
            token = re.fullmatch(rb"Bearer [\w.~+/=-]+", credentials)
            headers["Authorization"] = token[0].decode() if token else f"Basic {b64encode(credentials).decode()}"
        elif self.user_info:
            headers["Authorization"] = f"Basic {b64encode(self.user_info.encode()).decode()}"
        return headers


class Schema(NamedTuple):
    """An Avro, Protobuf or JSON Schema definition from the schema registry, with the schemas that it refers to.

    `references` maps names to schema texts, each after the schemas that it refers to. A Protobuf text is a
    base64-encoded descriptor if the registry serves one, and else the .proto file. `source` is always the .proto file.
    """

    type: str
    text: str
    references: dict[str, str]
    source: str = ""


class RegistryError(ValueError):
    """Raised when the server refuses a request, fails, or does not respond like a schema registry."""


class UnknownSchemaError(ValueError):
    """Raised when the server responds with 404, or with 403 if `is_hidden`.

    `is_confirmed` means that the response had a schema registry's error code for a missing schema. A wrong URL also
    gives a 404, but without that code.
    """

    def __init__(self, message: str, *, is_hidden: bool, is_confirmed: bool) -> None:
        super().__init__(message)
        self.is_hidden = is_hidden
        self.is_confirmed = is_confirmed


class UnusableSchemaError(ValueError):
    """Raised when the registry has a schema, but its values cannot be decoded with what the registry serves."""


class SchemaTooLargeError(UnusableSchemaError):
    """Raised when a schema exceeds the limit on its size or on the number of its references."""


class RegistryClient:
    """A client that fetches schemas from a Confluent-compatible schema registry.

    Raises ValueError if a schema cannot be fetched, and Retry while the registry is unavailable. The references of a
    JSON Schema are fetched only with `json_references`.
    """

    def __init__(self, registry: Registry | Exchange, *, json_references: bool = False) -> None:
        self._exchange = registry.get if isinstance(registry, Registry) else registry
        self._json_references = json_references
        self._outage = ""
        self._paused_until = 0.0

    def schema(self, schema_id: int | UUID, subject: str = "") -> Schema:
        """Fetch a schema with all its references. Ids are unique only within a context, which `subject` selects."""
        path = f"/schemas/{'guids' if isinstance(schema_id, UUID) else 'ids'}/{schema_id}"
        if not subject or isinstance(schema_id, UUID):
            return self._schema_at(path)
        try:
            return self._schema_at(f"{path}?subject={quote(subject, safe='')}", subject)
        except UnknownSchemaError as in_subject:
            # Some registries refuse the request if the schema belongs to another subject, as with RecordNameStrategy.
            context = _CONTEXT.match(subject)
            try:
                return self._schema_at(f"{path}?subject={quote(context[0])}" if context else path, subject)
            except UnknownSchemaError as error:
                raise (in_subject if in_subject.is_hidden else error) from None

    def subjects_of(self, schema_id: int | UUID, subject: str) -> set[str]:
        """Return the subjects that have a schema, without their context. `subject` selects the context of an id."""
        if isinstance(schema_id, UUID):
            ids = self._list(f"/schemas/guids/{schema_id}/ids")[:_CONTEXTS_MAX]
            paths = [
                _versions_path(each["id"], "" if each["context"] == "." else f":{each['context']}:") for each in ids
            ]
            versions = [version for path in paths for version in self._list(path)]
        else:
            versions = self._list(_versions_path(schema_id, subject)) or self._list(_versions_path(schema_id, ""))
        return {_CONTEXT.sub("", each["subject"]) for each in versions}

    def latest_id(self, subject: str) -> int:
        """Return the id of the subject's latest schema."""
        return int(self._get(f"/subjects/{quote(subject, safe='')}/versions/latest")["id"])

    def version_ids(self, subject: str) -> dict[int, int]:
        """Return the schema id of each version of the subject. Old records may have a version that is soft-deleted."""
        path = f"/subjects/{quote(subject, safe='')}/versions"
        status, body = self._request(f"{path}?deleted=true")
        if status != http.client.OK or not isinstance(versions := _json_of(body), list):
            raise RegistryError(f"the schema registry did not list the versions of the subject {subject} ({status})")
        return {each: int(self._get(f"{path}/{each}?deleted=true")["id"]) for each in map(int, versions)}

    def check_url(self) -> None:
        """Raise RegistryError unless the server is a schema registry."""
        status, body = self._request("/schemas/types")
        if status != http.client.OK or not isinstance(_json_of(body), list):
            raise RegistryError(f"the server did not list its schema types ({status}); check the schema registry's URL")

    def _schema_at(self, path: str, subject: str = "") -> Schema:
        found = self._get(path)
        if rules := [
            each for each in (found.get("ruleSet") or {}).get("encodingRules") or () if not each.get("disabled")
        ]:
            raise UnusableSchemaError(f"its values are encoded by the rule {rules[0].get('type')}")
        # Old records may need versions that have since been soft-deleted.
        schema_type, query = found.get("schemaType") or "AVRO", "deleted=true"
        text, source = found["schema"], ""
        if schema_type == "PROTOBUF":  # some registries refuse this format for the other types
            source, query = text, f"{query}&format=serialized"
            with contextlib.suppress(RegistryError):  # Karapace responds with 500 if the schema has references
                text = self._get(f"{path}{'&' if '?' in path else '?'}format=serialized")["schema"]
        if not found.get("references") or (schema_type == "JSON" and not self._json_references):
            return Schema(schema_type, text, {}, source)
        owner = found.get("subject") or subject or self._context_of_guid(path)
        return Schema(schema_type, text, self._references(found, owner, query, set()), source)

    def _context_of_guid(self, path: str) -> str:
        """Return the context of a schema as a subject's prefix, or "". The response for a GUID names no subject."""
        ids = _json_of(self._request(f"{path}/ids")[1]) if path.startswith("/schemas/guids/") else None
        contexts = [each["context"] for each in ids] if isinstance(ids, list) else []
        return f":{contexts[0]}:" if contexts and "." not in contexts else ""

    def _references(self, schema: dict[str, Any], owner: str, query: str, seen: set[str]) -> dict[str, str]:
        """Fetch a schema's references. One that names no context is in the context of `owner`, the schema's subject."""
        texts: dict[str, str] = {}
        context = _CONTEXT.match(owner)
        for each in schema.get("references") or ():
            if each["name"] in seen:
                continue
            seen.add(each["name"])
            if len(seen) > _REFERENCES_MAX:
                raise SchemaTooLargeError(f"the schema refers to more than {_REFERENCES_MAX} schemas")
            subject, version = each["subject"], int(each["version"])
            if context and not subject.startswith(":."):
                subject = context[0] + subject
            try:
                found = self._get(f"/subjects/{quote(subject, safe='')}/versions/{version}?{query}")
            except UnknownSchemaError as error:
                if error.is_hidden:
                    raise
                raise UnusableSchemaError(
                    f"it refers to version {version} of the subject {subject}, which the schema registry lacks or hides"
                ) from error
            texts |= self._references(found, found.get("subject") or subject, query, seen)
            texts[each["name"]] = found["schema"]
        return texts

    def _get(self, path: str) -> dict[str, Any]:
        return _schema_of(*self._request(path), path)

    def _list(self, path: str) -> list[Any]:
        """Return the list at a path, which is empty if the registry does not have it or hides it."""
        status, body = self._request(path)
        if status in (http.client.NOT_FOUND, http.client.FORBIDDEN):
            return []
        if status != http.client.OK or not isinstance(found := _json_of(body), list):
            raise RegistryError(f"the schema registry returned {status} and no list for {path}")
        return found

    def _request(self, path: str) -> tuple[int, bytes]:
        if time.monotonic() < self._paused_until:
            raise Retry(self._outage)
        try:
            status, body = self._exchange(path)
        except (OSError, http.client.HTTPException) as error:
            raise self._pause(f"cannot reach the schema registry: {error}") from error
        if status in _UNAVAILABLE:
            raise self._pause(f"the schema registry returned {status} {http.client.responses[status]}")
        return status, body

    def _pause(self, outage: str) -> Retry:
        self._outage = outage
        self._paused_until = time.monotonic() + _PAUSE_S
        return Retry(outage)


def _versions_path(schema_id: int, subject: str) -> str:
    return f"/schemas/ids/{schema_id}/versions?deleted=true" + (
        f"&subject={quote(subject, safe='')}" if subject else ""
    )


def _schema_of(status: int, body: bytes, path: str) -> dict[str, Any]:
    found = _json_of(body)
    if status != http.client.OK:
        message = f"the schema registry returned {status} {http.client.responses.get(status, '')} for {path}"
        if status not in (http.client.NOT_FOUND, http.client.FORBIDDEN):
            raise RegistryError(message)
        is_confirmed = isinstance(found, dict) and found.get("error_code") == _SCHEMA_NOT_FOUND
        raise UnknownSchemaError(message, is_hidden=status == http.client.FORBIDDEN, is_confirmed=is_confirmed)
    if len(body) > _ANSWER_BYTES_MAX:
        raise SchemaTooLargeError(f"the schema registry's response is larger than {_ANSWER_BYTES_MAX >> 20} MiB")
    if isinstance(found, dict) and "schema" in found:
        return found
    raise RegistryError(f"the response for {path} is not a schema; check the schema registry's URL")


def _json_of(body: bytes) -> object:
    with contextlib.suppress(ValueError):
        return json.loads(body)
    return None
