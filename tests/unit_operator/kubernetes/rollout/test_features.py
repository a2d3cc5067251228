"""Raising feature levels prevents a downgrade, so they are raised only on request and after the rollout."""

import pytest
from automq_operator import names
from fakes.kubernetes.world import KubeWorld

NEW = {"transaction.version": 2}


def upgrading(**spec):
    world = KubeWorld.of()
    world.create(**spec)
    reconciler = world.operator()
    world.settle(reconciler)
    world.features_available = dict(NEW)
    world.change(version="0.2.0")
    return world, reconciler


def test_levels_stay_until_the_resource_asks_and_that_restarts_no_broker():
    world, reconciler = upgrading()
    world.settle(reconciler)
    assert world.features_available == NEW
    assert world.condition("UpgradePending")["message"] == (
        "off until spec.featureUpgrades is Automatic: transaction.version"
    )
    pods = [each["metadata"]["uid"] for each in world.api.of("Pod")]
    world.change(featureUpgrades="Automatic")
    world.settle(reconciler)
    assert (world.features_available, world.condition("UpgradePending")) == ({}, {})
    assert [each["metadata"]["uid"] for each in world.api.of("Pod")] == pods


def test_levels_are_raised_only_after_the_last_broker_has_the_new_release():
    world, reconciler = upgrading(featureUpgrades="Automatic")
    for _ in range(200):
        if world.features_available:
            world.run(reconciler, 1, seconds=1.0)
    assert world.features_available == {}
    (event,) = (each for each in world.api.of("Event") if each["reason"] == "FeaturesUpgraded")
    assert "this turns on transaction.version" in event["note"]
    assert [each["spec"]["containers"][0]["image"] for each in world.api.of("Pod")] == ["automq/broker:0.2.0"] * 3


@pytest.mark.thorough
@pytest.mark.parametrize("wal", ["EBS", "S3"])
def test_dead_empty_broker_that_was_scaled_away_does_not_block_the_levels(wal):
    world = KubeWorld.of()
    world.create(wal={"type": wal}, featureUpgrades="Automatic")
    reconciler = world.operator()
    world.settle(reconciler)
    world.brokers[2].cordoned = True
    world.run(reconciler, 2)
    world.controllers.kill_node(world.pod(2)["spec"]["nodeName"])
    world.change(brokers={"replicas": 2})
    world.run(reconciler, 2)
    world.controllers.taint(world.pod(2)["spec"]["nodeName"], names.OUT_OF_SERVICE)
    world.run(reconciler, 30, seconds=5.0)
    assert world.pod(2) is None
    world.features_available = dict(NEW)
    world.run(reconciler, 3)
    assert (world.features_available, world.brokers[2].status, world.harmed) == ({}, "STOPPED", [])
    assert world.condition("WALRetained") == {}


@pytest.mark.thorough
def test_empty_broker_without_a_pvc_is_reported_with_a_remedy():
    world = KubeWorld.of()
    world.create()
    reconciler = world.operator()
    world.settle(reconciler)
    world.brokers[2].cordoned = True
    world.run(reconciler, 2)
    world.controllers.kill_node(world.pod(2)["spec"]["nodeName"])
    world.api.remove(world.api.of("PersistentVolumeClaim")[2])
    world.change(brokers={"replicas": 2})
    world.run(reconciler, 2)
    world.controllers.taint(world.pod(2)["spec"]["nodeName"], names.OUT_OF_SERVICE)
    world.run(reconciler, 30, seconds=5.0)
    assert (world.pod(2), world.brokers[2].status) == (None, "FENCED")
    assert "automq cluster accept-wal-loss 2" in str(world.status["blocked"])
    assert world.condition("Ready")["status"] == "True"
