"""Bucket faults that last for minutes, and the progress that the cluster must make during them.

P1: a broker that alone loses the bucket of its WAL is taken over, and gets no partition while that lasts.
P2: a bucket that is slow for everyone starts no takeover, and does not stop the cluster.
P3: a dead broker is taken over on such a bucket, and no survivor is replaced while it progresses.
"""

import asyncio
from collections.abc import Callable
from random import Random

from automq_broker.metadata.records import NodeTakenOver, Record, StreamOpened
from automq_broker.metadata.rows import NodeStatus
from automq_broker.metadata.takeovers import survivor_for
from sim.checks.history import Violation
from sim.cluster.machine import Machine
from sim.cluster.world import ClusterWorld

_SETTLE_S = 60.0
_HEALTHY_S = 12.0
"""The controller wants to see this much good service from the other brokers before it blames one."""
TAKEN_OVER_S = 30.0
_LOSS_S = 45.0
_SLOW_S = 120.0
_SLOW_TAKEOVER_S = 900.0
_NO_PROGRESS_S = 90.0
_PROGRESSING_S = 15.0


async def inject_one(world: ClusterWorld, progress: Callable[[], int], rng: Random) -> None:
    """Wait for a healed cluster, and run one of the faults. `progress` changes while the cluster stores records."""
    world.spares_processes = True
    await until(world, lambda: is_whole(world), _SETTLE_S, "I15: not every broker serves after the heal")
    await asyncio.sleep(_HEALTHY_S)
    regional = [each for each in world.hosts if not world.cluster.has_disk(each.node_id)]
    victim = rng.choice(regional) if len(regional) > 1 else None
    # A controller that commits one command at a time falls ever further behind the clients' commands on a slow bucket.
    keeps_up = world.options.control.batch_max > 1
    if victim is not None and (rng.random() < 0.5 or not keeps_up):
        await lose_bucket(world, victim, hangs=rng.random() < 0.5)
    elif keeps_up:
        await slow_bucket(world, progress, victim if rng.random() < 0.5 else None)


async def lose_bucket(world: ClusterWorld, machine: Machine, *, hangs: bool = False) -> float:
    """Take the bucket from one broker. Return the seconds until its partitions were open elsewhere."""
    world.trace.note("fault", f"node {machine.node_id} alone loses the bucket")
    faults, began, latency_s = machine.bucket_faults, world.now(), machine.bucket_faults.latency_s
    faults.outage, faults.latency_s = True, (10.0, 10.0) if hangs else latency_s
    await _served_elsewhere(world, machine, TAKEN_OVER_S, "P1")
    took_s = world.now() - began
    while world.now() - began < _LOSS_S:
        if world.truth.state.open_streams_of(machine.node_id):
            raise Violation(f"P1: node {machine.node_id} has partitions again, and still no bucket")
        await asyncio.sleep(1.0)
    faults.outage, faults.latency_s = False, latency_s
    return took_s


async def slow_bucket(world: ClusterWorld, progress: Callable[[], int], dying: Machine | None = None) -> None:
    """Slow every request down to nearly a session timeout, and fail a tenth. Meanwhile `dying` loses power."""
    world.trace.note("fault", "the bucket is slow for everyone")
    session_s = world.cluster.session_s
    for faults in world.bucket_faults_by_host():
        faults.slow, faults.slow_s, faults.unavailable = 1.0, (2 * session_s / 9, 8 * session_s / 9), 0.1

    def judge(record: Record) -> None:
        if isinstance(record, NodeTakenOver):
            _judge_grant(world, record, dying)

    world.truth.judges.append(judge)
    if dying is None:
        ends_at = world.now() + _SLOW_S
        while world.now() < ends_at:
            await _next_progress(world, progress)
    else:
        await asyncio.sleep(session_s)
        dying.lose()
        await _served_elsewhere(world, dying, _SLOW_TAKEOVER_S, "P3")
        dying.repair()
    world.truth.judges.remove(judge)
    for faults in world.bucket_faults_by_host():
        faults.slow = faults.unavailable = 0.0


async def _next_progress(world: ClusterWorld, progress: Callable[[], int]) -> None:
    before = progress()
    await until(world, lambda: progress() != before, _NO_PROGRESS_S, "P2: nothing is acknowledged or uploaded")


def _judge_grant(world: ClusterWorld, grant: NodeTakenOver, dying: Machine | None) -> None:
    if dying is None or grant.node_id != dying.node_id:
        world.checker.fail(Violation(f"P2: node {grant.node_id} is taken over because the bucket is slow"))
    elif (survivor := survivor_for(world.truth.node(grant.node_id))) is not None:
        process = world.machine(survivor.node_id).process
        if process is not None and world.now() - process.child_progressed_at < _PROGRESSING_S:
            world.checker.fail(Violation(f"P3: survivor {survivor.node_id} is replaced while it progresses"))


async def _served_elsewhere(world: ClusterWorld, machine: Machine, limit_s: float, check: str) -> None:
    """Wait until the broker is taken over, and each partition that it had was opened by another or deleted."""
    state, node_id = world.truth.state, machine.node_id
    waiting = {each.stream_id for each in state.open_streams_of(node_id)}

    def note(record: Record) -> None:
        if isinstance(record, StreamOpened):
            (waiting.add if record.node_id == node_id else waiting.discard)(record.stream_id)

    def is_served() -> bool:
        offline = (each for each in waiting & state.streams.keys() if not state.streams[each].is_settled)
        return world.truth.node(node_id).status is NodeStatus.STOPPED and not any(offline)

    world.truth.judges.append(note)
    await until(world, is_served, limit_s, f"{check}: the partitions of node {node_id} are offline")
    world.truth.judges.remove(note)


def is_whole(world: ClusterWorld) -> bool:
    """Whether every broker serves."""

    def serves(machine: Machine) -> bool:
        process, node = machine.process, world.truth.node(machine.node_id)
        is_active = node is not None and node.status is NodeStatus.ACTIVE
        return is_active and process is not None and process.is_serving and process.incarnation == node.incarnation

    return all(map(serves, world.hosts))


async def until(world: ClusterWorld, condition: Callable[[], bool], limit_s: float, violation: str) -> None:
    """Wait until the condition holds, and raise the violation if that takes too long."""
    deadline = world.now() + limit_s
    while not condition():
        if world.now() > deadline:
            raise Violation(f"{violation} for {limit_s:.0f} s")
        await asyncio.sleep(0.25)
