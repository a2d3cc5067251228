"""Runs seeds sequentially or in parallel. Every 20th seed runs twice, and both traces must be equal."""

import multiprocessing
import os
import re
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from concurrent.futures import Future, ProcessPoolExecutor
from dataclasses import replace
from functools import partial
from unittest.mock import patch

from sim.cluster.options import expand_cluster
from sim.options import Options, expand
from sim.report import failure_of, line_of
from sim.run import Outcome
from sim.simulation import simulate

TWICE_EVERY = 20
FIXED_HASHES = {"PYTHONHASHSEED": "0"}
"""The environment of a process that runs seeds. A link's requests follow the order of sets of names."""
FOUND = 3
"""The exit code when an expected violation is found. An exception exits with 1."""


def options_of(seed: int, minutes: float, brokers: int, workload: str = "plain") -> Options:
    """Return the options that the seed expands to."""
    options = expand(seed, minutes) if brokers == 1 else expand_cluster(seed, minutes, brokers)
    return replace(options, workload=workload)


def run_one(seed: int, minutes: float, brokers: int = 1, workload: str = "plain", is_verbose: bool = False) -> Outcome:
    """Run one seed. A seed that produces two different traces fails."""
    show = partial(print, flush=True) if is_verbose else None
    outcome = simulate(options_of(seed, minutes, brokers, workload), show=show)
    if seed % TWICE_EVERY == 0 and outcome.violation is None:
        again = simulate(options_of(seed, minutes, brokers, workload))
        if again.digest != outcome.digest:
            outcome.violation = f"not deterministic: traces {outcome.digest} and {again.digest}"
    return outcome


def run_many(
    seeds: Iterable[int], minutes: float, jobs: int, brokers: int = 1, workload: str = "plain", is_verbose: bool = False
) -> Iterator[Outcome]:
    """Run the seeds in `jobs` processes, and yield the outcomes in seed order."""
    ahead_max = 0 if jobs == 1 else 2 * jobs
    with ProcessPoolExecutor(jobs, mp_context=multiprocessing.get_context("spawn")) as pool:
        ahead: list[Future[Outcome]] = []
        try:
            for seed in seeds:
                with patch.dict(os.environ, FIXED_HASHES):  # a submission may start a process
                    ahead.append(pool.submit(run_one, seed, minutes, brokers, workload, is_verbose))
                if len(ahead) > ahead_max:
                    yield ahead.pop(0).result()
            while ahead:
                yield ahead.pop(0).result()
        finally:
            for future in ahead:
                future.cancel()


def run(
    seeds: Iterable[int],
    *,
    minutes: float,
    wall_minutes: float | None,
    jobs: int,
    is_verbose: bool,
    brokers: int,
    workload: str,
) -> bool:
    """Print one line per seed and the details of each failure. Return True if no seed failed."""
    deadline = time.monotonic() + 60 * wall_minutes if wall_minutes is not None else float("inf")
    failed: list[int] = []
    total, sums = 0, Counter[str]()
    for outcome in run_many(seeds, minutes, 1 if is_verbose else jobs, brokers, workload, is_verbose):
        print(line_of(outcome), flush=True)
        total += 1
        sums.update(outcome.counts)
        if outcome.violation is not None:
            failed.append(outcome.options.seed)
            print("\n".join(failure_of(outcome)), flush=True)
        if time.monotonic() >= deadline:
            break
    shown = ", ".join(map(str, failed[:20]))
    print(", ".join(f"{count} {name}" for name, count in sums.items()))
    print(f"{total} seeds, {sums['faults']} faults, {len(failed)} failed{': ' if failed else ''}{shown}")
    return not failed


def first_failure(seeds: range, minutes: float, brokers: int, workload: str = "plain") -> Outcome | None:
    """Return the outcome of the lowest seed that fails."""
    return next(_failures(seeds, minutes, brokers, workload), None)


def _failures(seeds: range, minutes: float, brokers: int, workload: str) -> Iterator[Outcome]:
    outcomes = (run_one(seed, minutes, brokers, workload) for seed in seeds)
    return (outcome for outcome in outcomes if outcome.violation is not None)


def begins_with_any(violation: str, beginnings: Iterable[str]) -> bool:
    """Whether the violation starts with one of the prefixes as whole words, so that I1 does not match I15."""
    return any(re.match(rf"{re.escape(each)}\b", violation) for each in beginnings)


if __name__ == "__main__":  # tests run it on edited copies of the broker
    first, count, minutes_each, brokers_each, clients, *sought = sys.argv[1:]
    for found in _failures(range(int(first), int(first) + int(count)), float(minutes_each), int(brokers_each), clients):
        print(f"seed {found.options.seed}: {found.violation}")
        if begins_with_any(str(found.violation), sought):
            sys.exit(FOUND)
