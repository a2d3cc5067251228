"""Storage settings: the S3 bucket, uploads to it, the merging of small objects, the WAL and caches."""

import re
from typing import Literal

from automq_broker.contract.durability import WAL_SETTING
from automq_broker.contract.dynamic_configs import ERASURE_DEADLINE_CONFIG
from automq_broker.kernel.errors import Refused
from automq_broker.settings.schema.fields import GIB, INT_MAX, KIB, MIB, Group, Update, integer, long, text

_AUTOMQ = "The default is the same as in AutoMQ."
_COMPACTION_SPLIT_BYTES = 64 * MIB
_PRODUCER_STATE_BYTES_MIN = 8 * MIB
_COMPACTION_BYTES_MIN = 32 * MIB
_WAL_BANDWIDTH_MIN = 4096
"""Minimum s3.wal.bandwidth: one WAL block per second, which is what an idle broker writes."""


class BucketSettings(Group):
    """Bucket, upload and object compaction settings."""

    data_buckets: str | None = text(
        "s3.data.buckets",
        None,
        meaning=(
            "URI of the bucket: s3://name?endpoint=...&region=..., s3://name/prefix?... to use only a prefix, "
            "AutoMQ's 0@s3://... syntax, az://container?account=name, gs://name, or file:///directory."
        ),
        why="If unset, the bucket is a local directory in automq.data.dir.",
    )
    upload_threshold: int = long(
        "s3.wal.upload.threshold",
        -1,
        low=-1,
        unit="bytes",
        meaning=(
            "Start an upload when this many bytes in the WAL are not yet in the bucket. An upload starts earlier "
            "if 200 000 batches are waiting, while records arrive fast, and before the waiting records fill 75 % "
            "of s3.wal.cache.size. A value above those 75 % disables the last rule: uploads get larger, and "
            "lagging consumers read from the WAL."
        ),
        why=(
            "-1 means the smaller of 500 MiB and a third of the WAL. For a WAL in a bucket that other brokers may take "
            "over (automq.takeover.enable), it means at most 64 MiB, which keeps that takeover short."
        ),
    )
    upload_interval_ms: int = long(
        "s3.wal.upload.interval.ms",
        60_000,
        low=100,
        unit="ms",
        meaning=(
            "Maximum time between uploads while records are waiting. Lower values leave fewer records only in "
            "the WAL, but cost more requests."
        ),
        why=_AUTOMQ,
    )
    split_size: int = integer(
        "s3.stream.object.split.size",
        8 * MIB,
        low=MIB,
        unit="bytes",
        meaning=(
            "A partition with at least this many bytes in an upload gets its own object. Lower values create "
            "more objects."
        ),
        why=_AUTOMQ,
    )
    block_size: int = integer(
        "s3.object.block.size",
        512 * KIB,
        low=4 * KIB,
        unit="bytes",
        meaning="Target size of a block in an object. A block is the smallest unit that is read from the bucket.",
        why=_AUTOMQ,
    )
    part_size: int = integer(
        "s3.object.part.size",
        64 * MIB,
        low=5 * MIB,
        unit="bytes",
        meaning=(
            "Maximum size of an object uploaded from the WAL, and the part size for larger objects. S3's minimum "
            "is 5 MiB. Lower values cost more requests."
        ),
        why="The default of 64 MiB needs fewer requests than AutoMQ's 16 MiB.",
    )
    set_compaction_interval_minutes: int = integer(
        "s3.stream.set.object.compaction.interval.minutes",
        5,
        low=1,
        unit="min",
        meaning="Interval between object compaction runs, which split objects that several partitions share.",
        why=_AUTOMQ,
    )
    set_compaction_split_size: int = integer(
        "s3.stream.set.object.compaction.stream.split.size",
        _COMPACTION_SPLIT_BYTES,
        low=MIB,
        high=128 * MIB,
        unit="bytes",
        meaning="Object compaction gives a partition its own objects once it has this many bytes in shared objects.",
        why=(
            "The default of 64 MiB needs an eighth of the requests of AutoMQ's 8 MiB, and the objects need no "
            "further merging."
        ),
    )
    set_compaction_force_split_minutes: int = integer(
        "s3.stream.set.object.compaction.force.split.minutes",
        120,
        low=1,
        unit="min",
        meaning="Age at which shared objects are merged or rewritten even if no partition has reached the split size.",
        why=_AUTOMQ,
    )
    set_compaction_max_num: int = integer(
        "s3.stream.set.object.compaction.max.num",
        4000,
        low=1,
        meaning="Maximum number of shared objects in one compaction run.",
        why="Uploads are cut into 64 MiB objects, so the default covers as much data as AutoMQ's 500.",
    )
    delete_retention_minutes: int = integer(
        "s3.object.delete.retention.minutes",
        10,
        low=0,
        unit="min",
        meaning="How long an object that is no longer needed is kept before it is deleted.",
        why="The default lets reads in progress finish.",
    )
    erasure_deadline_ms: int = long(
        ERASURE_DEADLINE_CONFIG,
        7 * 86_400_000,
        low=60_000,
        unit="ms",
        update=Update.CLUSTER_WIDE,
        meaning=(
            "Time within which deleted, expired and purged records leave the bucket. Objects that also hold live "
            "records are rewritten. The deadline is at least twice (s3.object.delete.retention.minutes + 3 minutes)."
        ),
        why="The default is 7 days. A shorter deadline rewrites live records more often.",
    )
    sweep_interval_ms: int = long(
        "automq.sweep.interval.ms",
        3_600_000,
        low=1000,
        unit="ms",
        meaning="Interval at which the controller looks for orphaned objects, which interrupted uploads leave behind.",
        why="The default is one hour, because orphans cost only storage and each check lists the bucket.",
    )


