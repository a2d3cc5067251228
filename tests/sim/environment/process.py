"""Simulated processes on virtual time, including a broker that is wired as in `assembly` but has no sockets."""

import asyncio
import uuid
from collections.abc import Callable, Coroutine
from contextvars import copy_context
from random import Random
from typing import Any, TypeVar

from automq_broker.assembly.handlers import join_coordinators
from automq_broker.assembly.log_settings import topic_settings
from automq_broker.controller.config import ClusterConfig, ControllerConfig
from automq_broker.controller.config import Identity as ControlIdentity
from automq_broker.controller.node import MetadataNode
from automq_broker.coordinators.groups import GroupCoordinatorConfig, GroupCoordinators
from automq_broker.coordinators.topic_metadata import TopicMetadataView, TrashView
from automq_broker.engine.dependencies import EngineDependencies, Identity
from automq_broker.engine.lifecycle import startup as engine_start
from automq_broker.engine.lifecycle.startup import RunningEngine
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.engine.wal.recovery import read_superblock
from automq_broker.groups.config import GroupConfig
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.rows import Endpoint
from automq_broker.ports import Clock, WalDevice
from automq_broker.settings import Settings
from automq_broker.settings.live import LiveConfigs
from automq_broker.wal.superblock import Superblock
from fakes.engine.engine_world import Fate, Workers
from fakes.engine.helpers import Helpers
from sim.environment.bucket import SimBucket
from sim.environment.clock import load_clock, process_clock, run_clock
from sim.environment.disk import SimWal
from sim.environment.loop import OWNER
from sim.options import Options

T = TypeVar("T")

_SLAB_BYTES = 64 << 10


class Gone(Exception):
    """The process died before it responded, so the outcome is unknown."""


class Process:
    """A simulated process. All of its tasks have it as OWNER and end with it."""

    def __init__(self, fate: Fate) -> None:
        self.fate = fate
        self.tasks: dict[asyncio.Task[Any], None] = {}
        self.parked: list[asyncio.Handle] = []
        self.is_serving = False
        self.context = copy_context()
        self.context.run(OWNER.set, self)

    @property
    def is_dead(self) -> bool:
        """Whether the process has died, so that none of its callbacks may run."""
        return self.fate.is_dead

    async def call(self, work: Callable[[], Coroutine[Any, Any, T]], timeout_s: float = 1e9) -> T:
        """Run `work()` in the process as a client request. Raises Gone, TimeoutError (the work continues) or its error."""
        if self.is_dead:
            raise Gone
        loop = asyncio.get_running_loop()
        task: asyncio.Task[T] = loop.create_task(work(), context=self.context.copy())
        died = loop.create_task(self.fate.died.wait())
        await asyncio.wait((task, died), timeout=timeout_s, return_when=asyncio.FIRST_COMPLETED)
        died.cancel()
        if task.done() and not task.cancelled() and not self.is_dead:
            return task.result()
        task.add_done_callback(_forget_outcome)
        if self.is_dead:
            raise Gone
        raise TimeoutError

    async def live(self) -> BaseException | None:
        """Start and serve until the process ends. Return the error that ended it, or None if it was killed."""
        loop = asyncio.get_running_loop()
        life = loop.create_task(self._live(), context=self.context.copy())
        died = loop.create_task(self.fate.died.wait())
        await asyncio.wait((life, died), return_when=asyncio.FIRST_COMPLETED)
        died.cancel()
        self.is_serving = False
        failure = life.exception() if life.done() and not life.cancelled() and not self.is_dead else None
        self.die()
        return failure

    def die(self) -> None:
        """Stop all tasks of the process. The device keeps the durable data and a torn tail."""
        self.fate.died.set()
        self.is_serving = False
        for task in list(self.tasks):
            task.cancel()

    async def _live(self) -> None:
        raise NotImplementedError


