"""Leaves a takeover to the surviving broker that the controller has given it to, for as long as that progresses.

After that the operator treats the broker as if no takeover had been granted. Its own grant raises the epoch, which ends
the survivor's work, and the controller never replaces that grant.
"""

from typing import Final

from automq_operator.decide.elapsed import elapsed
from automq_operator.decide.failover.broker_state import BrokerState
from automq_operator.decide.failover.pass_state import FailoverPass, Outcome
from automq_operator.world import Status, World

_SURVIVORS_S: Final = 90.0
"""Seconds from the failure in which the operator waits also without progress, so that the controller can try others."""


def leave_to_survivor(case: BrokerState, this_pass: FailoverPass) -> Outcome | None:
    """Say which survivor the operator waits for, or return None if there is none to wait for."""
    if case.survivor is None:
        return None
    survivor = case.world.broker(case.survivor.node_id)
    if survivor is None or survivor.status is not Status.ACTIVE or survivor.broker_epoch != case.survivor.broker_epoch:
        return None
    if elapsed(case.failed_at, this_pass.now) >= _SURVIVORS_S and not _is_progressing(case.world, survivor.node_id):
        return None
    return Outcome(reason=f"broker {survivor.node_id} uploads its WAL, as the controller has decided")


def _is_progressing(world: World, survivor_id: int) -> bool:
    """Whether the survivor says so. One that has missed this query is left to the controller, if that responds."""
    responding = world.responding or frozenset()
    return survivor_id in world.unstuck or (survivor_id not in responding and world.controller in responding)
