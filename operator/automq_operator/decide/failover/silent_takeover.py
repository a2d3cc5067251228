"""Decides the takeover of a broker that is cut off but not proven dead, if its WAL is in a bucket.

Only the grant differs from other takeovers. The broker's pod or process is never forced: the old process exits when it
learns of its new epoch, and then starts again.
"""

from automq_operator.decide.elapsed import elapsed
from automq_operator.decide.failover.broker_state import BrokerState, survivors
from automq_operator.decide.failover.pass_state import FailoverPass, Outcome
from automq_operator.gates import Gate
from automq_operator.steps import GrantRescue


def grant_after_silence(case: BrokerState, this_pass: FailoverPass) -> Outcome:
    """Grant the takeover once the broker has been cut off for long enough, or say what it waits for."""
    assert case.key is not None
    assert case.silent_since is not None
    silence_s = this_pass.policy.silence_s
    if elapsed(case.silent_since, this_pass.now) < silence_s:
        reason = f"it is unreachable; its WAL is in the bucket, and is taken over after {silence_s:.0f} s of silence"
        return Outcome(gate=Gate.SILENCE, reason=reason)
    if this_pass.braked is not None:
        return Outcome(gate=Gate.BRAKE, reason=this_pass.braked)
    if waits := _why_not_now(case, this_pass):
        return waits
    this_pass.at_work[case.node_id] = case.zone
    reason = f"it has been unreachable for {silence_s:.0f} s, and a WAL in the bucket needs no proof of death"
    return Outcome(GrantRescue(key=case.key, proof=None, reason=reason), reason=reason)


def _why_not_now(case: BrokerState, this_pass: FailoverPass) -> Outcome | None:
    """Return what blocks the grant.

    ORDER: a cut-off controller comes first, whatever the limits. The broker that receives its grant replaces it as
    controller, and no other grant or adopter can succeed until then.
    """
    world = case.world
    if this_pass.is_controller_cut_off:
        if case.node_id == world.controller:
            return None
        if world.controller not in this_pass.at_work:
            return Outcome(
                gate=Gate.SILENCE, reason=f"waits until the controller, broker {world.controller}, is replaced"
            )
    elif not survivors(case, frozenset()):
        return Outcome(gate=Gate.SILENCE, reason="it is unreachable, and no other broker serves")
    if (limit := this_pass.limit(case)) is not None:
        return Outcome(gate=Gate.LIMIT, reason=f"waits, because {limit}")
    return None
