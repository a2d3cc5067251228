"""Formats log lines for a reconcile: its actions with their reasons, failures, postponements and failover progress."""

from collections.abc import Mapping
from traceback import format_exception
from typing import Final, NamedTuple

from automq_operator.decide.model import Deferral, Plan
from automq_operator.event_reasons import EventReason, Severity
from automq_operator.kube import ConflictError
from automq_operator.persisted_state import Recovery, RecoveryKey, Stage
from automq_operator.steps import Step, StepFailure
from automq_operator.world import World

_BEFORE_FAILOVER: Final = {
    Stage.SUSPECT: EventReason.BROKER_UNRESPONSIVE,
    Stage.RESTART_GRACE: EventReason.BROKER_EXITED,
}
"""The stages in which the operator only waits. The failover starts with the first other stage."""


class Line(NamedTuple):
    """A log line, and the reason of its Event. A line without a reason is only logged."""

    event: EventReason | None
    text: str


def describe(step: Step) -> str:
    """Return a short description of a step."""
    return step.TYPE.description.format(step=step)


class Changes:
    """Turns the decisions of successive reconciles into log lines, and logs a lasting state only once."""

    def __init__(self) -> None:
        self._deferred: set[tuple[str, str]] = set()
        self._recoveries: dict[RecoveryKey, Recovery] | None = None
        """The recoveries that were in progress in the previous plan; None before the first plan."""
        self._broken = ""
        self._lasting: set[Step] = set()
        self._failed: set[Step] = set()

    def of(self, world: World, planned: Plan, failures: Mapping[Step, StepFailure]) -> list[Line]:
        """Return the lines for what is new in this plan. With empty `failures`, it can be called before the steps run."""
        deferrals = {(each.subject, each.gate): each for each in planned.deferrals}
        new = [each for key, each in deferrals.items() if key not in self._deferred]
        self._deferred = set(deferrals)
        lines, covered = self._stage_lines(world, planned)
        for step in planned.steps:
            text = f"{describe(step)}: {step.reason}"
            if step in failures:
                # Kubernetes' own controllers write the same objects, so a single conflict is no cause for a warning.
                is_usual = failures[step].reason == ConflictError.reason and step not in self._failed
                event = None if is_usual else EventReason.STEP_FAILED
                lines.append(Line(event, f"{text} -- not done: {failures[step].message}"))
            elif step not in self._lasting:
                lines.append(Line(step.TYPE.event, text))
        self._failed = set(failures)
        self._lasting = {step for step in planned.steps if step.TYPE.is_lasting}
        return lines + [
            Line(each.report.event, f"{each.subject}: {each.reason}") for each in new if each not in covered
        ]

    def failed(self, failures: Mapping[Step, StepFailure]) -> list[str]:
        """Return a line for each failed step, for plans that were reported before their steps ran."""
        return [f"{describe(step)} -- not done: {failure.message}" for step, failure in failures.items()]

    def broken(self, error: Exception) -> list[str]:
        """Return the lines for an exception that aborted a reconcile, with its traceback.

        A repeat of the same error returns none.
        """
        reported, self._broken = self._broken, repr(error)
        if reported == self._broken:
            return []
        return [f"the reconcile failed and will be retried: {error!r}", *"".join(format_exception(error)).splitlines()]

    def _stage_lines(self, world: World, planned: Plan) -> tuple[list[Line], set[Deferral]]:
        """Return the lines for changed recovery stages, and the deferrals that these lines already report.

        Stages are tracked per recovery, because a broker can have a finished and a new one. A new operator logs the
        current stages again, and takes from the stored state which failovers had started.
        """
        is_first = self._recoveries is None
        previous = {each.key: each for each in world.recoveries_under_way()} if is_first else self._recoveries or {}
        self._recoveries = {each.key: each for each in planned.memory.recoveries if not each.is_done}
        still_down = {key.node_id for key in self._recoveries}
        lines: list[Line] = []
        covered: set[Deferral] = set()
        for each in planned.memory.recoveries:
            subject, before = f"broker {each.key.node_id}", previous.pop(each.key, None)
            if each.is_done:
                if before is not None and each.key.node_id not in still_down:
                    text = f"broker {each.key.node_id}: recovered in {each.seconds:.1f} s"
                    lines.append(Line(EventReason.FAILOVER_COMPLETED, text))
            elif is_first or before is None or before.stage is not each.stage:
                same = [wait for wait in planned.deferrals if (wait.subject, wait.reason) == (subject, each.reason)]
                event = _stage_event(each, before, same)
                lines.append(Line(event, f"{subject}: {each.stage.label}: {each.reason}"))
                covered.update(wait for wait in same if _warning(wait) in (None, event))
        lines += [
            Line(EventReason.BROKER_RESPONSIVE, f"broker {key.node_id}: no longer suspected of having failed")
            for key, each in previous.items()
            if each.stage is Stage.SUSPECT
        ]
        return lines, covered


def _stage_event(recovery: Recovery, before: Recovery | None, deferrals: list[Deferral]) -> EventReason:
    """Return the Event reason for a recovery's new stage. `deferrals` are those that the stage's line also reports."""
    if _has_started(recovery) and not (before is not None and _has_started(before)):
        return EventReason.FAILOVER_STARTED
    usual = _BEFORE_FAILOVER.get(recovery.stage, EventReason.FAILOVER_PROGRESSING)
    return next(filter(None, map(_warning, deferrals)), usual)


def _has_started(recovery: Recovery) -> bool:
    return any(stage not in _BEFORE_FAILOVER for stage, _ in recovery.entered)


def _warning(deferral: Deferral) -> EventReason | None:
    """Return the deferral's Event reason if it is a Warning."""
    event = deferral.report.event
    return event if event is not None and event.severity is Severity.WARNING else None
