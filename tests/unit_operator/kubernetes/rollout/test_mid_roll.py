"""A spec change during a rollout leaves outdated brokers above the ordinal that is being updated."""

import asyncio
from types import SimpleNamespace

import pytest
from automq_operator.kube import Object
from automq_operator.manifests.brokers import ON_DELETE, rolling
from automq_operator.observe.api.snapshot import Snapshot
from automq_operator.observe.world import _lingering
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from fakes.kubernetes.restarts import RestartChecker
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.cluster.support import with_cores
from unit_operator.kubernetes.failover.support import node_of, running
from unit_operator.kubernetes.listeners.support import CLOSED
from unit_operator.kubernetes.rollout.support import image_of

pytestmark = pytest.mark.thorough


@pytest.mark.parametrize(
    ("turn_of", "change"),
    [(0, {"image": "broker:3"}), (0, {"image": "broker:typo"}), (2, {"brokers": {"replicas": 5}})],
)
def test_brokers_are_still_drained_and_restarted_one_at_a_time(turn_of: int, change: Object) -> None:
    world, reconciler = running()
    world.controllers.missing_images = {"broker:typo"}
    world.change(image="broker:2")
    while not world.brokers[turn_of].cordoned:
        world.run(reconciler, 1)
    world.change(**change)
    for _ in range(45):
        world.run(reconciler, 1)
        assert [each.cordoned for each in world.brokers.values() if each.status == "STOPPED"] in ([], [True])
    wanted = world.resource["spec"]["image"]
    is_new = [each["spec"]["containers"][0]["image"] == wanted for each in world.api.of("Pod")]
    assert sum(is_new) == (1 if wanted == "broker:typo" else len(is_new))


def test_unwanted_paused_broker_is_not_restarted_by_the_rollout() -> None:
    world, reconciler = running(brokers={"replicas": 2})
    uid = world.pod(1)["metadata"]["uid"]
    world.change(image="broker:2", brokers={"replicas": 1, "paused": [1]})
    world.run(reconciler, 8)
    assert world.pod(1)["metadata"]["uid"] == uid
    assert [each["gate"] for each in world.status["blocked"] if each["subject"] == "rollout"] == ["paused"]


@pytest.mark.parametrize("correction", ["broker:2", "broker:3"], ids=["the probes pass", "another form"])
def test_a_rollout_halts_at_a_broker_that_serves_and_is_never_ready(correction: str) -> None:
    world, reconciler = running()
    world.controllers.unready_images = {"broker:2"}
    world.change(image="broker:2")
    world.run(reconciler, 100)
    assert [image_of(world, each) for each in range(3)].count("broker:2") == 1
    assert "has not become ready" in world.condition("RolloutHalted")["message"]
    world.controllers.unready_images.discard(correction)
    world.change(image=correction)
    world.run(reconciler, 60)
    assert [image_of(world, each) for each in range(3)] == [correction] * 3


def test_no_broker_falls_back_to_the_old_release_while_the_last_one_is_not_ready() -> None:
    world, reconciler = running()
    world.change(image="broker:2")
    while not world.brokers[0].cordoned:
        world.run(reconciler, 1)
    world.controllers.full = {"n1", "n2", "n3", "n4"}
    world.run(reconciler, 8)
    world.api.remove(world.pod(2))
    world.run(reconciler, 3)
    assert [image_of(world, each) for each in range(3)] == ["broker:2"] * 3


def test_no_broker_falls_back_to_a_mistyped_image_that_was_corrected_out_of_order() -> None:
    world = KubeWorld.of()
    world.controllers.missing_images = {"broker:typo"}
    world.create(image="broker:typo")
    reconciler = world.operator()
    world.run(reconciler, 5)
    world.controllers.crashing = {"orders-broker-1"}
    world.change(image="broker:2")
    world.run(reconciler, 20)
    assert [image_of(world, each) for each in range(3)] == ["broker:2"] * 3
    world.api.remove(world.pod(0), is_forced=True)
    world.pass_time()
    assert image_of(world, 0) == "broker:2"
    world.controllers.crashing = set()
    world.settle(reconciler)
    assert world.api.of("StatefulSet")[0]["spec"]["updateStrategy"] == rolling()


