"""Argo CD: it prunes nothing that the operator keeps, and the health checks of examples/argocd read real statuses."""

from pathlib import Path

import pytest
import yaml
from automq_operator import names
from automq_operator.kube import Object
from fakes.kubernetes.links import Links
from fakes.kubernetes.world import KubeWorld
from lupa.lua51 import LuaRuntime
from unit_operator.entities.support import Topics, Users
from unit_operator.kubernetes.cluster.support import until_gone
from unit_operator.kubernetes.failover.support import node_of, running
from unit_operator.kubernetes.secrets.support import running as running_with_tls

SCRIPTS = yaml.safe_load((Path(__file__).parents[2] / "examples/argocd/argocd-cm.yaml").read_text())["data"]
SYNC, COMPARE = "argocd.argoproj.io/sync-options", "argocd.argoproj.io/compare-options"
PROTECTED = {SYNC: "Prune=false,Delete=false", COMPARE: "IgnoreExtraneous"}


def tracked(world: KubeWorld) -> dict[str, Object]:
    """The annotations of what an Application "orders" counts as its own when it tracks by label."""
    found = (each["metadata"] for each in world.api.objects.values())
    return {
        each["name"]: each.get("annotations", {})
        for each in found
        if each.get("labels", {}).get("app.kubernetes.io/instance") == "orders" and not each.get("ownerReferences")
    }


def test_objects_that_outlive_a_cluster_are_protected() -> None:
    world, reconciler = running_with_tls()
    expected = dict.fromkeys(
        ["orders-authority", "orders-internal", *(f"wal-orders-broker-{each}" for each in range(3))], PROTECTED
    )
    assert tracked(world) == expected
    world.api.remove(world.resource)
    until_gone(world, reconciler)
    assert tracked(world) == expected


def test_objects_of_an_earlier_release_are_protected_and_nothing_else_changes() -> None:
    world, _ = running_with_tls()
    for name, each in tracked(world).items():
        if name != "orders-internal":  # it got the annotations when it lost its owner
            each.clear()
    tracked(world)["wal-orders-broker-0"].update({"pv.kubernetes.io/bind-completed": "yes", SYNC: "Prune=confirm"})
    secrets, before = [dict(each["data"]) for each in world.api.of("Secret")], len(world.api.writes)
    world.settle(world.operator())
    found = tracked(world)
    own = found.pop("wal-orders-broker-0")
    assert own == PROTECTED | {"pv.kubernetes.io/bind-completed": "yes", SYNC: "Prune=confirm"}
    assert list(found.values()) == [PROTECTED] * 4
    assert [each["data"] for each in world.api.of("Secret")] == secrets
    written = {kind for _, kind, _ in world.api.writes[before:]}
    assert written <= {"Secret", "PersistentVolumeClaim", "AutoMQCluster", "Event"}


def health(resource: Object) -> tuple[str, str]:
    """Runs the script as Argo CD does by default: Lua 5.1 without the string, math and io libraries."""
    lua = LuaRuntime()
    lua.execute("getmetatable('').__index = nil; string, math, io, os = nil")
    lua.globals().obj = lua.table_from(resource, recursive=True)
    found = lua.execute(SCRIPTS[f"resource.customizations.health.automq.io_{resource['kind']}"])
    return found["status"], found["message"]


def history(world: KubeWorld, reconciler, turns: int) -> list[str]:
    """The health before each reconcile, without repetitions."""
    seen = []
    for _ in range(turns):
        status, _ = health(world.resource)
        seen += [status] if seen[-1:] != [status] else []
        world.run(reconciler, 1)
    return seen


@pytest.mark.thorough
def test_a_cluster_progresses_until_each_change_is_complete() -> None:
    world = KubeWorld.of()
    world.create()
    reconciler = world.operator()
    assert history(world, reconciler, 12) == ["Progressing", "Healthy"]
    for change, turns in (({"version": "0.3.0"}, 40), ({"brokers": {"replicas": 4}}, 12), ({"brokers": {}}, 12)):
        world.change(**change)
        assert history(world, reconciler, turns) == ["Progressing", "Healthy"], change


def test_a_cluster_that_could_not_fail_over_is_healthy() -> None:
    world, _ = running(failover={"unattended": False})
    assert world.condition("FailoverReady")["status"] == "False"
    assert health(world.resource)[0] == "Healthy"


@pytest.mark.sampled(2)
@pytest.mark.parametrize(
    ("change", "status", "reason"),
    [
        ({"paused": True}, "Suspended", "Held"),
        ({"image": "missing:1"}, "Degraded", "ImagePullBackOff"),
        ({"brokers": {"config": {"log.retention.ms": "soon"}}}, "Degraded", "Refused"),
        ({"version": "0.3.0", "maintenanceWindows": [{"start": "12:00", "minutes": 10}]}, "Suspended", "OutsideWindow"),
    ],
)
def test_blocked_change_says_why(change: Object, status: str, reason: str) -> None:
    world, reconciler = running()
    world.controllers.missing_images.add("missing:1")
    world.refuses = "log.retention.ms"
    world.change(**change)
    world.run(reconciler, 12)
    found, message = health(world.resource)
    assert (found, message.partition(":")[0]) == (status, reason)


def test_unresponsive_node_is_degraded_until_its_broker_is_replaced() -> None:
    world, reconciler = running()
    world.controllers.kill_node(lost := node_of(world, 1))
    world.run(reconciler, 3)
    status, message = health(world.resource)
    assert (status, f"kubectl taint node {lost}" in message) == ("Degraded", True)
    world.controllers.taint(lost, names.OUT_OF_SERVICE)
    assert history(world, reconciler, 25) == ["Degraded", "Progressing", "Healthy"]


@pytest.mark.parametrize(
    ("made", "good", "bad"),
    [
        (Topics, {"partitions": 3}, {"partitions": 2}),
        (Users, {}, {"listener": "other"}),
        (Links, {}, {"topics": {"include": ["("]}}),
    ],
)
def test_topics_users_and_links(made, good: Object, bad: Object) -> None:
    kafka = made()

    def after_apply(name: str, **spec: object) -> str:
        kafka.apply(name, **spec)
        assert health(kafka.resource(name))[0] == "Progressing"
        kafka.reconcile()
        return health(kafka.resource(name))[0]

    assert after_apply("app", **good) == "Healthy"
    assert after_apply("app", **bad) == "Degraded"
    kafka.world.change(paused=True)
    assert after_apply("paused") == "Suspended"
    del kafka.world.api.objects["AutoMQCluster", "shop", "orders"]
    assert after_apply("early") == "Progressing"
