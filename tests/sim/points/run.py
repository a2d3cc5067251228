"""Runs one seed with restore points."""

import asyncio
from typing import Any

from automq_broker.assembly.point_cut import CutService
from automq_broker.cluster_jobs.point_taker import PointTaker
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.metadata.commands import CreateTopic
from automq_broker.ports import PeerUnavailable
from automq_broker.wire.apis.k20014_cut_step import CutStepRequest

from sim.checks.history import Violation
from sim.options import Options
from sim.points.pipeline import INPUT, OUTPUT, Pipeline
from sim.points.taker import PointAdmin
from sim.run import LIVENESS_S
from sim.trace import Trace
from sim.transactions.member import TransactionalMember
from sim.transactions.run import TransactionRun
from sim.workload.admin import Admin
from sim.workload.clients import Client


class PointMember(TransactionalMember):
    """A broker that takes part in points. Like markers, its steps may be duplicated late and reach replaced processes."""

    cuts: CutService | None = None
    taker: PointTaker

    async def serve(self, request: Any) -> Any:
        """Handle a request from another broker."""
        if not isinstance(request, CutStepRequest):
            return await super().serve(request)
        if self.cuts is None:
            raise PeerUnavailable("points are not served yet")
        return await self.cuts.answer(request)

    def _start_groups(self, supervisor: Supervisor) -> None:
        super()._start_groups(supervisor)
        self.cuts = CutService(self.running.engine, self.transactions.coordinators, self._ask)
        self.taker = PointTaker(
            control=self.control, cut=self.cuts.cut, bucket=self.bucket, clock=self.clock, rng=self._rng
        )


class _PipelineSetup(Admin):
    """An administrator that creates the topics of the at-least-once application."""

    async def run(self) -> None:
        for topic in (INPUT, OUTPUT):
            configs = {"retention.ms": "-1"}
            await self._submit(CreateTopic(name=topic.name, topic_id=topic.topic_id, partitions=1, configs=configs))


class PointsRun(TransactionRun):
    """A transactional run in which an administrator takes a point about every second."""

    def __init__(self, options: Options, trace: Trace) -> None:
        super().__init__(options, trace)
        self._world.make_member = PointMember
        self._pipeline = Pipeline(self._scene)
        self._points = PointAdmin(self._scene, self._ledger, self._pipeline)

    def _make_clients(self) -> list[Client]:
        return [*super()._make_clients(), _PipelineSetup(self._scene, "topics"), self._pipeline, self._points]

    def _counts(self) -> dict[str, int]:
        return super()._counts() | self._points.counts | {"offsets": len(self._pipeline.output_ends)}

    async def _lasting_fault(self) -> None:
        """Other seeds cover lasting faults."""

    async def _end(self) -> None:
        """Check that no commit stays held, and that a point succeeds."""
        await super()._end()
        deadline = self._world.now() + LIVENESS_S
        while not await self._points.take():
            if self._world.now() > deadline:
                raise Violation(f"P5: no point succeeds within {LIVENESS_S} s after the heal")
            await asyncio.sleep(1.0)
