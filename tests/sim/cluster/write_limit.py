"""Simulated runs on a store that refuses a second write of a key within a second, as GCS and R2 may.

`WriteLimitRun` plays one script with the default timeouts. `ChaoticWriteLimitRun` is an ordinary cluster seed. Both read
every acknowledged record back.
"""

from dataclasses import replace

from automq_broker.controller.config import ControllerConfig
from automq_broker.engine.config import EngineConfig
from automq_broker.wal.format import RING_POSITION
from sim.cluster.options import expand_cluster
from sim.cluster.run import ClusterRun
from sim.cluster.survivors import Script, ScriptedWorld, SurvivorRun
from sim.cluster.zone_loss import Scenario
from sim.run import Run
from sim.trace import Trace

STOP_S = 12.0
"""The shutdown timeout that fits into the 15 s that GKE gives a pod on a Spot node."""
_SETTLED_S = 20.0


class WriteLimitRun(SurvivorRun):
    """Three brokers and one script, which starts after 20 s and may take `script_s`."""

    def __init__(self, script: Script, script_s: float, seed: int, *, has_disks: bool, interval_s: float = 1.0) -> None:
        self._script = script
        options = Scenario(brokers=3, in_zone=0, is_frozen=False, outage_s=0.0).options(seed)
        assert options.cluster is not None
        options = replace(
            options,
            minutes=(_SETTLED_S + script_s) / 60,
            control=ControllerConfig(),
            engine=EngineConfig(),
            cluster=replace(options.cluster, has_disks=has_disks, survivors_take_over=True),
            world=replace(
                options.world, bucket_latency_s=(0.02, 0.08), stop_grace_s=STOP_S, wal_bytes=RING_POSITION + (3 << 20)
            ),
        )
        Run.__init__(self, options, Trace(None), ScriptedWorld)
        self._world.store.rewrite_interval_s = interval_s
        self._look_interval_s = 5.0


class ChaoticWriteLimitRun(ClusterRun):
    """A cluster seed with all its faults and the operator.

    It has no load phase. That phase fills a tiny WAL in tiny objects, and its time limits assume many commits a second.
    """

    def __init__(self, seed: int, *, has_disks: bool) -> None:
        options = expand_cluster(seed, 0.5, 3)
        assert options.cluster is not None
        cluster, work = replace(options.cluster, has_disks=has_disks), replace(options.work, tides=0)
        super().__init__(replace(options, cluster=cluster, work=work), Trace(None))
        self._world.store.rewrite_interval_s = 1.0
