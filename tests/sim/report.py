"""Formats the simulator's output: one line per seed, and the details needed to investigate a failure."""

from collections.abc import Iterator

from sim.run import Outcome


def line_of(outcome: Outcome) -> str:
    """Return the one-line summary of a seed."""
    counts = ", ".join(f"{value} {name}" for name, value in outcome.counts.items())
    verdict = "ok" if outcome.violation is None else "FAILED"
    return f"seed {outcome.options.seed}: {verdict}; {counts}; trace {outcome.digest}"


def failure_of(outcome: Outcome) -> Iterator[str]:
    """Yield the options, the fault history, the last events, the violation and the command to reproduce it."""
    yield "options:"
    yield from (f"  {line}" for line in outcome.options.lines())
    yield "the last faults:"
    yield from (f"  {line}" for line in outcome.faults[-25:])
    yield "the last events:"
    yield from (f"  {line[:200]}" for line in outcome.recent[-25:])
    yield f"VIOLATION: {outcome.violation}"
    brokers = f" --brokers {cluster.brokers}" if (cluster := outcome.options.cluster) else ""
    kind = brokers + "".join(f" --{each}" for each in outcome.options.workload.split() if each != "plain")
    yield f"again: automq sim{kind} --seed {outcome.options.seed} --minutes {outcome.options.minutes:g} --verbose"
