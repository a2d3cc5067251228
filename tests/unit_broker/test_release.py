"""Release numbers are compared as numbers."""

import pytest
from automq_broker.cli import run
from automq_broker.contract import release


@pytest.mark.parametrize("number", ["0.5.0", release.NUMBER, "0.10.0", "0.7.0.dev1", "1.0.0"])
def test_it_runs_beside(number):
    assert not release.is_too_old(number)


@pytest.mark.parametrize("number", ["", "0.3.0", "0.4.12"])
def test_it_does_not_run_beside(number):
    assert release.is_too_old(number)


def test_the_command_prints_the_number(capsys):
    run(["--version"])
    assert capsys.readouterr().out.split()[-1] == release.NUMBER
