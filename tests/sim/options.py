"""Expands a seed into broker settings, environment sizes, and fault and workload weights. Printed on failure."""

import math
from collections.abc import Iterator
from dataclasses import dataclass, fields, is_dataclass, replace
from enum import Enum, auto
from random import Random
from typing import Any

from automq_broker.controller.config import ControllerConfig
from automq_broker.engine.config import EngineConfig
from automq_broker.engine.dependencies import Budgets
from automq_broker.object_plans.log_cleaning_plan import InternalCleaningConfig
from automq_broker.object_plans.object_compaction import CompactionConfig
from automq_broker.wal.format import RING_POSITION
from fakes.storage.memory_bucket import MemoryStore

from sim.forgetting import with_producer_limit

KIB = 1024
FIRST_SEED_WITH_CLOCK_STEPS = 2000
"""Lower seeds are used to find other mutants, and the clock's requests would change what each of them does."""


class BucketClock(Enum):
    """Whose clock dates the objects."""

    OWN = auto()
    WRITERS = auto()
    """As in a directory."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WorldOptions:
    """The sizes and speeds of the simulated environment."""

    wal_bytes: int
    disk_latency_s: float
    bucket_latency_s: tuple[float, float]
    restart_delay_s: tuple[float, float]
    stop_grace_s: float
    can_copy: bool = True
    """Whether the store can copy ranges. Its minimum part size is that of the engine's options."""

    @property
    def ring_bytes(self) -> int:
        """The size of the WAL's record area."""
        return self.wal_bytes - RING_POSITION


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkOptions:
    """The clients of the broker and their load."""

    topics: int
    partitions_max: int
    idempotent_producers: int
    plain_producers: int
    consumers: int
    groups: int
    batch_records_max: int
    record_bytes_max: int
    pause_s: float
    """Mean pause of each client between two rounds."""
    admin_pause_s: float
    tides: int
    """The number of load bursts at the end, each after an idle period."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FaultOptions:
    """The length of the fault phases and the number of simultaneous fault kinds."""

    phase_s: tuple[float, float]
    calm: float
    together_max: int
    rate: float
    """Probability per request or write of each fault of a phase, at most."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterOptions:
    """The additional options of a cluster."""

    brokers: int
    has_disks: bool
    """False puts every WAL in the bucket (s3.wal.path=s3)."""
    session_s: float
    heartbeat_s: float
    restart_grace_s: float
    """How long the operator waits for a dead broker before it starts a takeover."""
    brake_s: float
    operator_interval_s: float
    network_delay_s: tuple[float, float]
    clock_offset_max_ms: int
    balances: bool
    """Whether the balancer runs. It is configured far more aggressively than in production."""
    move_pause_s: float
    """The mean pause between two requested reassignments."""
    survivors_take_over: bool = False
    """Whether the controller grants takeovers to survivors."""
    has_default_replicas: bool = False
    """Whether topics are created with the default replication factor, instead of with 1."""
    in_bucket: frozenset[int] = frozenset()
    """The brokers whose WAL is in the bucket although the others have disks."""

    def has_disk(self, node_id: int) -> bool:
        """Whether this broker's WAL is on a disk."""
        return self.has_disks and node_id not in self.in_bucket


@dataclass(frozen=True, slots=True, kw_only=True)
class Options:
    """Everything that a run depends on besides the code."""

    seed: int
    minutes: float
    engine: EngineConfig
    control: ControllerConfig
    budgets: Budgets
    world: WorldOptions
    work: WorkOptions
    faults: FaultOptions
    cluster: ClusterOptions | None = None
    """None for a standalone broker."""
    workload: str = "plain"
    bucket_clock: BucketClock | None = None
    """None in a seed without clock steps. See `sim.clock_steps`."""

    def new_store(self) -> MemoryStore:
        """Return an empty object store with the seed's abilities."""
        return MemoryStore(can_copy=self.world.can_copy, part_bytes_min=self.engine.compaction.part_bytes_min)

    def lines(self) -> Iterator[str]:
        """Yield one line per setting."""
        return _lines("", self)


