"""tools/run_tests.py on a project of four small suites: what it runs, what it reruns and what it reports."""

import os
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
BUDGET = """
[minutes]
test = 5
ci = 5
rotation = 5
all = 5
[suite.right]
paths = ["tests/right"]
minutes = 1
cores = 1
[suite.busy]
paths = ["tests/busy"]
minutes = 1
cores = 0.5
deadlines = true
[suite.wrong]
paths = ["tests/wrong"]
minutes = 1
cores = 0.5
[suite.crashing]
paths = ["tests/crashing"]
minutes = 1
cores = 1
deadlines = true
"""
TESTS = {
    "right": "import pytest\ndef test_a(): pass\n@pytest.mark.thorough\ndef test_long(): pass\n",
    "busy": """
from pathlib import Path
def test_late():
    mark = Path(__file__).with_name("mark")
    is_first = not mark.exists()
    mark.touch()
    assert not is_first
def test_broken(): assert False
""",
    "wrong": "def test_b(): assert False\n",
    "crashing": "import os\ndef test_c(): os._exit(3)\n",
}

SAMPLED = """
import pytest, time
@pytest.mark.sampled(2, ci=1)
@pytest.mark.parametrize("case", "abcde")
def test_a(case):
    start = time.process_time()
    while time.process_time() < start + 0.05: pass
    with open("ran", "a") as file: file.write(case)
"""


@pytest.fixture
def project(tmp_path: Path) -> Path:
    (tmp_path / "tools").mkdir()
    shutil.copy(ROOT / "tools" / "run_tests.py", tmp_path / "tools")
    for name, source in TESTS.items():
        (tmp_path / "tests" / name).mkdir(parents=True)
        (tmp_path / "tests" / name / f"test_{name}.py").write_text(source)
    (tmp_path / "tests" / "budget.toml").write_text(BUDGET)
    (tmp_path / "pytest.ini").write_text("[pytest]\nmarkers =\n thorough\n fixed\naddopts = -q\n")
    return tmp_path


def run(project: Path, *arguments: str, tool: str = "run_tests.py") -> tuple[int, list[str]]:
    """Run the tool, and return its exit code and output lines."""
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    command = [sys.executable, project / "tools" / tool, *arguments]
    ended = subprocess.run(command, env=environment, capture_output=True, text=True, timeout=200, check=False)
    return ended.returncode, ended.stdout.splitlines()


def test_failures_of_suites_with_deadlines_get_a_second_run_and_no_others(project: Path) -> None:
    code, lines = run(project, "--part", "test")
    assert code == 1
    assert [line for line in lines if line.startswith(("FAILED busy", "FAILED wrong", "FLAKY"))] == [
        "FAILED busy: tests.busy.test_busy::test_broken",
        "FLAKY  busy: tests.busy.test_busy::test_late (failed among the others, passed alone)",
        "FAILED wrong: tests.wrong.test_wrong::test_b",
    ]
    assert sum("once more, alone" in line for line in lines) == 1
    # minutes, budget, cpu; passed, skipped, failed
    table = {line.split()[0]: line.split()[4:] for line in lines[lines.index("") :] if line.split()[:1]}
    assert table["right"] == ["1", "0", "0"]
    assert table["busy"] == ["1", "0", "1", "FAILED", "(exit", "code", "1)"]
    assert table["crashing"] == ["0", "0", "0", "FAILED", "(exit", "code", "3)"]


def test_every_test_is_in_one_part_and_the_count_says_what_did_not_run(project: Path) -> None:
    short = "import pytest\ndef test_short(): pass\ndef test_moved(): pass\n"
    long = "".join(f"@pytest.mark.thorough\ndef test_{name}(): pass\n" for name in ("fixed", "rotating", "late"))
    with_our_settings(project, short + long)
    lists = "".join(f'\n{each} = ["tests/right/test_right.py::test_{each}"]' for each in ("fixed", "moved"))
    (project / "tests" / "budget.toml").write_text(BUDGET.replace('["tests/right"]', '["tests/right"]' + lists))
    for part in ("test", "ci"):
        assert run(project, "--part", part, "right")[0] == 0
    assert run(project, "--part", "rotation", "right", "--", "-k", "not late")[0] == 0

    shutil.copy(ROOT / "tools" / "count_tests.py", project / "tools")
    code, lines = run(project, tool="count_tests.py")
    assert [line.split()[-3:] for line in lines[1:4]] == [["1", "0", "4"], ["2", "0", "0"], ["1", "0", "1"]]
    assert (code, lines[-2]) == (1, "The fixed set is incomplete. It lacks: end to end")
    assert lines[-1] == "4 passed, 0 failed, 5 skipped"


