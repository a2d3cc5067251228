"""After a zone change, old brokers wait up to five minutes in total for new ones, unless they have a termination notice."""

import asyncio
from dataclasses import replace

import pytest
from automq_operator.decide.scaling.drain import plan_drain
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from automq_operator.steps import node_of
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.listeners.support import BALANCED, give_addresses
from unit_operator.kubernetes.scaling.support import carrying, fill_every_node


def moving(zones: str, lack: str) -> tuple[KubeWorld, Reconciler]:
    """Return a cluster that moves three brokers out of zone a, and whose new brokers lack what `lack` names."""
    world = KubeWorld.of(nodes=9, zones=("a", "b", "c"))
    world.create(zones=["a"], **({"listeners": [BALANCED]} if lack == "address" else {}))
    world.run(reconciler := world.operator(), 3)
    give_addresses(world, "first")
    world.settle(reconciler)
    if lack == "node":
        fill_every_node(world)
    if lack == "image":
        world.controllers.missing_images = {"automq/broker:0.1.0"}
    world.controllers.has_driver = lack != "volume"
    world.change(zones=list(zones))
    world.run(reconciler, 2)
    return world, reconciler


@pytest.mark.sampled(3)
@pytest.mark.parametrize("lack", ["address", "node"])
@pytest.mark.parametrize("zones", ["b", "abc"])
def test_spot_notice_drains_that_broker_at_once_and_no_other(zones: str, lack: str) -> None:
    world, reconciler = moving(zones, lack)
    world.controllers.taint(world.pod(1)["spec"]["nodeName"], "karpenter.sh/disrupted")
    world.run(reconciler, 2)
    assert carrying(world) == [0, 2]


@pytest.mark.sampled(1)
@pytest.mark.parametrize("how", ["is withdrawn", "is carried out while no operator runs"])
@pytest.mark.parametrize("zones", ["b", "abc"])
def test_drained_broker_serves_again_when_its_notice_ends(zones: str, how: str) -> None:
    world, reconciler = moving(zones, "node")
    node = world.pod(1)["spec"]["nodeName"]
    world.controllers.taint(node, "karpenter.sh/disrupted")
    world.run(reconciler, 2)
    if how == "is withdrawn":
        world.controllers.node(node)["spec"]["taints"] = []
    else:
        world.controllers.add_node("n10", "a")
        world.api.remove(world.pod(1))
        for _ in range(6):
            world.pass_time()
    world.run(reconciler := world.operator(), 3)
    assert carrying(world) == [0, 1, 2]
    assert "drained" not in world.condition("Progressing")["message"]
    world.run(reconciler, 10, seconds=60.0)
    assert (carrying(world), world.pod(2)) == ([0, 1] if zones == "b" else [0], None)


def test_drained_broker_stays_cordoned_once_its_stateful_set_is_scaled_down() -> None:
    world, reconciler = moving("b", "node")
    node = world.pod(2)["spec"]["nodeName"]
    world.controllers.taint(node, "karpenter.sh/disrupted")
    world.run(reconciler, 1)
    asyncio.run(reconciler.reconcile())  # the broker is stopped, and the StatefulSet controller is late
    world.controllers.node(node)["spec"]["taints"] = []
    asyncio.run(world.operator().reconcile())
    assert carrying(world) == [0, 1]


@pytest.mark.thorough
def test_stand_ins_serve_again_after_the_wait_unless_cordoned_manually() -> None:
    world, reconciler = moving("b", "node")
    world.run(reconciler, 10, seconds=60.0)
    node = world.pod(0)["spec"]["nodeName"]
    world.controllers.taint(node, "node.kubernetes.io/unschedulable")
    world.run(reconciler, 3)
    assert carrying(world) == [1]
    world.controllers.node(node)["spec"]["taints"] = []
    world.run(reconciler, 3)
    assert carrying(world) == [0, 1]
    world.brokers[0].cordoned, world.brokers[0].cordoned_by = True, ""
    world.run(reconciler, 3)
    assert carrying(world) == [1]


@pytest.mark.sampled(2)
@pytest.mark.parametrize("lack", ["address", "node", "volume", "image"])
def test_next_operator_continues_the_wait(lack: str) -> None:
    world, _ = moving("abc", lack)
    for _ in range(2):
        world.run(world.operator(), 3, seconds=45.0)
    assert carrying(world) == [0, 1, 2]
    world.run(world.operator(), 3, seconds=45.0)
    assert carrying(world) == [0]


def test_wait_continues_when_pending_pods_are_deleted_and_recreated() -> None:
    world, reconciler = moving("abc", "node")
    for _ in range(3):
        assert carrying(world) == [0, 1, 2]
        for node_id in (1000, 2000):
            world.api.remove(world.pod(node_id), is_forced=True)
        world.run(reconciler, 3, seconds=45.0)
    assert carrying(world) == [0]


@pytest.mark.thorough
@pytest.mark.parametrize("why", ["is in its zone", "is being recovered", "is to go too"])
def test_scale_in_does_not_wait_for_a_broker_that_is_no_successor(why: str) -> None:
    world = KubeWorld.of(nodes=6, zones=("a", "b"))
    world.create(zones=["a", "b"], brokers={"replicas": 5}, failover={"restartGraceSeconds": 10})
    world.settle(reconciler := world.operator())
    if why == "is in its zone":
        fill_every_node(world)
        world.api.remove(world.pod(0))
    elif why == "is being recovered":
        world.controllers.crashing = {world.pod(1000)["metadata"]["name"]}
        world.run(reconciler, 36, seconds=5.0)  # the broker blocks everything for three minutes
    else:
        fill_every_node(world)
        world.change(brokers={"replicas": 6})
    world.run(reconciler, 15, seconds=5.0)
    world.change(brokers={"replicas": 4})
    world.run(reconciler, 6, seconds=5.0)
    assert (world.pod(2), world.harmed) == (None, [])


def test_scale_in_does_not_wait_for_an_active_broker_that_became_unready() -> None:
    world = KubeWorld.of(nodes=6, zones=("a", "b"))
    world.create(zones=["a", "b"])
    world.settle(reconciler := world.operator())
    world.change(brokers={"replicas": 2})
    asyncio.run(reconciler._platform.refresh())
    seen = replace(asyncio.run(reconciler._platform.observe()), starting_brokers=frozenset({1000}))
    assert [node_of(each) for each in plan_drain(seen, seen.memory, None).steps] == [1]


def test_an_address_that_is_asked_for_later_does_not_prolong_the_wait() -> None:
    world, reconciler = moving("abc", "address")
    world.run(reconciler, 5, seconds=45.0)
    world.change(brokers={"replicas": 5})
    world.run(reconciler, 4, seconds=45.0)
    assert carrying(world) == [0, 1]
