"""Gives a broker a new volume if its own is lost, and no partition depends on it.

That is so after its follower has taken over all its partitions. The controller accepts any volume from a broker without
open partitions, so nobody has to accept a loss.

SAFETY: only the PVC is deleted. The PersistentVolume keeps the reclaim policy Retain, and so does a disk that still exists.
"""

from typing import Final

from automq_operator.decide.death_proof import is_alive
from automq_operator.decide.elapsed import elapsed
from automq_operator.decide.failover.broker_state import BrokerState
from automq_operator.decide.failover.pass_state import Outcome
from automq_operator.decide.failover.start_broker import is_down
from automq_operator.steps import DeleteObject, StartBroker
from automq_operator.world import Status

_NOT_FOUND_S: Final = 60.0
"""How long a pod waits for a disk that is not found. A dead host causes that error too, and is not ready by then."""


def replace_lost_volume(case: BrokerState, now: float) -> Outcome | None:
    """Return the next step towards a new volume, or None if the broker keeps its volume or another step comes first.

    ORDER: the PVC first, and then the pod that keeps it from disappearing. The next pod would otherwise use it again.
    """
    volume, broker, instance = case.volume, case.broker, case.instance
    if volume is None or broker is None or not case.is_wanted or case.adopters or broker.status is Status.RESCUING:
        return None
    if not case.world.is_wal_unneeded(case.node_id):
        return None
    waited_s = _waited_s(case, now)
    if volume.is_going and not volume.deleted_disk:
        is_stuck = waited_s is not None or (instance is not None and case.is_restarted_in_place and instance.is_stuck)
        reason = "its PVC was deleted, and nothing depends on its WAL, so it starts on a new volume"
        return Outcome(StartBroker(node_id=case.node_id, reason=reason), reason=reason) if is_stuck else None
    # After `accept-wal-loss`, an administrator may want to export the records of a disk that still exists.
    is_deleted = bool(volume.deleted_disk) and not broker.is_wal_given_up and (is_down(case) or waited_s is not None)
    is_destroyed = volume.is_not_found and waited_s is not None and waited_s >= _NOT_FOUND_S
    if not is_deleted and not is_destroyed:
        return None
    lost = (
        f"its volume {volume.disk} was deleted" if is_deleted else f"the disk of its volume {volume.disk} is not found"
    )
    reason = f"{lost}, and nothing depends on its WAL, so broker {case.node_id} gets a new one"
    step = DeleteObject(kind="PersistentVolumeClaim", name=volume.name, uid=volume.uid, reason=reason)
    return Outcome(step, reason=reason)


def _waited_s(case: BrokerState, now: float) -> float | None:
    """Return how long the broker's pod has been on a ready host without ever running, or None if it is not."""
    instance = case.instance
    if instance is None or not is_alive(case.world, instance) or not instance.is_being_created:
        return None
    return elapsed(instance.since, now)
