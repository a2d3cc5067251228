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


@pytest.mark.parametrize(
    ("seed", "brokers"),
    [
        pytest.param(128, 1, id="the standby restarts before it deletes the offsets that it skipped"),
        pytest.param(276, 3, id="a broker restarts between the plan of its takeover and the grant"),
    ],
)
def test_a_seed_with_a_rare_order_of_events(seed: int, brokers: int) -> None:
    (outcome,) = run_many(range(seed, seed + 1), 1.0, jobs=1, brokers=brokers, workload="undos")
    assert outcome.violation is None, "\n".join(failure_of(outcome))
