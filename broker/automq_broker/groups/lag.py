"""Computes a group's lag in records, for the commands, the console and the metrics.

A figure that is only a lower bound never has the name of the whole: `lag` is then null, and `lag_at_least` has it.
"""

from collections.abc import Iterable
from enum import StrEnum
from typing import Final, NamedTuple

from automq_broker.contract.offset_gaps import Gaps, distance


class Problem(StrEnum):
    """Why a partition's lag is not the distance from the committed offset to the end offset."""

    NO_COMMIT = "no_commit"
    BELOW_START = "below_start"
    BEYOND_END = "beyond_end"
    NO_LEADER = "no_leader"
    NO_TOPIC = "no_topic"


NOTES: Final = {
    Problem.NO_COMMIT: "no commit",
    Problem.BELOW_START: "commit below the log start",
    Problem.BEYOND_END: "commit beyond the end",
    Problem.NO_LEADER: "no leader",
    Problem.NO_TOPIC: "topic deleted or not visible",
}


class Lag(NamedTuple):
    """A group's lag in one partition."""

    records: int | None
    problem: Problem | None = None
    is_empty: bool = False
    """Whether the partition has neither a commit nor records, so that it cannot add to the group's lag."""


def lag_of(offset: int | None, start: int | None, end: int | None, gaps: Gaps = ()) -> Lag:
    """Return the records that a log has from a committed offset on. `start` and `end` are None if no leader answered."""
    if start is None or end is None:
        return Lag(None, Problem.NO_LEADER)
    if offset is None:
        return Lag(None, Problem.NO_COMMIT, start >= end)
    if offset < start and distance(gaps, offset, start):
        return Lag(max(0, distance(gaps, start, end)), Problem.BELOW_START)
    records = distance(gaps, offset, end) if gaps else end - offset
    return Lag(records) if records >= 0 else Lag(None, Problem.BEYOND_END)


def figure(name: str, value: float | None, *, is_whole: bool) -> dict[str, float | None]:
    """Return the two JSON fields of a figure. A lower bound of 0 says nothing, and is left out."""
    return {name: value if is_whole else None, f"{name}_at_least": None if is_whole else value or None}


def total(lags: Iterable[Lag]) -> dict[str, float | None]:
    """Return the JSON fields of a group's lag."""
    counted = [each.records for each in lags if not each.is_empty]
    return figure("lag", sum(filter(None, counted)), is_whole=bool(counted) and None not in counted)


def problem_fields(lag: Lag) -> dict[str, str]:
    """Return the JSON fields that name a partition's problem, if it has one."""
    return {} if lag.problem is None else {"problem": lag.problem, "note": NOTES[lag.problem]}