class BrokerProcess(Process):
    """A standalone broker: controller, engine and group coordinators."""

    group_config = GroupConfig()
    rack = ""
    has_engine = False

    def __init__(
        self, *, node_id: int, seed: str, options: Options, settings: Settings, device: SimWal, bucket: SimBucket,
        clock: Clock,
    ) -> None:  # fmt: skip
        super().__init__(device.fate)
        self.node_id = NodeId(node_id)
        self.endpoint = f"sim:{node_id}"
        self.device = device
        self.bucket = bucket
        self.control: MetadataNode
        self.running: RunningEngine
        self.groups: GroupCoordinators
        self.clock = process_clock(clock, options)
        self._rng = Random(seed)
        self._options = options
        self._settings = settings

    @property
    def controller_config(self) -> ControllerConfig:
        """Return the settings of the controller's loop."""
        return self._options.control

    async def stop(self) -> None:
        """Shut down gracefully. Must run inside the process."""
        self.is_serving = False
        await self._close_coordinators()
        await engine_start.stop(self.running)
        await self.control.stop()

    async def _close_coordinators(self) -> None:
        self.groups.close()

    async def _live(self) -> None:
        supervisor = Supervisor()
        await self._start(supervisor)
        self.is_serving = True
        ended = asyncio.ensure_future(self.control.wait_ended())
        failed = asyncio.ensure_future(supervisor.wait_failed())
        await asyncio.wait((failed, ended), return_when=asyncio.FIRST_COMPLETED)
        failure = failed.result() if failed.done() else ended.result()
        if failure is not None:
            raise failure

    async def _start(self, supervisor: Supervisor) -> None:
        wal = await self.device.open()
        superblock = await read_superblock(wal)
        incarnation = uuid.UUID(int=self._rng.getrandbits(128))
        volume = uuid.UUID(int=self._rng.getrandbits(128)) if superblock is None else superblock.volume_uuid
        identity = Identity(
            node_id=self.node_id,
            incarnation=incarnation,
            volume_uuid=volume,
            rack=self.rack,
            endpoints=self._endpoints(),
        )
        await load_clock(self.clock, self.bucket, self._options, self._rng)
        await self._start_control(identity, superblock, wal)
        self.running = await engine_start.start(
            identity=identity,
            superblock=superblock,
            outside=self._outside(wal),
            metadata=self.control,
            supervisor=supervisor,
            config=self._options.engine,
            budgets=self._options.budgets,
            topics=topic_settings(LiveConfigs(self._settings, self.control)),
        )
        self.has_engine = True
        await run_clock(self.clock, supervisor)
        self._announce(supervisor)
        self._start_groups(supervisor)
        self.running.engine.open_partitions.announce_all()

    def _outside(self, wal: WalDevice) -> EngineDependencies:
        return outside(self.bucket, wal, self.clock, self._rng)

    def _endpoints(self) -> tuple[Endpoint, ...]:
        return ()

    async def _start_control(self, identity: Identity, superblock: Superblock | None, wal: WalDevice) -> None:
        control_identity = self._control_identity(identity, superblock, self.endpoint)
        config = ClusterConfig(control=self._options.control)
        self.control = MetadataNode(self.bucket, self.clock, control_identity, config=config, rng=self._rng)
        await self.control.start()

    def _control_identity(self, identity: Identity, superblock: Superblock | None, endpoint: str) -> ControlIdentity:
        return ControlIdentity(
            node_id=self.node_id,
            incarnation=identity.incarnation,
            endpoint=endpoint,
            volume_uuid=identity.volume_uuid,
            wal_cluster_id="" if superblock is None else superblock.cluster_id,
        )

    def _announce(self, supervisor: Supervisor) -> None:
        """Announce that the engine has started. A standalone broker has no peers to notify."""

    def _start_groups(self, supervisor: Supervisor) -> None:
        def partition_count() -> int | None:
            topic = self.control.state.topic(GROUPS_TOPIC)
            return None if topic is None else len(topic.partitions)

        topics = TopicMetadataView(lambda: self.control.state)
        self.control.subscribe(topics.applied, lambda _: topics.reloaded())
        self.groups = GroupCoordinators(
            self.clock,
            GroupCoordinatorConfig(groups=self.group_config),
            lambda: uuid.UUID(int=self._rng.getrandbits(128)).hex,
            start_task=supervisor.start,
            is_topic=lambda name: name in self.control.state.topic_ids,
            topics=topics,
            trash=TrashView(lambda: self.control.state),
            partition_count=partition_count,
        )

        join_coordinators(self.groups, self.running)


def outside(bucket: SimBucket, device: WalDevice, clock: Clock, rng: Random) -> EngineDependencies:
    """Return the dependencies of an engine."""
    return EngineDependencies(
        bucket=bucket,
        device=device,
        clock=clock,
        workers=Workers(rng),
        rng=rng,
        allocate=lambda size: memoryview(bytearray(max(size, _SLAB_BYTES))),
        make_room=lambda _: None,
        helpers=Helpers(),
    )


def _forget_outcome(task: "asyncio.Task[Any]") -> None:
    if not task.cancelled():
        task.exception()
