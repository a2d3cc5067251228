"""The lifecycle of a cluster in Kubernetes: creation, steady state, changes and scaling."""

import asyncio
import copy
from contextlib import suppress

import pytest
from automq_operator import names
from automq_operator.kube import ConflictError, Object, UnavailableError
from automq_operator.observe.pods import brokers as pods
from fakes.kubernetes.reused import reused
from fakes.kubernetes.world import S3, KubeWorld


@reused
def running(**spec: object) -> tuple[KubeWorld, object]:
    world = KubeWorld.of()
    world.create(**spec)
    reconciler = world.operator()
    world.settle(reconciler)
    return world, reconciler


def test_a_resource_becomes_brokers_that_serve() -> None:
    world, _ = running()
    assert [broker.status for broker in world.brokers.values()] == ["ACTIVE"] * 3
    status = world.status
    assert (status["replicas"], status["readyReplicas"], status["clusterId"]) == (3, 3, "kafka-1")
    assert status["bootstrap"] == "orders-bootstrap.shop.svc:9092"
    assert status["zones"] == [{"name": "", "base": 0}]
    assert world.condition("Degraded")["status"] == "False"


def test_converged_cluster_gets_no_writes() -> None:
    world, reconciler = running()
    before = len(world.api.writes)
    objects = copy.deepcopy(world.api.objects)
    world.run(reconciler, 30, seconds=1.0)
    assert world.api.writes[before:] == []
    world.run(world.operator(), 5)
    assert world.api.writes[before:] == [], "nor does a fresh operator find anything to do"
    assert set(world.api.objects) == set(objects)


def test_volumes_are_kept_when_their_pvcs_are_deleted() -> None:
    world, _ = running()
    policies = [each["spec"]["persistentVolumeReclaimPolicy"] for each in world.api.of("PersistentVolume")]
    assert policies == ["Retain"] * 3


def test_external_changes_are_reverted() -> None:
    world, reconciler = running()
    service = world.api.objects["Service", "shop", "orders-bootstrap"]
    service["spec"]["ports"][0]["port"] = 1
    del world.api.objects["PodDisruptionBudget", "shop", "orders"]
    world.settle(reconciler)
    assert world.api.objects["Service", "shop", "orders-bootstrap"]["spec"]["ports"][0]["port"] == 9092
    assert ("PodDisruptionBudget", "shop", "orders") in world.api.objects


def test_deleted_secret_is_restored_with_the_values_that_running_brokers_use() -> None:
    world, reconciler = running()
    key = ("Secret", "shop", "orders-internal")
    before = world.api.objects.pop(key)
    world.api.now += 301
    world.run(reconciler, 3)
    assert world.api.objects[key]["data"] == before["data"]


@pytest.mark.thorough
def test_cluster_scales_one_drained_broker_at_a_time_and_deletes_clean_volumes() -> None:
    world, reconciler = running()
    world.change(brokers={"replicas": 5})
    world.settle(reconciler)
    assert len(world.api.of("PersistentVolumeClaim")) == 5
    world.change(brokers={"replicas": 3})
    seen = set()
    for _ in range(60):
        world.run(reconciler, 1)
        stateful_set = world.api.of("StatefulSet")[0]
        seen.add(stateful_set["spec"]["replicas"])
        for node_id in range(stateful_set["spec"]["replicas"], 5):
            assert world.registered(node_id).open == 0, "it is emptied before it is stopped"
    assert seen == {5, 4, 3}
    assert sorted(each["metadata"]["name"] for each in world.api.of("PersistentVolumeClaim")) == [
        f"wal-orders-broker-{each}" for each in range(3)
    ]
    assert world.harmed == []


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_all_brokers_are_updated_after_a_scale_in() -> None:
    world, reconciler = running(brokers={"replicas": 4})
    world.change(brokers={"replicas": 3})
    world.settle(reconciler)
    world.change(brokers={"replicas": 3, "config": {"num.partitions": "7"}})
    before = uids(world)
    world.run(reconciler, 120)
    assert before.items().isdisjoint(uids(world).items())
    assert world.condition("Progressing")["status"] == "False"


