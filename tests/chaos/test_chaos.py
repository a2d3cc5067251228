"""A chaos run of three minutes; `make chaos MINUTES=n` runs longer ones."""

import os
import secrets
from pathlib import Path

import pytest
from chaos.run import run, show

_SECONDS = 90.0
_SEEDS = {False: 2, True: 3}


@pytest.mark.thorough
@pytest.mark.timeout(600)
@pytest.mark.parametrize("has_s3", [pytest.param(False, marks=pytest.mark.nightly), True], ids=["directory", "s3"])
def test_clients_see_one_log_and_the_cluster_recovers_after_each_fault(tmp_path: Path, has_s3: bool) -> None:
    explores = bool(os.environ.get("TEST_EXPLORE"))
    seed = secrets.randbelow(1 << 32) if explores else _SEEDS[has_s3]
    outcome = run(tmp_path, seed=seed, seconds=_SECONDS, has_s3=has_s3, rate=600)
    show(outcome, tmp_path)
    assert outcome.problems == []
    assert outcome.anomalies == []
    assert outcome.wounds
