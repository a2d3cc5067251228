"""Two hundred single-broker seeds keep all invariants. `make test` runs the first few."""

import pytest
from automq_broker.concurrency import time_slicer

from sim.command import run_many, run_one
from sim.options import FIRST_SEED_WITH_CLOCK_STEPS
from sim.report import failure_of

SEEDS = range(1, 201)
FIRST = 1
CHUNK = 25
MINUTES = 0.5
_CI, *_SKIP_IN_CI = (SEEDS[at : at + CHUNK] for at in range(FIRST, len(SEEDS), CHUNK))
LATER = [
    pytest.param(_CI, marks=pytest.mark.thorough),
    *(pytest.param(seeds, marks=(pytest.mark.thorough, pytest.mark.skip_in_ci)) for seeds in _SKIP_IN_CI),
]


@pytest.mark.slow
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("seeds", [SEEDS[:FIRST], *LATER], ids=lambda seeds: str(seeds.start))
def test_invariants_hold_under_all_faults(seeds: range) -> None:
    # Use one process, because the cluster seeds run at the same time.
    failures = [
        "\n".join(failure_of(outcome)) for outcome in run_many(seeds, MINUTES, jobs=1) if outcome.violation is not None
    ]
    assert not failures, "\n\n".join(failures)


@pytest.mark.slow
@pytest.mark.timeout(300)
@pytest.mark.parametrize(
    ("seed", "brokers", "workload"),
    [(1002, 1, "plain"), pytest.param(1110, 3, "transactions", marks=pytest.mark.thorough)],
)
def test_invariants_hold_when_brokers_evict_producers(seed: int, brokers: int, workload: str) -> None:
    (outcome,) = run_many([seed], MINUTES, jobs=1, brokers=brokers, workload=workload)
    assert outcome.violation is None, "\n".join(failure_of(outcome))
    assert outcome.counts["forgettings"] > 10


@pytest.mark.slow
@pytest.mark.thorough
@pytest.mark.timeout(1800)
@pytest.mark.parametrize(
    ("seeds", "brokers"),
    [
        (range(1, 2), 1),
        (range(3, 4), 3),
        *(pytest.param(range(4, 50), n, marks=pytest.mark.skip_in_ci) for n in (1, 3)),
    ],
    ids=str,
)
def test_invariants_hold_when_clocks_step(seeds: range, brokers: int) -> None:
    for outcome in run_many([FIRST_SEED_WITH_CLOCK_STEPS + each for each in seeds], MINUTES, jobs=1, brokers=brokers):
        assert outcome.violation is None, "\n".join(failure_of(outcome))


@pytest.mark.slow
@pytest.mark.thorough
@pytest.mark.timeout(300)
@pytest.mark.skip_in_ci
def test_long_load_from_a_zero_latency_bucket_is_not_a_busy_loop() -> None:
    (outcome,) = run_many([1798511358], 1.0, jobs=1)
    assert outcome.violation is None, "\n".join(failure_of(outcome))


@pytest.mark.slow
@pytest.mark.sampled(0, ci=2)
@pytest.mark.parametrize("seed", range(1, 6))
@pytest.mark.parametrize(("brokers", "workload"), [(1, "plain"), (3, "plain"), (3, "transactions"), (3, "groups")])
def test_invariants_hold_when_every_step_ends_a_slice(seed, brokers, workload, monkeypatch):
    """Simulated clusters are so small that most work would otherwise fit into its first slice."""
    monkeypatch.setattr(time_slicer, "SLICE_COST", 1)
    outcome = run_one(seed, MINUTES, brokers, workload)  # in this process, which has the patch
    assert outcome.violation is None, "\n".join(failure_of(outcome))
