"""Watermark scaling while administrators change its bounds, drain brokers and pause them, and while brokers crash."""

import pytest
from automq_operator.observe.fields import is_ready
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.cluster.support import orphan_all, running
from unit_operator.kubernetes.listeners.support import CLOSED
from unit_operator.kubernetes.rollout.support import image_of
from unit_operator.kubernetes.scaling.support import carry, carrying, fill_every_node, images, watermarked


def bound(world: KubeWorld, least: int, most: int) -> None:
    world.change(autoscaling=world.resource["spec"]["autoscaling"] | {"minReplicas": least, "maxReplicas": most})


def changes(world: KubeWorld) -> list[tuple[int, int]]:
    return [each[:2] for each in world.scalings]


@pytest.mark.thorough
@pytest.mark.parametrize("most", [6, 12], ids=["pinned", "a higher minimum"])
def test_brokers_added_for_a_peak_stay_until_the_load_falls(most: int) -> None:
    world, reconciler = watermarked("abc", 3)
    bound(world, 6, most)
    carry(world, reconciler, 1.5, minutes=2)
    bound(world, 3, 12)
    carry(world, reconciler := world.operator(), 4.2, minutes=2)
    assert (len(carrying(world)), changes(world)) == (6, [])
    carry(world, reconciler, 1.5, minutes=7)
    assert changes(world) == [(6, 5)]


def test_brokers_that_a_lower_maximum_took_away_do_not_come_back_without_load() -> None:
    world, reconciler = watermarked("abc", 3)
    carry(world, reconciler, 2.6, minutes=3)
    bound(world, 3, 4)
    carry(world, reconciler, 2.0, minutes=3)
    assert (changes(world), world.status["scaling"]["desired"]) == ([(3, 5)], 4)
    bound(world, 3, 12)
    carry(world, reconciler, 2.0, minutes=2)
    assert len(world.api.of("Pod")) == 4


def test_manually_drained_broker_does_not_hide_the_load_of_the_others() -> None:
    world, reconciler = watermarked("a", 3)
    world.brokers[0].cordoned = True
    carry(world, reconciler, 1.7, minutes=3)
    assert (changes(world), carrying(world)) == ([(3, 4)], [1, 2, 3])


@pytest.mark.sampled(1)
@pytest.mark.parametrize(("drained", "left"), [(0, [1, 2]), (2, [0, 1])])
def test_scale_in_does_not_count_on_a_manually_drained_broker(drained: int, left: list[int]) -> None:
    world, reconciler = watermarked("a", 3)
    bound(world, 2, 12)
    world.brokers[drained].cordoned = True
    carry(world, reconciler, 0.76, minutes=8)
    assert (carrying(world), changes(world)) == (left, [(3, 2)] if drained == 2 else [])


def test_the_load_from_before_new_brokers_got_their_nodes_adds_no_more() -> None:
    world, reconciler = watermarked("a", 3)
    fill_every_node(world)
    carry(world, reconciler, 2.9, minutes=5)
    world.controllers.full = set()
    for _ in range(12):
        world.traffic = 2.9 * 12_500_000 / len(carrying(world))
        world.run(reconciler, 1, seconds=10.0)
    assert (changes(world), len(carrying(world))) == ([(3, 5)], 5)


@pytest.mark.thorough
def test_scale_in_blocked_by_a_paused_broker_does_not_block_a_scale_out() -> None:
    world, reconciler = watermarked("a", 2)
    carry(world, reconciler, 2.3, minutes=3)
    world.change(brokers={"replicas": 2, "paused": [3]})
    carry(world, reconciler, 0.4, minutes=22)
    assert (changes(world), carrying(world)) == ([(2, 4), (4, 3), (3, 2)], [0, 1, 3])
    carry(world, reconciler, 0.4, minutes=6)
    assert world.condition("ScalingLimited")["message"] == "broker 2 is no longer wanted, and has not been stopped yet"
    carry(world, reconciler, 2.7, minutes=4)
    assert carrying(world) == [0, 1, 2, 3]


@pytest.mark.thorough
def test_scale_in_blocked_by_a_paused_broker_does_not_block_other_zones_rollout() -> None:
    world = KubeWorld.of(nodes=6, zones=("a", "b"))
    world.create(zones=["a", "b"], brokers={"replicas": 5})
    world.settle(reconciler := world.operator())
    world.change(image="broker:2", brokers={"replicas": 2, "paused": [2]})
    world.run(reconciler, 25)
    assert [each for each in (0, 1, 2, 1000) if image_of(world, each) == "broker:2"] == [1000]
    assert world.condition("RolloutHalted")["reason"] == "BrokerPaused"


