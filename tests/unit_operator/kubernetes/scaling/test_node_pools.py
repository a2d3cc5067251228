"""Nodes that stay cordoned, as an old node pool does until its pods have moved to the new one."""

import pytest
from fakes.kubernetes.random_faults import BASELINE
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.failover.support import node_of, running


def cordon_node_of(world: KubeWorld, node_id: int) -> None:
    world.controllers.taint(node_of(world, node_id), "node.kubernetes.io/unschedulable")


@pytest.mark.parametrize("reconciles_between", [0, 2])
def test_where_all_nodes_are_cordoned_no_broker_is_left_with_all_partitions(reconciles_between: int) -> None:
    world, reconciler = running()
    for node_id in range(3):
        cordon_node_of(world, node_id)
        world.run(reconciler, reconciles_between)
    world.run(reconciler, 3)
    assert all(each.open for each in world.brokers.values())


@pytest.mark.sampled(1)
@pytest.mark.parametrize("count", [1, 3])
def test_a_rollout_takes_brokers_from_a_cordoned_pool_to_the_next(count: int) -> None:
    world, reconciler = running(count, brokers={"replicas": count})
    for node_id in range(count):
        cordon_node_of(world, node_id)
    world.controllers.add_node("n9", "a")
    world.run(reconciler, 2)
    world.change(brokers={"replicas": count, "template": {"nodeSelector": {"kubernetes.io/hostname": "n9"}}})
    world.run(reconciler, 10 * count)
    assert {node_of(world, each) for each in range(count)} == {"n9"}
    assert all(each.open and not each.cordoned for each in world.brokers.values())


@pytest.mark.thorough
@pytest.mark.parametrize("utilisation", [0.95, 0.05])
def test_with_a_cordoned_node_the_watermark_adds_brokers_and_removes_none(utilisation: float) -> None:
    world, reconciler = running(autoscaling={"mode": "Watermark", "minReplicas": 2, "maxReplicas": 4})
    cordon_node_of(world, 0)
    world.traffic = utilisation * BASELINE
    world.run(reconciler, 40, seconds=30.0)
    assert len(world.api.of("Pod")) == (4 if utilisation > 0.8 else 3)


def test_a_scale_in_ends_although_those_that_remain_are_on_cordoned_nodes() -> None:
    world, reconciler = running(brokers={"replicas": 2})
    cordon_node_of(world, 0)
    world.run(reconciler, 2)
    world.change(brokers={"replicas": 1})
    world.run(reconciler, 8)
    assert (world.pod(1), world.brokers[0].cordoned) == (None, False)


def test_manually_drained_broker_is_no_reason_to_pile_partitions_on_another() -> None:
    world, reconciler = running()
    world.brokers[2].cordoned = True
    cordon_node_of(world, 0)
    cordon_node_of(world, 1)
    world.run(reconciler, 3)
    assert [each.cordoned for each in world.brokers.values()] == [False, False, True]


def test_drained_brokers_are_not_assumed_to_carry_the_others_load() -> None:
    world, reconciler = running(autoscaling={"mode": "Watermark", "minReplicas": 2, "maxReplicas": 9})
    cordon_node_of(world, 0)
    world.traffic = 0.88 * BASELINE
    world.run(reconciler, 7, seconds=20.0)
    assert [each[:2] for each in world.scalings] == [(3, 4)]


def test_no_adopter_is_queued_on_a_departing_node_despite_its_toleration() -> None:
    world, reconciler = running(brokers={"template": {"tolerations": [{"operator": "Exists"}]}})
    staying, lost, leaving = (world.pod(each)["spec"]["nodeName"] for each in range(3))
    world.controllers.taint(leaving, "karpenter.sh/disrupted")
    world.controllers.kill_node(lost)
    world.controllers.taint(lost, "node.kubernetes.io/out-of-service")
    while not world.adopters():
        world.run(reconciler, 1)
    required = world.adopters()[0]["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"]
    assert [each["matchFields"][0]["values"] for each in required["nodeSelectorTerms"]] == [[staying]]
