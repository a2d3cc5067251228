"""Finds the records whose columns do not hold their value exactly, so that their rows can keep the original in `_raw`.

Values are converted one column at a time. A conversion that rounds, clamps or drops a value calls `note` with its index in
the column. A struct's fields have the indexes of the struct, and `of_elements` translates those of a list or a map. So the
caller of a reader gets the indexes of records from `collected`. Exact values cost nothing here.
"""

from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Final

_found: Final[ContextVar[set[int] | None]] = ContextVar("losses", default=None)
_counts_ambiguity: Final[ContextVar[bool]] = ContextVar("counts ambiguity", default=False)


def note(indexes: Iterable[int]) -> None:
    """Record that the values at these indexes lose something. Outside `collected`, this has no effect."""
    if (found := _found.get()) is not None:
        found.update(indexes)


def note_ambiguous(indexes: Iterable[int]) -> None:
    """Record that the values at these indexes convert to the same as others do. This counts only inside `of_keys`."""
    if _counts_ambiguity.get():
        note(indexes)


@contextmanager
def of_keys() -> Iterator[set[int]]:
    """As `collected`, for values that must stay distinct."""
    token = _counts_ambiguity.set(True)
    try:
        with collected() as found:
            yield found
    finally:
        _counts_ambiguity.reset(token)


@contextmanager
def collected() -> Iterator[set[int]]:
    """Yield the set of the indexes that are noted inside the block. An enclosing block does not get them."""
    found: set[int] = set()
    token = _found.set(found)
    try:
        yield found
    finally:
        _found.reset(token)


@contextmanager
def of_elements(offsets: Callable[[], Sequence[int]]) -> Iterator[None]:
    """Note each list that has an element which is noted inside the block. `offsets` returns where each list begins."""
    with collected() as elements:
        yield
    if elements:
        starts = offsets()
        note(bisect_right(starts, each) - 1 for each in elements)
