"""Brokers and adopters that run but make no progress: a corrected resource reaches them and stops nothing that works."""

import pytest
from automq_broker.contract.admin import BrokerStatus
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.rollout.support import (
    BAD,
    FIRST,
    GOOD,
    HANGING,
    at,
    cluster,
    forget_previous_revision,
    images,
    lose_node_of,
    restarted,
    uids,
    until_settled,
)

pytestmark = pytest.mark.thorough


def denied(**spec: object) -> tuple[KubeWorld, Reconciler]:
    """Return a cluster whose brokers have served and whose key is revoked."""
    world, reconciler = cluster(image=FIRST, **spec)
    world.settle(reconciler)
    world.controllers.denied_images.add(FIRST)
    return world, reconciler


def waits(world: KubeWorld) -> str:
    return " ".join(each["reason"] for each in world.status["blocked"])


@pytest.mark.parametrize("replicas", [1, 3])
@pytest.mark.parametrize("then", [GOOD, FIRST], ids=["another", "the one before"])
def test_rollout_stuck_on_a_broker_that_never_serves_resumes_with_a_new_revision(then: str, replicas: int) -> None:
    world, reconciler = cluster(image=FIRST, brokers={"replicas": replicas})
    world.settle(reconciler)
    world.change(image=HANGING)
    world.run(reconciler, 20)
    stuck = uids(world)
    world.run(reconciler, 20, seconds=30)
    assert uids(world) == stuck, "in the same form it would wait for the same"
    world.change(image=then)
    world.run(reconciler, 60)
    world.settle(reconciler)
    assert images(world) == {then}
    assert not any(each.cordoned for each in world.brokers.values())
    assert world.harmed == []


def test_new_revision_is_enough_for_a_new_cluster_whose_brokers_never_serve() -> None:
    world, reconciler = cluster(image=HANGING)
    world.run(reconciler, 10)
    before = uids(world)
    world.change(image=GOOD)
    world.run(reconciler, 10)
    assert uids(world) == before, "a start may take its time"
    until_settled(world, reconciler)
    assert images(world) == {GOOD}


def test_broker_that_never_serves_is_recreated_without_the_serving_ones_above_it() -> None:
    world, reconciler = cluster(image=FIRST)
    world.settle(reconciler)
    pod = world.pod(0)
    pod["spec"]["containers"][0]["image"] = HANGING
    world.controllers._end(pod, 0)
    world.run(reconciler, 10, seconds=10)
    before = uids(world)
    world.change(image=GOOD)
    for _ in range(30):
        world.run(reconciler, 1)
        if uids(world).get(0, before[0]) != before[0]:
            break
    assert [uids(world)[node] for node in (1, 2)] == [before[node] for node in (1, 2)]
    assert world.pod(0)["spec"]["containers"][0]["image"] == GOOD
    world.run(reconciler, 60)
    assert images(world) == {GOOD}


@pytest.mark.parametrize(("then", "count"), [(GOOD, 3), (HANGING, 1), (FIRST, 0)])
def test_denied_brokers_get_a_new_revision_undrained_as_long_as_it_serves(then: str, count: int) -> None:
    world, reconciler = cluster(image=FIRST)
    world.settle(reconciler)
    before = uids(world)
    world.controllers.denied_images.add(FIRST)
    world.change(image=then)
    for _ in range(50):
        world.run(reconciler, 1, seconds=5)
        assert sum(not world.lives(node) for node in range(3)) <= 1
    assert sum(uids(world)[node] != before[node] for node in range(3)) == count


def test_unschedulable_revision_costs_one_serving_broker() -> None:
    world, reconciler = denied()
    before = uids(world)
    world.change(image=GOOD, brokers={"replicas": 3, "resources": {"requests": {"cpu": "100"}}})
    world.run(reconciler, 60, seconds=5)
    assert len(restarted(world, before)) == 1
    assert "may still serve" in waits(world)