def test_every_entry_of_the_fixed_set_names_tests() -> None:
    for suite in tomllib.loads((ROOT / "tests" / "budget.toml").read_text())["suite"].values():
        for entry in (*suite.get("fixed", ()), *suite.get("moved", ()), *suite.get("kept", ())):
            path, _, function = entry.partition("::")
            assert entry.startswith(tuple(suite["paths"])), entry
            assert not entry.startswith(tuple(suite.get("without", ()))), entry
            assert (ROOT / path).exists(), entry
            assert not function or f"def {function}" in (ROOT / path).read_text(), entry


def test_a_suite_that_fills_shares_the_core_of_one_that_waits_at_a_lower_priority(project: Path) -> None:
    budget = BUDGET.replace('["tests/right"]', '["tests/right"]\nfills = true')
    (project / "tests" / "budget.toml").write_text(budget)
    test = f"import os\ndef test_a(): assert os.nice(0) == {min(19, os.nice(0) + 5)}\n"
    (project / "tests" / "right" / "test_right.py").write_text(test)
    _, lines = run(project, "--part", "test", "--cores", "1", "right", "wrong", "crashing")
    events = [line.split()[2:4] for line in lines if line.startswith("=== ")]
    assert events[:2] == [["wrong", "begins"], ["right", "begins"]]
    assert events[-2] == ["crashing", "begins"]
    assert [line.split()[4:] for line in lines if line.startswith("right ")] == [["1", "0", "0"]]


def test_a_suite_that_fills_keeps_no_other_from_its_core(project: Path) -> None:
    budget = BUDGET.replace('["tests/right"]', '["tests/right"]\nfills = true')
    budget = budget.replace('["tests/crashing"]\nminutes = 1', '["tests/crashing"]\nminutes = 2')
    (project / "tests" / "budget.toml").write_text(budget.replace("cores = 0.5", "cores = 0.6"))
    # This suite ends only after the other has run, which gets a core when one of the two waiting suites has ended.
    waits = "import os, time\ndef test_a():\n    while not os.path.exists('ran'): time.sleep(0.01)\n"
    (project / "tests" / "right" / "test_right.py").write_text(waits)
    (project / "tests" / "busy" / "test_busy.py").write_text(waits)
    (project / "tests" / "crashing" / "test_crashing.py").write_text("def test_c(): open('ran', 'w').close()\n")
    _, lines = run(project, "--part", "test", "--cores", "2")
    events = [line.split()[2] for line in lines if line.startswith("=== ")]
    assert events[:5] == ["busy", "wrong", "right", "wrong", "crashing"]


def test_one_suite_per_core_fills(project: Path) -> None:
    budget = BUDGET.replace("cores = 0.5\n[", "cores = 1\n[").replace("cores = 1\n", "cores = 1\nfills = true\n")
    (project / "tests" / "budget.toml").write_text(budget)
    _, lines = run(project, "--part", "test", "--cores", "2", "--", "--version")
    events = [line.split()[2:4] for line in lines if line.startswith("=== ")]
    assert events[:3] == [["busy", "begins"], ["right", "begins"], ["wrong", "begins"]]
    assert events[3][1] == "has"


def test_a_test_file_of_no_suite_fails_the_run(project: Path) -> None:
    (project / "tests" / "test_forgotten.py").write_text("")
    assert run(project, "right")[0] == 1


