"""Encodes frozen dataclasses as JSON text, for metadata rows that are stored as config values.

A field may be a bool, int, str, UUID, StrEnum, dataclass, or a tuple or str-keyed mapping of those. A field that has its
default value is left out, so a default must never change.
"""

import json
from collections.abc import Mapping
from dataclasses import MISSING, fields, is_dataclass
from enum import Enum
from functools import cache
from typing import Any, TypeVar, cast, get_args, get_origin, get_type_hints
from uuid import UUID

from automq_broker.kernel.errors import Refused

T = TypeVar("T")


def encode(value: object) -> str:
    """Return the JSON text of a dataclass, or of a tuple or mapping of such fields."""
    return json.dumps(_plain(value), separators=(",", ":"), sort_keys=True)


def decode(kind: type[T], text: str) -> T:
    """Return the value that `encode` wrote. Raises Refused for a field or a name that this release does not know."""
    try:
        return cast("T", _typed(kind, json.loads(text)))
    except (ValueError, KeyError, TypeError, AttributeError) as unknown:
        raise Refused(f"a metadata row is damaged or comes from a newer release: {unknown!r}") from unknown


def _plain(value: Any) -> Any:
    if is_dataclass(value):
        present = ((each, getattr(value, each.name)) for each in fields(value))
        return {each.name: _plain(item) for each, item in present if each.default is MISSING or item != each.default}
    if isinstance(value, tuple):
        return [_plain(item) for item in value]
    if isinstance(value, Mapping):
        return dict(value)
    return str(value) if isinstance(value, UUID) else value


def _typed(kind: Any, value: Any) -> Any:
    if get_origin(kind) is tuple:
        item = get_args(kind)[0]
        return tuple(value) if item in (int, str) else tuple(_typed(item, each) for each in value)
    if not isinstance(kind, type):
        return value
    if is_dataclass(kind):
        hints = _hints(kind)
        return kind(**{name: _typed(hints[name], item) for name, item in value.items()})
    return kind(value) if issubclass(kind, Enum | UUID) else value


@cache
def _hints(kind: type) -> dict[str, Any]:
    return get_type_hints(kind)
