"""Slow detaches and nodes shared by clusters: taints and records of a dead machine last as long as they are needed."""

import pytest
from automq_operator import kube
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.cluster.support import until_gone
from unit_operator.kubernetes.failover.support import detaching, node_of, running_with_ec2, until_recovered


@pytest.mark.parametrize("is_with_namespace", [False, True])
def test_deletion_does_not_wait_for_a_detach_that_hangs(is_with_namespace: bool) -> None:
    world, _, _ = detaching()
    world.api.remove(world.resource)
    if is_with_namespace:
        world.api.end_namespace("shop")
    until_gone(world, world.operator())


def test_machine_of_a_deleted_node_is_polled_as_long_as_it_has_the_volume() -> None:
    """Kubernetes garbage-collects the pod after 40 s, and the cloud provider's confirmation may take longer."""
    world, reconciler = running_with_ec2()
    world.is_provider_up = False
    world.controllers.kill_node(lost := node_of(world, 1))
    world.controllers.delete_node(lost)
    world.run(reconciler, 4, seconds=20.0)
    world.is_provider_up = True
    until_recovered(world, reconciler, 15)
    assert world.harmed == []


def attachment_at(world: KubeWorld, node: str) -> kube.Object:
    return next(each for each in world.api.of("VolumeAttachment") if each["spec"]["nodeName"] == node)


def test_a_detach_that_hangs_is_no_rollout() -> None:
    world, _, _ = detaching()
    assert world.condition("RolloutHalted") == {}
    assert "restarted" not in str(world.status["blocked"])


def test_hanging_detach_is_reported_with_the_drivers_message() -> None:
    world, reconciler, lost = detaching()
    attachment_at(world, lost)["status"]["detachError"] = {"message": "volume is busy"}
    world.pass_time(60.0)  # a change of only the message is written once a minute
    world.run(reconciler, 1)
    assert f"detachError at node {lost}: volume is busy" in world.condition("Degraded")["message"]
    world.api.remove(world.resource)
    world.run(reconciler, 1)
    assert "volume is busy" in str(world.status["blocked"])


@pytest.mark.sampled(2)
@pytest.mark.parametrize("name", ["csi-0", "csi-z"])
@pytest.mark.parametrize("is_attached", [False, True])
def test_of_two_attachments_the_last_that_succeeded_has_the_volume(name: str, is_attached: bool) -> None:
    """After a failed detach Kubernetes creates the next attachment beside the old one. Their names are hashes."""
    world, reconciler, lost = detaching()
    old = attachment_at(world, lost)
    spec = old["spec"] | {"nodeName": world.adopters()[0]["spec"]["nodeName"]}
    world.api.put(old | {"metadata": {"name": name}, "spec": spec, "status": {"attached": is_attached}})
    world.run(reconciler, 1)
    assert ("still held by the dead" in world.condition("Degraded")["message"]) is not is_attached
