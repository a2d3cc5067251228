"""Removed records come back whole under faults. See `sim.undelete`."""

from collections import Counter

import pytest

from sim.command import run_many
from sim.report import failure_of

pytestmark = [pytest.mark.slow, pytest.mark.thorough, pytest.mark.timeout(900)]


@pytest.mark.parametrize("brokers", [1, 3])
@pytest.mark.parametrize("seeds", [range(1, 3), pytest.param(range(3, 41), marks=pytest.mark.skip_in_ci)], ids=str)
def test_undeleted_records_are_complete(seeds: range, brokers: int) -> None:
    outcomes = list(run_many(seeds, 0.5, jobs=1, brokers=brokers, workload="undelete"))
    failures = ["\n".join(failure_of(outcome)) for outcome in outcomes if outcome.violation is not None]
    assert not failures, "\n\n".join(failures)
    counts = sum((Counter(outcome.counts) for outcome in outcomes), Counter[str]())
    assert all(counts[each] for each in ("undeleted", "undeleted by retention", "expired")), counts
