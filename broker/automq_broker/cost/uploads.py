"""Estimates how often a broker sends a partition's bytes to the bucket, and with how many requests.

Each upload from the WAL stores one range of every partition. Object compaction later merges these ranges. The store
copies a range that is large enough for a part of a multipart upload. The broker reads and sends a smaller range again.
Records that soon expire are not merged. Partitions with a second copy are uploaded separately and sooner, so their
ranges are smaller. The constants are those of a broker with the operator's default of 2 GiB.

The benchmark rows `uploads_*` compare these estimates with a broker's counters.
"""

import math
from dataclasses import dataclass
from typing import Final

_MIB: Final = 1 << 20
_GB: Final = 1e9
_PART_BYTES_MIN: Final = 5 * _MIB
"""The smallest range that S3 copies into a multipart upload."""

_UPLOAD_INTERVAL_S: Final = 60
_UPLOAD_BYTES_MAX: Final = 365 * _MIB
"""Three quarters of the tail cache, rounded down to whole objects."""
_OBJECT_BYTES: Final = 64 * _MIB
"""The largest object of an upload. A fast broker uploads in increments, which are multiples of this size."""
_FOLLOWER_BYTES: Final = 64 * _MIB
"""A leader uploads its replicated partitions when its follower holds this much."""
_TAIL_CACHE_BYTES: Final = 512 * _MIB
_CACHED_S: Final = 2
"""An increment takes at most half of the tail cache, and leaves room for what arrives in this time."""
_INCREMENT_RANGE_BYTES: Final = 1.2 * _PART_BYTES_MIN
_FAST_BYTES_PER_S: Final = _OBJECT_BYTES / 5
_VERY_FAST_BYTES_PER_S: Final = _OBJECT_BYTES
_OWN_OBJECT_BYTES: Final = 8 * _MIB
"""An upload stores a range of this size in its own object."""

_MERGED_BYTES: Final = 100 * _MIB
"""Merged objects have 64 to 128 MiB."""
_REQUESTS_PER_COPIED_OBJECT: Final = 3
"""Of the PUT class: the start, the part with the index, and the completion. As many GETs prepare and check the result."""
_MERGE_AGE_S: Final = 2 * 3600
_MERGE_GROWTH: Final = 4
"""Small ranges are merged at this age, and again whenever that makes them so many times as large."""
_EXPIRING_S: Final = 3 * 3600
_RANGES_MAX: Final = 300_000
"""A broker with more ranges also merges records that soon expire."""

_SEGMENT_BYTES: Final = 1 << 30
_SEGMENT_S: Final = 7 * 86_400


@dataclass(frozen=True, slots=True, kw_only=True)
class BucketTraffic:
    """What a produced byte causes in the bucket. `reason` names the rule that decides the number of uploads."""

    uploads: float
    puts_per_gb: float
    gets_per_gb: float
    reason: str

    def with_replicated(self, other: "BucketTraffic", share: float) -> "BucketTraffic":
        """Return the mean traffic if `share` of the bytes are in replicated topics, which cause `other`."""

        def mean(own: float, replicated: float) -> float:
            return own + (replicated - own) * share

        is_alike = share == 1 or self.reason == other.reason
        return BucketTraffic(
            uploads=mean(self.uploads, other.uploads),
            puts_per_gb=mean(self.puts_per_gb, other.puts_per_gb),
            gets_per_gb=mean(self.gets_per_gb, other.gets_per_gb),
            reason=other.reason if is_alike else f"{self.reason}; in replicated topics, {other.reason}",
        )


