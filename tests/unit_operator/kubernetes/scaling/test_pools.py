"""Two pools in one cluster: adding, scaling, restarting, recovering and removing each, and changing the type of WAL."""

import asyncio
from typing import Any

import pytest
from automq_operator import kube, names
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from fakes.kubernetes.reused import reused
from fakes.kubernetes.world import KubeWorld
from unit_operator.kubernetes.failover.support import node_of, until_recovered
from unit_operator.kubernetes.listeners.support import BALANCED, advertised_addresses, give_addresses
from unit_operator.kubernetes.scaling.support import serving

S3: dict[str, Any] = {"wal": {"type": "S3"}}
LARGER = {"resources": {"limits": {"memory": "4Gi"}}}
DEFAULT = "automq.default.durability"
SPOT = "aws-node-termination-handler/spot-itn"


@reused
def running(nodes: int = 6, **spec: Any) -> tuple[KubeWorld, Reconciler]:
    """Return a cluster in two zones, by default with the brokers 0 and 1000 on disks and 500 and 1500 in the bucket."""
    world = KubeWorld.of(nodes, ("a", "b"))
    given = {"zones": ["a", "b"], "brokers": {"replicas": 2}, "secondPool": S3 | {"replicas": 2}} | spec
    world.create(**{key: each for key, each in given.items() if each is not None})
    settle(world, reconciler := world.operator())
    return world, reconciler


def settle(world: KubeWorld, reconciler: Reconciler) -> None:
    """Run until three reconciles in a row have changed nothing."""
    for _ in range(30):
        before = len(world.api.writes), len(world.configured)
        world.run(reconciler, 3)
        if before == (len(world.api.writes), len(world.configured)):
            assert world.harmed == []
            return
    raise AssertionError(f"not settled: {world.status}, last writes {world.api.writes[-8:]}")


def uids(world: KubeWorld) -> dict[int, str]:
    return {each: world.pod(each)["metadata"]["uid"] for each in serving(world)}


def claims(world: KubeWorld) -> list[str]:
    return sorted(each["metadata"]["name"] for each in world.api.of("PersistentVolumeClaim"))


def test_copies_across_zones_replace_a_regional_pool() -> None:
    world, reconciler = running(secondPool=None)
    world.change(brokers={"replicas": 2, "config": {DEFAULT: "regional"}})
    settle(world, reconciler)
    assert (world.condition("PoolBlocked")["reason"], world.configs.get(DEFAULT)) == ("NoRegionalBrokers", None)
    world.copies_across_zones = True
    settle(world, reconciler)
    assert (world.condition("PoolBlocked"), world.configs[DEFAULT]) == ({}, "regional")


def test_adding_a_pool_restarts_nothing() -> None:
    world, reconciler = running(secondPool=None)
    assert "secondPool" not in world.status
    before, templates = uids(world), [each["spec"]["template"] for each in world.api.of("StatefulSet")]
    world.change(secondPool=S3 | LARGER | {"replicas": 2, "nodeSelector": {}})
    settle(world, reconciler)
    assert serving(world) == [0, 500, 1000, 1500]
    assert before.items() <= uids(world).items()
    assert all(each in [one["spec"]["template"] for one in world.api.of("StatefulSet")] for each in templates)
    assert claims(world) == ["wal-orders-broker-a-0", "wal-orders-broker-b-1000"]
    assert world.pod(1500)["spec"]["containers"][0]["resources"] == {
        "limits": LARGER["resources"]["limits"] | {"ephemeral-storage": "5Gi"},
        "requests": {"ephemeral-storage": "5Gi"},
    }
    assert "s3.wal.path=s3\n" in world.file_of(world.pod(1500))
    assert "broker.rack=b\nadvertised.listeners=INTERNAL://orders-broker2-b-1500." in world.file_of(world.pod(1500))
    status = world.status
    assert (status["replicas"], status["readyReplicas"], status["secondPool"]["readyReplicas"]) == (2, 2, 2)
    assert status["selector"].endswith(f",!{names.POOL_LABEL}"), "an HPA must measure the first pool alone"
    assert status["durability"] == {"default": "zonal", "onlyZonal": []}
    assert (world.condition("Ready")["status"], world.condition("PoolBlocked")) == ("True", {})
    writes = len(world.api.writes)
    world.run(world.operator(), 3)
    assert [each for each in world.api.writes[writes:] if "AutoMQCluster" not in str(each)] == []


