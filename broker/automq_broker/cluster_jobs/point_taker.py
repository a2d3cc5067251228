"""Takes a restore point on the active controller: pins it during a cut, stores its object, and then confirms it."""

import asyncio
import contextlib
import random
from dataclasses import replace
from typing import Final
from uuid import UUID

from automq_broker.bucket_client.client import METADATA, ObjectStore
from automq_broker.cluster_jobs.point_cut import ClusterCut
from automq_broker.concurrency.time_slicer import run_sliced
from automq_broker.controller.node import MetadataNode
from automq_broker.kernel.errors import AutomqError, NotMine, Refused
from automq_broker.metadata import points
from automq_broker.metadata.keyspaces import Point
from automq_broker.metadata.points import AddPoint, ConfirmPoint, RemovePoint
from automq_broker.metadata.serde.point import StoredPoint, encode_point
from automq_broker.objects import keys
from automq_broker.ports import Bucket, Clock

_POLICY: Final = replace(METADATA, deadline_s=20.0)
_TAKE_S_MAX: Final = points.UNCONFIRMED_MS / 2000


class PointTaker:
    """Takes restore points. A point that a crash leaves unconfirmed is never offered, and the collector removes it."""

    def __init__(
        self, *, control: MetadataNode, cut: ClusterCut, bucket: Bucket, clock: Clock, rng: random.Random
    ) -> None:
        self._control = control
        self._cut = cut
        self._bucket = bucket
        self._clock = clock
        self._rng = rng

    async def take(self, request_id: UUID, keep_ms: int) -> Point:
        """Return a new, confirmed point. Raises Refused, NotMine, Retry or ClientFault with the reason of a failure."""
        try:
            try:
                async with asyncio.timeout(_TAKE_S_MAX):
                    return await self._take(request_id, keep_ms)
            except TimeoutError:
                raise Refused(f"the bucket did not store the point within {_TAKE_S_MAX:g} s") from None
        except AutomqError:
            point = points.of_request(self._control.state, request_id)
            if point is not None and not point.is_confirmed:
                with contextlib.suppress(AutomqError, TimeoutError):
                    async with asyncio.timeout(_POLICY.deadline_s):
                        await self._control.submit(RemovePoint(number=point.number))
            raise

    async def _take(self, request_id: UUID, keep_ms: int) -> Point:
        encoding = await self._cut.take(
            lambda: self._control.add_point(
                AddPoint(request_id=request_id, now_ms=self._clock.now_ms(), keep_ms=keep_ms)
            )
        )
        snapshot = await encoding
        point = points.of_request(self._control.state, request_id)
        if snapshot is None or point is None:
            raise NotMine("the controller changed, or the point was deleted meanwhile")
        stored = StoredPoint(
            cluster_id=self._control.state.cluster_id,
            number=point.number,
            created_ms=point.created_ms,
            snapshot=snapshot,
        )
        key, pieces = keys.point_key(point.number, point.created_ms), await run_sliced(encode_point(stored))
        store = ObjectStore(self._bucket, self._rng, _POLICY)
        await store.request(_POLICY.put, lambda: self._bucket.put(key, pieces), sum(map(len, pieces)))
        await self._control.submit(ConfirmPoint(number=point.number))
        return replace(point, is_confirmed=True)