def emptied_first() -> tuple[KubeWorld, Reconciler]:
    world, reconciler = running()
    world.change(image="broker:2")
    while not world.brokers[2].cordoned:
        world.run(reconciler, 1)
    return world, reconciler


@pytest.mark.parametrize("is_dead", [True, False], ids=["its node dies", "evicted, and no node is free"])
def test_drained_broker_serves_again_while_the_loss_of_another_halts_the_rollout(is_dead: bool) -> None:
    world, reconciler = emptied_first()
    lost, uid = node_of(world, 1), world.pod(2)["metadata"]["uid"]
    if is_dead:
        world.controllers.kill_node(lost)
    else:
        world.controllers.full = {"n1", "n2", "n3", "n4"}
        world.api.remove(world.pod(1))
    world.pass_time()
    world.run(reconciler, 5)
    assert (world.brokers[2].cordoned, world.pod(2)["metadata"]["uid"]) == (False, uid)
    assert world.condition("RolloutHalted")["reason"] == "BrokerNotWell"
    world.controllers.full = set()
    world.controllers.boot_node(lost)
    restarts = RestartChecker(world)
    for _ in range(40):
        with restarts.watched({0, 1, 2}):
            world.run(reconciler, 1)
    assert ([image_of(world, each) for each in range(3)], restarts.broken) == (["broker:2"] * 3, [])


def test_restart_of_an_uncordoned_broker_waits_for_the_next_window() -> None:
    world, reconciler = emptied_first()
    lost, uid = node_of(world, 1), world.pod(2)["metadata"]["uid"]
    world.change(maintenanceWindows=CLOSED)
    world.controllers.kill_node(lost)
    world.pass_time()
    world.run(reconciler, 5)
    progress = world.condition("Progressing")["message"]
    world.controllers.boot_node(lost)
    world.run(reconciler, 15)
    assert (world.pod(2)["metadata"]["uid"], progress) == (uid, "")
    assert world.condition("RolloutHalted")["reason"] == "OutsideWindow"


def test_drained_broker_serves_again_despite_a_failed_uncordon_and_an_operator_restart() -> None:
    world, reconciler = running()
    world.lost_uncordons = 3
    world.change(image="broker:2")
    while not world.brokers[2].cordoned:
        world.run(reconciler, 1)
    world.controllers.kill_node(node_of(world, 1))
    world.pass_time()
    for _ in range(6):
        world.run(world.operator(), 1)
    assert (world.lost_uncordons, world.brokers[2].cordoned) == (0, False)


def test_drained_broker_stays_cordoned_if_its_stateful_set_may_stop_it() -> None:
    world, reconciler = emptied_first()
    world.controllers.is_careful = True
    asyncio.run(reconciler.reconcile())
    world.controllers.kill_node(node_of(world, 1))
    world.pod(1)["status"]["conditions"][0]["status"] = "False"
    world.pass_time()
    world.run(reconciler, 5)
    assert world.api.of("StatefulSet")[0]["spec"]["updateStrategy"] == rolling(2)
    assert (world.brokers[2].status, world.brokers[2].cordoned) == ("ACTIVE", True)


def test_drained_broker_stays_cordoned_if_its_volume_is_deleted_with_its_pod() -> None:
    world, reconciler = emptied_first()
    world.controllers.delete_claim("wal-orders-broker-2")
    world.controllers.kill_node(node_of(world, 1))
    world.run(reconciler, 5)
    assert world.brokers[2].cordoned


def test_drained_broker_that_may_be_stopped_stays_cordoned_after_a_pause() -> None:
    world, reconciler = emptied_first()
    world.controllers.delete_claim("wal-orders-broker-2")
    world.change(brokers={"paused": [2]})
    world.run(reconciler, 2)
    world.change(brokers={})
    world.run(reconciler, 1)
    assert world.brokers[2].cordoned


def test_drained_broker_stays_cordoned_if_its_pod_is_already_deleted() -> None:
    world, reconciler = emptied_first()
    world.controllers.kill_node(node_of(world, 1))
    world.pass_time(5.0)
    world.api.remove(world.pod(2))
    asyncio.run(reconciler.reconcile())
    assert (world.brokers[2].status, world.brokers[2].cordoned) == ("ACTIVE", True)


