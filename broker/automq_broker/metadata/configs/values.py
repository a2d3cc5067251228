"""The types of config values, and their parsing with Kafka's error messages."""

import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from enum import IntEnum
from typing import Final

from automq_broker.kernel.errors import ClientFault
from automq_broker.kernel.spelling import with_suggestions
from automq_broker.wire.codes import ErrorCode

INT_MAX: Final = (1 << 31) - 1
LONG_MAX: Final = (1 << 63) - 1

Value = bool | int | float | str | tuple[str, ...]


class ConfigType(IntEnum):
    """The data type of a config value, such as boolean or list, numbered as in DescribeConfigs responses."""

    BOOLEAN = 1
    STRING = 2
    INT = 3
    LONG = 5
    DOUBLE = 6
    LIST = 7


class BadValue(ValueError):
    """Raised when a config value is invalid.

    The message is Kafka's.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicConfig:
    """The name, type, default, valid values and description of one topic config.

    `synonym` is the broker setting that provides the default, or "".
    """

    name: str
    type: ConfigType
    default: str
    check: Callable[[Value], None]
    allowed: str
    doc: str
    synonym: str = ""


def any_value(value: Value) -> None:
    """Accept any value of the right type."""


def in_range(low: float, high: float) -> tuple[Callable[[Value], None], str]:
    """Return the check of a number, and the description of its valid values."""

    def check(value: Value) -> None:
        assert isinstance(value, int | float)
        if value < low:
            raise BadValue(f"Value must be at least {low}")
        if value > high:
            raise BadValue(f"Value must be no more than {high}")

    return check, f"[{low},...]" if high >= INT_MAX else f"[{low},...,{high}]"


def one_of(*words: str) -> tuple[Callable[[Value], None], str]:
    """Return the check of a string or a list, and the description of its valid values."""

    def check(value: Value) -> None:
        for word in value if isinstance(value, tuple) else (value,):
            if word not in words:
                raise BadValue(f"String must be one of: {', '.join(words)}")

    return check, f"[{', '.join(words)}]"


_WHOLE: Final = re.compile(r"[+-]?[0-9]+")
_DECIMAL: Final = re.compile(r"[+-]?([0-9]+\.?[0-9]*|\.[0-9]+)([eE][+-]?[0-9]+)?[fFdD]?")


def check_names(resource: str, names: Collection[str], known: Collection[str]) -> None:
    """Raise ClientFault(INVALID_CONFIG) with Kafka's message, extended to all unknown names and their suggestions."""
    if unknown := [name for name in names if name not in known]:
        raise ClientFault(
            ErrorCode.INVALID_CONFIG, f"Unknown {resource} config name: {with_suggestions(unknown, known)}"
        )


def parse_as(kind: ConfigType, check: Callable[[Value], None], name: str, text: str) -> Value:
    """Parse and check a value. `check` raises BadValue, which becomes ClientFault(INVALID_CONFIG)."""
    try:
        value = _PARSERS[kind](text.strip())
        check(value)
    except BadValue as error:
        raise ClientFault(
            ErrorCode.INVALID_CONFIG, f"Invalid value {text} for configuration {name}: {error}"
        ) from error
    return value


def _parse_boolean(text: str) -> bool:
    if text.lower() not in ("true", "false"):
        raise BadValue("Expected value to be either true or false")
    return text.lower() == "true"


def _parse_whole(text: str, high: int, kind: str) -> int:
    value = int(text) if _WHOLE.fullmatch(text) and len(text) <= 20 else None
    if value is None or not -high - 1 <= value <= high:
        raise BadValue(f"Not a number of type {kind}")
    return value


def _parse_double(text: str) -> float:
    if not _DECIMAL.fullmatch(text):
        raise BadValue("Not a number of type DOUBLE")
    return float(text.rstrip("fFdD"))


def _parse_list(text: str) -> tuple[str, ...]:
    """Parse a list and drop duplicates, as Kafka does. An empty string is an empty list; an empty item is refused."""
    if not text:
        return ()
    words = tuple(dict.fromkeys(word.strip() for word in text.split(",")))
    if "" in words:
        raise BadValue("values must not be empty.")
    return words


_PARSERS: Final[Mapping[ConfigType, Callable[[str], Value]]] = {
    ConfigType.BOOLEAN: _parse_boolean,
    ConfigType.STRING: lambda text: text,
    ConfigType.INT: lambda text: _parse_whole(text, INT_MAX, "INT"),
    ConfigType.LONG: lambda text: _parse_whole(text, LONG_MAX, "LONG"),
    ConfigType.DOUBLE: _parse_double,
    ConfigType.LIST: _parse_list,
}
