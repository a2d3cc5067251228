"""Records which stage each broker failover has reached, and when.

Losing this record only costs time.
"""

from dataclasses import replace
from typing import Final

from automq_operator.decide.failover.adopter_fallback import is_pending_on_healthy_revision
from automq_operator.decide.failover.broker_state import BrokerState, entered, is_without_machine
from automq_operator.decide.failover.pass_state import Outcome
from automq_operator.gates import Gate
from automq_operator.persisted_state import Recovery, Stage

KEPT_DONE: Final = 10
"""The number of finished recoveries that are kept."""


def remembered(before: tuple[Recovery, ...], progress: list[Recovery], now: float) -> tuple[Recovery, ...]:
    """Return the last ten finished recoveries, oldest first, then those in progress. A suspicion that passed is dropped."""
    under_way = {each.key for each in progress if not each.is_done}
    ended = [each for each in before if each.is_done]
    ended += [each for each in progress if each.is_done]
    finished = {each.key for each in ended}
    for each in before:
        if not each.is_done and each.key not in under_way and each.key not in finished:
            ended.append(replace(each, entered=entered(each, Stage.DONE, now)))
    reportable = [each for each in ended if {stage for stage, _ in each.entered} - _PASSING]
    return (
        *reportable[-KEPT_DONE:],
        *sorted((each for each in progress if not each.is_done), key=lambda r: r.key.node_id),
    )


def progress_of(case: BrokerState, stage: Stage | None, outcome: Outcome, now: float) -> Recovery | None:
    """Return the broker's updated recovery, or None if it has none and none begins."""
    recovery = case.recovery
    if stage is None:
        return recovery
    if recovery is None and not (_shows_a_failure(stage, outcome) and _is_followed(case)):
        return None
    key = case.key if stage in _ABOUT_A_DEATH or recovery is None else recovery.key
    assert key is not None
    if recovery is not None and recovery.key != key:
        recovery = None
    before = recovery or Recovery(key=key, began_at=case.failed_at or now, entered=())
    return replace(
        before,
        entered=entered(recovery, stage, now),
        reason=outcome.reason or before.reason,
        granted_epoch=case.broker.broker_epoch if case.is_being_taken_over and case.broker else before.granted_epoch,
        attempts=_attempts(case, before.attempts),
        free_since=(before.free_since or now) if is_without_machine(case) else None,
    )


def _attempts(case: BrokerState, before: int) -> int:
    """Return the number of adopter attempts.

    Adopters that alternate with the broker's own pod count as one: that pod may never find a node, and a fix then needs
    another adopter.
    """
    if case.adopter is None:
        return before
    takes_turns = case.adopter.is_placed and is_pending_on_healthy_revision(case, case.adopter.revision)
    return 1 if takes_turns else max(before, case.adopter.attempt)


def _shows_a_failure(stage: Stage, outcome: Outcome) -> bool:
    """Whether this stage begins a recovery. The last stages are also those of an ordinary start.

    A survivor can finish a takeover between two observations. The first sign is then a broker that is still unreachable.
    """
    return stage not in (Stage.DONE, Stage.REPLACEMENT, Stage.ADOPTER_DONE) or outcome.gate is Gate.UNREACHABLE


def _is_followed(case: BrokerState) -> bool:
    """Whether to record a recovery. An undesired broker's exit is no failure, but its adopter attempts must be counted."""
    return case.is_wanted or (case.is_being_taken_over and case.may_start)


_ABOUT_A_DEATH: Final = frozenset(
    {
        Stage.SUSPECT,
        Stage.RESTART_GRACE,
        Stage.PROVEN,
        Stage.GRANTED,
        Stage.ADOPTER_WAITING,
        Stage.DRAINING,
        Stage.STREAMS_CLOSED,
    }
)
"""The stages in which the broker's epoch in the metadata is that of the dead process, or the one granted for the takeover.
"""


_PASSING: Final = frozenset({Stage.SUSPECT, Stage.RESTART_GRACE, Stage.DONE})
"""The stages in which the operator takes no action."""
