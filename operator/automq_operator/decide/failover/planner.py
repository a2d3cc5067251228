"""Decides the next action in the recovery of each failed broker, from a table of failover stages.

The first row of `TABLE` whose condition holds gives the stage and its action. A stage follows from the world alone, so
each step may be repeated and a new operator can continue in the middle:

    suspect -> restart grace -> proven -> granted -> adopter waits -> draining -> streams closed -> adopter done
            -> replacement -> done

A broker without open partitions skips from proven to replacement, because nothing depends on its WAL. If no takeover is
possible (no host can run an adopter, or the brake is on), the broker is started on its own volume, which also recovers
the WAL. A cut-off broker whose WAL needs no proof of death goes from suspect to granted after a timeout. For any other
broker, no step that could harm it is planned without proof.

The broker's follower may close its copied partitions at any stage, without a change of its status or epoch. If it closes
all of them, a takeover that was granted goes straight to streams closed.
"""

from collections.abc import Callable
from dataclasses import replace
from typing import Final

from automq_operator.decide.death_proof import is_alive, is_serving
from automq_operator.decide.failover.broker_state import BrokerState, broker_state_of
from automq_operator.decide.failover.detach import force_detach
from automq_operator.decide.failover.init_containers import restart_uninitialized
from automq_operator.decide.failover.pass_state import FailoverPass, Outcome, start_pass
from automq_operator.decide.failover.progress import progress_of, remembered
from automq_operator.decide.failover.silence import cut_off_brokers, is_controller_cut_off, silences
from automq_operator.decide.failover.stalled_brokers import restart_stalled
from automq_operator.decide.failover.start_broker import (
    is_down,
    release_unwanted,
    start_clean,
    start_without_metadata,
    wait_for_proof,
)
from automq_operator.decide.failover.survivor import leave_to_survivor
from automq_operator.decide.failover.takeover import confirm, create_adopter, grant, grant_after_silence, watch_adopter
from automq_operator.decide.model import Deferral, FailoverPolicy, Plan
from automq_operator.decide.rollout.reasons import is_wal_at_risk
from automq_operator.gates import Gate
from automq_operator.persisted_state import Recovery, Stage
from automq_operator.steps import DeleteAdopter, Step
from automq_operator.world import AdopterState, InstanceState, Status, World

Condition = Callable[[BrokerState], bool]
Action = Callable[[BrokerState, FailoverPass], Outcome]


def plan_failover(world: World, now: float, policy: FailoverPolicy, paused: frozenset[int] = frozenset()) -> Plan:
    """Plan steps and deferrals for every unhealthy broker, and record the progress. Paused brokers get no steps."""
    cut_off = cut_off_brokers(world)
    world = replace(world, memory=replace(world.memory, silences=silences(world, cut_off, now)))
    cases = [broker_state_of(world, node_id, cut_off) for node_id in world.node_ids()]
    this_pass = start_pass(cases, now, policy, paused)
    this_pass.is_controller_cut_off = is_controller_cut_off(world)
    steps: list[Step] = []
    deferrals: list[Deferral] = []
    progress: list[Recovery] = []
    for case in sorted(cases, key=_urgency):
        subject = f"broker {case.node_id}"
        steps.extend(DeleteAdopter(uid=each.uid, node_id=case.node_id, reason=_why_stale(case)) for each in case.stale)
        stage, outcome = _judge(case, this_pass) if case.node_id not in paused else _judge_paused(case, this_pass)
        if outcome.step is not None:
            steps.append(outcome.step)
        if outcome.gate:
            deferrals.append(Deferral(subject=subject, gate=outcome.gate, reason=outcome.reason))
        after = progress_of(case, stage, outcome, now)
        if after is not None:
            progress.append(after)
    memory = replace(world.memory, recoveries=remembered(world.memory.recoveries, progress, now))
    return Plan(steps=tuple(steps), deferrals=tuple(deferrals), memory=memory)


