"""The simulated takeover pod: created on a surviving machine, it waits for the volume, runs, ends and is deleted."""

import asyncio
from dataclasses import replace
from random import Random
from typing import TYPE_CHECKING

from automq_operator.steps import CreateAdopter
from automq_operator.world import Adopter, AdopterState
from fakes.engine.engine_world import Fate
from sim.cluster.machine import Machine
from sim.cluster.member import AdopterProcess
from sim.environment.signals import kill

if TYPE_CHECKING:
    from sim.cluster.world import ClusterWorld


class AdopterPod:
    """A takeover pod from creation to deletion. It waits for the volume and then runs its process."""

    def __init__(self, world: "ClusterWorld", step: CreateAdopter, uid: str) -> None:
        self._world = world
        self._step = step
        self._target = world.machine(step.key.node_id)
        self._beside = world.machine(step.beside)
        self._rng = Random(f"adopter {uid} {world.options.seed}")
        self.uid = uid
        self.process: AdopterProcess | None = None
        self.seen = Adopter(
            key=step.key,
            uid=uid,
            granted_epoch=step.granted_epoch,
            beside=step.beside,
            host=self._beside.place,
            state=AdopterState.PENDING,
            since=world.now(),
            attempt=step.attempt,
            is_placed=True,
        )
        self._is_deleted = self._is_unreachable = False

    async def run(self) -> None:
        """Run the pod until it ends."""
        while self._target.volume.holder is not None or not self._beside.is_ready:
            if self._is_deleted:
                return
            await asyncio.sleep(0.1)
        if self._is_deleted:
            return
        self._become(AdopterState.RUNNING)
        self.process = process = self._boot()
        failure = await process.live()
        self._world.trace.note("process", f"adopter {self.uid} ended: {failure!r}")
        process.device.volume.ended(process.device, self._rng.getrandbits(32))
        self._target.volume_is_free()
        self._world.checker.adopter_ended(process, failure)
        self._world.adoptions += process.report is not None
        self._become(AdopterState.SUCCEEDED if process.report is not None else AdopterState.FAILED)
        self._world.operator.wake.set()

    def delete(self) -> None:
        """Delete the pod, and kill its process if that is running and reachable."""
        self._is_deleted = True
        if self.process is not None and not self._is_unreachable:
            kill(self.process)

    def take_volume_away(self) -> None:
        """Force-detach the volume and report the pod as failed, although its process keeps running."""
        self._is_unreachable = True
        self._target.volume.release(self._rng.getrandbits(32))
        self._become(AdopterState.FAILED)
        self._world.operator.wake.set()

    def is_beside(self, machine: Machine) -> bool:
        """Whether it runs on this machine."""
        return self._beside is machine

    def _become(self, state: AdopterState) -> None:
        self.seen = replace(self.seen, state=state, since=self._world.now())

    def _boot(self) -> AdopterProcess:
        world, fate = self._world, Fate()
        bucket = world.bucket(self._beside, fate, self.uid, self._rng.getrandbits(32))
        world.trace.note("process", f"adopter {self.uid} of node {self._target.node_id} starts")
        return AdopterProcess(
            node_id=self._target.node_id,
            granted_epoch=self._step.granted_epoch,
            place=self._beside.place,
            endpoint=f"{self._beside.place}:{self.uid}",
            network=world.network,
            options=world.options,
            settings=world.settings,
            device=self._target.volume.attach(self.uid, bucket, self._rng.getrandbits(32)),
            bucket=bucket,
            clock=self._beside.clock,
            seed=f"adopter process {self.uid} {world.options.seed}",
        )
