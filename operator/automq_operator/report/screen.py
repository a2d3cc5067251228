"""The output of `automq up`: a live table of brokers, recoveries and recent events, or plain lines without a terminal."""

import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from typing import TextIO

from rich.console import Console, Group
from rich.live import Live
from rich.table import Table
from rich.text import Text

from automq_operator.broker_api import BrokerMetrics
from automq_operator.decide.model import Plan
from automq_operator.decide.scaling.utilisation import measured
from automq_operator.persisted_state import Recovery
from automq_operator.report.log_lines import Changes, describe
from automq_operator.steps import Step, StepFailure
from automq_operator.world import Broker, Instance, InstanceState, Status, World

_EVENTS_SHOWN = 8
_STYLES = {Status.ACTIVE: "green", Status.RECOVERING: "yellow", Status.FENCED: "yellow", Status.RESCUING: "red"}


def say(line: str, stream: TextIO | None = None) -> None:
    """Print a line, ignoring errors such as a full disk or a closed terminal."""
    with suppress(OSError):
        print(line, file=stream, flush=True)


class _QuietChanges(Changes):
    """Turns reconcile results into output lines for `automq up`, and reports a repeatedly failing action only once.

    Such a step is retried every second and would flood the output.
    """

    def __init__(self) -> None:
        super().__init__()
        self._failing: dict[str, StepFailure] = {}
        """Failure causes by step description. The key omits the step's reason, which may contain a running timer."""

    def decided(self, world: World, planned: Plan) -> list[str]:
        """Return the lines for what is new in a plan."""
        steps = tuple(step for step in planned.steps if describe(step) not in self._failing)
        return [line.text for line in self.of(world, replace(planned, steps=steps), {})]

    def reconciled(self, planned: Plan, failures: dict[Step, StepFailure]) -> list[str]:
        """Return lines for steps that fail with a new cause, and for those that have stopped failing."""
        before, self._failing = self._failing, {describe(step): cause for step, cause in failures.items()}
        new = {step: cause for step, cause in failures.items() if before.get(describe(step)) != cause}
        done = [describe(step) for step in planned.steps if step not in failures]
        return self.failed(new) + [f"{each} -- done now" for each in done if each in before]


class _Readiness:
    """Notices each time that all brokers become ready."""

    def __init__(self) -> None:
        self._all_serve = False

    def line(self, world: World) -> str | None:
        """Return the line that says so if all brokers have just become ready, or else None."""
        if not _all_run(world):
            self._all_serve = False
        elif not self._all_serve and _all_are_ready(world):
            self._all_serve = True
            return f"{len(world.slots)} of {len(world.slots)} brokers serve"
        return None


class PlainReport:
    """Prints the progress of `automq up` as timestamped lines, for log files and pipes.

    It prints the lines in `addresses` once, when all brokers are ready for the first time.
    """

    def __init__(self, addresses: Sequence[str] = ()) -> None:
        self._changes = _QuietChanges()
        self._readiness = _Readiness()
        self._addresses = addresses

    def decided(self, world: World, planned: Plan) -> None:
        """See loop.Reporter. Also prints a line when all brokers become ready."""
        for line in self._changes.decided(world, planned):
            self.say(line)
        if ready := self._readiness.line(world):
            for line in self._addresses:
                say(line)
            self._addresses = ()
            self.say(ready)

    def reconciled(self, world: World, planned: Plan, failures: dict[Step, StepFailure]) -> None:
        """See loop.Reporter."""
        for line in self._changes.reconciled(planned, failures):
            self.say(line)

    def failed(self, error: Exception) -> None:
        """See loop.run."""
        for line in self._changes.broken(error):
            self.say(line)

    def say(self, line: str) -> None:
        """Print one line with a timestamp."""
        say(f"{time.strftime('%H:%M:%S')} {line}")


