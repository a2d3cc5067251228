"""Long computations as generators, which a caller can interrupt between any two steps.

Pure code cannot wait for the event loop, so it yields the cost of each step, and `concurrency.time_slicer` decides when
other work runs. A cost is an estimate in microseconds; a factor of two does not matter. Any shared state may change at a
`yield`, so iterate over a copy of a shared collection, and expect its items to be gone.
"""

from collections.abc import Callable, Generator, Iterable
from typing import Final, TypeAlias, TypeVar

T = TypeVar("T")
R = TypeVar("R")

Steps: TypeAlias = Generator[int, None, T]
"""A computation that yields the cost of each step and returns its result."""

_REPORTED_COST: Final = 100
"""Cheap steps are reported together, because a yield passes through every calling generator."""


def mapped(function: Callable[[T], R], items: Iterable[T], cost: int) -> Steps[list[R]]:
    """Return `function` of each item, where one call has this cost."""
    results, spent = [], 0
    for item in items:
        results.append(function(item))
        spent += cost
        if spent >= _REPORTED_COST:
            yield spent
            spent = 0
    yield spent
    return results


def collected(computations: Iterable[Steps[T]]) -> Steps[list[T]]:
    """Run computations one after the other and return their results. A comprehension cannot contain `yield from`."""
    results = []
    for steps in computations:
        result = yield from steps
        results.append(result)
    return results


def finish(steps: Steps[T]) -> T:
    """Run all steps without interruption. This is for callers that have no event loop to share."""
    try:
        while True:
            next(steps)
    except StopIteration as end:
        result: T = end.value
        return result
