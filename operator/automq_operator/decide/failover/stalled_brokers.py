"""Restarts brokers that are stuck on an old pod template: they are not ready, or use an outdated S3 address.

A broker waits forever for a bucket at a wrong address, and cannot be drained while the bucket denies its key. A rollout
waits for such a broker, and there is no proof of its death, so only this restart brings it the fix.
"""

from automq_operator.decide.elapsed import elapsed
from automq_operator.decide.failover.broker_state import BrokerState
from automq_operator.decide.failover.pass_state import FailoverPass, Outcome
from automq_operator.decide.rollout.gates import Restart, closed_gate, may_have_clients
from automq_operator.decide.rollout.reasons import STALLED, RestartReason, restart_reasons
from automq_operator.decide.rollout.revision_health import STALL_TIMEOUT_S
from automq_operator.steps import StartBroker
from automq_operator.world import Status


def restart_stalled(case: BrokerState, this_pass: FailoverPass) -> Outcome | None:
    """Return the step or gate for a stalled broker; None for any other broker.

    A broker that is recovering its WAL is left alone, because the controller enforces a deadline for that.
    """
    world, instance = case.world, case.instance
    if instance is None or instance.stalled_since is None:
        return None
    reasons = restart_reasons(world, case.node_id) & STALLED
    is_recovering = case.broker is not None and case.broker.status is Status.RECOVERING
    if not reasons or is_recovering or elapsed(instance.stalled_since, this_pass.now) < STALL_TIMEOUT_S:
        return None
    symptom = "it has not been ready"
    if RestartReason.STALE_BUCKET in reasons:
        symptom = "its bucket has failed at the former address, denied its key, or held another cluster,"
    reason = f"{symptom} for {STALL_TIMEOUT_S:.0f} s, and a new revision is available"
    restart = Restart(
        world=world,
        memory=world.memory,
        now=this_pass.now,
        node_id=case.node_id,
        reasons=reasons,
        paused=this_pass.paused,
        busy="another broker is restarted first" if this_pass.has_restart else None,
    )
    if closed := closed_gate(restart):
        gate, why = closed
        return Outcome(gate=gate.gate, reason=f"{reason}, but {why}")
    this_pass.has_restart |= may_have_clients(world, instance)
    return Outcome(StartBroker(node_id=case.node_id, reason=reason), reason=reason)