def test_watermark_starts_at_the_replicas_that_come_with_the_mode_change() -> None:
    world, reconciler = running()
    assert "desired" not in world.status["scaling"]
    world.change(autoscaling={"mode": "Watermark", "minReplicas": 2}, brokers={"replicas": 4})
    world.settle(reconciler)
    assert (world.status["scaling"]["desired"], len(carrying(world))) == (4, 4)


def grown() -> KubeWorld:
    """Return a cluster of seven brokers at 64 %."""
    world, reconciler = watermarked("abc", 3)
    carry(world, reconciler, 4.5, minutes=7)
    assert changes(world) == [(3, 5), (5, 7)]
    return world


def apply_anew(world: KubeWorld, **changed: object) -> None:
    """Delete the resource with orphaning while no operator runs, and create it again without a status."""
    before = world.api.objects.pop(("AutoMQCluster", "shop", "orders"))
    world.create(**before["spec"] | changed)


@pytest.mark.thorough
@pytest.mark.parametrize("left", ["StatefulSets", "pods alone"])
def test_resource_without_a_status_resumes_from_the_current_broker_count(left: str) -> None:
    world = grown()
    apply_anew(world)
    if left == "pods alone":
        orphan_all(world)
    for _ in range(8):
        world.run(world.operator(), 1)
        assert len(carrying(world)) == 7
    assert world.status["scaling"]["desired"] == 7


@pytest.mark.thorough
def test_broker_count_is_resumed_if_the_resource_is_applied_paused() -> None:
    world = grown()
    apply_anew(world, paused=True)
    world.run(world.operator(), 3)
    world.change(paused=False)
    world.run(world.operator(), 8)
    assert len(carrying(world)) == 7


@pytest.mark.thorough
def test_resumed_broker_count_stays_within_the_bounds() -> None:
    world = grown()
    apply_anew(world, autoscaling=world.resource["spec"]["autoscaling"] | {"maxReplicas": 6})
    world.run(world.operator(), 8)
    assert (world.status["scaling"]["desired"], len(carrying(world))) == (6, 6)


def test_broker_count_is_not_resumed_in_external_mode() -> None:
    world = grown()
    apply_anew(world, autoscaling={"mode": "External"}, paused=True)
    world.run(world.operator(), 3)
    assert "desired" not in world.status["scaling"]


def test_broker_count_is_not_resumed_if_the_brokers_have_stopped() -> None:
    world, _ = watermarked("abc", 3)
    apply_anew(world, brokers={"replicas": 5})
    for each in world.api.of("StatefulSet"):
        each["spec"]["replicas"] = 0
    world.settle(world.operator())
    assert len(carrying(world)) == 5


def test_broker_count_is_not_resumed_from_an_interrupted_first_creation() -> None:
    world = KubeWorld.of(nodes=6, zones=("a", "b"))
    world.create(zones=["a", "b"], brokers={"replicas": 6}, autoscaling={"mode": "Watermark", "minReplicas": 2})
    world.run(world.operator(), 2)
    del world.status["scaling"]
    world.api.remove(world.api.of("StatefulSet")[1])
    for pod in world.api.of("Pod"):
        world.api.remove(pod, is_forced=True)
    world.settle(world.operator())
    assert len(carrying(world)) == 6


@pytest.mark.sampled(0, ci=1)
@pytest.mark.parametrize("wal", ["EBS", "S3"])
def test_a_broker_that_keeps_crashing_does_not_keep_others_from_being_added(wal: str) -> None:
    world, reconciler = watermarked("ab", 4, wal={"type": wal})
    world.controllers.crashing = {"orders-broker-a-0"}
    world.run(reconciler, 14, seconds=10.0)
    assert (world.brokers[0].open, world.condition("ScalingLimited")["reason"]) == (0, "Busy")
    carry(world, reconciler, 2.7, minutes=2)
    assert changes(world) == [], "it may be back in a moment"
    carry(world, reconciler, 2.7, minutes=6)
    assert (changes(world), len(carrying(world)), world.harmed) == ([(4, 6)], 5, [])


@pytest.mark.thorough
def test_crashing_broker_does_not_block_a_scale_in() -> None:
    world, reconciler = running(brokers={"replicas": 4})
    world.controllers.crashing = {"orders-broker-0"}
    world.run(reconciler, 18, seconds=10.0)
    world.change(brokers={"replicas": 3})
    world.run(reconciler, 20, seconds=15.0)
    assert (len(world.api.of("Pod")), carrying(world), world.harmed) == (3, [1, 2], [])


