"""Finds the brokers that are cut off, and times the silence of those whose WAL is in a bucket.

Such a WAL needs no proof of death. Its adopter replaces the claim and seals the log, after which the old process can
acknowledge nothing, even if it still runs and reaches the bucket. A wrong guess costs a restart and no record. So
nothing in this module affects safety: it only decides when a takeover is worth that restart.
"""

from typing import Final

from automq_operator.decide.death_proof import is_alive, proof_of_death
from automq_operator.decide.elapsed import elapsed
from automq_operator.persisted_state import Silence
from automq_operator.world import Broker, InstanceState, Status, World

_UNCONFIRMED_MAX_S: Final = 180.0
"""How long a timer keeps running for a broker that is ACTIVE but has not responded to the operator.

A new controller lists a broker as ACTIVE until its session expires, and that must not restart the timer.
"""


def is_controller_cut_off(world: World) -> bool:
    """Whether the controller reaches the bucket, but neither the operator nor the brokers that the operator reaches.

    The metadata then show the wrong side as fenced, and a controller with half of the brokers never steps down. The
    operator might be the one that is cut off, so its side must be at least as large, or the platform must have lost the
    controller too.
    """
    if world.controller is None or world.responding is None or world.controller in world.responding:
        return False
    near = len(fenced_but_healthy(world))
    far = sum(each.status is Status.ACTIVE for each in world.brokers)
    is_side_served = any(each.status is Status.ACTIVE and each.node_id in world.responding for each in world.brokers)
    return near > 0 and not is_side_served and (near >= far or _is_silent(world, world.controller))


def fenced_but_healthy(world: World) -> list[Broker]:
    """Return the fenced brokers that run on ready hosts and respond to the operator."""
    responding = (each for each in world.brokers if each.node_id in (world.responding or ()))
    return [
        each for each in responding if each.status is Status.FENCED and is_alive(world, world.instance(each.node_id))
    ]


def cut_off_brokers(world: World) -> frozenset[int]:
    """Return the brokers that may be alive, but cannot serve the clients on the operator's side of the network."""
    is_split = is_controller_cut_off(world)
    return frozenset(
        each.node_id
        for each in world.brokers
        if _is_unproven(world, each.node_id) and _is_cut_off(world, each, is_split=is_split)
    )


def _is_cut_off(world: World, broker: Broker, *, is_split: bool) -> bool:
    match broker.status:
        case Status.ACTIVE:
            return is_split
        case Status.FENCED:
            # A broker that responds is blamed only if the controller that fenced it responds too.
            responding = world.responding
            return responding is None or broker.node_id not in responding or world.controller in responding
        case Status.RECOVERING:
            return _is_silent(world, broker.node_id)
        case Status.RESCUING:
            return True
        case Status.STOPPED:
            return False


def _is_unproven(world: World, node_id: int) -> bool:
    instance = world.instance(node_id)
    return instance is not None and proof_of_death(world, instance) is None


def _is_silent(world: World, node_id: int) -> bool:
    instance = world.instance(node_id)
    return instance is not None and instance.state is InstanceState.SILENT


def silences(world: World, cut_off: frozenset[int], now: float) -> tuple[Silence, ...]:
    """Return the timers after this observation: one for each cut-off broker whose WAL is in a bucket."""
    if not world.is_metadata_known:
        return world.memory.silences
    before = {each.node_id: each for each in world.memory.silences}
    found = []
    for broker in world.brokers:
        if not world.is_wal_in_bucket(broker.node_id):
            continue
        timer = before.get(broker.node_id)
        if timer is not None and timer.broker_epoch != broker.broker_epoch and broker.status is not Status.RESCUING:
            timer = None  # the broker has restarted since
        if broker.node_id in cut_off:
            found.append(timer or Silence(node_id=broker.node_id, broker_epoch=broker.broker_epoch, since=now))
        elif timer is not None and _is_unconfirmed(world, broker) and elapsed(timer.since, now) < _UNCONFIRMED_MAX_S:
            found.append(timer)
    return tuple(found)


def _is_unconfirmed(world: World, broker: Broker) -> bool:
    return broker.status is Status.ACTIVE and world.responding is not None and broker.node_id not in world.responding