def _urgency(case: BrokerState) -> tuple[bool, float, int]:
    """Return the sort key that puts a cut-off controller first, and then the oldest failure."""
    return case.silent_since is None or case.node_id != case.world.controller, case.failed_at, case.node_id


def _why_stale(case: BrokerState) -> str:
    if case.is_being_taken_over:
        return "another takeover was granted since"
    status = case.broker.status if case.broker else "unknown"
    return f"it is no longer needed: the broker is {status}"


# --- the table


def _holds_deleted_log(case: BrokerState) -> bool:
    """SAFETY: both an adopter and a new revision need the pod deleted, and a deleted volume would disappear with the pod."""
    return case.is_restarted_in_place and is_wal_at_risk(case.world, case.node_id)


def _is_unknown(case: BrokerState) -> bool:
    return not case.world.is_metadata_known or case.broker is None


def _is_closed(case: BrokerState) -> bool:
    return case.is_being_taken_over and not case.has_open_partitions


def _has_adopter(case: BrokerState) -> bool:
    return case.is_being_taken_over and case.adopter is not None


def _has_successor(case: BrokerState) -> bool:
    """Whether the next pod already waits for the volume.

    It would get it before any adopter, and recovers the WAL itself.
    """
    return case.may_start and case.is_held_by_the_dead and case.instance is not None and case.instance.has_successor


def _is_granted(case: BrokerState) -> bool:
    return case.is_being_taken_over and (not case.is_running or case.silent_since is not None)


def _is_cut_off(case: BrokerState) -> bool:
    return case.silent_since is not None and not _is_starting_again(case)


def _is_wrongly_fenced(case: BrokerState) -> bool:
    """Whether the broker is healthy, and only fenced because the controller is cut off."""
    return is_alive(case.world, case.instance) and is_controller_cut_off(case.world)


def _lacks_kubelet(case: BrokerState) -> bool:
    return case.world.serves_without_kubelet(case.node_id)


def _is_relieved(case: BrokerState) -> bool:
    """Whether a desired broker is silent, while other brokers serve its partitions without proof of its death."""
    broker, instance = case.broker, case.instance
    if broker is None or instance is None or instance.state is not InstanceState.SILENT or not case.is_wanted:
        return False
    is_free = broker.is_wal_given_up or case.world.is_wal_in_bucket(case.node_id)
    return is_free and broker.status is Status.STOPPED and not broker.has_unserved_partitions


def _is_dead_with_partitions(case: BrokerState) -> bool:
    return case.proof is not None and case.has_open_partitions


def _is_serving(case: BrokerState) -> bool:
    return is_serving(case.world, case.node_id)


def _is_starting(case: BrokerState) -> bool:
    """Whether the broker runs and responds while its state in the metadata lags behind."""
    return is_alive(case.world, case.instance) and case.broker is not None and case.broker.status is not Status.FENCED


def _is_starting_again(case: BrokerState) -> bool:
    """Whether the replacement restarted after it had registered.

    It is then fenced from its last try, not by a new failure.
    """
    is_replaced = case.recovery is not None and case.recovery.stage is Stage.REPLACEMENT
    return is_replaced and is_alive(case.world, case.instance) and not case.has_open_partitions


def _is_given_up(case: BrokerState) -> bool:
    """Whether the broker is down, is not desired, and nothing depends on its WAL."""
    return is_down(case) and not case.may_start


def _always(_: BrokerState) -> bool:
    return True


def _watch_start(case: BrokerState, _: FailoverPass) -> Outcome:
    return Outcome(reason="waiting until the new broker is ready" if case.recovery else "")


def _await_return(_: BrokerState, __: FailoverPass) -> Outcome:
    reason = "other brokers serve its partitions; it starts again once it can be reached or is proven dead"
    return Outcome(gate=Gate.UNREACHABLE, reason=reason)


