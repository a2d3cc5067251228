"""With the chart's permissions for watchNamespaces, a namespace that loses its Role blocks nothing."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import pytest
from automq_operator import kube
from automq_operator.cli import main
from automq_operator.entities.topics.reconciler import TopicReconciler
from automq_operator.entities.users.reconciler import UserReconciler
from automq_operator.observe.api.informers import Informers
from automq_operator.platforms.kubernetes.reconcilers import EntityReconcilers, Reconcilers
from automq_operator.platforms.kubernetes.workers import Workers
from charts.rendering import OPERATOR, objects
from click.testing import CliRunner
from fakes.kubernetes.api import copied
from fakes.kubernetes.controllers import Controllers
from fakes.kubernetes.entities import EntityFixture
from fakes.kubernetes.rbac import FakeRbacApi
from fakes.kubernetes.world import KubeWorld
from fakes.virtual_time import run_virtual

WATCHED = ("lab", "shop")


class Installed:
    """A cluster in `shop` with a topic and a user, and the operator's ServiceAccount as the chart creates it."""

    def __init__(self, *, has_cluster_role: bool = True) -> None:
        found = objects(OPERATOR, {"watchNamespaces": WATCHED, "rbac": {"clusterRole": has_cluster_role}})
        roles = {each["metadata"]["namespace"]: each["rules"] for each in found if each["kind"] == "Role"}
        everywhere = [rule for each in found if each["kind"] == "ClusterRole" for rule in each["rules"]]
        self.api = FakeRbacApi(everywhere=[*everywhere, *roles["shop"]], roles=roles)
        self.world = KubeWorld(self.api, Controllers(self.api))
        for number in range(1, 4):
            self.world.controllers.add_node(f"n{number}", "a")
        self.topics, self.users = EntityFixture(TopicReconciler, self.world), EntityFixture(UserReconciler, self.world)
        self.topics.meta = self.users.meta
        self.api.everywhere = everywhere  # set late, because the operators that did the setup list all namespaces
        self.topics.apply("payments", deletionPolicy="Delete")
        self.users.apply("app", authentication={"type": "Certificate"})

    @asynccontextmanager
    async def operator(self) -> AsyncIterator[None]:
        """Run the operator's whole process except kopf."""
        workers: list[Workers[Any]] = [
            Reconcilers(lambda _, name: self.world.operator(name, views)),
            EntityReconcilers(kube.TOPIC, lambda _, name: self.topics.make(views, name)),
            EntityReconcilers(kube.USER, lambda _, name: self.users.make(views, name)),
        ]

        def reported(kind: kube.Kind, obj: kube.Object, before: kube.Object | None) -> None:
            # The fakes' reconcilers support only this namespace.
            for each in workers if obj["metadata"].get("namespace") != "lab" else ():
                each.on_change(kind, obj, before)

        views = Informers(self.api, lambda: self.api.now, WATCHED, reported)
        for kind in (kube.CLUSTER, *kube.ENTITY_KINDS):
            views.follow(kind)
        yield
        for each in workers:
            await each.stop()
        await views.stop()

    async def live(self, seconds: int) -> None:
        for _ in range(seconds // 2):
            await self.api.announce()
            await asyncio.sleep(2)
            self.world.pass_time(2)

    async def end_watches(self) -> None:
        """End all watches, as the API server does every minute."""
        self.api.broken = {kind.kind for kind in kube.KINDS.values() if kind.is_namespaced}
        await self.api.announce()
        self.api.broken = set()


@pytest.mark.sampled(1)
@pytest.mark.parametrize("when", ["watches last", "watches end first", "no operator runs"])
def test_namespace_deletion_finishes_and_keeps_its_topics(when: str) -> None:
    installed = Installed()

    async def go() -> None:
        async with installed.operator():
            await installed.live(4)
            assert all(installed.api.of(each.kind)[0]["metadata"]["finalizers"] for each in kube.APPLICATION_KINDS)
            if when == "watches end first":
                del installed.api.roles["shop"]
                await installed.end_watches()
            if when != "no operator runs":
                installed.api.end_namespace("shop")
                await installed.live(30)
                return
        installed.api.end_namespace("shop")
        async with installed.operator():
            await installed.live(30)

    run_virtual(go())
    assert [key for key in installed.api.objects if key[1] == "shop"] == []
    assert installed.topics.meta.state.topic("payments") is not None


def test_cluster_copy_in_a_namespace_without_a_role_does_not_block_the_running_one() -> None:
    installed = Installed()
    del installed.api.roles["lab"]
    copy = {key: copied(installed.world.resource[key]) for key in ("apiVersion", "kind", "spec")}
    installed.api.put(copy | {"metadata": {"namespace": "lab", "name": "orders"}})
    installed.world.change(brokers={"replicas": 4})

    async def go() -> None:
        async with installed.operator():
            await installed.live(10)

    run_virtual(go())
    assert len(installed.api.of("Pod")) == 4


@pytest.mark.sampled(1)
@pytest.mark.parametrize("has_cluster_role", [True, False])
def test_deleted_namespace_neither_blocks_the_uninstall_nor_hides_other_clusters(
    has_cluster_role: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    installed = Installed(has_cluster_role=has_cluster_role)
    monkeypatch.setattr("automq_operator.explain.connect", lambda: installed.api)
    environment = {"AUTOMQ_OPERATOR_WATCH_NAMESPACES": ",".join(WATCHED)}
    installed.api.end_namespace("lab")
    assert "delete them first: shop/orders" in CliRunner().invoke(main, ["remaining"], env=environment).output
    del installed.api.objects["AutoMQCluster", "shop", "orders"]
    assert CliRunner().invoke(main, ["remaining"], env=environment).exit_code == 0
