"""Any two undos end in the right state under faults, also at a standby and around an erasure. See `sim.undos`."""

from collections import Counter

import pytest

from sim.command import run_many
from sim.report import failure_of

pytestmark = [pytest.mark.slow, pytest.mark.thorough, pytest.mark.timeout(900)]

_HAPPENED = ("undos repeated", "missed ranges listed", "copies compared", "erasures without problems")


@pytest.mark.parametrize("brokers", [1, 3])
@pytest.mark.parametrize("seeds", [range(5, 11), pytest.param(range(11, 61), marks=pytest.mark.skip_in_ci)], ids=str)
def test_pairs_of_undos_end_in_the_right_state(seeds: range, brokers: int) -> None:
    outcomes = list(run_many(seeds, 1.0, jobs=1, brokers=brokers, workload="undos"))
    failures = ["\n".join(failure_of(outcome)) for outcome in outcomes if outcome.violation is not None]
    assert not failures, "\n\n".join(failures)
    counts = sum((Counter(outcome.counts) for outcome in outcomes), Counter[str]())
    assert all(counts[each] for each in _HAPPENED), counts
