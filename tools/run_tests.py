"""Run the test suites of tests/budget.toml in parallel and compare their duration with the budget.

    python tools/run_tests.py [--part quick|test|ci|rotation|all] [--compiled] [--cores N] [--costs N]
        [--start-until UNIX_TIME --commit HASH] [SUITE ...] [-- PYTEST ARGUMENTS]

There are two tiers: `test` leaves out the tests marked thorough, and `all` runs every test. `quick` is a part of `test`.
CI always adds `ci` to `test`, and then runs `rotation` while it has time. The run ends by naming what it skipped. It writes
each test's CPU time to build/test-costs, and its JUnit reports to build/test-reports.

Each suite is a separate pytest process, so its servers, ports and memory end with it. A suite starts as soon as the cores
that it needs are free, and its output is printed in one piece when it ends. Suites that `fill` run at a lower priority, at most
one per core, and use the CPU time that the others leave idle while they wait for their servers.

A suite over its budget is reported. A whole run over its budget fails with CI=true. A test file that belongs to no suite
always fails the run.

A busy machine can break deadlines on a real clock. If up to three tests of a suite with `deadlines` fail, they run once more,
alone, after all suites have ended. Those that then pass are listed as flaky. No other suite gets a second run.

With `--start-until`, tests start only until that time. The commit chooses the order of the suites and each suite's first
file, so a slow machine runs other tests for each commit.
"""

import argparse
import asyncio
import math
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
import xml.etree.ElementTree as ElementTree
import zlib
from collections import Counter, defaultdict
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import dataclass, field
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
BUDGET = ROOT / "tests" / "budget.toml"
COSTS = ROOT / "build" / "test-costs"
REPORTS = ROOT / "build" / "test-reports"
PYTHON = f"python{sys.version_info.major}.{sys.version_info.minor}"
MOST_RUN_AGAIN = 3
PARTS = {
    "quick": "not slow and not clients and not thorough",
    "test": "not thorough",
    "ci": "fixed",
    "rotation": "thorough and not fixed and not skip_in_ci",
    "all": "",
}
"""The pytest marker expression of each part."""

_HAS_THOROUGH = re.compile(r"\bmark\.(thorough|sampled)\b")
_PROGRESS_S = 60.0
_INTERRUPTED_S = 20.0
_FILLING_NICENESS = 5
"""The niceness of a filling suite: a quarter of a core beside one busy process, enough to keep its sockets served."""
_NO_TESTS = 5
"""Pytest's exit code when the markers left nothing to run."""
_PORTS = range(12_000, 32_000)
"""Ports below the ephemeral range. Each suite has its own share, so none takes a port that another has just found free.

A test that names a fixed port uses one below this range.
"""


@dataclass(frozen=True, slots=True, kw_only=True)
class Suite:
    """A part of the tests with its budget in minutes; `without` are paths that belong to other suites."""

    name: str
    paths: tuple[str, ...]
    without: tuple[str, ...]
    in_ci: tuple[str, ...]
    """The folders, files and tests that the budget lists as `fixed` or `moved`."""
    minutes: float
    cores: float
    is_quick: bool
    has_deadlines: bool
    fills: bool
    forks: bool
    is_compiled: bool
    ports: range

    def files(self) -> list[Path]:
        """Return the suite's test files, sorted."""
        found = [file for path in self.paths for file in _test_files(ROOT / path)]
        left_out = [ROOT / path for path in self.without]
        return sorted(file for file in found if not any(file == out or out in file.parents for out in left_out))

    def selection(self, part: str) -> list[str]:
        """Pytest's arguments for this part of the suite; empty if the suite has none of it."""
        if part == "quick" and not self.is_quick:
            return []
        # COST: the lists of files avoid collecting whole suites for a few tests.
        if part == "ci":
            listed = {file for each in self.in_ci for file in _test_files(ROOT / each.partition("::")[0])}
            paths = [str(file.relative_to(ROOT)) for file in self.files() if file in listed]
        elif part == "rotation":
            paths = [str(file.relative_to(ROOT)) for file in self.files() if _HAS_THOROUGH.search(file.read_text())]
        else:
            paths = [*self.paths, *(f"--ignore={path}" for path in self.without)] if self.files() else []
        return [*paths, "-m", PARTS[part]] if paths else []


