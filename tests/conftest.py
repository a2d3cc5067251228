"""Settings for all tests: Hypothesis profiles, the parts of the tests, CPU time per test, and forked commands.

Property tests draw the same examples in every run, so only a change of the code can make one fail. TEST_EXPLORE=1 draws
new examples instead.

Tests run the plain sources, even after `make compile`. TEST_COMPILED=1 runs the compiled modules instead.

`tools/run_tests.py --start-until` sets TEST_START_UNTIL, after which tests are skipped, and TEST_COMMIT, which chooses the first file.
"""

import gc
import logging
import math
import os
import time
import tomllib
import zlib
from collections import defaultdict
from collections.abc import Generator, Iterator
from pathlib import Path

import pytest
from fakes.processes.forked import forking
from fakes.system import open_files
from hypothesis import HealthCheck, settings

# Hypothesis measures both limits on the wall clock, which says nothing about a suite that runs at a low priority.
_UNTIMED = settings(deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.register_profile("same", _UNTIMED, derandomize=True)
settings.register_profile("explore", _UNTIMED, derandomize=False, print_blob=True)
settings.load_profile("explore" if os.environ.get("TEST_EXPLORE") else "same")

# ORDER: before any import of the broker, which the conftest.py of a suite may make before the first hook runs.
os.environ["NO_AUTOMQ_EXTENSIONS"] = "" if os.environ.get("TEST_COMPILED") else "1"

# SAFETY: a renewal of AWS credentials runs in the background, and may outlive the variables that its test has set.
os.environ["AWS_EC2_METADATA_DISABLED"] = "true"

# They are removed, so that a pytest which a test starts runs all of its tests.
_START_UNTIL = float(os.environ.pop("TEST_START_UNTIL", math.inf))
_COMMIT = os.environ.pop("TEST_COMMIT", "")

_SUITES = tomllib.loads(Path(__file__).with_name("budget.toml").read_text())["suite"].values()
_MOVED = tuple(each for suite in _SUITES for each in suite.get("moved", ()))
_KEPT = tuple(each for suite in _SUITES for each in suite.get("kept", ()))
_FIXED = tuple(each for suite in _SUITES for each in suite.get("fixed", ()))

_CPU_BEFORE = pytest.StashKey[float]()


def pytest_configure(config: pytest.Config) -> None:
    """Plain `pytest` runs the tests of `make quick`. With a path or `-m`, it runs what those select."""
    if config.args_source is pytest.Config.ArgsSource.TESTPATHS and not config.option.markexpr:
        config.option.markexpr = "not slow and not clients and not thorough"
    from automq_broker import compiled

    if os.environ.get("TEST_COMPILED") and compiled.form != "compiled":
        raise pytest.UsageError(f"TEST_COMPILED is set, but the modules are {compiled.form}. Run `make compile`.")


def pytest_sessionstart() -> None:
    """With the default thresholds the garbage collector takes a quarter of the time of the unit tests."""
    gc.set_threshold(20_000, 5, 5)


def pytest_collection() -> None:
    """Tune the garbage collector for collection: imports create many long-lived objects and little garbage."""
    gc.disable()


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Give each test the markers of its part, before pytest selects by them."""
    _divide_sampled(items)
    _mark_fixed_set(items)
    if _COMMIT and items:
        chosen = items[int(_COMMIT, 16) % len(items)].path
        first = next(index for index, item in enumerate(items) if item.path == chosen)
        items[:] = items[first:] + items[:first]


def _mark_fixed_set(items: list[pytest.Item]) -> None:
    """Mark the short tests that budget.toml lists as `moved`, and the long ones that it lists as `fixed`."""
    for item in items:
        if item.get_closest_marker("skip_in_ci"):
            continue
        if item.get_closest_marker("thorough"):
            is_fixed = item.nodeid.startswith(_FIXED)
        else:
            is_fixed = item.nodeid.startswith(_MOVED) and not item.nodeid.startswith(_KEPT)
        if is_fixed:
            item.add_marker(pytest.mark.thorough)
            item.add_marker(pytest.mark.fixed)


def _divide_sampled(items: list[pytest.Item]) -> None:
    """Divide the cases of each `sampled(n, ci=m)` test.

    `make test` runs n cases, CI runs m more (by default none), and `make test-all` all. A checksum of
    the case's id decides, so the selection is the same for every commit and does not follow the parameters' order.
    """
    cases: defaultdict[tuple[str, int, int], list[pytest.Item]] = defaultdict(list)
    for item in items:
        if (marker := item.get_closest_marker("sampled")) and not item.get_closest_marker("thorough"):
            cases[item.nodeid.partition("[")[0], marker.args[0], marker.kwargs.get("ci", 0)].append(item)
    for (_, count, in_ci), found in cases.items():
        others = sorted(found, key=lambda item: zlib.crc32(item.name.partition("[")[2].encode()))[count:]
        for item in others:
            item.add_marker(pytest.mark.thorough)
        for item in others[in_ci:]:
            item.add_marker(pytest.mark.skip_in_ci)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None, None, None]:
    """Note the CPU time before the test's fixtures, and skip a test for which it is too late."""
    item.stash[_CPU_BEFORE] = sum(os.times()[:4])
    if time.time() > _START_UNTIL:
        item.add_marker(pytest.mark.skip(reason="no time is left in this run"))
    return (yield)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item) -> Generator[None, None, None]:
    """Record the CPU time of a test, its fixtures and the child processes that ended, as a property in the JUnit report."""
    try:
        return (yield)
    finally:
        item.user_properties.append(("cpu_seconds", round(sum(os.times()[:4]) - item.stash[_CPU_BEFORE], 2)))


def pytest_collection_finish() -> None:
    """Modules and collected tests stay to the end, so no later collection needs to look at them."""
    gc.freeze()
    gc.enable()


@pytest.fixture(scope="session", autouse=True)
def _without_the_shells_settings() -> None:
    """Commands take every AUTOMQ_ variable for a setting, and refuse one that is none, such as AUTOMQ_E2E_CACHE."""
    for name in [each for each in os.environ if each.startswith("AUTOMQ_")]:
        del os.environ[name]


@pytest.fixture(scope="session", autouse=True)
def _commands_are_forked(_without_the_shells_settings: None) -> Iterator[None]:
    with forking():
        yield


@pytest.fixture(scope="session", autouse=True)
def _enough_open_files() -> Iterator[None]:
    """macOS starts programs with a limit of 256."""
    with open_files(8192):
        yield


@pytest.fixture(autouse=True)
def _logging_is_restored() -> Iterator[None]:
    """Restore the root handlers and the log levels, which a command that runs in this process changes."""
    root = logging.getLogger()
    handlers = root.handlers[:]
    levels = {logger: logger.level for logger in (root, *map(logging.getLogger, ("automq", "automq_broker")))}
    yield
    root.handlers[:] = handlers
    for logger, level in levels.items():
        if logger.level != level:
            logger.setLevel(level)
