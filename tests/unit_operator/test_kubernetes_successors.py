"""After a change of zones old brokers wait for new ones: for five minutes in all, and not where their own end is announced."""

import pytest
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from twins.kube_world import KubeWorld
from unit_operator.test_kubernetes_addresses import BALANCED, give_addresses
from unit_operator.test_kubernetes_no_machine import carrying, fill_every_node


def moving(zones: str, lack: str) -> tuple[KubeWorld, Reconciler]:
    """Three brokers ran in zone a, and the new ones lack something."""
    world = KubeWorld.of(nodes=9, zones=("a", "b", "c"))
    world.create(zones=["a"], **({"listeners": [BALANCED]} if lack == "address" else {}))
    world.run(reconciler := world.operator(), 3)
    give_addresses(world, "first")
    world.settle(reconciler)
    if lack == "node":
        fill_every_node(world)
    world.change(zones=list(zones))
    world.run(reconciler, 2)
    return world, reconciler


@pytest.mark.parametrize("lack", ["address", "node"])
@pytest.mark.parametrize("zones", ["b", "abc"])
def test_a_spot_notice_empties_that_broker_at_once_and_no_other(zones: str, lack: str) -> None:
    world, reconciler = moving(zones, lack)
    world.controllers.taint(world.pod(1)["spec"]["nodeName"], "karpenter.sh/disrupted")
    world.run(reconciler, 2)
    assert carrying(world) == [0, 2]
