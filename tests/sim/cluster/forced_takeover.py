"""A takeover without proof of death: the broker is cut off or frozen, and acknowledges until its volume is detached."""

import asyncio
from collections.abc import Callable
from random import Random
from uuid import UUID

from automq_broker.metadata.commands import TakeOverNode
from automq_operator.loop import StepFailedError
from sim.cluster.machine import Machine
from sim.cluster.world import ClusterWorld
from sim.environment.process import Process
from sim.environment.signals import freeze, is_frozen, thaw

_STEP_S_MAX = 2.0
_ADOPTER_WAIT_S = 8.0
_POLL_S = 0.01


class ForcedTakeover:
    """Isolates a broker, grants its takeover and force-detaches its volume. The operator then runs the adopter.

    After each step the broker may thaw, heal or restart. The grant does not wait until the broker is fenced, because a
    wrong guess must be safe too.
    """

    def __init__(self, world: ClusterWorld, machine: Machine, rng: Random) -> None:
        self._world = world
        self._machine = machine
        self._rng = rng

    async def run(self) -> None:
        """Run the steps. A broker that has restarted meanwhile loses its volume all the same, as by a late detach."""
        machine = self._machine
        old = machine.process
        if old is None:
            return
        self._isolate(old)
        await self._after_step(old)
        if not await self._grant():
            return
        await self._after_step(old)
        machine.take_volume_away()
        await self._after_step(old)
        if self._rng.random() < 0.5:
            await self._detach_adopter()
            await self._after_step(old)

    def _isolate(self, process: Process) -> None:
        machine, world = self._machine, self._world
        how = self._rng.choice(("frozen", "cut off from the brokers", "cut off from the brokers and the bucket"))
        self._note(f"is {how}, and will be taken over alive")
        if how == "frozen":
            freeze(process)
            return
        world.network.isolate(machine.place, [each.place for each in world.hosts if each is not machine])
        machine.bucket_faults.outage |= how.endswith("bucket")

    async def _after_step(self, old: Process) -> None:
        await asyncio.sleep(self._rng.uniform(0.0, _STEP_S_MAX / 2))
        events: dict[str, Callable[[], None]] = {
            "thaws": lambda: thaw(old),
            "heals": self._heal,
            "restarts": self._restart,
        }
        if self._rng.random() < 0.4:
            name = self._rng.choice(list(events))
            self._note(name)
            events[name]()
        await asyncio.sleep(self._rng.uniform(0.0, _STEP_S_MAX / 2))

    def _heal(self) -> None:
        self._world.network.cut.clear()
        self._machine.bucket_faults.outage = False

    def _restart(self) -> None:
        """Restart the broker as the kubelet does, without the operator. That needs the volume to be free."""
        self._machine.kill()
        asyncio.get_running_loop().call_later(_POLL_S, self._machine.start)

    async def _grant(self) -> bool:
        node = self._world.truth.node(self._machine.node_id)
        if node is None:
            return False
        key = UUID(int=self._rng.getrandbits(128))
        command = TakeOverNode(node_id=node.node_id, expected_epoch=node.broker_epoch, takeover=key)
        others = [each for each in self._world.answering() if each.node_id != node.node_id]
        try:
            await self._world.operator.submit(command, others)
        except StepFailedError:
            return False
        self._note("is taken over")
        return True

    async def _detach_adopter(self) -> None:
        """Detach the volume from the node's adopter after a few of its writes. The process runs on, at once or later."""
        world, writes = self._world, self._rng.randint(0, 4)
        deadline = world.now() + _ADOPTER_WAIT_S
        while world.now() < deadline:
            pod = world.adopters.get(self._machine.volume.holder or "")
            if pod is not None and pod.process is not None and pod.process.fate.count >= writes:
                self._note(f"loses the volume of its adopter {pod.uid}")
                pod.take_volume_away()
                if self._rng.random() < 0.5 and not is_frozen(pod.process):
                    freeze(pod.process)
                    asyncio.get_running_loop().call_later(self._rng.uniform(0.0, _ADOPTER_WAIT_S), thaw, pod.process)
                return
            await asyncio.sleep(_POLL_S)

    def _note(self, text: str) -> None:
        self._world.trace.note("fault", f"node {self._machine.node_id} {text}")