@pytest.mark.thorough
def test_feature_levels_wait_for_a_crashing_broker() -> None:
    world, reconciler = running(featureUpgrades="Automatic")
    world.controllers.crashing = {"orders-broker-0"}
    world.run(reconciler, 18, seconds=10.0)
    world.features_available = {"transaction.version": 2}
    world.run(reconciler, 20, seconds=15.0)
    assert world.features_available
    world.controllers.crashing = set()
    world.settle(reconciler)
    assert not world.features_available


def test_in_a_single_zone_brokers_are_added_beside_one_that_keeps_crashing() -> None:
    world, reconciler = watermarked("a", 3)
    world.controllers.crashing = {"orders-broker-a-0"}
    carry(world, reconciler, 1.8, minutes=10)
    assert (changes(world), carrying(world), world.harmed) == ([(3, 4)], [1, 2, 3], [])


@pytest.mark.thorough
def test_brokers_are_added_beside_a_crashing_one_after_another_has_recovered() -> None:
    world, reconciler = watermarked("a", 3)
    world.controllers.crashing = {"orders-broker-a-1"}
    carry(world, reconciler, 1.0, minutes=2)
    world.controllers.crashing = set()
    carry(world, reconciler, 1.5, minutes=6)
    assert {(each["broker"], each["stage"]) for each in world.status["recoveries"]} == {(1, "done")}
    world.controllers.crashing = {"orders-broker-a-0"}
    carry(world, reconciler, 1.8, minutes=10)
    assert (changes(world), carrying(world)) == ([(3, 4)], [1, 2, 3])


@pytest.mark.thorough
def test_no_broker_is_added_beside_an_unschedulable_one_that_was_taken_over() -> None:
    world, reconciler = watermarked("a", 3)
    world.controllers.crashing = {"orders-broker-a-0"}
    carry(world, reconciler, 1.0, minutes=8)
    fill_every_node(world)
    world.api.remove(world.pod(0))
    carry(world, reconciler, 1.8, minutes=10)
    assert (changes(world), world.condition("ScalingLimited")["reason"]) == ([], "Limit")


@pytest.mark.thorough
def test_no_more_brokers_are_added_once_a_new_one_crashes_too() -> None:
    world, reconciler = watermarked("a", 3)
    world.controllers.crashing = {"orders-broker-a-0"}
    carry(world, reconciler, 1.8, minutes=10)
    world.controllers.crashing.add("orders-broker-a-3")
    carry(world, reconciler, 1.8, minutes=12)
    assert (changes(world), world.condition("ScalingLimited")["reason"]) == ([(3, 4)], "Limit")


@pytest.mark.thorough
def test_a_dip_after_a_long_pause_is_not_taken_for_a_whole_window() -> None:
    world = grown()
    carry(world, reconciler := world.operator(), 4.5, minutes=2)
    world.change(paused=True)
    carry(world, reconciler, 4.5, minutes=10)
    carry(world, reconciler, 1.0, minutes=1)
    world.change(paused=False)
    carry(world, reconciler, 1.0, minutes=3)
    assert changes(world)[2:] == []
    carry(world, reconciler, 1.0, minutes=3)
    assert changes(world)[2:] == [(7, 6)]


@pytest.mark.thorough
def test_a_broker_that_does_not_start_while_partitions_wait_for_it_still_holds_up_a_scale_in() -> None:
    world, reconciler = running(brokers={"replicas": 4}, wal={"type": "S3"})
    world.controllers.crashing = {"orders-broker-0"}
    world.run(reconciler, 14, seconds=10.0)
    world.brokers[0].assigned = 4
    world.change(brokers={"replicas": 3})
    world.run(reconciler, 20, seconds=15.0)
    assert carrying(world) == [1, 2, 3]


def test_empty_suspected_broker_blocks_a_scale_in() -> None:
    world, reconciler = running(brokers={"replicas": 4}, failover={"unattended": False})
    world.brokers[0].cordoned = True
    world.run(reconciler, 1)
    world.controllers.freeze_node(world.pod(0)["spec"]["nodeName"])
    world.run(reconciler, 2)
    world.change(brokers={"replicas": 3})
    world.run(reconciler, 20, seconds=15.0)
    assert carrying(world) == [1, 2, 3]