@dataclass(frozen=True, slots=True)
class Report:
    """The exit code, duration and JUnit results of one pytest run."""

    exit_code: int
    seconds: float
    cpu_seconds: float
    tests: int = 0
    skips: tuple[tuple[str, str], ...] = ()
    """The reason and the module of each skipped test."""
    failed: tuple[str, ...] = ()
    costs: Counter[str] = field(default_factory=Counter)
    """CPU milliseconds per test function, summed over its cases."""

    @property
    def skipped(self) -> int:
        """The number of skipped tests."""
        return len(self.skips)


@dataclass(frozen=True, slots=True, kw_only=True)
class Result:
    """The outcome of a suite. `again` is the rerun of its failures, if there was one."""

    suite: Suite
    first: Report
    again: Report | None = None

    @property
    def has_second_run(self) -> bool:
        """Whether the failures may be caused by a busy machine, and so get a rerun."""
        return self.suite.has_deadlines and self.first.exit_code == 1 and 1 <= len(self.first.failed) <= MOST_RUN_AGAIN

    @property
    def failed(self) -> tuple[str, ...]:
        """Tests that failed and did not pass a rerun."""
        # Any other exit code of the rerun says nothing about the tests, so they stay failed.
        return self.again.failed if self.again and self.again.exit_code in (0, 1) else self.first.failed

    @property
    def flaky(self) -> tuple[str, ...]:
        """Tests that passed only when they ran alone."""
        return tuple(name for name in self.first.failed if name not in self.failed)

    @property
    def passed(self) -> int:
        """The number of tests that passed, including on a rerun."""
        return self.first.tests - self.first.skipped - len(self.failed)

    @property
    def minutes(self) -> float:
        """Wall-clock minutes, including the rerun."""
        return (self.first.seconds + (self.again.seconds if self.again else 0)) / 60

    @property
    def cpu_minutes(self) -> float:
        """CPU minutes, which depend little on other suites and programs."""
        return (self.first.cpu_seconds + (self.again.cpu_seconds if self.again else 0)) / 60

    @property
    def exit_code(self) -> int:
        """The exit code of the last run, or 0 if the markers selected no test."""
        if self.again:
            return self.again.exit_code
        return 0 if self.first.exit_code == _NO_TESTS else self.first.exit_code


