"""Seeds in which the brokers' wall clocks step by hours or years, and are corrected after some seconds.

Only these seeds run the real `ClusterClock`, half of them on a bucket that has no clock. Records with the default retention
must stay (I1), and so must the trash:

- C1: A topic stays in the trash for its day there, whatever the clocks showed at its deletion or show later.
"""

import asyncio
from random import Random
from uuid import UUID

from automq_broker.metadata.commands import CreateTopic, DeleteTopic

from sim.checks.history import Violation
from sim.workload.admin import Admin
from sim.workload.clients import Scene
from sim.world import World

_HOUR_MS = 3_600_000
_STEPS_MS = [hours * _HOUR_MS for hours in (2, 25, 8 * 24, 8 * 24, 30 * 365 * 24)]
_CALM_AT_FIRST_S = 4.0
_FIRST_TOPIC_ID = 500_000


async def step_clocks(world: World) -> None:
    """Step the clock of one machine or of all, again and again. Cancelling this corrects them."""
    rng = Random(f"clock steps {world.options.seed}")
    try:
        await asyncio.sleep(_CALM_AT_FIRST_S)
        while True:
            step_ms = rng.choice((0, 1, 1, -1, -1)) * rng.choice(_STEPS_MS)
            for host in world.hosts if rng.random() < 0.3 else [rng.choice(world.hosts)]:
                host.clock.local.step_ms = step_ms
                world.trace.note("fault", f"clock of node {host.node_id} has a step of {step_ms // _HOUR_MS} h")
            await asyncio.sleep(rng.uniform(0.5, 8.0))
    finally:
        for host in world.hosts:
            host.clock.local.step_ms = 0


class TrashWitness(Admin):
    """An administrator that keeps deleting new topics, and checks C1."""

    def __init__(self, scene: Scene) -> None:
        super().__init__(scene, "witness")
        self._deleted: list[UUID] = []

    async def run(self) -> None:
        """Run until the workload ends."""
        while not self.scene.is_ending:
            await asyncio.sleep(self.rng.uniform(1.0, 6.0))
            self.check()
            number = len(self._deleted)
            topic_id = UUID(int=_FIRST_TOPIC_ID + number)
            if await self._submit(CreateTopic(name=f"deleted-{number}", topic_id=topic_id, partitions=1)):
                now_ms = (await self.scene.world.serving()).clock.now_ms()
                if await self._submit(DeleteTopic(topic_id=topic_id, now_ms=now_ms)):
                    self._deleted.append(topic_id)

    def check(self) -> None:
        """Raise Violation if a deleted topic has left the trash."""
        if (state := self.scene.world.agreed_on()) is not None:
            for number, topic_id in enumerate(self._deleted):
                if topic_id not in state.trash:
                    raise Violation(f"C1: topic deleted-{number} has left the trash before its deadline")
