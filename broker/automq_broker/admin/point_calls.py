"""The admin API calls that take, list, extend and delete restore points."""

import asyncio
import logging
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final
from uuid import UUID

from automq_broker.concurrency.time_slicer import Priority, run_sliced
from automq_broker.contract.admin import refusals
from automq_broker.contract.admin.points import (
    DeletePointRequest,
    KeepPointRequest,
    PointDeleted,
    Points,
    PointTaken,
    RestorePoint,
    TakePointRequest,
)
from automq_broker.contract.admin.refusals import Refusal
from automq_broker.kernel.errors import ClientFault, NotMine, Refused, Retry
from automq_broker.kernel.steps import Steps
from automq_broker.metadata import points
from automq_broker.metadata.commands import CATCH_UP
from automq_broker.metadata.control.points import check_may_add
from automq_broker.metadata.keyspaces import POINTS, Point
from automq_broker.metadata.points import KeepPoint, RemovePoint
from automq_broker.metadata.state import State
from automq_broker.objects.keys import point_key
from automq_broker.ports import Clock, Metadata

audit = logging.getLogger("automq.audit")

PointRequest = TakePointRequest | KeepPointRequest | DeletePointRequest

_BY: Final = {"by": "(admin token)"}
_WAIT_S: Final = 1.0
"""How long a request waits for its point before it reports the progress."""
_QUEUED_MAX: Final = 10
_RESULTS_MAX: Final = 100
_CODES: Final[dict[int, str]] = {
    points.TOO_MANY: refusals.TOO_MANY_POINTS,
    points.UNKNOWN_POINT: refusals.UNKNOWN_POINT,
}


class PointRefused(Refused):
    """Raised when a call about restore points is refused. `code` is one of `contract.admin.refusals`."""

    def __init__(self, message: str, code: str) -> None:
        super().__init__(message)
        self.code = code


def list_points(state: State, now_ms: int) -> Steps[Points]:
    """GET /v1/points: the confirmed points."""
    pinned = yield from points.pinned_bytes(state)
    listed = [_described(point, now_ms, pinned.exclusive[point.number]) for point in points.confirmed(state)]
    return Points(points=tuple(listed), pinned_bytes=pinned.total)


def _described(point: Point, now_ms: int, exclusive_bytes: int) -> RestorePoint:
    return RestorePoint(
        number=point.number,
        key=point_key(point.number, point.created_ms),
        created_ms=point.created_ms,
        age_ms=max(0, now_ms - point.created_ms),
        expires_ms=point.expires_ms,
        exclusive_bytes=exclusive_bytes,
    )


class PointCalls:
    """Changes restore points for administrators. `run` takes the requested points, one at a time, with `take`."""

    def __init__(self, metadata: Metadata, clock: Clock, take: Callable[[UUID, int], Awaitable[Point]]) -> None:
        self._metadata = metadata
        self._clock = clock
        self._take = take
        self._queue: asyncio.Queue[TakePointRequest] = asyncio.Queue()
        self._results: dict[UUID, asyncio.Future[Point | Refusal]] = {}

    async def change(self, request: PointRequest) -> PointTaken | RestorePoint | PointDeleted:
        """Carry out a request. Raises PointRefused, Retry, or NotMine if only the controller accepts it."""
        try:
            if isinstance(request, TakePointRequest):
                return await self._progress(request)
            return await (self._keep(request) if isinstance(request, KeepPointRequest) else self._delete(request))
        except ClientFault as fault:
            raise PointRefused(fault.message, _CODES.get(fault.code, "")) from fault

    async def run(self) -> None:
        """Take the requested points, forever."""
        while True:
            request = await self._queue.get()
            result: Point | Refusal
            try:
                result = await self._take(request.request_id, request.keep_ms)
                audit.info("restore point taken", extra={"point": result.number, "keep_ms": request.keep_ms, **_BY})
            except (ClientFault, NotMine, Refused, Retry) as error:
                code = _CODES.get(error.code, "") if isinstance(error, ClientFault) else ""
                result = Refusal(code=code, message=str(error))
                audit.warning("restore point failed", extra={"reason": str(error), **_BY})
            self._results[request.request_id].set_result(result)

    async def _progress(self, request: TakePointRequest) -> PointTaken:
        if not self._metadata.is_active_controller:
            raise NotMine("only the controller takes a restore point")
        earlier = points.of_request(self._metadata.state, request.request_id)
        if earlier is not None and earlier.is_confirmed:
            return PointTaken(is_finished=True, point=await self._describe(earlier))
        if request.request_id not in self._results:
            if earlier is not None:  # the collector removes it
                return PointTaken(is_finished=True, failure=Refusal(code="", message="the controller changed"))
            self._enqueue(request)
        pending = self._results[request.request_id]
        with suppress(TimeoutError):
            async with asyncio.timeout(_WAIT_S):
                await asyncio.shield(pending)
        if not pending.done():
            return PointTaken(is_finished=False)
        if isinstance(result := pending.result(), Refusal):
            return PointTaken(is_finished=True, failure=result)
        if POINTS.get(self._metadata.state, result.number) is None:
            gone = Refusal(code=refusals.UNKNOWN_POINT, message=f"restore point {result.number} is already deleted")
            return PointTaken(is_finished=True, failure=gone)
        return PointTaken(is_finished=True, point=await self._describe(result))

    def _enqueue(self, request: TakePointRequest) -> None:
        check_may_add(self._metadata.state)
        if self._queue.qsize() >= _QUEUED_MAX:
            raise Retry(f"{_QUEUED_MAX} restore points are waiting to be taken", 1.0)
        self._results[request.request_id] = asyncio.get_running_loop().create_future()
        self._queue.put_nowait(request)
        if len(self._results) > _RESULTS_MAX:  # the oldest is finished, because the queue is shorter
            del self._results[next(iter(self._results))]

    async def _keep(self, request: KeepPointRequest) -> RestorePoint:
        if not await self._is_known(request.number):
            raise _unknown(request.number)
        await self._metadata.submit(KeepPoint(number=request.number, until_ms=self._clock.now_ms() + request.keep_ms))
        if (point := POINTS.get(self._metadata.state, request.number)) is None:
            raise _unknown(request.number)
        audit.info("restore point kept", extra={"point": point.number, "expires_ms": point.expires_ms, **_BY})
        return await self._describe(point)

    async def _delete(self, request: DeletePointRequest) -> PointDeleted:
        if is_known := await self._is_known(request.number):
            await self._metadata.submit(RemovePoint(number=request.number))
            audit.info("restore point deleted", extra={"point": request.number, **_BY})
        return PointDeleted(is_changed=is_known)

    async def _is_known(self, number: int) -> bool:
        """Whether a point exists in the latest metadata."""
        await self._metadata.submit(CATCH_UP)
        return POINTS.get(self._metadata.state, number) is not None

    async def _describe(self, point: Point) -> RestorePoint:
        pinned = await run_sliced(points.pinned_bytes(self._metadata.state), Priority.URGENT)
        return _described(point, self._clock.now_ms(), pinned.exclusive[point.number])


def _unknown(number: int) -> PointRefused:
    return PointRefused(f"the cluster has no restore point {number}", refusals.UNKNOWN_POINT)
