"""The types, errors and limits that the schema formats share."""

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple, Protocol

from automq_broker.kernel.errors import AutomqError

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


class Parsed(NamedTuple):
    """The forms of a valid schema. `text` is stored by default, and `normal_text` with `normalize=true`.

    Two schemas with the same identity differ only in formatting. An identity covers neither the type nor the references.
    It is never stored, so it may change between releases.
    """

    text: str
    identity: bytes
    normal_text: str
    normal_identity: bytes


class Format(Protocol):
    """The functions of a format's module. Both raise InvalidSchema."""

    def parse(self, source: Source) -> Parsed:
        """Validate a schema, and return its forms."""

    def incompatibilities(self, reader: Source, writer: Source) -> list[str]:
        """Return why `reader` cannot read data written with `writer`. Each message names a field and a reason."""


def digest(content: str | bytes) -> bytes:
    """Return the identity of a schema's canonical form."""
    data = content.encode(errors="surrogatepass") if isinstance(content, str) else content
    return hashlib.sha256(data).digest()[:16]
