"""The types, errors and limits that the schema formats share."""

import hashlib
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from functools import wraps
from typing import Any, Final, NamedTuple, Protocol, TypeVar

from automq_broker.kernel.errors import AutomqError

T = TypeVar("T")

SCHEMA_BYTES_MAX: Final = 1_000_000
"""The size of one schema's text."""
TOTAL_BYTES_MAX: Final = 4_000_000
"""The size of a schema together with its transitive references."""
REFERENCES_MAX: Final = 500
"""The number of transitive references."""
DEPTH_MAX: Final = 200
"""The nesting of JSON objects and arrays, or of Protobuf messages."""
CPU_MAX_S: Final = 10.0
"""The CPU time to parse one schema, or to compare two."""
MEMORY_BYTES_MAX: Final = 256 << 20
"""The memory of the child process."""
_WORDS_MAX: Final = 32

Columns = dict[tuple[str, ...], str]
"""The type of each column, by the path of its field, that a schema's records have in an Iceberg table.

A type is `struct`, `list`, `map<KEY>`, `decimal(SCALE)`, the name of another of Iceberg's types, or ANY_TYPE.
"""
ANY_TYPE: Final = ""
"""The type of a field that the table adapts to its column, such as a union."""


class SchemaType(StrEnum):
    """A schema format, spelled as in the `schemaType` field of the REST API."""

    AVRO = "AVRO"
    PROTOBUF = "PROTOBUF"
    JSON = "JSON"


class InvalidSchema(AutomqError):
    """Raised when a schema cannot be parsed. The message names the cause, and is meant for the client."""


class LimitExceeded(InvalidSchema):
    """Raised when a schema exceeds a limit of size, depth, references, time or memory."""


class CheckerUnavailable(AutomqError):
    """Raised when the child process ended, hangs or did not start. The call may be retried."""


@dataclass(frozen=True, slots=True)
class Source:
    """A schema's text with everything that is needed to parse it.

    `references` maps the name of each direct or transitive reference to its text, in any order. `is_stored` marks a schema
    that a registry has accepted. It is parsed leniently, because that registry may have had other rules.
    """

    type: SchemaType
    text: str
    references: Mapping[str, str] = field(default_factory=dict)
    is_stored: bool = False
    forms: dict[object, Any] = field(default_factory=dict, init=False, repr=False, compare=False)
    """The results of the functions that are decorated with `once_per_source`."""


def once_per_source(function: Callable[[Source], T]) -> Callable[[Source], T]:
    """Keep a function's result in its source, so that a schema is parsed once for many comparisons."""

    @wraps(function)
    def remembering(source: Source) -> T:
        if function not in source.forms:
            source.forms[function] = function(source)
        result: T = source.forms[function]
        return result

    return remembering


class Conflicts(NamedTuple):
    """Why a new schema cannot read the data of an earlier one (`backward`), and why that cannot read its data."""

    backward: list[str]
    forward: list[str]


class Directions(NamedTuple):
    """What a compatibility level checks. `is_lenient` is the compatibility policy LENIENT."""

    backward: bool
    forward: bool
    is_lenient: bool = False


@dataclass(frozen=True, slots=True)
class Parsed:
    """The forms of a valid schema. `text` is stored by default, and `normal_text` with `normalize=true`.

    Two schemas with the same identity differ only in formatting. An identity covers neither the type nor the references.
    It is never stored, so it may change between releases.
    """

    text: str
    identity: bytes
    normal_text: str
    normal_identity: bytes
    words: tuple[str, ...]
    """Some words that occur in the text of every equal schema. Texts without them need not be parsed to find one."""
    syntax: str = field(default="", compare=False)
    """What a Protobuf schema declares, which its identities leave out. Java sends "" for both proto2 and editions."""


class Format(Protocol):
    """The functions of a format's module. They raise InvalidSchema."""

    def parse(self, source: Source) -> Parsed:
        """Validate a schema, and return its forms."""

    def incompatibilities(self, reader: Source, writer: Source, is_lenient: bool = False, /) -> list[str]:
        """Return why `reader` cannot read data written with `writer`. Each message names a field and a reason.

        `is_lenient` is the compatibility policy LENIENT, which only JSON Schema has.
        """

    def columns(self, source: Source) -> Columns:
        """Return the columns of a valid schema."""


def last_words(names: Iterable[str]) -> tuple[str, ...]:
    """Return `Parsed.words` for these names. The last come first, because a new version usually adds fields at its end."""
    plain = [each for each in names if each.isascii() and each.isidentifier()]  # they are never escaped
    return tuple(reversed(plain[-_WORDS_MAX:]))


def digest(content: str | bytes) -> bytes:
    """Return the identity of a schema's canonical form."""
    data = content.encode(errors="surrogatepass") if isinstance(content, str) else content
    return hashlib.sha256(data).digest()[:16]
