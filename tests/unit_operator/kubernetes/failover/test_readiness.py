"""The FailoverReady condition: whether each broker could fail over unattended, and what is missing."""

import asyncio

import pytest
from automq_operator import kube
from automq_operator.kube import ForbiddenError, Kind, Object
from automq_operator.observe.api.check_cache import CheckCache, Failure
from automq_operator.observe.nodes.cloud_instances import ProviderError
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from automq_operator.report.metrics import REGISTRY
from fakes.kubernetes.api import FakeKubeApi
from fakes.kubernetes.world import KubeWorld
from fakes.virtual_time import run_virtual
from unit_operator.kubernetes.failover.support import in_three_zones, node_of

ZONES = ("a", "b", "c")
SPARE = "n5"
"""The second node of zone b, whose broker is `IN_B`."""
IN_B = 1000


def running(**spec: object) -> tuple[KubeWorld, Reconciler]:
    world = KubeWorld.of()
    world.create(**spec)
    world.settle(reconciler := world.operator())
    return world, reconciler


def recheck(world: KubeWorld, reconciler: Reconciler) -> dict[int, list[str]]:
    """Let the cached results expire, and return what each broker that is not ready lacks."""
    world.pass_time(300.0)
    world.run(reconciler, 3)
    brokers = world.status["brokers"]
    assert all(each["failoverReady"] == ("failoverMissing" not in each) for each in brokers)
    return {each["id"]: each["failoverMissing"] for each in brokers if not each["failoverReady"]}


def gauges() -> tuple[float | None, ...]:
    names = ("automq_operator_failover_not_ready_brokers", "automq_operator_failover_unattended")
    return tuple(REGISTRY.get_sample_value(each, {"resource": "shop/orders"}) for each in names)


def dry_runs(monkeypatch: pytest.MonkeyPatch, refused: str = "") -> list[str]:
    """Record the machines of EC2's dry runs, and refuse those of one node."""
    asked = []

    async def check_detach(_: KubeWorld, machine: str, region: str | None, volume: str) -> None:
        asked.append(machine)
        if machine.endswith(f"/i-{refused.removeprefix('n')}"):
            raise ProviderError(f"UnauthorizedOperation on {volume}")

    monkeypatch.setattr(KubeWorld, "check_detach", check_detach)
    return asked


def other_workload(node: str, namespace: str = "web") -> Object:
    container = {"name": "web", "image": "web", "resources": {"requests": {"cpu": "1", "memory": "1Gi"}}}
    spec = {"nodeName": node, "containers": [container], "volumes": []}
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "web", "namespace": namespace, "labels": {}},
        "spec": spec,
    }


def test_one_broker_in_each_zone_is_ready_if_each_zone_has_a_second_node() -> None:
    world, reconciler = in_three_zones(nodes=4)
    assert recheck(world, reconciler) == {1000: ["NoNodeForAdopter"], 2000: ["NoNodeForAdopter"]}
    condition = world.condition("FailoverReady")
    assert (condition["status"], condition["reason"]) == ("False", "NoNodeForAdopter")
    assert "broker 2000: no other Ready, schedulable node in zone c" in condition["message"]
    assert [world.condition(each)["status"] for each in ("Ready", "Degraded")] == ["True", "False"]
    assert gauges() == (2, 1)
    report = world.readiness_reports[-1]
    assert (report["ready"], [each["node_ids"] for each in report["gaps"]]) == ([0], [[1000], [2000]])

    world.controllers.add_node("n5", "b")
    world.controllers.add_node("n6", "c")
    assert recheck(world, reconciler) == {}
    assert (world.condition("FailoverReady")["status"], gauges()) == ("True", (0, 1))
    assert world.readiness_reports[-1] == {"ready": [0, 1000, 2000], "gaps": []}


def test_the_second_node_must_be_ready_and_schedulable_and_match_the_adopter() -> None:
    template = {"nodeSelector": {"node.kubernetes.io/instance-type": "m7g.large"}}
    world, reconciler = in_three_zones(
        brokers={"template": template | {"tolerations": [{"key": "kafka", "operator": "Exists"}]}}
    )
    node = world.controllers.node(SPARE)
    node["spec"]["taints"] = [{"key": "kafka", "effect": "NoSchedule"}]
    assert recheck(world, reconciler) == {}
    for part, key, value in (
        (node["spec"], "unschedulable", True),
        (node["spec"], "taints", [{"key": "gpu", "effect": "NoSchedule"}]),
        (node["metadata"]["labels"], "node.kubernetes.io/instance-type", "t3.small"),
        (node["status"]["conditions"][0], "status", "Unknown"),
    ):
        before, part[key] = part.get(key), value
        assert recheck(world, reconciler) == {IN_B: ["NoNodeForAdopter"]}, key
        part[key] = before


@pytest.mark.parametrize(
    ("allocatable", "fits"),
    [
        ({"cpu": "1100m", "memory": "1280Mi", "pods": "2"}, True),
        ({"cpu": "1099m"}, False),
        ({"memory": "1279Mi"}, False),
        ({"pods": "1"}, False),
    ],
)
def test_other_workloads_take_room(allocatable: Object, fits: bool) -> None:
    world, reconciler = in_three_zones()
    world.controllers.node(SPARE)["status"]["allocatable"] = allocatable
    world.api.put(other_workload(SPARE))
    assert recheck(world, reconciler) == ({} if fits else {IN_B: ["NoNodeForAdopter"]})
    assert ("has room for an adopter" in world.condition("FailoverReady")["message"]) != fits


class OneNamespaceApi(FakeKubeApi):
    async def list_all(self, kind: Kind, namespace: str = "", selector: str = "", fields: str = "") -> list[Object]:
        if kind is kube.POD and not namespace:
            raise ForbiddenError("pods is forbidden at the cluster scope")
        return await super().list_all(kind, namespace, selector, fields)