class WalSettings(Group):
    """Write-ahead log (WAL) settings."""

    path: str | None = text(
        "s3.wal.path",
        None,
        meaning=(
            "Location of the WAL. On disk: file:///path or block:///dev/name. In S3: s3 (in the bucket of "
            "s3.data.buckets) or 0@s3://name?... (in another bucket, also az:// or gs://). "
            "Change the kind only after a graceful stop."
        ),
        why=(
            "If unset, the WAL is a file in automq.data.dir. A disk acknowledges writes in milliseconds, S3 in a "
            "few hundred."
        ),
    )
    capacity: int = long(
        "s3.wal.capacity",
        GIB,
        low=-1,
        low_in_words="-1, or 67108864",
        unit="bytes",
        meaning=(
            "Size of the WAL, which must hold all records that are waiting for upload. A larger WAL outlasts a "
            "longer bucket outage. -1 uses 95 % of a dedicated volume, and grows with the volume at the next "
            "start after a graceful stop."
        ),
        why="The default of 1 GiB suits a disk that is shared with other data.",
    )
    iops: int = integer(
        "s3.wal.iops",
        -1,
        low=-1,
        high=INT_MAX,
        unit="1/s",
        meaning="Write operations per second that the WAL volume allows. The broker groups writes to stay below this.",
        why="-1 means no limit. A gp3 volume allows 3000.",
    )
    bandwidth: int = long(
        "s3.wal.bandwidth",
        -1,
        low=-1,
        unit="bytes/s",
        meaning="Bytes per second that the WAL volume allows. Values from 1 to 4095 are rejected.",
        why="-1 means no limit. A gp3 volume allows 131072000.",
    )
    durability: Literal["zonal", "regional"] = text(
        WAL_SETTING,
        "zonal",
        choices=("zonal", "regional"),
        meaning=(
            "regional declares that the WAL's disk is replicated across zones before a write completes, so the "
            "broker leads regional topics without a follower. Give all brokers with disks the same value, after all run this "
            "release. A WAL in a bucket is always regional."
        ),
        why="A broker cannot see how its disk is replicated.",
    )


