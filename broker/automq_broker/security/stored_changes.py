"""Compares two versions of a table in the metadata, so that an index parses only the entries that have changed."""

from collections.abc import Collection
from itertools import filterfalse
from typing import TypeVar

T = TypeVar("T")


def removed_and_added(old: Collection[T], new: Collection[T]) -> tuple[list[T], list[T]]:
    """Return the entries that only `old` has, and those that only `new` has. Pass the keys or items of two mappings.

    COST: about a millisecond for 20 000 entries. Unlike the log's records, a comparison also covers a reloaded state.
    """
    added = list(filterfalse(old.__contains__, new))
    has_only_grown = len(old) + len(added) == len(new)
    return [] if has_only_grown else list(filterfalse(new.__contains__, old)), added
