"""Decides whether a broker is certainly dead and can no longer write to its WAL, so that failover is safe.

Silence alone is never proof. `failover.silence` handles the WALs that need none.

Special cases:

- If the cloud does not know the instance, that is proof only once the WAL volume is detached.
- If another machine reuses the node's name, both machines must have stopped.
- If `out-of-service` is set while the machine runs, the WAL is read only after the volume is detached.
- A detached volume is proof once heartbeats are missing, and the broker's next pod is unschedulable or has waited.
"""

from automq_operator.world import PROOFS_ABOUT_HOSTS, Adopter, Host, Instance, InstanceState, Proof, Status, World


def proof_of_death(world: World, instance: Instance | None) -> Proof | None:
    """Return the proof that this instance is dead, or None if its death is only suspected.

    A proof about a host is void while that host is ready: the host, or its name, is back in service.
    """
    if instance is None or instance.proof is None:
        return None
    if instance.proof in PROOFS_ABOUT_HOSTS:
        return None if _is_ready(world.host(instance.host)) else instance.proof
    return instance.proof if instance.state is InstanceState.ENDED else None


def proof_of_lost_adopter(world: World, adopter: Adopter) -> Proof | None:
    """Return the proof that the host of an adopter is dead, for an adopter that never reported its exit."""
    if adopter.proof not in PROOFS_ABOUT_HOSTS or _is_ready(world.host(adopter.host)):
        return None
    return adopter.proof


def _is_ready(host: Host | None) -> bool:
    return host is not None and host.is_ready


def is_alive(world: World, instance: Instance | None) -> bool:
    """Whether the instance runs and responds, on a host that is ready."""
    if instance is None or instance.state is not InstanceState.RUNNING:
        return False
    return _is_ready(world.host(instance.host))


def is_serving(world: World, node_id: int) -> bool:
    """Whether the broker runs on a ready host and is ACTIVE in the metadata."""
    broker = world.broker(node_id)
    return is_alive(world, world.instance(node_id)) and broker is not None and broker.status is Status.ACTIVE


def is_usable(host: Host | None) -> bool:
    """Whether new pods or partitions may be placed on this host."""
    return host is not None and host.is_ready and not host.is_leaving