@pytest.mark.parametrize("is_stop_asked", [False, True])
def test_brokers_own_stateful_set_decides_whether_it_may_be_stopped(is_stop_asked: bool) -> None:
    world = KubeWorld.of(zones=("a", "b"))
    world.create(zones=["a", "b"], brokers={"replicas": 4})
    world.settle(reconciler := world.operator())
    world.change(image="broker:2")
    while not world.brokers[1000].cordoned:
        world.run(reconciler, 1)
    world.controllers.is_careful = True
    if is_stop_asked:
        asyncio.run(reconciler.reconcile())
    world.controllers.kill_node(node_of(world, 1001))
    world.pod(1001)["status"]["conditions"][0]["status"] = "False"
    world.pass_time()
    world.run(reconciler, 3)
    assert (world.brokers[1000].status, world.brokers[1000].cordoned) == ("ACTIVE", is_stop_asked)


def evicted_after_a_restart_out_of_turn(world: KubeWorld, reconciler: Reconciler) -> str:
    """Return the image with which broker 2 returns. An out-of-order restart leaves the StatefulSet on OnDelete."""
    (stateful_set,) = world.api.of("StatefulSet")
    world.api.put(stateful_set | {"spec": stateful_set["spec"] | {"updateStrategy": dict(ON_DELETE)}})
    world.run(reconciler, 3)
    world.api.remove(world.pod(2), is_forced=True)
    world.pass_time()
    return image_of(world, 2)


def test_on_delete_lasts_until_the_last_pod_is_ready_on_the_new_revision() -> None:
    world, reconciler = running()
    world.change(image="broker:2")
    while not world.brokers[0].cordoned:
        world.run(reconciler, 1)
    world.controllers.full = {"n1", "n2", "n3", "n4"}
    world.run(reconciler, 8)
    assert evicted_after_a_restart_out_of_turn(world, reconciler) == "broker:2"


def test_on_delete_gives_no_broker_the_new_revision_early() -> None:
    world, reconciler = running(image="broker:1", maintenanceWindows=CLOSED)
    world.change(image="broker:2")
    world.run(reconciler, 2)
    assert evicted_after_a_restart_out_of_turn(world, reconciler) == "broker:1"


@pytest.mark.parametrize("turns", [1, 2], ids=["it stops", "it starts"])
def test_broker_paused_too_late_serves_again_before_the_next_is_drained(turns: int) -> None:
    world, reconciler = emptied_first()
    world.run(reconciler, turns)
    world.change(brokers={"paused": [2]})
    for _ in range(8):
        world.run(reconciler, 1)
        assert sum(each.cordoned for each in world.brokers.values()) <= 1
    assert (image_of(world, 2), world.brokers[2].cordoned) == ("broker:2", False)


@pytest.mark.parametrize(
    ("change", "reason"),
    [
        ({"brokers": {"config": {"log.retention.ms": "1y", "log.retention.hours": "24"}}}, "RetentionNotApplied"),
        ({"wal": {"size": "20Gi"}}, "VolumesGrow"),
    ],
)
def test_drained_broker_serves_again_while_a_later_change_halts_the_rollout(change: Object, reason: str) -> None:
    """The broker returns on an already outdated revision. The watermark would otherwise wait for its rollout to end."""
    world, reconciler = emptied_first()
    world.run(reconciler, 2)
    world.refuses, world.controllers.is_resizing = "log.retention.ms", False
    world.change(**change)
    world.run(reconciler, 5)
    assert (world.brokers[2].cordoned, world.condition("RolloutHalted")["reason"]) == (False, reason)


def test_only_other_broker_waits_for_a_drained_paused_broker() -> None:
    world = KubeWorld.of(zones=("a", "b"))
    world.create(zones=["a", "b"], brokers={"replicas": 2})
    world.settle(reconciler := world.operator())
    world.change(image="broker:2")
    while not world.brokers[1000].cordoned:
        world.run(reconciler, 1)
    world.change(brokers={"replicas": 2, "paused": [1000]})
    world.run(reconciler, 3)
    assert (world.brokers[0].status, world.brokers[0].open > 0) == ("ACTIVE", True)
    assert world.condition("RolloutHalted")["reason"] == "BrokerPaused"
    world.change(brokers={"replicas": 2})
    world.run(reconciler, 3)
    assert (world.brokers[0].open > 0, world.condition("RolloutHalted")) == (True, {})


