"""Plans an offset reset in one partition, for `automq group reset-offsets` and the console.

The counts leave out offset gaps. They are upper bounds, because markers and compacted records have offsets too.
"""

from typing import Final, NamedTuple

from automq_broker.contract.offset_gaps import Gaps, distance
from automq_broker.kernel.errors import Refused
from automq_broker.kernel.times import as_epoch_ms, epoch_hint

BEYOND_END_MAX: Final = 1_000_000
"""A number that is further beyond a log's end was not meant as one of its offsets."""


class Log(NamedTuple):
    """The offsets of a partition."""

    partition: int
    start: int
    end: int
    gaps: Gaps = ()


class PlannedMove(NamedTuple):
    """A group's offset before and after a reset, and the records that it then never reads, or reads again."""

    partition: int
    before: int | None
    after: int
    skipped: int
    repeated: int


def move(log: Log, before: int | None, after: int) -> PlannedMove:
    """Return a move with its effect. A group without an offset has read nothing."""
    position = min(max(before or 0, log.start), log.end)
    step = distance(log.gaps, position, after)
    return PlannedMove(log.partition, before, after, skipped=max(0, step), repeated=max(0, -step))


def nearest_offset(log: Log, number: int, now_ms: int) -> int:
    """Return the log's offset that is nearest to a user's number. Raises Refused if that was not meant as an offset.

    A gap can be so large that a time in seconds lies inside it.
    """
    hint = epoch_hint(number, now_ms)
    if number > log.end + BEYOND_END_MAX:
        raise Refused(f"offset {number} is far beyond the end of partition {log.partition}, which is {log.end}{hint}")
    if as_epoch_ms(number, now_ms) is not None and any(start < number < end for start, end in log.gaps):
        raise Refused(f"offset {number} is in an offset gap of partition {log.partition}{hint}")
    return min(max(number, log.start), log.end)


def clamp_warning(log: Log, number: int) -> str | None:
    """Return the warning about a number that `nearest_offset` replaces, or None."""
    if number > log.end:
        return f"partition {log.partition} ends before offset {number}, so the group moves to its end, {log.end}"
    if number < log.start:
        return (
            f"partition {log.partition} no longer has offset {number}, so the group moves to its start, {log.start}; "
            "an undelete may bring the records back"
        )
    return None


def after_gap(log: Log, before: int | None) -> int | None:
    """Return the end of the log's last gap, or None if the group has passed it. The log need not have reached it."""
    if not log.gaps:
        return None
    _, end = log.gaps[-1]
    return end if max(before or 0, log.start) < end else None
