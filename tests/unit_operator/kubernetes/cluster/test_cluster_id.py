"""A resource stands for one Kafka cluster id. No broker creates a second cluster unless an administrator allows it."""

from pathlib import Path
from typing import Any

import pytest
from automq_broker.settings import load_settings
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from fakes.kubernetes.world import KubeWorld
from unit_operator.entities.support import Topics
from unit_operator.kubernetes.rollout.support import at


def running(**spec: Any) -> tuple[KubeWorld, Reconciler]:
    world = KubeWorld.of()
    world.create(wal={"type": "S3"}, storage=at("store.example"), **spec)
    reconciler = world.operator()
    world.settle(reconciler)
    return world, reconciler


def empty_bucket(world: KubeWorld) -> None:
    """Empty the bucket. Brokers exit when the metadata head is gone."""
    world.is_bucket_empty = True
    for pod in world.api.of("Pod"):
        world.controllers._end(pod, 1)


def forget(world: KubeWorld, cluster_id: str) -> None:
    world.resource["metadata"]["annotations"] = {"automq.io/forget-cluster": cluster_id}
    world.api.put(world.resource)


def test_a_broker_reads_the_id_from_its_file(tmp_path: Path) -> None:
    world, _ = running()
    (tmp_path / "file").write_text(world.file_of(world.pod(1)))
    assert load_settings(config_file=tmp_path / "file").node.cluster_id == "kafka-1"


def test_brokers_on_an_emptied_bucket_wait_until_that_cluster_id_is_abandoned() -> None:
    world, reconciler = running()
    empty_bucket(world)
    forget(world, "another")
    world.run(world.operator(), 15, seconds=10)
    assert world.clusters == ["kafka-1"]
    assert world.condition("Ready")["reason"] == "NotInBucket"
    assert "automq.io/forget-cluster=kafka-1" in world.condition("ClusterIdMismatch")["message"]
    forget(world, "kafka-1")
    world.settle(reconciler)
    assert (world.status["clusterId"], world.condition("ClusterIdMismatch")) == ("kafka-2", {})
    empty_bucket(world)
    world.run(reconciler, 5)
    assert world.clusters == ["kafka-1", "kafka-2"], "the annotation that stayed gives up no further one"


def test_brokers_resume_when_the_objects_are_restored() -> None:
    world, reconciler = running()
    empty_bucket(world)
    world.run(reconciler, 5)
    world.is_bucket_empty = False
    world.settle(reconciler)
    assert (world.clusters, world.condition("ClusterIdMismatch")) == (["kafka-1"], {})


def test_past_refusal_is_not_blamed_for_a_later_failure() -> None:
    world, reconciler = running()
    empty_bucket(world)
    world.run(reconciler, 5)
    world.is_bucket_empty = False
    world.settle(reconciler)
    pod = world.pod(1)
    assert "holds no cluster" in pod["status"]["containerStatuses"][0]["lastState"]["terminated"]["message"]
    pod["status"]["conditions"] = [{"type": "Ready", "status": "False", "lastTransitionTime": world.api.stamp()}]
    world.run(reconciler, 1)
    assert world.condition("ClusterIdMismatch") == {}


@pytest.mark.thorough
def test_wrong_store_endpoint_costs_one_broker_until_it_is_corrected() -> None:
    world, reconciler = running()
    world.empty_endpoints = {"staging.example"}
    world.change(storage=at("staging.example"))
    world.run(reconciler, 25, seconds=5)
    assert world.clusters == ["kafka-1"]
    assert [world.lives(each) for each in range(3)] == [True, True, False]
    assert world.condition("Ready")["reason"] == "NotInBucket"
    world.change(storage=at("store.example"))
    world.settle(reconciler)
    assert world.harmed == []


def test_brokers_of_a_new_image_check_the_id_from_their_first_start() -> None:
    world, reconciler = running()
    world.empty_endpoints = {"staging.example"}
    world.change(storage=at("staging.example"), image="broker:2")
    world.run(reconciler, 25, seconds=5)
    assert world.condition("Ready")["reason"] == "NotInBucket"


def test_cluster_id_in_the_spec_takes_precedence() -> None:
    world, reconciler = running()
    world.change(brokers={"config": {"automq.cluster.id": "kafka-1"}})
    world.run(reconciler, 30)
    assert [world.file_of(each).count("automq.cluster.id") for each in world.api.of("Pod")] == [1] * 3


def test_a_second_cluster_of_brokers_without_the_id_is_named_and_gets_no_topics_until_it_is_accepted() -> None:
    world, reconciler = running()
    world.misses_cluster_id = True
    kafka = Topics(world)
    empty_bucket(world)
    world.run(reconciler, 10)
    assert (world.status["clusterId"], world.condition("Ready")["reason"]) == ("kafka-1", "AnotherCluster")
    kafka.apply("payments")
    kafka.reconcile()
    assert "kafka-2 in place of kafka-1" in kafka.ready_condition("payments")[2]
    forget(world, "kafka-1")
    world.settle(reconciler)
    kafka.reconcile()
    assert (world.status["clusterId"], kafka.ready_condition("payments")[1]) == ("kafka-2", "AsWanted")


def places(world: KubeWorld) -> list[bool]:
    return [world.is_elsewhere(world.pod(each)) for each in range(3)]


@pytest.mark.thorough
@pytest.mark.parametrize("epoch", [1, 9], ids=["younger", "older"])
def test_broker_without_the_id_that_serves_another_store_is_reported_and_corrected(epoch: int) -> None:
    world, reconciler = running()
    world.empty_endpoints, world.elsewhere_epoch = {"staging.example"}, epoch
    world.misses_cluster_id = True
    world.change(storage=at("staging.example"))
    world.run(reconciler, 40, seconds=5)
    assert places(world) == [False, False, True]
    assert world.condition("Ready")["reason"] == "AnotherCluster"
    assert "broker 2 serves cluster stray in place of kafka-1" in world.condition("ClusterIdMismatch")["message"]
    world.change(storage=at("store.example"))
    world.run(reconciler, 60, seconds=5)
    assert places(world) == [False] * 3
    world.settle(reconciler)
    assert (world.status["clusterId"], world.condition("ClusterIdMismatch")) == ("kafka-1", {})


@pytest.mark.thorough
def test_all_brokers_move_to_another_store_once_their_cluster_is_abandoned() -> None:
    world, reconciler = running()
    world.empty_endpoints = {"staging.example"}
    world.change(storage=at("staging.example"))
    world.run(reconciler, 25, seconds=5)
    forget(world, "kafka-1")
    world.run(reconciler, 80, seconds=5)
    assert places(world) == [True] * 3
    assert (world.status["clusterId"], world.condition("Ready")["status"]) == ("stray", "True")


def test_no_volume_is_deleted_based_on_another_clusters_metadata() -> None:
    world = KubeWorld.of()
    world.create()
    reconciler = world.operator()
    world.settle(reconciler)
    world.clusters.append("kafka-2")
    world.change(brokers={"replicas": 2})
    world.run(reconciler, 20)
    assert (world.pod(2), len(world.api.of("PersistentVolumeClaim"))) == (None, 3)
    forget(world, "kafka-1")
    world.run(reconciler, 5)
    assert len(world.api.of("PersistentVolumeClaim")) == 2
