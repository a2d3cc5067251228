"""Sets up restore points: the admin API's calls, and the task that takes a point when this broker is the controller."""

from automq_broker.admin.point_calls import PointCalls
from automq_broker.cluster_jobs.point_cut import ClusterCut
from automq_broker.cluster_jobs.point_taker import PointTaker
from automq_broker.controller.node import MetadataNode
from automq_broker.engine.lifecycle.startup import RunningEngine


def build_points(running: RunningEngine, control: MetadataNode, cut: ClusterCut) -> PointCalls:
    """Start the task that takes requested points, and return its interface."""
    engine, outside = running.engine, running.engine.outside
    taker = PointTaker(control=control, cut=cut, bucket=outside.bucket, clock=outside.clock, rng=outside.rng)
    calls = PointCalls(engine.metadata, outside.clock, taker.take)
    running.chores.append(engine.supervisor.start("restore points", calls.run()))
    return calls
