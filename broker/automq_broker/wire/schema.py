"""The types that describe the fields and versions of Kafka protocol messages, for the generated message classes.

A message is one slotted class for all versions, plus a table of fields. Each row of the table mirrors Kafka's
definition: name, type, versions, nullable versions, tag and default. `codec` compiles the table into a reader and a
writer on the first use of each version.
"""

from dataclasses import dataclass
from typing import Any, ClassVar, NamedTuple
from uuid import UUID

ZERO_UUID = UUID(int=0)

UNBOUNDED = 1 << 15
"""The upper end of an open version range such as "3+". It is above every int16 version."""


class Versions(NamedTuple):
    """An inclusive range of Kafka API versions.

    It is empty when `last` < `first`.
    """

    first: int
    last: int

    @classmethod
    def parse(cls, text: str) -> "Versions":
        """Parse Kafka's notation: "3", "1-4", "3+", "none" or the empty string."""
        if text in ("", "none"):
            return cls(0, -1)
        if text.endswith("+"):
            return cls(int(text[:-1]), UNBOUNDED)
        first, _, last = text.partition("-")
        return cls(int(first), int(last or first))

    def has(self, version: int) -> bool:
        """Whether `version` lies in the range."""
        return self.first <= version <= self.last


class Array(NamedTuple):
    """The type of an array field in a Kafka message schema.

    Its items are a primitive (its Kafka name) or a struct (its class).
    """

    item: "str | type[Message]"


FieldType = str | type["Message"] | Array
"""A primitive's Kafka name ("int32", "string", "records", ...), a struct's class, or an Array."""


class NewDefault(NamedTuple):
    """A Kafka message field's default that is created anew for each message: an empty list or a struct.

    `make` creates it.
    """

    make: Any


class Field(NamedTuple):
    """The definition of one field of a Kafka protocol message: its name, type, versions, default and tag.

    `default` is the value in versions without the field, or a NewDefault.
    """

    name: str
    type: FieldType
    versions: str
    default: Any
    nullable: str = ""
    tag: int = -1
    tagged: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Schema:
    """The fields and versions of one Kafka protocol message or nested struct.

    `flexible` is the range of versions with compact lengths and tagged fields.
    """

    flexible: str
    fields: tuple[Field, ...]
    valid: str = "0+"


class Message:
    """The base class of all generated Kafka protocol messages.

    It provides equality and `repr` over the slots.
    """

    __slots__: tuple[str, ...] = ()
    SCHEMA: ClassVar[Schema]

    def __eq__(self, other: object) -> bool:
        if other.__class__ is not self.__class__:
            return NotImplemented
        return all(getattr(self, name) == getattr(other, name) for name in self.__slots__)

    __hash__ = None  # type: ignore[assignment]

    def __repr__(self) -> str:
        return f"{type(self).__name__}({', '.join(f'{name}={getattr(self, name)!r}' for name in self.__slots__)})"


class EncodedRows(list[Any]):
    """The items of an array of structs, each already encoded as `bytes` in the message's version.

    A handler uses it in place of a list of messages, to reuse rows of earlier responses.
    """

    __slots__ = ()


class _New:
    """The type of NEW, a default argument that makes a Kafka message's constructor create an empty list or struct."""

    __slots__ = ()

    def __repr__(self) -> str:
        return "NEW"


NEW: Any = _New()
"""The default of array and struct arguments, where None already means null."""