@pytest.mark.thorough
def test_registering_before_each_crash_does_not_restart_the_wait() -> None:
    world, reconciler = watermarked("a", 4)
    bound(world, 3, 12)
    world.controllers.crashing = crashing = {"orders-broker-a-0"}
    world.run(reconciler, 14, seconds=10.0)
    for _ in range(3):
        # The kubelet's longest backoff is over: the container runs, gets an epoch, and exits during WAL recovery.
        world.controllers.crashing = set()
        world.controllers.step()
        world.run(reconciler, 1)
        assert world.brokers[0].status == "RECOVERING"
        world.controllers.crashing = crashing
        world.pass_time()
        carry(world, reconciler, 0.3, minutes=5)
    assert (changes(world), carrying(world), world.harmed) == ([(4, 3)], [1, 2], [])
    assert len(world.status["recoveries"]) == 1
    world.controllers.crashing = set()
    world.settle(reconciler)
    assert (world.status["recovering"], carrying(world)) == (0, [0, 1, 2])


@pytest.mark.thorough
def test_scale_in_that_would_leave_only_a_crashing_broker_drains_no_other() -> None:
    world, reconciler = running()
    world.controllers.crashing = {"orders-broker-0"}
    world.run(reconciler, 36, seconds=10.0)
    world.change(brokers={"replicas": 1})
    world.run(reconciler, 10, seconds=10.0)
    assert carrying(world) == [1, 2]
    assert any("but broker 0 is being recovered" in each["reason"] for each in world.status["blocked"])
    world.controllers.crashing = set()
    world.settle(reconciler)
    assert (len(world.api.of("Pod")), carrying(world), world.harmed) == (1, [0], [])


# --- Watermark scaling while a rollout is halted.


def half_rolled(replicas):
    world, reconciler = watermarked("a", replicas, low=0.2, image="broker:1")
    world.change(image="broker:2")
    world.run(reconciler, 2)
    world.change(maintenanceWindows=CLOSED)
    world.run(reconciler, 30)
    assert images(world).count("broker:2") == 1
    return world, reconciler


@pytest.mark.thorough
def test_brokers_are_added_while_an_updated_one_becomes_unready():
    world, reconciler = half_rolled(3)
    world.controllers.unready_images = {"broker:2"}
    carry(world, reconciler, 2.9, minutes=6)
    assert len(carrying(world)) > 3


@pytest.mark.thorough
def test_last_ready_broker_is_not_removed():
    world, reconciler = half_rolled(2)
    world.controllers.unready_images = {"broker:1"}
    scaling = world.resource["spec"]["autoscaling"] | {"minReplicas": 1}
    world.change(autoscaling=scaling, brokers={"replicas": 2, "paused": [0]})
    carry(world, reconciler, 0.05, minutes=20)
    assert world.status["scaling"]["desired"] == 2
    assert sum(map(is_ready, world.api.of("Pod"))) == 1


@pytest.mark.thorough
def test_rollout_slot_of_a_removed_broker_does_not_last_as_long_as_a_pause():
    world, reconciler = watermarked("a", 3)
    world.controllers.missing_images = {"broker:2"}
    world.change(image="broker:2")
    world.run(reconciler, 15)
    scaling = world.resource["spec"]["autoscaling"] | {"minReplicas": 2}
    world.change(brokers={"replicas": 3, "paused": [1]}, autoscaling=scaling | {"maxReplicas": 2})
    world.run(reconciler, 20, seconds=20)
    world.controllers.missing_images = set()
    world.change(autoscaling=scaling)
    carry(world, reconciler, 1.9, minutes=8)
    assert len(carrying(world)) > 2


@pytest.mark.thorough
def test_brokers_are_added_beside_a_last_broker_that_the_rollout_spares():
    world, reconciler = watermarked("ab", 3, low=0.2)
    world.controllers.missing_images = {"broker:2"}
    world.change(image="broker:2", brokers={"replicas": 3, "paused": [1000]})
    world.run(reconciler, 15)
    scaling = world.resource["spec"]["autoscaling"] | {"minReplicas": 1}
    world.change(autoscaling=scaling | {"maxReplicas": 2})
    while not world.brokers[0].cordoned:
        world.run(reconciler, 1, seconds=10)
    world.change(autoscaling=scaling | {"maxReplicas": 1}, brokers={"replicas": 3, "paused": []})
    world.run(reconciler, 20, seconds=10)
    world.controllers.missing_images = set()
    world.change(autoscaling=scaling)
    carry(world, reconciler, 0.95, minutes=15)
    assert len(carrying(world)) == 2
