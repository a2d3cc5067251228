"""No offset gets two records when WALs are lost under faults. See `sim.wal_losses`."""

import pytest

from sim.command import run_many
from sim.report import failure_of

pytestmark = [pytest.mark.slow, pytest.mark.thorough, pytest.mark.timeout(900)]


@pytest.mark.parametrize("seeds", [range(1, 3), pytest.param(range(3, 41), marks=pytest.mark.skip_in_ci)], ids=str)
def test_new_records_skip_the_lost_offsets(seeds):
    outcomes = list(run_many(seeds, 0.5, jobs=1, workload="wal loss"))
    failures = ["\n".join(failure_of(outcome)) for outcome in outcomes if outcome.violation is not None]
    assert not failures, "\n\n".join(failures)
    assert sum(outcome.counts["lost tails"] for outcome in outcomes)
