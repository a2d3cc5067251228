"""Brokers whose WALs are in a bucket: no volume is created, moved or deleted, and any zone can take over for any other."""

from typing import Any

import pytest
from automq_operator import kube, names
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from fakes.kubernetes.world import KubeWorld

S3_LOG: dict[str, Any] = {"wal": {"type": "S3"}, "failover": {"restartGraceSeconds": 10}}


def running(**changes: Any) -> tuple[KubeWorld, Reconciler]:
    world = KubeWorld.of(zones=("a", "b"))
    world.create(**(S3_LOG | changes))
    reconciler = world.operator()
    world.settle(reconciler)
    return world, reconciler


def test_cluster_starts_and_settles_without_any_volume() -> None:
    world, reconciler = running()
    assert [broker.status for broker in world.brokers.values()] == ["ACTIVE"] * 3
    assert world.api.of("PersistentVolumeClaim") == []
    assert {each["walVolume"] for each in world.status["brokers"]} == {"bucket"}
    before = len(world.api.writes)
    world.run(reconciler, 20)
    world.run(world.operator(), 5)
    assert world.api.writes[before:] == []


def test_cluster_runs_without_cluster_wide_permissions() -> None:
    world = KubeWorld.of(forbidden=frozenset({"Node", "PersistentVolume", "VolumeAttachment"}))
    world.create(**S3_LOG)
    world.settle(world.operator())
    assert len(world.brokers) == 3


@pytest.mark.thorough
def test_dead_brokers_wal_is_taken_over_in_another_zone_while_its_pod_still_exists() -> None:
    world, reconciler = running(brokers={"replicas": 2})
    dead, epoch = world.pod(0)["spec"]["nodeName"], world.brokers[0].epoch
    zones = {
        world.controllers.node(world.pod(n)["spec"]["nodeName"])["metadata"]["labels"][names.TOPOLOGY_ZONE]
        for n in (0, 1)
    }
    assert zones == {"a", "b"}, "its only survivor is in the other zone"
    world.controllers.kill_node(dead)
    world.controllers.taint(dead, names.OUT_OF_SERVICE)
    uid = world.pod(0)["metadata"]["uid"]
    adopted = False
    for _ in range(60):
        world.run(reconciler, 1)
        if world.adopters() and world.pod(0) is not None and world.pod(0)["metadata"]["uid"] == uid:
            adopted = True
    assert adopted, "nobody waited for the dead pod to go"
    assert world.brokers[0].status == "ACTIVE"
    assert world.brokers[0].epoch > epoch
    assert world.pod(0)["spec"]["nodeName"] != dead
    assert world.condition("WALRecovered")["status"] == "True"
    assert not [each for each in world.api.writes if each[1] == kube.ATTACHMENT.kind]
    assert world.harmed == []


@pytest.mark.thorough
def test_broker_on_an_unresponsive_node_is_taken_over_but_its_pod_is_not_forced() -> None:
    world, reconciler = running()
    world.controllers.freeze_node(world.pod(1)["spec"]["nodeName"])
    uid = world.pod(1)["metadata"]["uid"]
    world.run(reconciler, 120, seconds=5)
    assert world.pod(1)["metadata"]["uid"] == uid
    assert world.adopters() == []
    assert (world.brokers[1].status, world.brokers[1].open) == ("STOPPED", 0)
    assert world.condition("Available")["status"] == "True"
    assert world.condition("FencingPending") == world.condition("ZoneUnreachable") == {}
    assert world.harmed == []


@pytest.mark.thorough
def test_a_broker_whose_next_pod_finds_no_node_is_drained_by_a_survivor() -> None:
    world, reconciler = running()
    world.controllers.kill_node(world.pod(2)["spec"]["nodeName"])
    world.api.remove(world.pod(2), is_forced=True)
    world.controllers.full = {f"n{number}" for number in range(1, 5)}
    world.run(reconciler, 8)
    assert world.brokers[2].status == "FENCED", "its next pod may just be about to be placed"
    world.run(reconciler, 8)
    assert world.brokers[2].status == "RESCUING"
    assert len(world.adopters()) == 1
    world.controllers.full = set()
    world.run(reconciler, 20)
    assert world.brokers[2].status == "ACTIVE"
    assert world.condition("WALRecovered")["status"] == "True"
    assert world.harmed == []


@pytest.mark.thorough
def test_scale_in_leaves_nothing_to_clean_up() -> None:
    world, reconciler = running(brokers={"replicas": 4})
    world.change(brokers={"replicas": 3})
    world.run(reconciler, 40)
    assert world.pod(3) is None
    assert world.condition("WALRetained") == {}
    assert world.condition("Degraded")["status"] == "False"


def test_cluster_is_deleted_gracefully() -> None:
    world, reconciler = running()
    world.api.remove(world.resource)
    world.run(reconciler, 20, seconds=1.0)
    assert ("AutoMQCluster", "shop", "orders") not in world.api.objects
    assert world.api.of("Pod") == []


def test_two_clusters_never_share_a_wal_location() -> None:
    """A WAL is found by its node id, so in a shared location one cluster's brokers would fence the other's."""
    world, _ = running(wal={"type": "S3", "s3": {"bucket": "logs"}})
    world.api.now += 5
    other = {"storage": {"s3": {"bucket": "payments-kafka"}}, "wal": {"type": "S3", "s3": {"bucket": "logs"}}}
    world.create("payments", **other)
    world.run(world.operator("payments"), 5)
    assert not [each for each in world.api.of("StatefulSet") if each["metadata"]["name"].startswith("payments")]
    conditions = world.api.objects["AutoMQCluster", "shop", "payments"]["status"]["conditions"]
    assert any("shop/orders" in each["message"] for each in conditions if each["type"] == "Ready")


def test_no_retained_volume_is_reported_for_a_dead_broker_that_is_scaled_away() -> None:
    world, reconciler = running()
    world.controllers.kill_node(world.pod(2)["spec"]["nodeName"])
    world.api.remove(world.pod(2), is_forced=True)
    world.controllers.full = {f"n{number}" for number in range(1, 5)}
    world.change(brokers={"replicas": 2})
    world.run(reconciler, 8, seconds=10.0)
    assert world.condition("WALRecovered")["status"] == "False"
    assert world.condition("WALRetained") == {}
