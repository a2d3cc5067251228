"""Topics that are imported under faults, by an importer that is killed, equal their points. See `sim.points.importer`."""

from collections import Counter

import pytest

from sim.command import run_many
from sim.report import failure_of

pytestmark = [pytest.mark.slow, pytest.mark.thorough, pytest.mark.timeout(900)]


@pytest.mark.parametrize("seeds", [range(5, 6), pytest.param(range(6, 31), marks=pytest.mark.skip_in_ci)], ids=str)
def test_imported_topics_equal_their_points(seeds: range) -> None:
    outcomes = list(run_many(seeds, 0.5, jobs=1, brokers=3, workload="imports"))
    failures = ["\n".join(failure_of(outcome)) for outcome in outcomes if outcome.violation is not None]
    assert not failures, "\n\n".join(failures)
    counts = sum((Counter(outcome.counts) for outcome in outcomes), Counter[str]())
    assert all(counts[each] for each in ("imports", "imports killed", "imported aborts")), counts
