"""Caches the schema ids of the subjects that this broker validates, and limits its requests to the registry's leader."""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Iterable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, Final
from uuid import UUID

from automq_broker.kernel.errors import Retry
from automq_broker.kernel.lru import LruCache
from automq_broker.ports import Clock
from automq_broker.schema_registry.store.errors import RegistryError
from automq_broker.wire.schema_ids import encode_id

REFRESH_S: Final = 60.0
"""The age at which ids in use are read again, which removes the permanently deleted ones. They are used meanwhile."""

PAUSE_S: Final = 0.05
"""The pause after a batch's lookup that found nothing new. The batches that arrive meanwhile share the next lookup."""

LOOKUPS_MAX: Final = 16
"""The lookups of a broker that run or pause at the same time."""

_LOOKUP_TIMEOUT_S: Final = 10.0
_CACHED_IDS_MAX: Final = 100_000


@dataclass(slots=True)
class _Entry:
    ids: frozenset[bytes]
    refresh_at: float


class SubjectIds:
    """Implements `ports.SchemaIds`. `ids_of` asks the registry's leader for a subject's ids and their GUIDs."""

    def __init__(
        self,
        ids_of: Callable[[str], Awaitable[Iterable[tuple[int, str]]]],
        clock: Clock,
        start_task: Callable[[str, Coroutine[Any, Any, None]], object],
    ) -> None:
        self._ids_of = ids_of
        self._clock = clock
        self._start_task = start_task
        self._cache = LruCache[str, _Entry](_CACHED_IDS_MAX, lambda entry: 1 + len(entry.ids))
        self._next: dict[str, asyncio.Future[frozenset[bytes] | str]] = {}
        """The result, or the reason for the failure, of each subject's lookup that is wanted but has not started."""
        self._awaited: set[str] = set()
        """The subjects in `_next` for which a batch waits. The others are refreshes, which must not hold a slot for long."""
        self._running: set[str] = set()
        self._slots = asyncio.Semaphore(LOOKUPS_MAX)

    def known(self, subject: str) -> frozenset[bytes]:
        """See `ports.SchemaIds`."""
        entry = self._cache.get(subject)
        if entry is None:
            return frozenset()
        if (now := self._clock.monotonic()) >= entry.refresh_at:
            entry.refresh_at = now + REFRESH_S
            self._schedule(subject)
        return entry.ids

    async def current(self, subject: str) -> frozenset[bytes]:
        """See `ports.SchemaIds`. SAFETY: a lookup that has already started may miss a schema, so it is never shared."""
        self._awaited.add(subject)
        result = await asyncio.shield(self._schedule(subject))
        if isinstance(result, str):
            raise Retry(result)
        return result

    def _schedule(self, subject: str) -> asyncio.Future[frozenset[bytes] | str]:
        if subject not in self._next:
            self._next[subject] = asyncio.get_running_loop().create_future()
        if subject not in self._running:
            self._running.add(subject)
            self._start_task(f"schema ids of {subject}", self._run(subject))
        return self._next[subject]

    async def _run(self, subject: str) -> None:
        while subject in self._next:
            async with self._slots:
                waiting, before = self._next.pop(subject), self._cache.peek(subject)
                is_awaited = subject in self._awaited
                self._awaited.discard(subject)
                result = await self._look_up(subject)
                waiting.set_result(result)
                if is_awaited and (isinstance(result, str) or result <= (before.ids if before else frozenset())):
                    await asyncio.sleep(PAUSE_S)
        self._running.remove(subject)

    async def _look_up(self, subject: str) -> frozenset[bytes] | str:
        try:
            async with asyncio.timeout(_LOOKUP_TIMEOUT_S):
                guids = await self._ids_of(subject)
        except RegistryError as error:
            return error.message
        except TimeoutError:
            return "it did not respond in time"
        ids = frozenset(_encoded(guids))
        self._cache[subject] = _Entry(ids, self._clock.monotonic() + REFRESH_S)
        return ids


def _encoded(guids: Iterable[tuple[int, str]]) -> Iterator[bytes]:
    """Yield the ids and GUIDs that a record can carry. A migrated `_schemas` may hold others."""
    for schema_id, guid in guids:
        with suppress(OverflowError):
            yield encode_id(schema_id)
        with suppress(ValueError):
            yield encode_id(UUID(guid))
