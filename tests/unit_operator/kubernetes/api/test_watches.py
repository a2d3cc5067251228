"""Informers: they give the same view as lists, remember deleted pods, and never present stale state as current."""

import asyncio
from itertools import islice
from typing import Any

import kopf
import pytest
from automq_operator import handlers, kube, names
from automq_operator.kube import ForbiddenError, Kind, Object, UnavailableError
from automq_operator.observe.api.informers import BROKEN_MAX_S, Informers
from automq_operator.platforms.kubernetes.reconciler import Reconciler
from automq_operator.platforms.kubernetes.reconcilers import Reconcilers
from fakes.kubernetes.api import FakeKubeApi, copied
from fakes.kubernetes.world import KubeWorld
from fakes.virtual_time import run_virtual
from unit_operator.kubernetes.api.support import watching
from unit_operator.kubernetes.listeners.support import CLOSED


@pytest.mark.thorough
def test_wal_on_a_node_declared_dead_is_taken_over_by_a_survivor() -> None:
    async def scenario(world: KubeWorld, reconciler: Reconciler, _: Informers) -> None:
        lost = world.pod(1)["spec"]["nodeName"]
        world.controllers.kill_node(lost)
        world.controllers.taint(lost, names.OUT_OF_SERVICE)
        await world.go(reconciler, 60)

    world = watching(scenario, failover={"restartGraceSeconds": 10})
    assert world.brokers[1].status == "ACTIVE"
    assert len(world.status["recoveries"]) == 1
    assert world.harmed == []


def test_a_converged_cluster_is_neither_listed_nor_written() -> None:
    async def scenario(world: KubeWorld, reconciler: Reconciler, _: Informers) -> None:
        before = len(world.api.writes), world.api.lists
        await world.go(reconciler, 20, seconds=1.0)
        assert (len(world.api.writes), world.api.lists) == before

    watching(scenario)


@pytest.mark.parametrize("exit_code", [0, 1])
def test_pods_deleted_right_after_exit_are_known_by_their_last_status(exit_code: int) -> None:
    async def scenario(world: KubeWorld, reconciler: Reconciler, _: Informers) -> None:
        world.controllers.is_quick = True
        world.controllers.exit_codes = {world.pod(1)["spec"]["nodeName"]: exit_code}
        world.api.remove(world.resource)
        await world.go(reconciler, 10, seconds=5.0)

    world = watching(scenario, deletionPolicy="Delete")
    assert world.api.of("AutoMQCluster") == []
    kept = [each["metadata"]["name"] for each in world.api.of("PersistentVolumeClaim")]
    assert kept == (["wal-orders-broker-1"] if exit_code else [])


@pytest.mark.parametrize("may_hold_pods", [False, True])
def test_unobserved_shutdown_marks_a_volume_clean_only_if_a_finalizer_held_the_pod(
    may_hold_pods: bool,
) -> None:
    async def scenario(world: KubeWorld, reconciler: Reconciler, _: Informers) -> None:
        world.controllers.is_quick = True
        world.api.denied = frozenset() if may_hold_pods else frozenset({("patch", "Pod")})
        world.api.remove(world.resource)
        await world.go(reconciler, 2 if may_hold_pods else 1, seconds=0.0)
        world.api.broken = {"Pod"}
        await world.api.announce()
        world.pass_time(5.0)
        world.api.broken = set()
        await asyncio.sleep(1.1)
        await world.go(reconciler, 10)

    world = watching(scenario, deletionPolicy="Delete")
    assert len(world.api.of("PersistentVolumeClaim")) == (0 if may_hold_pods else 3)


def test_no_decision_is_made_while_a_watch_is_broken() -> None:
    async def scenario(world: KubeWorld, reconciler: Reconciler, _: Informers) -> None:
        world.api.broken = {"Node"}
        await world.api.announce()
        world.api.now += BROKEN_MAX_S + 1
        with pytest.raises(UnavailableError, match="nodes cannot be followed"):
            await reconciler.reconcile()

    watching(scenario)


def test_deleted_watched_namespace_does_not_affect_the_others() -> None:
    async def go() -> None:
        world = KubeWorld.of()
        world.api.foreign_namespaces = {"lab"}
        world.create()
        views = Informers(world.api, lambda: world.api.now, ("shop", "lab"), lambda *_: None)
        await world.go(world.operator(views=views), 20)
        assert world.condition("Ready")["status"] == "True"
        with pytest.raises(ForbiddenError, match="pods cannot be followed"):
            await views.of(kube.POD, "lab", "orders")
        await views.stop()

    run_virtual(go())


def test_kopf_never_gives_up_on_a_forbidden_namespace() -> None:
    """Otherwise kopf would exit, and the operator of all other namespaces with it."""
    settings = kopf.OperatorSettings()
    handlers.configure(settings)
    pauses = list(islice(settings.networking.error_backoffs, 10_000))
    assert len(pauses) == 10_000
    assert 1 <= min(pauses) <= max(pauses) <= 60


