"""A test fixture for AutoMQTopics or AutoMQUsers: a serving cluster and the operator's reconciler for that kind."""

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from typing import Any

from automq_operator import names
from automq_operator.entities.reconciler import EntityReconciler
from automq_operator.kube import CLUSTER, ForbiddenError, Kind, Object
from automq_operator.observe.api.informers import Informers
from automq_operator.observe.api.snapshot import ObjectReader, PollingReader, SharedCaches
from automq_operator.platforms.kubernetes.reconcilers import EntityReconcilers
from fakes.kubernetes.reused import reused
from fakes.kubernetes.world import Brokers, KubeWorld
from fakes.metadata.meta_world import MetaWorld


def _serving(world: KubeWorld, spec: Mapping[str, Any]) -> KubeWorld:
    world.meta = MetaWorld()
    for node_id in (0, 1, 2):
        world.meta.start(node_id)
    if not world.api.of("AutoMQCluster"):
        world.create(**spec)
        world.settle(world.operator())
    return world


@reused
def _new_serving(spec: Mapping[str, Any]) -> KubeWorld:
    return _serving(KubeWorld.of(), spec)


class EntityFixture:
    """A serving cluster with an entity reconciler. The metadata and the admin API behind it are the broker's real code."""

    def __init__(self, reconciler_type: type[EntityReconciler], world: KubeWorld | None = None, **spec: Any) -> None:
        self.kind = reconciler_type.kind
        self._reconciler_type = reconciler_type
        self.world = _serving(world, spec) if world else _new_serving(spec)
        assert self.world.meta is not None
        self.meta = self.world.meta
        self.seeds = 0
        self.claim_reconciler = self.make()

    def make(self, views: ObjectReader | None = None, cluster: str = "orders") -> EntityReconciler:
        """Return a new reconciler with no memory."""

        def seed(size: int) -> bytes:
            self.seeds += 1
            return self.seeds.to_bytes(size, "big")

        api = self.world.api
        return self._reconciler_type(
            api=api,
            shared=SharedCaches(api, lambda: api.now, views or PollingReader(api, lambda: api.now, ())),
            namespace="shop",
            cluster=cluster,
            connect=self.connect,
            now=lambda: api.now,
            random=seed,
        )

    def connect(self, addresses: Mapping[int, tuple[str, int]], token: str) -> Brokers:
        """Return the admin client that the reconciler uses."""
        return Brokers(self.world, tuple(addresses))

    def apply(self, name: str, *, cluster: str = "orders", **spec: Any) -> Object:
        """Create or update a resource, like `kubectl apply`."""
        before = self.world.api.objects.get((self.kind.kind, "shop", name), {})
        labels = {names.CLUSTER_LABEL: cluster}
        metadata = before.get("metadata", {"name": name, "namespace": "shop"}) | {"labels": labels}
        resource = before | {"apiVersion": self.kind.api_version, "kind": self.kind.kind, "metadata": metadata}
        return self.world.api.put(resource | {"spec": spec})

    def refuse(self, kind: Kind, name: str) -> None:
        """Refuse every write of this object, as an admission policy does."""

        def admit(_: str, written: Kind, its_name: str) -> None:
            if (written, its_name) == (kind, name):
                raise ForbiddenError(f"{kind.plural} {name!r} is forbidden: denied by a policy")

        self.world.api.before_write = admit

    def delete(self, name: str) -> None:
        """Delete a resource, like `kubectl delete`."""
        self.world.api.remove(self.world.api.objects[self.kind.kind, "shop", name])

    def reconcile(self) -> float | None:
        """Run one round, ten seconds after the last."""
        self.world.api.now += 10
        return asyncio.run(self.claim_reconciler.reconcile())

    @asynccontextmanager
    async def watched(self) -> AsyncIterator[EntityReconcilers]:
        """Run reconcilers that are started, woken and stopped by watches, as in the operator's process."""
        api = self.world.api
        reconcilers = EntityReconcilers(self.kind, lambda _, cluster: self.make(views, cluster))
        views = Informers(api, lambda: api.now, (), reconcilers.on_change)
        for kind in (CLUSTER, self.kind):
            views.follow(kind)
        yield reconcilers
        await reconcilers.stop()
        await views.stop()

    async def live(self, seconds: int) -> None:
        """Let time pass for the reconcilers of `watched`."""
        for _ in range(seconds):
            await self.world.api.announce()
            await asyncio.sleep(1.0)
            self.world.api.now += 1

    def resource(self, name: str) -> Object | None:
        """Return the stored resource, or None."""
        found: Object | None = self.world.api.objects.get((self.kind.kind, "shop", name))
        return found

    def ready_condition(self, name: str) -> tuple[str, str, str]:
        """Return the status, reason and message of the Ready condition."""
        resource = self.resource(name)
        assert resource is not None
        (ready,) = resource["status"]["conditions"]
        return ready["status"], ready["reason"], ready["message"]

    def notes(self) -> list[str]:
        """Return the messages of the Events."""
        return [each["note"] for each in self.world.api.of("Event") if each["regarding"]["kind"] == self.kind.kind]
