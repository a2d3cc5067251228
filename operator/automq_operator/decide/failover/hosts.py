"""Records the cloud instance of each node that the cluster uses."""

from dataclasses import replace

from automq_operator.persisted_state import Memory
from automq_operator.world import World


def with_machines(world: World, memory: Memory) -> Memory:
    """Return the memory with the cloud instance of each host in use.

    SAFETY: the instance is recorded while its host is ready, and kept until nothing is left on the host. A later host
    of the same name on another instance proves nothing about the pods on the first.
    """
    known = dict(world.memory.machines)
    used = {each.host for each in world.instances} | {each.host for each in world.adopters} | set(world.gone_hosts)
    found = {}
    for name in sorted(used - {""}):
        host = world.host(name)
        if host is not None and host.is_ready and host.machine:
            found[name] = host.machine
        elif name in known:
            found[name] = known[name]
    return replace(memory, machines=tuple(found.items()))