def test_an_operator_of_one_namespace_counts_the_pods_that_it_may_list() -> None:
    world = KubeWorld.of(6, ZONES, OneNamespaceApi)
    world.create(zones=list(ZONES))
    world.settle(reconciler := world.operator())
    world.controllers.node(SPARE)["status"]["allocatable"] = {"cpu": "1"}
    world.api.put(other_workload(SPARE))
    assert recheck(world, reconciler) == {}
    world.api.put(other_workload(SPARE, "shop"))
    assert recheck(world, reconciler) == {IN_B: ["NoNodeForAdopter"]}


def test_a_driver_without_exclusive_attachment_is_named() -> None:
    world, reconciler = running()
    world.api.of("PersistentVolume")[0]["spec"]["csi"]["driver"] = "nfs.csi.k8s.io"
    assert list(recheck(world, reconciler).values()) == [["VolumeNotExclusive"]]
    assert "nfs.csi.k8s.io" in world.condition("FailoverReady")["message"]


@pytest.mark.parametrize(
    ("change", "named"),
    [
        ({"denied": frozenset({("patch", "Node")})}, "may not patch nodes/status;"),
        ({"denied": frozenset({("get", "Lease")})}, "may not get Leases in kube-node-lease;"),
        ({"forbidden": frozenset({"Node", "PersistentVolume"})}, "may not read nodes, persistentvolumes"),
    ],
)
def test_a_missing_permission_is_named(change: Object, named: str) -> None:
    world = KubeWorld.of(**change)
    world.create()
    world.settle(reconciler := world.operator())
    assert recheck(world, reconciler) == {each: ["PermissionMissing"] for each in range(3)}
    assert f"brokers 0, 1, 2: the operator {named}" in world.condition("FailoverReady")["message"]


def test_a_refused_dry_run_names_its_broker_and_is_not_repeated_for_minutes(monkeypatch: pytest.MonkeyPatch) -> None:
    world, reconciler = running()
    asked = dry_runs(monkeypatch, refused=node_of(world, 1))
    assert recheck(world, reconciler) == {1: ["CannotForceDetach"]}
    message = world.condition("FailoverReady")["message"]
    assert "a failover requires ec2:DetachVolume" in message
    assert "UnauthorizedOperation on vol-" in message
    reports = len(world.readiness_reports)
    world.run(reconciler, 7, seconds=30.0)
    assert (len(asked), len(world.readiness_reports) - reports) == (3, 3)


def test_auto_mode_is_not_ready_although_a_dry_run_would_pass(monkeypatch: pytest.MonkeyPatch) -> None:
    asked, world = dry_runs(monkeypatch), KubeWorld.of()
    world.controllers.driver = "ebs.csi.eks.amazonaws.com"
    world.create()
    world.settle(reconciler := world.operator())
    assert (recheck(world, reconciler), asked) == ({each: ["CannotForceDetach"] for each in range(3)}, [])
    message = world.condition("FailoverReady")["message"]
    assert "EKS Auto Mode" in message
    assert "wal.type: S3" in message


def test_switching_it_off_is_reported_without_an_alert_or_a_call_to_ec2(monkeypatch: pytest.MonkeyPatch) -> None:
    asked = dry_runs(monkeypatch)
    world, reconciler = running(failover={"unattended": False})
    assert recheck(world, reconciler) == {each: ["UnattendedOff"] for each in range(3)}
    assert (gauges(), asked) == ((3, 0), [])


def test_a_wal_in_a_bucket_needs_only_another_broker_and_a_node() -> None:
    world = KubeWorld.of(3, ZONES, denied=frozenset({("patch", "Node")}))
    world.create(zones=list(ZONES), wal={"type": "S3"})
    world.settle(reconciler := world.operator())
    assert recheck(world, reconciler) == {}
    world.change(brokers={"replicas": 1})
    world.settle(reconciler)
    world.run(reconciler, 3)
    assert world.condition("FailoverReady")["message"] == "broker 0: no other broker serves on another node"


def test_a_paused_cluster_is_not_ready() -> None:
    world, reconciler = running()
    world.change(paused=True)
    world.run(reconciler, 3)
    assert world.condition("FailoverReady")["reason"] == "Paused"


def test_a_new_operator_keeps_the_result_and_does_not_wait_for_a_check(monkeypatch: pytest.MonkeyPatch) -> None:
    world, reconciler = in_three_zones(nodes=4)
    missing, before = recheck(world, reconciler), world.condition("FailoverReady")
    monkeypatch.setattr(KubeWorld, "check_detach", lambda *_: asyncio.Event().wait())

    async def restart() -> None:
        reconciler, began = world.operator(), asyncio.get_running_loop().time()
        await world.go(reconciler, 3)
        assert asyncio.get_running_loop().time() - began < 1.0
        assert world.condition("FailoverReady") == before
        assert {each["id"]: each["failoverMissing"] for each in world.status["brokers"][1:]} == missing
        await asyncio.sleep(61.0)
        await world.go(reconciler, 1)

    run_virtual(restart())
    assert "its dry run failed: no response in 20 s" in world.condition("FailoverReady")["message"]


def test_fifty_clusters_share_a_result_and_make_one_call_at_a_time() -> None:
    started: list[float] = []

    async def hanging() -> None:
        started.append(round(asyncio.get_running_loop().time()))
        await asyncio.Event().wait()

    async def check() -> list[object]:
        cache = CheckCache(asyncio.get_running_loop().time)
        return await asyncio.gather(*(cache.result(each % 2, 120.0, hanging) for each in range(50)))

    assert set(run_virtual(check())) == {Failure("no response in 20 s")}
    assert [each - started[0] for each in started] == [0, 20]
