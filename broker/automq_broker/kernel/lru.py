"""A least-recently-used cache with a limit on its total weight."""

from collections.abc import Callable
from typing import TypeVar

import cachetools

K = TypeVar("K")
V = TypeVar("V")


class LruCache(cachetools.LRUCache[K, V]):
    """An `LRUCache` that accepts a value above its limit, and keeps it until the next one is added.

    By default each entry weighs 1. `get` marks an entry as recently used; `peek` and `in` do not.
    """

    def __init__(self, weight_max: int, weigh: Callable[[V], int] | None = None) -> None:
        limit = max(weight_max, 1)
        super().__init__(limit, None if weigh is None else lambda value: min(weigh(value), limit))

    def peek(self, key: K) -> V | None:
        """Like `get`, but leave the eviction order unchanged."""
        return cachetools.Cache.__getitem__(self, key) if key in self else None
