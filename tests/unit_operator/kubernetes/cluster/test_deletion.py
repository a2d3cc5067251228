"""Cluster deletion: graceful shutdown, resuming after an operator crash at any write, and cleanup."""

from collections.abc import Callable

import pytest
from automq_broker.contract.admin import BrokerStatus
from automq_operator import kube, names
from automq_operator.kube import UnavailableError
from fakes.kubernetes.random_faults import KilledError
from fakes.kubernetes.world import KubeWorld, Node
from unit_operator.kubernetes.cluster.support import claims, is_gone, running, until_gone


def deleted(policy: str, exit_codes: dict[str, int] | None = None) -> KubeWorld:
    world, reconciler = running(deletionPolicy=policy)
    world.controllers.exit_codes = exit_codes or {}
    world.api.remove(world.resource)
    world.run(reconciler, 1)
    assert ("AutoMQCluster", "shop", "orders") in world.api.objects, "it is held until its brokers have ended"
    world.run(reconciler, 20, seconds=1.0)
    assert ("AutoMQCluster", "shop", "orders") not in world.api.objects
    return world


def test_deleted_cluster_stops_gracefully_and_keeps_its_volumes() -> None:
    world = deleted("Retain")
    assert world.api.of("Pod") == []
    assert world.api.of("StatefulSet") == []
    assert len(world.api.of("PersistentVolumeClaim")) == 3


def test_deletion_policy_delete_removes_the_clean_volumes() -> None:
    world = deleted("Delete")
    assert world.api.of("PersistentVolumeClaim") == []
    assert world.api.of("PersistentVolume") == []


@pytest.mark.parametrize("is_quick", [False, True], ids=["its end is seen", "its pod goes at once"])
def test_broker_stopped_before_wal_recovery_keeps_its_volume(is_quick: bool) -> None:
    """Such a broker also exits with 0."""
    world, reconciler = running(deletionPolicy="Delete")
    world.controllers.hanging_images.add("waits")
    world.pod(1)["spec"]["containers"][0]["image"] = "waits"
    world.controllers._end(world.pod(1), 137)
    world.run(reconciler, 5)
    assert world.brokers[1].open
    world.controllers.is_quick = is_quick
    world.api.remove(world.resource)
    until_gone(world, reconciler)
    assert claims(world) == ["wal-orders-broker-1"]


@pytest.mark.sampled(5)
@pytest.mark.parametrize("policy", ["Retain", "Delete"])
@pytest.mark.parametrize("forbidden", ["", "Namespace", "Secret"])
def test_namespace_deletion_finishes_and_keeps_the_clusters_volumes(policy: str, forbidden: str) -> None:
    """The namespace's Roles are deleted with it, so the operator loses its permissions there at some point."""
    world, reconciler = running(deletionPolicy=policy)
    world.api.end_namespace("shop")
    world.api.forbidden = frozenset({forbidden})
    world.run(reconciler, 30)
    world.pass_time()
    world.pass_time()
    assert [key for key in world.api.objects if key[1] == "shop"] == []
    assert {each["spec"]["persistentVolumeReclaimPolicy"] for each in world.api.of("PersistentVolume")} == {"Retain"}


def test_volume_is_kept_after_an_unclean_shutdown_whatever_the_policy() -> None:
    world = KubeWorld.of()
    world.create(deletionPolicy="Delete")
    reconciler = world.operator()
    world.settle(reconciler)
    world.controllers.exit_codes = {world.pod(1)["spec"]["nodeName"]: 1}
    world.api.remove(world.resource)
    world.run(reconciler, 20, seconds=1.0)
    assert [each["metadata"]["name"] for each in world.api.of("PersistentVolumeClaim")] == ["wal-orders-broker-1"]


def kill_at(world: KubeWorld, number: int) -> Callable[[], None]:
    """Kill the operator at its next write after `number` writes. Return a function that cancels the kill."""
    left, watch = [number], world.api.before_write

    def kill(verb: str, kind: kube.Kind, name: str) -> None:
        assert watch is not None
        if left[0] == 0:
            raise KilledError
        left[0] -= 1
        watch(verb, kind, name)

    def lift() -> None:
        world.api.before_write = watch

    world.api.before_write = kill
    return lift


