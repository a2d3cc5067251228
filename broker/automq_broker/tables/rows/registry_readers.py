"""Selection of the reader for a value whose schema is in a schema registry.

SAFETY: a bad row is never converted again. So a record is bad only if the registry confirms that its schema does not
exist. A schema that cannot be used raises HaltedError, and every other failure raises UnavailableError.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from functools import cache, lru_cache
from typing import Any, Final
from uuid import UUID

from automq_broker.contract.tables import ERRORS_TOLERANCE, MESSAGE_NAME, SUBJECT, TableConfig
from automq_broker.kernel.errors import Retry
from automq_broker.schema_registry.avro import load_avro
from automq_broker.schema_registry.framing import is_framed_by_glue, unframe
from automq_broker.schema_registry.protobuf import ProtobufFile
from automq_broker.schema_registry.registry import (
    MALFORMED,
    Registry,
    RegistryClient,
    RegistryError,
    UnknownSchemaError,
    UnusableSchemaError,
)
from automq_broker.tables import TableVersion
from automq_broker.tables.errors import HaltedError, UnavailableError
from automq_broker.tables.rows.avro_versions import guarded
from automq_broker.tables.rows.protobuf import protobuf_reader
from automq_broker.tables.rows.readers import Reader
from automq_broker.tables.rows.schema_readers import schema_reader

Selection = tuple[Reader | str, bytes]
"""The reader of a value, or the reason why it has none, and the payload to read."""
_Select = Callable[[bytes | None], Selection]
"""Takes a payload that follows a schema id, or None to select the reader of values without an id."""

_SCHEMAS_MAX: Final = 256
_ID_MAX: Final = 2**31 - 1
_UNUSABLE: Final = (*(each for each in MALFORMED if each is not MemoryError), AttributeError)


def unusable(config: TableConfig, schema: str, problem: object) -> str:
    """Raise HaltedError for a schema that cannot be used, or return the bad rows' reason if the topic tolerates all."""
    reason = f"{schema} cannot be used: {problem}"
    if config.keeps_unfit_records:
        return reason
    raise HaltedError(f"{reason[:1000]}. Fix that, or set {ERRORS_TOLERANCE}=all to store its records as bad rows")


