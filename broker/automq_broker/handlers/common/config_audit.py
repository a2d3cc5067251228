"""Formats a change of configs for the audit log, so that a former value can be looked up."""

from collections.abc import Callable, Iterable, Mapping
from typing import Final

_NOT_SET: Final = "(default)"


def changed_fields(
    current: Mapping[str, str],
    upserts: Mapping[str, str],
    deletes: Iterable[str],
    is_secret: Callable[[str], bool] = lambda _: False,
) -> dict[str, object]:
    """Return the names that are `set` and `unset`, and `old.NAME` and `new.NAME` for each changed value that is not secret."""
    fields: dict[str, object] = {"set": list(upserts), "unset": list(deletes)}
    for name, new in {**upserts, **dict.fromkeys(deletes, _NOT_SET)}.items():
        if (old := current.get(name, _NOT_SET)) != new and not is_secret(name):
            fields |= {f"old.{name}": old, f"new.{name}": new}
    return fields
