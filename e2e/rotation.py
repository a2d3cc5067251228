"""A pytest plugin with which CI runs the smoke tests, and then as many of the others as its time allows.

The others run in their usual order, as a ring. The commit chooses the first of them, so each test gets its turn.
"""

import shlex
import time
from collections.abc import Generator, Sequence
from typing import TypeVar

import pytest

SLOW_LEAD_SECONDS = 5 * 60
"""How much earlier than the others the last `slow` test may start, because it can take a quarter of an hour."""

_T = TypeVar("_T")


def rotated(tests: Sequence[_T], commit: str) -> list[_T]:
    """Return all tests, beginning with the one that the commit's hash chooses."""
    first = int(commit, 16) % len(tests) if tests else 0
    return [*tests[first:], *tests[:first]]


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the plugin's options."""
    parser.addoption("--commit", required=True, help="the hash that chooses the first test after the smoke tests")
    parser.addoption("--start-until", required=True, type=float, help="Unix time after which only smoke tests start")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Put the smoke tests first, and rotate the others."""
    smoke = [each for each in items if each.get_closest_marker("smoke")]
    items[:] = smoke + rotated([each for each in items if each not in smoke], config.option.commit)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item: pytest.Item) -> Generator[None, object, object]:
    """Skip a test for which it is too late. A rerun does not pass through here, so a failure never becomes a skip."""
    lead = SLOW_LEAD_SECONDS if item.get_closest_marker("slow") else 0
    if time.time() + lead > item.config.option.start_until and not item.get_closest_marker("smoke"):
        item.add_marker(pytest.mark.skip(reason="no time is left in this run"))
    return (yield)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the command that repeats the tests that ran, in their order."""
    reports = [each for outcome in ("passed", "failed", "error") for each in terminalreporter.getreports(outcome)]
    ran = dict.fromkeys(each.nodeid for each in sorted(reports, key=lambda each: getattr(each, "start", 0)))
    terminalreporter.write_line(f"To repeat these {len(ran)} tests: .venv/bin/pytest --timeout=900 {shlex.join(ran)}")
