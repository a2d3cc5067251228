"""Runs one seed with pairs of undos. Other seeds cover lost objects, lasting faults, garbage and bursts."""

import asyncio
import itertools
from collections import Counter
from contextlib import suppress
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import patch
from uuid import UUID

from automq_broker.assembly import link_control

from sim.cluster.run import ClusterRun, Mover
from sim.options import Options
from sim.run import Outcome, Run
from sim.trace import Trace
from sim.undelete import with_frequent_retention
from sim.undos.broker import KafkaBroker, KafkaMember, host_name
from sim.undos.sockets import Sockets
from sim.undos.standby import Standby
from sim.undos.story import Story
from sim.workload.clients import Client
from sim.world import World

_STORIES = ("a", "b", "c")


def _with_frequent_cleaning(options: Options) -> Options:
    """Return options with which retention and compaction would soon destroy what they must leave."""
    engine = with_frequent_retention(options).engine
    return replace(options, engine=replace(engine, cleaning=replace(engine.cleaning, interval_s=3.0)))


class _UndosRun(Run):
    """A run whose faults end early if all stories have ended."""

    def _prepare(self) -> None:
        self._happened = Counter[str]()
        self._sockets = Sockets(self._world)
        has_standby = self._rng.random() < 0.5
        self._standby = Standby(self._world, self._happened) if has_standby else None
        self._stories = [Story(self._scene, name, self._standby, self._happened) for name in _STORIES]
        hosts = [*self._world.hosts, *(self._standby.world.hosts if self._standby else ())]
        self._sockets.hosts = {host_name(each.node_id): each for each in hosts}

    async def outcome(self) -> Outcome:
        """Give the clients the simulated sockets, and the standby topic ids that the seed determines."""
        numbers = itertools.count(100)
        ids = SimpleNamespace(uuid4=lambda: UUID(int=next(numbers)))
        loop = asyncio.get_running_loop()
        with patch.object(loop, "create_connection", self._sockets.connect), patch.object(link_control, "uuid", ids):
            return await super().outcome()

    def _loses_objects(self) -> bool:
        return False

    def _make_clients(self) -> list[Client]:
        return list(self._stories)

    def _counts(self) -> dict[str, int]:
        return {name: count for name, count in super()._counts().items() if count} | self._happened

    async def _work(self) -> None:
        if self._standby is not None:
            self._world.start(self._standby.world.hosts[0].run())
            self._world.start(self._standby.create_link())
        await super()._work()

    async def _wait_during_faults(self) -> None:
        faults = None if self._standby is None else asyncio.create_task(self._standby.faults.run())
        with suppress(TimeoutError):
            async with asyncio.timeout(self._options.minutes * 60):
                await self._wait_for_stories()
        if faults is not None:
            faults.cancel()

    def _heal(self) -> None:
        super()._heal()
        self._scene.is_healed = True
        self._sockets.lost_responses = 0.0
        if self._standby is not None:
            self._standby.heal()

    async def _lasting_fault(self) -> None:
        await self._wait_for_stories()

    async def _wait_for_stories(self) -> None:
        while not all(each.has_ended for each in self._stories):
            await asyncio.sleep(0.5)

    async def _end(self) -> None:
        """Restart a broker of each cluster, and check every story."""
        await self._restart()
        if self._standby is not None:
            self._standby.world.hosts[0].kill()
        await asyncio.gather(*(each.check_end() for each in self._stories))


class StandaloneUndosRun(_UndosRun):
    """A run whose primary is one broker."""

    def __init__(self, options: Options, trace: Trace) -> None:
        super().__init__(_with_frequent_cleaning(options), trace, World)
        self._world.make_process = KafkaBroker
        self._prepare()


class ClusterUndosRun(_UndosRun, ClusterRun):
    """A run whose primary has several brokers, moves and takeovers."""

    def __init__(self, options: Options, trace: Trace) -> None:
        super().__init__(_with_frequent_cleaning(options), trace)
        self._world.make_member = KafkaMember
        self._prepare()

    def _make_clients(self) -> list[Client]:
        return [*super()._make_clients(), Mover(self._scene, "mover")]