def test_brokers_restart_one_at_a_time_even_if_none_responds_to_the_operator(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    world, reconciler = denied()
    before = uids(world)
    monkeypatch.setattr("fakes.kubernetes.world.Brokers._answering", lambda *_: [])
    world.change(image=HANGING)
    world.run(reconciler, 60, seconds=5)
    assert len(restarted(world, before)) == 1


def test_broker_that_cannot_upload_its_wal_keeps_the_pod_holding_its_deleted_volume() -> None:
    world, reconciler = denied()
    before = uids(world)
    world.controllers.delete_claim("wal-orders-broker-0")
    world.change(image=GOOD)
    world.run(reconciler, 80, seconds=5)
    assert restarted(world, before) == [1, 2]
    assert "its volume was deleted" in waits(world)
    assert "delete its pod" in world.condition("VolumeDeleted")["message"]


def test_a_lone_broker_whose_volume_was_deleted_is_restarted_only_when_another_has_its_partitions() -> None:
    world, reconciler = cluster(image=FIRST, brokers={"replicas": 1})
    world.settle(reconciler)
    before = uids(world)
    world.controllers.delete_claim("wal-orders-broker-0")
    world.change(image=GOOD)
    world.run(reconciler, 20, seconds=5)
    assert restarted(world, before) == []
    assert world.condition("RolloutHalted")["reason"] == "VolumeDeleted"
    world.change(brokers={"replicas": 2})
    world.run(reconciler, 40, seconds=5)
    assert images(world) == {GOOD}


@pytest.mark.parametrize("replicas", [1, 3])
@pytest.mark.parametrize("image", [FIRST, GOOD], ids=["as it is", "another form is wanted"])
def test_a_broker_that_crashes_keeps_the_pod_that_holds_its_deleted_volume(replicas: int, image: str) -> None:
    world, reconciler = cluster(image=FIRST, brokers={"replicas": replicas})
    world.settle(reconciler)
    key = "PersistentVolumeClaim", "shop", "wal-orders-broker-0"
    claim = world.api.objects[key]
    world.controllers.crashing = {"orders-broker-0"}
    world.pass_time()
    world.controllers.delete_claim(key[2])
    world.change(image=image)
    world.run(reconciler, 40, seconds=5)
    assert world.api.objects[key]["metadata"]["uid"] == claim["metadata"]["uid"]
    assert "delete its pod" in world.condition("VolumeDeleted")["message"]
    world.controllers.crashing = set()
    world.change(brokers={"replicas": 3})
    world.run(reconciler, 80, seconds=5)
    assert (images(world), world.condition("VolumeDeleted")) == ({image}, {})
    assert world.condition("Ready")["status"] == "True"


def test_brokers_starting_in_a_bucket_outage_do_not_get_a_halted_rollouts_revision() -> None:
    world, reconciler = cluster(image=FIRST)
    world.settle(reconciler)
    world.change(image=BAD)
    world.run(reconciler, 30)
    before = uids(world)
    world.controllers.hanging_images.add(FIRST)
    for node in (0, 1):
        world.controllers._end(world.pod(node), 1)
    world.run(reconciler, 60, seconds=5)
    assert restarted(world, before) == []
    assert "no broker is ready on that revision" in waits(world)


def test_broker_that_fails_on_every_revision_does_not_block_the_others_correction() -> None:
    world, reconciler = cluster(image=HANGING)
    world.controllers.crashing.add("orders-broker-2")
    world.run(reconciler, 10)
    world.change(image=GOOD)
    world.run(reconciler, 80, seconds=10)
    assert [world.lives(node) for node in range(3)] == [True, True, False]


def test_broker_that_is_recovering_its_wal_is_left_alone(monkeypatch: pytest.MonkeyPatch) -> None:
    world, reconciler = cluster(image=FIRST)
    world.settle(reconciler)
    world.pod(0)["spec"]["containers"][0]["image"] = HANGING
    world.controllers._end(world.pod(0), 1)
    before = uids(world)
    world.change(image=GOOD)
    monkeypatch.setattr(KubeWorld, "_follow", lambda _: None)
    world.brokers[0].status = BrokerStatus.RECOVERING
    world.run(reconciler, 20, seconds=10)
    assert restarted(world, before) == []


@pytest.mark.parametrize("then", [FIRST, HANGING], ids=["corrected", "as it is"])
def test_a_scale_in_takes_a_broker_that_runs_and_never_serves(then: str) -> None:
    world, reconciler = cluster(image=FIRST)
    world.settle(reconciler)
    world.change(image=HANGING)
    world.run(reconciler, 20)
    assert not world.lives(2)
    world.change(image=then, brokers={"replicas": 2})
    world.run(reconciler, 40, seconds=5)
    assert sorted(uids(world)) == [0, 1]


def test_a_broker_that_waits_on_the_volume_that_its_adopter_waits_for_gets_the_correction() -> None:
    world, reconciler = cluster(image=GOOD)
    world.settle(reconciler)
    pod = world.pod(0)
    world.controllers.crashing.add(pod["metadata"]["name"])
    while not world.adopters():
        world.run(reconciler, 1)
    pod["spec"]["containers"][0]["image"] = HANGING
    world.controllers.crashing.clear()
    world.pass_time()
    world.run(reconciler, 10)
    assert world.adopters()
    world.change(image=FIRST)
    until_settled(world, reconciler)


def test_an_adopter_that_waits_for_a_bucket_at_a_wrong_address_gets_the_correction() -> None:
    world, reconciler = cluster(image=FIRST)
    world.settle(reconciler)
    world.change(image=HANGING)
    world.run(reconciler, 20)
    forget_previous_revision(world, reconciler)
    lose_node_of(world, 0)
    world.run(reconciler, 30, seconds=5)
    assert [each["status"]["phase"] for each in world.adopters()] == ["Running"]
    world.change(image=FIRST)
    world.run(reconciler, 30)
    assert world.brokers[0].status in ("STOPPED", "RECOVERING", "ACTIVE")
    until_settled(world, reconciler)
    assert world.harmed == []


def test_adopter_on_the_revision_of_ready_brokers_may_take_long(monkeypatch: pytest.MonkeyPatch) -> None:
    world, reconciler = cluster(image=FIRST)
    world.settle(reconciler)
    monkeypatch.setattr(KubeWorld, "_drain", lambda *_: None)
    lose_node_of(world, 0)
    world.run(reconciler, 10)
    (before,) = (each["metadata"]["uid"] for each in world.adopters())
    world.change(image=BAD)
    world.run(reconciler, 30, seconds=10)
    assert [each["metadata"]["uid"] for each in world.adopters()] == [before]


@pytest.mark.parametrize(
    ("change", "count"),
    [({"storage": at("new.example")}, 3), ({"storage": at("typo.example")}, 1), ({"image": GOOD}, 0)],
    ids=["its new address", "a wrong address", "another change"],
)
def test_ready_brokers_without_a_bucket_restart_undrained_only_for_a_new_endpoint(
    change: dict[str, object], count: int
) -> None:
    world, reconciler = cluster(image=FIRST, storage=at("old.example"))
    world.settle(reconciler)
    before = uids(world)
    world.controllers.dead_endpoints = {"old.example": world.api.now, "typo.example": 0.0}
    world.change(**change)
    for _ in range(80):
        world.run(reconciler, 1, seconds=5)
        assert sum(not world.lives(node) for node in range(3)) <= 1
    assert len(restarted(world, before)) == count
    assert (world.condition("Progressing")["status"] == "False") == (count == 3)


def test_moved_store_is_reported_as_such_and_not_as_unready_brokers() -> None:
    world, reconciler = cluster(image=FIRST, storage=at("old.example"))
    world.settle(reconciler)
    world.controllers.dead_endpoints = {"old.example": world.api.now}
    world.change(storage=at("new.example"))
    world.run(reconciler, 4, seconds=10)
    assert world.condition("Ready")["reason"] == "BucketMoved"
    world.run(reconciler, 4, seconds=10)
    notes = " ".join(each["note"] for each in world.api.of("Event"))
    assert "its bucket has failed at the former address" in notes
    assert "not been ready" not in notes


def test_running_unready_brokers_are_reported_with_where_to_look() -> None:
    world, reconciler = cluster(image=HANGING)
    world.run(reconciler, 20, seconds=5)
    reported = world.condition("Ready")
    assert reported["reason"] == "BrokerNotReady"
    assert "storage.s3" in reported["message"]


@pytest.mark.parametrize(("then", "count"), [(GOOD, 2), (HANGING, 1)])
@pytest.mark.parametrize("silent", [0, 2])
def test_unresponsive_node_does_not_keep_a_new_key_from_the_other_brokers(silent: int, then: str, count: int) -> None:
    """Proof of the node's death may wait overnight for an administrator, and its adopter needs the other brokers."""
    world, reconciler = denied()
    before = uids(world)
    world.controllers.kill_node(world.pod(silent)["spec"]["nodeName"])
    world.change(image=then, failover={"unattended": False})
    world.run(reconciler, 30, seconds=20)
    assert (len(restarted(world, before)), uids(world)[silent]) == (count, before[silent])
