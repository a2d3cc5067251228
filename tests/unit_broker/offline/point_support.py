"""Takes a restore point in a broker of `fakes.engine.engine_world`, which has no transactions or groups to hold."""

from random import Random
from uuid import uuid4

from automq_broker.cluster_jobs.point_taker import PointTaker
from fakes.virtual_time import LoopClock


class _NoCut:
    async def take(self, pin):
        return await pin()


async def take_point(life):
    await life.running.engine.uploader.upload_all()
    taker = PointTaker(control=life.control, cut=_NoCut(), bucket=life.bucket, clock=LoopClock(), rng=Random(1))
    return await taker.take(uuid4(), 3_600_000)
