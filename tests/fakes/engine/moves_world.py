"""A cluster of nodes that share one bucket and one controller. Each node has a disk and can crash at any side effect.

The controller never fails here (`controller/` has its own tests): all nodes share one `MetadataNode`, each through its
own link. A side effect is a write to the node's WAL, a change to the bucket, or a controller command. Each process has
a counter that selects the effect at which it crashes, before or after the effect takes place. The other processes keep
running.
"""

import asyncio
import contextlib
import random
import uuid
from collections.abc import AsyncIterator, Callable, Coroutine
from contextvars import ContextVar
from typing import Any, TypeVar

from automq_broker.assembly.handlers import join_coordinators
from automq_broker.cluster.sessions import NO_LOAD
from automq_broker.contract.adopt import AdoptReport
from automq_broker.controller.config import Identity as ControlIdentity
from automq_broker.controller.node import MetadataNode
from automq_broker.coordinators.groups import GroupCoordinatorConfig, GroupCoordinators
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.dependencies import Budgets, EngineDependencies, Identity, TopicSettings
from automq_broker.engine.lifecycle import startup as engine_start
from automq_broker.engine.lifecycle.startup import RunningEngine
from automq_broker.engine.lifecycle.takeover import Adopter, adopt
from automq_broker.engine.partition import Partition
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.engine.wal.recovery import read_superblock
from automq_broker.groups.offsets_topic import GROUPS_TOPIC
from automq_broker.kernel.ids import BrokerEpoch, NodeId, StreamId
from automq_broker.log.batch_validation import LogSettings
from automq_broker.metadata.commands import AssignStreams, Command, CreateTopic, OpenStream, TakeOverNode
from automq_broker.metadata.rows import Endpoint
from automq_broker.metadata.state import State
from automq_broker.ports import OnRecords, OnReload
from automq_broker.wire import records
from fakes.engine.engine_world import (
    CAPACITY_BYTES,
    ENGINE_CONFIG,
    CrashableBucket,
    CrashableWal,
    Fate,
    Workers,
    s3_wal_of,
)
from fakes.engine.helpers import Helpers
from fakes.storage.memory_bucket import MemoryBucket, MemoryStore
from fakes.virtual_time import LoopClock

R = TypeVar("R")

BUDGETS = Budgets(tail_cache_bytes=1 << 20, block_cache_bytes=1 << 20)
TOPICS = TopicSettings(settings_of=lambda _: LogSettings(), config_of=lambda _, __: "")

_PROCESS: ContextVar["set[asyncio.Task[Any]] | None"] = ContextVar("process", default=None)
"""The tasks of the process that owns the current task. Child tasks inherit the value."""


def _task_factory(loop: asyncio.AbstractEventLoop, work: Any, **options: Any) -> "asyncio.Task[Any]":
    task: asyncio.Task[Any] = asyncio.Task(work, loop=loop, **options)
    tasks = _PROCESS.get()
    if tasks is not None:
        tasks.add(task)
        task.add_done_callback(tasks.discard)
    return task


class Link:
    """The Metadata port of one process. Commands count as side effects, and a crashed process receives nothing.

    A frozen link neither sends nor receives. It delivers the buffered updates when it is thawed.
    """

    def __init__(self, control: MetadataNode, fate: Fate) -> None:
        self._control = control
        self._fate = fate
        self._unheard: list[tuple[OnRecords, Any]] = []
        self._has_thawed = asyncio.Event()
        self._has_thawed.set()
        self.sent: list[Command[Any]] = []

    @property
    def is_frozen(self) -> bool:
        """Whether the process is paused, as by SIGSTOP."""
        return not self._has_thawed.is_set()

    def freeze(self) -> None:
        """Pause the link."""
        self._has_thawed.clear()

    def thaw(self) -> None:
        """Resume, and deliver the buffered updates in order."""
        self._has_thawed.set()
        unheard, self._unheard = self._unheard, []
        for on_records, found in unheard:
            on_records(found)

    @property
    def state(self) -> State:
        """See Metadata.state."""
        return self._control.state

    @property
    def is_active_controller(self) -> bool:
        """See Metadata.is_active_controller. None of the nodes is the controller."""
        return False

    async def submit(self, command: Command[R]) -> R:
        """See Metadata.submit. The controller applies a command even if its sender crashes before the response."""
        await self._has_thawed.wait()
        if not self._fate.meets_effect():
            await asyncio.Event().wait()
        self.sent.append(command)
        try:
            answer = await self._control.submit(command)
        finally:
            await self._has_thawed.wait()
        if self._fate.is_dead:
            await asyncio.Event().wait()
        return answer

    def subscribe(self, on_records: OnRecords, on_reload: OnReload | None = None) -> None:
        """See Metadata.subscribe."""

        def heard(found: Any) -> None:
            if self.is_frozen:
                self._unheard.append((on_records, found))
            elif not self._fate.is_dead:
                on_records(found)

        self._control.subscribe(heard, on_reload)


