"""Recreates broker and WAL recovery pods that are stuck in an init container.

Only a webhook adds such a container. A fix to the webhook changes no revision, and reaches only pods created
afterwards.
"""

from typing import Final

from automq_operator.decide.elapsed import elapsed
from automq_operator.decide.failover.broker_state import BrokerState
from automq_operator.decide.failover.pass_state import FailoverPass, Outcome
from automq_operator.decide.rollout.reasons import is_wal_at_risk
from automq_operator.gates import Gate
from automq_operator.steps import StartBroker
from automq_operator.world import Adopter, Instance

_FAILING_MAX_S: Final = 120.0
_RUNNING_MAX_S: Final = 600.0


def judge_init(case: BrokerState, pod: Instance | Adopter, now: float) -> Outcome:
    """Return the gate that keeps a pod with a stuck init container, or, without a gate, the reason to delete the pod."""
    assert pod.initializing_since is not None
    seen = pod.cannot_start or "an init container still runs"
    limit_s = _FAILING_MAX_S if pod.cannot_start else _RUNNING_MAX_S
    if is_wal_at_risk(case.world, case.node_id):
        kept = "its pod is kept: its volume was deleted and may hold the only copy of records"
        return Outcome(gate=Gate.LOG_AT_STAKE, reason=f"{seen}; {kept}")
    gate = Gate.INIT_CONTAINER if elapsed(pod.initializing_since, now) < limit_s else None
    return Outcome(gate=gate, reason=f"{seen}; the pod is recreated after {limit_s:.0f} s")


def restart_uninitialized(case: BrokerState, this_pass: FailoverPass) -> Outcome | None:
    """Return the step or gate for a broker that waits for an init container; None for any other broker."""
    if case.instance is None or case.instance.initializing_since is None:
        return None
    judged = judge_init(case, case.instance, this_pass.now)
    step = StartBroker(node_id=case.node_id, reason=judged.reason)
    return judged if judged.gate else Outcome(step, reason=judged.reason)