class Runner:
    """Runs suites as pytest processes that share `cores`. `scratch` holds their output and lists of failures."""

    def __init__(
        self, *, part: str, cores: float, extra: Sequence[str], scratch: Path, start_until: float, commit: str
    ) -> None:
        self._part = part
        self._cores = cores
        self._extra = extra
        self._scratch = scratch
        self._start_until = start_until
        self._commit = commit
        self._start = time.monotonic()
        self._reports = REPORTS / f"{part}-{PYTHON}"

    async def run(self, suites: Sequence[Suite]) -> list[Result]:
        """Run the suites that can start in time, then rerun the few failures of those with deadlines, one at a time."""
        shutil.rmtree(self._reports, ignore_errors=True)
        waiting = sorted(suites, key=self._rank)
        running: dict[asyncio.Task[Report], Suite] = {}
        reports: dict[str, Report] = {}
        is_alone = len(suites) == 1
        while waiting or running:
            for suite in tuple(waiting):
                if time.time() > self._start_until:
                    waiting.remove(suite)
                elif not running or self._fit_together(suite, *running.values()):
                    waiting.remove(suite)
                    niceness = _FILLING_NICENESS if suite.fills and not is_alone else 0
                    self._say(f"{suite.name} begins (budget {suite.minutes:g} min)")
                    running[asyncio.create_task(self._pytest(suite, is_shown=is_alone, niceness=niceness))] = suite
            if not running:
                break
            done, _ = await asyncio.wait(running, timeout=_PROGRESS_S, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                reports[running.pop(task).name] = task.result()
            if not done and not is_alone:
                self._say(", ".join(f"{suite.name} {self._tests_done(suite)}" for suite in running.values()))
        started = [suite for suite in suites if suite.name in reports]
        return [await self._judged(Result(suite=suite, first=reports[suite.name])) for suite in started]

    def _fit_together(self, *suites: Suite) -> bool:
        """Whether each suite that computes has a core, and the suites with normal priority need no more than all cores."""
        computing = sum(suite.cores for suite in suites if suite.cores >= 1)
        at_normal_priority = sum(suite.cores for suite in suites if not suite.fills)
        return max(computing, at_normal_priority) <= self._cores

    def _rank(self, suite: Suite) -> tuple[bool, bool, float]:
        """Return the sort key: mostly idle suites first, so that others use their idle time, then the longest in this part."""
        if self._commit:
            turn = zlib.crc32(f"{suite.name} {self._commit}".encode())
            return False, False, turn
        return suite.cores >= 1, self._part == "test" and not suite.is_quick, -suite.minutes

    async def _judged(self, result: Result) -> Result:
        if not result.has_second_run:
            return result
        self._say(f"{result.suite.name}: once more, alone: {', '.join(result.first.failed)}")
        again = await self._pytest(result.suite, "--last-failed", is_shown=True)
        return Result(suite=result.suite, first=result.first, again=again)

    async def _pytest(self, suite: Suite, *more: str, is_shown: bool, niceness: int = 0) -> Report:
        """Run pytest once. Its output is printed live, or in one piece when it ends."""
        directory = self._scratch / suite.name
        directory.mkdir(exist_ok=True)
        report = self._reports / f"{suite.name}.{len(more)}.xml"
        command = [*_die_with_parent(), *(["nice", "-n", str(niceness)] if niceness else [])]
        command += [sys.executable, "-m", "pytest", f"--override-ini=cache_dir={directory}/cache"]
        command += [*suite.selection(self._part), f"--junitxml={report}", *more, *self._extra]
        environment = {**os.environ, "TEST_PORTS": f"{suite.ports.start}-{suite.ports.stop}"}
        # COST: many container images set this variable, and hundreds of brokers and commands would each compile all
        # source.
        environment.pop("PYTHONDONTWRITEBYTECODE", None)
        if self._commit and not more:  # a failure must not become a skip in its rerun
            environment |= {"TEST_START_UNTIL": str(self._start_until), "TEST_COMMIT": self._commit}
        if not suite.forks:
            environment.setdefault("TEST_FORK", "0")
        if suite.is_compiled:
            environment["TEST_COMPILED"] = "1"
        if is_shown:
            return _read(report, *await _run(command, environment, None))
        if sys.stdout.isatty():
            command.append("--color=yes")
        try:
            return _read(report, *await _run(command, environment, self._output(suite)))
        finally:
            self._say(f"{suite.name} has ended")
            print(self._output(suite).read_text(errors="replace"), flush=True)

    def _output(self, suite: Suite) -> Path:
        return self._scratch / suite.name / "output"

    def _tests_done(self, suite: Suite) -> int:
        """Count the finished tests from pytest's progress output."""
        marks = re.findall(r"^[.FEsxX]+(?=$| +\[)", self._output(suite).read_text(errors="replace"), re.MULTILINE)
        return sum(map(len, marks))

    def _say(self, what: str) -> None:
        minutes, seconds = divmod(int(time.monotonic() - self._start), 60)
        print(f"=== {minutes:02}:{seconds:02} {what}", flush=True)


async def _run(command: Sequence[str], environment: Mapping[str, str], output: Path | None) -> tuple[int, float, float]:
    """Run a command. Return its exit code, wall-clock seconds and CPU seconds, including those of its children."""
    start = time.monotonic()
    process = _begin(command, environment, output)
    own_thread = ThreadPoolExecutor(1)  # the default pool has fewer threads than there are suites
    end = asyncio.get_running_loop().run_in_executor(own_thread, os.wait4, process.pid, 0)
    own_thread.shutdown(wait=False)
    try:
        _, status, used = await asyncio.shield(end)
    except asyncio.CancelledError:
        # Ctrl-C also reaches every pytest, which then stops its servers gracefully.
        if not (await asyncio.wait((end,), timeout=_INTERRUPTED_S))[0]:
            os.kill(process.pid, signal.SIGKILL)
        raise
    process.returncode = os.waitstatus_to_exitcode(status)
    return process.returncode, time.monotonic() - start, used.ru_utime + used.ru_stime


def _begin(command: Sequence[str], environment: Mapping[str, str], output: Path | None) -> subprocess.Popen[bytes]:
    with output.open("wb") if output else nullcontext() as file:
        return subprocess.Popen(command, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL, stdout=file, stderr=file)


def _die_with_parent() -> list[str]:
    """Return a command prefix that makes the kernel kill a suite and its servers when this process is killed."""
    setpriv = shutil.which("setpriv")
    return [setpriv, "--pdeathsig", "KILL"] if setpriv else []


def _read(report: Path, exit_code: int, seconds: float, cpu_seconds: float) -> Report:
    cases = list(ElementTree.parse(report).iter("testcase")) if report.exists() else []
    failed = [case for case in cases if case.find("failure") is not None or case.find("error") is not None]
    # A failing test and its failing fixture teardown are two cases with the same name.
    names = tuple(dict.fromkeys(f"{case.get('classname')}::{case.get('name')}" for case in failed))
    skips = tuple(_skip(case, skipped) for case in cases for skipped in case.iterfind("skipped"))
    costs: Counter[str] = Counter()
    for case in cases:
        for cost in case.iterfind("properties/property[@name='cpu_seconds']"):
            function = case.get("name", "").partition("[")[0]
            costs[f"{case.get('classname')}::{function}"] += round(float(cost.get("value", 0)) * 1000)
    return Report(exit_code, seconds, cpu_seconds, len(cases), skips, names, costs)


def _skip(case: ElementTree.Element, skipped: ElementTree.Element) -> tuple[str, str]:
    """Return the reason and the module of a skipped test. A whole skipped module has no class name, and its reason as text."""
    if module := case.get("classname"):
        return skipped.get("message", ""), module
    return skipped.text or "", case.get("name", "")


def _test_files(path: Path) -> list[Path]:
    return [path] if path.is_file() else list(path.rglob("test_*.py"))


def load_suites(*, is_compiled: bool = False) -> tuple[list[Suite], dict[str, float]]:
    """The suites in their order, and the minutes that each part may take."""
    table = tomllib.loads(BUDGET.read_text())
    share = len(_PORTS) // len(table["suite"])
    suites = [
        Suite(
            name=name,
            paths=tuple(entry["paths"]),
            without=tuple(entry.get("without", ())),
            in_ci=(*entry.get("fixed", ()), *entry.get("moved", ())),
            minutes=float(entry["minutes"]),
            cores=float(entry["cores"]),
            is_quick=bool(entry.get("quick", False)),
            has_deadlines=bool(entry.get("deadlines", False)),
            fills=bool(entry.get("fills", False)),
            forks=bool(entry.get("forks", True)),
            is_compiled=is_compiled and bool(entry.get("compiled", False)),
            ports=_PORTS[number * share : (number + 1) * share],
        )
        for number, (name, entry) in enumerate(table["suite"].items())
    ]
    return suites, {part: float(minutes) for part, minutes in table["minutes"].items()}


def orphans(suites: Sequence[Suite]) -> list[Path]:
    """Test files below tests/ that no suite runs."""
    run = {file for suite in suites for file in suite.files()}
    return sorted(set(_test_files(ROOT / "tests")) - run)


def print_table(results: Sequence[Result], minutes: float, budget: float) -> None:
    """Print each suite's minutes against its budget. Suites overlap, so their minutes do not add up to `minutes`."""
    print(f"\n{'suite':<16}{'minutes':>8}{'budget':>8}{'cpu':>8}{'passed':>8}{'skipped':>8}{'failed':>8}")
    for result in results:
        if not result.first.tests and not result.exit_code:
            continue  # the markers selected none of its tests
        row = f"{result.suite.name:<16}{result.minutes:>8.1f}{result.suite.minutes:>8.1f}{result.cpu_minutes:>8.1f}"
        row += f"{result.passed:>8}{result.first.skipped:>8}{len(result.failed):>8}"
        row += "  over its budget" if result.minutes > result.suite.minutes else ""
        print(row + (f"  FAILED (exit code {result.exit_code})" if result.exit_code else ""))
    print(f"{'all':<16}{minutes:>8.1f}{budget:>8.1f}{sum(result.cpu_minutes for result in results):>8.1f}")
    for result in results:
        for name in result.failed:
            print(f"FAILED {result.suite.name}: {name}")
        for name in result.flaky:
            print(f"FLAKY  {result.suite.name}: {name} (failed among the others, passed alone)")
    sys.stdout.flush()


def print_skipped(results: Sequence[Result], not_run: Sequence[Suite], part: str) -> None:
    """Print each reason for which tests were skipped, with their modules, and the tests that this part leaves out."""
    modules: defaultdict[str, list[str]] = defaultdict(list)
    for result in results:
        for reason, module in result.first.skips:
            modules[reason].append(module.rpartition(".")[2])
    print()
    for reason, found in sorted(modules.items(), key=lambda each: -len(each[1])):
        print(f"Skipped {len(found)} in {', '.join(sorted(set(found)))}: {reason}")
    if not modules:
        print("No selected test was skipped.")
    if part in ("quick", "test"):
        suites = f", among them the whole suites {', '.join(suite.name for suite in not_run)}" if not_run else ""
        print(f"Left out to save time: the long tests{suites}. `make test-all` runs them.")


def write_costs(costs: Counter[str], part: str) -> None:
    """Write the CPU seconds of each test function, the most expensive first."""
    COSTS.mkdir(parents=True, exist_ok=True)
    path = COSTS / f"{part}-{PYTHON}.tsv"
    path.write_text("".join(f"{cost_ms / 1000:.2f}\t{name}\n" for name, cost_ms in costs.most_common()))


def usable_cores() -> int:
    """Return the number of cores on which this process may run."""
    return len(os.sched_getaffinity(0)) if sys.platform == "linux" else os.cpu_count() or 1


def main() -> int:
    """Run the command line.

    Return 1 if a suite failed, a test file is in no suite, or (with CI=true) the run took too long.
    """
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--part", choices=PARTS, default="all", help="which tests of the suites to run (default: all)")
    parser.add_argument(
        "--cores",
        type=float,
        default=usable_cores(),
        help="number of cores to keep busy (default: all)",
    )
    parser.add_argument(
        "--compiled", action="store_true", help="run the suites marked `compiled` on the result of `make compile`"
    )
    parser.add_argument("--costs", type=int, default=0, metavar="N", help="list the N tests with the most CPU time")
    parser.add_argument("--start-until", type=float, default=math.inf, metavar="UNIX_TIME", help="start no test later")
    parser.add_argument("--commit", default="", metavar="HASH", help="chooses the first tests for --start-until")
    parser.add_argument("suites", nargs="*", help="suite names from tests/budget.toml (default: all)")
    words = sys.argv[1:]
    split = words.index("--") if "--" in words else len(words)
    arguments, extra = parser.parse_args(words[:split]), words[split + 1 :]
    suites, budgets = load_suites(is_compiled=arguments.compiled)
    if lost := orphans(suites):
        print("no suite runs:", *(str(file.relative_to(ROOT)) for file in lost), file=sys.stderr)
        return 1
    if unknown := set(arguments.suites) - {suite.name for suite in suites}:
        parser.error(f"no such suite: {', '.join(sorted(unknown))}")
    if bool(arguments.commit) != (arguments.start_until < math.inf):
        parser.error("--start-until and --commit go together")
    wanted = [suite for suite in suites if not arguments.suites or suite.name in arguments.suites]
    start, budget = time.monotonic(), budgets[arguments.part]
    with tempfile.TemporaryDirectory() as scratch:
        runner = Runner(
            part=arguments.part,
            cores=arguments.cores,
            extra=extra,
            scratch=Path(scratch),
            start_until=arguments.start_until,
            commit=arguments.commit,
        )
        selected = [suite for suite in wanted if suite.selection(arguments.part)]
        try:
            results = asyncio.run(runner.run(selected))
        except KeyboardInterrupt:
            return 130
    minutes = (time.monotonic() - start) / 60
    costs = sum((result.first.costs for result in results), Counter[str]())
    write_costs(costs, arguments.part)
    for name, cost_ms in costs.most_common(arguments.costs):
        print(f"{cost_ms / 1000:7.2f} s  {name}")
    print_table(results, minutes, budget)
    ran = [result.suite for result in results if result.first.tests or result.exit_code]
    print_skipped(results, [suite for suite in wanted if suite not in ran], arguments.part)
    if late := [suite.name for suite in selected if suite not in [result.suite for result in results]]:
        print(f"No time was left for the suites {', '.join(late)}.")
    has_failed = any(result.exit_code for result in results)
    return 1 if has_failed or (minutes > budget and os.environ.get("CI") == "true") else 0


if __name__ == "__main__":
    sys.exit(main())
