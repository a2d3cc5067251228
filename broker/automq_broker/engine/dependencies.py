"""What a broker's storage engine is created from: its identity, I/O interfaces, topic settings and cache sizes."""

import random
import uuid
from collections.abc import Callable
from dataclasses import dataclass

from automq_broker.engine.partitions.manager import LogSettingsOf
from automq_broker.kernel.ids import NodeId
from automq_broker.metadata.rows import Endpoint, TopicRow
from automq_broker.ports import Brokers, Bucket, Clock, Helpers, Spill, WalDevice, Workers


@dataclass(frozen=True, slots=True, kw_only=True)
class Identity:
    """The identity of a broker process: its node id, its incarnation and its WAL volume."""

    node_id: NodeId
    incarnation: uuid.UUID
    volume_uuid: uuid.UUID
    rack: str = ""
    endpoints: tuple[Endpoint, ...] = ()
    accept_wal_loss: bool = False
    is_disk_regional: bool = False
    """Whether the user has declared that the WAL's disk is replicated across zones."""


@dataclass(frozen=True, slots=True, kw_only=True)
class EngineDependencies:
    """The I/O and system services that the broker's storage engine uses, such as the bucket, WAL device and clock.

    The others include workers, random numbers and memory allocation.
    """

    bucket: Bucket
    device: WalDevice
    clock: Clock
    workers: Workers
    rng: random.Random
    allocate: Callable[[int], memoryview]
    helpers: Helpers
    make_room: Callable[[int], None]
    """Announces that this many bytes are about to be read into memory that does not come from `allocate`."""
    send_responses: Callable[[], None] = lambda: None
    """Called after acks, to send the responses without waiting for the next event loop iteration."""
    brokers: Brokers | None = None
    """None for a standalone broker, which can have no follower."""
    spill: Spill | None = None
    """Without it, the copies that this broker holds for others are limited to its memory."""


@dataclass(frozen=True, slots=True, kw_only=True)
class TopicSettings:
    """The functions through which the storage engine looks up a topic's configs.

    They resolve all configs into `LogSettings`, or one value by name.
    """

    settings_of: LogSettingsOf
    config_of: Callable[[TopicRow, str], str]


@dataclass(slots=True, kw_only=True)
class Budgets:
    """The memory limits, in bytes, of the broker's caches of recent batches and of records read from S3."""

    tail_cache_bytes: int
    block_cache_bytes: int
