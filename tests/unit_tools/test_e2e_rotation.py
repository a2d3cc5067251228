"""CI runs the smoke tests of e2e/, and then others in an order that gives each its turn."""

import hashlib
import runpy
import shlex
import subprocess
import sys
import time
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
TESTS = """
import pytest
def test_a(): pass
@pytest.mark.slow
def test_slow(): pass
def test_b(): pass
@pytest.mark.smoke
def test_smoke(): pass
"""


def test_every_test_comes_first_for_some_commit_and_none_is_dropped():
    rotated, tests = runpy.run_path(str(ROOT / "e2e" / "rotation.py"))["rotated"], list(range(150))
    orders = [rotated(tests, hashlib.sha1(b"%d" % number).hexdigest()) for number in range(2000)]
    assert {order[0] for order in orders} == set(tests)
    assert all(sorted(order) == tests for order in orders)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("seconds_left", "expected"),
    [(3600, ["smoke", "slow", "b", "a"]), (240, ["smoke", "b", "a"]), (-1, ["smoke"])],
)
def test_only_the_tests_for_which_time_is_left_run_and_are_named(tmp_path, seconds_left, expected):
    (tmp_path / "test_x.py").write_text(TESTS)
    options = ["-p", "e2e.rotation", "--commit=a", f"--start-until={time.time() + seconds_left}"]
    environment = {"PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    output = subprocess.check_output(
        [sys.executable, "-m", "pytest", *options], cwd=tmp_path, env=environment, text=True
    )
    (command,) = (line for line in output.splitlines() if line.startswith("To repeat"))
    assert [word.removeprefix("test_x.py::test_") for word in shlex.split(command) if "::" in word] == expected
    assert f"{len(expected)} passed" in output
