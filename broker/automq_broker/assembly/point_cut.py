"""Sets up the cut of restore points: serves its steps on this broker, and creates the object that drives them."""

from typing import Any

from automq_broker.assembly.inter_broker import InterBroker
from automq_broker.cluster_jobs.broadcast import Send, to_any_broker
from automq_broker.cluster_jobs.point_cut import ClusterCut
from automq_broker.coordinators.transactions import TransactionCoordinators
from automq_broker.engine.engine import Engine
from automq_broker.engine.point_hold import CutStep, PointHold
from automq_broker.handlers.controller_rpc import CUT_STEP
from automq_broker.kernel.errors import Refused
from automq_broker.wire.apis.k20014_cut_step import CutStepRequest, CutStepResponse, HeldStream


class CutService:
    """A broker's side of the cut. `answer` serves other brokers, and `cut` takes a cut across all brokers."""

    def __init__(
        self, engine: Engine, coordinators: TransactionCoordinators, send_to_peer: Send[Any, Any] | None
    ) -> None:
        """`send_to_peer` is None for a single broker."""
        self._engine = engine
        self._hold = PointHold(
            metadata=engine.metadata,
            open_partitions=engine.open_partitions,
            uploader=engine.uploader,
            deleter=engine.trimmer,
            commits=coordinators,
        )
        outside, send = engine.outside, to_any_broker(engine.node_id, self.answer, send_to_peer)
        self.cut = ClusterCut(metadata=engine.metadata, send=send, clock=outside.clock, rng=outside.rng)

    async def answer(self, request: CutStepRequest) -> CutStepResponse:
        """Run a step of a cut on this broker."""
        if request.broker_epoch != self._engine.broker_epoch:
            return CutStepResponse(problem="it restarted or was replaced")
        if request.step not in set(CutStep):
            return CutStepResponse(problem="its release is older than the controller's")
        try:
            held = await self._hold.run_step(request.cut_id, CutStep(request.step))
        except Refused as refusal:
            return CutStepResponse(problem=str(refusal))
        return CutStepResponse(
            streams=[HeldStream(stream_id=each.stream_id, stream_epoch=each.stream_epoch) for each in held]
        )


def build_cut(engine: Engine, coordinators: TransactionCoordinators, others: InterBroker | None) -> ClusterCut:
    """Serve the steps of cuts on this broker, and return the object that takes one. `others` is None for a single broker."""
    service = CutService(engine, coordinators, None if others is None else others.request)
    if others is not None:
        others.register_handler(service.answer, CUT_STEP)
    return service.cut
