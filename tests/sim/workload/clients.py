"""Shared code of the simulated clients: the known topics, access to a broker, and the check of error codes."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from random import Random
from uuid import UUID

from automq_broker.engine.partition import Partition
from automq_broker.kernel.errors import ClientFault, NotMine, Retry
from automq_broker.wire.codes import ErrorCode
from sim.checks.history import History, Key, Violation
from sim.environment.process import BrokerProcess
from sim.world import World

EXPECTED_FAULTS = frozenset(
    {
        ErrorCode.UNKNOWN_TOPIC_OR_PARTITION,
        ErrorCode.UNKNOWN_TOPIC_ID,
        ErrorCode.NOT_LEADER_OR_FOLLOWER,
        ErrorCode.REQUEST_TIMED_OUT,
    }
)
"""The errors that a client may get at any time while topics are created and deleted and WALs fill up."""


@dataclass(slots=True, eq=False)
class TopicModel:
    """A requested topic. `is_live` is true from its confirmed creation until its deletion is requested."""

    topic_id: UUID
    name: str
    partitions: int
    is_live: bool = False

    def all_keys(self) -> list[Key]:
        """Return the topic's partitions."""
        return [(self.topic_of(index).topic_id, index) for index in range(self.partitions)]

    def topic_of(self, index: int) -> "TopicModel":
        """Return the topic that has this partition. A subclass may join the partitions of several."""
        return self


@dataclass(slots=True)
class Scene:
    """The state that all clients share. `is_ending` asks every client to stop."""

    world: World
    history: History
    topics: list[TopicModel] = field(default_factory=list)
    is_ending: bool = False
    is_healed: bool = False
    _stall_timeouts: list[tuple[asyncio.Timeout, float]] = field(default_factory=list, init=False)

    @asynccontextmanager
    async def stall_timeout(self, timeout_s: float) -> AsyncIterator[None]:
        """Raise TimeoutError after `timeout_s` without a call of `progressed`.

        A fixed deadline does not suit a check that reads: with a block cache of a few KiB, a whole log takes minutes.
        """
        async with asyncio.timeout(timeout_s) as timeout:
            self._stall_timeouts.append((timeout, timeout_s))
            try:
                yield
            finally:
                self._stall_timeouts.remove((timeout, timeout_s))

    def progressed(self) -> None:
        """Restart every `stall_timeout`, because a finite piece of work has advanced."""
        now = asyncio.get_running_loop().time()
        for timeout, timeout_s in self._stall_timeouts:
            if not timeout.expired():
                timeout.reschedule(now + timeout_s)

    def live_keys(self) -> list[Key]:
        """Partitions of topics that exist for certain."""
        return [key for topic in self.topics if topic.is_live for key in topic.all_keys()]

    def check_fault(self, what: str, key: Key, fault: ClientFault) -> None:
        """Check that the error code is possible in the current state."""
        if fault.code in EXPECTED_FAULTS:
            return
        raise Violation(f"{what} of topic {key[0].int}-{key[1]} was refused: {ErrorCode(fault.code).name} {fault}")


class Client:
    """A client with its own random generator. `run` returns when the workload ends."""

    def __init__(self, scene: Scene, name: str) -> None:
        self.scene = scene
        self.name = name
        self.rng = Random(f"{name} {scene.world.options.seed}")

    async def run(self) -> None:
        """Run rounds with pauses in between."""
        while not self.scene.is_ending:
            await self.round()
            await asyncio.sleep(self.rng.expovariate(1 / self.scene.world.options.work.pause_s))

    async def round(self) -> None:
        """Do one unit of work."""
        raise NotImplementedError

    def choose_key(self) -> Key | None:
        """A live partition, if there is one."""
        keys = self.scene.live_keys()
        return self.rng.choice(keys) if keys else None

    def note(self, text: str) -> None:
        """Add an event to the trace."""
        self.scene.world.trace.note("client", f"{self.name} {text}")


def find(process: BrokerProcess, key: Key) -> Partition:
    """The partition in a serving process; raises ClientFault."""
    topic_id, index = key
    engine = process.running.engine
    topic = engine.metadata.state.topic_by_id(topic_id)
    if topic is None:
        raise ClientFault(ErrorCode.UNKNOWN_TOPIC_ID)
    return engine.partition(topic.name, index)


TRY_AGAIN = (Retry, NotMine)