class ScreenReport:
    """Shows the brokers and recent events of `automq up` in a live terminal display.

    It is a context manager that restores the terminal. The lines in `addresses` appear below the heading once all
    brokers have been ready.
    """

    def __init__(
        self,
        heading: str,
        addresses: Sequence[str],
        figures: Callable[[], Mapping[int, BrokerMetrics]],
        now: Callable[[], float] = time.time,
    ) -> None:
        self._heading = heading
        self._addresses = addresses
        self._readiness = _Readiness()
        self._has_served = False
        self._now = now
        self._figures = figures
        self._before: dict[int, tuple[float, BrokerMetrics]] = {}
        self._changes = _QuietChanges()
        self._events: deque[str] = deque(maxlen=_EVENTS_SHOWN)
        self._live = Live(console=Console(), auto_refresh=False)

    def __enter__(self) -> "ScreenReport":
        with suppress(OSError):
            self._live.start()
        return self

    def __exit__(self, *_: object) -> None:
        with suppress(OSError):
            self._live.stop()

    def decided(self, world: World, planned: Plan) -> None:
        """See loop.Reporter."""
        self._note(self._changes.decided(world, planned))
        if ready := self._readiness.line(world):
            self._note([ready])
            self._has_served = True
        self._draw(world, planned)

    def reconciled(self, world: World, planned: Plan, failures: dict[Step, StepFailure]) -> None:
        """See loop.Reporter. The plan itself is already displayed."""
        if lines := self._changes.reconciled(planned, failures):
            self._note(lines)
            self._draw(world, planned)

    def failed(self, error: Exception) -> None:
        """See loop.run."""
        for line in self._changes.broken(error):
            self.say(line)

    def _note(self, lines: list[str]) -> None:
        self._events.extend(f"{time.strftime('%H:%M:%S')} {line}" for line in lines)

    def _draw(self, world: World, planned: Plan) -> None:
        under_way = [each for each in planned.memory.recoveries if not each.is_done]
        recoveries, events = (_recovery_line(each, self._now()) for each in under_way), map(Text, self._events)
        below = self._addresses if self._has_served else ["Waiting until all brokers are ready"]
        heading = Text("\n".join((self._heading, *below)), style="bold")
        with suppress(OSError):
            self._live.update(Group(heading, self._brokers(world), *recoveries, Text(""), *events), refresh=True)

    def say(self, line: str) -> None:
        """Print one line above the live display."""
        with suppress(OSError):
            self._live.console.print(line)

    def _brokers(self, world: World) -> Table:
        table = Table(box=None, pad_edge=False, header_style="dim")
        for column in ("Broker", "Status", "Epoch", "Leaders", "In/s", "Out/s", "WAL", "Utilisation", ""):
            table.add_column(column)
        for node_id in world.node_ids():
            table.add_row(*self._row(world, node_id))
        return table

    def _row(self, world: World, node_id: int) -> list[str | Text]:
        broker, instance = world.broker(node_id), world.instance(node_id)
        status: str | Text = (
            "-" if broker is None else Text(broker.status.value, style=_STYLES.get(broker.status, "dim"))
        )
        bytes_in, bytes_out, wal = self._rates(node_id)
        notes = ["controller"] if world.controller == node_id else []
        if instance is None:
            notes.append("not started")
        elif instance.state is not InstanceState.RUNNING:
            notes.append(f"{instance.state.value}: {instance.detail}")
        elif instance.unready_since is not None:
            notes.append("not ready")
        if broker is not None and broker.is_cordoned:
            notes.append("draining")
        epoch, leaders = ("-", "-") if broker is None else (str(broker.broker_epoch), str(broker.partitions_open))
        return [
            str(node_id),
            status,
            epoch,
            leaders,
            bytes_in,
            bytes_out,
            wal,
            _utilisation(world, node_id),
            ", ".join(notes),
        ]

    def _rates(self, node_id: int) -> tuple[str, str, str]:
        figures, now = self._figures().get(node_id), time.monotonic()
        if figures is None:
            self._before.pop(node_id, None)
            return "-", "-", "-"
        at, before = self._before.get(node_id, (now, figures))
        self._before[node_id] = (now, figures)
        return (
            _rate(figures.bytes_in - before.bytes_in, now - at),
            _rate(figures.bytes_out - before.bytes_out, now - at),
            f"{_size(figures.wal_used)} of {_size(figures.wal_capacity)}",
        )


def _rate(size_bytes: float, seconds: float) -> str:
    """Format a counter's increase per second. It is unknown at the first reading, and after a restart."""
    return _size(size_bytes / seconds) if seconds > 0 and size_bytes >= 0 else "-"


def _utilisation(world: World, node_id: int) -> str:
    """Format the utilisation of the broker's busiest resource."""
    loads = [each for each in world.loads if each.node_id == node_id]
    found = measured(loads, held_back=0.0) if loads else None
    return f"{found.largest:.0%} {found.limit}" if found is not None and found.by_resource else "-"


def _all_run(world: World) -> bool:
    """Whether all brokers run.

    The metadata is not enough: it shows a dead or frozen broker as active until its session expires.
    """
    return all(_runs(world.broker(each.node_id), world.instance(each.node_id)) for each in world.slots)


def _runs(broker: Broker | None, instance: Instance | None) -> bool:
    is_active = broker is not None and broker.status is Status.ACTIVE
    return is_active and instance is not None and instance.state is InstanceState.RUNNING


def _all_are_ready(world: World) -> bool:
    return all(each.unready_since is None for each in world.instances if world.is_wanted(each.node_id))


def _recovery_line(recovery: Recovery, now: float) -> Text:
    seconds = now - recovery.began_at
    return Text(
        f"broker {recovery.key.node_id}: {recovery.stage.label} for {seconds:.0f} s: {recovery.reason}", style="red"
    )


def _size(count: float) -> str:
    for unit in ("B", "KiB", "MiB"):
        if count < 1024:
            return f"{count:.0f} {unit}"
        count /= 1024
    return f"{count:.1f} GiB"