def end_cut_off(policy: str, number: int) -> bool:
    """Kill the operator at this write of a deletion and start another a minute later.

    Return False if there is no such write.
    """
    world, reconciler = running(deletionPolicy=policy)
    before = {each["metadata"]["uid"] for each in world.api.of("PersistentVolume")}
    world.api.remove(world.resource)
    lift = kill_at(world, number)
    was_killed = False
    try:
        world.run(reconciler, 40, seconds=1.0)
    except KilledError:
        was_killed = True
    lift()
    for _ in range(30):
        world.pass_time()
    until_gone(world, world.operator())
    after = {each["metadata"]["uid"] for each in world.api.of("PersistentVolume")}
    assert (claims(world) == [], after) == ((True, set()) if policy == "Delete" else (False, before)), number
    assert world.api.of("Pod") == []
    assert world.harmed == []
    return was_killed


@pytest.mark.sampled(0, ci=1)
@pytest.mark.parametrize("policy", ["Retain", "Delete"])
def test_next_operator_finishes_a_deletion_interrupted_at_any_write(policy: str) -> None:
    """Covers every write: the loop ends with the first run in which the operator was not killed."""
    number = 0
    while end_cut_off(policy, number):
        number += 1
    assert number > (11 if policy == "Delete" else 3)


@pytest.mark.sampled(1)
@pytest.mark.parametrize("kind", ["PersistentVolumeClaim", "PersistentVolume", "Pod", "StatefulSet"])
def test_blocked_deletion_is_reported_and_finishes_once_unblocked(
    kind: str,
) -> None:
    world, reconciler = running(deletionPolicy="Delete")
    watch = world.api.before_write

    def refuse(verb: str, what: kube.Kind, name: str) -> None:
        if what.kind == kind:
            raise UnavailableError("etcdserver: request timed out")
        assert watch is not None
        watch(verb, what, name)

    world.api.before_write = refuse
    world.api.remove(world.resource)
    world.run(reconciler, 30)
    assert not is_gone(world)
    assert names.FINALIZER in world.resource["metadata"]["finalizers"]
    assert world.condition("Degraded")["reason"] == "StepFailed"
    world.api.before_write = watch
    until_gone(world, world.operator())
    assert (claims(world), world.api.of("PersistentVolume"), world.api.of("Pod")) == ([], [], [])


def test_a_disk_that_cannot_be_deleted_yet_keeps_the_resource_and_is_named() -> None:
    world, reconciler = running(deletionPolicy="Delete")
    world.controllers.is_reclaiming = False
    world.api.remove(world.resource)
    world.run(reconciler, 40)
    assert claims(world) == []
    assert not is_gone(world)
    (blocked,) = world.status["blocked"]
    assert all(each["metadata"]["name"] in blocked["reason"] for each in world.api.of("PersistentVolume"))
    assert "still attached" in blocked["reason"]
    world.controllers.is_reclaiming = True
    until_gone(world, world.operator())
    assert world.api.of("PersistentVolume") == []


def test_pvc_deleted_manually_during_deletion_leaks_no_disk() -> None:
    world, reconciler = running(deletionPolicy="Delete")
    world.api.remove(world.resource)
    while world.api.of("Pod"):
        world.run(reconciler, 1)
    for each in world.api.of("PersistentVolumeClaim"):
        world.api.remove(each)
    until_gone(world, reconciler)
    assert world.api.of("PersistentVolume") == []


def test_pods_have_a_finalizer_only_while_a_cluster_is_deleted_with_its_volumes() -> None:
    world, reconciler = running(deletionPolicy="Delete")
    assert not [each for each in world.api.of("Pod") if each["metadata"].get("finalizers")]
    world.api.remove(world.resource)
    world.run(reconciler, 2)
    assert {tuple(each["metadata"]["finalizers"]) for each in world.api.of("Pod")} == {(names.POD_FINALIZER,)}
    world.api.end_namespace("shop")
    world.run(reconciler, 20)
    world.pass_time()
    world.pass_time()
    assert [key for key in world.api.objects if key[1] == "shop"] == []