class CacheSettings(Group):
    """Cache and memory settings."""

    wal_cache_size: int = long(
        "s3.wal.cache.size",
        128 * MIB,
        low=8 * MIB,
        unit="bytes",
        meaning=(
            "Size of the cache for the newest records of all partitions. It also sets the size of uploads (see "
            "s3.wal.upload.threshold), and the number of batches that may wait for upload: one per 40 bytes. The "
            "copies that the broker holds as a follower use up to half of it."
        ),
        why="The default of 128 MiB suits development. 512 MiB is a good size for a pod.",
    )
    block_cache_size: int = long(
        "s3.block.cache.size",
        64 * MIB,
        low=8 * MIB,
        unit="bytes",
        meaning=(
            "Size of the cache for blocks read from the bucket, including read-ahead. Raise it if many consumers "
            "read old records."
        ),
        why="The default of 64 MiB suits development. 256 MiB is a good size for a pod.",
    )
    upload_memory_size: int = long(
        "automq.upload.memory.size",
        128 * MIB,
        low=8 * MIB,
        unit="bytes",
        meaning=(
            "Memory for objects that are being uploaded, which limits parallel uploads. A larger object is "
            "uploaded on its own."
        ),
        why="The default allows two objects of s3.object.part.size at a time.",
    )
    compaction_memory_size: int = long(
        "automq.compaction.memory.size",
        -1,
        low=-1,
        unit="bytes",
        meaning=(
            "Memory for object compaction, which is also the size of the largest object that it writes: -1, or "
            "at least 32 MiB. Half of it caps s3.stream.set.object.compaction.stream.split.size. Less memory "
            "means more objects and requests."
        ),
        why=(
            "-1 means the larger of automq.upload.memory.size and s3.block.cache.size, or twice the split size "
            "if that is set above 64 MiB. /status shows the result."
        ),
    )
    producer_state_memory_size: int = long(
        "automq.producer.state.memory.size",
        -1,
        low=-1,
        unit="bytes",
        meaning=(
            "Memory for the sequence numbers of idempotent producers: -1, or at least 8 MiB. Each producer takes "
            "about 450 bytes in every partition that it wrote to. At the limit, the longest-idle producers are "
            "evicted. What recognizes their retries takes up to a quarter more."
        ),
        why=(
            "-1 means the larger of automq.upload.memory.size and s3.block.cache.size, which by default holds "
            "300 000 entries."
        ),
    )

    @property
    def producer_state_bytes(self) -> int:
        """The effective automq.producer.state.memory.size. Raises Refused if it is invalid."""
        size = self.producer_state_memory_size
        if 0 <= size < _PRODUCER_STATE_BYTES_MIN:
            raise Refused(
                f"automq.producer.state.memory.size={size}: allowed are -1, and {_PRODUCER_STATE_BYTES_MIN} or more"
            )
        return size if size > 0 else max(self.upload_memory_size, self.block_cache_size)


def compaction_memory_bytes(bucket: BucketSettings, cache: CacheSettings) -> int:
    """Return the effective automq.compaction.memory.size. Raises Refused if it is invalid."""
    size, split = cache.compaction_memory_size, bucket.set_compaction_split_size
    if size < 0:
        raised = 2 * split if split > _COMPACTION_SPLIT_BYTES else 0
        return max(cache.upload_memory_size, cache.block_cache_size, raised, _COMPACTION_BYTES_MIN)
    if size < _COMPACTION_BYTES_MIN:
        raise Refused(f"automq.compaction.memory.size={size}: allowed are -1, and {_COMPACTION_BYTES_MIN} or more")
    return size


def check_wal_bandwidth(wal: WalSettings) -> None:
    """Reject a bandwidth that was probably given in MiB/s, at which every write would take seconds.

    A value in the WAL's URI takes precedence.
    """
    in_uri = re.search(r"://.*[?&]iobandwidth=([0-9]{1,18})(&|$)", wal.path or "")
    name, given = ("s3.wal.path: iobandwidth", int(in_uri[1])) if in_uri else ("s3.wal.bandwidth", wal.bandwidth)
    if 0 < given < _WAL_BANDWIDTH_MIN:
        raise Refused(f"{name}={given} is in bytes per second; {given} MiB/s are {given * MIB}")