def with_our_settings(project: Path, source: str) -> None:
    """Give the project this repository's conftest.py, and one test file."""
    shutil.copy(ROOT / "tests" / "conftest.py", project / "tests")
    options = f"addopts = -q\npythonpath = {ROOT / 'tests'}\ntestpaths = tests/right\n"
    (project / "pytest.ini").write_text(f"[pytest]\nmarkers =\n thorough\n skip_in_ci\n sampled\n fixed\n{options}")
    (project / "tests" / "right" / "test_right.py").write_text(source)


def test_the_parts_divide_the_cases_of_a_sampled_test_and_report_its_cpu_time(project: Path) -> None:
    with_our_settings(project, SAMPLED)
    ran = project / "ran"
    _, lines = run(project, "--part", "test", "--costs", "1", "right")
    assert len(sample := ran.read_text()) == 2
    ran.unlink()
    run(project, "--part", "all", "right")
    assert sorted(ran.read_text()) == list("abcde")
    ran.unlink()
    run(project, "--part", "rotation", "right")
    assert len(ran.read_text()) == 1
    assert ran.read_text() not in sample
    (seconds,) = [line.split()[0] for line in lines if line.endswith(" s  tests.right.test_right::test_a")]
    assert float(seconds) >= 0.05
    (costs,) = (project / "build" / "test-costs").glob("test-*.tsv")
    assert costs.read_text() == f"{seconds}\ttests.right.test_right::test_a\n"


def test_when_the_time_is_over_no_suite_starts(project: Path) -> None:
    code, lines = run(project, "--start-until", "1", "--commit", "a")
    assert (code, lines[-1]) == (0, "No time was left for the suites right, busy, wrong, crashing.")


def test_the_commit_chooses_the_first_file_and_no_test_starts_too_late(project: Path) -> None:
    late = "import time\ndef test_c(): pass\ndef test_d(): time.time = lambda: 2e10\n"
    with_our_settings(project, late)
    (project / "tests" / "right" / "test_first.py").write_text("def test_a(): assert False\n")
    code, lines = run(project, "--start-until", "1e10", "--commit", "2", "right")
    assert code == 0
    assert lines[-1] == "Skipped 1 in test_first: no time is left in this run"
    assert run(project, "--start-until", "1e10", "--commit", "3", "right")[0] == 1


def test_the_run_ends_with_what_it_skipped_and_why(project: Path) -> None:
    skipping = "import pytest\n@pytest.mark.parametrize('n', [1, 2])\ndef test_a(n): pytest.skip('kcat is missing')\n"
    (project / "tests" / "right" / "test_right.py").write_text(skipping)
    (project / "tests" / "right" / "test_whole.py").write_text("import pytest\npytest.importorskip('no_such_client')\n")
    (project / "tests" / "wrong" / "test_wrong.py").write_text(
        "import pytest\n@pytest.mark.thorough\ndef test_b(): 1\n"
    )
    _, (*_, cases, module, long) = run(project, "--part", "test", "right", "wrong")
    assert cases == "Skipped 2 in test_right: kcat is missing"
    assert module.startswith("Skipped 1 in test_whole: ")
    assert "no_such_client" in module
    assert "the whole suites wrong. `make test-all` runs them." in long


def test_plain_pytest_runs_the_quick_tests_and_a_named_file_runs_whole(project: Path) -> None:
    with_our_settings(project, TESTS["right"])
    environment = {**os.environ, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    for arguments, summary in (((), "1 passed, 1 deselected"), (("tests/right/test_right.py",), "2 passed")):
        command = [sys.executable, "-m", "pytest", *arguments]
        assert summary in subprocess.check_output(command, cwd=project, env=environment, text=True)


def test_plain_pytest_collects_the_suites_of_make_quick() -> None:
    suites = tomllib.loads((ROOT / "tests" / "budget.toml").read_text())["suite"].values()
    quick = {path for suite in suites if suite.get("quick") for path in suite["paths"]}
    collected = tomllib.loads((ROOT / "pyproject.toml").read_text())["tool"]["pytest"]["ini_options"]["testpaths"]
    assert set(collected) == {path for path in quick if quick.isdisjoint(map(str, Path(path).parents))}
