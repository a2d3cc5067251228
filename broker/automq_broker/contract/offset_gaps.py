"""Offset gaps: the offsets that a partition skips after a loss of records. `metadata.offset_gaps` has the rules.

DescribeConfigs serves the topic resource `gaps:skipped:NAME`, alone in a request, to clients that may describe the topic.
It has an entry for each partition with gaps, whose name is the partition's number and whose value is `encode` of them.
Without NAME, it has those of all topics that the client may describe, under the names `TOPIC:PARTITION`.
"""

from typing import Final

Gaps = tuple[tuple[int, int], ...]
"""Ascending ranges [start, end) of offsets without records. The last begins at the log's end until the next append."""

PREFIX: Final = "gaps:skipped:"

UNCOMMITTED_OFFSETS_MAX: Final = 100_000_000
"""The most offsets of a partition that a leader assigns beyond those in the bucket."""

GAP_OFFSETS: Final = 1 << 27
"""The size of the gap after a lost WAL, and the least size of any gap. SAFETY: it exceeds UNCOMMITTED_OFFSETS_MAX."""

CONSUMER_ADVICE: Final = (
    "Consumers that do work for each missing offset, such as Faust and Parallel Consumer, can stall or run out of memory "
    "at this gap. Before producers resume, let them read to the end, stop them, and run "
    "`automq group reset-offsets GROUP --topic TOPIC --to after-gap --execute`."
)
"""What every command that leaves a gap prints."""

OFFSETS_PER_S: Final = 1_000_000
"""The assumed limit for the average rate of one partition since its end was last known."""

OFFSETS_MAX: Final = 10**12
"""The assumed limit for its records since then. COST: a leader covers this many with 466 batches in one step."""


def gap_size(age_ms: int) -> int:
    """Return the least number of offsets to skip beyond an end that a lost log had this long ago."""
    return GAP_OFFSETS + min(max(0, age_ms) * OFFSETS_PER_S // 1000, OFFSETS_MAX)


def encode(gaps: Gaps) -> str:
    """Return a text such as `100-134217828`."""
    return ",".join([f"{start}-{end}" for start, end in gaps])


def decode(text: str) -> Gaps:
    """Return the gaps in a result of `encode`."""
    pairs = (each.partition("-") for each in text.split(",") if each)
    return tuple((int(start), int(end)) for start, _, end in pairs)


def distance(gaps: Gaps, start: int, end: int) -> int:
    """Return `end - start` without the offsets in gaps."""
    return end - start - sum(min(max(end, low), high) - min(max(start, low), high) for low, high in gaps)


def offset_before(gaps: Gaps, end: int, count: int) -> int:
    """Return the offset from which `count` offsets outside gaps lie below `end`. It may be negative."""
    offset = end - count
    for low, high in reversed(gaps):
        if low < end and offset < high:
            offset -= min(high, end) - low
    return offset


def may_have_gap(start: int, end: int) -> bool:
    """Whether a gap can change the distance from a consumer's position to a log's end, so that it is worth a request."""
    return not 0 <= end - start < GAP_OFFSETS - UNCOMMITTED_OFFSETS_MAX