def test_resource_that_kopf_never_reported_is_found_and_deleted() -> None:
    """If kopf starts at a bad moment it can miss all events, and a deleted cluster would never be finalized."""

    async def live(world: KubeWorld, seconds: int) -> None:
        for _ in range(seconds):
            await world.api.announce()
            await asyncio.sleep(1.0)
            world.pass_time(1.0)

    async def go() -> None:
        world = KubeWorld.of()
        reconcilers = Reconcilers(lambda _, name: world.operator(name, views))
        views = Informers(world.api, lambda: world.api.now, (), reconcilers.on_change)
        views.follow(kube.CLUSTER)
        await live(world, 2)
        world.create()
        await live(world, 60)
        assert world.condition("Ready")["status"] == "True"
        world.api.remove(world.resource)
        await live(world, 60)
        assert world.api.of("AutoMQCluster") == []
        await reconcilers.stop()
        await views.stop()

    run_virtual(go())


def test_resource_recreated_right_after_its_deletion_is_reconciled() -> None:
    async def go() -> None:
        world = KubeWorld.of()
        reconcilers = Reconcilers(lambda _, name: world.operator(name))
        get = world.api.get

        async def late(kind: kube.Kind, namespace: str, name: str) -> kube.Object:
            try:
                return await get(kind, namespace, name)
            finally:
                if kind is kube.CLUSTER and not world.api.of("AutoMQCluster"):
                    world.create()
                    reconcilers.seen("shop", "orders")

        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(FakeKubeApi, "get", lambda _, *place: late(*place))
            reconcilers.seen("shop", "orders")
            for _ in range(30):
                await asyncio.sleep(1.0)
                world.pass_time(1.0)
            await reconcilers.stop()
        assert world.condition("Ready")["status"] == "True"

    run_virtual(go())


def test_changed_clusters_count_as_queued_until_they_are_reconciled() -> None:
    async def go() -> None:
        world = KubeWorld.of()
        world.create("orders")
        world.create("sales", storage={"s3": {"bucket": "sales-kafka"}})
        reconcilers = Reconcilers(lambda _, name: world.operator(name))
        for name in ("orders", "sales"):
            reconcilers.seen("shop", name)
        assert reconcilers.queue() == 2
        await asyncio.sleep(0)
        assert reconcilers.queue() == 0, "their reconciles have begun"
        reconcilers.changed("shop", "orders")
        assert reconcilers.queue() == 1
        await reconcilers.stop()

    run_virtual(go())


@pytest.mark.parametrize("turns", [0, 3], ids=["the dead pod is seen", "its attachment is seen"])
def test_late_watches_do_not_fence_the_successor_of_a_dead_broker(turns: int) -> None:
    async def scenario(world: KubeWorld, reconciler: Reconciler, _: Informers) -> None:
        dead = world.pod(1)
        world.controllers.detach_s = 6.0
        world.controllers.kill_node(dead["spec"]["nodeName"])
        world.controllers.taint(dead["spec"]["nodeName"], names.OUT_OF_SERVICE)
        world.pass_time()
        await world.go(reconciler, turns)
        await world.api.announce()
        if world.pod(1) is dead:
            world.api.remove(dead, is_forced=True)
        for _turn in range(12):
            world.pass_time()
        assert world.brokers[1].status == "ACTIVE"
        await reconciler.reconcile()

    assert watching(scenario).harmed == []


def test_operator_ignores_kopf_events_after_losing_its_lease() -> None:
    """kopf takes seconds to stop, and after a freeze it delivers events for the successor's writes."""

    async def go() -> None:
        world = KubeWorld.of()
        world.create()
        reconcilers = Reconcilers(lambda _, name: world.operator(name))
        await reconcilers.stop()
        reconcilers.seen("shop", "orders")
        await asyncio.sleep(5.0)
        assert world.api.writes == []

    run_virtual(go())


@pytest.mark.parametrize("turns", range(4))
def test_operator_stops_if_it_loses_its_lease_just_as_a_snapshot_fails(turns: int) -> None:
    """A failing API server causes both, and asyncio.gather then raises the failure instead of the cancellation."""

    class FailingKubeApi(FakeKubeApi):
        async def list_all(self, kind: kube.Kind, *_: str) -> list[kube.Object]:
            if kind is kube.SERVICE:
                raise UnavailableError("connection refused")
            return await asyncio.sleep(1.0, [])

    async def go() -> None:
        world = KubeWorld.of(fake=FailingKubeApi)
        world.create()
        reconcilers = Reconcilers(lambda _, name: world.operator(name))
        reconcilers.seen("shop", "orders")
        for _ in range(turns):
            await asyncio.sleep(0)
        done, _ = await asyncio.wait({asyncio.create_task(reconcilers.stop())}, timeout=1.0)
        assert done

    run_virtual(go())


def test_single_broker_recreated_before_its_rollout_finds_its_settings() -> None:
    async def scenario(world: KubeWorld, reconciler: Reconciler, _: Informers) -> None:
        before = world.file_of(world.pod(0))
        world.resource["spec"]["brokers"]["config"] = {"num.partitions": "3"}
        world.api.put(world.resource)
        await world.go(reconciler, 3)
        world.api.remove(world.pod(0), is_forced=True)
        await world.go(reconciler, 10)
        assert (world.file_of(world.pod(0)), world.condition("Ready")["status"]) == (before, "True")
        world.resource["spec"]["maintenanceWindows"] = []
        world.api.put(world.resource)
        await world.go(reconciler, 10)
        assert len(world.api.of("ConfigMap")) == 1

    watching(scenario, brokers={"replicas": 1}, maintenanceWindows=CLOSED)