def test_draining_broker_is_polled_frequently() -> None:
    """No event reports partition moves. With the usual 30 s interval, a rollout of three brokers would take two minutes."""
    world, reconciler = running(brokers={"replicas": 4})
    assert not asyncio.run(reconciler.reconcile())
    world.change(brokers={"replicas": 3})
    for _ in range(3):
        assert asyncio.run(reconciler.reconcile())
        world.brokers[3].open = world.brokers[3].assigned = 4


def test_a_volume_that_is_not_known_to_be_clean_stays_and_is_named() -> None:
    world, reconciler = running()
    world.change(brokers={"replicas": 2})
    for _ in range(40):
        world.run(reconciler, 1)
        if world.brokers[2].status == "STOPPED":
            world.brokers[2].clean = False
    assert len(world.api.of("PersistentVolumeClaim")) == 3
    assert "2" in world.condition("WALRetained")["message"]


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_settings_change_restarts_one_broker_at_a_time_from_the_highest_down() -> None:
    world, reconciler = running()
    before = {node: world.pod(node)["metadata"]["uid"] for node in range(3)}
    world.change(brokers={"replicas": 3, "config": {"num.partitions": "7"}})
    order = []
    for _ in range(120):
        world.run(reconciler, 1)
        down = [node for node, broker in world.brokers.items() if broker.status != "ACTIVE"]
        assert len(down) <= 1
        for node in range(3):
            pod = world.pod(node)
            if pod is not None and pod["metadata"]["uid"] != before[node] and node not in order:
                order.append(node)
    assert order == [2, 1, 0]
    world.settle(reconciler)
    assert len(world.api.of("ConfigMap")) == 1, "the old configuration is gone"
    assert not any(broker.cordoned for broker in world.brokers.values())
    assert world.api.of("StatefulSet")[0]["spec"]["updateStrategy"]["rollingUpdate"]["partition"] == 100_000


def uids(world: KubeWorld) -> dict[int, str]:
    return {node: world.pod(node)["metadata"]["uid"] for node in range(3)}


@pytest.mark.thorough
def test_one_broker_is_restarted_by_an_annotation_of_its_pod_and_only_once() -> None:
    world, reconciler = running()
    before = uids(world)
    world.pod(1)["metadata"]["annotations"][names.RESTART_BROKER] = "true"
    for _ in range(60):
        world.run(reconciler, 1)
        if world.brokers[1].status != "ACTIVE":
            assert world.brokers[1].open == 0, "it was emptied first"
    after = uids(world)
    assert [node for node in range(3) if after[node] != before[node]] == [1]
    assert not any(broker.cordoned for broker in world.brokers.values())
    assert world.harmed == ["delete Pod orders-broker-1"], "its pod alone, and with its time to end"
    assert world.condition("Ready")["status"] == "True"


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_image_change_waits_for_a_maintenance_window_and_reports_it() -> None:
    world, reconciler = running(maintenanceWindows=[{"start": "03:00", "minutes": 60}])
    before = uids(world)
    world.change(image="automq/broker:0.2.0")
    world.run(reconciler, 20)
    assert uids(world) == before
    assert world.condition("RolloutHalted")["reason"] == "OutsideWindow"
    world.api.now += 86_400 - (world.api.now - 3.1 * 3600) % 86_400
    world.run(reconciler, 100)
    assert not uids(world).items() & before.items()
    assert world.condition("RolloutHalted") == {}


@pytest.mark.thorough
def test_paused_broker_keeps_its_pod_while_the_others_are_updated() -> None:
    world, reconciler = running(brokers={"replicas": 3, "paused": [0]})
    before = uids(world)
    world.change(image="automq/broker:0.2.0")
    world.run(reconciler, 100)
    assert [node for node in range(3) if uids(world)[node] == before[node]] == [0]
    assert world.condition("RolloutHalted")["reason"] == "BrokerPaused"