def bucket_traffic(
    *,
    partition_bytes_per_s: float,
    broker_bytes_per_s: float,
    retention_s: float,
    segment_s: float = _SEGMENT_S,
    can_copy: bool = True,
    is_replicated: bool = False,
) -> BucketTraffic:
    """Return the steady traffic of a partition. `can_copy` says whether the store has server-side copies.

    `broker_bytes_per_s` counts the partitions that are uploaded together: the replicated ones, or the others.
    """
    if not partition_bytes_per_s:
        return BucketTraffic(uploads=1, puts_per_gb=0, gets_per_gb=0, reason="nothing is produced")
    partitions = broker_bytes_per_s / partition_bytes_per_s
    upload_bytes = _upload_bytes(broker_bytes_per_s, partitions, can_copy=can_copy)
    if is_replicated:
        upload_bytes = min(upload_bytes, _FOLLOWER_BYTES)
    range_bytes, uploads_per_s = min(upload_bytes / partitions, _OBJECT_BYTES), broker_bytes_per_s / upload_bytes
    ranges, merged = _GB / range_bytes, _GB / _MERGED_BYTES
    objects = ranges if range_bytes >= _OWN_OBJECT_BYTES else _GB / min(upload_bytes, _OBJECT_BYTES)
    upload_puts = objects + _GB / upload_bytes  # and a commit for each upload

    lifetime_s = retention_s + min(segment_s, _SEGMENT_BYTES / partition_bytes_per_s)  # records expire by segment
    if lifetime_s <= _EXPIRING_S and partitions * uploads_per_s * lifetime_s < _RANGES_MAX:
        reason = "records that expire within 3 h are not merged"
        return BucketTraffic(uploads=1, puts_per_gb=upload_puts, gets_per_gb=0, reason=reason)

    size = f"an upload has {range_bytes / _MIB:.2g} MiB of each partition"
    if can_copy and range_bytes >= _PART_BYTES_MIN:
        return BucketTraffic(
            uploads=1,
            puts_per_gb=upload_puts + ranges + _REQUESTS_PER_COPIED_OBJECT * merged,
            gets_per_gb=objects + _REQUESTS_PER_COPIED_OBJECT * merged,
            reason=f"{size}, which the store merges by copying",
        )

    rewrites = _rewrites(partition_bytes_per_s, lifetime_s, _PART_BYTES_MIN if can_copy else _OBJECT_BYTES)
    # One GET reads the adjacent ranges of an input, if they go to the same output.
    reads = min(ranges, merged * uploads_per_s * _MERGE_AGE_S)
    reason = f"{size}, and the store copies only 5 MiB or more" if can_copy else "the store has no server-side copies"
    if retention_s < _EXPIRING_S < lifetime_s:
        reason += f"; segments keep records for up to {lifetime_s / 3600:.1f} h, so lower segment.ms"
    return BucketTraffic(
        uploads=1 + rewrites,
        puts_per_gb=upload_puts + rewrites * merged,
        gets_per_gb=objects + reads,
        reason=reason,
    )


def _upload_bytes(bytes_per_s: float, partitions: float, *, can_copy: bool) -> float:
    """Return the size of one upload. A fast broker chooses the smallest increment whose ranges can be copied."""
    increment = math.ceil(partitions * _INCREMENT_RANGE_BYTES / _OBJECT_BYTES) * _OBJECT_BYTES
    room = min(_TAIL_CACHE_BYTES / 2, _TAIL_CACHE_BYTES - _CACHED_S * bytes_per_s)
    if can_copy and bytes_per_s >= _FAST_BYTES_PER_S and increment <= room:
        return increment
    if bytes_per_s >= _VERY_FAST_BYTES_PER_S:
        return _OBJECT_BYTES
    return min(bytes_per_s * _UPLOAD_INTERVAL_S, _UPLOAD_BYTES_MAX)


def _rewrites(bytes_per_s: float, lifetime_s: float, enough_bytes: int) -> int:
    """Return how often the broker rewrites a partition's bytes, until a range has `enough_bytes` or expires."""
    rewrites, age_s = 1, _MERGE_AGE_S
    while bytes_per_s * age_s < enough_bytes and age_s * _MERGE_GROWTH < lifetime_s - _EXPIRING_S:
        rewrites, age_s = rewrites + 1, age_s * _MERGE_GROWTH
    return rewrites