class RegistryReaders:
    """Fetches and caches the readers for the values of one topic."""

    def __init__(self, topic: str, registry: Registry | None, version: TableVersion, config: TableConfig) -> None:
        self._version = version
        self._config = config
        self._subject = config.subject or f"{topic}-value"
        self._registry_client = RegistryClient(registry, json_references=True) if registry else None
        self._load = lru_cache(_SCHEMAS_MAX)(self._load_schema)
        self._load_latest = lru_cache(1)(self._latest_reader)
        self._missing: dict[int | UUID, str] = {}

    def forget_missing(self) -> None:
        """Look up missing ids again. One of them may since have been assigned to a new schema."""
        self._missing.clear()

    def by_id(self, value: bytes, header: bytes | None) -> Selection:
        """Select the reader by the schema id in the header, or else at the start of the value."""
        schema_id, payload = unframe(value, header)
        if isinstance(schema_id, int) and not 0 < schema_id <= _ID_MAX:
            if is_framed_by_glue(value):
                return unusable(self._config, "the value's schema", "AWS Glue Schema Registry is not supported"), value
            return "the value has no schema id, neither at its start nor in a header", value
        if schema_id not in self._missing:
            try:
                return self._load(schema_id)(payload)
            except UnknownSchemaError as error:
                self._missing[schema_id] = f"schema {schema_id} is unknown: {error}"
            except UnusableSchemaError as error:  # not cached, because a missing reference can be restored
                self._missing[schema_id] = unusable(self._config, f"schema {schema_id}", error)
        return self._missing[schema_id], value

    def latest(self) -> Reader | str:
        """Return the reader of the subject's latest schema.

        Every call asks the registry, because a producer may register a version and use it at once.
        """
        try:
            with self._requests() as client:
                latest_id = client.latest_id(self._subject)
            return self._load_latest(latest_id)
        except UnusableSchemaError as error:
            return unusable(self._config, f"the latest schema of {self._subject}", error)
        except UnknownSchemaError as error:
            raise UnavailableError(f"register a schema for the subject {self._subject}: {error}") from error

    def has_subject(self) -> bool:
        """Ask the registry whether the subject exists."""
        with suppress(UnknownSchemaError), self._requests() as client:
            return client.latest_id(self._subject) > 0
        return False

    @contextmanager
    def _requests(self) -> Iterator[RegistryClient]:
        """Yield the client, and turn each failure that says nothing certain about the schema into UnavailableError."""
        if self._registry_client is None:
            raise HaltedError("the value type needs a schema registry; start the worker with --schema-registry")
        try:
            try:
                yield self._registry_client
            except UnknownSchemaError as error:
                if error.is_hidden:
                    raise RegistryError(str(error)) from error
                if not error.is_confirmed:
                    self._registry_client.check_url()
                raise
        except (UnknownSchemaError, UnusableSchemaError):
            raise
        except (Retry, *_UNUSABLE) as error:
            raise UnavailableError(str(error)) from error

    def _load_schema(self, schema_id: int | UUID) -> _Select:
        with self._requests() as client:
            schema = client.schema(schema_id, self._subject)
        found: Reader | str
        try:
            if schema.type == "PROTOBUF":
                return self._protobuf_selector(ProtobufFile(schema), str(schema_id))
            found = Reader(schema_reader(schema, self._version), str(schema_id))
        except _UNUSABLE as error:
            found = unusable(self._config, f"schema {schema_id}", error)
        return lambda payload: (found, payload or b"")

    def _latest_reader(self, latest_id: int) -> Reader | str:
        found = self._load(latest_id)(None)[0]
        with self._requests() as client:
            latest = client.schema(latest_id, self._subject)
            if isinstance(found, str) or latest.type != "AVRO":
                return found
            ids = client.version_ids(self._subject)
            others = {number: client.schema(each, self._subject) for number, each in ids.items() if each != latest_id}
        try:
            earlier = {number: load_avro(each) for number, each in others.items() if each.type == "AVRO"}
            return found._replace(read=guarded(found.read, load_avro(latest), earlier, self._ambiguous))
        except _UNUSABLE as error:
            return unusable(self._config, f"an earlier version of {self._subject}", error)

    def _ambiguous(self, version: int) -> str:
        """Raise HaltedError for a value that two versions read differently, or return the bad row's reason."""
        reason = (
            f"a value without a schema id fits both the latest schema of {self._subject} and its version {version}, "
            "which has other fields or another order"
        )
        if self._config.keeps_unfit_records:
            return reason
        raise HaltedError(
            f"{reason}. If one schema wrote all records that the table lacks, register it under a new subject, and "
            f"set {SUBJECT} to that. Otherwise set {ERRORS_TOLERANCE}=all to store such records as bad rows"
        )

    def _protobuf_selector(self, file: ProtobufFile, schema_id: str) -> _Select:
        @cache
        def reader_of(descriptor: Any) -> Reader | str:
            try:
                return Reader(protobuf_reader(file, descriptor, self._version), schema_id)
            except _UNUSABLE as error:
                return unusable(self._config, f"schema {schema_id}", error)

        def select(payload: bytes | None) -> Selection:
            if payload is None:
                return reader_of(self._named_message(file, schema_id)), b""
            try:
                descriptor, message = file.select(payload)
            except _UNUSABLE as error:
                return f"the value selects no message type of schema {schema_id}: {error}", payload
            return reader_of(descriptor), message

        return select

    def _named_message(self, file: ProtobufFile, schema_id: str) -> Any:
        """Return the message type of values that do not name theirs. Protobuf would decode them as almost any type."""
        name, names = self._config.message_name, file.message_names
        if not name and names and (len(names) == 1 or self._version is TableVersion.V1):
            name = names[0]
        try:
            return file.named(name)
        except KeyError:
            problem = f"has no message {name}" if name else f"has {len(names)} messages"
            raise HaltedError(
                f"schema {schema_id} {problem}; set {MESSAGE_NAME} to the type of the topic's values: {', '.join(names)}"
            ) from None
