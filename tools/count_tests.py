"""Count the tests that ran and those that did not, from the JUnit reports in build/test-reports. `.ci/run` ends with this.

It fails if a part of the fixed set has no report.
"""

import sys
import xml.etree.ElementTree as ElementTree
from collections import Counter
from contextlib import redirect_stdout
from io import StringIO
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parent.parent
REPORTS = ROOT / "build" / "test-reports"
PYTHON = f"python{sys.version_info.major}.{sys.version_info.minor}"
FIXED = ("test", "ci", "e2e")
"""The parts that every run must have."""
TITLES = {
    "test": "make test",
    "ci": "make test-ci",
    "rotation": "long tests that rotate",
    "all": "only in make test-all",
    "e2e": "end to end",
}


class _Totals:
    """A pytest plugin that counts the collected tests by the first part that runs them."""

    def __init__(self) -> None:
        self.by_part: Counter[str] = Counter()

    def pytest_collection_finish(self, session: pytest.Session) -> None:
        self.by_part.update(map(_part_of, session.items))


def _part_of(test: pytest.Item) -> str:
    if not test.get_closest_marker("thorough"):
        return "test"
    if test.get_closest_marker("fixed"):
        return "ci"
    return "all" if test.get_closest_marker("skip_in_ci") else "rotation"


def outcomes(part: str) -> Counter[str]:
    """Return how many tests of a part passed, failed and were skipped. A test that ran twice counts by its last result."""
    last = {}
    for report in sorted((REPORTS / f"{part}-{PYTHON}").glob("*.xml")):
        for case in ElementTree.parse(report).iter("testcase"):
            last[case.get("classname"), case.get("name")] = _outcome({child.tag for child in case})
    return Counter(last.values())


def _outcome(tags: set[str]) -> str:
    if tags & {"failure", "error"}:
        return "failed"
    return "skipped" if "skipped" in tags else "passed"


def main() -> int:
    """Print a row for each part, and the sums."""
    totals = _Totals()
    with redirect_stdout(StringIO()):
        status = pytest.main([str(ROOT / "tests"), "--collect-only"], plugins=[totals])
    found = {part: outcomes(part) for part in TITLES}
    totals.by_part["e2e"] = found["e2e"].total()
    print(f"{'tests on ' + PYTHON:<26}{'passed':>8}{'failed':>8}{'not run':>9}")
    for part, title in TITLES.items():
        passed = found[part]["passed"]
        failed = found[part]["failed"]
        print(f"{title:<26}{passed:>8}{failed:>8}{totals.by_part[part] - passed - failed:>9}")
    missing = [TITLES[part] for part in FIXED if not found[part]]
    if missing:
        print(f"The fixed set is incomplete. It lacks: {', '.join(missing)}")
    everything = sum(found.values(), Counter[str]())
    not_run = totals.by_part.total() - everything["passed"] - everything["failed"]
    print(f"{everything['passed']} passed, {everything['failed']} failed, {not_run} skipped")
    return 1 if missing or status else 0


if __name__ == "__main__":
    sys.exit(main())