def test_a_new_cluster_is_ready_only_with_both_pools() -> None:
    world = KubeWorld.of()
    world.create(brokers={"replicas": 1}, secondPool=S3 | {"replicas": 1})
    reconciler = world.operator()
    for _ in range(15):
        world.run(reconciler, 1)
        assert world.condition("Ready").get("status") != "True" or serving(world) == [0, 500]
    assert world.condition("Ready")["status"] == "True"


def test_each_pool_is_scaled_and_restarted_alone() -> None:
    world, reconciler = running()
    world.has_regional_topics = True
    before = uids(world)
    world.change(brokers={"replicas": 3}, secondPool=S3 | LARGER | {"replicas": 2})
    for _ in range(30):
        world.run(reconciler, 1)
        assert any(world.brokers[each].open and world.lives(each) for each in (500, 1500))
    assert [each for each, uid in uids(world).items() if before.get(each) != uid] == [1, 500, 1500]
    before = uids(world)
    world.change(brokers={"replicas": 2}, secondPool=S3 | LARGER | {"replicas": 1})
    settle(world, reconciler)
    assert uids(world) == {each: before[each] for each in (0, 500, 1000)}
    assert claims(world) == ["wal-orders-broker-a-0", "wal-orders-broker-b-1000"]


def test_the_only_regional_broker_is_never_drained_to_disks() -> None:
    world, reconciler = running(secondPool=S3 | {"replicas": 1})
    before = uids(world)
    world.change(version="0.4.0")
    for _ in range(35):
        world.run(reconciler, 1)
        assert not world.brokers[500].cordoned
    assert uids(world).keys() == before.keys()
    assert set(uids(world).values()).isdisjoint(before.values())
    world.controllers.taint(node_of(world, 500), SPOT)
    world.run(reconciler, 3)
    assert not world.brokers[500].cordoned


def test_a_rollout_uncordons_its_drained_regional_broker_when_another_fails() -> None:
    world, reconciler = running(zones=["a"], brokers={"replicas": 1}, secondPool=S3 | {"replicas": 3})
    world.change(secondPool=S3 | LARGER | {"replicas": 3})
    for _ in range(20):
        world.run(reconciler, 1)
        if world.brokers[501].cordoned:
            break
    assert world.brokers[501].cordoned
    assert node_of(world, 502) != node_of(world, 501)
    world.controllers.kill_node(node_of(world, 502))
    world.run(reconciler, 3)
    assert not world.brokers[501].cordoned


def test_a_spot_notice_drains_a_regional_broker_to_another() -> None:
    world, reconciler = running()
    world.has_regional_topics = True
    world.controllers.taint(node_of(world, 500), SPOT)
    world.run(reconciler, 3)
    assert (world.brokers[500].open, world.harmed) == (0, [])
    selector = world.api.objects["PodDisruptionBudget", "shop", "orders"]["spec"]["selector"]
    assert "orders-broker2-a-500" in selector["matchExpressions"][0]["values"]


@pytest.mark.parametrize("removal", [None, S3 | {"replicas": 0}], ids=["field removed", "no replicas"])
def test_a_needed_pool_keeps_all_its_brokers(removal: dict[str, Any] | None) -> None:
    world, reconciler = running()
    world.has_regional_topics = True
    before = uids(world)
    world.change(secondPool=removal, brokers={"replicas": 3})
    settle(world, reconciler := world.operator())
    assert before.items() < uids(world).items()
    assert not any(each.cordoned for each in world.brokers.values())
    assert world.condition("PoolBlocked")["reason"] == "RegionalTopics"
    world.controllers.kill_node(lost := node_of(world, 1500))
    world.controllers.taint(lost, names.OUT_OF_SERVICE)
    until_recovered(world, reconciler)
    assert uids(world)[1500] != before[1500], "a broker of the kept pool is replaced like any other"
    world.has_regional_topics = False
    settle(world, reconciler)
    assert (serving(world), world.condition("PoolBlocked")) == ([0, 1, 1000], {})
    assert world.status["durability"]["onlyZonal"] == ["__consumer_offsets"]


def test_a_pool_that_is_added_again_keeps_the_place_of_its_wals() -> None:
    world, reconciler = running()
    world.has_regional_topics = True
    before = uids(world)
    world.change(secondPool=None)
    world.run(reconciler, 2)
    world.change(secondPool={"replicas": 2, "wal": {"type": "S3", "s3": {"bucket": "elsewhere"}}})
    settle(world, reconciler)
    assert (uids(world), world.condition("PoolBlocked")["reason"]) == (before, "WALChanged")


