"""Runs the real engine and controller on a fake disk and bucket, in processes that can crash at any side effect.

A side effect is a write that reaches the WAL device or a change to the bucket. `dies_at` is the number of the effect at
which the process crashes, and `applied` says whether that effect still takes place. After the crash the process does
nothing, and the disk keeps the durable data and a torn tail.
"""

import asyncio
import contextlib
import random
import uuid
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from automq_broker.adapters.wal.s3.device import S3WalDevice, open_s3_wal
from automq_broker.controller.config import Identity as ControlIdentity
from automq_broker.controller.node import MetadataNode
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.dependencies import Budgets, EngineDependencies, Identity, TopicSettings
from automq_broker.engine.lifecycle import startup as engine_start
from automq_broker.engine.lifecycle.startup import RunningEngine
from automq_broker.engine.task_supervisor import Supervisor
from automq_broker.engine.wal.recovery import read_superblock
from automq_broker.kernel.ids import NodeId
from automq_broker.log.batch_validation import LogSettings
from automq_broker.metadata.configs.topic import validated_parts, validates_record_subjects
from automq_broker.metadata.rows import TopicRow
from automq_broker.object_plans.log_cleaning_plan import CleaningConfig
from automq_broker.ports import Buffer, Part
from automq_broker.wal.segments import NONCE_BYTES
from fakes.engine.helpers import Helpers
from fakes.storage.memory_bucket import MemoryBucket, MemoryStore
from fakes.storage.memory_wal import MemoryWal, Platter
from fakes.virtual_time import LoopClock

CAPACITY_BYTES = 4 << 20
ENGINE_CONFIG = EngineConfig(
    upload_threshold_bytes=1 << 30,
    upload_cache_share=float("inf"),
    upload_interval_s=1e6,
    retention_interval_s=1e6,
    sweep_interval_s=1e6,
    wal_heartbeat_s=1e6,
    cleaning=CleaningConfig(interval_s=1e6),
    superblock_bytes=1,  # write every trim immediately, so that a premature trim is detected
)

DEFAULT_CONFIGS = {
    "cleanup.policy": "delete",
    "retention.ms": "604800000",
    "retention.bytes": "-1",
    "segment.bytes": "1073741824",
    "segment.ms": "604800000",
    "min.cleanable.dirty.ratio": "0.5",
    "min.compaction.lag.ms": "0",
    "max.compaction.lag.ms": str(2**63 - 1),
    "delete.retention.ms": "86400000",
    "min.insync.replicas": "1",
}


class Workers:
    """Fake worker pool that runs each job on the event loop after a varying delay."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng

    async def run(self, work: Callable[..., Any], *arguments: Any) -> Any:
        """See ports.Workers."""
        await asyncio.sleep(self._rng.random() / 100)
        return work(*arguments)


def log_settings_of(topic: TopicRow) -> LogSettings:
    """Return the log settings of a topic: its own configs over the defaults."""
    configs = topic.configs
    return LogSettings(
        is_compacted="compact" in configs.get("cleanup.policy", ""),
        max_record_bytes=int(configs.get("max.decompressed.message.bytes", LogSettings().max_record_bytes)),
        compression_type=configs.get("compression.type", "producer"),
        timestamp_type=configs.get("message.timestamp.type", "CreateTime"),
        schema_parts=validated_parts(configs),
        has_record_subjects=validates_record_subjects(configs),
    )


def config_of(topic: TopicRow, name: str) -> str:
    """Return a topic config, or Kafka's default for the retention and compaction configs."""
    return topic.configs.get(name) or DEFAULT_CONFIGS[name]


@dataclass(slots=True)
class Fate:
    """Counts side effects and crashes the process at effect number `dies_at` (1 is the first, 0 means never)."""

    dies_at: int = 0
    applied: bool = False
    count: int = 0
    died: asyncio.Event = field(default_factory=asyncio.Event)

    def meets_effect(self) -> bool:
        """Count one side effect and return whether it takes place."""
        self.count += 1
        if not self.dies_at or self.count < self.dies_at:
            return True
        self.died.set()
        return self.count == self.dies_at and self.applied

    @property
    def is_dead(self) -> bool:
        """Whether the process has died."""
        return self.died.is_set()


class CrashableWal(MemoryWal):
    """A WAL device whose process can crash at a write."""

    fate: Fate

    def write(self, position: int, data: memoryview, done: Callable[[BaseException | None], None]) -> None:
        """See WalDevice.write. The device may finish a crashed process's write, but does not call its callback."""
        if self.fate.meets_effect():
            super().write(position, data, lambda error: None if self.fate.is_dead else done(error))

    def resize(self, capacity_bytes: int) -> None:
        """See WalDevice.resize."""
        if self.fate.meets_effect():
            super().resize(capacity_bytes)


class CrashableBucket(MemoryBucket):
    """A bucket whose client can crash at a write or delete."""

    fate: Fate

    async def put(self, key: str, segments: Sequence[Buffer], *, if_absent: bool = False) -> str:
        """See Bucket.put."""
        etag: str = await self._change(super().put(key, segments, if_absent=if_absent))
        return etag

    async def put_if_match(self, key: str, data: bytes, etag: str) -> str:
        """See Bucket.put_if_match."""
        changed: str = await self._change(super().put_if_match(key, data, etag))
        return changed

    async def compose(self, key: str, parts: Sequence[Part]) -> None:
        """See Bucket.compose."""
        await self._change(super().compose(key, parts))

    async def delete_many(self, keys: Sequence[str]) -> None:
        """See Bucket.delete_many."""
        await self._change(super().delete_many(keys))

    async def _change(self, call: Any) -> Any:
        if not self.fate.meets_effect():
            call.close()
            await asyncio.Event().wait()
        answer = await call
        if self.fate.is_dead:
            await asyncio.Event().wait()
        return answer


