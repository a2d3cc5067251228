"""Caches the results of background checks for all clusters, and runs those checks one at a time.

COST: a call that hangs occupies a thread, and failovers need the same threads. With one call at a time, the checks of
any number of clusters occupy only a few.
"""

import asyncio
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass
from typing import Any, Final, TypeVar

from automq_operator.kube import KubeError
from automq_operator.observe.nodes.cloud_instances import ProviderError

T = TypeVar("T")
_TIMEOUT_S: Final = 20.0
_FAILURE_KEPT_S: Final = 60.0
"""How long the API server's failure is cached. A cloud provider's refusal is a result, and is cached like any other."""


@dataclass(frozen=True, slots=True)
class Failure:
    """The result of a check that was refused or got no response."""

    message: str


class CheckCache:
    """The results of background checks, by a key that the caller chooses."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._lock = asyncio.Lock()
        self._results: dict[Hashable, tuple[float, Any]] = {}
        """The time at which each result expires, and the result."""

    async def result(self, key: Hashable, kept_s: float, check: Callable[[], Awaitable[T]]) -> T | Failure:
        """Return the cached result, or run the check and cache its result for `kept_s`."""
        if not self._has(key):
            async with self._lock:
                if not self._has(key):
                    await self._run(key, kept_s, check)
        found: T | Failure = self._results[key][1]
        return found

    def _has(self, key: Hashable) -> bool:
        return key in self._results and self._clock() < self._results[key][0]

    async def _run(self, key: Hashable, kept_s: float, check: Callable[[], Awaitable[object]]) -> None:
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                found = await check()
        except ProviderError as error:
            found = Failure(str(error))
        except KubeError as error:
            found, kept_s = Failure(str(error)), _FAILURE_KEPT_S
        except TimeoutError:
            found, kept_s = Failure(f"no response in {_TIMEOUT_S:.0f} s"), _FAILURE_KEPT_S
        now = self._clock()
        self._results = {each: entry for each, entry in self._results.items() if now < entry[0]}
        self._results[key] = (now + kept_s, found)