@pytest.mark.sampled(1)
@pytest.mark.parametrize("wal", ["EBS", "S3"])
@pytest.mark.parametrize("zones", [["a", "b"], ["a"], ["b"]], ids=["both zones", "the first", "the second"])
def test_cluster_recreated_smaller_recovers_the_wals_of_omitted_brokers(wal: str, zones: list[str]) -> None:
    world = KubeWorld.of(zones=("a", "b"))
    world.create(zones=["a", "b"], brokers={"replicas": 6}, wal={"type": wal})
    world.settle(reconciler := world.operator())
    world.controllers.exit_codes = dict.fromkeys(("n1", "n2", "n3", "n4"), 1)
    world.api.remove(world.resource)
    until_gone(world, reconciler)
    world.controllers.exit_codes = {}
    world.create(zones=zones, brokers={"replicas": 2}, wal={"type": wal})
    world.run(world.operator(), 50)
    states = sorted((each.status, bool(each.open)) for each in (world.forgotten | world.brokers).values())
    assert states == [("ACTIVE", True)] * 2 + [("STOPPED", False)] * 4
    assert (len(world.api.of("Pod")), len(claims(world))) == (2, 2 if wal == "EBS" else 0)


@pytest.mark.parametrize("wal", ["EBS", "S3"])
def test_no_ordinal_is_added_for_an_unresponsive_broker_that_never_had_one(wal: str) -> None:
    world, reconciler = running(wal={"type": wal})
    world.brokers[40] = Node(BrokerStatus.FENCED, epoch=1, open=4)
    world.run(reconciler, 5)
    assert len(world.api.of("Pod")) == 3


@pytest.mark.parametrize("reconciles_before", [0, 5])
def test_deletion_with_a_stopped_machine_keeps_its_wal(reconciles_before: int) -> None:
    failover = {"proof": {"cloudApi": "EC2"}}
    world, reconciler = running(failover=failover, deletionPolicy="Delete")
    lost = world.pod(0)["spec"]["nodeName"]
    world.controllers.kill_node(lost)
    world.run(reconciler, reconciles_before, seconds=5.0)
    world.api.remove(world.resource)
    until_gone(world, reconciler)
    assert [each["metadata"]["name"] for each in world.api.of("PersistentVolumeClaim")] == ["wal-orders-broker-0"]


def test_unresponsive_machine_keeps_its_pod_during_deletion() -> None:
    world, reconciler = running(failover={"unattended": False, "proof": {"cloudApi": "EC2"}})
    world.controllers.freeze_node(world.pod(0)["spec"]["nodeName"])
    world.api.remove(world.resource)
    world.run(reconciler, 6, seconds=60.0)
    assert world.lives(0)


def test_pods_with_a_leftover_finalizer_are_released_for_the_recreated_cluster() -> None:
    """`kubectl replace` removes the finalizer from a terminating resource, and so do impatient administrators."""
    world, reconciler = running(deletionPolicy="Delete")
    world.api.remove(world.resource)
    world.run(reconciler, 2)
    world.resource["metadata"]["finalizers"] = []
    world.api.remove(world.resource)
    world.create()
    world.settle(world.operator())
    assert not [each for each in world.api.of("Pod") if each["metadata"].get("finalizers")]


@pytest.mark.parametrize("reconciles_before", [1, 2])
def test_pods_are_deleted_when_their_clusters_finalizer_is_removed_by_force(reconciles_before: int) -> None:
    world, reconciler = running(deletionPolicy="Delete")
    world.api.remove(world.resource)
    world.run(reconciler, reconciles_before, seconds=0.0)
    forced = world.resource
    forced["metadata"]["finalizers"] = []
    world.api.put(forced)
    world.run(reconciler, 1)
    for _ in range(5):
        world.pass_time(15)
    assert is_gone(world)
    assert (world.api.of("Pod"), len(claims(world))) == ([], 3)