class DelayedResponses(Link):
    """A link that delays the responses to one command type until `released` is set. Metadata records are not delayed."""

    def __init__(self, control: MetadataNode, fate: Fate) -> None:
        super().__init__(control, fate)
        self.late: type[Command[Any]] = OpenStream
        self.released = asyncio.Event()

    async def submit(self, command: Command[R]) -> R:
        """See Metadata.submit."""
        answer = await super().submit(command)
        if isinstance(command, self.late):
            await self.released.wait()
        return answer


class Cluster:
    """The state that survives the nodes: the bucket, the controller and each node's disk (or its WAL in the bucket)."""

    def __init__(self, *, has_disks: bool = True) -> None:
        self.has_disks = has_disks
        self.store = MemoryStore()
        self.bucket = MemoryBucket(self.store)
        """The controller's bucket client."""
        self.disks: dict[int, bytearray] = {}
        self.control: MetadataNode
        self._lives = 0

    @contextlib.asynccontextmanager
    async def running(self) -> AsyncIterator["Cluster"]:
        """Run the controller for the duration of the context."""
        asyncio.get_running_loop().set_task_factory(_task_factory)
        self.control = MetadataNode(
            self.bucket,
            LoopClock(),
            ControlIdentity(
                node_id=NodeId(0),
                incarnation=uuid.UUID(int=1),
                endpoint="fake:0",
                volume_uuid=uuid.UUID(int=2),
                wal_cluster_id="",
            ),
            rng=random.Random(0),
        )
        await self.control.start()
        hearing = asyncio.create_task(self._keep_sessions_alive())
        yield self
        hearing.cancel()

    async def _keep_sessions_alive(self) -> None:
        """Keep all broker sessions alive, so that a node is fenced only when a test fences it."""
        while True:
            for node in self.control.state.nodes.values():
                now = asyncio.get_running_loop().time()
                self.control.service.sessions.heard(node.node_id, node.broker_epoch, NO_LOAD, now)
            await asyncio.sleep(1)

    async def start(self, node_id: int, fate: Fate | None = None, *, config: EngineConfig = ENGINE_CONFIG) -> "Node":
        """Start a node and wait until it serves."""
        node = self.node(node_id, fate, config=config)
        await node.run(node.start())
        return node

    def node(self, node_id: int, fate: Fate | None = None, *, config: EngineConfig = ENGINE_CONFIG) -> "Node":
        """Create a process for a node without starting it."""
        self._lives += 1
        fate = fate or Fate()
        device = CrashableWal(
            platter=self.disks.setdefault(node_id, bytearray(CAPACITY_BYTES)), handle=f"memory:{node_id}"
        )
        device.fate = fate
        bucket = CrashableBucket(self.store, seed=self._lives)
        bucket.fate = fate
        return Node(self, node_id, self._lives, device, bucket, fate, config)

    async def make_topic(self, name: str, partitions: int, owner: int) -> list[int]:
        """Create a topic with all partitions on `owner`, and return the stream ids in partition order."""
        topic_id = uuid.uuid5(uuid.NAMESPACE_OID, name)
        row = (await self.control.submit(CreateTopic(name=name, topic_id=topic_id, partitions=partitions))).topic
        streams = [each.stream_id for each in row.partitions]
        await self.assign(streams, owner)
        return streams

    async def assign(self, streams: list[int], owner: int) -> None:
        """Reassign the streams to `owner`."""
        await self.control.submit(AssignStreams(stream_ids=tuple(streams), node_id=NodeId(owner)))

    async def take_over(self, node_id: int, key: int = 1) -> int:
        """Declare the node dead, and return the broker epoch for its takeover."""
        node = self.control.state.nodes[NodeId(node_id)]
        granted = await self.control.submit(
            TakeOverNode(node_id=node.node_id, expected_epoch=node.broker_epoch, takeover=uuid.UUID(int=key))
        )
        return granted.broker_epoch

    def owners(self, streams: list[int]) -> set[int]:
        """Return the nodes that have these streams open, with -1 for a closed stream."""
        return {self.control.state.stream_head(stream_id).owner for stream_id in streams}