def test_single_broker_recreated_during_a_snapshot_finds_its_settings() -> None:
    class Quick(FakeKubeApi):
        """Lists Events, which happens while a pod is missing, so slowly that the StatefulSet recreates the pod meanwhile."""

        async def list_all(self, kind: kube.Kind, namespace: str = "", selector: str = "", fields: str = "") -> Any:
            if kind is kube.EVENT and not world.api.of("Pod"):
                world.controllers.step()
                await self.announce()
            return await super().list_all(kind, namespace, selector, fields)

    async def scenario(_: KubeWorld, reconciler: Reconciler, __: Informers) -> None:
        before = world.file_of(world.pod(0))
        world.resource["spec"]["brokers"]["config"] = {"num.partitions": "3"}
        world.api.put(world.resource)
        await world.go(reconciler, 3)
        world.api.remove(world.pod(0), is_forced=True)
        await world.go(reconciler, 1)
        assert world.file_of(world.pod(0)) == before

    world = KubeWorld.of(fake=Quick)
    watching(scenario, world, brokers={"replicas": 1}, maintenanceWindows=CLOSED)


def test_settings_are_deleted_with_their_last_pod_if_no_pod_follows() -> None:
    async def scenario(world: KubeWorld, reconciler: Reconciler, _: Informers) -> None:
        world.resource["spec"]["brokers"]["config"] = {"num.partitions": "3"}
        world.resource["spec"]["zones"] = ["b"]
        world.api.put(world.resource)
        await world.go(reconciler, 15)
        assert (world.pod(0), len(world.api.of("ConfigMap"))) == (None, 1)

    watching(scenario, KubeWorld.of(zones=("a", "b")), zones=["a"], brokers={"replicas": 1}, maintenanceWindows=CLOSED)


def test_records_of_deleted_pods_expire_and_make_room_for_new_ones() -> None:
    async def scenario(world: KubeWorld, _: Reconciler, views: Informers) -> None:
        for node_id, later_s in ((0, 0.0), (1, 200.0), (2, 200.0)):
            world.api.now += later_s
            world.api.remove(world.pod(node_id), is_forced=True)
            await world.api.announce()
        departed = await views.departed(kube.POD, "shop", "orders")
        assert [each["metadata"]["name"] for each in departed] == ["orders-broker-1", "orders-broker-2"]

    watching(scenario)


def test_watches_that_end_immediately_are_retried_once_a_second(monkeypatch: pytest.MonkeyPatch) -> None:
    async def scenario() -> None:
        api, asked = KubeWorld.of().api, []

        async def watch(*about: object):
            asked.append(about)
            await asyncio.sleep(0.01)
            for change in ():
                yield change

        monkeypatch.setattr(FakeKubeApi, "watch", watch)
        views = Informers(api, asyncio.get_running_loop().time, (), lambda *_: None)
        views.follow(kube.POD)
        await asyncio.sleep(9.5)
        await views.stop()
        assert len(asked) == 10

    run_virtual(scenario())


# --- Nodes, volumes and attachments are cluster-scoped, and their changes wake only the clusters that use them.


def running() -> KubeWorld:
    """Return a running cluster with no broker on node n4."""
    world = KubeWorld.of()
    world.create()
    world.settle(world.operator())
    return world


def wakes(world: KubeWorld, kind: Kind, obj: Object) -> bool:
    async def go() -> bool:
        reconcilers = Reconcilers(lambda _, name: world.operator(name))
        reconcilers.seen("shop", "orders")
        await asyncio.sleep(0.5)
        going = obj | {"metadata": obj["metadata"] | {"deletionTimestamp": world.api.stamp()}}
        reconcilers.on_change(kind, going, obj)
        found = reconcilers.queue()
        await reconcilers.stop()
        return found == 1

    return run_virtual(go())


@pytest.mark.parametrize("kind", [kube.NODE, kube.VOLUME, kube.ATTACHMENT], ids=lambda each: each.kind)
def test_only_objects_that_a_cluster_uses_wake_it(kind: Kind) -> None:
    world = running()
    own = world.api.of(kind.kind)[0]
    other = copied(own)
    other["metadata"]["name"] = "n4"
    other["spec"] = {"claimRef": {"namespace": "web"}, "nodeName": "n4", "source": {"persistentVolumeName": "web"}}
    assert (wakes(world, kind, own), wakes(world, kind, other)) == (True, False)


def test_node_that_is_out_of_service_wakes_the_cluster() -> None:
    world = running()
    world.controllers.kill_node("n4")
    node = world.controllers.node("n4")
    node["spec"]["taints"] = [{"key": names.OUT_OF_SERVICE, "value": "nodeshutdown", "effect": "NoExecute"}]
    assert wakes(world, kube.NODE, node)
