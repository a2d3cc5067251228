"""Says which deleted data the log cleaner must keep in a compacted partition during an erasure, and what to do."""

from datetime import UTC, datetime
from typing import Final

from automq_broker.object_plans.log_cleaning import FilterState

_LAST_DATE_MS: Final = 253_402_300_799_000
"""The end of the year 9999."""


def within_min_lag(topic: str) -> str:
    """Return the problem of a topic whose newest records must not be compacted yet."""
    return (
        f"{topic} may keep replaced values and tombstones for min.compaction.lag.ms, or for a policy's minimum "
        "retention; wait, or lower that time"
    )


def newly_compacted(topic: str) -> str:
    """Return the problem of a topic whose change to compaction can still be undone."""
    return (
        f"{topic} keeps its replaced values, because it has recently become compacted. "
        f"To give them up, run `automq topic purge {topic} --removed`"
    )


def late_deletions(doubt_ms: int) -> str:
    """Return why data stays beyond the time that its topic's configs give. `doubt_ms` is the lag of `Clock.deletion_ms`."""
    return (
        f"deletions are up to {doubt_ms // 1000} s later than the configs say, because the broker's clock differs from "
        "the cluster's time; a stop or a jump of the clock counts after an hour of running"
    )


def after_passes(kept: dict[tuple[str, int], FilterState]) -> list[str]:
    """Return the problems that remain after the last pass over each partition, by topic and index."""
    problems = []
    until_ms: dict[str, int] = {}
    for (topic, index), trail in sorted(kept.items(), key=lambda each: each[0]):
        if trail.is_blind:
            problems.append(f"{topic}-{index} has an unreadable batch, which stays with all later tombstones")
        elif trail.unerased_until_ms:
            until_ms[topic] = max(until_ms.get(topic, 0), trail.unerased_until_ms)
        if trail.ends_in_unerased:
            problems.append(f"{topic}-{index} keeps its last record, which is a tombstone; write a later record to it")
    return problems + [_tombstones_of(topic, time_ms) for topic, time_ms in until_ms.items()]


def _tombstones_of(topic: str, until_ms: int) -> str:
    if until_ms > _LAST_DATE_MS:
        return f"{topic} keeps tombstones with their keys without a time limit; see its delete.retention.ms"
    until = datetime.fromtimestamp(until_ms // 1000 + 1, UTC)
    return (
        f"{topic} keeps tombstones with their keys until {until:%Y-%m-%dT%H:%M:%SZ}; wait, or lower its "
        "delete.retention.ms once its consumers have read them"
    )
