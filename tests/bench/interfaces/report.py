"""Runs the entries of the row `interfaces` on both clusters, prints their table, and returns the verdicts."""

from collections.abc import Iterator
from typing import NamedTuple

from automq_broker.adapters.process.event_loop import raise_open_files_limit

from bench.comparison import progress
from bench.interfaces.entries import PARTS
from bench.interfaces.entry import Entry
from bench.interfaces.meter import EntryFailed, Usage, beside_broker, wait_idle
from bench.interfaces.site import GROWTH, Site, site_of
from bench.lanes import Bench
from bench.outcome import Demand, Row

_RUNS_MAX, _REPEATED_MS_MAX = 3, 600
_TOLERANCE, _NOISE_MS = 2, 50
_SLOWEST = 5
_NONE = Demand(must=0, is_least=False)


class _Cost(NamedTuple):
    """What one entry costs in one cluster."""

    command: Usage
    broker: Usage

    @property
    def cpu_ms(self) -> float:
        return self.command.cpu_ms + self.broker.cpu_ms


class _Result(NamedTuple):
    """An entry with its costs in both clusters."""

    entry: Entry
    small: _Cost
    large: _Cost

    @property
    def growth(self) -> float:
        return self.large.cpu_ms / max(self.small.cpu_ms, 0.1)

    @property
    def grows_too_fast(self) -> bool:
        return self.large.cpu_ms > _TOLERANCE * self.entry.job * self.small.cpu_ms + _NOISE_MS

    def __str__(self) -> str:
        (command, broker), mark = self.large, "!" if self.grows_too_fast else " "
        figures = (self.small.command.cpu_ms, command.cpu_ms, self.small.broker.cpu_ms, broker.cpu_ms)
        figures += (self.small.command.mib, command.mib, self.small.broker.mib, broker.mib)
        return (
            "".join(f"{each:7.0f}" for each in figures)
            + f"{self.growth:7.1f}{mark}{self.entry.job:3}  {self.entry.title}"
        )


def interfaces(bench: Bench) -> list[Row]:
    """Measure the selected parts, first on the small cluster and then on the large one."""
    raise_open_files_limit()
    failures: list[str] = []
    with site_of(bench, bench.scale) as site:
        small = {place: cost for place, _, cost in _measure_parts(bench, site, failures)}
    print(
        "".join(f"{each:>14}" for each in ("command, ms", "broker, ms", "command, MiB", "broker, MiB")), "   growth of"
    )
    print("  small  large" * 4, "   CPU job")
    results = []
    with site_of(bench, GROWTH * bench.scale) as site:
        for place, entry, large in _measure_parts(bench, site, failures):
            if place in small:
                results.append(_Result(entry, small[place], large))
                print(results[-1], flush=True)
    fast = [f"{each.entry.title}: {each.growth:.1f} times" for each in results if each.grows_too_fast]
    slowest = sorted(results, key=lambda each: -each.large.cpu_ms)[:_SLOWEST]
    return [
        Row(figure="entries that failed", value=len(failures), demand=_NONE, notes=failures),
        Row(figure="entries that grow faster than their job", value=len(fast), demand=_NONE, notes=fast),
        *(
            Row(figure=each.entry.title, unit="ms", ours=each.large.cpu_ms, value=each.growth, value_unit="×")
            for each in slowest
        ),
    ]


def _measure_parts(bench: Bench, site: Site, failures: list[str]) -> Iterator[tuple[tuple[str, int], Entry, _Cost]]:
    """Yield each entry that succeeds with its place in the table and its cost."""
    for part in bench.parts or PARTS:
        progress(f"{part}, with {site.sizes['topics']} topics")
        for place, step in enumerate(PARTS[part]):
            if not isinstance(step, Entry):
                step(site)
                continue
            try:
                yield (part, place), step, _measure(step, site)
            except EntryFailed as error:
                failures.append(f"{step.title}: {error}")
                progress(failures[-1])


def _measure(entry: Entry, site: Site) -> _Cost:
    assert site.broker.process is not None
    pid, call = site.broker.process.pid, entry.prepared(site)
    wait_idle(pid)
    runs = [_Cost(*beside_broker(pid, call))]
    while entry.is_read and len(runs) < _RUNS_MAX and sum(each.cpu_ms for each in runs) < _REPEATED_MS_MAX:
        runs.append(_Cost(*beside_broker(pid, call)))
    return min(runs, key=lambda each: each.cpu_ms)
