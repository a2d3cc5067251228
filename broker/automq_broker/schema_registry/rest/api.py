"""The routes of Confluent's REST API. They run on the leader of `_schemas`, with the rights of the original caller.

Exporters, associations and encryption keys have no routes. Clients recognise a registry without them by the 404.
"""

import json
import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from http import HTTPStatus
from typing import Any, Final, TypeVar
from urllib.parse import unquote

from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.contract import release
from automq_broker.kernel.steps import Steps
from automq_broker.schema_registry.rest.arguments import Arguments
from automq_broker.schema_registry.rest.messages import BROKER, HttpError, Request, Response, encode, error_response
from automq_broker.schema_registry.rest.rights import Rights
from automq_broker.schema_registry.store.errors import Code, RegistryError, Unavailable
from automq_broker.schema_registry.store.model import Config, Format, Mode, Schema, Version
from automq_broker.schema_registry.store.registry import Registry
from automq_broker.security.acls import Operation

audit = logging.getLogger("automq.audit")

T = TypeVar("T")
Handler = Callable[["Api", Arguments], Awaitable[object]]
"""A route's handler. It returns a Response, or a value to send as JSON."""

RESPONSE_BYTES_MAX: Final = 32 << 20
_CACHED_SUBJECTS_MAX: Final = 100
_ACL_COST: Final = 5
_ROW_COST: Final = 5
_BYTES_PER_COST: Final = 100

_ROUTES: Final[dict[tuple[str, ...], dict[str, Handler]]] = {}
_CONSTANTS: Final[dict[str, object]] = {
    "": {},
    "contexts": ["."],
    "schemas/types": ["JSON", "PROTOBUF", "AVRO"],
    "v1/metadata/version": {"version": release.NUMBER, "commitId": ""},
}


def _route(method: str, *paths: str) -> Callable[[Handler], Handler]:
    def register(handler: Handler) -> Handler:
        for path in paths:
            _ROUTES.setdefault(tuple(path.split("/")[1:]), {})[method] = handler
        return handler

    return register


def _segments(request: Request) -> list[str]:
    """Return the decoded segments of the path. It is split first, because a subject may contain an encoded slash."""
    try:
        found = [unquote(each, errors="strict") for each in request.target.partition("?")[0].split("/") if each]
    except UnicodeDecodeError:
        raise HttpError(HTTPStatus.BAD_REQUEST, "The path is not percent-encoded UTF-8") from None
    return found[2:] if found[:2] in (["contexts", "."], ["contexts", ":.:"]) else found


def _resolve(request: Request) -> tuple[Handler, Arguments]:
    segments = _segments(request)
    for pattern, handlers in _ROUTES.items():
        if len(pattern) != len(segments):
            continue
        pairs = list(zip(pattern, segments, strict=True))
        if all(part == segment or part.startswith("{") for part, segment in pairs):
            if request.method not in handlers:
                raise HttpError(HTTPStatus.METHOD_NOT_ALLOWED, "HTTP 405 Method Not Allowed")
            path = {part[1:-1]: segment for part, segment in pairs if part.startswith("{")}
            return handlers[request.method], Arguments(request, path)
    raise HttpError(HTTPStatus.NOT_FOUND, "HTTP 404 Not Found")


def answer_without_store(request: Request) -> Response | None:
    """Return the response if any broker can give it: a constant, or the error for an unknown route."""
    try:
        if request.method == "GET" and (path := "/".join(_segments(request))) in _CONSTANTS:
            return Response(HTTPStatus.OK, encode(_CONSTANTS[path]))
        _resolve(request)
    except HttpError as error:
        return error.response
    return None


