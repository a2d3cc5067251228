"""Decides to detach a WAL volume by force from a hung or cut-off machine, which would otherwise hold it for ever."""

from typing import Final

from automq_operator.decide.elapsed import elapsed
from automq_operator.decide.failover.broker_state import BrokerState
from automq_operator.decide.failover.pass_state import Outcome
from automq_operator.gates import Gate
from automq_operator.steps import ForceDetach, ReleaseVolume

_DETACH_S: Final = 5.0
"""How long an ordinary detach from a silent host may take before it is forced."""


def force_detach(case: BrokerState, planned: Outcome, now: float) -> Outcome | None:
    """Return the forced detach, or the advice, for a release that hangs. Return None for any other outcome.

    A slow detach from a host that renews its Lease is never forced: that host is still unmounting the volume.
    """
    volume, world = case.volume, case.world
    if not isinstance(planned.step, ReleaseVolume) or volume is None or volume.detaching_since is None:
        return None
    is_hung = volume.host in world.silent_hosts and elapsed(volume.detaching_since, now) >= _DETACH_S
    has_pod = planned.step.holder in {each.uid for each in world.pods} | {each.uid for each in world.adopters}
    if not world.needs_no_proof(case.node_id) or not is_hung or has_pod:
        return None
    if not volume.can_force_detach:
        way_out = f"the operator cannot force the detach from node {volume.host}; if it hangs, stop that machine"
        return Outcome(planned.step, Gate.VOLUME, case.with_volume_error(way_out))
    reason = f"the detach has not finished after {_DETACH_S:.0f} s, and the node's Lease is stale"
    return Outcome(
        ForceDetach(node_id=case.node_id, host=volume.host, handle=volume.handle, reason=reason), reason=reason
    )
