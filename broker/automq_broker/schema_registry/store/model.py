"""The arguments and results of registry operations."""

import sys
from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, StrEnum
from typing import Any, Final, NamedTuple

import cramjam

from automq_broker.schema_registry.store.extras import Summary, summary_of

LATEST: Final = -1
"""The version number that stands for a subject's highest version."""
VERSIONS_MAX: Final = 10_000
"""The number of versions, including soft-deleted ones, at which a subject accepts no more."""
POLICY: Final = "compatibilityPolicy"
_NO_EXTRAS: Final = Summary()


class Level(StrEnum):
    """A compatibility level."""

    NONE = "NONE"
    BACKWARD = "BACKWARD"
    BACKWARD_TRANSITIVE = "BACKWARD_TRANSITIVE"
    FORWARD = "FORWARD"
    FORWARD_TRANSITIVE = "FORWARD_TRANSITIVE"
    FULL = "FULL"
    FULL_TRANSITIVE = "FULL_TRANSITIVE"


class Mode(StrEnum):
    """Which changes a subject, or the whole registry, accepts."""

    READWRITE = "READWRITE"
    READONLY = "READONLY"
    READONLY_OVERRIDE = "READONLY_OVERRIDE"
    """As the global mode, it also overrides the modes of subjects."""
    IMPORT = "IMPORT"


class Format(StrEnum):
    """A value of the query parameter `format`."""

    DEFAULT = ""
    RESOLVED = "resolved"
    SERIALIZED = "serialized"


class Show(Enum):
    """Which versions a query considers. Deleted means soft-deleted."""

    LIVE = "live"
    ALL = "all"
    DELETED = "deleted"


class Reference(NamedTuple):
    """The version that a schema imports under `name`."""

    name: str
    subject: str
    version: int


@dataclass(slots=True, unsafe_hash=True)
class Schema:
    """What an id stands for. `type` is AVRO, PROTOBUF or JSON. A schema is a dictionary key, so it must not be changed."""

    type: str
    references: tuple[Reference, ...]
    extras: str
    """The fields `metadata` and `ruleSet` as one compact JSON object, or "". See `extras`."""
    compressed: bytes
    """The text. Uncompressed texts would be more than half of the registry's memory."""
    summary: Summary = field(compare=False)

    def __init__(self, type: str, text: str, references: tuple[Reference, ...] = (), extras: str = "") -> None:
        self.type, self.references, self.extras = sys.intern(type), references, extras
        self.summary = summary_of(extras) if extras else _NO_EXTRAS
        self.compressed = bytes(cramjam.snappy.compress_raw(text.encode(errors="surrogatepass")))

    @property
    def text(self) -> str:
        """The schema's text."""
        return bytes(cramjam.snappy.decompress_raw(self.compressed)).decode(errors="surrogatepass")

    def with_text(self, text: str) -> "Schema":
        """Return this schema with another text."""
        return Schema(self.type, text, self.references, self.extras)

    def with_extras(self, extras: str) -> "Schema":
        """Return this schema with other metadata and rules."""
        return Schema(self.type, self.text, self.references, extras)

    def has_text_of(self, other: "Schema") -> bool:
        """Whether two schemas differ at most in their metadata and rules."""
        return self.compressed == other.compressed and (self.type, self.references) == (other.type, other.references)


class Version(NamedTuple):
    """One version of a subject."""

    subject: str
    version: int
    id: int
    schema: Schema
    is_deleted: bool = False
    timestamp_ms: int | None = None
    guid: str = ""


@dataclass(frozen=True, slots=True)
class Config:
    """The settings of a subject, or the global ones. None means that a setting is not set."""

    level: Level | None = None
    normalize: bool | None = None
    others: Mapping[str, Any] = field(default_factory=dict)
    """Further JSON fields: POLICY, and those that another registry stored, which have no effect."""

    @property
    def is_lenient(self) -> bool:
        """Whether JSON Schemas may gain and lose properties in any content model."""
        return str(self.others.get(POLICY)).upper() == "LENIENT"
