"""Sets up `automq cluster erase`: serves its steps on this broker, and drives them when this broker is the controller."""

from automq_broker.assembly.inter_broker import InterBroker
from automq_broker.cluster_jobs.broadcast import to_any_broker
from automq_broker.cluster_jobs.erasure import ClusterErasure
from automq_broker.engine.lifecycle.startup import RunningEngine
from automq_broker.handlers.controller_rpc import ERASE_STEP
from automq_broker.ports import Bucket
from automq_broker.wire.apis.k20013_erase_step import EraseStepRequest, EraseStepResponse


def build_erasure(running: RunningEngine, others: InterBroker | None, wal_bucket: Bucket | None) -> ClusterErasure:
    """Start the task that runs requested erasures, and return its interface. `others` is None for a single broker."""
    engine = running.engine

    async def answer(request: EraseStepRequest) -> EraseStepResponse:
        return await engine.eraser.poll(request)

    if others is not None:
        others.register_handler(answer, ERASE_STEP)
    erasure = ClusterErasure(
        node_id=engine.node_id,
        metadata=engine.metadata,
        sweeper=engine.sweeper,
        point_collector=engine.point_collector,
        deleted_in=engine.point_contents.deleted_records,
        buckets=[each for each in (wal_bucket, engine.outside.bucket) if each is not None],
        send=to_any_broker(engine.node_id, answer, None if others is None else others.request),
        rng=engine.outside.rng,
    )
    running.chores.append(engine.supervisor.start("erasure of the cluster", erasure.run()))
    return erasure
