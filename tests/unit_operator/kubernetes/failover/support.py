"""Helpers for failover tests: clusters that wait for proof and have a short restart grace, and waiting for a recovery."""

import math

from automq_operator.platforms.kubernetes.reconciler import Reconciler
from fakes.kubernetes.reused import reused
from fakes.kubernetes.world import KubeWorld

WITH_PROOF = {"unattended": False}


@reused
def running(nodes: int = 4, zones: tuple[str, ...] = ("a",), **spec: object) -> tuple[KubeWorld, Reconciler]:
    world = KubeWorld.of(nodes, zones)
    world.create(**spec | {"failover": WITH_PROOF | spec.get("failover", {"restartGraceSeconds": 10})})
    reconciler = world.operator()
    world.settle(reconciler)
    return world, reconciler


@reused
def in_three_zones(nodes: int = 6, **spec: object) -> tuple[KubeWorld, Reconciler]:
    """Return a cluster with one broker in each zone."""
    world = KubeWorld.of(nodes, ("a", "b", "c"))
    world.create(zones=["a", "b", "c"], **spec)
    world.settle(reconciler := world.operator())
    return world, reconciler


def node_of(world: KubeWorld, node_id: int) -> str:
    return str(world.pod(node_id)["spec"]["nodeName"])


def is_recovered(world: KubeWorld) -> bool:
    return all(each.status == "ACTIVE" for each in world.brokers.values()) and not world.adopters()


def until_recovered(world: KubeWorld, reconciler: Reconciler, turns: int = 60) -> None:
    for _ in range(turns):
        world.run(reconciler, 1)
        if is_recovered(world):
            return
    raise AssertionError((world.status["recoveries"], world.status["blocked"], world.brokers))


EC2 = {"cloudApi": "EC2"}


@reused
def running_with_ec2(**failover: object) -> tuple[KubeWorld, Reconciler]:
    world = KubeWorld.of()
    world.create(failover=WITH_PROOF | {"restartGraceSeconds": 10, "proof": EC2} | failover)
    reconciler = world.operator()
    world.settle(reconciler)
    return world, reconciler


def detaching() -> tuple[KubeWorld, Reconciler, str]:
    """Return a cluster in which broker 1's node is dead, and its volume does not detach."""
    world, reconciler = running_with_ec2()
    world.controllers.detach_s = math.inf
    world.controllers.kill_node(lost := node_of(world, 1))
    world.run(reconciler, 6, seconds=5.0)
    return world, reconciler, lost


def in_two_zones() -> tuple[KubeWorld, Reconciler]:
    world = KubeWorld.of(zones=("a", "b"))
    world.create(zones=["a", "b"], brokers={"replicas": 2}, failover=WITH_PROOF)
    world.settle(reconciler := world.operator())
    return world, reconciler