@pytest.mark.parametrize("waits_for_node", [False, True])
def test_evicted_broker_returns_on_the_old_revision_while_new_pods_are_rejected(waits_for_node: bool) -> None:
    world, reconciler = running(brokers=with_cores(1, replicas=2))
    world.controllers.cores_max = 2
    world.change(brokers=with_cores(4, replicas=2))
    world.run(reconciler, 8, seconds=10.0)
    assert "FailedCreate" in world.condition("Ready")["message"]
    assert "FailedCreate" in world.condition("RolloutHalted")["message"]
    world.controllers.full = {each["metadata"]["name"] for each in world.api.of("Node") if waits_for_node}
    world.api.remove(world.pod(0))
    world.run(reconciler, 6, seconds=10.0)
    world.controllers.full = set()
    world.run(reconciler, 4)
    assert world.lives(0)
    world.controllers.cores_max = None
    world.settle(reconciler)
    assert {each["spec"]["containers"][0]["resources"]["requests"]["cpu"] for each in world.api.of("Pod")} == {"4"}


def test_a_scale_in_makes_room_for_a_larger_pod_that_a_quota_refuses() -> None:
    world, reconciler = running(brokers=with_cores(1, replicas=3))
    world.controllers.cores_quota = 4
    world.change(brokers=with_cores(2, replicas=3))
    world.run(reconciler, 16, seconds=10.0)
    assert "broker 1: FailedCreate" in world.condition("Ready")["message"]
    world.change(brokers=with_cores(2, replicas=2))
    restarts = RestartChecker(world)
    for _ in range(16):
        with restarts.watched({0, 1}):
            world.run(reconciler, 1)
    assert [each["spec"]["containers"][0]["resources"]["requests"]["cpu"] for each in world.api.of("Pod")] == ["2", "2"]
    assert (world.condition("Ready")["status"], restarts.broken) == ("True", [])


@pytest.mark.parametrize("fault", ["crashing", "unplaceable"])
def test_a_scale_in_frees_the_quota_of_a_broker_that_never_served(fault: str) -> None:
    world, reconciler = running(brokers=with_cores(1, replicas=2))
    getattr(world.controllers, fault).add("orders-broker-2")
    world.change(brokers=with_cores(1, replicas=3))
    world.run(reconciler, 4)
    world.controllers.cores_quota = 2
    world.api.remove(world.pod(1))
    world.run(reconciler, 6, seconds=10.0)
    assert world.pod(1) is None
    world.change(brokers=with_cores(1, replicas=2))
    world.run(reconciler, 10)
    assert (world.lives(1), world.pod(2), world.harmed) == (True, None, [])


def test_broker_scaled_away_manually_under_a_full_quota_is_drained_first() -> None:
    world, reconciler = running(brokers=with_cores(1, replicas=3))
    world.controllers.cores_quota = 4
    world.change(brokers=with_cores(2, replicas=3))
    world.run(reconciler, 16, seconds=10.0)
    assert world.brokers[2].open
    world.change(brokers=with_cores(2, replicas=2))
    (stateful_set,) = world.api.of("StatefulSet")
    stateful_set["spec"]["replicas"] = 2
    restarts = RestartChecker(world)
    for _ in range(16):
        with restarts.watched({0, 1}):
            world.run(reconciler, 1)
    assert (world.pod(2), restarts.broken) == (None, [])


def test_surplus_pod_lingers_only_while_its_stateful_set_is_halted_and_until_deleted() -> None:
    world, _ = running()
    (stateful_set,) = world.api.of("StatefulSet")
    stateful_set["spec"]["replicas"] = 2

    def lingering(*present: int) -> tuple[int, ...]:
        snapshot = Snapshot(
            resource=world.resource, stateful_sets=[stateful_set], pods=[world.pod(each) for each in present]
        )
        return _lingering(snapshot, SimpleNamespace(node_ids=lambda: [0, 1]))

    assert lingering(0, 1, 2) == ()
    assert lingering(0, 2) == (2,)
    world.api.remove(world.pod(2))
    assert lingering(0, 2) == ()
