"""Seeds with second copies keep the invariants of `sim.copies`. `test_mutants.py` has the mutants."""

from collections import Counter

import pytest

from sim.command import run_many
from sim.report import failure_of

pytestmark = [pytest.mark.slow, pytest.mark.thorough, pytest.mark.timeout(1800)]
skip_in_ci = pytest.mark.skip_in_ci


def counts_of(seeds, workload, brokers=3):
    outcomes = list(run_many(seeds, 0.5, jobs=1, brokers=brokers, workload=workload))
    failures = ["\n".join(failure_of(outcome)) for outcome in outcomes if outcome.violation is not None]
    assert not failures, "\n\n".join(failures)
    return sum((Counter(outcome.counts) for outcome in outcomes), Counter())


@pytest.mark.parametrize("seeds", [(3021,), pytest.param(range(3022, 3067), marks=skip_in_ci)], ids=str)
def test_copied_partitions_survive_a_destroyed_volume(seeds):
    counts = counts_of(seeds, "copies")
    assert all(counts[each] for each in ("volumes destroyed", "partitions saved", "spill files", "strict acks")), counts


@pytest.mark.parametrize("seeds", [(1,), pytest.param(range(2, 16), marks=skip_in_ci)], ids=str)
def test_transactions_over_copied_and_zonal_topics_stay_atomic(seeds):
    assert counts_of(seeds, "copies transactions")["partitions saved"]


@skip_in_ci
@pytest.mark.parametrize(("workload", "brokers"), [("copies groups", 3), ("copies", 5)])
def test_groups_and_larger_clusters_survive_every_scenario(workload, brokers):
    assert counts_of(range(1, 16), workload, brokers)["partitions saved"]