class Node:
    """One process of one node."""

    def __init__(
        self,
        cluster: Cluster,
        node_id: int,
        number: int,
        device: CrashableWal,
        bucket: CrashableBucket,
        fate: Fate,
        config: EngineConfig,
    ) -> None:
        self.cluster = cluster
        self.node_id = NodeId(node_id)
        self.number = number
        self.rack = ""
        self.topics = TOPICS
        self.device: Any = device
        self.bucket = bucket
        self.fate = fate
        self.config = config
        self.tasks: set[asyncio.Task[Any]] = set()
        self.link = Link(cluster.control, fate)
        self.rng = random.Random(number)
        self.supervisor = Supervisor()
        self.running: RunningEngine
        self.groups: GroupCoordinators
        self.announced: dict[int, Partition] = {}

    def run(self, work: Coroutine[Any, Any, R]) -> "asyncio.Task[R]":
        """Run `work` as a task that ends with this process."""
        token = _PROCESS.set(self.tasks)
        try:
            return asyncio.get_running_loop().create_task(work)
        finally:
            _PROCESS.reset(token)

    @property
    def outside(self) -> EngineDependencies:
        """Return the dependencies of this process's engine."""
        return EngineDependencies(
            bucket=self.bucket,
            device=self.device,
            clock=LoopClock(),
            workers=Workers(self.rng),
            rng=self.rng,
            allocate=lambda size: memoryview(bytearray(max(size, 64 << 10))),
            make_room=lambda _: None,
            helpers=Helpers(),
        )

    async def open(self) -> None:
        """Open the S3 WAL if the cluster has no disks. Later calls do nothing."""
        if not self.cluster.has_disks and isinstance(self.device, CrashableWal):
            self.device = await s3_wal_of(self.node_id, self.bucket, self.number)

    async def start(self) -> None:
        """Recover and start serving."""
        await self.open()
        superblock = await read_superblock(self.device)
        volume = uuid.UUID(int=self.rng.getrandbits(128)) if superblock is None else superblock.volume_uuid
        self.running = await engine_start.start(
            identity=Identity(
                node_id=self.node_id,
                incarnation=uuid.UUID(int=self.rng.getrandbits(128)),
                volume_uuid=volume,
                endpoints=(Endpoint(listener="PLAINTEXT", host=f"node{self.node_id}", port=9092),),
                rack=self.rack,
            ),
            superblock=superblock,
            outside=self.outside,
            metadata=self.link,
            supervisor=self.supervisor,
            config=self.config,
            budgets=BUDGETS,
            topics=self.topics,
        )
        self.groups = GroupCoordinators(
            LoopClock(),
            GroupCoordinatorConfig(),
            lambda: uuid.UUID(int=self.rng.getrandbits(128)).hex,
            start_task=self.supervisor.start,
            is_topic=lambda name: name in self.link.state.topic_ids,
            partition_count=self._count_of_groups_partitions,
        )
        join_coordinators(self.groups, self.running)
        partitions = self.running.engine.open_partitions
        partitions.on_opened(lambda partition: self.announced.update({partition.stream_id: partition}))
        partitions.announce_all()

    def _count_of_groups_partitions(self) -> int | None:
        topic = self.link.state.topic(GROUPS_TOPIC)
        return None if topic is None else len(topic.partitions)

    async def adopt(self, broker_epoch: int) -> AdoptReport:
        """Run a takeover of this node's disk instead of a broker."""
        await self.open()
        adopter = Adopter(
            node_id=self.node_id,
            broker_epoch=BrokerEpoch(broker_epoch),
            outside=self.outside,
            metadata=self.link,
            supervisor=self.supervisor,
            config=self.config,
            budgets=BUDGETS,
            topics=self.topics,
        )
        return await adopt(adopter)

    async def die(self) -> None:
        """Simulate a power cut: the process stops, and the disk keeps the durable data and a torn tail."""
        self.fate.died.set()
        self.fate.dies_at = self.fate.dies_at or 1
        self.fate.count = max(self.fate.count, self.fate.dies_at)
        if isinstance(self.device, CrashableWal):
            self.cluster.disks[self.node_id] = self.device.power_cut(seed=self.number)
        tasks = [task for task in self.tasks if task is not asyncio.current_task()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def lives_or_dies(self, work: "asyncio.Task[Any]") -> bool:
        """Return True when `work` is done, or clean up and return False if the process crashes first."""
        died = asyncio.ensure_future(self.fate.died.wait())
        failed = asyncio.ensure_future(self.supervisor.wait_failed())
        await asyncio.wait({work, died, failed}, return_when=asyncio.FIRST_COMPLETED)
        died.cancel()
        failed.cancel()
        if failed.done() and not failed.cancelled():
            raise failed.result()
        if self.fate.is_dead:
            await self.die()
            return False
        work.result()
        return True

    async def serves(self, streams: list[int]) -> None:
        """Wait until all these streams are open on this node and the listeners have been notified."""
        by_stream = self.running.engine.open_partitions.by_stream

        def is_served(stream: int) -> bool:
            partition = by_stream.get(StreamId(stream))
            return partition is not None and partition.is_open and self.announced.get(stream) is partition

        while not all(is_served(stream) for stream in streams):
            await asyncio.sleep(0.01)

    async def gave_up(self, streams: list[int]) -> None:
        """Wait until this node holds none of these streams."""
        by_stream = self.running.engine.open_partitions.by_stream
        while any(stream in by_stream for stream in streams):
            await asyncio.sleep(0.01)

    async def read_back(self, topic: str, index: int) -> list[bytes]:
        """Return all record values of a partition in order, and assert that the offsets are contiguous."""
        partition = self.running.engine.partition(topic, index)
        found: list[bytes] = []
        offset = 0
        while offset < partition.log.high_watermark:
            data = memoryview(b"".join(await partition.read(offset, 1 << 20)))
            for position, header in records.iter_headers(data):
                assert header.base_offset == offset, "offsets are contiguous"
                batch = data[position : position + header.size_bytes]
                found += [each.value for each in records.decode_records(batch, limit_bytes=1 << 20)]
                offset = header.last_offset + 1
        return found


def one_batch(value: bytes, *, sequence: int = -1, producer: int = -1) -> bytearray:
    """Return a batch with one record. The batch is idempotent if `producer` is given."""
    record = records.Record(0, 1_700_000_000_000, None, value, ())
    epoch = 0 if producer >= 0 else -1
    return bytearray(records.encode_batch([record], producer_id=producer, producer_epoch=epoch, base_sequence=sequence))


def in_cluster(work: Callable[[Cluster], Coroutine[Any, Any, R]], *, has_disks: bool = True) -> Coroutine[Any, Any, R]:
    """Return a coroutine for `run_virtual` that calls `work` with a running cluster."""

    async def scenario() -> R:
        async with Cluster(has_disks=has_disks).running() as cluster:
            return await work(cluster)

    return scenario()