def expand(seed: int, minutes: float = 3.0) -> Options:
    """Return the options of a seed. `minutes` is the virtual time with faults."""
    rng = Random(f"options {seed}")
    engine, control = with_producer_limit(_engine(rng), seed), _control(rng)
    budgets = Budgets(tail_cache_bytes=_size(rng, 8, 1024), block_cache_bytes=_size(rng, 4, 256))
    cleaning = InternalCleaningConfig(dirty_bytes_max=_size(rng, 1, 64) // 4, interval_s=20.0)
    engine = replace(
        engine,
        upload_cache_share=Random(f"cache share {seed}").choice((engine.upload_cache_share, math.inf)),
        upload_threshold_batches=Random(f"batches {seed}").choice((20, 200, engine.upload_threshold_batches)),
    )
    crowded = Random(f"crowds {seed}").choice((12, 60, engine.compaction.ranges_crowded))
    copies = Random(f"copies {seed}")
    compaction = replace(
        engine.compaction,
        ranges_crowded=crowded,
        part_bytes_min=copies.choice((128, 512, 2048)),
        expiring_ms=copies.choice((0, 5_000, engine.compaction.expiring_ms)),
    )
    engine = replace(engine, compaction=compaction)
    return Options(
        seed=seed,
        minutes=minutes,
        engine=replace(engine, internal_cleaning=cleaning, upload_wave_bytes=_size(Random(f"waves {seed}"), 4, 256)),
        control=control,
        budgets=budgets,
        world=WorldOptions(
            wal_bytes=RING_POSITION + rng.choice((256, 320, 512, 1024, 3072)) * KIB,
            disk_latency_s=rng.choice((0.0, 0.0005, 0.005)),
            bucket_latency_s=rng.choice(((0.0, 0.0), (0.001, 0.03), (0.01, 0.08))),
            restart_delay_s=(0.05, rng.choice((0.2, 2.0, 8.0))),
            stop_grace_s=15.0,
            can_copy=copies.random() < 0.75,
        ),
        work=_work(rng),
        bucket_clock=Random(f"clock {seed}").choice(list(BucketClock)) if seed >= FIRST_SEED_WITH_CLOCK_STEPS else None,
        faults=FaultOptions(
            phase_s=rng.choice(((2.0, 10.0), (5.0, 30.0))),
            calm=0.25,
            together_max=rng.choice((1, 3, 6)),
            rate=rng.choice((0.02, 0.1, 0.4)),
        ),
    )


def _engine(rng: Random) -> EngineConfig:
    return EngineConfig(
        upload_threshold_bytes=_size(rng, 4, 256),
        upload_interval_s=rng.choice((0.5, 3.0, 15.0)),
        object_size_bytes_max=_size(rng, 4, 512),
        upload_bytes_max=_size(rng, 8, 1024),
        split_size_bytes=_size(rng, 1, 128),
        block_size_bytes=_size(rng, 1, 32),
        in_flight_bytes_max=rng.choice((1024, 2048, 16_384)) * KIB,
        idle_block_delay_s=rng.choice((0.01, 0.1)),
        superblock_interval_s=rng.choice((0.05, 1.0)),
        superblock_bytes=_size(rng, 4, 256),
        catch_up_concurrency=rng.choice((1, 4)),
        index_cache_entries=rng.choice((1, 20, 1000)),
        retention_interval_s=rng.choice((3.0, 20.0)),
        compaction_interval_s=rng.choice((2.0, 10.0, 30.0)),
        delete_grace_ms=rng.choice((0, 2_000, 30_000)),
        delete_interval_s=rng.choice((0.5, 3.0, 60.0)),
        erasure_deadline_ms=20_000,  # longer in the seeds with a slow garbage collector
        sweep_interval_s=rng.choice((0.5, 10.0, 120.0)),
        id_block_count=rng.choice((1, 3, 100)),
        id_block_age_ms=rng.choice((20_000, 60_000, 200_000)),
        compaction=CompactionConfig(
            own_bytes=_size(rng, 4, 64),
            object_bytes_max=_size(rng, 32, 256),
            major_bytes_max=_size(rng, 64, 512),
            force_age_ms=rng.choice((5_000, 30_000)),
            objects_pressing=rng.choice((5, 100)),
            merge_count_min=rng.choice((2, 4, 10)),
            inputs_max=rng.choice((3, 20, 4000)),
        ),
        compaction_concurrency=rng.choice((1, 8)),
        commit_delay_s=rng.choice((0.0, 3.0)),
    )


def _control(rng: Random) -> ControllerConfig:
    return ControllerConfig(
        renew_interval_s=rng.choice((0.5, 3.0)),
        inline_bytes_max=rng.choice((0, 300, 4096, 65_536)),
        snapshot_commits=rng.choice((3, 20, 200)),
        snapshot_bytes=_size(rng, 4, 256),
        batch_max=rng.choice((1, 5, 5000)),
        load_concurrency=rng.choice((1, 16)),
        backoff_max_s=rng.choice((0.5, 5.0)),
    )


def _work(rng: Random) -> WorkOptions:
    return WorkOptions(
        topics=rng.randint(1, 4),
        partitions_max=rng.randint(1, 4),
        idempotent_producers=rng.randint(1, 3),
        plain_producers=rng.randint(0, 2),
        consumers=rng.randint(1, 3),
        groups=rng.randint(0, 2),
        batch_records_max=rng.choice((1, 3, 20)),
        record_bytes_max=rng.choice((30, 300, 3000)),
        pause_s=rng.choice((0.1, 0.3, 1.0)),
        admin_pause_s=rng.choice((2.0, 10.0)),
        tides=2,
    )


def _size(rng: Random, low_kib: int, high_kib: int) -> int:
    """Return a size in bytes between the two limits, distributed log-uniformly."""
    sizes = [low_kib * KIB]
    while sizes[-1] < high_kib * KIB:
        sizes.append(sizes[-1] * 2)
    return rng.choice(sizes)


def _lines(prefix: str, value: Any) -> Iterator[str]:
    for field in fields(value):
        inner = getattr(value, field.name)
        if inner is None:
            continue
        if is_dataclass(inner):
            yield from _lines(f"{prefix}{field.name}.", inner)
        else:
            yield f"{prefix}{field.name} = {inner}"
