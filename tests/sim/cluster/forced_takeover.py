"""A takeover without proof of death: the broker is cut off or frozen, and acknowledges until its volume is detached."""

import asyncio
from collections.abc import Callable
from random import Random
from uuid import UUID

from automq_broker.metadata.commands import TakeOverNode
from automq_operator.loop import StepFailedError
from sim.checks.history import Key
from sim.cluster.adopter_pod import AdopterPod
from sim.cluster.machine import Machine
from sim.cluster.member import Member
from sim.cluster.world import ClusterWorld
from sim.environment.process import BrokerProcess
from sim.environment.signals import freeze, thaw
from sim.workload.producers import Producer

_STEP_S_MAX = 2.0
_ADOPTER_WAIT_S = 8.0
_POLL_S = 0.02
_PRODUCER_PAUSE_S = 0.3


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
        """Run the steps, and then reconnect the broker."""
        world, old = self._world, self._machine.process
        if old is None or old in world.given_up:
            return
        world.given_up.append(old)
        self._isolate(old)
        await self._after_step(old)
        if await self._grant():
            await self._detach(old)
        world.given_up.remove(old)
        world.network.severed.discard(old.endpoint)

    def _isolate(self, process: Member) -> None:
        how = self._rng.choice(("frozen", "cut off from the brokers", "cut off from the brokers and the bucket"))
        self._note(f"is {how}, and will be taken over alive")
        self._world.network.severed.add(process.endpoint)
        self._machine.bucket_faults.outage |= how.endswith("bucket")
        if how == "frozen":
            freeze(process)

    async def _detach(self, old: Member) -> None:
        """Detach the volume and wait for the adopter. A broker that has restarted loses it too, as by a late detach."""
        await self._after_step(old)
        self._machine.take_volume_away()
        await self._after_step(old)
        pod = await self._adopter(writes=self._rng.randint(0, 5))
        if pod is not None and self._rng.random() < 0.4:
            self._detach_adopter(pod)
        await self._after_step(old)
        thaw(old)
        await asyncio.sleep(_STEP_S_MAX)

    async def _after_step(self, old: Member) -> None:
        await asyncio.sleep(self._rng.uniform(0.0, _STEP_S_MAX / 2))
        events: dict[str, Callable[[], None]] = {
            "thaws": lambda: thaw(old),
            "heals": lambda: self._heal(old),
            "restarts": self._restart,
        }
        if self._rng.random() < 0.3:
            name = self._rng.choice(list(events))
            self._note(name)
            events[name]()
        await asyncio.sleep(self._rng.uniform(0.0, _STEP_S_MAX / 2))

    def _heal(self, old: Member) -> None:
        self._world.network.severed.discard(old.endpoint)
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

    async def _adopter(self, *, writes: int) -> AdopterPod | None:
        """Wait until the node's adopter has made this many writes. Return None if that takes too long."""
        world = self._world
        deadline = world.now() + _ADOPTER_WAIT_S
        while world.now() < deadline:
            pod = world.adopters.get(self._machine.volume.holder or "")
            if pod is not None and pod.process is not None and pod.process.fate.count >= writes:
                return pod
            await asyncio.sleep(_POLL_S)
        return None

    def _detach_adopter(self, pod: AdopterPod) -> None:
        """Detach the volume from an adopter, which runs on at once or after a pause."""
        assert pod.process is not None
        self._note(f"loses the volume of its adopter {pod.uid}")
        pod.take_volume_away()
        if self._rng.random() < 0.5:
            freeze(pod.process)
            asyncio.get_running_loop().call_later(self._rng.uniform(0.0, _ADOPTER_WAIT_S), thaw, pod.process)

    def _note(self, text: str) -> None:
        self._world.trace.note("fault", f"node {self._machine.node_id} {text}")


class CutOffProducer(Producer):
    """An idempotent producer on the side of a broker that is taken over alive.

    It writes to that broker until the process ends, and then retries at the partition's new leader.
    """

    async def run(self) -> None:
        """Run until the workload ends."""
        while not self.scene.is_ending:
            await self.round()
            await asyncio.sleep(_PRODUCER_PAUSE_S)

    def choose_key(self) -> Key | None:
        """A partition that such a broker serves, if there is one."""
        keys = [key for key in self.scene.live_keys() if self._old_leader(key) is not None]
        return self.rng.choice(keys) if keys else None

    async def _leader(self, key: Key) -> BrokerProcess:
        return self._old_leader(key) or await super()._leader(key)

    def _old_leader(self, key: Key) -> Member | None:
        for process in self.scene.world.given_up:
            held = process.running.engine.open_partitions.by_stream.values() if process.is_serving else ()
            if any(each.is_open and (each.topic_id, each.index) == key for each in held):
                return process
        return None