def _await_kubelet(case: BrokerState, _: FailoverPass) -> Outcome:
    assert case.instance is not None
    reason = f"it still serves, but node {case.instance.host} is not ready; fix that node, or stop its machine"
    return Outcome(gate=Gate.NODE_NOT_READY, reason=reason)


def _await_controller(case: BrokerState, _: FailoverPass) -> Outcome:
    reason = f"it is healthy, but fenced because the controller, broker {case.world.controller}, is cut off"
    return Outcome(gate=Gate.CONTROLLER_CUT_OFF, reason=reason)


def _keep_pod(_: BrokerState, __: FailoverPass) -> Outcome:
    kept = "it has exited, and its pod is kept: its volume was deleted and may hold the only copy of records"
    way_out = "if it cannot start as it is, delete its pod and bind its PersistentVolume to a new PVC of the same name"
    return Outcome(gate=Gate.LOG_AT_STAKE, reason=f"{kept}; {way_out}")


def _nothing(_: BrokerState, __: FailoverPass) -> Outcome:
    return Outcome()


TABLE: Final[tuple[tuple[Stage | None, Condition, Action], ...]] = (
    (None, _holds_deleted_log, _keep_pod),
    (None, _is_unknown, start_without_metadata),
    (Stage.STREAMS_CLOSED, _is_closed, confirm),
    (Stage.DRAINING, _has_adopter, watch_adopter),
    (Stage.REPLACEMENT, _has_successor, start_clean),
    (Stage.GRANTED, _is_granted, create_adopter),
    (Stage.PROVEN, _is_dead_with_partitions, grant),
    (Stage.DONE, _is_given_up, release_unwanted),
    (Stage.REPLACEMENT, is_down, start_clean),
    (Stage.SUSPECT, _is_cut_off, grant_after_silence),
    (Stage.REPLACEMENT, _is_relieved, _await_return),
    (Stage.DONE, _is_serving, _nothing),
    (Stage.REPLACEMENT, _is_starting, _watch_start),
    (Stage.REPLACEMENT, _is_starting_again, wait_for_proof),
    (Stage.SUSPECT, _is_wrongly_fenced, _await_controller),
    (Stage.SUSPECT, _lacks_kubelet, _await_kubelet),
    (Stage.SUSPECT, _always, wait_for_proof),
)
"""Rows of stage, condition and action. A stage of None means that the stage is unknown."""


def _judge(case: BrokerState, this_pass: FailoverPass) -> tuple[Stage | None, Outcome]:
    if (left := leave_to_survivor(case, this_pass)) is not None:
        return Stage.DRAINING, left
    stage, action = next((stage, action) for stage, condition, action in TABLE if condition(case))
    outcome = action(case, this_pass)
    outcome = force_detach(case, outcome, this_pass.now) or outcome
    if stage is Stage.PROVEN and outcome.gate is Gate.RESTART_GRACE:
        stage = Stage.RESTART_GRACE
    if outcome.step is None:
        outcome = restart_stalled(case, this_pass) or restart_uninitialized(case, this_pass) or outcome
    if stage is Stage.DRAINING and case.adopter is not None and case.adopter.state is AdopterState.PENDING:
        stage = Stage.ADOPTER_WAITING
    if stage is Stage.REPLACEMENT and case.stale and case.broker is not None and case.broker.status is Status.STOPPED:
        stage = Stage.ADOPTER_DONE
    return stage, outcome


def _judge_paused(case: BrokerState, this_pass: FailoverPass) -> tuple[Stage | None, Outcome]:
    """Report what would be done for a paused broker, without counting it against the limits for other brokers."""
    stage, outcome = _judge(case, replace(this_pass, at_work=dict(this_pass.at_work)))
    if outcome.step is None:
        return stage, outcome
    reason = f"it is paused; otherwise: {outcome.reason}"
    return stage, Outcome(gate=Gate.PAUSED, reason=reason)