@pytest.mark.parametrize(("first", "second", "default"), [("EBS", "S3", "regional"), ("S3", "EBS", "zonal")])
def test_the_type_of_wal_changes_in_one_edit(first: str, second: str, default: str) -> None:
    world, reconciler = running(secondPool=None, wal={"type": first})
    world.controllers.full = {each["metadata"]["name"] for each in world.api.of("Node")} - {"n1"}
    world.change(
        secondPool={"replicas": 2, "wal": {"type": second}}, brokers={"replicas": 0, "config": {DEFAULT: default}}
    )
    world.run(reconciler, 12)
    assert serving(world) == [0, 500, 1000]
    assert all(each.open for each in world.brokers.values()), "half of the new pool cannot carry the load"
    assert world.condition("PoolBlocked")["reason"] == "OtherPoolNotReady"
    world.controllers.full.clear()
    settle(world, reconciler)
    assert serving(world) == [500, 1500]
    assert claims(world) == ([] if second == "S3" else ["wal-orders-broker2-a-500", "wal-orders-broker2-b-1500"])
    assert (world.status["replicas"], world.status["durability"]["default"]) == (0, default)
    assert (world.condition("Ready")["status"], world.condition("Progressing")["status"]) == ("True", "False")


@pytest.mark.parametrize(("first", "second"), [("EBS", "S3"), ("S3", "EBS")])
def test_each_pool_fails_over_with_its_own_kind_of_adopter(first: str, second: str) -> None:
    world, reconciler = running(wal={"type": first}, secondPool={"replicas": 2, "wal": {"type": second}})
    for node_id, kind in ((0, first), (1500, second)):
        world.controllers.kill_node(lost := node_of(world, node_id))
        for _ in range(60):
            world.run(reconciler, 1)
            if found := [each for each in world.adopters() if f"-adopt-{node_id}-" in each["metadata"]["name"]]:
                break
        (adopter,) = found
        has_claim = any("persistentVolumeClaim" in each for each in adopter["spec"]["volumes"])
        assert has_claim == ("s3.wal.path=file://" in world.adopter_file_of(adopter)) == (kind == "EBS")
        world.controllers.taint(lost, names.OUT_OF_SERVICE)
        until_recovered(world, reconciler)
    assert world.harmed == []


def test_a_regional_broker_is_recovered_in_another_zone() -> None:
    world, reconciler = running(4, brokers={"replicas": 3}, secondPool=S3 | {"replicas": 2})
    for node in ("n2", "n4"):
        world.controllers.kill_node(node)
    world.run(reconciler, 40, seconds=3.0)
    assert (world.brokers[1500].open, world.brokers[1000].open > 0, world.harmed) == (0, True, [])


def test_each_pool_has_its_own_autoscaler() -> None:
    scaling = {"mode": "Watermark", "minReplicas": 2, "maxReplicas": 3, "networkBaselineMbps": 100}
    world, reconciler = running(
        autoscaling=scaling | {"networkBaselineMbps": 10_000}, secondPool=S3 | {"replicas": 2, "autoscaling": scaling}
    )
    world.traffic = 12_000_000
    world.run(reconciler, 12, seconds=15.0)
    assert serving(world) == [0, 500, 501, 1000, 1500]
    assert (world.status["scaling"]["desired"], world.status["secondPool"]["scaling"]["desired"]) == (2, 3)
    assert [each[:2] for each in world.scalings] == [(4, 5)]
    world.traffic = 0
    world.run(world.operator(), 30, seconds=30.0)
    assert serving(world) == [0, 500, 1000, 1500]


def test_both_pools_are_reachable_from_outside() -> None:
    world = KubeWorld.of()
    world.create(listeners=[BALANCED], brokers={"replicas": 1}, secondPool=S3 | {"replicas": 1})
    reconciler = world.operator()
    for _ in range(8):
        world.run(reconciler, 3)
        give_addresses(world, "example")
    assert advertised_addresses(world) == ["lb0.example:9094", "lb500.example:9094"]


def test_a_cluster_is_deleted_with_the_volumes_of_its_second_pool() -> None:
    world, reconciler = running(**S3, secondPool={"replicas": 2}, deletionPolicy="Delete")
    assert len(claims(world)) == 2
    asyncio.run(world.api.delete(kube.CLUSTER, "shop", "orders", world.resource["metadata"]["uid"]))
    world.run(reconciler, 30)
    assert (world.api.of("AutoMQCluster"), world.api.of("Pod"), claims(world)) == ([], [], [])
    assert all(each.clean for each in world.brokers.values())