class Api:
    """Authorizes requests, runs them on this broker's registry, and writes changes to the audit log."""

    def __init__(self, registry: Registry, rights: Rights, now_ms: Callable[[], int]) -> None:
        self._registry = registry
        self._rights = rights
        self._now_ms = now_ms

    async def handle(self, request: Request) -> Response:
        """Return the response to a request. Raises Unavailable if another attempt or another broker may succeed."""
        try:
            handler, arguments = _resolve(request)
            result = await handler(self, arguments)
        except HttpError as error:
            return error.response
        except Unavailable:
            raise
        except RegistryError as error:
            return error_response(error.code, error.message)
        return result if isinstance(result, Response) else Response(HTTPStatus.OK, encode(result))

    @_route("GET", "/v1/metadata/id")
    async def _cluster_id(self, _given: Arguments) -> object:
        clusters = {"kafka-cluster": self._registry.cluster_id, "schema-registry-cluster": "schema-registry"}
        return {"scope": {"path": [], "clusters": clusters}, "id": ""}

    # --- schemas ------------------------------------------------------------------------------------------------

    @_route("GET", "/schemas")
    async def _search(self, given: Arguments) -> object:
        found = await self._registry.search(given.prefix, given.show, latest_only=given.flag("latestOnly"))
        return await _listing(given.page(await self._readable(given, found, _subject_of)), _version_json)

    @_route("GET", "/schemas/ids/{id}", "/schemas/guids/{guid}")
    async def _schema(self, given: Arguments) -> object:
        uses = await self._uses(given, _CACHED_SUBJECTS_MAX)
        body = _schema_json(await self._formatted(given, uses[0].schema)) | {
            "guid": given.path.get("guid", uses[0].guid)
        }
        readers = () if given.format is Format.RESOLVED else uses  # references have other ACLs
        return Response(HTTPStatus.OK, encode(body), tuple({each.subject for each in readers}))

    @_route("GET", "/schemas/ids/{id}/schema")
    async def _schema_text(self, given: Arguments) -> object:
        schema = await self._formatted(given, (await self._uses(given, 1))[0].schema)
        return Response(HTTPStatus.OK, schema.text.encode())

    @_route("GET", "/schemas/ids/{id}/subjects")
    async def _subjects_of_schema(self, given: Arguments) -> object:
        return await _listing(given.page(sorted({each.subject for each in await self._shown_uses(given)})), str)

    @_route("GET", "/schemas/ids/{id}/versions")
    async def _versions_of_schema(self, given: Arguments) -> object:
        uses = given.page(await self._shown_uses(given))
        return await _listing(uses, lambda each: {"subject": each.subject, "version": each.version})

    @_route("GET", "/schemas/guids/{guid}/ids")
    async def _ids_of_guid(self, given: Arguments) -> object:
        return [{"context": ".", "id": each.id} for each in await self._uses(given, 1)]

    async def _uses(self, given: Arguments, limit: int | None = None) -> list[Version]:
        """Return the versions with the path's id or GUID that the caller may read. There is at least one.

        COST: thousands of subjects may share one schema, such as that of a string key.
        """
        guid = given.path.get("guid")
        found = await (self._registry.by_guid(guid) if guid else self._registry.by_id(given.schema_id))
        if not (readable := await self._readable(given, found, _subject_of, limit)):
            raise self._rights.schema_denial(given.caller, found[0].subject)
        return readable

    async def _shown_uses(self, given: Arguments) -> list[Version]:
        with_deleted = given.flag("deleted")
        return [each for each in await self._uses(given) if with_deleted or not each.is_deleted]

    # --- subjects -----------------------------------------------------------------------------------------------

    @_route("GET", "/subjects")
    async def _subjects(self, given: Arguments) -> object:
        found = await self._registry.subjects(given.prefix, given.show)
        return await _listing(given.page(await self._readable(given, found, str)), str)

    @_route("GET", "/subjects/{subject}/versions")
    async def _versions(self, given: Arguments) -> object:
        subject = self._subject(given)
        if given.flag("deletedAsNegative"):
            return given.page(await self._registry.signed_versions(subject))
        return given.page(await self._registry.versions(subject, given.show))

    @_route("GET", "/subjects/{subject}/versions/{version}")
    async def _version(self, given: Arguments) -> object:
        found = await self._registry.version(self._subject(given), given.version, given.show)
        return await self._formatted_version(given, found)

    @_route("GET", "/subjects/{subject}/versions/{version}/schema")
    async def _version_text(self, given: Arguments) -> object:
        found = await self._registry.version(self._subject(given), given.version, given.show)
        return Response(HTTPStatus.OK, (await self._formatted(given, found.schema)).text.encode())

    @_route("GET", "/subjects/{subject}/versions/{version}/referencedby")
    async def _referenced_by(self, given: Arguments) -> object:
        return given.page(await self._registry.referenced_by(self._subject(given), given.version))

    @_route("GET", "/subjects/{subject}/metadata")
    async def _latest_with_metadata(self, given: Arguments) -> object:
        subject = self._subject(given)
        wanted = dict(zip(given.query.get("key", ()), given.query.get("value", ()), strict=False))
        versions = await self._registry.versions_of(subject, given.show)
        if (found := await run_sliced(_latest_with(versions, wanted))) is None:
            raise HttpError(Code.SCHEMA_NOT_FOUND, "Schema not found")
        return await self._formatted_version(given, found)

    @_route("GET", "/subjects/{subject}/ids")
    async def _ids(self, given: Arguments) -> object:
        """Serve the validation of records on other brokers. Confluent's API has no such route."""
        if given.caller != BROKER:
            raise HttpError(HTTPStatus.NOT_FOUND, "HTTP 404 Not Found")
        return await _listing(await self._registry.ids_of(given.subject), list)

    @_route("POST", "/subjects/{subject}")
    async def _lookup(self, given: Arguments) -> object:
        subject, schema = self._subject(given), self._given_schema(given)
        found = await self._registry.lookup(subject, schema, normalize=given.flag("normalize"), show=given.show)
        return await self._formatted_version(given, found)

    @_route("POST", "/subjects/{subject}/versions")
    async def _register(self, given: Arguments) -> object:
        subject, number, latest = self._subject(given, Operation.WRITE), given.wanted_version, None
        if not given.body.get("schema"):
            latest = await self._registry.latest_schema(subject)
        schema = self._given_schema(given, latest)
        if (schema_id := given.imported_id) is not None:  # all subjects share the ids
            self._rights.require_cluster(given.caller)
        started_ms = self._now_ms()
        found = await self._registry.register(
            subject,
            schema,
            normalize=given.flag("normalize"),
            schema_id=schema_id,
            number=number,
            guid=given.imported_guid,
            only_latest=latest is not None,
        )
        if (found.timestamp_ms or 0) >= started_ms:  # every producer registers its schema again when it starts
            _log_change(given, "schema registered", version=found.version, schema_id=found.id)
        return await self._formatted_version(given, found)

    @_route(
        "POST", "/compatibility/subjects/{subject}/versions", "/compatibility/subjects/{subject}/versions/{version}"
    )
    async def _test_compatibility(self, given: Arguments) -> object:
        subject, schema = self._subject(given), self._given_schema(given)
        number = given.version if "version" in given.path else None
        try:
            messages = await self._registry.incompatibilities(
                subject, schema, number, normalize=given.flag("normalize")
            )
        except RegistryError as error:
            if error.code is not Code.INVALID_SCHEMA or not given.flag("verbose"):
                raise
            messages = [error.message]
        return {"is_compatible": not messages} | ({"messages": messages} if given.flag("verbose") else {})

    @_route("DELETE", "/subjects/{subject}")
    async def _delete_subject(self, given: Arguments) -> object:
        permanent = given.flag("permanent")
        versions = await self._registry.delete_subject(self._subject(given, Operation.DELETE), permanent=permanent)
        _log_change(given, "subject deleted", permanent=permanent)
        return versions

    @_route("DELETE", "/subjects/{subject}/versions/{version}")
    async def _delete_version(self, given: Arguments) -> object:
        subject, permanent = self._subject(given, Operation.DELETE), given.flag("permanent")
        number = await self._registry.delete_version(subject, given.version, permanent=permanent)
        _log_change(given, "schema version deleted", version=number, permanent=permanent)
        return number

    # --- configs and modes --------------------------------------------------------------------------------------

    @_route("GET", "/config", "/config/{subject}")
    async def _config(self, given: Arguments) -> object:
        config = await self._registry.config(self._scope_to_read(given), or_global=given.flag("defaultToGlobal"))
        return _config_json(config, "compatibilityLevel")

    @_route("PUT", "/config", "/config/{subject}")
    async def _set_config(self, given: Arguments) -> object:
        scope, change = self._scope_to_change(given), given.config()
        await self._registry.set_config(scope, change)
        _log_change(
            given, "schema config changed", compatibility=change.level, normalize=change.normalize, **change.others
        )
        return _config_json(change, "compatibility")

    @_route("DELETE", "/config", "/config/{subject}")
    async def _delete_config(self, given: Arguments) -> object:
        previous = await self._registry.delete_config(self._scope_to_change(given))
        _log_change(given, "schema config deleted")
        return _config_json(previous, "compatibilityLevel")

    @_route("GET", "/mode", "/mode/{subject}")
    async def _mode(self, given: Arguments) -> object:
        return {"mode": await self._registry.mode(self._scope_to_read(given), or_global=given.flag("defaultToGlobal"))}

    @_route("PUT", "/mode", "/mode/{subject}")
    async def _set_mode(self, given: Arguments) -> object:
        scope, mode = self._scope_to_change(given), given.mode()
        if mode is Mode.IMPORT:
            self._rights.require_cluster(given.caller)
        await self._registry.set_mode(scope, mode, force=given.flag("force"))
        _log_change(given, "schema mode changed", mode=mode)
        return {"mode": mode}

    @_route("DELETE", "/mode", "/mode/{subject}")
    async def _delete_mode(self, given: Arguments) -> object:
        previous = await self._registry.delete_mode(self._scope_to_change(given))
        _log_change(given, "schema mode deleted")
        return {"mode": previous}

    # --- rights and formats -------------------------------------------------------------------------------------

    def _subject(self, given: Arguments, operation: Operation = Operation.DESCRIBE) -> str:
        """Authorize an operation on the path's subject, and return the subject."""
        self._rights.require(given.caller, operation, given.subject)
        return given.subject

    def _scope_to_read(self, given: Arguments) -> str | None:
        return None if given.scope is None else self._subject(given)

    def _scope_to_change(self, given: Arguments) -> str | None:
        if given.scope is None:
            self._rights.require_cluster(given.caller)
            return None
        return self._subject(given, Operation.ALTER_CONFIGS)

    def _given_schema(self, given: Arguments, latest: Schema | None = None) -> Schema:
        """Return the body's schema. The caller must be able to read its references, which error messages may quote."""
        schema = given.schema(latest)
        for reference in schema.references:
            self._rights.require(given.caller, Operation.DESCRIBE, reference.subject)
        return schema

    async def _readable(
        self, given: Arguments, rows: Iterable[T], subject_of: Callable[[T], str], limit: int | None = None
    ) -> list[T]:
        def steps() -> Steps[list[T]]:
            readable = []
            for row in rows:
                if self._rights.may_read(given.caller, subject_of(row)):
                    readable.append(row)
                if len(readable) == limit:
                    break
                yield _ACL_COST
            return readable

        return await run_sliced(steps(), Priority.HIGH)

    async def _formatted(self, given: Arguments, schema: Schema) -> Schema:
        return await self._registry.formatted(
            schema, given.format, partial(self._rights.require, given.caller, Operation.DESCRIBE)
        )

    async def _formatted_version(self, given: Arguments, version: Version) -> object:
        return _version_json(version._replace(schema=await self._formatted(given, version.schema)))