@pytest.mark.thorough
def test_a_replacement_without_a_node_blocks_the_drain_and_a_new_broker_does_not() -> None:
    world, reconciler = running()
    drained = world.pod(0)["spec"]["nodeName"]
    world.controllers.node(drained)["spec"]["taints"] = [
        {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"}
    ]
    world.change(brokers={"replicas": 4})
    world.run(reconciler, 1)
    assert world.condition("DisruptionBlocked") == {}
    world.run(reconciler, 20)
    assert world.condition("DisruptionBlocked") == {}
    world.controllers.full = {f"n{number}" for number in range(1, 5)}
    world.api.remove(world.pod(0))
    world.run(reconciler, 10)
    blocked = world.condition("DisruptionBlocked")
    assert blocked["status"] == "True"
    assert "0 nodes are available" in blocked["message"]
    assert drained in blocked["message"]
    world.controllers.full = set()
    world.run(reconciler, 30)
    assert world.condition("DisruptionBlocked") == {}


def test_broker_that_crashes_during_a_rollout_returns_on_its_old_revision() -> None:
    world, reconciler = running()
    world.controllers.crashing.add("orders-broker-2")
    world.change(brokers={"replicas": 3, "config": {"num.partitions": "7"}})
    world.run(reconciler, 5)
    old = world.pod(0)["metadata"]["annotations"][names.REVISION]
    world.api.remove(world.pod(0))
    world.run(reconciler, 10)
    assert world.pod(0)["metadata"]["annotations"][names.REVISION] == old
    config = next(v["configMap"]["name"] for v in world.pod(0)["spec"]["volumes"] if "configMap" in v)
    assert ("ConfigMap", "shop", config) in world.api.objects, "and finds its configuration"


def test_paused_cluster_is_not_changed_and_reports_the_pause() -> None:
    world, reconciler = running()
    world.change(paused=True, brokers={"replicas": 5})
    world.run(reconciler, 10)
    assert world.api.of("StatefulSet")[0]["spec"]["replicas"] == 3
    assert world.condition("ReconciliationPaused")["status"] == "True"
    world.change(paused=False)
    world.settle(reconciler)
    assert len(world.brokers) == 5


def test_second_cluster_on_the_same_bucket_and_prefix_is_refused_and_creates_nothing() -> None:
    world, reconciler = running()
    world.api.now += 5
    world.create("copy")
    second = world.operator("copy")
    world.run(second, 5)
    conditions = world.api.objects["AutoMQCluster", "shop", "copy"].get("status", {}).get("conditions", ())
    assert any("shop/orders" in each["message"] for each in conditions if each["type"] == "Ready")
    assert not [each for each in world.api.of("StatefulSet") if each["metadata"]["name"].startswith("copy")]
    world.run(reconciler, 3)
    assert world.condition("Ready")["status"] == "True", "the first one is not disturbed"


@pytest.mark.parametrize(
    ("endpoint", "is_refused"),
    [("http://store.shop/", True), ("http://Store.shop:80", True), ("http://store.shop:9000", False)],
)
def test_store_is_recognised_however_its_endpoint_is_spelled(endpoint: str, is_refused: bool) -> None:
    world, _ = running(storage={"s3": S3 | {"endpoint": "http://store.shop"}})
    world.api.now += 5
    world.create("copy", storage={"s3": S3 | {"endpoint": endpoint}})
    world.run(world.operator("copy"), 5)
    assert any(each["metadata"]["name"].startswith("copy") for each in world.api.of("StatefulSet")) != is_refused


def test_of_two_equally_old_clusters_the_one_with_brokers_keeps_the_bucket() -> None:
    world, reconciler = running()
    world.create("copy")
    first, second = (world.api.objects["AutoMQCluster", "shop", name]["metadata"] for name in ("orders", "copy"))
    second |= {"uid": "a" + first["uid"], "creationTimestamp": first["creationTimestamp"]}
    assert second["uid"] < first["uid"]
    world.run(world.operator("copy"), 5)
    assert not [each for each in world.api.of("StatefulSet") if each["metadata"]["name"].startswith("copy")]
    world.run(reconciler, 3)
    assert world.condition("Ready")["status"] == "True"


def at(host: str) -> Object:
    return {"s3": S3 | {"endpoint": f"http://{host}:9000"}}


def why_held(world: KubeWorld, name: str) -> str:
    world.run(world.operator(name), 5)
    conditions = world.api.objects["AutoMQCluster", "shop", name]["status"]["conditions"]
    return next(str(each["message"]) for each in conditions if each["type"] == "ReconciliationPaused")


def test_older_cluster_pointed_at_a_running_clusters_bucket_does_not_take_it() -> None:
    world = KubeWorld.of()
    world.controllers.dead_endpoints["stoer"] = 0.0
    world.create(storage=at("stoer"))
    assert why_held(world, "orders") == ""
    world.create("retry", storage=at("store"))
    assert why_held(world, "retry") == ""
    world.change(storage=at("store"))
    assert why_held(world, "orders") == "the bucket and prefix belong to shop/retry, whose brokers use them"
    assert why_held(world, "retry") == ""


def test_mistyped_endpoint_does_not_release_the_bucket_to_a_blocked_cluster() -> None:
    world, _ = running(storage=at("store"))
    world.create("copy", storage=at("store"))
    world.controllers.dead_endpoints["stoer"] = 0.0
    world.change(storage=at("stoer"))
    world.run(world.operator(), 20)
    assert "shop/orders" in why_held(world, "copy")
    assert why_held(world, "orders") == ""


@pytest.mark.thorough
def test_a_bucket_is_free_once_all_brokers_have_left_it() -> None:
    world, reconciler = running(storage=at("store"))
    world.change(storage=at("next"))
    world.run(reconciler, 60)
    world.create("copy", storage=at("store"))
    assert why_held(world, "copy") == ""


@pytest.mark.thorough
def test_load_above_the_watermark_adds_brokers_and_spec_is_not_written() -> None:
    world = KubeWorld.of()
    world.create(
        autoscaling={"mode": "Watermark", "minReplicas": 3, "maxReplicas": 6, "networkBaselineMbps": 100},
    )
    reconciler = world.operator()
    world.run(reconciler, 10)
    world.traffic = 12_000_000.0
    world.run(reconciler, 80)
    assert world.resource["spec"]["brokers"]["replicas"] == 3
    assert world.status["scaling"]["desired"] == 5
    assert len(world.brokers) == 5
    # Three nodes have one broker each and are at 96 %. The fourth has two and is at 192 %.
    assert world.status["scaling"]["utilisationPercent"] == 120
    ((before, after, reason),) = world.scalings
    assert (before, after) == (3, 5)
    assert "is above" in reason


def test_external_scaling_is_reported_to_brokers_that_support_it() -> None:
    world, reconciler = running()
    world.change(brokers={"replicas": 4})
    world.settle(reconciler)
    assert world.scalings == [(3, 4, "an administrator or an autoscaler set spec.brokers.replicas")]
    world.scalings = None
    world.change(brokers={"replicas": 3})
    world.settle(reconciler)
    assert world.status["readyReplicas"] == 3


@pytest.mark.thorough
def test_a_watermark_without_a_known_baseline_changes_nothing_and_says_why() -> None:
    world = KubeWorld.of()
    for number in range(4):
        del world.controllers.node(f"n{number + 1}")["metadata"]["labels"]["node.kubernetes.io/instance-type"]
    world.create(autoscaling={"mode": "Watermark", "minReplicas": 3, "maxReplicas": 6})
    world.traffic = 1e9
    world.run(world.operator(), 60)
    assert len(world.brokers) == 3
    assert "baseline" in world.condition("ScalingLimited")["message"]


@pytest.mark.thorough
def test_restart_for_a_larger_wal_waits_until_the_file_systems_have_grown() -> None:
    world, reconciler = running()
    before = {node: world.pod(node)["metadata"]["uid"] for node in range(3)}
    world.controllers.is_resizing = False
    world.change(wal={"size": "20Gi"})
    world.run(reconciler, 30)
    assert {node: world.pod(node)["metadata"]["uid"] for node in range(3)} == before
    assert any("still growing" in each["reason"] for each in world.status["blocked"])
    world.controllers.is_resizing = True
    world.run(reconciler, 60)
    assert not {node: world.pod(node)["metadata"]["uid"] for node in range(3)}.items() & before.items()


@pytest.mark.thorough
def test_unmounted_volume_does_not_delay_a_larger_wal() -> None:
    world, reconciler = running(brokers={"replicas": 4}, wal={"retain": {"whenScaled": "Retain"}})
    world.change(brokers={"replicas": 3})
    world.settle(reconciler)
    world.change(wal=world.resource["spec"]["wal"] | {"size": "20Gi"})
    before = uids(world)
    world.run(reconciler, 120)
    assert before.items().isdisjoint(uids(world).items())


@pytest.mark.thorough
def test_volumes_that_cannot_grow_drain_no_broker_and_delay_changes_30_minutes_at_most() -> None:
    world, reconciler = running()
    before = uids(world)
    world.controllers.is_resizing = False
    world.api.denied = frozenset({("patch", "PersistentVolumeClaim")})
    world.change(image="automq/broker:0.2.0", wal=world.resource["spec"]["wal"] | {"size": "20Gi"})
    world.run(reconciler, 85, seconds=20.0)
    assert uids(world) == before
    assert not any(broker.cordoned for broker in world.brokers.values())
    assert world.condition("RolloutHalted")["reason"] == "VolumesGrow"
    world.run(reconciler, 60, seconds=5.0)
    assert before.items().isdisjoint(uids(world).items())


@pytest.mark.thorough
@pytest.mark.parametrize("node_id", [0, 2])
def test_broker_whose_pvc_was_deleted_does_not_wait_for_volume_expansion(node_id: int) -> None:
    world, reconciler = running()
    before = uids(world)
    world.controllers.is_resizing = False
    world.change(wal={"size": "20Gi"})
    world.run(reconciler, 5)
    world.controllers.delete_claim(f"wal-orders-broker-{node_id}")
    world.run(reconciler, 60)
    assert world.condition("VolumeDeleted") == {}
    assert all(each.open and not each.cordoned for each in world.brokers.values())
    assert len(before.items() & uids(world).items()) == node_id, "those below it still wait"


@pytest.mark.thorough
@pytest.mark.skip_in_ci
def test_rejected_pod_template_takes_no_broker_out_of_service() -> None:
    world, reconciler = running()
    before = uids(world)
    world.api.denied = frozenset({("apply", "StatefulSet")})
    world.change(brokers={"replicas": 3, "resources": {"requests": {"memory": "2Gi"}, "limits": {"memory": "1Gi"}}})
    world.run(reconciler, 30)
    assert all(broker.open and not broker.cordoned for broker in world.brokers.values())
    assert "cannot apply" in world.condition("Degraded")["message"]
    world.api.denied = frozenset()
    world.run(reconciler, 100)
    assert before.items().isdisjoint(uids(world).items())


def test_rejected_pod_template_blocks_no_scale_out() -> None:
    world, reconciler = running()
    world.api.denied = frozenset({("apply", "StatefulSet")})
    world.change(image="automq/broker:0.2.0", brokers={"replicas": 4})
    world.run(reconciler, 8)
    assert [bool(each.open) for each in world.brokers.values()] == [True] * 4
    assert "cannot apply" in world.condition("Degraded")["message"]


def test_broker_drained_for_a_template_that_is_then_rejected_gets_partitions_again() -> None:
    world, reconciler = running()
    world.change(image="automq/broker:0.2.0")
    while not any(broker.cordoned for broker in world.brokers.values()):
        world.run(reconciler, 1)
    world.api.denied = frozenset({("apply", "StatefulSet")})
    world.change(image=" automq/broker:0.3.0")
    world.run(reconciler, 20)
    assert all(broker.open and not broker.cordoned for broker in world.brokers.values())


def test_zones_get_their_node_id_ranges_once() -> None:
    world = KubeWorld.of(nodes=4, zones=("a", "b"))
    world.create(zones=["a", "b"], brokers={"replicas": 4})
    reconciler = world.operator()
    world.settle(reconciler)
    assert sorted(world.brokers) == [0, 1, 1000, 1001]
    assert world.status["zones"] == [{"name": "a", "base": 0}, {"name": "b", "base": 1000}]
    assert world.status["zoneSpread"] == "a: 2, b: 2"


def test_cluster_runs_without_permission_for_nodes_and_volumes() -> None:
    world = KubeWorld.of(forbidden=frozenset({"Node", "PersistentVolume", "VolumeAttachment"}))
    world.create()
    world.settle(world.operator())
    assert len(world.brokers) == 3


@pytest.mark.thorough
def test_cluster_converges_although_half_of_all_writes_fail() -> None:
    world = KubeWorld.of(seed=7, fault_rate=0.5)
    world.create()
    reconciler = world.operator()
    for _ in range(60):
        with suppress(UnavailableError, ConflictError):
            world.run(reconciler, 1)
        world.pass_time()
    world.api.fault_rate = 0.0
    world.settle(reconciler)
    assert len(world.api.of("Pod")) == 3
    assert world.harmed == []


@pytest.mark.thorough
def test_without_permission_to_read_nodes_the_status_names_the_disabled_features() -> None:
    world = KubeWorld.of(forbidden=frozenset({"Node", "PersistentVolume", "VolumeAttachment"}))
    world.create()
    reconciler = world.operator()
    world.settle(reconciler)
    assert world.condition("Ready")["status"] == "True"
    missing = world.condition("PermissionsMissing")
    assert (missing["status"], missing["reason"]) == ("True", "NotGranted")
    assert "nodes, persistent volumes, volume attachments" in missing["message"]
    world.api.forbidden = frozenset()
    world.run(reconciler, 60)
    assert world.condition("PermissionsMissing") == {}


@pytest.mark.thorough
def test_removed_zone_loses_its_brokers_and_stays_recorded() -> None:
    world = KubeWorld.of(nodes=4, zones=("a", "b"))
    world.create(zones=["a", "b"])
    reconciler = world.operator()
    world.settle(reconciler)
    world.change(zones=["b"])
    world.run(reconciler, 60)
    assert sorted(pods.node_id_of(each) for each in world.api.of("Pod")) == [1000, 1001, 1002]
    assert {each["id"]: each["zone"] for each in world.status["brokers"]} == {
        1000: "b",
        1001: "b",
        1002: "b",
    }
    assert sorted(world.forgotten) == [0, 1]
    assert [each["name"] for each in world.status["zones"]] == ["a", "b"]


def test_the_status_has_no_partition_counts_while_no_broker_responds() -> None:
    world, reconciler = running()
    assert all(each["partitions"] for each in world.status["brokers"])
    for node in world.api.of("Node"):
        world.controllers.kill_node(node["metadata"]["name"])
    world.run(reconciler, 3)
    assert [(each["state"], each.get("partitions")) for each in world.status["brokers"]] == [("Unknown", None)] * 3
