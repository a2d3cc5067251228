"""The GETs of cold reads: a few at a time, repeated for a while, and few of them for an object that is in trouble.

One object holds records of thousands of partitions, and each of their readers asks again every few seconds.
"""

import asyncio
import contextlib
from collections import OrderedDict
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import Final, NamedTuple, TypeVar
from weakref import WeakValueDictionary

from automq_broker.engine.store import Store
from automq_broker.kernel.errors import AutomqError
from automq_broker.kernel.ids import ObjectId
from automq_broker.ports import BucketDenied, BucketUnavailable, NotFound

T = TypeVar("T")

REPEATED_S: Final = 60.0
"""A failing GET outlives its readers, but not by more than this: those of withheld objects would add up and fill the lane."""

_FAILED_S: Final = 0.05
"""COST: so long a failed GET keeps its place in the lane. Thousands of reads may wait for the end of an outage, and each asks
again every few seconds."""

_MISSES_BELIEVED: Final = 5
"""As many as one read tries: a stray 404 fails no reader."""

_MISSING_S: Final = 1.0
"""So long after the last of them an object counts as missing without another look."""


class Lapsed(AutomqError):
    """A GET is not repeated any more; a reader that still waits asks anew."""


class _Misses(NamedTuple):
    times: int
    reason: str
    until: float


class _Repeats:
    """The GETs of one object that have failed before. They go one by one until one of them gets through.

    First attempts do not wait for them: a store that keeps an object in chunks may withhold only some.
    """

    def __init__(self) -> None:
        self.is_failing = False
        self._turn = asyncio.Lock()

    @contextlib.asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        async with self._turn:
            if self.is_failing:
                yield
                self.is_failing = False
                return
        yield


class ColdLane:
    """Of one broker."""

    def __init__(self, store: Store, places: int) -> None:
        self._store = store
        self._places = asyncio.Semaphore(places)
        self._repeats: WeakValueDictionary[ObjectId, _Repeats] = WeakValueDictionary()
        self._misses: OrderedDict[ObjectId, _Misses] = OrderedDict()

    async def answer(self, object_id: ObjectId, get: Callable[[], Awaitable[T]]) -> T:
        """The first one of `get`; raises Lapsed. No attempt is cut short, so a bucket that is merely slow still delivers."""
        ends_at = _now() + REPEATED_S
        repeats: _Repeats | None = None

        async def attempt() -> T:
            nonlocal repeats
            async with contextlib.nullcontext() if repeats is None else repeats.turn():
                if _now() >= ends_at:
                    raise Lapsed("the bucket does not hand it out")
                try:
                    return await self._in_a_place(object_id, get)
                except (BucketUnavailable, BucketDenied):
                    repeats = self._repeats.setdefault(object_id, _Repeats())
                    repeats.is_failing = True
                    raise

        return await self._store.until_answered(attempt)

    async def _in_a_place(self, object_id: ObjectId, get: Callable[[], Awaitable[T]]) -> T:
        """For one attempt: what the store withholds must not keep the lane from what the store hands out."""
        async with self._places:
            if (misses := self._recent_misses(object_id)) is not None and misses.times >= _MISSES_BELIEVED:
                raise NotFound(misses.reason)
            try:
                answer = await get()
            except (BucketUnavailable, BucketDenied):
                await asyncio.sleep(_FAILED_S)
                raise
            except NotFound as missing:
                before = self._misses.pop(object_id, None)
                self._misses[object_id] = _Misses(before.times + 1 if before else 1, str(missing), _now() + _MISSING_S)
                raise
        self._misses.pop(object_id, None)
        return answer

    def _recent_misses(self, object_id: ObjectId) -> _Misses | None:
        while self._misses and next(iter(self._misses.values())).until <= _now():
            self._misses.popitem(last=False)
        return self._misses.get(object_id)


def _now() -> float:
    return asyncio.get_running_loop().time()


__all__ = ["REPEATED_S", "ColdLane", "Lapsed"]
