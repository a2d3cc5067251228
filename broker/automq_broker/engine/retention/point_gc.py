"""Removes expired restore points, deletes the objects of removed points, and unpins what only those points needed.

Only the active controller acts. `object_gc` deletes the unpinned objects after their grace period.
"""

import asyncio
import logging
import random
from collections.abc import Set
from typing import Final

from automq_broker.bucket_client.client import GARBAGE_COLLECTION, ObjectStore
from automq_broker.engine.config import EngineConfig
from automq_broker.kernel.errors import NotMine, Refused, Retry
from automq_broker.metadata import points
from automq_broker.metadata.keyspaces import POINTS
from automq_broker.metadata.points import RemovePoint, UnpinObjects
from automq_broker.objects import keys
from automq_broker.ports import Bucket, Clock, Metadata, PartialDeleteDenied

log = logging.getLogger("automq.sweep")
audit = logging.getLogger("automq.audit")

_UNPINS_PER_ROUND: Final = 5
"""COST: the garbage collector visits each object that awaits deletion in every round, so they are unpinned gradually."""


class PointCollector:
    """Expires restore points, and cleans up after removed ones."""

    def __init__(
        self, *, bucket: Bucket, metadata: Metadata, config: EngineConfig, clock: Clock, rng: random.Random
    ) -> None:
        self._store = ObjectStore(bucket, rng, GARBAGE_COLLECTION)
        self._metadata = metadata
        self._config = config
        self._clock = clock
        self._swept_for: tuple[int, Set[int]] = (0, set())
        """The last number and the points at the last listing."""
        self._swept_at = clock.monotonic()

    async def run(self) -> None:
        """Run a round at the delete interval, forever."""
        while True:
            await asyncio.sleep(self._config.delete_interval_s)
            if self._metadata.is_active_controller:
                try:
                    await self.collect(unpins_max=_UNPINS_PER_ROUND)
                except (NotMine, Retry, Refused) as refusal:  # leadership was lost
                    log.info("expiry of restore points postponed", extra={"reason": str(refusal)})

    async def collect(self, *, unpins_max: float = float("inf")) -> None:
        """Run one round. Without a limit, no object that only removed points needed is pinned when it returns."""
        if not points.last_number(self._metadata.state):
            return
        await self._expire()
        await self._sweep()
        while unpins_max > 0 and points.free_groups(self._metadata.state):
            await self._sweep()  # ORDER: a rescue would take a removed point's object for a complete point
            await self._metadata.submit(UnpinObjects(now_ms=self._clock.now_ms()))
            unpins_max -= 1

    async def _expire(self) -> None:
        for point in points.all_points(self._metadata.state):
            # An unconfirmed point also expires if its time is in the future, as that of a new one may be for `deletion_ms`.
            now_ms = self._clock.deletion_ms() if point.is_confirmed else self._clock.now_ms()
            if points.is_expired(point, now_ms):
                await self._metadata.submit(RemovePoint(number=point.number, expired_at_ms=now_ms))
                if point.is_confirmed and POINTS.get(self._metadata.state, point.number) is None:
                    audit.info("restore point expired", extra={"point": point.number})

    async def _sweep(self) -> None:
        """Delete the objects of removed points. COST: this lists the bucket only after a change and at the sweep interval.

        SAFETY: the metadata may be stale, so keys above its last number stay. A removed point never returns.
        """
        state, now = self._metadata.state, self._clock.monotonic()
        last_number, present = points.last_number(state), POINTS.read(state)
        if (last_number, set(present)) == self._swept_for and now - self._swept_at < self._config.sweep_interval_s:
            return
        kept = {keys.point_key(point.number, point.created_ms) for point in present.values()}
        last = ""
        while page := await self._store.list(keys.POINTS_PREFIX, last):
            last = page[-1].key
            removed = [
                stat.key
                for stat in page
                if (parsed := keys.parse_point_key(stat.key)) and parsed.number <= last_number and stat.key not in kept
            ]
            try:
                if removed:
                    await self._store.delete_many(removed)
            except PartialDeleteDenied as refusal:
                extra = {"objects": len(refusal.keys), "reason": str(refusal)}
                log.error("the store refuses to delete objects", extra=extra)
        self._swept_for, self._swept_at = (last_number, set(present)), now