def _log_change(given: Arguments, event: str, **what: object) -> None:
    audit.info(event, extra={"subject": given.scope, **what, "by": given.caller.principal, "peer": given.caller.host})


def _subject_of(version: Version) -> str:
    return version.subject


def _latest_with(versions: Sequence[Version], wanted: dict[str, str]) -> Steps[Version | None]:
    """Find the latest version whose metadata has all wanted properties."""
    for version in reversed(versions):
        yield 1
        if version.schema.extras:
            yield _ROW_COST + len(version.schema.extras) // _BYTES_PER_COST
            metadata = json.loads(version.schema.extras).get("metadata")
            properties = metadata.get("properties") if isinstance(metadata, dict) else None
            if isinstance(properties, dict) and wanted.items() <= properties.items():
                return version
    return None


async def _listing(rows: Sequence[T], json_of: Callable[[T], object]) -> Response:
    """Encode rows as a JSON array, in slices."""

    def steps() -> Steps[Response]:
        body = bytearray(b"[")
        for index, row in enumerate(rows):
            encoded = encode(json_of(row))
            body += b"," + encoded if index else encoded
            if len(body) > RESPONSE_BYTES_MAX:
                message = f"The response exceeds {RESPONSE_BYTES_MAX >> 20} MiB; ask for less with offset and limit"
                raise HttpError(HTTPStatus.BAD_REQUEST, message)
            yield _ROW_COST + len(encoded) // _BYTES_PER_COST
        body += b"]"
        return Response(HTTPStatus.OK, bytes(body))

    return await run_sliced(steps())


def _schema_json(schema: Schema) -> dict[str, Any]:
    found: dict[str, Any] = {"schemaType": schema.type}
    if schema.references:
        found["references"] = [each._asdict() for each in schema.references]
    if schema.extras:
        found |= json.loads(schema.extras)
    return found | {"schema": schema.text}


def _version_json(version: Version) -> dict[str, Any]:
    found = {"subject": version.subject, "version": version.version, "id": version.id, "guid": version.guid}
    written = {} if version.timestamp_ms is None else {"ts": version.timestamp_ms}
    return found | _schema_json(version.schema) | written | {"deleted": version.is_deleted}


def _config_json(config: Config, level_field: str) -> dict[str, Any]:
    own = {level_field: config.level, "normalize": config.normalize}
    return {**config.others, **{name: value for name, value in own.items() if value is not None}}