async def s3_wal_of(node_id: int, bucket: MemoryBucket, life: int, wanted_bytes: int | None = None) -> S3WalDevice:
    """Open the S3 WAL of a diskless node for one process."""
    return await open_s3_wal(
        bucket,
        NodeId(node_id),
        handle=f"data:{node_id}",
        nonce=life.to_bytes(NONCE_BYTES, "big"),
        capacity_bytes=wanted_bytes or CAPACITY_BYTES,
        rng=random.Random(life),
    )


@dataclass(slots=True)
class World:
    """The state that survives a process: the objects in the bucket and the disk."""

    store: MemoryStore = field(default_factory=MemoryStore)
    platter: bytearray = field(default_factory=lambda: Platter(CAPACITY_BYTES))
    lives: int = 0
    wanted_bytes: int | None = None
    """The WAL size to configure for the next process; None keeps the current size."""
    has_disk: bool = True
    """False puts the WAL in the bucket, so that every side effect is a bucket request."""
    seed: int = 0
    """Determines which in-flight writes survive the end of a process."""
    is_dsync: bool = True
    """False makes the disk acknowledge writes that a power cut still loses, which no broker can tolerate."""

    @contextlib.asynccontextmanager
    async def life(
        self, fate: Fate | None = None, *, config: EngineConfig = ENGINE_CONFIG, loses_power: bool = True
    ) -> AsyncIterator["Life"]:
        """Create a process that is killed on exit, with or without a power cut. The caller must call its `start`."""
        self.lives += 1
        fate = fate or Fate()
        bucket = CrashableBucket(self.store, seed=self.lives, now_ms=LoopClock().now_ms)
        bucket.fate = fate
        disk: CrashableWal | None = None
        if self.has_disk:
            disk = CrashableWal(platter=self.platter, is_dsync=self.is_dsync)
            disk.fate = fate
            disk.wanted_bytes = self.wanted_bytes or disk.capacity_bytes
        device = disk or await s3_wal_of(1, bucket, self.lives, self.wanted_bytes)
        life = Life(self.lives, device, bucket, fate, config)
        try:
            yield life
        finally:
            if disk is not None:
                seed = 1000 * self.seed + self.lives
                self.platter = disk.power_cut(seed) if loses_power else disk.kill(seed)
            await life.vanish()


class Life:
    """The components of one broker process, with shortcuts for tests."""

    def __init__(self, number: int, device: Any, bucket: CrashableBucket, fate: Fate, config: EngineConfig) -> None:
        self.number = number
        self.device = device
        self.bucket = bucket
        self.fate = fate
        self.config = config
        self.rng = random.Random(number)
        self.supervisor = Supervisor()
        self.budgets = Budgets(tail_cache_bytes=1 << 20, block_cache_bytes=1 << 20)
        self.slab_bytes = 64 << 10
        self.room_made: list[int] = []
        self.send_responses: Callable[[], None] = lambda: None
        self.new_clock: Callable[[], Any] = LoopClock
        self.control: MetadataNode
        self.running: RunningEngine

    async def start(self, *, accept_wal_loss: bool = False) -> None:
        """Recover and start serving."""
        superblock = await read_superblock(self.device)
        incarnation = uuid.UUID(int=self.rng.getrandbits(128))
        volume = uuid.UUID(int=self.rng.getrandbits(128)) if superblock is None else superblock.volume_uuid
        self.control = MetadataNode(
            self.bucket,
            self.new_clock(),
            ControlIdentity(
                node_id=NodeId(1),
                incarnation=incarnation,
                endpoint="fake:1",
                volume_uuid=volume,
                wal_cluster_id="" if superblock is None else superblock.cluster_id,
            ),
            rng=self.rng,
        )
        await self.control.start()
        self.running = await engine_start.start(
            identity=Identity(
                node_id=NodeId(1), incarnation=incarnation, volume_uuid=volume, accept_wal_loss=accept_wal_loss
            ),
            superblock=superblock,
            outside=EngineDependencies(
                bucket=self.bucket,
                device=self.device,
                clock=self.new_clock(),
                workers=Workers(self.rng),
                rng=self.rng,
                allocate=lambda size: memoryview(bytearray(max(size, self.slab_bytes))),
                make_room=self.room_made.append,
                helpers=Helpers(),
                send_responses=lambda: self.send_responses(),  # noqa: PLW0108 - a test may set it later
            ),
            metadata=self.control,
            supervisor=self.supervisor,
            config=self.config,
            budgets=self.budgets,
            topics=TopicSettings(settings_of=log_settings_of, config_of=config_of),
        )
        self.running.engine.open_partitions.announce_all()

    async def vanish(self) -> None:
        """Cancel all tasks without a graceful shutdown."""
        tasks = [task for task in asyncio.all_tasks() if task is not asyncio.current_task()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


PACED = replace(ENGINE_CONFIG, group_interval_s=0.25, upload_interval_s=5)
