"""Sorts the rows of a large response in steps. One `sorted` of 20 000 ACLs would block the event loop for too long."""

import heapq
from collections.abc import Callable, Sequence
from typing import Any, Final, TypeVar

from automq_broker.kernel.steps import Steps, mapped

T = TypeVar("T")

_ITEMS_PER_STEP: Final = 250
_ITEM_COST: Final = 2


def in_order(items: Sequence[T], key: Callable[[T], Any] = lambda item: item) -> Steps[list[T]]:
    """Return `sorted(items, key=key)`."""
    runs = []
    for first in range(0, len(items), _ITEMS_PER_STEP):
        runs.append(sorted(items[first : first + _ITEMS_PER_STEP], key=key))
        yield len(runs[-1]) * _ITEM_COST
    if len(runs) == 1:
        return runs[0]
    return (yield from mapped(lambda item: item, heapq.merge(*runs, key=key), _ITEM_COST))
