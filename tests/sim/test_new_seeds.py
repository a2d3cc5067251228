"""Each commit runs seeds that no earlier commit has run, so CI keeps exploring. A failure prints the command that repeats it."""

import subprocess
from pathlib import Path

import pytest

from sim.command import run_many
from sim.report import failure_of

pytestmark = [pytest.mark.slow, pytest.mark.thorough, pytest.mark.timeout(600)]


def seed_of_the_commit():
    command = ["git", "rev-parse", "HEAD"]
    found = subprocess.run(command, cwd=Path(__file__).parent, capture_output=True, text=True, check=False)
    if found.returncode:
        pytest.skip("this is not a git checkout")
    return int(found.stdout[:7], 16)


@pytest.mark.parametrize(
    ("workload", "brokers"), [("plain", 1), ("plain", 3), ("copies", 3), ("copies transactions", 3), ("undos", 3)]
)
def test_the_seed_of_this_commit_keeps_all_invariants(workload, brokers):
    (outcome,) = run_many([seed_of_the_commit()], 0.5, jobs=1, brokers=brokers, workload=workload)
    assert outcome.violation is None, "\n".join(failure_of(outcome))
