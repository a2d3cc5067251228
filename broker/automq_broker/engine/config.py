"""The configuration of the broker's storage engine: thresholds and limits for writes, uploads and reads.

`assembly` derives it from the user's settings.
"""

from dataclasses import dataclass, field

from automq_broker.object_plans.log_cleaning_plan import CleaningConfig, InternalCleaningConfig
from automq_broker.object_plans.object_compaction import CompactionConfig

MIB = 1 << 20


@dataclass(frozen=True, slots=True, kw_only=True)
class EngineConfig:
    """The thresholds, size limits and intervals of the broker's storage engine.

    The defaults suit a laptop. Sizes are in bytes, and times in seconds unless named.
    """

    upload_threshold_bytes: int = 341 * MIB
    """Upload when this much is durable and not yet in the bucket (s3.wal.upload.threshold)."""

    upload_threshold_batches: int = 200_000
    """Upload when this many batches wait. It bounds the time of a stop, a move and a recovery, which cost CPU per batch."""

    upload_cache_share: float = 0.75
    """Upload before the waiting records take this share of the tail cache. The rest takes what arrives until the commit.

    COST: each upload adds a range per partition, and object compaction needs a GET for each. So the share is large."""

    upload_wave_bytes: int = 64 * MIB
    """The size of an incremental upload at high throughput: small enough that the tail cache still holds it."""

    upload_interval_s: float = 60.0
    """Upload at least this often while anything waits (s3.wal.upload.interval.ms)."""

    object_size_bytes_max: int = 64 * MIB
    """No object of one upload grows beyond this; it bounds memory and makes multipart unnecessary."""

    upload_bytes_max: int = 128 * MIB
    """The limit for the bytes of objects being uploaded at the same time (automq.upload.memory.size)."""

    copy_upload_bytes: int = 64 * MIB
    """Upload the copied partitions when the follower holds this much, which a takeover would have to upload first."""

    copy_spill_bytes_max: int = 4608 * MIB
    """The limit for a follower's spill files. It lets two leaders write 17 MB/s each through two minutes of an outage."""

    copy_waiting_bytes_max: int = 16 * MIB
    """The limit for batches that wait for a slow follower: a quarter of the request memory."""

    commit_delay_s: float = 3.0
    """The longest time that an uploaded object waits to share a commit with others; 0 commits each separately."""

    split_size_bytes: int = 8 * MIB
    """A stream with at least this much gets an object of its own (s3.stream.object.split.size)."""

    block_size_bytes: int = 512 * 1024
    """Target size of a data block inside an object (s3.object.block.size)."""

    in_flight_bytes_max: int = 16 * MIB
    """Bytes handed to the WAL device and not yet durable; also the window that recovery scans past a break."""

    group_interval_s: float = 0.0
    """The minimum time between WAL write groups, for a WAL where each write costs money; 0 means no minimum."""

    group_bytes_enough: int = MIB
    """A write group of this size is submitted at once, however many groups are in flight."""

    groups_in_flight_max: int = 2
    """One group on the device and one queued behind it: the writer never idles, and the next group grows meanwhile."""

    filled_groups_in_flight_max: int = 8
    """The same limit for groups with more records than padding.

    A disk takes up to 1 MiB of the queue in one write, so a queued group is durable one write sooner. Each group costs
    up to a page of WAL space.
    """

    idle_block_delay_s: float = 0.1
    """After this idle time, an empty block is written, which proves to a later recovery that the last acks were durable."""

    wal_heartbeat_s: float = 1.0
    """An idle WAL is written to at this interval, to detect the loss of its volume."""

    waiting_batches_max: int = 3_000_000
    """Uncommitted batches whose index fits the tail cache's budget. With this many the WAL counts as full."""

    ring_soft_fraction: float = 0.75
    """Above this WAL usage, producers are slowed in proportion as free space shrinks."""

    ring_hard_fraction: float = 0.95
    """Above this WAL usage, only internal topics may append."""

    ring_spread_s: float = 2.0
    """Between those two limits, appends are paced so that the free space lasts this long: longer than from one trim to the
    next.
    """

    superblock_interval_s: float = 1.0
    """The trim point is written at most this late, or after `superblock_bytes`."""

    superblock_bytes: int = 32 * MIB
    """Less than an upload of the smallest batches frees: until the trim point is written, a recovery scans them too."""

    catch_up_concurrency: int = 16
    """The limit for concurrent GETs of cold reads, which is separate so that they never slow tail reads.

    Throughput per connection is limited: a store with 30 ms latency and 90 MB/s per connection gave 163 MB/s with 4
    GETs, and 258 MB/s with 16.
    """

    index_cache_entries: int = 1_000_000
    """Object index entries kept in memory, 60 bytes each.

    COST: it must exceed the ranges that wait for a merge (`CompactionConfig.ranges_crowded`), or consumers at different
    positions load a whole index for each range.
    """

    decompress_limit_bytes: int = 64 * MIB
    """The limit for a batch's decompressed size where the broker decodes records (compacted topics, compression.type)."""

    retention_interval_s: float = 300.0
    """The interval between retention checks (log.retention.check.interval.ms)."""

    producer_check_interval_s: float = 600.0
    """The interval between checks for expired producers (producer.id.expiration.check.interval.ms)."""

    producers_max: int = 300_000
    """The limit for producer state entries in all partitions together (automq.producer.state.memory.size)."""

    producer_waiting_bytes_max: int = 16 * MIB
    """The limit for batches that wait for producer state from the bucket: a quarter of the request memory."""

    grown_bytes_max: int = 32 * MIB
    """The limit for the bytes that recompression adds to unacknowledged batches: half of the request memory."""

    upload_batches_max: int = 300_000
    """Batches that are uploaded at the same time. Each takes 40 bytes of memory, and 150 more while it is read from the WAL."""

    compaction_interval_s: float = 300.0
    """How often object compaction is planned (s3.stream.set.object.compaction.interval.minutes)."""

    compaction_concurrency: int = 16
    """Ranged GETs of object compaction in flight at once."""

    compaction: CompactionConfig = field(default_factory=CompactionConfig)
    """Input and output limits of object compaction (s3.stream.set.object.compaction.*)."""

    cleaning: CleaningConfig = field(default_factory=CleaningConfig)
    """Compaction by key (log.cleaner.*)."""
    internal_cleaning: InternalCleaningConfig = field(default_factory=InternalCleaningConfig)

    delete_grace_ms: int = 600_000
    """A replaced or expired object stays readable this long before it is deleted."""

    erasure_deadline_ms: int = 7 * 86_400_000
    """The initial automq.erasure.deadline.ms. `ObjectEraser.deadline_ms` has the current deadline."""

    delete_interval_s: float = 60.0
    """The interval for deleting objects whose grace period has ended, and the minimum interval for orphan collection."""

    sweep_interval_s: float = 3600.0
    """The interval for retiring object id blocks and deleting orphans (automq.sweep.interval.ms)."""

    trash_topics_max: int = 10_000
    trash_partitions_max: int = 50_000
    """The limits of the trash, which every broker holds in memory. Beyond them, topics are purged early."""

    id_block_count: int = 1000
    """Object ids taken from the controller at once."""

    id_block_age_ms: int = 7_200_000
    """The age at which a block of object ids is retired and its orphans are deleted."""
