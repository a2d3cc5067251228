"""Settings for all tests: Hypothesis profiles, the `sampled` marker, CPU time per test, and forked commands.

Property tests draw the same examples in every run, so only a change of the code can make one fail. TEST_EXPLORE=1 draws
new examples instead.
"""

import gc
import logging
import os
import random
import zlib
from collections import defaultdict
from collections.abc import Generator, Iterator

import pytest
from fakes.processes.forked import forking
from hypothesis import settings

settings.register_profile("same", derandomize=True)
settings.register_profile("explore", derandomize=False, print_blob=True)
settings.load_profile("explore" if os.environ.get("TEST_EXPLORE") else "same")


def pytest_sessionstart() -> None:
    """With the default thresholds the garbage collector takes a quarter of the time of the unit tests."""
    gc.set_threshold(20_000, 5, 5)


def pytest_collection() -> None:
    """Tune the garbage collector for collection: imports create many long-lived objects and little garbage."""
    gc.disable()


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Mark all but n cases of a `sampled(n)` test as thorough, before pytest selects by markers.

    A checksum of the case's id picks the sample. It is the same in every run, and does not follow the parameters' order.
    With TEST_SAMPLE_SEED, only a third of the other cases run, and that seed picks them.
    """
    seed, left_out = os.environ.get("TEST_SAMPLE_SEED"), set()
    cases: defaultdict[tuple[str, int], list[pytest.Item]] = defaultdict(list)
    for item in items:
        if (marker := item.get_closest_marker("sampled")) and not item.get_closest_marker("thorough"):
            cases[item.nodeid.partition("[")[0], marker.args[0]].append(item)
    for (_, count), found in cases.items():
        others = sorted(found, key=lambda item: zlib.crc32(item.name.partition("[")[2].encode()))[count:]
        for item in others:
            item.add_marker(pytest.mark.thorough)
        if seed:
            left_out.update(random.Random(seed).sample(others, len(others) * 2 // 3))
    config.hook.pytest_deselected(items=list(left_out))
    items[:] = [item for item in items if item not in left_out]


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None, None, None]:
    """Record the CPU time of a test and of the child processes that it waited for, as a property in the JUnit report."""
    before = sum(os.times()[:4])
    try:
        return (yield)
    finally:
        item.user_properties.append(("cpu_seconds", round(sum(os.times()[:4]) - before, 2)))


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
