"""Simulated runs in which surviving brokers take over WALs in the bucket, granted by the controller.

`SurvivorRun` plays one script with the default timeouts and no operator. `ChaoticSurvivorRun` is an ordinary cluster
seed, with all its faults and the operator. Both read every acknowledged record back.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine, Sequence
from dataclasses import replace
from typing import Any

from automq_broker.metadata.records import NodeTakenOver
from automq_broker.metadata.rows import NodeStatus
from sim.checks.history import Violation
from sim.cluster.faults import ClusterFaults
from sim.cluster.machine import Machine
from sim.cluster.options import expand_cluster
from sim.cluster.run import ClusterRun
from sim.cluster.world import ClusterWorld
from sim.cluster.zone_loss import Scenario
from sim.run import LIVENESS_S, Run
from sim.trace import Trace
from sim.workload.clients import Client

_SETTLED_S = 20.0
"""When a script starts. The controller's term is no longer new by then."""
_POLL_S = 0.1


class ScriptedWorld(ClusterWorld):
    """A cluster without an operator, whose machines restart a broker that has exited."""

    def works(self) -> list[Coroutine[Any, Any, None]]:
        """See ClusterWorld."""
        return [self._restart_brokers()]

    def follower(self) -> Machine:
        """Return the machine of the broker with the most open partitions, other than the controller."""
        others = (each for each in self.hosts if each is not self.controller)
        return max(others, key=lambda each: len(self.truth.state.open_streams_of(each.node_id)))

    async def until(self, condition: Callable[[], object], limit_s: float = 60.0) -> float:
        """Return the seconds until the condition holds."""
        began = self.now()
        while not condition():
            if self.now() - began > limit_s:
                raise Violation(f"I15: the script has waited for {limit_s:.0f} s")
            await asyncio.sleep(_POLL_S)
        return self.now() - began

    async def served_without(self, lost: Sequence[Machine]) -> float:
        """Return the seconds until every partition is open on a serving broker on another machine, or settled in the trash."""
        state, gone = self.truth.state, {each.node_id for each in lost}

        def is_served() -> bool:
            serving = {each.node_id for each in state.nodes.values() if each.status is NodeStatus.ACTIVE} - gone
            return all(each.is_settled or (each.is_open and each.owner in serving) for each in state.streams.values())

        assert not is_served(), "the lost brokers lead no partition"
        return await self.until(is_served)

    async def _restart_brokers(self) -> None:
        while True:
            for machine in self.hosts:
                machine.start()
            await asyncio.sleep(1.0)

    def _granted(self, record: NodeTakenOver) -> None:
        """Check the grant against the network itself: the controller's side must have most of the machines."""
        super()._granted(record)
        place = self.controller.place
        side = [each for each in self.hosts if each.is_ready and (each.place, place) not in self.network.cut]
        if 2 * len(side) <= len(self.hosts):
            self.checker.fail(Violation(f"majority: node {record.node_id} is taken over by {len(side)} brokers"))


Script = Callable[[ScriptedWorld], Awaitable[None]]


class _ScriptedFaults(ClusterFaults):
    def __init__(self, world: ScriptedWorld, script: Script) -> None:
        super().__init__(world)
        self._script = script
        self.is_done = False

    async def run(self) -> None:
        """See FaultSchedule."""
        await asyncio.sleep(_SETTLED_S)
        await self._script(self._world)  # type: ignore[arg-type]
        self.is_done = True


class SurvivorRun(ClusterRun):
    """A run of one script, which may take `script_s`. `racks` has the zone of each broker."""

    _schedule: _ScriptedFaults

    def __init__(self, script: Script, racks: Sequence[str], script_s: float, seed: int, trace: Trace) -> None:
        self._script = script
        options = Scenario(brokers=len(racks), in_zone=0, is_frozen=False, outage_s=0.0).options(seed)
        assert options.cluster is not None
        cluster = replace(options.cluster, survivors_take_over=True)
        options = replace(options, cluster=cluster, minutes=(_SETTLED_S + script_s) / 60)
        Run.__init__(self, options, trace, ScriptedWorld)
        self._world.racks = racks  # type: ignore[attr-defined]
        self._look_interval_s = 5.0

    def _make_schedule(self) -> ClusterFaults:
        return _ScriptedFaults(self._world, self._script)  # type: ignore[arg-type]

    def _make_clients(self) -> list[Client]:
        return Run._make_clients(self)

    def _loses_objects(self) -> bool:
        return False

    async def _lasting_fault(self) -> None:
        """The script has the faults."""

    async def _end(self) -> None:
        if not self._schedule.is_done:
            raise Violation("I15: the script did not finish in time")
        self._scene.is_ending = False
        await self._use_everything(self._world.now() + LIVENESS_S)


class ChaoticSurvivorRun(ClusterRun):
    """A cluster seed with WALs in the bucket, in which the operator and the survivors both take over."""

    def __init__(self, seed: int, minutes: float, brokers: int, trace: Trace) -> None:
        options = expand_cluster(seed, minutes, brokers)
        assert options.cluster is not None
        cluster = replace(options.cluster, has_disks=False, survivors_take_over=True, restart_grace_s=6.0)
        Run.__init__(self, replace(options, cluster=cluster), trace, ClusterWorld)
