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

_LEFT_TO_OTHERS: Final = 8
"""One object's GETs leave this part of the places to others: they may all hang until their timeout."""

_TURN_S: Final = 1.0
_TURN_GROWTH: Final = 8
"""A repeat waits so long for its turn, and so many times longer after each wait in vain. It may be of a part that the store
still hands out, and have met a stray 503."""

_MISSES_BELIEVED: Final = 5
"""One after the other, as many as one read tries: a stray 404 fails no reader, nor do many that come together."""

_MISSING_S: Final = 1.0
"""So long after the last of them an object counts as missing without another look."""

_MISSES_KEPT_S: Final = 10.0
"""COST: until then one more miss is enough."""


class Lapsed(AutomqError):
    """A GET is not repeated any more; a reader that still waits asks anew."""


class _Misses(NamedTuple):
    times: int
    reason: str
    at: float


class _Repeats:
    """The GETs of one object that have failed before. They go one by one until one of them gets through.

    First attempts do not wait for them: a store that keeps an object in chunks may withhold only some.
    """

    def __init__(self) -> None:
        self.is_failing = False
        self._turn = asyncio.Lock()

    @contextlib.asynccontextmanager
    async def turn(self, patience_s: float) -> AsyncIterator[bool]:
        """Tells whether the wait was in vain; the GET then goes out of turn."""
        try:
            async with asyncio.timeout(patience_s):
                await self._turn.acquire()
        except TimeoutError:
            is_in_vain = True
        else:
            is_in_vain = False
            try:
                if self.is_failing:
                    yield False
                    self.is_failing = False
                    return
            finally:
                self._turn.release()
        yield is_in_vain


class ColdLane:
    """Of one broker."""

    def __init__(self, store: Store, places: int) -> None:
        self._store = store
        self._places = asyncio.Semaphore(places)
        self._share = places - places // _LEFT_TO_OTHERS
        self._shares: WeakValueDictionary[ObjectId, asyncio.Semaphore] = WeakValueDictionary()
        self._repeats: WeakValueDictionary[ObjectId, _Repeats] = WeakValueDictionary()
        self._misses: OrderedDict[ObjectId, _Misses] = OrderedDict()

    async def answer(self, object_id: ObjectId, get: Callable[[], Awaitable[T]]) -> T:
        """The first one of `get`; raises Lapsed. No attempt is cut short, so a bucket that is merely slow still delivers."""
        ends_at = _now() + REPEATED_S
        repeats: _Repeats | None = None
        patience_s = _TURN_S

        async def attempt() -> T:
            nonlocal repeats, patience_s
            async with contextlib.nullcontext(False) if repeats is None else repeats.turn(patience_s) as is_in_vain:
                if is_in_vain:
                    patience_s *= _TURN_GROWTH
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
        async with self._shares.setdefault(object_id, asyncio.Semaphore(self._share)), self._places:
            before = self._recent_misses(object_id)
            if before is not None and before.times >= _MISSES_BELIEVED and _now() < before.at + _MISSING_S:
                raise NotFound(before.reason)
            try:
                answer = await get()
            except (BucketUnavailable, BucketDenied):
                await asyncio.sleep(_FAILED_S)
                raise
            except NotFound as missing:
                self._note_miss(object_id, str(missing), before.times if before else 0)
                raise
        self._misses.pop(object_id, None)
        return answer

    def _note_miss(self, object_id: ObjectId, reason: str, times_before: int) -> None:
        """It counts unless another one did while its GET was on the way."""
        times = known.times if (known := self._misses.pop(object_id, None)) else 0
        self._misses[object_id] = _Misses(times + 1 if times <= times_before else times, reason, _now())

    def _recent_misses(self, object_id: ObjectId) -> _Misses | None:
        while self._misses and next(iter(self._misses.values())).at + _MISSES_KEPT_S <= _now():
            self._misses.popitem(last=False)
        return self._misses.get(object_id)


def _now() -> float:
    return asyncio.get_running_loop().time()


__all__ = ["REPEATED_S", "ColdLane", "Lapsed"]
