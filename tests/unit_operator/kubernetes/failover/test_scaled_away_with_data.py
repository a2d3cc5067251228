"""Unwanted brokers whose WALs hold records: the records are recovered, or the status says what recovery waits for."""

import pytest
from automq_broker.contract.admin import BrokerStatus
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.cluster.support import running, until_gone
from unit_operator.kubernetes.failover.support import in_two_zones
from unit_operator.kubernetes.rollout.support import lose_node_of
from unit_operator.kubernetes.scaling.support import EVERYWHERE

ZONE_B = ("n2", "n4")


def delete_unflushed(world: KubeWorld, reconciler: Reconciler) -> None:
    world.controllers.exit_codes = dict.fromkeys(EVERYWHERE, 1)
    world.api.remove(world.resource)
    until_gone(world, reconciler)
    world.controllers.exit_codes = {}


def ready(world: KubeWorld) -> tuple[str, str]:
    return world.condition("Ready")["status"], world.condition("Ready")["reason"]


@pytest.mark.thorough
@pytest.mark.parametrize("is_applied_again", [False, True], ids=["scaled in", "applied again"])
def test_cluster_is_not_ready_while_a_removed_brokers_wal_waits_for_its_zone(
    is_applied_again: bool,
) -> None:
    world, reconciler = in_two_zones()
    if is_applied_again:
        delete_unflushed(world, reconciler)
        reconciler = world.operator()
    for name in ZONE_B:
        world.controllers.kill_node(name)
    world.pass_time()
    (world.create if is_applied_again else world.change)(zones=["a"], brokers={"replicas": 1})
    world.run(reconciler, 30)
    assert ready(world) == ("False", "Unschedulable" if is_applied_again else "FencingPending")
    assert world.condition("Ready")["message"].startswith("4 of 100 partitions are offline; broker 1000: ")
    assert world.condition("Degraded")["status"] == "True"
    for name in ZONE_B:
        world.controllers.boot_node(name)
    world.run(reconciler, 30)
    assert (ready(world), world.pod(1000)) == (("True", "AllServe"), None)


def test_removed_broker_without_a_volume_is_reported_with_a_remedy() -> None:
    world, reconciler = running()
    delete_unflushed(world, reconciler)
    world.controllers.delete_claim("wal-orders-broker-2")
    world.pass_time()
    world.create(brokers={"replicas": 2})
    world.run(world.operator(), 20)
    assert ready(world) == ("False", "PartitionsUnserved")
    assert world.condition("WALUnavailable")["reason"] == "OutOfReach"
    assert "automq cluster accept-wal-loss 2" in world.condition("Ready")["message"]


def test_removed_paused_broker_is_reported_as_paused() -> None:
    world, reconciler = running()
    delete_unflushed(world, reconciler)
    world.create(brokers={"replicas": 2, "paused": [2]})
    world.run(world.operator(), 20)
    assert ready(world) == ("False", "PartitionsUnserved")
    assert "it is paused" in world.condition("Ready")["message"]


def test_graceful_scale_in_keeps_the_cluster_ready_throughout() -> None:
    world, reconciler = running()
    world.change(brokers={"replicas": 1})
    for _ in range(20):
        world.run(reconciler, 1)
        assert ready(world) == ("True", "AllServe")
    assert len(world.api.of("Pod")) == 1


@pytest.mark.thorough
def test_wal_in_the_bucket_is_recovered_although_a_lower_broker_was_forgotten() -> None:
    world, reconciler = running(brokers={"replicas": 4}, wal={"type": "S3"})
    delete_unflushed(world, reconciler)
    del world.brokers[2]
    world.create(brokers={"replicas": 2}, wal={"type": "S3"})
    world.run(world.operator(), 50)
    assert (world.registered(3).status, world.registered(3).open) == (BrokerStatus.STOPPED, 0)
    assert len(world.api.of("Pod")) == 2


@pytest.mark.thorough
@pytest.mark.parametrize("wal", ["EBS", "S3"])
def test_adopter_of_a_dead_removed_broker_requests_less_cpu_on_full_nodes(wal: str) -> None:
    world, reconciler = running(wal={"type": wal})
    world.controllers.tight = EVERYWHERE
    lose_node_of(world, 2)
    world.change(brokers={"replicas": 2})
    world.run(reconciler, 40)
    assert (world.registered(2).status, world.registered(2).open) == (BrokerStatus.STOPPED, 0)
    assert (ready(world), world.condition("Degraded")["status"]) == (("True", "AllServe"), "False")
    assert world.harmed == []


@pytest.mark.thorough
def test_unschedulable_adopter_of_a_removed_broker_is_reported() -> None:
    world, reconciler = running()
    world.controllers.full = EVERYWHERE
    lose_node_of(world, 2)
    world.change(brokers={"replicas": 2})
    world.run(reconciler, 40)
    assert world.condition("WALUnavailable").get("reason") == "Unschedulable"
